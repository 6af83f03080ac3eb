//! Random changes of the catalog go through their effects and come back.

use cairn_search::{Definition, Dictionary, Item, ItemName, NamedDefinition};

use super::effects::CatalogEffects;
use super::stored::{CatalogHashes, StoredCatalog};
use super::*;
use crate::base::random::Rng;
use crate::engine::script::Isolation;
use crate::engine::script::library::LibraryCode;
use crate::log::record::{self, Record};
use crate::log::slot_log_reader::raw_records;

fn library(name: &str, body: &str) -> Library {
    let code = LibraryCode {
        id: 0,
        name: name.into(),
        engine: "LUA".into(),
        code: format!("#!lua name={name}\n{body}").into_bytes(),
        code_offset: 0,
        isolation: Isolation::Parallel,
        names_publish: false,
        feature: None,
    };
    Library { code: Arc::new(code), functions: Vec::new() }
}

fn index(name: &str, line: &str) -> NamedDefinition {
    NamedDefinition::new(name.into(), Definition::parse(line.split(' ').map(Vec::from).collect()).unwrap().into())
}

fn change(catalog: &mut Catalog, has_versions: bool, rng: &mut Rng) {
    let mut word = || ["", "a", "a:b", ":", "code:"][rng.below(5) as usize];
    let (name, one, other) = (word(), word(), word());
    let mut named = catalog.indexes.get(name.as_bytes()).cloned().unwrap_or_else(|| index(name, "SCHEMA a TAG"));
    let mut words = catalog.indexes.dictionary(name.as_bytes()).map(|it| it.words.clone()).unwrap_or_default();
    let kind = rng.below(11);
    match kind {
        0 => return catalog.insert(library(name, one)).unwrap(),
        1 if catalog.remove(name) => return,
        2 => catalog.history.reset_count += 1,
        3 => _ = words.insert(one.as_bytes()),
        4 => _ = words.remove(one.as_bytes()),
        5 => _ = named.aliases.insert(one.into()),
        6 => _ = named.aliases.remove(one.as_bytes()),
        7 => Arc::make_mut(&mut named.synonyms).add(one.as_bytes(), other.as_bytes()),
        8 => named = index(name, "SCHEMA b TEXT"),
        _ => {}
    }
    let change = match kind {
        3 | 4 => {
            let item = (!words.is_empty()).then(|| Item::Dictionary(Dictionary { name: name.into(), words }));
            (ItemName::Dictionary(name.into()), item)
        }
        _ => (ItemName::Index(name.into()), (kind != 9).then_some(Item::Index(named))),
    };
    if has_versions && rng.below(8) > 0 {
        catalog.indexes.merge(&catalog.indexes.with_new_versions(vec![change], 1, rng.next_u64()));
    } else {
        catalog.indexes.apply([change]);
    }
}

fn records(log: &[u8]) -> impl Iterator<Item = Result<Record<'_>, String>> {
    raw_records(log).map(|raw| Ok(record::read_trusted(raw).0))
}

fn log_of(effects: &CatalogEffects) -> Vec<u8> {
    let mut log = Vec::new();
    effects.write_records(1, 0, &mut log);
    log
}

#[test]
fn a_replay_and_a_compaction_give_the_same_catalog() {
    for seed in 0..30 {
        let (mut rng, mut catalog, mut log) = (Rng::from_seed(seed), Catalog::default(), Vec::new());
        for _ in 0..40 {
            let old = catalog.clone();
            (0..=rng.below(3)).for_each(|_| change(&mut catalog, seed % 2 == 0, &mut rng));
            log.extend(log_of(&CatalogEffects::between(&old, &catalog)));
            let stored = StoredCatalog::replay(records(&log)).unwrap();
            assert!(stored.items().eq(catalog.items()) && stored.history == catalog.history, "seed {seed}");
        }
        let hashes = CatalogHashes::replay(records(&log)).unwrap();
        for base in [hashes.effects(), CatalogEffects::creating(&catalog)] {
            assert_eq!(CatalogHashes::replay(records(&log_of(&base))).unwrap(), hashes, "seed {seed}");
        }
    }
}

#[test]
fn a_change_of_a_large_index_has_small_effects() {
    let (mut catalog, mut named) = (Catalog::default(), index("i", "SCHEMA a TEXT"));
    for number in 0..5000u32 {
        let old = catalog.clone();
        Arc::make_mut(&mut named.synonyms).add(&(number % 600).to_be_bytes(), number.to_string().as_bytes());
        catalog.indexes.apply([(ItemName::Index("i".into()), Some(Item::Index(named.clone())))]);
        assert!(CatalogEffects::between(&old, &catalog).log_bytes() < 200);
    }
    let log = log_of(&CatalogEffects::creating(&catalog));
    assert!(records(&log).count() > 1 && StoredCatalog::replay(records(&log)).unwrap().items().eq(catalog.items()));
    assert_eq!(CatalogEffects::between(&catalog, &Catalog::default()).iter().count(), 1);
}

#[test]
fn unknown_effects_kinds_and_fields_are_refused() {
    let lines = ["SET library:a x", "HSET library:a code:", "DEL a b", "HSET user:a b: c", "HSET library:a name: x"];
    for line in lines.into_iter().chain(["HSET index:a word:b c", "HSET index:a arguments: x", "HSET history: a: 1"]) {
        let mut effects = CatalogEffects::default();
        effects.push(&Vec::from_iter(line.split(' ').map(str::as_bytes)));
        assert!(StoredCatalog::replay(records(&log_of(&effects))).is_err(), "{line}");
    }
}
