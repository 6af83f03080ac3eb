//! Handlers of XDELEX and XACKDEL, and trimming with the options DELREF and ACKED.
//!
//! Their effects are XTRIM, XDEL and XACK, which replicas with Redis 7 understand.

use std::collections::BTreeMap;

use super::effects::add_id_effects;
use super::parse;
use crate::base::number::{DecimalText, parse_i64};
use crate::engine::messages::notify;
use crate::execution::{CommandResult, Cx};
use crate::resp::ReplyError;
use crate::store::ValueType;
use crate::store::stream::{Stream, StreamId, TrimOptions, TrimPlan, TrimStrategy};

const NOT_FOUND: i64 = -1;
const DELETED: i64 = 1;
const STILL_NEEDED: i64 = 2;

/// What happens if a consumer group refers to an entry that a command removes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum References {
    /// KEEPREF: the id stays pending.
    Keep,
    /// DELREF: all groups acknowledge the id.
    Delete,
    /// ACKED: the entry stays.
    Respect,
}

impl References {
    pub fn of_option(word: &[u8]) -> Option<References> {
        let names = [("KEEPREF", References::Keep), ("DELREF", References::Delete), ("ACKED", References::Respect)];
        names.into_iter().find(|(name, _)| word.eq_ignore_ascii_case(name.as_bytes())).map(|(_, value)| value)
    }
}

/// The changes of a command.
#[derive(Default)]
pub(super) struct Removal {
    /// Number of entries that were removed from the start, and the length after that.
    trimmed: Option<(u64, u64)>,
    deleted: Vec<StreamId>,
    /// The acknowledged ids of each group.
    acknowledged: BTreeMap<Box<[u8]>, Vec<StreamId>>,
}

impl Removal {
    /// Returns true if the id was pending.
    fn acknowledge(&mut self, stream: &mut Stream, group: &[u8], id: StreamId) -> bool {
        let was_pending = stream.update_group(group, |_, group| group.remove_pending(id)) == Some(true);
        if was_pending {
            self.acknowledged.entry(group.into()).or_default().push(id);
        }
        was_pending
    }

    fn acknowledge_in_all_groups(&mut self, stream: &mut Stream, id: StreamId) {
        let groups = stream.groups().filter(|(_, group)| group.pending(id).is_some());
        for name in groups.map(|(name, _)| Box::<[u8]>::from(name)).collect::<Vec<_>>() {
            self.acknowledge(stream, &name, id);
        }
    }

    /// Returns the code for the reply.
    fn delete(&mut self, stream: &mut Stream, id: StreamId, references: References) -> i64 {
        match references {
            References::Respect if stream.is_needed(id) => return STILL_NEEDED,
            References::Delete => self.acknowledge_in_all_groups(stream, id),
            References::Keep | References::Respect => {}
        }
        if !stream.entries.delete(id) {
            return NOT_FOUND;
        }
        self.deleted.push(id);
        DELETED
    }

    pub fn trim(stream: &mut Stream, trim: TrimOptions, references: References) -> Removal {
        let TrimPlan { head, scattered } = stream.plan_trim(trim, references == References::Respect);
        let mut removal = Removal::default();
        if references == References::Delete {
            head.iter().for_each(|id| removal.acknowledge_in_all_groups(stream, *id));
        }
        if !head.is_empty() {
            let kept = stream.entries.len() - head.len() as u64;
            let exact = TrimOptions { strategy: TrimStrategy::MaxLen(kept), whole_blocks: false, removed_max: 0 };
            removal.trimmed = Some((stream.entries.trim(exact), kept));
        }
        for id in scattered {
            removal.delete(stream, id, References::Keep);
        }
        removal
    }

    pub fn entry_count(&self) -> u64 {
        self.trimmed.map_or(0, |(count, _)| count) + self.deleted.len() as u64
    }

    pub fn change_count(&self) -> u64 {
        self.entry_count() + self.acknowledged.values().map(Vec::len).sum::<usize>() as u64
    }

