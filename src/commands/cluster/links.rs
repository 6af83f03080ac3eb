//! The subcommands of CLUSTER that only other nodes send.

use super::{error, read};
use crate::base::number::parse_u64;
use crate::cluster::shared::Entry;
use crate::engine::clients::flag;
use crate::engine::clients::session::BlockedOn;
use crate::engine::cluster::shared::{SharedGoal, SharedWait};
use crate::execution::context::{CommandResult, Cx};
use crate::resp::{ReplyError, encode_command};

/// CLUSTER FORWARD node-id: turns the connection into a link. See `net/forwarding`.
pub fn forward(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    if read(cx, |state| state.myself().id)?.as_bytes() != args[2] {
        return Err(error("Another node has this address now"));
    }
    if cx.session.subscriptions().is_some() || cx.session.is_monitor || cx.session.replica.is_some() {
        return Err(error("This connection gets messages"));
    }
    cx.session.blocked_on = Some(BlockedOn::Forwarding);
    Ok(())
}

/// CLUSTER SHARE node-id run sequence [name version value ...]: stores the entries. The reply has the run and the
/// sequence number of this node, and its entries after `sequence`. If `run` is not its run, the reply has all entries.
pub fn share(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    if read(cx, |state| state.myself().id)?.as_bytes() != args[2] {
        return Err(error("Another node has this address now"));
    }
    let (run, sequence) = parse_u64(args[3]).zip(parse_u64(args[4])).ok_or(ReplyError::NotAnInteger)?;
    let (triples, []) = args[5..].as_chunks() else { return Err(ReplyError::Syntax) };
    let entries: Vec<Entry> =
        triples.iter().copied().map(Entry::from_words).collect::<Option<_>>().ok_or(ReplyError::Syntax)?;
    cx.session.handle.set_flag(flag::NO_EVICT, true);
    let wait = cx.engine().cluster.shared.update(|shared| {
        let known = shared.values.since(if run == shared.run { sequence } else { 0 });
        let words: Vec<Vec<u8>> = known.flat_map(Entry::words).collect();
        shared.merge(entries);
        let position = [shared.run, shared.values.sequence()].map(|number| number.to_string().into_bytes());
        SharedWait::new(encode_command(&[&position[..], &words].concat()), SharedGoal::Stored(shared.change_count))
    });
    cx.session.blocked_on = Some(BlockedOn::Shared(wait));
    Ok(())
}
