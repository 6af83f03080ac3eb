//! The steps of an attempt of a replica to sync with its primary, without the socket. `replication::link_to_primary`
//! has the states, and `replication::replica` has the handshake.
//!
//! Each step gets the role generation in which its attempt began. After a newer REPLICAOF, the step changes nothing.
//! The caller must not hold the global lock.

use crate::base::clock;
use crate::engine::cluster::source::Source;
use crate::engine::state::Engine;
use crate::replication::link_error::LinkError;
use crate::replication::replica::{Handshake, HandshakeAction, ReplicaInfo};
use crate::replication::rewind::RewindPlan;
use crate::replication::takeover::{Gap, Obstacle};

impl Engine {
    /// Returns true if a new attempt may begin: the log has space, no failed command stops replication, and the pause
    /// after a failed full sync is over.
    pub fn may_connect(&self, free_disk_bytes: impl FnOnce() -> u64) -> bool {
        // A log that has failed does not recover, but a full sync replaces it.
        let is_log_full = self.effect_sink().is_some_and(|log| !log.is_running() && !log.has_failed());
        let (config, now_ms) = (self.config.load(), clock::steady_ms());
        let link = self.replication.role.with_link(|link| (link.must_stay_down(&config), link.pause(now_ms)));
        let (must_stay_down, pause) = link.unwrap_or_default();
        !is_log_full
            && !must_stay_down
            && pause.is_none_or(|(pause, elapsed)| pause.is_over(elapsed, free_disk_bytes()))
    }

    /// Returns the data that this server sends in a handshake.
    pub fn replica_info(&self) -> ReplicaInfo {
        let config = self.config.load();
        let some = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
        let was_primary = self.replication.unshared_writes.since_ms().is_some();
        let link = self.replication.role.with_link(|link| (link.has_followed(), link.gap()));
        let (has_followed, gap) = link.unwrap_or_default();
        let info = ReplicaInfo {
            user: config.masteruser.clone(),
            password: Some(config.masterauth.clone()).filter(|password| !password.is_empty()),
            listening_port: match config.replica_announce_port {
                0 if config.tls_replication && config.tls_port > 0 => config.tls_port,
                0 => config.port,
                announced => announced,
            },
            address: some(&config.replica_announce_ip),
            node_id: self.cluster.read(|state| state.myself().id.to_string()),
            primary_node_id: self.cluster.read(|state| Some(state.node(state.my_primary()?).id.to_string())).flatten(),
            history: self.stream_history(),
            was_primary,
            has_followed: has_followed && !was_primary,
            must_catch_up: matches!(
                gap,
                Gap::Open(Obstacle::CatchingUp | Obstacle::StoredPosition | Obstacle::MissedWrites)
            ),
            must_promote_target: self.replication.failover.is_handing_over(),
            copy_slots: None,
        };
        let Some(Source { user, password, .. }) = self.source() else { return info };
        // Without a port, the Sentinels of the source can neither promote this node nor change its role.
        ReplicaInfo { user, password, listening_port: 0, node_id: None, ..info }
    }

    /// Starts the handshake on a new connection. Also returns the first command to send.
    pub fn begin_handshake(&self, generation: u64) -> (Handshake, Vec<u8>) {
        let offset = self.feeds.replication_stream.end();
        self.replication.role.with_link_of(generation, |link| link.begin_handshake(offset));
        Handshake::start(self.replica_info())
    }

    /// Handles a line that the primary has sent in the handshake. The last line also ends a running FAILOVER. If the
    /// result is [`HandshakeAction::PartialSync`], the caller must call [`Engine::attach_link`] next.
    pub fn handle_handshake_line(
        &self,
        generation: u64,
        handshake: &mut Handshake,
        line: &[u8],
    ) -> Result<HandshakeAction, LinkError> {
        let action = handshake.handle_line(line);
        if let Ok(diverged @ HandshakeAction::Diverged(_)) = &action
            && self.replaces_write_defaults(handshake, diverged)
        {
            tracing::info!("A rewind is impossible, because the bf-*, cf-* or ts-* directives have changed.");
            return Ok(HandshakeAction::Send(handshake.request_sync(None)));
        }
        let is_last = !matches!(action, Ok(HandshakeAction::Send(_) | HandshakeAction::Diverged(_)));
        if is_last && self.replication.failover.is_handing_over() {
            // FAILOVER ABORT may run while this thread waits for the lock.
            let _exclusive_guard = self.lock_for_generation(generation).ok_or(LinkError::Outdated)?;
            match action {
                Ok(_) => self.end_failover(),
                Err(_) => self.abort_failover("Failover target rejected psync request"),
            }
        }
        if is_last {
            let primary_offset = handshake.primary_history().map_or(0, |history| history.end.offset);
            // A cluster knows by itself to which shard a data set belongs.
            let shares_nothing = matches!(action, Ok(HandshakeAction::FullSync { shared_offset: None, .. }))
                && !self.cluster.is_enabled();
            self.replication.role.with_link_of(generation, |link| {
                if action.is_ok() {
                    self.set_author_of_primary(handshake.author());
                }
                link.end_handshake(primary_offset);
                if shares_nothing && !link.has_followed() {
                    link.open_gap(Obstacle::NoPosition);
                }
            });
            if let Ok(sync) = &action {
                self.adopt_write_defaults(generation, handshake, sync);
            }
        }
        if let Ok(HandshakeAction::PartialSync { replication_id }) = &action {
            tracing::info!("Successful partial resynchronization with primary.");
            if !self.continue_relay(generation, replication_id.as_deref()) {
                return Err(LinkError::Outdated);
            }
            if let Some(history) = handshake.primary_history() {
                self.change_replication_ids(|ids| ids.learn(history));
            }
        }
        Ok(action?)
    }

    /// Starts the handshake on the second connection of a rewind. Also returns the first command to send.
    pub fn begin_copy_handshake(&self, plan: &RewindPlan) -> (Handshake, Vec<u8>) {
        let copy_slots = Some(Box::new(plan.copied.clone()));
        Handshake::start(ReplicaInfo { copy_slots, node_id: None, ..self.replica_info() })
    }

    /// Ends a rewind. After a success, the stream continues. An error decides if the next attempt may rewind again.
    pub fn end_rewind(&self, generation: u64, outcome: Result<(), LinkError>) -> Result<(), LinkError> {
        outcome.inspect_err(|error| self.replication.rewind.lock().on_link_error(error))?;
        tracing::info!("The rewind is complete at the offset {}.", self.feeds.replication_stream.end());
        self.forget_reported_loss();
        if self.continue_relay(generation, None) { Ok(()) } else { Err(LinkError::Outdated) }
    }

    /// Ends an attempt that has failed. Returns the text for the server log.
    pub fn fail_attempt(&self, generation: u64, error: &LinkError, free_disk_bytes: u64) -> String {
        let now_ms = clock::steady_ms();
        let text =
            self.replication.role.with_link_of(generation, |link| link.on_failure(error, now_ms, free_disk_bytes));
        text.unwrap_or_else(|| error.to_string())
    }
}
