//! The context of a command: everything that its handler uses.

use std::sync::Arc;

use super::lookup::CommandLookup;
use super::registry::Command;
use crate::config::Config;
use crate::engine::cluster::BusDelay;
use crate::engine::script::Runnable;
use crate::engine::{CommandKeyspace, Engine, Session, Worker};
use crate::resp::{ReplyError, ReplyWriter};

/// What a blocking command such as BLPOP does if it finds no data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlockMode {
    /// The client is blocked.
    Allowed,
    /// The command replies at once, as after a timeout. Scripts, transactions and the replay of a log never block.
    Denied,
    /// The command runs again for a client that is already blocked.
    Retry,
    /// Set by the command if it finds no data again. The client then stays blocked.
    RetryFailed,
}

/// The context of one command. `reply` and `keyspace` are separate fields, so a handler can write a value to `reply`
/// while it borrows the value from `keyspace`.
pub struct Cx<'a> {
    pub worker: &'a Worker,
    pub lookup: &'a CommandLookup,
    pub session: &'a mut Session,
    pub keyspace: CommandKeyspace<'a>,
    pub reply: ReplyWriter<'a>,
    pub command: &'static Command,
    /// True if EXEC or a script runs the command.
    pub in_exec: bool,
    /// The script that the command runs, if it was already looked up.
    pub script: Option<Runnable>,
    pub block_mode: BlockMode,
    /// Set while a transaction changes the cluster. Meanwhile, this node handles no message of the cluster bus.
    pub bus_delay: Option<BusDelay<'a>>,
}

/// Result of a handler. `Ok` means that the reply is complete. An error replaces everything that the handler has
/// written.
pub type CommandResult = Result<(), ReplyError>;

/// Runs a command and writes its reply. `args[0]` is the name of the command. The number of arguments is already
/// checked.
pub type Handler = fn(&mut Cx<'_>, &[&[u8]]) -> CommandResult;

impl<'a> Cx<'a> {
    pub fn engine(&self) -> &'a Engine {
        &self.worker.engine
    }

    /// Returns true if the client sees this server as a node of a cluster.
    pub fn is_cluster_mode(&self) -> bool {
        self.config().cluster_enabled && !self.session.is_standalone()
    }

    /// Returns true if the client expects all keys of a cluster, and this node has only some slots.
    pub fn sees_one_of_several_shards(&self) -> bool {
        let cluster = &self.engine().cluster;
        self.session.is_standalone() && cluster.is_routed() && cluster.topology().is_some_and(|it| !it.owns_all_slots())
    }

    pub fn config(&self) -> &'a Arc<Config> {
        self.worker.config()
    }

    /// Calls `read` with the write defaults. A command from the primary gets the values of the primary.
    #[inline]
    pub fn write_defaults<R>(&self, read: impl FnOnce(&Config) -> R) -> R {
        match self.session.is_from_primary() {
            true => self.engine().read_write_defaults_of_primary(self.config(), read),
            false => read(self.config()),
        }
    }

    /// Returns the length in bytes up to which a command may extend a string. Commands from a primary or an imported
    /// file have no limit here, because their source has already checked its own limit.
    pub fn string_bytes_max(&self) -> u64 {
        if self.session.must_obey() { i64::MAX as u64 } else { self.config().proto_max_bulk_len }
    }

    /// Returns the maximum length of a reply in bytes. With a longer reply, the client would be disconnected.
    pub fn reply_bytes_max(&self) -> usize {
        match self.config().client_output_buffer_limit.normal.hard_bytes {
            0 => usize::MAX,
            hard_bytes => hard_bytes as usize,
        }
    }

    /// Returns an error if `count` random elements are too many for one reply. If the output buffer has a hard limit,
    /// any count is accepted, because that limit already bounds the reply.
    pub fn check_random_count(&self, count: u64) -> Result<(), ReplyError> {
        /// Maximum number of elements in one reply if the output buffer has no limit.
        const COUNT_MAX: u64 = 1 << 24;
        if count > COUNT_MAX && self.reply_bytes_max() == usize::MAX { Err(ReplyError::OutOfRange) } else { Ok(()) }
    }

    /// Hides an argument from the slow log and MONITOR.
    pub fn redact(&mut self, index: usize) {
        self.session.redacted.push(index);
    }

    /// Returns the error for an unknown subcommand or a wrong number of arguments.
    pub fn unknown_subcommand(&self, args: &[&[u8]]) -> ReplyError {
        let name = self.command.full_name.split('|').next().unwrap_or_default().to_uppercase();
        let given = args.get(1).copied().unwrap_or_default();
        let given = &given[..given.len().min(128)];
        let before = "ERR unknown subcommand or wrong number of arguments for '";
        ReplyError::with_quoted_bytes(before, given, &format!("'. Try {name} HELP."))
    }
}
