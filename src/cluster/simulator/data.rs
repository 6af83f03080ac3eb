//! The data sets of the simulated machines, and replication between them. As in the server, a replica that gets a new
//! primary has no data of its shard until a sync with this primary is complete. A partial sync is immediate. A full
//! sync takes some seconds, and removes the old data when it begins.

use super::world::{MachineId, World};

/// Limits for the duration of a full sync.
const FULL_SYNC_MS: std::ops::Range<u64> = 2000..6000;

#[derive(Clone, Debug, Default)]
pub struct Data {
    /// Replication id. Machines with the same id have the same data up to the lower offset. 0 if there is no data.
    id: u64,
    /// The replication id before the last promotion of this machine or its primary, and the offset at that promotion.
    previous: (u64, u64),
    pub offset: u64,
    /// `None` on a primary.
    replicates: Option<MachineId>,
    is_synced: bool,
    /// True if the data comes from an earlier primary of the same shard.
    pub has_earlier_data: bool,
    /// End of the full sync that is running.
    sync_end_ms: Option<u64>,
    /// Time when the primary last sent something.
    pub received_ms: u64,
}

impl Data {
    /// Returns true on a primary, and on a replica that has completed a sync with its primary.
    pub fn has_shard_data(&self) -> bool {
        self.replicates.is_none() || self.is_synced
    }

    /// Returns true if a partial sync with `primary` is possible.
    fn can_continue(&self, primary: &Data) -> bool {
        let is_known = self.id == primary.id && self.offset <= primary.offset
            || self.id == primary.previous.0 && self.offset <= primary.previous.1;
        self.id != 0 && is_known
    }
}

impl World {
    /// Loads the data set after a start of the process. A new machine has an empty data set.
    pub fn load_data(&mut self, id: MachineId, primary: Option<MachineId>) {
        if self.machines[id].data.id == 0 && primary.is_none() {
            self.machines[id].data.id = self.rng.next_u64();
        }
        self.replicate_from(id, primary);
    }

    fn replicate_from(&mut self, id: MachineId, primary: Option<MachineId>) {
        let data = &mut self.machines[id].data;
        (data.replicates, data.is_synced, data.sync_end_ms, data.received_ms) = (primary, false, None, self.now_ms);
        data.has_earlier_data = false;
    }

    pub fn follow(&mut self, id: MachineId, primary: Option<MachineId>, is_same_shard: bool) {
        let data = &self.machines[id].data;
        if data.replicates != primary {
            let has_earlier_data = is_same_shard && (data.is_synced || data.has_earlier_data);
            self.replicate_from(id, primary);
            self.machines[id].data.has_earlier_data = has_earlier_data;
        }
    }

    pub fn become_primary(&mut self, id: MachineId) {
        let next_id = self.rng.next_u64();
        let data = &mut self.machines[id].data;
        (data.previous, data.id) = ((data.id, data.offset), next_id);
        self.replicate_from(id, None);
    }

    /// Writes some data on a primary, or copies it from the primary to a replica.
    pub fn replicate(&mut self, id: MachineId) {
        let Some(primary) = self.machines[id].data.replicates else {
            if self.accepts_writes(id) {
                self.machines[id].data.offset += 1 + self.rng.below(100);
            }
            return;
        };
        let source = &self.machines[primary];
        // As in the server, a replica refuses a new node at the address of its primary.
        let primary_id = self.machines[id].state.as_ref().and_then(|state| Some(state.node(state.my_primary()?).id));
        let is_connected = source.state.as_ref().is_some_and(|state| Some(state.myself().id) == primary_id)
            && source.data.has_shard_data()
            && !source.is_paused
            && !self.machines[id].is_paused
            && !self.is_cut(primary, id);
        let (source, sync_ms) =
            (source.data.clone(), FULL_SYNC_MS.start + self.rng.below(FULL_SYNC_MS.end - FULL_SYNC_MS.start));
        let data = &mut self.machines[id].data;
        if !is_connected {
            data.sync_end_ms = None;
            return;
        }
        match data.sync_end_ms {
            Some(end_ms) if self.now_ms < end_ms => return,
            None if !data.can_continue(&source) => {
                (data.id, data.is_synced, data.sync_end_ms) = (0, false, Some(self.now_ms + sync_ms));
                data.has_earlier_data = false;
                return;
            }
            _ => {}
        }
        (data.id, data.previous, data.offset) = (source.id, source.previous, source.offset);
        (data.is_synced, data.sync_end_ms, data.received_ms) = (true, None, self.now_ms);
    }
}
