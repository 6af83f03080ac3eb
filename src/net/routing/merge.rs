//! Makes one reply out of the replies of several nodes.

use std::collections::BTreeSet;

use crate::base::number::parse_i64;
use crate::base::random;
use crate::execution::spread::Merge;
use crate::resp::ReplyWriter;
use crate::resp::raw_reply::{integer, is_error, is_null, items, text};

/// SLOWLOG GET and ACL LOG return this many entries by default.
const LOG_ENTRIES_DEFAULT: i64 = 10;

/// The reply of one node.
pub(super) struct Answer<'a> {
    pub reply: &'a [u8],
    /// For a split request, the numbers of its keys.
    pub keys: &'a [u32],
    pub is_primary: bool,
}

/// There is at least one answer. Only [`Merge::Newest`] needs the arguments of the request.
pub(super) fn merge(merge: Merge, args: &[&[u8]], answers: &[Answer<'_>], reply: &mut ReplyWriter<'_>) {
    let replies = answers.iter().map(|answer| answer.reply);
    let all_items = replies.clone().flat_map(items);
    // Only the node with the script can tell why it is not killed.
    if let Some(error) = replies.clone().filter(|reply| is_error(reply)).min_by_key(|it| it.starts_with(b"-NOTBUSY")) {
        return reply.raw(error);
    }
    match merge {
        Merge::First => reply.raw(answers[0].reply),
        Merge::Any => {
            let found: Vec<_> = replies.filter(|reply| !is_null(reply)).collect();
            reply.raw(found.get(random::below(found.len().max(1) as u64) as usize).unwrap_or(&answers[0].reply));
        }
        Merge::Sum => combine(&replies.collect::<Vec<_>>(), i64::saturating_add, reply),
        Merge::Min => combine(&replies.collect::<Vec<_>>(), i64::min, reply),
        Merge::ByKey => {
            let mut ordered = vec![&[][..]; answers.iter().map(|answer| answer.keys.len()).sum()];
            for Answer { reply, keys, .. } in answers {
                keys.iter().zip(items(reply)).for_each(|(number, item)| ordered[*number as usize] = item);
            }
            write_array(ordered.into_iter(), reply);
        }
        Merge::Join => write_array(all_items, reply),
        Merge::Union => write_array(all_items.collect::<BTreeSet<_>>().iter().copied(), reply),
        Merge::Patterns => reply.integer(all_items.collect::<BTreeSet<_>>().len() as i64),
        Merge::Lines => reply.verbatim("txt", replies.filter_map(text).collect::<Vec<_>>().concat()),
        Merge::Running => {
            let is_running = |reply: &&[u8]| field(reply, b"running_script").is_some_and(|script| !is_null(script));
            reply.raw(replies.clone().find(is_running).unwrap_or(answers[0].reply));
        }
        // ACL LOG RESET
        Merge::Newest if !answers[0].reply.starts_with(b"*") => reply.raw(answers[0].reply),
        Merge::Newest => {
            let count = args.get(2).and_then(|count| parse_i64(count)).unwrap_or(LOG_ENTRIES_DEFAULT);
            let mut entries: Vec<_> = all_items.collect();
            let time_of = |entry| field(entry, b"timestamp-last-updated").or_else(|| items(entry).nth(1));
            entries.sort_by_cached_key(|entry| std::cmp::Reverse(time_of(entry).and_then(integer)));
            write_array(entries.into_iter().take(usize::try_from(count).unwrap_or(usize::MAX)), reply);
        }
    }
}

/// Returns the value that follows a name in a map or an array.
fn field<'a>(reply: &'a [u8], name: &[u8]) -> Option<&'a [u8]> {
    items(reply).zip(items(reply).skip(1)).step_by(2).find(|(item, _)| text(item) == Some(name)).map(|(_, value)| value)
}

fn write_array<'a>(items: impl Iterator<Item = &'a [u8]> + Clone, reply: &mut ReplyWriter<'_>) {
    reply.array(items.clone().count());
    items.for_each(|item| reply.raw(item));
}

/// Combines the numbers that have the same place in replies of the same shape. Takes other values from the first reply.
fn combine(replies: &[&[u8]], operation: fn(i64, i64) -> i64, reply: &mut ReplyWriter<'_>) {
    if let Some(number) = replies.iter().copied().filter_map(integer).reduce(operation) {
        return reply.integer(number);
    } else if !replies[0].starts_with(b"*") {
        return reply.raw(replies[0]);
    }
    let (count, mut rests) = (items(replies[0]).count(), replies.iter().map(|reply| items(reply)).collect::<Vec<_>>());
    reply.array(count);
    for _ in 0..count {
        combine(&rests.iter_mut().filter_map(Iterator::next).collect::<Vec<_>>(), operation, reply);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::Protocol;

    fn merged(kind: Merge, replies: &[(&str, &[u32])]) -> String {
        let texts: Vec<String> = replies.iter().map(|(reply, _)| reply.replace(' ', "\r\n") + "\r\n").collect();
        let answer = |(text, (_, keys)): (&'_ String, &(&str, &'_ [u32]))| (text.clone(), keys.to_vec());
        let owned: Vec<_> = texts.iter().zip(replies).map(answer).collect();
        let answers: Vec<_> =
            owned.iter().map(|(text, keys)| Answer { reply: text.as_bytes(), keys, is_primary: true }).collect();
        let mut out = Vec::new();
        merge(kind, &[b"SLOWLOG", b"GET", b"2"], &answers, &mut ReplyWriter::new(&mut out, Protocol::Resp2));
        String::from_utf8(out).unwrap().replace("\r\n", " ").trim_end().into()
    }

    #[test]
    fn each_kind_gives_the_reply_of_one_server() {
        for (kind, first, second, wanted) in [
            (Merge::Sum, ":2", ":3", ":5"),
            (Merge::Sum, "*2 $1 a :2", "*2 $1 a :3", "*2 $1 a :5"),
            (Merge::Min, "*2 :1 :2", "*2 :0 :3", "*2 :0 :2"),
            (Merge::First, "+OK", "-OOM", "-OOM"),
            (Merge::Any, "$-1", "$1 a", "$1 a"),
            (Merge::Any, "$-1", "$-1", "$-1"),
            (Merge::ByKey, "*2 $1 a $-1", "*1 *1 :7", "*3 $1 a *1 :7 $-1"),
            (Merge::Union, "*1 $1 a", "*2 $1 b $1 a", "*2 $1 a $1 b"),
            (Merge::Patterns, "*1 $1 a", "*2 $1 b $1 a", ":2"),
            (Merge::Any, "-NOTBUSY", "-UNKILLABLE", "-UNKILLABLE"),
            (Merge::Running, "%1 $14 running_script _", "%1 $14 running_script :1", "%1 $14 running_script :1"),
            (Merge::Lines, "$1 a", "$2 bc", "$3 abc"),
            (Merge::Newest, "*2 *2 :1 :30 *2 :0 :10", "*1 *2 :9 :20", "*2 *2 :1 :30 *2 :9 :20"),
        ] {
            assert_eq!(merged(kind, &[(first, &[0, 2]), (second, &[1])]), wanted, "{kind:?}");
        }
    }
}
