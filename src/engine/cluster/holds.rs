//! The slots that transactions across shards hold on this node. `cluster/transactions/holds.rs` has the rules.
//!
//! A request looks for holds after it has locked its slots, and a transaction locks its slots only after it has its hold.
//! So a request either ends before the transaction reads, or sees the hold. Requests for other slots only read counters.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU32, Ordering, fence};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::base::key_slot::{SLOT_COUNT, SlotId};
use crate::cluster::transactions::TransactionId;
use crate::cluster::transactions::holds::{Claim, HeldSlots, HoldTable, TicketNumber, TicketState};
use crate::engine::Engine;
use crate::engine::catalog::TransactionRecords;
use crate::engine::clients::ClientHandle;

#[derive(Default)]
pub struct Holds {
    /// Number of claims of transactions, granted or waiting. `count_of_all_slots` counts the claims on all slots.
    /// `count_of_slot` counts, for each slot, the claims that list it.
    count: AtomicU32,
    count_of_all_slots: AtomicU32,
    count_of_slot: OnceLock<Box<[AtomicU32]>>,
    table: Mutex<HoldTable<Arc<ClientHandle>>>,
    /// The tickets of the prepared records. Lock this before `table`.
    prepared: Mutex<HashMap<TransactionId, (TicketNumber, Claim), foldhash::fast::FixedState>>,
    /// Wakes the task that ends leases and takes over records.
    pub needs_care: Notify,
}

impl Holds {
    #[inline]
    pub fn has_transactions(&self) -> bool {
        self.count.load(Ordering::SeqCst) > 0
    }

    pub fn is_empty(&self) -> bool {
        self.table.lock().is_empty()
    }

    /// Returns true if a request with this claim must wait for a transaction.
    pub fn is_busy(&self, claim: &Claim) -> bool {
        let is_wanted = |counts: &[AtomicU32]| {
            claim.slots.listed().iter().any(|slot| counts[slot.index()].load(Ordering::SeqCst) > 0)
        };
        let may_be_busy = claim.slots == HeldSlots::All
            || self.count_of_all_slots.load(Ordering::SeqCst) > 0
            || self.count_of_slot.get().is_some_and(|counts| is_wanted(counts));
        may_be_busy && self.table.lock().is_busy(claim)
    }

    /// Returns true if a transaction holds this slot, or waits for it.
    pub fn is_held(&self, slot: SlotId) -> bool {
        let claim = Claim { transaction: None, slots: HeldSlots::of([slot]), writes: true };
        self.has_transactions() && self.is_busy(&claim)
    }

    /// See [`HoldTable::refuse`].
    pub fn refuse(&self, id: TransactionId) -> bool {
        self.change(|table| table.refuse(id))
    }

    pub fn end_overdue(&self, now_ms: u64) {
        self.change(|table| table.end_overdue(now_ms));
    }

    /// Holds the slots of the records that are now prepared, and releases those of the others.
    pub(in crate::engine) fn follow_records(&self, old: &TransactionRecords, new: &TransactionRecords) {
        let mut prepared = self.prepared.lock();
        for id in new.differing_keys(old, Arc::ptr_eq) {
            if let Some((number, claim)) = prepared.remove(id) {
                self.change(|table| table.remove(number));
                self.update_counts(&claim, AtomicU32::fetch_sub);
            }
            if let Some(claim) = new.get(id).and_then(|record| record.claim()) {
                self.update_counts(&claim, AtomicU32::fetch_add);
                prepared.insert(*id, (self.change(|table| table.add_prepared(claim.clone())), claim));
            }
            self.needs_care.notify_one();
        }
    }

    fn update_counts(&self, claim: &Claim, update: fn(&AtomicU32, u32, Ordering) -> u32) {
        if claim.transaction.is_none() {
            return;
        }
        let of_slot = self.count_of_slot.get_or_init(|| (0..SLOT_COUNT).map(|_| AtomicU32::new(0)).collect());
        let of_all_slots = (claim.slots == HeldSlots::All).then_some(&self.count_of_all_slots);
        let counts = claim.slots.listed().iter().map(|slot| &of_slot[slot.index()]).chain(of_all_slots);
        counts.chain([&self.count]).for_each(|count| _ = update(count, 1, Ordering::SeqCst));
    }

    fn change<R>(&self, change: impl FnOnce(&mut HoldTable<Arc<ClientHandle>>) -> R) -> R {
        let mut table = self.table.lock();
        let (result, woken) = (change(&mut table), std::mem::take(&mut table.woken));
        drop(table);
        woken.iter().for_each(|client| client.wake());
        result
    }
}

/// A place in the queue for slots. Dropping it ends the wait or the hold, unless a prepared record has taken it over.
pub struct Ticket {
    engine: Arc<Engine>,
    number: TicketNumber,
    pub claim: Claim,
    /// The term of this primary. Another node may have written between two terms.
    term: u64,
}

impl Ticket {
    /// Also returns true if the ticket is granted at once. Otherwise `client` is woken when it is granted.
    pub fn new(
        engine: &Arc<Engine>,
        claim: Claim,
        lease_ms: u64,
        client: Option<&Arc<ClientHandle>>,
    ) -> (Ticket, bool) {
        let (holds, term) = (&engine.cluster.holds, engine.feeds.replication_stream.acks.term());
        holds.update_counts(&claim, AtomicU32::fetch_add);
        let (number, state) = holds.change(|table| table.add(claim.clone(), lease_ms, client.cloned()));
        // A script that takes the serial lock after this point sees the counts.
        fence(Ordering::SeqCst);
        if state == TicketState::Waiting {
            holds.needs_care.notify_one();
        }
        (Ticket { engine: engine.clone(), number, claim, term }, state == TicketState::Granted)
    }

    pub fn is_waiting(&self) -> bool {
        self.engine.cluster.holds.table.lock().state(self.number) == Some(TicketState::Waiting)
    }

    /// Keeps the ticket from ending while its request runs. Returns false if it is not granted.
    pub fn begin_use(&self) -> bool {
        self.term == self.engine.feeds.replication_stream.acks.term()
            && self.engine.cluster.holds.table.lock().change(self.number, TicketState::InUse)
    }

    pub fn end_use(&self) {
        self.engine.cluster.holds.table.lock().change(self.number, TicketState::Granted);
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let holds = &self.engine.cluster.holds;
        holds.change(|table| {
            if table.state(self.number) != Some(TicketState::Prepared) {
                table.remove(self.number);
            }
        });
        holds.update_counts(&self.claim, AtomicU32::fetch_sub);
    }
}
