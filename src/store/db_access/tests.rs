//! Compares the databases of a slot with a model, while their keys move between the list and tables.

use std::collections::BTreeMap;

use super::*;
use crate::base::key_slot::SlotId;
use crate::base::random::Rng;
use crate::store::key_counts::DbCounts;
use crate::store::{Keyspace, SlotData, SlotState, StringEncoding};

/// Removes the expired keys. Returns them, and the number of visited entries.
fn expire(mut db: DbMut<'_, '_>, hasher: &KeyHasher, now_ms: u64) -> (Vec<Vec<u8>>, usize) {
    let (mut removed, mut visits, mut cursor) = (Vec::new(), 0, Some(0));
    while let Some(from) = cursor {
        let before = removed.len();
        cursor = db.scan_expiring(from, now_ms, hasher, |entry| {
            visits += 1;
            removed.extend(entry.is_expired(now_ms).then(|| entry.key().to_vec()));
            entry.expiry_ms().filter(|expiry_ms| *expiry_ms >= now_ms).unwrap_or(NO_EXPIRY_MS)
        });
        for key in &removed[before..] {
            db.remove(db.find(hasher.hash(key), key).unwrap());
        }
    }
    removed.sort();
    (removed, visits)
}

fn set(mut db: DbMut<'_, '_>, keyspace: &Keyspace, key: &[u8], expiry_ms: Option<u64>) {
    let hash = keyspace.hasher().hash(key);
    match db.find(hash, key) {
        Some(at) => db.overwrite(at, |mut entry| entry.set_expiry(expiry_ms)),
        None => {
            let at = db.insert(hash, Entry::new_string(key, b"", expiry_ms, StringEncoding::Auto, 0));
            assert_eq!(db.entry(at).key(), key);
        }
    }
}

fn new_keyspace() -> Keyspace {
    Keyspace::new(1, KeyHasher::from_seed(1, 2))
}

#[test]
fn a_scan_finds_all_expired_keys_while_the_table_grows_and_shrinks() {
    let keyspace = new_keyspace();
    let (mut slot, mut rng, mut model) = (keyspace.lock(SlotId::of_key(b"")), Rng::from_seed(1), BTreeMap::new());
    for now_ms in 0..600 {
        for _ in 0..if now_ms % 300 < 30 { 300 } else { 2 } {
            let key = rng.below(8000).to_string().into_bytes();
            let expiry_ms = if rng.below(30) == 0 { now_ms + rng.below(50) } else { now_ms.next_multiple_of(100) };
            set(slot.db_mut(0), &keyspace, &key, Some(expiry_ms));
            model.insert(key, expiry_ms);
        }
        let expected = model.extract_if(.., |_, expiry_ms| *expiry_ms < now_ms).map(|(key, _)| key);
        assert_eq!(expire(slot.db_mut(0), keyspace.hasher(), now_ms).0, expected.collect::<Vec<_>>(), "{now_ms}");
    }
}

#[test]
fn one_expired_key_of_a_large_table_causes_few_visits() {
    let keyspace = new_keyspace();
    let mut slot = keyspace.lock(SlotId::of_key(b""));
    (0..20_000u64).for_each(|number| set(slot.db_mut(0), &keyspace, &number.to_le_bytes(), Some(number)));
    expire(slot.db_mut(0), keyspace.hasher(), 1);
    let (removed, visits) = expire(slot.db_mut(0), keyspace.hasher(), 2);
    assert!(removed.len() == 1 && visits < 200, "{visits}");
    assert_eq!(slot.db_or_empty(0).earliest_expiry_ms(), 2);
}

type Model = BTreeMap<Vec<u8>, Option<u64>>;

