//! Handlers of the commands for indexes. The catalog has the definitions, and `engine/search/` the indexes.
//!
//! ```text
//! query: `call` --> `task` parses it --> `scan` takes a snapshot --> `hits`, `aggregate` or the tags --> reply
//!           +--> in a cluster, `cluster::coordinator` lets each shard run the task, and joins their parts
//! ```
//! Client libraries compare the texts of errors. So errors have the texts of Redis Stack, without a code such as ERR.

mod aggregate;
mod call;
mod cluster;
mod config;
mod content;
mod cursor;
mod define;
mod deprecated;
mod explain;
mod hits;
mod hybrid;
mod info;
mod instant;
mod matches;
mod purge;
mod readiness;
mod request;
mod scan;
mod selection;
mod series;
mod sizes;
mod spelling;
mod suggestions;
mod task;
mod temporary;
#[cfg(test)]
mod tests;

use cairn_search::{DefinitionError, QueryError};
pub use call::{aggregate, hybrid, search, spell_check, tag_values};
#[cfg(any(test, feature = "fuzzing"))]
pub use cluster::testing::read_as_each_message;
pub use cluster::{
    shard_commit, shard_definitions, shard_expiring, shard_info, shard_merge, shard_prepare, shard_purge, shard_query,
    shard_sizes, shards_refresh,
};
pub use config::{config_get, config_help, config_set};
pub use cursor::{cursor_del, cursor_gc, cursor_read};
pub use define::{
    alias_add, alias_add_if_missing, alias_del, alias_del_if_present, alias_update, alter, alter_if_missing, create,
    create_if_missing, dictionary_add, dictionary_del, drop, drop_if_present, drop_index, drop_index_if_present,
    synonyms_update,
};
pub use deprecated::{document_add, document_del, document_get, documents_get, synonyms_add};
pub use explain::{explain, explain_cli, profile};
pub use info::{dictionary_dump, info, list, synonyms_dump};
pub use readiness::{aggregate_waits, hybrid_waits, index_waits, search_waits, spell_check_waits, tag_values_waits};
pub use series::{series_keys, series_newest, series_range, series_reverse_range};
pub use suggestions::{suggestion_add, suggestion_del, suggestion_get, suggestion_len};
pub use temporary::{expire, remove_idle_indexes};

use crate::execution::{CommandResult, Cx};
use crate::resp::{ErrorClass, ReplyError};
use crate::store::indexer::INDEXED_DB;

const NO_INDEX: ReplyError = ReplyError::new("Unknown index name");

impl From<DefinitionError> for ReplyError {
    fn from(error: DefinitionError) -> ReplyError {
        ReplyError::Text(error.to_string().into())
    }
}

impl From<QueryError> for ReplyError {
    fn from(error: QueryError) -> ReplyError {
        let reply = ReplyError::Text(error.to_string().into());
        if error == QueryError::DocumentTooLarge { reply.with_class(ErrorClass::OutOfMemory) } else { reply }
    }
}

/// Fails if the client has selected another database than 0.
fn require_indexed_keys(cx: &Cx<'_>) -> CommandResult {
    if cx.keyspace.db == INDEXED_DB {
        Ok(())
    } else {
        Err(ReplyError::new("ERR indexes cover only the database 0. Select it first"))
    }
}
