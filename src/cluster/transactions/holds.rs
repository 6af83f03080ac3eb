//! The queue for the slots of one shard. A *ticket* is a place in this queue. It is *granted* when no earlier ticket
//! conflicts with it, so nobody starves.
//!
//! A transaction holds its slots while its ticket is granted. Another request needs a ticket only if it must wait for a
//! transaction. Such requests do not conflict with each other, because they lock their slots while they run.

use std::collections::{BTreeMap, HashMap};

use foldhash::fast::FixedState;
use smallvec::SmallVec;

use super::TransactionId;
use crate::base::key_slot::SlotId;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HeldSlots {
    /// In ascending order, and not empty.
    Some(SmallVec<[SlotId; 8]>),
    All,
}

impl HeldSlots {
    pub fn of(slots: impl IntoIterator<Item = SlotId>) -> HeldSlots {
        let mut slots: SmallVec<[SlotId; 8]> = slots.into_iter().collect();
        slots.sort_unstable();
        slots.dedup();
        assert!(!slots.is_empty(), "a hold has a slot");
        HeldSlots::Some(slots)
    }

    pub fn contains(&self, slot: SlotId) -> bool {
        match self {
            HeldSlots::Some(slots) => slots.binary_search(&slot).is_ok(),
            HeldSlots::All => true,
        }
    }

    /// Returns no slots for [`HeldSlots::All`].
    pub fn listed(&self) -> &[SlotId] {
        match self {
            HeldSlots::Some(slots) => slots,
            HeldSlots::All => &[],
        }
    }

    /// Each listed slot has two bytes, little-endian.
    pub fn encode(&self) -> SmallVec<[u8; 32]> {
        self.listed().iter().flat_map(|slot| slot.number().to_le_bytes()).collect()
    }

