//! Checks that no data changes outside of the replication stream.
//!
//! A position determines the stored keys: on each machine, at each time, in each role, and after each start. So a server
//! fails this check if it changes a key and stays at its position, or if its replicas get another result.

use std::collections::HashMap;

use super::network::MachineId;
use super::observation::Observation;
use crate::base::digest::Digest;

pub struct StreamChecks {
    /// The keys at each replication id and offset, and the first machine that had them.
    keys_at: HashMap<(String, u64), (Digest, MachineId)>,
    /// The keys and the written offset of each machine, if it was a paused primary at its last check.
    pauses: Vec<Option<(Digest, u64)>>,
    /// The replica to which a client writes now.
    pub written_replica: Option<MachineId>,
}

impl StreamChecks {
    pub fn new(machines: usize) -> StreamChecks {
        StreamChecks { keys_at: HashMap::new(), pauses: vec![None; machines], written_replica: None }
    }

    /// Checks the next state of a machine. No pause may have ended and begun again since its previous state.
    pub fn check(&mut self, machine: MachineId, seen: &Observation) {
        self.check_pause(machine, seen);
        if seen.is_inexact {
            assert_eq!(self.written_replica, Some(machine), "machine {machine} has left its stream without a reason");
        } else {
            self.check_position(machine, seen);
        }
    }

    fn check_pause(&mut self, machine: MachineId, seen: &Observation) {
        let pause = seen.paused_offset.map(|offset| (seen.all_keys, offset));
        if let (Some(before), Some(now)) = (std::mem::replace(&mut self.pauses[machine], pause), pause) {
            assert_eq!(before, now, "machine {machine} has written during a pause");
        }
    }

    pub fn check_position(&mut self, machine: MachineId, seen: &Observation) {
        let Some(history) = &seen.history else { return };
        let offset = history.end.offset;
        // An earlier id names the same position, up to the offset at which it has ended.
        for point in history.earlier.iter().chain([&history.end]).filter(|point| point.offset >= offset) {
            let (keys, first) = *self.keys_at.entry((point.id.clone(), offset)).or_insert((seen.all_keys, machine));
            assert!(
                keys == seen.all_keys,
                "machine {machine} has other keys than machine {first} had at the position {}:{offset}",
                point.id
            );
        }
    }
}
