//! Random changes of definitions are reversed.

use std::sync::Arc;

use cairn_search::{Change, Definition, Definitions, Dictionary, Item, ItemName, NamedDefinition, Undo};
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

fn is_lasting(item: &&Item) -> bool {
    !matches!(item, Item::Index(index) if index.definition.is_temporary())
}

#[test]
fn each_earlier_state_comes_back() {
    for mut random in Random::all(50) {
        let (mut current, mut steps) = (Definitions::default(), Vec::new());
        for _ in 0..30 {
            let mut next = current.clone();
            next.apply((0..=random.below(3)).map(|_| random_change(&mut random)).collect::<Vec<_>>());
            let stored: Vec<Vec<u8>> = Undo::between(&current, &next).iter().map(Undo::encode).collect();
            steps.push((current.clone(), stored));
            // After a crash, the history can have a change that did not happen.
            if random.below(5) > 0 {
                current = next;
            }
        }
        for (first, (expected, stored)) in steps.iter().enumerate() {
            let later = steps[first..].iter().flat_map(|(_, stored)| stored);
            let mut found = current.clone();
            found.undo(later.map(|bytes| Undo::decode(bytes).unwrap()).collect(), 0, 0);
            assert_eq!(Vec::from_iter(found.items()), Vec::from_iter(expected.items().filter(is_lasting)));
            for bytes in stored {
                let mut damaged = bytes[..=random.below(bytes.len())].to_vec();
                *damaged.last_mut().unwrap() ^= 1 << random.below(8);
                found.undo(Vec::from_iter(Undo::decode(&damaged)), 0, 0);
            }
        }
    }
}

#[test]
fn a_restored_node_removes_only_conflicting_indexes_from_its_cluster() {
    let change = |definitions: &Definitions, changes: Vec<Change>| {
        let mut changed = definitions.clone();
        changed.merge(&definitions.with_new_versions(changes, 1000, 0));
        changed
    };
    let first = index("v1", "SCHEMA a TAG", &["shop"]);
    let earlier = change(&Definitions::default(), vec![put(first.clone())]);
    let later = vec![
        (ItemName::Index("v1".into()), None),
        put(index("v2", "SCHEMA b TAG", &["shop"])),
        put(index("other", "SCHEMA b TAG", &[])),
        put(index("temporary", "TEMPORARY 9 SCHEMA b TAG", &[])),
    ];
    let mut cluster = change(&earlier, later);
    let mut restored = cluster.clone();
    restored.undo(Undo::between(&earlier, &cluster), 2000, 0);
    assert_eq!(Vec::from_iter(restored.iter()), [&first]);
    cluster.merge(&restored);
    assert_eq!(Vec::from_iter(cluster.iter().map(|index| &index.name[..])), [&b"other"[..], b"v1"]);
}
