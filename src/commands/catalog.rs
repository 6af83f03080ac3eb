//! Changes the catalog for a command. The command must hold all slots, and must itself tell the replicas.

use crate::engine::catalog::{Catalog, CatalogStore};
use crate::execution::{CommandResult, Cx};
use crate::resp::ReplyError;
use crate::store::indexer::INDEXED_DB;

/// Calls `work`, and counts one change of the data set. The log gets nothing, because each record belongs to a slot.
pub(super) fn change_catalog<R>(
    cx: &mut Cx<'_>,
    work: impl FnOnce(&CatalogStore) -> Result<R, String>,
) -> Result<R, ReplyError> {
    let engine = &cx.worker.engine;
    // The file of the catalog changes before the replication stream does.
    let was_in_doubt = cx.keyspace.pending_effects.set_position_in_doubt(true);
    let result = work(&engine.catalog).map_err(|error| {
        cx.keyspace.pending_effects.set_position_in_doubt(was_in_doubt);
        ReplyError::Bytes(error.into_bytes())
    })?;
    engine.feeds.replication_stream.store_catalog(|| engine.catalog.current().digest());
    cx.worker.stats.dirty.add(1);
    Ok(result)
}

/// Like [`change_catalog`], for the definitions of indexes. Also starts to build the new indexes.
pub(super) fn change_indexes(cx: &mut Cx<'_>, change: impl FnOnce(&mut Catalog)) -> CommandResult {
    change_catalog(cx, |store| {
        store.update(|catalog| {
            change(catalog);
            Ok(())
        })
    })?;
    cx.worker.engine.indexes.follow_catalog();
    Ok(())
}

/// Sends the commands that create all indexes with their aliases.
pub(super) fn send_indexes_to_replicas(cx: &mut Cx<'_>) {
    for index in cx.engine().catalog.current().indexes() {
        let arguments = index.definition.arguments.iter().map(Vec::as_slice);
        let create: Vec<&[u8]> = [b"FT._CREATEIFNX", &index.name[..]].into_iter().chain(arguments).collect();
        cx.keyspace.pending_effects.add_replica_command(INDEXED_DB, &create);
        for alias in &index.aliases {
            cx.keyspace.pending_effects.add_replica_command(INDEXED_DB, &[b"FT.ALIASUPDATE", alias, &index.name]);
        }
    }
}
