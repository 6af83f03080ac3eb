//! Handles writes to a series whose result can differ between this server and another one.

use cairn_series::{Error, Series};

use super::links::Links;
use super::peek;
use crate::base::user_data;
use crate::commands::redis_copies::{OTHER_MEANING, flag_imported_key, is_imported, note_other_result, report};
use crate::execution::Cx;
use crate::resp::{ErrorClass, ReplyError};

/// Returns true if a primary has accepted this write, or if it comes from a file that Redis wrote.
pub(super) fn is_accepted(cx: &Cx<'_>) -> bool {
    cx.session.is_from_primary() || (is_imported(cx) && !cx.session.in_script)
}

/// Returns the reply for an error of a write. If an [accepted](is_accepted) write fails here, the server that accepted
/// it has different samples or a different duplicate policy. For example, Redis keeps fewer expired samples.
pub(super) fn write_error(cx: &Cx<'_>, key: &[u8], error: Error) -> ReplyError {
    let reason = match error {
        _ if !is_accepted(cx) => return error.into(),
        Error::Expired => "the timestamp is older than the retention",
        Error::ExpiredBucket => "a bucket of a rule begins before the retention",
        Error::Duplicate => "it is a duplicate. Check ts-duplicate-policy",
        Error::LateIncrement => "the series has a newer sample",
        Error::NanIncrement => "the newest value is NaN",
        _ => return error.into(),
    };
    let (meaning, key) = (String::from_utf8_lossy(OTHER_MEANING.bytes()).into_owned(), user_data::shown(key));
    ReplyError::Text(format!("{meaning}. For the key \"{key}\" on this server, {reason}").into())
        .with_class(ErrorClass::OtherMeaning)
}

/// Handles an error inside the reply of TS.MADD. A primary sends only accepted samples, and a file has only these.
pub(super) fn note_refused_sample(cx: &mut Cx<'_>, error: &ReplyError) {
    // Unlike `is_accepted`, this includes a rewind.
    if cx.session.is_from_primary() || (cx.session.is_from_file() && !cx.session.in_script) {
        report(cx, error);
    }
}

/// If the write is imported, lets the import report that a series and its destinations can differ from Redis.
pub(super) fn flag_imported_series(cx: &mut Cx<'_>, key: &[u8]) {
    if is_imported(cx) {
        flag_imported_key(cx, key);
        let links = Links::named_by(cx, key).ok().flatten().unwrap_or_default();
        links.destinations.iter().for_each(|destination| flag_imported_key(cx, destination));
    }
}

/// Like [`note_other_result`], but an import also reports the destinations of the series.
pub(super) fn note_other_series_result(cx: &mut Cx<'_>, key: &[u8]) {
    note_other_result(cx, key);
    flag_imported_series(cx, key);
}

/// Runs a change that can show expired samples again. Redis has kept a different number of them.
/// `deleted_from` is the first timestamp that the change deletes.
pub(super) fn watch_expired_samples<T>(
    cx: &mut Cx<'_>,
    key: &[u8],
    deleted_from: Option<u64>,
    change: impl FnOnce(&mut Cx<'_>) -> T,
) -> T {
    // If the series is unreadable, the change fails.
    let old = peek(cx, key).ok().flatten();
    // If the series has a negative timestamp, Redis may have dropped all samples with normal timestamps.
    let has_negative = old.is_some_and(Series::has_negative_timestamps);
    let old_oldest = old.filter(|series| series.has_expired_samples()).and_then(Series::oldest);
    let result = change(cx);
    if has_negative {
        note_other_series_result(cx, key);
    }
    let Some((old_oldest, series)) = old_oldest.zip(peek(cx, key).ok().flatten()) else { return result };
    let have_returned = series.oldest().is_some_and(|oldest| oldest.timestamp < old_oldest.timestamp);
    // Redis can still have expired samples before the deleted ones. Cairn would not notice their return.
    let only_redis_has_some = !series.has_expired_samples() && deleted_from.is_some_and(|from| from > 0);
    if have_returned || only_redis_has_some {
        note_other_series_result(cx, key);
    }
    result
}
