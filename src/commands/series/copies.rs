//! Keeps Redis and Cairn equal as primary and replica, after a write that can have another result in Redis.

use cairn_json::Dialect;
use cairn_series::Series;

use super::peek;
use crate::commands::arguments::is_word;
use crate::execution::Cx;
use crate::execution::replication::copy_check::{before_propagation, note_failure};
use crate::resp::ReplyError;
use crate::types::features::Feature;

fn is_from_redis_primary(cx: &Cx<'_>) -> bool {
    cx.session.relay_buffer.is_some() && cx.engine().json_dialect_of_stream() != Dialect::Cairn
}

/// Records a failure, which this replica or the import handles after the request.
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

/// Causes a full sync if the key has the name of one of `options`. Redis reads such a key as the option.
#[inline]
pub(super) fn note_key_like_option(cx: &mut Cx<'_>, key: &[u8], options: &[&str]) {
    if options.iter().any(|option| is_word(key, option)) {
        note_other_result(cx);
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
    let Some((old_oldest, series)) = old_oldest.zip(peek(cx, key)) else { return result };
    let have_returned = series.oldest().is_some_and(|oldest| oldest.timestamp < old_oldest.timestamp);
    // Redis can still have expired samples before the deleted ones. Cairn would not notice their return.
    let only_redis_has_some = !series.has_expired_samples() && deleted_from.is_some_and(|from| from > 0);
    if have_returned || only_redis_has_some {
        note_other_result(cx);
    }
    result
}
