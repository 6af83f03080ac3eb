//! Handler of XNACK, which releases pending entries. It is its own effect.

use super::claim::check_group;
use super::parse;
use crate::base::number::parse_i64;
use crate::commands::arguments::parse_integer;
use crate::execution::{CommandResult, Cx};
use crate::resp::ReplyError;
use crate::store::ValueType;
use crate::store::stream::{COUNT_MAX, ConsumerGroup, PendingEntry, StreamEntries, StreamId};
use crate::types::features::Feature;

/// What happens to the number of deliveries.
#[derive(Clone, Copy)]
enum CountChange {
    Decrement,
    Keep,
    Set(u64),
}

struct Release {
    ids: Vec<StreamId>,
    count_change: CountChange,
    /// Also releases entries that are not pending.
    force: bool,
}

impl Release {
    fn parse(mode: &[u8], mut rest: &[&[u8]]) -> Result<Release, ReplyError> {
        let mut count_change = match mode {
            _ if mode.eq_ignore_ascii_case(b"SILENT") => CountChange::Decrement,
            _ if mode.eq_ignore_ascii_case(b"FAIL") => CountChange::Keep,
            _ if mode.eq_ignore_ascii_case(b"FATAL") => CountChange::Set(COUNT_MAX),
            _ => return Err(ReplyError::new("ERR mode must be SILENT, FAIL, or FATAL")),
        };
        let (mut ids, mut force) = (None, false);
        while let [word, more @ ..] = rest {
            let is = |name: &str| word.eq_ignore_ascii_case(name.as_bytes());
            rest = match more {
                [count, more @ ..] if is("IDS") => {
                    let count = parse_i64(count).filter(|count| *count > 0);
                    let count = count.ok_or(ReplyError::new("ERR numids must be a positive integer"))?;
                    let (given, more) = more
                        .split_at_checked(count as usize)
                        .ok_or(ReplyError::new("ERR number of IDs doesn't match numids"))?;
                    ids = Some(given);
                    more
                }
                [count, more @ ..] if is("RETRYCOUNT") => {
                    let count = u64::try_from(parse_integer(count)?);
                    let count = count.map_err(|_| ReplyError::new("ERR Invalid RETRYCOUNT value, must be >= 0"))?;
                    count_change = CountChange::Set(count);
                    more
                }
                more if is("FORCE") => {
                    force = true;
                    more
                }
                _ => return Err(ReplyError::with_quoted_bytes("ERR Unrecognized XNACK option '", word, "'")),
            };
        }
        let ids = parse::ids(ids.ok_or(ReplyError::new("ERR syntax error, expected IDS keyword"))?)?;
        Ok(Release { ids, count_change, force })
    }

    /// Returns the number of released entries.
    fn apply(&self, entries: &StreamEntries, group: &mut ConsumerGroup) -> u64 {
        let new_count = |old_count: u64| match self.count_change {
            CountChange::Decrement => old_count.saturating_sub(1),
            CountChange::Keep => old_count,
            CountChange::Set(count) => count,
        };
        let mut released = 0;
        // Only RESTORE can make the id 0-0 pending. No effect could release it in a copy.
        for id in self.ids.iter().copied().filter(|id| !id.is_zero()) {
            if !group.release(id, new_count) {
                if !(self.force && entries.contains(id)) {
                    continue;
                }
                group.set_pending(id, PendingEntry::released(new_count(0)));
            }
            released += 1;
        }
        released
    }
}

/// XNACK key group SILENT | FAIL | FATAL IDS count id [id ...] [RETRYCOUNT count] [FORCE]
pub fn xnack(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (key, name) = (args[1], args[2]);
    check_group(cx.keyspace.collection_for_change(key, ValueType::Stream)?, key, name)?;
    let release = Release::parse(args[3], &args[4..])?;
    cx.engine().check_newer_write(Feature::Redis8Data, cx.session)?;
    let released = cx.keyspace.edit_stream_state(key, |stream| {
        let released = stream.update_group(name, |entries, group| release.apply(entries, group)).unwrap_or(0);
        (released, released)
    })?;
    if released > Some(0) {
        cx.engine().on_newer_write(Feature::Redis8Data);
        cx.keyspace.serve_blocked_clients(key);
    }
    cx.reply.integer(released.unwrap_or(0) as i64);
    Ok(())
}
