//! Removes the keys of an index together with its definition. A large index first loses most keys in short steps.

use std::cell::LazyCell;
use std::collections::HashSet;

use cairn_search::{Definition, ItemName};

use super::define::Keys;
use super::matches::keys_up_to;
use super::{NO_INDEX, require_indexed_keys};
use crate::acl::selector::WRITE;
use crate::base::clock;
use crate::config::special_values::KeyspaceEvents;
use crate::engine::propagation::effect::Effect;
use crate::engine::search::SlotAccess;
use crate::execution::Cx;
use crate::execution::acl_check::AllowedKeys;
use crate::resp::ReplyError;
use crate::store::entry_table::CURSOR_END;
use crate::store::indexer::INDEXED_DB;
use crate::store::lazyfree;
use crate::types::features::Feature;

pub(super) const NO_PERMISSION_FOR_KEY: ReplyError = ReplyError::new("NOPERM No permissions to access a key");

const MAY_BE_OLD: ReplyError = ReplyError::new(
    "ERR the index has SKIPINITIALSCAN, and some of its keys may be older than the index. Drop it without its keys",
);
/// [`may_have_keys`] reads at most this many keys, because its caller holds all slots.
const SEARCHED_KEYS_MAX: usize = 50_000;

/// The first step of a removal takes this many keys. Each further step takes one more, so it ends even under writes.
const KEYS_PER_STEP: usize = 1024;
const EXPIRY_ROUNDS_PER_STEP: usize = 16;

/// Returns false if no key has a prefix of the index. The command must hold all slots.
pub(super) fn may_have_keys(cx: &mut Cx<'_>, definition: &Definition) -> bool {
    let (keyspace, mut count, mut is_found) = (&cx.engine().keyspace, 0, false);
    keyspace.occupied.iter().any(|id| {
        let db = cx.keyspace.slots.slot(id).db_or_empty(INDEXED_DB);
        let mut cursor = if db.is_empty() { CURSOR_END } else { 0 };
        while cursor < CURSOR_END && !is_found {
            cursor = db.scan(cursor as u32, keyspace.hasher(), |entry| {
                count += 1;
                is_found |= count > SEARCHED_KEYS_MAX || definition.has_prefix_of(entry.key());
            });
        }
        is_found
    })
}

/// Returns the name of the index whose keys the earlier steps of the request have removed. An alias may have moved
/// since. Fails if another client has dropped this index.
pub(super) fn index_of_earlier_steps(cx: &Cx<'_>) -> Result<Option<Vec<u8>>, ReplyError> {
    let Some(index) = cx.steps().map(|steps| &steps.index) else { return Ok(None) };
    let live = cx.engine().indexes.find(&index.name).filter(|live| live.identity() == *index);
    Ok(Some(live.ok_or(NO_INDEX)?.name.clone()))
}

/// If an index has too many keys for one step, removes some and returns true. The handler must then return, and the
/// request runs again. Takes no step if the removal could still be refused because of a later key.
pub(super) fn remove_first_keys(cx: &mut Cx<'_>, args: &[&[u8]], name: &[u8]) -> Result<bool, ReplyError> {
    require_indexed_keys(cx)?;
    let (engine, count) = (cx.engine(), KEYS_PER_STEP + cx.steps().map_or(0, |steps| steps.count));
    let live = engine.indexes.find(name).ok_or(NO_INDEX)?;
    let may_write_all = AllowedKeys::of_call(cx.session, cx.command, args, WRITE)
        .is_none_or(|allowed| live.definition().prefixes.iter().all(|it| allowed.contains_all_with(it, WRITE)));
    if !cx.can_use_pool() || !may_write_all || !live.may_delete_all() || engine.slots.has_refused() {
        return Ok(false);
    } else if live.is_building() {
        cx.continue_later(&live);
        return Ok(true);
    }
    // If a field has expired, its key may no longer belong to the index.
    let (access, now_ms) = (&mut SlotAccess::Command(&mut cx.keyspace.slots), clock::unix_ms());
    if (0..EXPIRY_ROUNDS_PER_STEP).all(|_| live.update_expired(now_ms, access, engine.keyspace.hasher()) == Ok(true)) {
        cx.continue_later(&live);
        return Ok(true);
    }
    let hidden = engine.cluster.topology().map(|topology| topology.moving.hidden.clone()).unwrap_or_default();
    let keys = live.some_keys(count, &hidden);
    if keys.len() < count || !live.is_complete() {
        return Ok(false);
    }
    cx.keyspace.effect = Effect::Commands(Vec::new());
    remove_keys(cx, &keys);
    cx.continue_later(&live);
    Ok(true)
}

