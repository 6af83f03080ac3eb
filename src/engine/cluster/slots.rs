//! The state of each slot on this node: served, migrating, refused or owned by another node. Clients wait for a
//! migrating slot. A slot is refused if its data is damaged.
//!
//! The state is stored in the slot itself ([`SlotState`]) and protected by the lock of the slot. So the state cannot
//! change while a command has locked the slot. This file also stores why slots are refused, and which clients wait for
//! migrating slots.
//!
//! In cluster mode, `cluster.rs` marks the slots that this node does not own.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::base::clock;
use crate::base::key_slot::SlotId;
use crate::engine::clients::ClientHandle;
use crate::engine::state::Engine;
use crate::resp::ReplyError;
use crate::store::blocked_clients::ReadyKey;
use crate::store::{Keyspace, SlotGuard, SlotState};

#[derive(Default)]
pub struct Slots {
    /// The reason for each refused slot, sorted by slot.
    refused: Mutex<Vec<(SlotId, String)>>,
    /// True if `refused` is not empty. It changes while `refused` is locked.
    has_refused: AtomicBool,
    migrating: Mutex<Migrating>,
    /// Number of migrations that have ended.
    migration_generation: AtomicU64,
    /// The steady time at which the last migration has ended, or 0.
    migration_end_ms: AtomicU64,
}

#[derive(Default)]
struct Migrating {
    /// The slots of the running migration, sorted. Empty if there is none.
    slots: Vec<SlotId>,
    /// Clients to wake when the migration ends.
    waiting_clients: Vec<Arc<ClientHandle>>,
    /// Changed keys whose blocked clients are served when the migration ends.
    ready_keys: Vec<ReadyKey>,
}

impl Slots {
    // ---- refused slots ------------------------------------------------------------------------------------------

    /// Refuses all commands on this slot until the server restarts. `slot` must be the locked slot `id`.
    pub fn refuse(&self, id: SlotId, slot: &mut SlotGuard<'_>, reason: String) {
        slot.set_state(SlotState::REFUSED, true);
        let mut refused = self.refused.lock();
        if let Err(at) = refused.binary_search_by_key(&id, |(other, _)| *other) {
            refused.insert(at, (id, reason));
        }
        self.has_refused.store(true, Ordering::Release);
    }

    /// Serves all refused slots again. Called before another log is loaded.
    pub fn accept_all(&self, keyspace: &Keyspace) {
        let refused = {
            let mut refused = self.refused.lock();
            self.has_refused.store(false, Ordering::Release);
            std::mem::take(&mut *refused)
        };
        refused.iter().for_each(|(id, _)| keyspace.lock(*id).set_state(SlotState::REFUSED, false));
    }

    pub fn has_refused(&self) -> bool {
        self.has_refused.load(Ordering::Acquire)
    }

    pub fn refused(&self) -> Vec<(SlotId, String)> {
        self.refused.lock().clone()
    }

    /// Returns the error text for commands on this slot if it is refused.
    pub fn refusal(&self, id: SlotId) -> Option<String> {
        let refused = self.refused.lock();
        let at = refused.binary_search_by_key(&id, |(other, _)| *other).ok()?;
        Some(refusal_text(&refused[at]))
    }

    /// Fails if the slot is refused. Such a slot seems empty, so each command that reads a slot without a key of its
    /// arguments must call this.
    pub fn require_intact(&self, id: SlotId) -> Result<(), ReplyError> {
        let text = self.has_refused().then(|| self.refusal(id)).flatten();
        text.map_or(Ok(()), |text| Err(ReplyError::server_state(text)))
    }

    /// Like [`Slots::require_intact`], for all slots. A slot can be refused while a command visits other slots. So call
    /// this after the visit.
    pub fn require_all_intact(&self) -> Result<(), ReplyError> {
        let text = self.has_refused().then(|| self.refused.lock().first().map(refusal_text)).flatten();
        text.map_or(Ok(()), |text| Err(ReplyError::server_state(text)))
    }

    // ---- migrating slots ----------------------------------------------------------------------------------------

    /// Registers the client to be woken when a migration ends. Returns the generation to pass to
    /// [`Slots::is_migration_over`], or `None` if no slot is migrating. If the caller holds a migrating slot, the
    /// result is always `Some`.
    pub fn wait_for_migration(&self, client: &Arc<ClientHandle>) -> Option<u64> {
        let mut migrating = self.migrating.lock();
        if migrating.slots.is_empty() {
            return None;
        }
        migrating.waiting_clients.push(client.clone());
        Some(self.migration_generation.load(Ordering::Acquire))
    }

