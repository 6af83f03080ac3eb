//! Finds the writes of samples that can have another result in Redis.

use cairn_series::Series;

use super::peek;
use crate::commands::redis_copies::{is_accepted_by_redis, note_other_result, report};
use crate::execution::Cx;
use crate::resp::ReplyError;

/// Handles an error inside the reply of TS.MADD.
pub(super) fn note_refused_sample(cx: &mut Cx<'_>, error: &ReplyError) {
    if is_accepted_by_redis(cx) {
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
    let Some((old_oldest, series)) = old_oldest.zip(peek(cx, key)) else { return result };
    let have_returned = series.oldest().is_some_and(|oldest| oldest.timestamp < old_oldest.timestamp);
    // Redis can still have expired samples before the deleted ones. Cairn would not notice their return.
    let only_redis_has_some = !series.has_expired_samples() && deleted_from.is_some_and(|from| from > 0);
    if have_returned || only_redis_has_some {
        note_other_result(cx);
    }
    result
}
