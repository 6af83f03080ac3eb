//! Lets tests run without background jobs, and compare each index with a scan of the keys.

use std::collections::BTreeSet;
use std::sync::Arc;

use cairn_search::{Order, Query, QueryOptions, SearchOptions};

use super::rows::read_stored_row;
use super::{Host, LiveIndex, SlotAccess};
use crate::base::clock;
use crate::engine::Engine;
use crate::store::entry_table::CURSOR_END;

impl Engine {
    /// Must be called before [`Engine::open_indexes`]. Without background jobs, the seed determines each run.
    pub fn run_no_index_jobs(self: &Arc<Engine>) {
        assert!(self.indexes.host.set(Host::new(self, 0)).is_ok(), "the indexes are not open yet");
    }

    /// Does the work of the background jobs. Then checks that each index has exactly the present values of its keys.
    pub fn check_indexes(&self) {
        self.indexes.all().iter().for_each(|live| check(self, live));
    }
}

fn check(engine: &Engine, live: &Arc<LiveIndex>) {
    let (mut access, hasher) = (SlotAccess::Waiting(&engine.keyspace), engine.keyspace.hasher());
    assert_eq!(live.refresh_all(&mut access), Ok(true), "the index has room");
    // The refresh reads the clock itself. With an earlier time, the scan would find the keys that expired meanwhile.
    let now_ms = clock::unix_ms();
    while live.update_expired(now_ms, &mut access, hasher).unwrap() {}
    let (snapshot, query) = (live.snapshot(), Query::parse(b"*", live.definition(), &QueryOptions::default()).unwrap());
    while live.index.work() {}
    let options =
        SearchOptions { order: Order::Age, count: usize::MAX, scorer: None, filter: None, must_stop: &|| false };
    let hits = snapshot.search(&query, &options).unwrap().hits;
    let indexed: BTreeSet<_> = hits.iter().map(|hit| (hit.key.escape_ascii().to_string(), Some(hit.id))).collect();
    let mut scanned = BTreeSet::new();
    for id in engine.keyspace.occupied.iter() {
        let scan = access.read(id, |db| {
            let mut cursor = if db.is_empty() { CURSOR_END } else { 0 };
            while cursor < CURSOR_END {
                cursor = db.scan(cursor as u32, hasher, |entry| {
                    let is_covered = live.definition().has_prefix_of(entry.key());
                    if let (true, Ok(Some(row))) =
                        (is_covered, read_stored_row(&engine.keyspace, id, live.definition(), entry, now_ms))
                    {
                        // The document keeps its id only if its values are up to date.
                        let _ = live.index.put(id.number(), entry.key(), &row);
                        scanned.insert((
                            entry.key().escape_ascii().to_string(),
                            live.index.id_of(id.number(), entry.key()),
                        ));
                    }
                });
            }
        });
        scan.unwrap();
    }
    assert_eq!(indexed, scanned, "the index {} differs from the keys", live.name.escape_ascii());
}
