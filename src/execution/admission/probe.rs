//! Finds out if a write would succeed now, without a write. INFO reports the result. The page, the metrics and
//! `cairn cluster check` all read it there.

use std::sync::Arc;

use super::{Admission, Purpose};
use crate::base::clock;
use crate::engine::Session;
use crate::engine::clients::{ClientHandle, Peer};
use crate::execution::{Refusal, registry};
use crate::resp::ReplyError;

const TOO_FEW_ACKS: ReplyError = ReplyError::new("NOACKS Too few replicas acknowledge writes.");
const PAUSED: ReplyError = ReplyError::new("PAUSED Writes wait for the end of CLIENT PAUSE.");
/// Shortest silence of a replica that counts as a failure, in seconds. An idle replica acknowledges once per second.
const SILENCE_S_MIN: u64 = 2;

impl Admission<'_> {
    /// Fails if a new client could not run SET in one or more slots of this server. Changes nothing.
    ///
    /// The probe does not evict keys, because the admission of the calling command has just done this.
    pub fn probe_write(self) -> Result<(), ReplyError> {
        let engine = &self.worker.engine;
        let set = registry::all().iter().find(|command| command.full_name == "set").expect("the table has SET");
        let session = Session::trusted(Arc::new(ClientHandle::new(0, Peer::Unix { path: String::new() }, -1, 0, 0)));
        self.check_resources(Purpose::Probe, &session, set, &[b"SET", b"key", b"value"])?;
        // The other steps come after the admission: the checks of the slot, and the wait for acknowledgements.
        if engine.cluster.read(|state| state.serves_clients(clock::steady_ms())) == Some(false) {
            return Err(Refusal::ClusterDown.into());
        }
        engine.slots.require_all_intact()?;
        if self.lacks_acks() {
            return Err(TOO_FEW_ACKS);
        }
        // A failover or a shutdown also pauses writes, but only for a moment.
        if engine.pause.current().is_some() && !engine.pause.is_by_server() { Err(PAUSED) } else { Ok(()) }
    }

    /// Returns true if fewer replicas than `replica-acks` have answered within `replica-acks-timeout`.
    fn lacks_acks(self) -> bool {
        let (engine, config) = (&self.worker.engine, self.worker.config());
        let silence_s = (config.replica_acks_timeout / 1000).max(SILENCE_S_MIN);
        let has_no_slots = || engine.cluster.read(|state| state.in_sync_replica_count().is_none()) == Some(true);
        engine.replication.replicas.count_good(clock::steady_ms(), silence_s) < config.replica_acks as usize
            && !engine.is_replica()
            && !has_no_slots()
    }
}

#[cfg(test)]
mod tests {
    use crate::base::key_slot::SlotId;
    use crate::engine::persistence_state::restriction;
    use crate::execution::testing::TestServer;

    fn reported(server: &mut TestServer) -> String {
        let info = server.run("INFO persistence");
        info.lines().find_map(|line| line.strip_prefix("write_error:")).expect("the field").to_owned()
    }

    #[test]
    fn info_reports_the_error_of_a_write() {
        type Cause = fn(&mut TestServer);
        let causes: [(&str, Cause); 5] = [
            ("NOREPLICAS", |server| drop(server.run("CONFIG SET min-replicas-to-write 1"))),
            ("MISCONF", |server| server.engine.persistence.set_restriction(restriction::SAVE_FAILED, true)),
            ("READONLY", |server| server.engine.persistence.set_restriction(restriction::IS_REPLICA, true)),
            ("LOADING", |server| server.engine.persistence.set_restriction(restriction::LOADING, true)),
            ("MISCONF", |server| {
                let (engine, slot) = (&server.engine, SlotId::of_key(b"a"));
                engine.slots.refuse(slot, &mut engine.keyspace.lock(slot), "damaged".into());
            }),
        ];
        for (code, cause) in causes {
            let mut server = TestServer::new();
            assert_eq!(reported(&mut server), "none");
            cause(&mut server);
            let error = reported(&mut server);
            assert!(error.starts_with(code), "{code}: {error}");
            assert_eq!(server.run("SET a 1"), format!("-{error}\r\n"));
            assert!(server.effects().is_empty());
        }
    }
}
