//! The wait of a blocking command whose keys are on several shards. A shard only signals that a key has data. Then the
//! coordinator runs the command as a transaction.

use super::part::KeyState;
use super::participant::ONLY_FOR_NODES;
use super::steps::key_state;
use crate::base::clock;
use crate::engine::worker::Signals;
use crate::execution::blocking::BlockRequest;
use crate::execution::context::BlockMode;
use crate::execution::{CommandResult, Cx};
use crate::resp::ReplyError;
use crate::store::ValueType;
use crate::store::list::ListRef;
use crate::store::zset::ZsetRef;

/// The clients that got a signal have this time to take their elements. Then the next clients get one.
const TURN_MS: u64 = 20;

/// CLUSTER TXSIGNAL type key state [key state ...]: replies when a key has the type, and another [`KeyState`].
pub fn wait(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let types = [ValueType::List, ValueType::Zset, ValueType::Stream];
    let value_type = types.into_iter().find(|it| KeyState(args[2]).has_type(*it));
    let (Some(value_type), (pairs, []), true) = (value_type, args[3..].as_chunks(), cx.session.is_shard_session())
    else {
        return Err(ONLY_FOR_NODES);
    };
    let mut has_data = false;
    for [key, known] in pairs {
        let state = key_state(cx, key)?;
        if KeyState(&state).has_type(value_type) && state != *known {
            has_data = true;
            if cx.block_mode != BlockMode::Retry || has_turn(cx, key, value_type)? {
                cx.reply.ok();
                return Ok(());
            }
        }
    }
    let keys: Vec<&[u8]> = pairs.iter().map(|[key, _]| *key).collect();
    cx.block_on_keys(&BlockRequest {
        retry_args: args,
        keys: &keys,
        value_type,
        unblock_on_nokey: false,
        deadline_ms: None,
    })?;
    if has_data {
        cx.retry_blocked_after(TURN_MS);
    }
    Ok(())
}

/// Only as many clients get a signal as the key has elements. So the client that has waited longest gets the next one.
fn has_turn(cx: &mut Cx<'_>, key: &[u8], value_type: ValueType) -> Result<bool, ReplyError> {
    let count = match cx.keyspace.peek(key).map(|entry| entry.load()).transpose()? {
        Some(entry) if value_type == ValueType::List => ListRef::new(entry).count(),
        Some(entry) if value_type == ValueType::Zset => ZsetRef::new(entry).len() as usize,
        _ => return Ok(true),
    };
    let (location, now_ms, last) = (cx.keyspace.locate(key), clock::steady_ms(), cx.worker.signals.get());
    let version = (location.hash, cx.keyspace.slots.slot(location.slot).sequence());
    let signals = Some(last).filter(|last| last.version == version && now_ms < last.since_ms + TURN_MS);
    let signals = signals.unwrap_or(Signals { version, since_ms: now_ms, count: 0 });
    cx.worker.signals.set(Signals { count: signals.count + 1, ..signals });
    Ok(signals.count < count)
}
