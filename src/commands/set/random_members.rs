//! Handlers of SPOP and SRANDMEMBER. The effects of SPOP name the removed members, so a replay removes the same
//! members.

use super::reply_member;
use crate::base::random;
use crate::commands::arguments::{parse_count, parse_signed_count};
use crate::engine::messages::notify;
use crate::execution::context::{CommandResult, Cx};
use crate::resp::ReplyError;
use crate::store::ValueType;
use crate::store::lazyfree;
use crate::store::listpack::Element;
use crate::store::set::SetRef;
use crate::store::set::combine::random_members;

/// Limits of one SREM effect: the number of members, and their total size in bytes. A single member may be larger.
const EFFECT_MEMBERS_MAX: usize = 1024;
const EFFECT_BYTES_MAX: usize = 64 << 10;

/// Returns a random number for [`SetRef::sample`].
fn random_number() -> u64 {
    random::below(u64::MAX)
}

/// SPOP key [count]
pub fn spop(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    match args {
        [_, key] => pop_one(cx, key),
        [_, key, count] => pop_several(cx, key, parse_count(count)?),
        _ => Err(ReplyError::Syntax),
    }
}

fn pop_one(cx: &mut Cx<'_>, key: &[u8]) -> CommandResult {
    let set = cx.keyspace.collection_for_change(key, ValueType::Set)?.map(SetRef::new);
    let Some(member) = set.and_then(|set| set.sample(random_number())).map(Element::to_vec) else {
        cx.reply.null();
        return Ok(());
    };
    pop_members(cx, key, std::slice::from_ref(&member))?;
    cx.reply.bulk(&member);
    Ok(())
}

fn pop_several(cx: &mut Cx<'_>, key: &[u8], count: usize) -> CommandResult {
    let set = cx.keyspace.collection_for_change(key, ValueType::Set)?.map(SetRef::new);
    match set {
        Some(set) if count >= set.len() => {
            cx.reply.set(set.len());
            set.iter().for_each(|member| reply_member(&mut cx.reply, member));
            lazyfree::free_entry(cx.keyspace.remove(key));
            cx.keyspace.notify(notify::SET, "spop", key);
            cx.keyspace.notify(notify::GENERIC, "del", key);
            cx.keyspace.effect.set(cx.keyspace.db, &[b"DEL", key]);
        }
        Some(set) if count > 0 => {
            let members: Vec<Vec<u8>> =
                random_members(set, count, random::below).into_iter().map(Element::to_vec).collect();
            pop_members(cx, key, &members)?;
            cx.reply.set(members.len());
            members.iter().for_each(|member| cx.reply.bulk(member));
        }
        _ => cx.reply.set(0),
    }
    Ok(())
}

/// Removes existing members and sets the effects of the command.
fn pop_members(cx: &mut Cx<'_>, key: &[u8], members: &[Vec<u8>]) -> CommandResult {
    let effects = srem_effects(key, members);
    super::remove_members(cx, key, members)?;
    cx.keyspace.notify_edit(notify::SET, "spop", key);
    cx.keyspace.effect = crate::engine::propagation::effect::Effect::Commands(Vec::new());
    effects.iter().for_each(|effect| cx.keyspace.effect.add(cx.keyspace.db, effect));
    Ok(())
}

/// Returns SREM commands that remove these members.
fn srem_effects<'m>(key: &'m [u8], members: &'m [Vec<u8>]) -> Vec<Vec<&'m [u8]>> {
    let mut commands: Vec<Vec<&[u8]>> = Vec::new();
    let mut bytes_left = 0;
    for member in members {
        let full =
            commands.last().is_none_or(|command| command.len() >= EFFECT_MEMBERS_MAX + 2) || bytes_left < member.len();
        if full {
            commands.push(vec![b"SREM", key]);
            bytes_left = EFFECT_BYTES_MAX;
        }
        bytes_left = bytes_left.saturating_sub(member.len());
        commands.last_mut().into_iter().for_each(|command| command.push(member));
    }
    commands
}

/// SRANDMEMBER key [count]
pub fn srandmember(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let reply_bytes_max = cx.reply_bytes_max();
    let count = match args {
        [_, _] => None,
        [_, _, count] => {
            let count = parse_signed_count(count)?;
            if count < 0 {
                cx.check_random_count(count.unsigned_abs())?;
            }
            Some(count)
        }
        _ => return Err(ReplyError::Syntax),
    };
    let set = cx.keyspace.read_collection(args[1], ValueType::Set)?.map(SetRef::new);
    match (set, count) {
        (set, None) => match set.and_then(|set| set.sample(random_number())) {
            Some(member) => reply_member(&mut cx.reply, member),
            None => cx.reply.null(),
        },
        (None, Some(_)) => cx.reply.array(0),
        (Some(set), Some(count @ 0..)) => {
            let members = random_members(set, usize::try_from(count).unwrap_or(usize::MAX), random::below);
            cx.reply.array(members.len());
            members.into_iter().for_each(|member| reply_member(&mut cx.reply, member));
        }
        (Some(set), Some(count)) => {
            let count = count.unsigned_abs();
            cx.reply.array(usize::try_from(count).unwrap_or(usize::MAX));
            // Decodes a packed set only once, not for each random member.
            let packed: Option<Vec<Element<'_>>> =
                (!matches!(set, SetRef::Large(_)) && count > 1).then(|| set.iter().collect());
            for _ in 0..count {
                if cx.reply.must_stop(reply_bytes_max) {
                    break;
                }
                let member = match &packed {
                    Some(members) => members.get(random::below(members.len().max(1) as u64) as usize).copied(),
                    None => set.sample(random_number()),
                };
                member.into_iter().for_each(|member| reply_member(&mut cx.reply, member));
            }
        }
    }
    Ok(())
}
