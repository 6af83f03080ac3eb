//! Lets a command with one key unlock its slot for a long calculation, so that other workers can use the slot meanwhile.
//!
//! The command keeps the global lock in shared mode. It must read its key again after the calculation.

use super::context::Cx;
use crate::cluster::transactions::holds::{Claim, HeldSlots};
use crate::engine::command_keyspace::Rerun;
use crate::engine::locks::lock_timeout::LockTimeout;
use crate::engine::persistence_state::restriction;

/// The command cannot go on. Its handler must return at once, without a change. Then the request runs again.
pub struct SlotLost;

impl Cx<'_> {
    /// Runs `work`, if possible without the lock of the slot. The command must not have changed anything yet.
    /// Afterwards, the key can have another value.
    pub fn run_unlocked<R>(&mut self, key: &[u8], work: impl FnOnce() -> R) -> Result<R, SlotLost> {
        // A request that runs again has a reservation. It keeps its slot, so it cannot lose it twice.
        let may_unlock = self.can_use_pool()
            && self.session.slot_reservation.is_none()
            && self.keyspace.pending_effects.is_empty()
            && self.has_served_slot();
        if !may_unlock {
            return Ok(work());
        }
        self.keyspace.slots.unlock_all();
        let result = work();
        let mut timeout = LockTimeout::for_slots(self.engine().scripting.busy.busy_flag());
        let slot = self.keyspace.locate(key).slot;
        if self.keyspace.slots.lock_one(slot, || timeout.keep_waiting()) && self.has_served_slot() {
            Ok(result)
        } else {
            self.keyspace.slots.rerun = Some(Rerun::MissedSlot);
            Err(SlotLost)
        }
    }

    /// Returns true if the command holds exactly one slot, this server owns it, no transaction wants it, and the cluster is up and unchanged.
    fn has_served_slot(&self) -> bool {
        let (engine, slots) = (self.engine(), &self.keyspace.slots);
        let is_down = engine.persistence.restrictions() & restriction::CLUSTER_DOWN != 0;
        let claim = || Claim { transaction: None, slots: HeldSlots::of(slots.touched_slots()), writes: true };
        let is_changing = engine.cluster.is_enabled()
            && (is_down || engine.cluster.is_topology_new() || engine.cluster.holds.is_busy(&claim()));
        slots.has_one_owned_slot() && slots.unserved_slot().is_none() && !is_changing
    }
}
