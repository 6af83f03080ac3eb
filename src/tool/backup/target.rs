//! The commands and sizes that the target of a restore accepts, and the commands that rebuild a key within these limits.

use std::collections::BTreeSet;

use redis_protocol::resp2::types::Resp2Frame;

use crate::config::Config;
use crate::execution::registry;
use crate::execution::spec::WRITE;
use crate::rdb::convert::from_rdb_value;
use crate::rdb::{RdbValue, SavedKey};
use crate::store::{EntryRef, ValueType};
use crate::tool::cluster::client::Client;
use crate::tool::error::ToolError;
use crate::types::rebuild::{emit_rebuild_commands, emit_restore, emit_string_in_parts};
use crate::types::vector_set::LOAD_COMMAND;
use crate::types::{series, sketch};

const REQUEST_DIRECTIVE: &str = "client-query-buffer-limit";
const ARGUMENT_DIRECTIVE: &str = "proto-max-bulk-len";
/// Number of the commands in one COMMAND INFO. Its reply must fit into `client-output-buffer-limit`.
const NAMES_PER_REQUEST: usize = 8;

/// The commands and sizes that a server accepts. If the user may not run COMMAND or CONFIG, the defaults are assumed.
pub(super) struct Abilities {
    /// The write commands that are renamed or disabled, in upper case.
    missing: BTreeSet<Vec<u8>>,
    /// The value of [`REQUEST_DIRECTIVE`]. `None` if each command of a restore fits.
    request_bytes_max: Option<usize>,
    /// The value of [`ARGUMENT_DIRECTIVE`]. `None` if each command of a restore fits.
    argument_bytes_max: Option<usize>,
}

impl Abilities {
    pub fn read(client: &mut Client) -> Abilities {
        let writes = registry::all().iter().filter(|command| command.has(WRITE));
        let names: Vec<&str> = writes.filter_map(|command| command.full_name.split('|').next()).collect();
        let mut missing = BTreeSet::new();
        for names in names.chunks(NAMES_PER_REQUEST) {
            let Ok(reply) = client.run(&[&["COMMAND", "INFO"], names].concat()) else { break };
            let unknown = names.iter().zip(Client::items(&reply)).filter(|(_, row)| Client::items(row).is_empty());
            missing.extend(unknown.map(|(name, _)| name.to_ascii_uppercase().into_bytes()));
        }
        let is_other = missing.contains(LOAD_COMMAND);
        let mut read_limit = |name: &str, default: u64| {
            let reply = client.run(&["CONFIG", "GET", name]).ok();
            let given = reply.and_then(|reply| Client::entry(&reply, name)?.as_str()?.parse::<usize>().ok());
            // A server without the commands of Cairn gets some values in one argument, whatever their size.
            Some(given.unwrap_or(default as usize))
                .filter(|bytes| *bytes > 0 && (is_other || (*bytes as u64) < default))
        };
        let defaults = Config::default();
        Abilities {
            missing,
            request_bytes_max: read_limit(REQUEST_DIRECTIVE, defaults.client_query_buffer_limit),
            argument_bytes_max: read_limit(ARGUMENT_DIRECTIVE, defaults.proto_max_bulk_len),
        }
    }

    pub fn lacks(&self, command: &[u8]) -> bool {
        self.missing.contains(command)
    }

    /// Returns true if no key needs [`Abilities::check_key`].
    pub fn is_unrestricted(&self) -> bool {
        self.missing.is_empty() && self.request_bytes_max.is_none() && self.argument_bytes_max.is_none()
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
        self.for_each_command(saved, |command| {
            if self.lacks(command[0]) {
                return Err(format!("has no {}. Remove its rename-command.", command[0].escape_ascii()).into());
            }
            command.iter().try_for_each(|word| require(word.len(), self.argument_bytes_max, ARGUMENT_DIRECTIVE))?;
            require(command.iter().map(|word| word.len()).sum(), self.request_bytes_max, REQUEST_DIRECTIVE)
        })
    }

    /// Calls `visit` with each command that rebuilds the key, until the first error.
    pub fn for_each_command(
        &self,
        SavedKey { key, value, expiry_ms, .. }: SavedKey<'_>,
        mut visit: impl FnMut(&[&[u8]]) -> Result<(), ToolError>,
    ) -> Result<(), ToolError> {
        let (entry, mut result) = (from_rdb_value(key, value, expiry_ms, 0), Ok(()));
        let emit = |command: &[&[u8]]| {
            if result.is_ok() {
                result = visit(command);
            }
        };
        match self.part_bytes(entry.view()) {
            Some(part_bytes) => emit_string_in_parts(entry.view(), key, part_bytes, emit),
            None if entry.view().has_type(ValueType::VectorSet) && self.lacks(LOAD_COMMAND) => {
                emit_restore(entry.view(), key, emit)
            }
            None if entry.view().value_type().is_sketch() && self.lacks(sketch::LOAD_COMMAND.as_bytes()) => {
                sketch::emit_for_redis(entry.view(), key, emit)
            }
            None if entry.view().has_type(ValueType::TimeSeries) && self.lacks(series::LOAD_COMMAND.as_bytes()) => {
                emit_restore(entry.view(), key, emit)
            }
            None => emit_rebuild_commands(entry.view(), key, emit),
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
