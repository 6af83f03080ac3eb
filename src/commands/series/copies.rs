//! Handles writes to a series whose result can differ between this server and another one.

use cairn_json::Dialect;
use cairn_series::Series;

use super::peek;
use crate::commands::redis_copies::{is_from_redis_primary, note_other_result, report};
use crate::execution::Cx;
use crate::resp::ReplyError;

/// Returns true if a primary has accepted this write, or if it comes from a file that Redis wrote. Such a write must not
/// fail because this server has other samples. For example, Redis keeps fewer expired ones.
pub(super) fn is_accepted(cx: &Cx<'_>) -> bool {
    // A rewind also sets `is_loading_file`. But its commands come from Cairn, so it is no import.
    let is_imported = cx.session.is_loading_file && cx.session.json_dialect != Dialect::Cairn;
    cx.session.relay_buffer.is_some() || (is_imported && !cx.session.in_script)
}

/// Causes a full sync of this replica, because an [accepted](is_accepted) write does not fit its samples.
pub(super) fn note_other_samples(cx: &mut Cx<'_>) {
    if cx.session.relay_buffer.is_some() {
        report(cx, &cairn_json::Error::OtherMeaning.into());
    }
}

/// Handles an error inside the reply of TS.MADD. A Redis primary and a file have only samples that were accepted.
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
    let Some((old_oldest, series)) = old_oldest.zip(peek(cx, key)) else { return result };
    let have_returned = series.oldest().is_some_and(|oldest| oldest.timestamp < old_oldest.timestamp);
    // Redis can still have expired samples before the deleted ones. Cairn would not notice their return.
    let only_redis_has_some = !series.has_expired_samples() && deleted_from.is_some_and(|from| from > 0);
    if have_returned || only_redis_has_some {
        note_other_result(cx);
    }
    result
}
