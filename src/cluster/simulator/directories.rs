//! The fault "returns with an older directory": a machine gets a snapshot of its volume back.

use super::data::Data;
use super::world::{MachineId, World};
use crate::cluster::ClusterState;

/// The files of a machine at one moment.
#[derive(Clone)]
pub struct Directory {
    config: String,
    data: Data,
}

impl World {
    /// Takes a snapshot of the volume of a machine. It replaces the previous snapshot.
    pub fn copy_directory(&mut self, id: MachineId) {
        let machine = &mut self.machines[id];
        let mut data = machine.data.clone();
        data.feeds.clear();
        machine.snapshot = Some(Box::new(Directory { config: machine.synced_config.clone(), data }));
    }

    /// Ends the process, and replaces its files by the snapshot.
    pub fn restore_directory(&mut self, id: MachineId) {
        let Directory { config, data } = *self.machines[id].snapshot.clone().expect("a snapshot");
        self.install_config(id, config);
        self.machines[id].data = data;
        self.machines[id].data.has_lost_writes = true;
    }

    /// Returns the state in the snapshot of a running machine. Returns `None` if the node has voted after the snapshot.
    /// A node that forgets a vote can vote twice, and no other node can prevent this.
    pub fn restorable_state(&self, id: MachineId) -> Option<ClusterState> {
        let machine = &self.machines[id];
        let (state, snapshot) = (machine.state.as_ref()?, machine.snapshot.as_ref()?);
        let stored = ClusterState::from_config_text(&snapshot.config, machine.settings.clone(), 0).ok()?;
        (stored.myself().id == state.myself().id && stored.last_vote_epoch == state.last_vote_epoch).then_some(stored)
    }
}
