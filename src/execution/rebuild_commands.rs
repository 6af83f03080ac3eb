//! Effects that store a whole value, for commands that copy a key to another slot.
//!
//! The effect of a large value goes to a temporary file, so that the value needs its memory only once.

use std::io::{self, BufWriter, Write};

use super::context::Cx;
use super::spec::category;
use crate::base::read_only_map;
use crate::engine::OnExpired;
use crate::engine::propagation::effect::{Effect, EffectCommand};
use crate::engine::temporary_files::{has_temporary_space, temporary_file};
use crate::log::record::OwnedEffect;
use crate::store::{DbIndex, EntryRef, ValueType};
use crate::types::features::Feature;
use crate::types::rebuild::{emit_rebuild_commands, emit_string_in_parts};

/// The effect of a value with more memory goes to a file.
const IN_MEMORY_BYTES_MAX: usize = 1 << 20;
const FILE_BUFFER_BYTES: usize = 256 << 10;

/// Returns the commands that rebuild an entry under the name `key` in database `db`. They are propagated when a value
/// is copied or moved to another slot.
pub fn rebuild_effect(entry: EntryRef<'_>, db: DbIndex, key: &[u8]) -> Vec<EffectCommand> {
    let bytes = entry.memory_bytes();
    // The log needs twice the size of the effect. If the disk has no space for a third copy, the effect stays in memory.
    if bytes > IN_MEMORY_BYTES_MAX
        && has_temporary_space(3 * bytes as u64)
        && let Ok(commands) = rebuild_in_file(entry, db, key)
    {
        return commands;
    }
    let mut commands = Vec::new();
    emit_rebuild_commands(entry, key, |command| commands.push(EffectCommand::new(db, command)));
    commands
}

fn rebuild_in_file(entry: EntryRef<'_>, db: DbIndex, key: &[u8]) -> io::Result<Vec<EffectCommand>> {
    let mut file = BufWriter::with_capacity(FILE_BUFFER_BYTES, temporary_file()?);
    let (mut lengths, mut result) = (Vec::new(), Ok(()));
    let write = |command: &[&[u8]]| {
        if result.is_ok() {
            let effect = OwnedEffect::new(command);
            lengths.push(effect.view().bytes().len());
            result = file.write_all(effect.view().bytes());
        }
    };
    if entry.has_type(ValueType::String) {
        emit_string_in_parts(entry, key, FILE_BUFFER_BYTES, write);
    } else {
        emit_rebuild_commands(entry, key, write);
    }
    result?;
    let mut bytes = read_only_map::map_unlinked(file.into_inner()?)?;
    let command = |length| EffectCommand::from_encoded(db, OwnedEffect::from_bytes(bytes.split_to(length)));
    Ok(lengths.into_iter().map(command).collect())
}

/// Like [`prepare_rebuild_effect`], for the result of a command such as SUNIONSTORE. If the copies for the replicas do
/// not fit into the memory budget, the replicas get the command itself, as from Redis.
pub fn prepare_result_effect(cx: &Cx<'_>, entry: EntryRef<'_>, key: &[u8]) -> Effect {
    let commands = prepare_rebuild_effect(cx, entry, cx.keyspace.db, key);
    let bytes: usize = commands.iter().map(EffectCommand::log_bytes).sum();
    // A search for places can stop at any of its matches.
    let is_repeatable = cx.command.categories & category::GEO == 0;
    let is_too_large =
        is_repeatable && bytes > IN_MEMORY_BYTES_MAX && cx.engine().memory.budget.try_lease(2 * bytes as u64).is_none();
    match commands {
        commands if commands.is_empty() => Effect::Verbatim,
        // Replicas can run the command itself only if it has removed its expired source keys.
        commands if is_too_large && cx.keyspace.on_expired == OnExpired::Remove => Effect::LogCommands(commands),
        commands => Effect::Commands(commands),
    }
}

/// Like [`rebuild_effect`], for an entry that the running command will store. Returns no commands if
/// neither a log nor a replica needs effects.
pub fn prepare_rebuild_effect(cx: &Cx<'_>, entry: EntryRef<'_>, db: DbIndex, key: &[u8]) -> Vec<EffectCommand> {
    if !cx.keyspace.pending_effects.are_needed() {
        return Vec::new();
    }
    let commands = rebuild_effect(entry, db, key);
    if Feature::has_own_command(entry, commands.iter().filter_map(|command| command.arguments().next())) {
        cx.engine().on_newer_write(Feature::OwnWrites);
    }
    commands
}

#[cfg(test)]
mod tests {
    use crate::execution::testing::TestServer;

    #[test]
    fn a_rebuilt_large_sorted_set_keeps_the_score_negative_zero() {
        // With this limit, the copy stays packed for more than one command.
        let new_server = || TestServer::with_config(|config| config.zset_max_listpack_entries = 1000);
        let (mut source, mut copy) = (new_server(), new_server());
        for score in 1..=2000 {
            source.run(&format!("ZADD a {score} m{score}"));
        }
        source.run("ZADD a -0 zero");
        source.captured_effects();
        source.run("COPY a b");
        for effect in source.effects() {
            copy.run(&effect);
        }
        copy.expect(&[("ZCARD b", ":2001\r\n"), ("ZSCORE b zero", "$2\r\n-0\r\n")]);
    }
}
