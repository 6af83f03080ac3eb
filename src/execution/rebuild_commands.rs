//! Effects that store a whole value, for commands that copy a key to another slot.

use super::context::Cx;
use super::effects::reserve_log_space;
use crate::engine::propagation::effect::EffectCommand;
use crate::resp::ReplyError;
use crate::store::{DbIndex, EntryRef, ValueType};
use crate::types::features::Feature;
use crate::types::rebuild::emit_rebuild_commands;
use crate::types::vector_set::LOAD_COMMAND;

/// Returns the commands that rebuild an entry under the name `key` in database `db`. They are propagated when a value
/// is copied or moved to another slot.
pub fn rebuild_effect(entry: EntryRef<'_>, db: DbIndex, key: &[u8]) -> Vec<EffectCommand> {
    let mut commands = Vec::new();
    emit_rebuild_commands(entry, key, |command| commands.push(EffectCommand::new(db, command)));
    commands
}

/// Like [`rebuild_effect`], for an entry that the running command will store. Reserves log space, so it must be called
/// before the command changes anything. Returns no commands if neither a log nor a replica needs effects.
pub fn prepare_rebuild_effect(
    cx: &mut Cx<'_>,
    args: &[&[u8]],
    entry: EntryRef<'_>,
    db: DbIndex,
    key: &[u8],
) -> Result<Vec<EffectCommand>, ReplyError> {
    if !cx.keyspace.pending_effects.are_needed() {
        return Ok(Vec::new());
    }
    let commands = rebuild_effect(entry, db, key);
    reserve_log_space(cx, args, commands.iter().map(EffectCommand::log_bytes).sum())?;
    if entry.value_type().is_sketch()
        || entry.has_type(ValueType::TimeSeries)
        || commands.iter().any(|command| command.arguments().next() == Some(LOAD_COMMAND))
    {
        cx.engine().on_newer_write(Feature::OwnWrites);
    }
    Ok(commands)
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