    /// Returns true if MIGRATE has sent keys within the last `ms` milliseconds.
    pub fn has_migrated_within(&self, ms: u64) -> bool {
        self.has_migration() || {
            let end_ms = self.migration_end_ms.load(Ordering::Relaxed);
            end_ms > 0 && clock::steady_ms() < end_ms + ms
        }
    }

    pub fn has_migration(&self) -> bool {
        !self.migrating.lock().slots.is_empty()
    }

    /// Returns true if the running migration has keys in this slot. The caller does not have to hold the slot.
    pub fn is_migrating(&self, id: SlotId) -> bool {
        self.migrating.lock().slots.binary_search(&id).is_ok()
    }

    /// Stores a changed key for [`MigratingSlots::end`]. The caller must hold a migrating slot.
    pub fn serve_after_migration(&self, ready_key: &ReadyKey) {
        let mut migrating = self.migrating.lock();
        assert!(!migrating.slots.is_empty(), "a slot is marked only while its migration runs");
        if !migrating.ready_keys.contains(ready_key) {
            migrating.ready_keys.push(ready_key.clone());
        }
    }

    /// Returns true if a migration has ended since the client got this generation.
    pub fn is_migration_over(&self, generation: u64) -> bool {
        self.migration_generation.load(Ordering::Acquire) != generation
    }
}

fn refusal_text((id, reason): &(SlotId, String)) -> String {
    format!("MISCONF Slot {} is refused: {reason}", id.number())
}

/// Slots whose keys are migrating to another server. When this value is dropped, the slots are served again. The thread
/// that drops it must not hold any of these slots.
pub struct MigratingSlots {
    engine: Arc<Engine>,
    slots: Vec<SlotId>,
}

impl MigratingSlots {
    /// Marks the slots as migrating, so that clients wait for them. The caller must hold the serial lock and the slots.
    /// `set_state` must set the given state flag of the given slot.
    pub fn begin(engine: &Arc<Engine>, mut slots: Vec<SlotId>, mut set_state: impl FnMut(SlotId, SlotState)) -> Self {
        slots.sort_unstable();
        slots.dedup();
        let mut migrating = engine.slots.migrating.lock();
        assert!(migrating.slots.is_empty(), "one migration runs at a time");
        migrating.slots.clone_from(&slots);
        drop(migrating);
        slots.iter().for_each(|id| set_state(*id, SlotState::MIGRATING));
        MigratingSlots { engine: engine.clone(), slots }
    }

    /// Serves the slots again and wakes the waiting clients. Returns the keys whose blocked clients the caller must
    /// serve. The caller must not hold a slot.
    #[must_use]
    pub fn end(&mut self) -> Vec<ReadyKey> {
        if self.slots.is_empty() {
            return Vec::new();
        }
        // Clients and keys join the lists while their thread holds a marked slot. So the marks are removed first, and
        // nothing is missed.
        for id in self.slots.drain(..) {
            self.engine.keyspace.lock(id).set_state(SlotState::MIGRATING, false);
        }
        let slots = &self.engine.slots;
        let mut migrating = slots.migrating.lock();
        slots.migration_end_ms.store(clock::steady_ms(), Ordering::Relaxed);
        slots.migration_generation.fetch_add(1, Ordering::AcqRel);
        let ended = std::mem::take(&mut *migrating);
        drop(migrating);
        ended.waiting_clients.iter().for_each(|client| client.wake());
        ended.ready_keys
    }
}

impl Drop for MigratingSlots {
    fn drop(&mut self) {
        let _ = self.end();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::hash::KeyHasher;

    #[test]
    fn refused_slots() {
        let (slots, keyspace) = (Slots::default(), Keyspace::new(1, KeyHasher::from_seed(1, 2)));
        let [one, other] = [7, 3].map(|number| SlotId::new(number).unwrap());
        slots.refuse(one, &mut keyspace.lock(one), "bad".into());
        slots.refuse(other, &mut keyspace.lock(other), "worse".into());
        assert_eq!(slots.refusal(one).as_deref(), Some("MISCONF Slot 7 is refused: bad"));
        assert_eq!((slots.refused().len(), slots.has_refused()), (2, true));
        assert!(keyspace.lock(one).state().has(SlotState::REFUSED));
        slots.accept_all(&keyspace);
        assert_eq!((slots.refusal(one), slots.has_refused()), (None, false));
        assert!(keyspace.lock(one).state().is_served());
    }
}
