//! Keeps Redis and Cairn equal as primary and replica, after a write that can have another result in Redis.

use cairn_json::Dialect;
use cairn_series::Series;

use super::peek;
use crate::execution::Cx;
use crate::execution::replication::copy_check::{before_propagation, note_failure};
use crate::resp::ReplyError;
use crate::types::features::Feature;

fn is_from_redis_primary(cx: &Cx<'_>) -> bool {
    cx.session.relay_buffer.is_some() && cx.engine().json_dialect_of_stream() != Dialect::Cairn
}

/// Reports a failure to the replica or to the import. The command itself goes on.
fn report(cx: &mut Cx<'_>, error: &ReplyError) {
    note_failure(cx.session, Some(cx.command), &[], error, true);
    before_propagation(cx);
}

/// Causes a full sync for each replica with Redis, and for this server if the write comes from a primary with Redis.
pub(super) fn note_other_result(cx: &mut Cx<'_>) {
    cx.engine().on_newer_write(Feature::OwnWrites);
    if is_from_redis_primary(cx) {
        report(cx, &cairn_json::Error::OtherMeaning.into());
    }
}

/// Handles an error inside the reply of TS.MADD. A primary or a file has only the samples that Redis has accepted.
pub(super) fn note_refused_sample(cx: &mut Cx<'_>, error: &ReplyError) {
    if is_from_redis_primary(cx) || (cx.session.is_loading_file && !cx.session.in_script) {
        report(cx, error);
    }
}

/// Runs a change that can show expired samples again. Redis has kept a different number of them.
/// `deleted_from` is the first timestamp that the change deletes.
pub(super) fn watch_expired_samples<T>(
    cx: &mut Cx<'_>,
    key: &[u8],
    deleted_from: Option<u64>,
    change: impl FnOnce(&mut Cx<'_>) -> T,
) -> T {
    let old_oldest = peek(cx, key).filter(|series| series.has_expired_samples()).and_then(Series::oldest);
    let result = change(cx);
    let may_return = old_oldest.is_some_and(|old| match peek(cx, key).and_then(Series::oldest) {
        Some(oldest) => oldest.timestamp < old.timestamp,
        // Redis can still have samples before the deleted ones.
        None => deleted_from > Some(0),
    });
    if may_return {
        note_other_result(cx);
    }
    result
}
