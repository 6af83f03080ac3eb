//! The kinds of connections, and the limits that apply to each kind.

use crate::config::Config;
use crate::config::special_values::OutputBufferLimit;
use crate::replication::replica_progress;

/// What a connection is for. The kinds from `Replica` on are *links* between servers. A link never changes its kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientKind {
    Normal,
    /// A client with subscriptions. It may also have sent MONITOR.
    Subscriber,
    Monitor,
    /// A replica or a backup, from the reply to its SYNC or PSYNC.
    Replica,
    /// The primary of this server.
    Primary,
    /// The source of an atomic move to this node.
    MoveSource,
    /// Another node, which forwards the requests of its clients.
    Forwarder,
}

impl ClientKind {
    /// Returns true if the peer is another server. `maxmemory-clients` does not apply to a link.
    #[inline]
    pub fn is_link(self) -> bool {
        match self {
            ClientKind::Normal | ClientKind::Subscriber | ClientKind::Monitor => false,
            ClientKind::Replica | ClientKind::Primary | ClientKind::MoveSource | ClientKind::Forwarder => true,
        }
    }

    /// Returns true if the directive `timeout` applies. The other kinds wait for messages, or have `repl-timeout`.
    pub fn has_idle_timeout(self) -> bool {
        self == ClientKind::Normal
    }

    /// Returns true if `client-query-buffer-limit` applies. It does not apply to writes that come from another server.
    pub fn has_input_limit(self) -> bool {
        !matches!(self, ClientKind::Primary | ClientKind::MoveSource)
    }

    /// Returns the limit of the unsent output.
    #[inline]
    pub fn output_limit(self, config: &Config) -> OutputBufferLimit {
        let limits = &config.client_output_buffer_limit;
        match self {
            ClientKind::Normal | ClientKind::Monitor => limits.normal,
            ClientKind::Subscriber => limits.pubsub,
            ClientKind::Replica => replica_progress::output_limit(limits.replica, config),
            // These links get no replies, only short acknowledgements.
            ClientKind::Primary | ClientKind::MoveSource => OutputBufferLimit::default(),
            // Each of its clients has its own limit.
            ClientKind::Forwarder => OutputBufferLimit::default(),
        }
    }
}
