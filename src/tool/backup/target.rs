//! The commands and sizes that the target of a restore accepts, and the commands that rebuild a key within these limits.

use std::collections::BTreeSet;

use super::unit::first_error;
use crate::config::Config;
use crate::execution::registry;
use crate::execution::spec::WRITE;
use crate::rdb::convert::from_rdb_value;
use crate::rdb::{RdbValue, SavedKey};
use crate::store::series::series_of;
use crate::store::{EntryRef, ValueType};
use crate::tool::cluster::client::Client;
use crate::tool::error::ToolError;
use crate::types::rebuild::{emit_rebuild_commands, emit_restore, emit_string_in_parts};
use crate::types::vector_set::LOAD_COMMAND;
use crate::types::{series, sketch};

const REQUEST_DIRECTIVE: &str = "client-query-buffer-limit";
const ARGUMENT_DIRECTIVE: &str = "proto-max-bulk-len";
const REPLY_DIRECTIVE: &str = "client-output-buffer-limit";
const DEFAULT_REQUEST_BYTES: usize = 1 << 30;
/// Approximate size of an argument in a request, without its content.
const ARGUMENT_OVERHEAD_BYTES: usize = 16;
/// Number of the commands in one COMMAND INFO. Its reply must fit into `client-output-buffer-limit`.
const NAMES_PER_REQUEST: usize = 8;
/// Other clients of a slot wait while a transaction runs. So larger keys are staged.
const TRANSACTION_BYTES: usize = 16 << 20;
/// A transaction needs memory for its queue, its value and its effects. So it gets only this part of `maxmemory`.
const TRANSACTIONS_PER_MAXMEMORY: usize = 16;
/// Number of the commands in a transaction if the server limits its replies.
const LIMITED_TRANSACTION_COMMANDS: usize = 500;
/// A server checks the room for a sketch of this size only when the command runs, too late for a transaction.
const CHECKED_SKETCH_BYTES: usize = 64 << 10;

/// The commands and sizes that a server accepts. If the user may not run COMMAND or CONFIG, the defaults are assumed.
pub(super) struct Abilities {
    /// The write commands that are renamed or disabled, in upper case.
    missing: BTreeSet<Vec<u8>>,
    /// The value of [`REQUEST_DIRECTIVE`]. `None` if each command of a restore fits.
    request_bytes_max: Option<usize>,
    /// The value of [`ARGUMENT_DIRECTIVE`]. `None` if each command of a restore fits.
    argument_bytes_max: Option<usize>,
    /// False if the user may not run MULTI and EXEC.
    has_transactions: bool,
    /// True if `client-output-buffer-limit` applies to normal clients.
    has_reply_limit: bool,
    maxmemory: Option<usize>,
}

/// The size of the commands for a key.
#[derive(Clone, Copy, Default)]
pub(super) struct KeySize {
    pub bytes: usize,
    pub command_count: usize,
}

impl KeySize {
    pub fn add(&mut self, command: &[&[u8]]) {
        self.bytes += command.iter().map(|word| word.len() + ARGUMENT_OVERHEAD_BYTES).sum::<usize>();
        self.command_count += 1;
    }
}

/// Returns true for the source or the destination of a rule. Such a series cannot be staged, because RENAME removes the rule.
fn has_rules(entry: EntryRef<'_>) -> bool {
    let series = entry.has_type(ValueType::TimeSeries).then(|| series_of(entry));
    series.is_some_and(|series| series.source().is_some() || !series.rules().is_empty())
}

impl Abilities {
    /// `info` is the reply of the server to INFO.
    pub fn read(client: &mut Client, info: &str) -> Result<Abilities, ToolError> {
        // Outside of a transaction, a permitted EXEC fails in this way. So no transaction stays open.
        let has_transactions = client.run(&["EXEC"]).is_err_and(|error| error.reply().contains("without MULTI"))
            && first_error(&client.run_all(&[["MULTI"], ["EXEC"]])?).is_none();
        let reply_limits = client.run(&["CONFIG", "GET", REPLY_DIRECTIVE]);
        let has_reply_limit =
            reply_limits.is_ok_and(|reply| !reply.entry_text(REPLY_DIRECTIVE).starts_with("normal 0 0 "));
        let writes = registry::all().iter().filter(|command| command.has(WRITE));
        let names: Vec<&str> = writes.filter_map(|command| command.full_name.split('|').next()).collect();
        let mut missing = BTreeSet::new();
        for names in names.chunks(NAMES_PER_REQUEST) {
            let Ok(reply) = client.run(&[&["COMMAND", "INFO"], names].concat()) else { break };
            let unknown = names.iter().zip(reply.items()).filter(|(_, row)| row.items().is_empty());
            missing.extend(unknown.map(|(name, _)| name.to_ascii_uppercase().into_bytes()));
        }
        let is_other = missing.contains(LOAD_COMMAND);
        let mut read_limit = |name: &str, default: u64| {
            let reply = client.run(&["CONFIG", "GET", name]).ok();
            let given = reply.and_then(|reply| reply.entry(name)?.as_str()?.parse::<usize>().ok());
            // A server without the commands of Cairn gets some values in one argument, whatever their size.
            Some(given.unwrap_or(default as usize))
                .filter(|bytes| *bytes > 0 && (is_other || (*bytes as u64) < default))
        };
        let defaults = Config::default();
        Ok(Abilities {
            missing,
            request_bytes_max: read_limit(REQUEST_DIRECTIVE, defaults.client_query_buffer_limit),
            argument_bytes_max: read_limit(ARGUMENT_DIRECTIVE, defaults.proto_max_bulk_len),
            has_transactions,
            has_reply_limit,
            maxmemory: Client::field(info, "maxmemory").parse().ok().filter(|bytes| *bytes > 0),
        })
    }

