//! Writes replies that share a large string with its key. See [`crate::engine::clients::attachments`].

use std::ops::Range;

use super::context::Cx;
use crate::base::number::parse_i64;
use crate::engine::clients::attachments::ATTACHED_BYTES_MIN;
use crate::engine::clients::session::ReplyMode;

/// The reply of a script is compared with at most this many large strings.
const COMPARED_STRINGS_MAX: usize = 16;

fn can_attach(cx: &Cx<'_>) -> bool {
    cx.session.accepts_attachments && !cx.session.in_script && cx.session.reply_mode == ReplyMode::On
}

/// Replies with a part of a string that the command has just read.
#[inline(never)]
pub fn reply_string_part(cx: &mut Cx<'_>, key: &[u8], part: Range<usize>) {
    let may_attach = part.len() >= ATTACHED_BYTES_MIN && can_attach(cx);
    let value = cx.keyspace.loaded_entry(key).expect("the slot is still locked").value();
    // A small part is copied. If it were shared, the next change of the key would copy the whole string.
    if !may_attach || part.len() < value.len() / 2 {
        return cx.reply.bulk(&value[part]);
    }
    let mut string = cx.keyspace.share_string(key);
    string.narrow(part);
    cx.session.attachments.push(cx.reply.bulk_without_bytes(string.len()), string);
}

/// Finds copies of the large strings of `keys` in the reply of a script, and attaches the strings instead. The reply
/// begins at `start`.
#[inline]
pub(super) fn share_script_reply(cx: &mut Cx<'_>, start: usize, keys: &[&[u8]]) {
    if cx.reply.len() - start >= ATTACHED_BYTES_MIN && can_attach(cx) {
        replace_copies(cx, start, keys);
    }
}

#[cold]
fn replace_copies(cx: &mut Cx<'_>, start: usize, keys: &[&[u8]]) {
    let string_of =
        |key| Some((key, cx.keyspace.found_entry(key).filter(|entry| entry.is_string())?.load().ok()?.value()));
    let strings = keys.iter().copied().filter_map(string_of).filter(|(_, value)| value.len() >= ATTACHED_BYTES_MIN);
    let strings: Vec<_> = strings.take(COMPARED_STRINGS_MAX).collect();
    if strings.is_empty() {
        return;
    }
    let output = cx.reply.bytes_after(0);
    let key_of = |range: Range<usize>| {
        strings.iter().find(|(_, value)| **value == output[range.clone()]).map(|(key, _)| (range, *key))
    };
    let (copies, mut removed_bytes): (Vec<_>, _) = (bulk_ranges(output, start).filter_map(key_of).collect(), 0);
    for (range, key) in &copies {
        cx.session.attachments.push(range.start - removed_bytes, cx.keyspace.share_string(key));
        removed_bytes += range.len();
    }
    cx.reply.remove_ranges(copies.into_iter().map(|(range, _)| range));
}

/// Returns the positions of the bytes of each bulk or verbatim string in `output`, from the reply at `at` on.
fn bulk_ranges(output: &[u8], mut at: usize) -> impl Iterator<Item = Range<usize>> {
    std::iter::from_fn(move || {
        loop {
            let line = output[at..].split_inclusive(|byte| *byte == b'\n').next()?;
            at += line.len();
            if let [b'$' | b'=', digits @ .., b'\r', b'\n'] = line
                && let Ok(len) = usize::try_from(parse_i64(digits)?)
            {
                at += len + 2;
                return Some(at - len - 2..at - 2);
            }
        }
    })
}
