//! Keeps Redis and Cairn equal as primary and replica, after a write that can have another result in Redis.

use super::arguments::is_word;
use crate::engine::clients::origin::Origin;
use crate::execution::Cx;
use crate::execution::replication::copy_check::{before_propagation, note_failure};
use crate::resp::{ErrorClass, ReplyError};
use crate::types::features::Feature;
use crate::types::peer::Product;

/// The error for a write of Redis or Valkey whose result there is unknown.
pub(super) const OTHER_MEANING: ReplyError = ReplyError::of_class(
    ErrorClass::OtherMeaning,
    "ERR this write can have another meaning on the server that ran it first",
);

/// Returns the product that has run the command first.
pub(super) fn author(cx: &Cx<'_>) -> Product {
    match cx.session.origin {
        Origin::Primary { .. } => cx.engine().stream_author(),
        Origin::File { author } => author,
        _ => Product::Cairn,
    }
}

/// Returns true if the command comes from an append-only file of Redis.
pub(super) fn is_imported(cx: &Cx<'_>) -> bool {
    // A rewind also has the origin of a file, but its commands come from Cairn.
    cx.session.is_from_file() && author(cx) != Product::Cairn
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
    if cx.session.is_from_primary() && author(cx) != Product::Cairn {
        report(cx, &OTHER_MEANING);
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