    pub fn has_transactions(&self) -> bool {
        self.has_transactions
    }

    /// Returns true if the server accepts a transaction of this size. Redis counts its queue as one request.
    pub fn allows_transaction(&self, size: KeySize) -> bool {
        let request_bytes_max = self.request_bytes_max.unwrap_or(DEFAULT_REQUEST_BYTES);
        self.has_transactions
            && size.bytes <= request_bytes_max / 2
            && (!self.has_reply_limit || size.command_count <= LIMITED_TRANSACTION_COMMANDS)
    }

    /// Returns true if a transaction is better for this key than staging.
    pub fn prefers_transaction(&self, entry: EntryRef<'_>, size: KeySize) -> bool {
        let has_room = |maxmemory: usize| match entry.value_type().is_sketch() {
            true => entry.memory_bytes() < CHECKED_SKETCH_BYTES,
            false => size.bytes.max(entry.memory_bytes()) <= maxmemory / TRANSACTIONS_PER_MAXMEMORY,
        };
        let is_small = size.bytes <= TRANSACTION_BYTES && self.maxmemory.is_none_or(has_room);
        self.allows_transaction(size) && (is_small || has_rules(entry))
    }

    pub fn lacks(&self, command: &[u8]) -> bool {
        self.missing.contains(command)
    }

    /// Returns true if no key needs [`Abilities::check_key`].
    pub fn is_unrestricted(&self) -> bool {
        let has_size_limit = self.request_bytes_max.is_some() || self.argument_bytes_max.is_some();
        self.missing.is_empty() && !has_size_limit && self.has_transactions && !self.has_reply_limit
    }

    /// Fails if the server would refuse a command for this key. The error continues a sentence about the server.
    pub fn check_key(&self, saved: SavedKey<'_>) -> Result<(), ToolError> {
        let key = saved.key;
        let require = |bytes: usize, limit: Option<usize>, directive: &str| match limit {
            Some(limit) if bytes > limit => {
                Err(format!("cannot take the key \"{}\". Raise its {directive} above {bytes}.", key.escape_ascii())
                    .into())
            }
            _ => Ok(()),
        };
        // This limit also applies to a string that is sent in parts.
        let string_bytes = match &saved.value {
            RdbValue::String(value) => value.len(),
            RdbValue::LongString(value) => value.len(),
            RdbValue::Stored(_) | RdbValue::Decoded(_) => 0,
        };
        require(string_bytes, self.argument_bytes_max, ARGUMENT_DIRECTIVE)?;
        let entry = from_rdb_value(key, saved.value, saved.expiry_ms, 0);
        let mut size = KeySize::default();
        self.for_each_command(entry.view(), key, |command| {
            size.add(command);
            if self.lacks(command[0]) {
                return Err(format!("has no {}. Remove its rename-command.", command[0].escape_ascii()).into());
            }
            command.iter().try_for_each(|word| require(word.len(), self.argument_bytes_max, ARGUMENT_DIRECTIVE))?;
            require(command.iter().map(|word| word.len()).sum(), self.request_bytes_max, REQUEST_DIRECTIVE)
        })?;
        self.check_rules(entry.view(), size)
    }

    /// Fails for a time series with rules that fits into no transaction. The error continues a sentence about the server.
    pub fn check_rules(&self, entry: EntryRef<'_>, size: KeySize) -> Result<(), ToolError> {
        if size.command_count == 1 || !has_rules(entry) || self.allows_transaction(size) {
            return Ok(());
        }
        Err(format!(
            "cannot take the time series \"{}\" and its rules as a whole. The user needs +multi +exec, and \
             {REQUEST_DIRECTIVE} and {REPLY_DIRECTIVE} must allow the transaction.",
            entry.key().escape_ascii()
        )
        .into())
    }

    /// Calls `visit` with each command that rebuilds the entry under the name `key`, until the first error.
    pub fn for_each_command(
        &self,
        entry: EntryRef<'_>,
        key: &[u8],
        mut visit: impl FnMut(&[&[u8]]) -> Result<(), ToolError>,
    ) -> Result<(), ToolError> {
        let mut result = Ok(());
        let emit = |command: &[&[u8]]| {
            if result.is_ok() {
                result = visit(command);
            }
        };
        match self.part_bytes(entry) {
            Some(part_bytes) => emit_string_in_parts(entry, key, part_bytes, emit),
            None if entry.has_type(ValueType::VectorSet) && self.lacks(LOAD_COMMAND) => emit_restore(entry, key, emit),
            None if entry.value_type().is_sketch() && self.lacks(sketch::LOAD_COMMAND.as_bytes()) => {
                sketch::emit_for_redis(entry, key, emit)
            }
            None if entry.has_type(ValueType::TimeSeries) && self.lacks(series::LOAD_COMMAND.as_bytes()) => {
                emit_restore(entry, key, emit)
            }
            None => emit_rebuild_commands(entry, key, emit),
        }
        result
    }

    /// Returns the length of the parts, if the entry is a string that is too long for one request. The buffer of the
    /// server also holds other commands of the batch.
    fn part_bytes(&self, entry: EntryRef<'_>) -> Option<usize> {
        let bytes = self.request_bytes_max?.div_ceil(2);
        (entry.is_string() && entry.value().len() > bytes).then_some(bytes)
    }
}
