//! `SharedMap` beside a `BTreeMap`.

use std::collections::{BTreeMap, BTreeSet};

use cairn_search::SharedMap;
use support::Random;

#[allow(dead_code)]
mod support;

#[test]
fn changes_and_differences_match_a_model() {
    for mut random in Random::all(10) {
        let (mut map, mut model) = (SharedMap::default(), BTreeMap::new());
        for _ in 0..60 {
            let (old, old_model) = (map.clone(), model.clone());
            let (start, count, removes) = (random.below(2000), random.below(600), random.below(3) == 0);
            for key in (start..).step_by(1 + random.below(2)).take(count) {
                match random.below(2) {
                    _ if removes => assert_eq!(map.remove(&key), model.remove(&key)),
                    value => assert_eq!(map.insert(key, value), model.insert(key, value)),
                }
            }
            assert!(map.iter().eq(&model) && old.iter().eq(&old_model) && map.get(&start) == model.get(&start));
            let keys: BTreeSet<_> = model.keys().chain(old_model.keys()).collect();
            let mut found = Vec::from_iter(map.differing_keys(&old, usize::eq));
            found.sort_unstable();
            assert!(found.into_iter().eq(keys.into_iter().filter(|key| model.get(key) != old_model.get(key))));
        }
    }
}

#[test]
fn a_comparison_skips_the_shared_entries() {
    let old: SharedMap<usize, ()> = (0..50_000).map(|number| (2 * number, ())).collect();
    let mut new = old.clone();
    new.insert(777, ());
    new.remove(&90_000);
    assert!(new.unshared(&old).count() + old.unshared(&new).count() < 1100);
}
