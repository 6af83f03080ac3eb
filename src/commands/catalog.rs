//! Changes the catalog for a command. The command must hold all slots, and must itself tell the replicas.

use std::sync::Arc;

use cairn_search::{Definitions, Dictionary, Item, ItemName};

use crate::base::key_slot::SlotId;
use crate::base::{clock, random};
use crate::cluster::NodeId;
use crate::cluster::coverage::Layout;
use crate::engine::catalog::Catalog;
use crate::engine::catalog::effects::CatalogEffects;
use crate::execution::{CommandResult, Cx};
use crate::resp::ReplyError;
use crate::store::indexer::INDEXED_DB;
use crate::types::features::Feature;

/// Lets `change` edit a copy of the catalog. If it succeeds, the copy becomes the catalog, and the difference becomes
/// effects of the command. Also starts to build the new indexes. After an error, nothing has changed.
pub(super) fn change_catalog(
    cx: &mut Cx<'_>,
    change: impl FnOnce(&mut Catalog) -> Result<(), String>,
) -> CommandResult {
    let engine = cx.engine();
    engine.keyspace.number_unlogged_change(cx.keyspace.slots.slot(SlotId::CATALOG));
    let old = engine.catalog.current();
    let mut new = Catalog::clone(&old);
    change(&mut new).map_err(|reply| ReplyError::Bytes(reply.into_bytes()))?;
    if cx.keyspace.pending_effects.are_logged() {
        let effects = CatalogEffects::between(&old, &new);
        cx.keyspace.add_catalog_effects(&engine.catalog, &effects);
        // The primary gets no reply, and its later writes must not wait for this disk.
        cx.session.awaits_disk = !cx.session.is_from_primary();
    }
    let new = Arc::new(new);
    engine.replace_catalog(new.clone());
    cx.worker.stats.dirty.add(1);
    // After a flush of another database, a primary sends its indexes again in the same transaction.
    if cx.in_exec && cx.session.is_from_primary_or_file() {
        cx.worker.engine.indexes.follow_earlier_catalog();
    } else {
        cx.worker.engine.indexes.follow_catalog();
    }
    // Log the drop, so that an operator can choose the time for a restore.
    let was_lasting = |name| matches!(old.indexes.item(name), Some(Item::Index(it)) if !it.definition.is_temporary());
    let mut dropped =
        new.indexes.changed_names(&old.indexes).filter(|name| was_lasting(name) && new.indexes.item(name).is_none());
    if let Some(first) = dropped.next() {
        tracing::info!("Dropped {first}{}.", if dropped.next().is_some() { " and others" } else { "" });
    }
    Ok(())
}

/// Like [`change_catalog`], for the definitions of indexes.
pub(super) fn change_indexes(cx: &mut Cx<'_>, change: impl FnOnce(&mut Definitions)) -> CommandResult {
    change_catalog(cx, |catalog| {
        change(&mut catalog.indexes);
        Ok(())
    })
}

/// Takes the newer versions among these definitions, and tells the replicas.
pub(super) fn merge_indexes(cx: &mut Cx<'_>, definitions: &Definitions) -> CommandResult {
    let old = cx.engine().catalog.current();
    let newer = definitions.newer_than(&old.indexes);
    if newer.is_empty() {
        return Ok(());
    } else if newer.items().next().is_some() {
        cx.engine().check_newer_write(Feature::Search, cx.session)?;
    }
    change_indexes(cx, |indexes| indexes.merge(&newer))?;
    send_to_replicas(cx, &newer, &old.indexes);
    Ok(())
}

/// Returns the name whose version is the time of the last flush on a primary. It never has an item, so it needs no
/// format of its own: it is stored and sent like the name of a removed dictionary.
pub(super) fn flush_mark(primary: NodeId) -> ItemName {
    ItemName::Dictionary([&b"\0flush "[..], primary.as_bytes()].concat())
}

/// Removes all indexes and dictionaries, before a flush. If other shards share them, only stores the [`flush_mark`] of
/// this primary, and returns true. Then `Cx::remove_flushed_indexes` must follow.
pub(super) fn flush_indexes(cx: &mut Cx<'_>) -> Result<bool, ReplyError> {
    let catalog = cx.engine().catalog.current();
    let removals = catalog.indexes.removals();
    if removals.is_empty() {
        return Ok(false);
    }
    let is_shard =
        |layout: &Arc<Layout>| layout.shards.contains_key(&layout.myself) && !cx.session.is_from_primary_or_file();
    let Some(layout) = cx.engine().layout().filter(is_shard) else {
        return change_indexes(cx, |indexes| indexes.apply(removals)).map(|()| false);
    };
    let changes = if layout.is_alone() { removals } else { vec![(flush_mark(layout.myself), None)] };
    merge_indexes(cx, &catalog.indexes.with_new_versions(changes, clock::unix_ms(), random::below(u64::MAX)))?;
    Ok(!layout.is_alone())
}

/// Sends the commands that create all indexes and dictionaries.
pub(super) fn send_indexes_to_replicas(cx: &mut Cx<'_>) {
    let catalog = cx.engine().catalog.current();
    if catalog.indexes.items().next().is_some() {
        send_to_replicas(cx, &catalog.indexes, &Definitions::default());
    }
}

/// `old` has the definitions that the replicas have before the change. Only Cairn in a cluster gets the versions.
fn send_to_replicas(cx: &mut Cx<'_>, changed: &Definitions, old: &Definitions) {
    let (engine, is_relayed) = (cx.engine(), cx.session.is_from_primary());
    let mut send = |command: &[&[u8]]| {
        engine.on_newer_write(Feature::Search);
        cx.keyspace.pending_effects.add_replica_command(INDEXED_DB, command);
    };
    let is_avoided = engine.is_avoided(Feature::Search) || engine.is_avoided(Feature::IndexVersions);
    // A replica relays the command of its primary unchanged, and ignores the command added here.
    if is_relayed || engine.cluster.is_enabled() && !is_avoided {
        engine.on_newer_write(Feature::IndexVersions);
        return send(&[b"FT._SHARD", b"MERGE", &changed.encode()]);
    }
    let mut send = |command: &[&[u8]]| {
        if !engine.cluster.is_enabled() {
            return send(command);
        }
        // In a cluster, Redis 8 would pass `FT.X` to all shards, and wait for them. `_FT.X` runs only on the replica.
        engine.on_newer_write(Feature::Redis8Commands);
        send(&[&[&[b"_", command[0]].concat()[..]], &command[1..]].concat());
    };
    for (name, new) in changed.changes() {
        match old.item(name) {
            Some(Item::Index(index)) => send(&[b"FT._DROPINDEXIFX", &index.name, b"_FORCEKEEPDOCS"]),
            Some(Item::Dictionary(Dictionary { name, words })) => {
                send(
                    &[&b"FT.DICTDEL"[..], name].into_iter().chain(words.iter().map(Vec::as_slice)).collect::<Vec<_>>(),
                );
            }
            None => {}
        }
        new.into_iter().flat_map(|item| item.commands("FT._CREATEIFNX")).for_each(|command| send(&command));
    }
}