fn check(slot: &SlotData, hasher: &KeyHasher, models: &[Model]) {
    let filled = |(index, db): (DbIndex, DbRef<'_>)| (!db.is_empty()).then_some(usize::from(index));
    assert!(slot.dbs().filter_map(filled).eq((0..models.len()).filter(|index| !models[*index].is_empty())));
    for (index, db) in slot.dbs() {
        let (model, mut scanned, mut by_bucket, mut cursor) = (&models[usize::from(index)], Model::new(), 0, 0);
        while cursor < CURSOR_END {
            cursor =
                db.scan(cursor as u32, hasher, |entry| _ = scanned.insert(entry.key().to_vec(), entry.expiry_ms()));
        }
        assert_eq!((&scanned, db.len(), db.expiring_count()), (model, model.len(), model.values().flatten().count()));
        for bucket in 0..=db.bucket_count() {
            db.visit_bucket(bucket, |word, entry| {
                by_bucket += 1;
                assert_eq!(db.find(hasher.hash(entry.key()), entry.key()).map(|at| db.word_of(at)), Some(word));
                assert_eq!(db.entry_of_word(word).unwrap().key(), entry.key());
            });
        }
        assert_eq!(by_bucket, model.len());
    }
}

#[test]
fn few_keys_in_many_databases_agree_with_a_model() {
    let keyspace = new_keyspace();
    let (mut slot, mut rng) = (keyspace.lock(SlotId::of_key(b"")), Rng::from_seed(2));
    let (hasher, mut models, mut kinds) = (keyspace.hasher(), vec![Model::new(); 6], [0; 2]);
    for now_ms in 0..20_000 {
        let (index, other, key) = (rng.below(6) as DbIndex, rng.below(6) as DbIndex, vec![rng.below(10) as u8]);
        let (model, mut db) = (&mut models[usize::from(index)], slot.db_mut(index));
        match rng.below(20) {
            0 => assert_eq!(slot.take_db(index).len(), std::mem::take(model).len()),
            1 | 2 if index != other => {
                slot.swap_dbs(index, other);
                models.swap(index.into(), other.into());
            }
            3..=5 => {
                let expected = model.extract_if(.., |_, expiry_ms| expiry_ms.is_some_and(|at_ms| at_ms < now_ms));
                assert_eq!(expire(db, hasher, now_ms).0, expected.map(|(key, _)| key).collect::<Vec<_>>());
            }
            9 => slot.set_state(SlotState::HIDDEN, rng.below(2) == 0),
            6..=8 => {
                let removed = db.find(hasher.hash(&key), &key).map(|at| db.remove(at));
                assert_eq!(removed.map(|entry| entry.view().expiry_ms()), model.remove(&key));
            }
            _ => {
                let expiry_ms = (rng.below(2) == 0).then(|| now_ms + rng.below(100));
                set(db, &keyspace, &key, expiry_ms);
                model.insert(key, expiry_ms);
            }
        }
        check(&slot, hasher, &models);
        let mut counts = [DbCounts::default(); 6];
        keyspace.counts.read_exclusive(0, &mut counts);
        assert!((0..6).map(|index| DbCounts::of(slot.db_or_empty(index), slot.is_hidden())).eq(counts));
        kinds[usize::from(matches!(slot.db_or_empty(1), DbRef::Table(_)))] += 1;
    }
    assert!(kinds.iter().all(|count| *count > 1000), "{kinds:?}");
}

#[test]
fn a_scan_continues_after_listed_keys_have_moved_to_a_table() {
    let keyspace = new_keyspace();
    let mut slot = keyspace.lock(SlotId::of_key(b""));
    let position = |key: &[u8]| scan_position(keyspace.hasher().hash(key));
    for count in 1..10 {
        set(slot.db_mut(1), &keyspace, &[count], None);
        let (mut seen, mut cursor) = (Vec::new(), 1 << 31);
        while cursor < CURSOR_END {
            cursor = slot.db_or_empty(1).scan(cursor as u32, keyspace.hasher(), |entry| seen.push(entry.key()[0]));
        }
        seen.sort();
        assert!(seen.into_iter().eq((1..=count).filter(|key| position(&[*key]) >= 1 << 31)));
    }
}

#[test]
fn a_lone_key_needs_no_table_unless_the_list_is_long() {
    let keyspace = new_keyspace();
    let mut slot = keyspace.lock(SlotId::of_key(b""));
    (1..1000).for_each(|index| set(slot.db_mut(index), &keyspace, b"key", None));
    slot.swap_dbs(1, 999);
    assert_eq!(slot.dbs().filter(|(_, db)| db.len() == 1).count(), 999);
    assert_eq!(slot.dbs().filter(|(_, db)| matches!(db, DbRef::Listed(_))).count(), 512);
}

#[test]
fn the_counts_show_a_change_of_two_slots_as_a_whole() {
    let keyspace = new_keyspace();
    let read = || {
        let mut counts = [DbCounts::default()];
        keyspace.counts.read(2, &mut counts, || false).then_some(counts[0].keys)
    };
    let lock = |number| keyspace.lock(SlotId::new(number).unwrap());
    let (mut first, mut second) = (lock(1), lock(2));
    assert_eq!(read(), Some(0));
    set(first.db_mut(2), &keyspace, b"a", None);
    set(second.db_mut(2), &keyspace, b"b", None);
    drop(second);
    assert_eq!(read(), None);
    drop(first);
    assert_eq!(read(), Some(2));
    std::thread::scope(|scope| _ = scope.spawn(|| drop(lock(1).take_db(2))));
    assert_eq!(read(), Some(1));
}
