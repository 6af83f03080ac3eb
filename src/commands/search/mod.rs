//! Handlers of the commands for indexes. The catalog has the definitions, and `engine/search/` the indexes.
//!
//! Client libraries compare the texts of errors. So errors have the texts of Redis Stack, without a code such as ERR.

mod content;
mod define;
mod info;
mod matches;
mod query;
mod request;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use cairn_search::{DefinitionError, QueryError};
pub use define::{
    alias_add, alias_add_if_missing, alias_del, alias_del_if_present, alias_update, alter, alter_if_missing, create,
    create_if_missing, drop, drop_index, drop_index_if_present,
};
pub use info::{info, list};
pub use query::search;

use crate::engine::Engine;
use crate::engine::search::LiveIndex;
use crate::execution::{CommandResult, Cx};
use crate::resp::ReplyError;
use crate::store::indexer::INDEXED_DB;

const NO_INDEX: ReplyError = ReplyError::new("Unknown index name");
const IN_CLUSTER: ReplyError = ReplyError::new("ERR indexes are not supported in cluster mode");

impl From<DefinitionError> for ReplyError {
    fn from(error: DefinitionError) -> ReplyError {
        ReplyError::Text(error.to_string().into())
    }
}

impl From<QueryError> for ReplyError {
    fn from(error: QueryError) -> ReplyError {
        ReplyError::Text(error.to_string().into())
    }
}

/// Returns the index with this name or alias.
fn find_live(engine: &Engine, name: &[u8]) -> Result<Arc<LiveIndex>, ReplyError> {
    let by_alias = || engine.indexes.find(&engine.catalog.current().index_with_alias(name)?.name);
    engine.indexes.find(name).or_else(by_alias).ok_or(NO_INDEX)
}

/// Fails in cluster mode, and if the client has selected another database than 0.
fn require_indexed_keys(cx: &Cx<'_>) -> CommandResult {
    if cx.config().cluster_enabled {
        Err(IN_CLUSTER)
    } else if cx.keyspace.db != INDEXED_DB {
        Err(ReplyError::new("ERR indexes cover only the database 0. Select it first"))
    } else {
        Ok(())
    }
}