    pub fn decode(bytes: &[u8]) -> Option<HeldSlots> {
        match bytes.as_chunks() {
            ([], []) => Some(HeldSlots::All),
            (numbers, []) => {
                let slots = numbers.iter().map(|number| SlotId::new(u16::from_le_bytes(*number)));
                slots.collect::<Option<SmallVec<[SlotId; 8]>>>().map(HeldSlots::of)
            }
            _ => None,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// `None` for another request, or for a backup.
    pub transaction: Option<TransactionId>,
    pub slots: HeldSlots,
    pub writes: bool,
}

impl Claim {
    /// Returns true if one claim must wait for the other. The caller has checked that they have a common slot.
    fn conflicts_with(&self, other: &Claim) -> bool {
        (self.writes || other.writes) && (self.transaction.is_some() || other.transaction.is_some())
    }

    pub fn covers(&self, other: &Claim) -> bool {
        let has_slots = match &other.slots {
            HeldSlots::Some(slots) => slots.iter().all(|slot| self.slots.contains(*slot)),
            HeldSlots::All => self.slots == HeldSlots::All,
        };
        has_slots && self.writes >= other.writes
    }
}

pub type TicketNumber = u64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TicketState {
    Waiting,
    Granted,
    /// The hold is granted, and a request uses it now. Only this request can end the hold.
    InUse,
    /// It belongs to a prepared record.
    Prepared,
}

struct Ticket<W> {
    claim: Claim,
    state: TicketState,
    /// A granted ticket ends when others have waited for it for this time.
    lease_ms: u64,
    wanted_since_ms: Option<u64>,
    waiter: Option<W>,
}

/// `W` is whatever wakes the owner of a ticket.
pub struct HoldTable<W> {
    tickets: BTreeMap<TicketNumber, Ticket<W>>,
    /// The tickets that list each slot, in ascending order.
    queues: HashMap<SlotId, SmallVec<[TicketNumber; 2]>, FixedState>,
    of_all_slots: Vec<TicketNumber>,
    last_number: TicketNumber,
    /// The waiters of the tickets that were granted. The caller takes and wakes them.
    pub woken: Vec<W>,
}

impl<W> Default for HoldTable<W> {
    fn default() -> Self {
        let (tickets, queues) = Default::default();
        HoldTable { tickets, queues, of_all_slots: Vec::new(), last_number: 0, woken: Vec::new() }
    }
}

impl<W> HoldTable<W> {
    pub fn is_empty(&self) -> bool {
        self.tickets.is_empty()
    }

    /// Returns `None` if the ticket has ended.
    pub fn state(&self, number: TicketNumber) -> Option<TicketState> {
        self.tickets.get(&number).map(|ticket| ticket.state)
    }

    /// Returns the tickets that have one of these slots. A ticket can come several times.
    fn sharing<'t>(&'t self, slots: &'t HeldSlots) -> impl Iterator<Item = (TicketNumber, &'t Ticket<W>)> {
        let all = (*slots == HeldSlots::All).then(|| self.tickets.keys()).into_iter().flatten();
        let listed = slots.listed().iter().filter_map(|slot| self.queues.get(slot)).flatten();
        all.chain(listed).chain(&self.of_all_slots).map(|number| (*number, &self.tickets[number]))
    }

    fn must_wait(&self, claim: &Claim, number: TicketNumber) -> bool {
        let is_before = |other: TicketNumber, state| other < number || state == TicketState::Prepared;
        self.sharing(&claim.slots).any(|(other, it)| is_before(other, it.state) && it.claim.conflicts_with(claim))
    }

    /// Returns true if a new ticket would have to wait.
    pub fn is_busy(&self, claim: &Claim) -> bool {
        self.must_wait(claim, TicketNumber::MAX)
    }

    pub fn add(&mut self, claim: Claim, lease_ms: u64, waiter: Option<W>) -> (TicketNumber, TicketState) {
        let state = if self.is_busy(&claim) { TicketState::Waiting } else { TicketState::Granted };
        self.last_number += 1;
        let number = self.last_number;
        claim.slots.listed().iter().for_each(|slot| self.queues.entry(*slot).or_default().push(number));
        self.of_all_slots.extend((claim.slots == HeldSlots::All).then_some(number));
        self.tickets.insert(number, Ticket { claim, state, lease_ms, wanted_since_ms: None, waiter });
        (number, state)
    }

    /// Changes the state of a granted ticket. Returns false if it is not granted.
    pub fn change(&mut self, number: TicketNumber, state: TicketState) -> bool {
        let is_granted = |ticket: &&mut Ticket<W>| matches!(ticket.state, TicketState::Granted | TicketState::InUse);
        self.tickets.get_mut(&number).filter(is_granted).map(|ticket| ticket.state = state).is_some()
    }

    /// Holds the slots of a prepared record, and returns its ticket. If a ticket with the same claim is in use, the
    /// record takes over this ticket.
    pub fn add_prepared(&mut self, claim: Claim) -> TicketNumber {
        let is_own = |ticket: &Ticket<W>| ticket.state == TicketState::InUse && ticket.claim == claim;
        let own = self.sharing(&claim.slots).find(|(_, ticket)| is_own(ticket)).map(|(number, _)| number);
        let number = own.unwrap_or_else(|| self.add(claim, u64::MAX, None).0);
        self.tickets.get_mut(&number).expect("it was just found").state = TicketState::Prepared;
        number
    }

    pub fn remove(&mut self, number: TicketNumber) {
        let Some(Ticket { claim, .. }) = self.tickets.remove(&number) else { return };
        self.of_all_slots.retain(|other| *other != number);
        for slot in claim.slots.listed() {
            let queue = self.queues.get_mut(slot).expect("each listed slot has a queue");
            queue.retain(|other| *other != number);
            if queue.is_empty() {
                self.queues.remove(slot);
            }
        }
        let waiting = self.sharing(&claim.slots).filter(|(_, ticket)| ticket.state == TicketState::Waiting);
        let mut free: SmallVec<[TicketNumber; 8]> = waiting.map(|(number, _)| number).collect();
        free.sort_unstable();
        free.dedup();
        free.retain(|number| !self.must_wait(&self.tickets[number].claim, *number));
        for number in free {
            let ticket = self.tickets.get_mut(&number).expect("it was just found");
            ticket.state = TicketState::Granted;
            self.woken.extend(ticket.waiter.take());
        }
    }

    /// Ends the granted ticket of a transaction, so that the transaction cannot prepare later. A prepared ticket stays.
    /// Returns false if the ticket is in use, because the transaction may be storing its record now.
    pub fn refuse(&mut self, id: TransactionId) -> bool {
        let own = self.tickets.iter().find(|(_, ticket)| ticket.claim.transaction == Some(id));
        let own = own.map(|(number, ticket)| (*number, ticket.state));
        if let Some((number, TicketState::Granted)) = own {
            self.remove(number);
        }
        !matches!(own, Some((_, TicketState::InUse)))
    }

    /// Ends the tickets whose lease is over. A lease begins at the first call that finds a ticket waiting for it.
    pub fn end_overdue(&mut self, now_ms: u64) {
        let is_wanted = |(number, own): &(&TicketNumber, &Ticket<W>)| {
            let waits =
                |other: &Ticket<W>| other.state == TicketState::Waiting && other.claim.conflicts_with(&own.claim);
            own.state == TicketState::Granted
                && self.sharing(&own.claim.slots).any(|(other, ticket)| other > **number && waits(ticket))
        };
        for number in self.tickets.iter().filter(is_wanted).map(|(number, _)| *number).collect::<Vec<_>>() {
            let ticket = self.tickets.get_mut(&number).expect("only this loop removes it");
            if now_ms >= ticket.wanted_since_ms.get_or_insert(now_ms).saturating_add(ticket.lease_ms) {
                self.remove(number);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(transaction: Option<TransactionId>, numbers: &[u16], writes: bool) -> Claim {
        let bytes: Vec<u8> = numbers.iter().flat_map(|number| number.to_le_bytes()).collect();
        Claim { transaction, slots: HeldSlots::decode(&bytes).unwrap(), writes }
    }

    #[test]
    fn tickets_are_granted_in_their_order() {
        let mut table = HoldTable::default();
        let mut add = |name, claim| table.add(claim, 100, Some(name));
        let (reader, _) = add("reader", claim(Some(1), &[1, 2], false));
        assert_eq!(add("other reader", claim(Some(2), &[3], false)).1, TicketState::Granted);
        let (write, state) = add("write", claim(None, &[2], true));
        assert_eq!(state, TicketState::Waiting);
        assert_eq!(add("late reader", claim(Some(3), &[2], false)).1, TicketState::Waiting);
        assert_eq!(add("flush", claim(None, &[], true)).1, TicketState::Waiting);
        assert!(!table.is_busy(&claim(None, &[1, 2], false)) && !table.is_busy(&claim(None, &[4], true)));
        table.remove(reader);
        assert_eq!(std::mem::take(&mut table.woken), ["write"]);
        table.remove(write);
        assert_eq!(table.woken, ["late reader"]);
    }

    #[test]
    fn only_a_wanted_hold_without_a_record_ends_by_its_lease() {
        let mut table = HoldTable::<()>::default();
        let [unwanted, wanted, prepared] =
            [1, 2, 3].map(|it| table.add(claim(Some(it.into()), &[it], true), 100, None).0);
        assert!(table.change(prepared, TicketState::InUse) && !table.refuse(3));
        assert_eq!(table.add_prepared(claim(Some(3), &[3], true)), prepared);
        table.add(claim(None, &[2, 3], false), 100, None);
        table.end_overdue(1000);
        table.end_overdue(1099);
        assert_eq!(table.state(wanted), Some(TicketState::Granted));
        table.end_overdue(1100);
        let states = [unwanted, wanted, prepared].map(|number| table.state(number));
        assert_eq!(states, [Some(TicketState::Granted), None, Some(TicketState::Prepared)]);
        assert!(table.refuse(1) && table.refuse(3));
        assert_eq!([unwanted, prepared].map(|number| table.state(number)), [None, Some(TicketState::Prepared)]);
    }
}