/// Returns the keys of the documents up to an id, for [`remove_keys`]. Fails if the user may
/// not remove one of them. Changes no key, so the caller can still fail.
pub(super) fn prepare_removal(
    cx: &mut Cx<'_>,
    args: &[&[u8]],
    (name, removal): (&[u8], Keys),
    last_id: u64,
) -> Result<Vec<Vec<u8>>, ReplyError> {
    require_indexed_keys(cx)?;
    let live = cx.engine().indexes.find(name).ok_or(NO_INDEX)?;
    let mut keys = keys_up_to(cx, &live, last_id)?;
    let kept = keys.extract_if(.., |key| !live.may_delete(cx.keyspace.slot_of(INDEXED_DB, key), key)).count();
    if kept > 0 && removal != Keys::Expire {
        return Err(MAY_BE_OLD);
    } else if kept > 0 {
        let name = ItemName::Index(name.to_vec());
        tracing::warn!("{kept} keys of {name} do not expire with it, because SKIPINITIALSCAN may apply to them.");
    }
    let allowed = AllowedKeys::of_call(cx.session, cx.command, args, WRITE);
    if allowed.is_some_and(|allowed| !keys.iter().all(|key| allowed.contains(key, WRITE))) {
        return Err(NO_PERMISSION_FOR_KEY);
    }
    cx.keyspace.effect = Effect::Commands(Vec::new());
    Ok(keys)
}

/// Removes the keys that [`prepare_removal`] has returned.
pub(super) fn remove_keys(cx: &mut Cx<'_>, keys: &[Vec<u8>]) {
    for key in keys {
        if let Some(entry) = cx.keyspace.remove(key) {
            lazyfree::free_entry(entry);
            cx.keyspace.notify(KeyspaceEvents::GENERIC, "del", key);
            cx.keyspace.add_effect(cx.keyspace.slot_of(INDEXED_DB, key), INDEXED_DB, &[b"DEL", key]);
        }
    }
}

/// Forces a full sync of Redis replicas if one of these indexes is temporary, and has keys that are not in `purged`.
/// Redis would delete these keys with the drop of the index.
///
/// Call this before a drop is propagated. In a cluster, Redis gets each change as a drop and a new definition.
pub(super) fn protect_kept_keys<'n>(cx: &mut Cx<'_>, names: impl Iterator<Item = &'n ItemName>, purged: &[Vec<u8>]) {
    if !cx.session.is_from_primary() && !cx.keyspace.pending_effects.are_replicated() {
        return;
    }
    let (engine, purged) = (cx.engine(), LazyCell::new(|| purged.iter().collect::<HashSet<_>>()));
    for name in names {
        let ItemName::Index(name) = name else { continue };
        let Some(live) = engine.indexes.find(name).filter(|live| live.definition().is_temporary()) else {
            continue;
        };
        // Do not wait for an incomplete index, because the command holds all slots.
        // After a load, Redis also has the keys that this index skips.
        let is_emptied = live.is_complete()
            && !live.definition().skips_old_keys()
            && keys_up_to(cx, &live, u64::MAX).is_ok_and(|keys| keys.iter().all(|key| purged.contains(key)));
        if !is_emptied {
            return engine.on_newer_write(Feature::OwnWrites);
        }
    }
}
