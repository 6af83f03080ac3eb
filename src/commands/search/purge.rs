//! Removes the keys of an index together with its definition.

use std::cell::LazyCell;
use std::collections::HashSet;

use cairn_search::ItemName;

use super::matches::keys_up_to;
use super::{NO_INDEX, require_indexed_keys};
use crate::acl::selector::WRITE;
use crate::base::key_slot::SlotId;
use crate::config::special_values::KeyspaceEvents;
use crate::engine::propagation::effect::{Effect, del_effect_bytes};
use crate::execution::Cx;
use crate::execution::acl_check::AllowedKeys;
use crate::execution::effects::reserve_log_space;
use crate::resp::ReplyError;
use crate::store::indexer::INDEXED_DB;
use crate::store::lazyfree;
use crate::types::features::Feature;

pub(super) const NO_PERMISSION_FOR_KEY: ReplyError = ReplyError::new("NOPERM No permissions to access a key");

/// Returns the keys of the documents up to an id, and reserves the log space for [`remove_keys`]. Fails if the user may
/// not remove one of them. Changes no key, so the caller can still fail.
pub(super) fn prepare_removal(
    cx: &mut Cx<'_>,
    args: &[&[u8]],
    name: &[u8],
    last_id: u64,
) -> Result<Vec<Vec<u8>>, ReplyError> {
    require_indexed_keys(cx)?;
    let keys = keys_up_to(cx, &cx.engine().indexes.find(name).ok_or(NO_INDEX)?, last_id)?;
    let allowed = AllowedKeys::of_call(cx.session, cx.command, args, WRITE);
    if allowed.is_some_and(|allowed| !keys.iter().all(|key| allowed.contains(key, WRITE))) {
        return Err(NO_PERMISSION_FOR_KEY);
    }
    reserve_log_space(cx, args, keys.iter().map(|key| del_effect_bytes(key)).sum())?;
    cx.keyspace.effect = Effect::Commands(Vec::new());
    Ok(keys)
}

/// Removes the keys that [`prepare_removal`] has returned.
pub(super) fn remove_keys(cx: &mut Cx<'_>, keys: &[Vec<u8>]) {
    for key in keys {
        if let Some(entry) = cx.keyspace.remove(key) {
            lazyfree::free_entry(entry);
            cx.keyspace.notify(KeyspaceEvents::GENERIC, "del", key);
            cx.keyspace.add_effect(SlotId::of_key(key), INDEXED_DB, &[b"DEL", key]);
        }
    }
}

/// Forces a full sync of Redis replicas if one of these indexes is temporary, and has keys that are not in `purged`.
/// Redis would delete these keys with the drop of the index.
///
/// Call this before a drop is propagated. In a cluster, Redis gets each change as a drop and a new definition.
pub(super) fn protect_kept_keys<'n>(cx: &mut Cx<'_>, names: impl Iterator<Item = &'n ItemName>, purged: &[Vec<u8>]) {
    if cx.session.relay_buffer.is_none() && !cx.keyspace.pending_effects.are_replicated() {
        return;
    }
    let (engine, purged) = (cx.engine(), LazyCell::new(|| purged.iter().collect::<HashSet<_>>()));
    for name in names {
        let ItemName::Index(name) = name else { continue };
        let Some(live) = engine.indexes.find(name).filter(|live| live.definition().is_temporary()) else {
            continue;
        };
        // Do not wait for an incomplete index, because the command holds all slots.
        let is_emptied = live.is_complete()
            && keys_up_to(cx, &live, u64::MAX).is_ok_and(|keys| keys.iter().all(|key| purged.contains(key)));
        if !is_emptied {
            return engine.on_newer_write(Feature::OwnWrites);
        }
    }
}
