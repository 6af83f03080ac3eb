//! The subcommands of CLUSTER that only other nodes send.

use super::{error, read};
use crate::base::number::parse_u64;
use crate::base::slot_set::SlotSet;
use crate::cluster::shared::Entry;
use crate::commands::script::eval::register_script;
use crate::engine::clients::flag;
use crate::engine::clients::session::{BlockedOn, CloseMode};
use crate::engine::cluster::shared::{SharedGoal, SharedWait};
use crate::engine::messages::pubsub::SubscriptionKind;
use crate::engine::script::Retention;
use crate::execution::across::participant;
use crate::execution::context::{CommandResult, Cx};
use crate::execution::scripts::compile_script;
use crate::execution::session_state;
use crate::execution::transactions::unwatch_all;
use crate::resp::{ReplyError, encode_command};

/// After this time without MIGRATE, the move of an open slot counts as interrupted. Each of its keys is then on one node.
const RESTING_MS: u64 = 2000;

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

/// CLUSTER PART subcommand [argument ...]: what a router needs from a shard session. See `net/routing`.
pub fn part(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let engine = cx.engine();
    match args[2..] {
        _ if !cx.session.is_shard_session() => return Err(error("Only the nodes of a cluster use CLUSTER PART")),
        [b"SESSION", state] => {
            if session_state::restore(state, cx.session, engine, cx.lookup, &mut Vec::new()).is_none() {
                cx.session.close_mode = CloseMode::CloseAfterReply;
                return Err(error("A shard lacks the user or the database of this client"));
            }
            cx.reply.ok();
        }
        [b"ASKING"] => {
            cx.session.is_asking = true;
            cx.reply.ok();
        }
        [b"HOLD", _, _, _, _] => return participant::hold(cx, &args[1..]),
        [b"RELEASE"] => {
            cx.session.hold = None;
            cx.reply.ok();
        }
        [b"UNWATCH"] => {
            unwatch_all(cx);
            cx.reply.ok();
        }
        [b"FENCE", name] => {
            engine.send_fence(cx.config(), name);
            cx.reply.ok();
        }
        [b"AWAIT", name] => {
            cx.session.blocked_on = Some(BlockedOn::Job(engine.cluster.fences.wait_for(name, &cx.session.handle)));
        }
        [b"SCRIPT", body] => {
            register_script(cx, compile_script(cx, body)?, Retention::Evictable);
            cx.reply.ok();
        }
        // The slots whose keys a command without keys sees now.
        [b"SLOTS"] => {
            let is_current =
                !engine.cluster.is_topology_new() && !engine.is_replica() && engine.cluster.has_permission();
            let topology = engine.cluster.topology().filter(|_| is_current);
            let mut bytes = Vec::new();
            let has_resting_keys = !engine.slots.has_migrated_within(RESTING_MS);
            topology
                .map_or(SlotSet::default(), |topology| topology.counted_slots(has_resting_keys))
                .write_to(&mut bytes);
            cx.reply.bulk(&bytes);
        }
        [b"RECEIVERS", kind, channel] => {
            let kind = if kind == b"SHARD" { SubscriptionKind::ShardChannel } else { SubscriptionKind::Channel };
            cx.reply.integer(engine.pubsub.receiver_count(kind, channel) as i64);
        }
        [b"PATTERNS"] => {
            let patterns = engine.pubsub.patterns();
            cx.reply.array(patterns.len());
            patterns.iter().for_each(|pattern| cx.reply.bulk(pattern));
        }
        _ => return Err(ReplyError::Syntax),
    }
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
