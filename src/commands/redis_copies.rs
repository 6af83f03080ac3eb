//! Keeps Redis and Cairn equal as primary and replica, after a write that can have another result in Redis.

use cairn_json::Dialect;

use super::arguments::is_word;
use crate::engine::clients::origin::Origin;
use crate::execution::Cx;
use crate::execution::replication::copy_check::{before_propagation, note_failure};
use crate::resp::ReplyError;
use crate::types::features::Feature;

fn is_from_redis_primary(cx: &Cx<'_>) -> bool {
    cx.session.is_from_primary() && cx.engine().json_dialect_of_stream() != Dialect::Cairn
}

/// Returns true if the command comes from an append-only file of Redis.
pub(super) fn is_imported(cx: &Cx<'_>) -> bool {
    // A rewind also has the origin of a file, but its commands come from Cairn.
    matches!(cx.session.origin, Origin::File { dialect } if dialect != Dialect::Cairn)
}

/// Records a failure, which this replica or the import handles after the request.
pub(super) fn report(cx: &mut Cx<'_>, error: &ReplyError) {
    note_failure(cx.session, Some(cx.command), &[], error, true);
    before_propagation(cx);
}

/// Causes a full sync for each replica with Redis, and for this server if the write comes from a primary with Redis.
/// An import reports the key.
pub(super) fn note_other_result(cx: &mut Cx<'_>, key: &[u8]) {
    cx.engine().on_newer_write(Feature::OwnWrites);
    if is_from_redis_primary(cx) {
        report(cx, &cairn_json::Error::OtherMeaning.into());
    }
    flag_imported_key(cx, key);
}

/// If the write is imported, lets the import report that this key can differ from Redis.
pub(super) fn flag_imported_key(cx: &mut Cx<'_>, key: &[u8]) {
    if is_imported(cx) {
        cx.session.differing_keys.insert((cx.keyspace.db, key.to_vec()));
    }
}

/// Causes a full sync if the key has the name of one of `options`. Redis reads such a key as the option.
#[inline]
pub(super) fn note_key_like_option(cx: &mut Cx<'_>, key: &[u8], options: &[&str]) {
    if options.iter().any(|option| is_word(key, option)) {
        note_other_result(cx, key);
    }
}
