//! Random changes of definitions are reversed.

use std::sync::Arc;

use cairn_search::{Change, Definition, Definitions, Dictionary, Item, ItemName, NamedDefinition, Rollback, Undo};
use support::{Random, arguments};

#[allow(dead_code)]
mod support;

fn index(name: &str, line: &str, aliases: &[&str]) -> NamedDefinition {
    let aliases = aliases.iter().map(|alias| Vec::from(*alias)).collect();
    NamedDefinition { aliases, ..NamedDefinition::new(name.into(), Definition::parse(arguments(line)).unwrap().into()) }
}

fn put(index: NamedDefinition) -> Change {
    (ItemName::Index(index.name.clone()), Some(Item::Index(index)))
}

fn random_change(random: &mut Random) -> Change {
    let mut word = || ["a", "b", "c"][random.below(3)];
    let (name, words) = (word(), [word(), word(), word(), word()]);
    match random.below(6) {
        0 => (ItemName::Index(name.into()), None),
        1 => (ItemName::Dictionary(name.into()), None),
        2 => {
            let item = Item::Dictionary(Dictionary { name: name.into(), words: words.map(Vec::from).into() });
            (item.name(), Some(item))
        }
        _ => {
            let line = ["SCHEMA a TAG", "SCHEMA a TAG", "SCHEMA b TEXT", "TEMPORARY 9 SCHEMA a TAG"][random.below(4)];
            let mut index = index(name, line, &words[..random.below(3)]);
            for pair in words.windows(2).take(random.below(4)) {
                Arc::make_mut(&mut index.synonyms).add(pair[0].as_bytes(), pair[1].as_bytes());
            }
            put(index)
        }
    }
}

/// Returns the stored form without the temporary indexes.
fn expected_form(definitions: &Definitions) -> Vec<u8> {
    let temporary = definitions.iter().filter(|index| index.definition.is_temporary());
    let mut expected = definitions.clone();
    expected.apply(temporary.map(|index| (ItemName::Index(index.name.clone()), None)));
    expected.encode()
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
            let stored: Vec<Vec<u8>> = Undo::between(&current, &next).iter().map(Undo::encode).collect();
            steps.push((expected_form(&current), stored));
            // After a crash, the history can have a change that did not happen.
            if random.below(5) > 0 {
                current = next;
            }
        }
        for (first, (expected, stored)) in steps.iter().enumerate() {
            let (mut rollback, later) = (Rollback::new(&current), steps[first..].iter().rev());
            later.flat_map(|(_, stored)| stored).for_each(|bytes| rollback.apply(Undo::decode(bytes).unwrap()));
            assert_eq!(&rollback.finish().encode(), expected);

            let mut rollback = Rollback::new(&current);
            for mut damaged in stored.iter().cloned() {
                let at = random.below(damaged.len());
                assert!(Undo::decode(&damaged[..at]).is_none());
                damaged[at] ^= 1 << random.below(8);
                Undo::decode(&damaged).into_iter().for_each(|undo| rollback.apply(undo));
            }
            assert!(Definitions::decode(&rollback.finish().encode()).is_some());
        }
    }
}
