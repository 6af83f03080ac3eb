//! Handler of KEYS. Its reply shows one instant.
//!
//! If the pattern names a slot, the command locks only this slot. Otherwise it begins with all slots. It lists a large
//! database on a thread of the pool, while other commands run. A command that adds or removes a key first lists the rest
//! of its slot.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::scan::require_complete;
use super::scan_options::ScanOptions;
use crate::base::budget::ReplyClaim;
use crate::base::key_slot::SlotId;
use crate::engine::Engine;
use crate::execution::context::{CommandResult, Cx};
use crate::resp::{Protocol, ReplyWriter};
use crate::store::entry_table::{CURSOR_END, scan_position};
use crate::store::keyspace::{Change, ObserverId, SlotObserver};
use crate::store::{DbIndex, Placement, SlotGuard};

/// A database with up to this many keys is listed while the command holds all slots.
const LOCKED_KEYS_MAX: u64 = 2000;
/// The pool unlocks a slot after this many keys.
const KEYS_PER_LOCK: usize = 500;

pub fn needs_all_slots(args: &[&[u8]]) -> bool {
    args.get(1).is_some_and(|pattern| Placement::ByName.slot_of_pattern(pattern).is_none())
}

/// KEYS pattern
pub fn keys(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let only = cx.keyspace.placement().slot_of_pattern(args[1]);
    require_complete(cx, only)?;
    let (engine, db, now_ms) = (cx.worker.engine.clone(), cx.keyspace.db, cx.keyspace.now_ms());
    let query = Query { engine, db, now_ms, pattern: args[1].to_vec() };
    let keyspace = cx.keyspace.shared_keyspace();
    let slots = only.map_or_else(|| keyspace.slots_of(db).with_keys.iter().collect(), |id| vec![id]);
    let has_all_slots = only.is_none() && cx.keyspace.slots.has_all_locked();
    if has_all_slots && cx.can_use_pool() && cx.keyspace.key_count() > LOCKED_KEYS_MAX {
        let listing = Listing::begin(query, slots);
        cx.reply_from_pool(args, move |reply, _| listing.write(reply));
        return Ok(());
    }
    let (start, mut count) = (cx.reply.len(), 0);
    for id in slots {
        cx.keyspace.slots.with_slot(id, |slot| query.list(slot, 0, usize::MAX, &mut cx.reply, &mut count));
    }
    cx.reply.wrap_in_array(start, count);
    Ok(())
}

struct Query {
    engine: Arc<Engine>,
    db: DbIndex,
    now_ms: u64,
    pattern: Vec<u8>,
}

impl Query {
    /// Visits about `limit` keys from the position `cursor` on. Writes and counts those that match. Returns the next
    /// position.
    fn list(
        &self,
        slot: &SlotGuard<'_>,
        mut cursor: u64,
        limit: usize,
        reply: &mut ReplyWriter<'_>,
        count: &mut usize,
    ) -> u64 {
        let Some(db) = slot.visible_db(self.db).filter(|db| !db.is_empty()) else { return CURSOR_END };
        let (wanted, mut seen) = (ScanOptions::with_pattern(&self.pattern), 0);
        while cursor < CURSOR_END && seen < limit {
            cursor = db.scan(cursor as u32, self.engine.keyspace.hasher(), |entry| {
                seen += 1;
                if !entry.is_expired(self.now_ms) && wanted.matches_key(entry) {
                    *count += 1;
                    reply.bulk(entry.key());
                }
            });
        }
        cursor
    }
}

/// The state that the pool shares with the commands that change keys.
struct Progress {
    query: Query,
    /// For each slot, the position of the first key that is not listed yet. The lock of the slot protects it.
    cursors: Box<[AtomicU64]>,
    early: Mutex<EarlyKeys>,
}

/// The keys that other commands have listed, as replies.
#[derive(Default)]
struct EarlyKeys {
    bytes: Vec<u8>,
    count: usize,
    claim: ReplyClaim,
}

impl SlotObserver for Progress {
    fn before_change(&self, id: SlotId, slot: &mut SlotGuard<'_>, change: &Change) {
        let cursor = self.cursors[id.index()].load(Ordering::Relaxed);
        let changes_reply = match *change {
            Change::Slot => cursor < CURSOR_END,
            Change::Key { db, hash } => db == self.query.db && u64::from(scan_position(hash)) >= cursor,
            Change::Items { .. } | Change::Bytes { .. } => false,
        };
        if changes_reply {
            let (mut bytes, mut count) = (Vec::new(), 0);
            self.query.list(slot, cursor, usize::MAX, &mut ReplyWriter::new(&mut bytes, Protocol::Resp2), &mut count);
            self.cursors[id.index()].store(CURSOR_END, Ordering::Relaxed);
            let early = &mut *self.early.lock();
            early.bytes.append(&mut bytes);
            early.count += count;
            early.claim.set(&self.query.engine.memory.budget, early.bytes.capacity() as u64);
        }
    }
}

/// A running KEYS. Dropping it removes its observer.
struct Listing {
    progress: Arc<Progress>,
    slots: Vec<SlotId>,
    observer: ObserverId,
}

impl Listing {
    /// The caller holds all slots. `slots` are those with keys.
    fn begin(query: Query, slots: Vec<SlotId>) -> Listing {
        let cursors: Box<[AtomicU64]> = SlotId::all().map(|_| AtomicU64::new(CURSOR_END)).collect();
        slots.iter().for_each(|id| cursors[id.index()].store(0, Ordering::Relaxed));
        let progress = Arc::new(Progress { query, cursors, early: Mutex::default() });
        let observer = progress.query.engine.keyspace.add_observer(progress.clone()).keep();
        Listing { progress, slots, observer }
    }

    fn write(&self, reply: &mut ReplyWriter<'_>) -> CommandResult {
        let (Progress { query, cursors, early }, start, mut count) = (&*self.progress, reply.len(), 0);
        for id in &self.slots {
            let (cursor, mut next) = (&cursors[id.index()], 0);
            while next < CURSOR_END {
                let slot = query.engine.keyspace.lock(*id);
                next = query.list(&slot, cursor.load(Ordering::Relaxed), KEYS_PER_LOCK, reply, &mut count);
                cursor.store(next, Ordering::Relaxed);
                slot.unlock_fair();
            }
            let listed = std::mem::take(&mut *early.lock());
            reply.raw(&listed.bytes);
            count += listed.count;
            if reply.must_stop(usize::MAX) {
                break;
            }
        }
        reply.wrap_in_array(start, count);
        Ok(())
    }
}

impl Drop for Listing {
    fn drop(&mut self) {
        self.progress.query.engine.keyspace.remove_observer(self.observer);
    }
}