    pub fn add_effects(&self, cx: &mut Cx<'_>, key: &[u8]) {
        for (group, ids) in &self.acknowledged {
            add_id_effects(cx, &[b"XACK", key, group], ids);
        }
        if let Some((_, kept)) = self.trimmed {
            let kept = DecimalText::new(kept as i64);
            cx.keyspace.effect.add(cx.keyspace.db, &[b"XTRIM", key, b"MAXLEN", kept.as_bytes()]);
        }
        add_id_effects(cx, &[b"XDEL", key], &self.deleted);
    }
}

/// Parses `[KEEPREF | DELREF | ACKED] IDS count id ...` in any order. Does not parse the ids.
fn parse_options<'a>(mut rest: &'a [&'a [u8]]) -> Result<(References, &'a [&'a [u8]]), ReplyError> {
    let (mut references, mut ids) = (None, None);
    while let [word, more @ ..] = rest {
        rest = more;
        if let Some(given) = References::of_option(word).filter(|_| references.is_none()) {
            references = Some(given);
        } else if let [count, more @ ..] = more
            && word.eq_ignore_ascii_case(b"IDS")
        {
            let count = parse_i64(count).filter(|count| *count > 0);
            let count = count.ok_or(ReplyError::new("ERR Number of IDs must be a positive integer"))?;
            let (given, after) = more
                .split_at_checked(count as usize)
                .ok_or(ReplyError::new("ERR The `numids` parameter must match the number of arguments"))?;
            (ids, rest) = (Some(given), after);
        } else {
            return Err(ReplyError::Syntax);
        }
    }
    Ok((references.unwrap_or(References::Keep), ids.ok_or(ReplyError::new("ERR IDS option is required"))?))
}

/// XDELEX key [KEEPREF | DELREF | ACKED] IDS count id [id ...]
pub fn xdelex(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    delete_ids(cx, args, None)
}

/// XACKDEL key group [KEEPREF | DELREF | ACKED] IDS count id [id ...]
pub fn xackdel(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    delete_ids(cx, args, Some(args[2]))
}

/// If there is a `group`, it acknowledges each id first, and the ids that are not pending in it are skipped.
fn delete_ids(cx: &mut Cx<'_>, args: &[&[u8]], group: Option<&[u8]>) -> CommandResult {
    let key = args[1];
    // As in Redis, an acknowledgement counts as a read in the statistics.
    let entry = match group {
        Some(_) => cx.keyspace.read_collection(key, ValueType::Stream)?,
        None => cx.keyspace.collection_for_change(key, ValueType::Stream)?,
    };
    let (references, ids) = parse_options(&args[2 + usize::from(group.is_some())..])?;
    let stream = entry.map(|entry| entry.downcast_large::<Stream>());
    if stream.is_none_or(|stream| group.is_some_and(|name| stream.group(name).is_none())) {
        cx.reply.array(ids.len());
        ids.iter().for_each(|_| cx.reply.integer(NOT_FOUND));
        return Ok(());
    }
    let ids = parse::ids(ids)?;
    let (mut removal, reply) = (Removal::default(), &mut cx.reply);
    reply.array(ids.len());
    cx.keyspace.edit(key, ValueType::Stream, |entry| {
        let stream = entry.downcast_large_mut::<Stream>();
        for id in ids {
            reply.integer(match group {
                None => removal.delete(stream, id, references),
                // A pending id counts as deleted even if its entry was deleted earlier.
                Some(group) if removal.acknowledge(stream, group, id) => {
                    removal.delete(stream, id, references).max(DELETED)
                }
                Some(_) => NOT_FOUND,
            });
        }
        (removal.change_count(), ())
    })?;
    if removal.entry_count() > 0 {
        cx.keyspace.notify(notify::STREAM, "xdel", key);
    }
    removal.add_effects(cx, key);
    Ok(())
}
