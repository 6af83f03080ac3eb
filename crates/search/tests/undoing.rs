//! Random changes of definitions are reversed by the undos of disk format 2.

use std::sync::Arc;

use cairn_search::{Change, Definition, Definitions, Dictionary, Encoder, Item, ItemName, NamedDefinition};
use support::{Random, arguments};

#[allow(dead_code)]
mod support;

fn random_change(random: &mut Random) -> Change {
    let mut word = || ["a", "b", "c"][random.below(3)];
    let (name, words) = (word(), [word(), word(), word(), word()].map(Vec::from));
    let item = match random.below(6) {
        0 => return (ItemName::Index(name.into()), None),
        1 => return (ItemName::Dictionary(name.into()), None),
        2 => Item::Dictionary(Dictionary { name: name.into(), words: words.into_iter().collect() }),
        _ => {
            let definition = Definition::parse(arguments(["SCHEMA a TAG", "SCHEMA b TEXT"][random.below(2)])).unwrap();
            let mut index = NamedDefinition::new(name.into(), definition.into());
            index.aliases.extend(words[..random.below(3)].iter().cloned());
            for pair in words.windows(2).take(random.below(4)) {
                Arc::make_mut(&mut index.synonyms).add(&pair[0], &pair[1]);
            }
            Item::Index(index)
        }
    };
    (item.name(), Some(item))
}

/// Returns the kind and the texts of each part of an item.
fn parts(item: &Item) -> Vec<(u64, Vec<Vec<u8>>)> {
    match item {
        Item::Dictionary(dictionary) => dictionary.words.iter().map(|word| (2, vec![word.clone()])).collect(),
        Item::Index(index) => {
            let aliases = index.aliases.iter().map(|alias| (0, vec![alias.clone()]));
            let groups = index.synonyms.groups();
            let pairs = groups.flat_map(|(group, words)| words.iter().map(|it| (1, vec![group.clone(), it.clone()])));
            aliases.chain(pairs).chain([(3, index.definition.arguments.clone())]).collect()
        }
    }
}

fn encode_undo(name: &ItemName, old: &Definitions, new: &Definitions) -> Vec<u8> {
    let (ItemName::Index(bytes) | ItemName::Dictionary(bytes)) = name;
    let mut encoder = Encoder::default();
    encoder.number(matches!(name, ItemName::Dictionary(_)).into());
    encoder.bytes(bytes);
    old.version(name).unwrap_or_default().encode(&mut encoder);
    match (old.item(name), new.item(name)) {
        (None, _) => encoder.number(0),
        (Some(old), None) => {
            encoder.number(1);
            encoder.bytes(&old.encode());
        }
        (Some(old), Some(new)) => {
            encoder.number(2);
            for (own, others) in [(parts(new), parts(old)), (parts(old), parts(new))] {
                encoder.list(own.iter().filter(|part| !others.contains(part)), |encoder, (kind, texts)| {
                    encoder.number(*kind);
                    (*kind == 3).then(|| encoder.number(texts.len() as u64));
                    texts.iter().for_each(|text| encoder.bytes(text));
                });
            }
        }
    }
    encoder.finish()
}

#[test]
fn each_earlier_state_comes_back_with_its_versions() {
    for mut random in Random::all(50) {
        let (mut current, mut steps, has_versions) = (Definitions::default(), Vec::new(), random.below(2) == 0);
        for time_ms in 0..30 {
            let (mut next, changes) = (current.clone(), (0..=random.below(3)).map(|_| random_change(&mut random)));
            if has_versions {
                next.merge(&current.with_new_versions(changes.collect(), time_ms, 0));
            } else {
                next.apply(changes);
            }
            let undos = Vec::from_iter(next.changed_names(&current).map(|name| encode_undo(name, &current, &next)));
            steps.push((current.encode(), undos));
            // After a crash, the history can have a change that did not happen.
            if random.below(5) > 0 {
                current = next;
            }
        }
        for (expected, undos) in steps.into_iter().rev() {
            let mut with_damage = current.clone();
            undos.iter().for_each(|undo| assert!(current.undo(undo).is_some()));
            assert_eq!(current.encode(), expected);
            for mut damaged in undos {
                let at = random.below(damaged.len());
                assert!(with_damage.undo(&damaged[..at]).is_none());
                damaged[at] ^= 1 << random.below(8);
                with_damage.undo(&damaged);
            }
            assert!(Definitions::decode(&with_damage.encode()).is_some());
        }
    }
}
