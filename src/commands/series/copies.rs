//! Handles writes to a series whose result can differ between this server and another one.

use cairn_series::{Error, Series};

use super::peek;
use crate::base::user_data;
use crate::commands::redis_copies::{is_imported, note_other_result, report};
use crate::execution::Cx;
use crate::resp::ReplyError;

/// Returns true if a primary has accepted this write, or if it comes from a file that Redis wrote.
pub(super) fn is_accepted(cx: &Cx<'_>) -> bool {
    cx.session.relay_buffer.is_some() || (is_imported(cx) && !cx.session.in_script)
}

/// Returns the reply for an error of a write. If an [accepted](is_accepted) write fails here, the server that accepted
/// it has different samples. For example, Redis keeps fewer expired ones. Only a snapshot of that server repairs this.
pub(super) fn write_error(cx: &Cx<'_>, key: &[u8], error: Error) -> ReplyError {
    let reason = match error {
        _ if !is_accepted(cx) => return error.into(),
        Error::Expired | Error::ExpiredBucket => "it is older than the retention",
        Error::Duplicate => "it is a duplicate (check ts-duplicate-policy)",
        Error::LateIncrement => "the series has a newer sample",
        Error::NanIncrement => "the newest value is NaN",
        _ => return error.into(),
    };
    let (meaning, key) = (cairn_json::Error::OtherMeaning, user_data::shown(key));
    ReplyError::Text(format!("{meaning}. Here {reason}, for the key \"{key}\"").into())
}

/// Handles an error inside the reply of TS.MADD. A primary and a file have only samples that were accepted.
pub(super) fn note_refused_sample(cx: &mut Cx<'_>, error: &ReplyError) {
    if cx.session.relay_buffer.is_some() || (cx.session.is_loading_file && !cx.session.in_script) {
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
        note_other_result(cx, key);
    }
    result
}
