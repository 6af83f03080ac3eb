//! Handlers of the set commands. [`crate::store::set`] has the data structures.

mod combine;
mod random_members;
#[cfg(test)]
mod tests;

use super::generic::scan_options::{ExtraOption, ScanOptions, parse_cursor, reply_scan};
use crate::engine::messages::notify;
use crate::execution::context::{CommandResult, Cx};
use crate::resp::{ReplyError, ReplyWriter};
use crate::store::encoding_limits::EncodingLimits;
use crate::store::listpack::Element;
use crate::store::set::{SetMut, SetRef, StandaloneSet};
use crate::store::{EntryRef, ValueType};

pub use combine::{sdiff, sdiffstore, sinter, sintercard, sinterstore, sunion, sunionstore};
pub use random_members::{spop, srandmember};

/// Returns the set of `key` for a command that only reads.
fn read_set<'s>(cx: &'s mut Cx<'_>, key: &[u8]) -> Result<Option<SetRef<'s>>, ReplyError> {
    Ok(cx.keyspace.read_collection(key, ValueType::Set)?.map(SetRef::new))
}

fn reply_member(reply: &mut ReplyWriter<'_>, member: Element<'_>) {
    match member {
        Element::Integer(value) => reply.bulk_integer(value),
        Element::Bytes(bytes) => reply.bulk(bytes),
    }
}

/// SADD key member [member ...]
pub fn sadd(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (key, members) = (args[1], &args[2..]);
    let added = add_members(cx, key, members)?;
    if added > 0 {
        cx.keyspace.notify_edit(notify::SET, "sadd", key);
    }
    cx.reply.integer(added as i64);
    Ok(())
}

/// Adds members. Creates the set if it does not exist. Returns the number of new members.
fn add_members(cx: &mut Cx<'_>, key: &[u8], members: &[&[u8]]) -> Result<u64, ReplyError> {
    let limits = EncodingLimits::from_config(cx.config());
    let make = || StandaloneSet::for_members(members[0], members.len(), &limits).into_value();
    cx.keyspace.edit_or_insert(key, ValueType::Set, make, |entry| {
        let mut set = SetMut::new(entry, &limits);
        set.reserve(members.len());
        let added = members.iter().filter(|member| set.insert(member)).count() as u64;
        (added, added)
    })
}

/// SREM key member [member ...]
pub fn srem(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let removed = remove_members(cx, args[1], &args[2..])?;
    if removed > 0 {
        cx.keyspace.notify_edit(notify::SET, "srem", args[1]);
    }
    cx.reply.integer(removed as i64);
    Ok(())
}

/// Removes members. Returns the number of removed members.
fn remove_members(cx: &mut Cx<'_>, key: &[u8], members: &[impl AsRef<[u8]>]) -> Result<u64, ReplyError> {
    let limits = EncodingLimits::from_config(cx.config());
    let removed = cx.keyspace.edit(key, ValueType::Set, |entry| {
        let mut set = SetMut::new(entry, &limits);
        let removed = members.iter().filter(|member| set.remove(member.as_ref())).count() as u64;
        (removed, removed)
    })?;
    Ok(removed.unwrap_or(0))
}

/// SMOVE source destination member
pub fn smove(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (from, to, member) = (args[1], args[2], args[3]);
    let source = cx.keyspace.collection_for_change(from, ValueType::Set);
    let source = source.map(|entry| entry.map(|entry| SetRef::new(entry).contains(Element::from_text(member))));
    // As in Redis, each call uses the destination. Its type matters only if the source exists.
    let destination = cx.keyspace.collection_for_change(to, ValueType::Set).map(drop);
    let Some(is_member) = source? else {
        cx.reply.integer(0);
        return Ok(());
    };
    destination?;
    if is_member && from != to {
        let db = cx.keyspace.db;
        remove_members(cx, from, &[member])?;
        cx.keyspace.notify_edit(notify::SET, "srem", from);
        cx.keyspace.effect.set(db, &[b"SREM", from, member]);
        if add_members(cx, to, &[member])? > 0 {
            cx.keyspace.notify_edit(notify::SET, "sadd", to);
            cx.keyspace.effect.add(db, &[b"SADD", to, member]);
        }
    }
    cx.reply.integer(i64::from(is_member));
    Ok(())
}

/// SISMEMBER key member
pub fn sismember(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let is_member = read_set(cx, args[1])?.is_some_and(|set| set.contains(Element::from_text(args[2])));
    cx.reply.integer(i64::from(is_member));
    Ok(())
}

/// SMISMEMBER key member [member ...]
pub fn smismember(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let set = cx.keyspace.read_collection(args[1], ValueType::Set)?.map(SetRef::new);
    cx.reply.array(args.len() - 2);
    for member in &args[2..] {
        cx.reply.integer(i64::from(set.is_some_and(|set| set.contains(Element::from_text(member)))));
    }
    Ok(())
}

/// SCARD key
pub fn scard(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let len = read_set(cx, args[1])?.map_or(0, SetRef::len);
    cx.reply.integer(len as i64);
    Ok(())
}

/// SMEMBERS key
pub fn smembers(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let set = cx.keyspace.read_collection(args[1], ValueType::Set)?.map(SetRef::new);
    cx.reply.set(set.map_or(0, SetRef::len));
    set.into_iter().flat_map(SetRef::iter).for_each(|member| reply_member(&mut cx.reply, member));
    Ok(())
}

/// SSCAN key cursor [MATCH pattern] [COUNT count]
pub fn sscan(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let cursor = parse_cursor(args[2])?;
    let entry: Option<EntryRef<'_>> = cx.keyspace.read_collection(args[1], ValueType::Set)?;
    let (mut next, mut found, mut members) = (0, 0, Vec::new());
    if let Some(entry) = entry {
        let options = ScanOptions::parse(&args[3..], ExtraOption::None)?;
        let mut bulks = ReplyWriter::new(&mut members, cx.reply.protocol);
        next = SetRef::new(entry).scan(cursor, options.count, |member| {
            if options.matches(member.text().as_ref()) {
                found += 1;
                reply_member(&mut bulks, member);
            }
        });
    }
    reply_scan(&mut cx.reply, next, found, &members);
    Ok(())
}
