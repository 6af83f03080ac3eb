//! Loads the catalog: from the log, from snapshots and from full syncs.

pub(super) mod migration;

use std::sync::Arc;

use cairn_search::Definitions;

use super::history_cut::HistoryCut;
use super::slot_history::read_slot_history;
use crate::base::clock;
use crate::base::key_slot::SlotId;
use crate::cluster::transactions::record::TransactionRecord;
use crate::engine::Engine;
use crate::engine::catalog::Catalog;
use crate::engine::catalog::effects::CatalogEffects;
use crate::engine::catalog::stored::StoredCatalog;
use crate::engine::propagation::feeds::Propagator;
use crate::engine::script::Library;
use crate::log::record::Record;
use crate::log::slot_index::SlotIndex;
use crate::log::slot_log_reader::SlotFault;
use crate::log::tablespace::TablespaceVersion;
use crate::log::transaction::SlotChange;
use crate::store::placement::Rules;

/// The start of each error about a stored catalog.
pub const UNREADABLE: &str = "the functions and indexes cannot be read";

/// Returns the catalog that a log had at this sequence number.
pub(super) fn read(version: &TablespaceVersion, index: &SlotIndex, sequence: u64) -> Result<StoredCatalog, String> {
    replay_until(read_slot_history(version, index, SlotId::CATALOG, &mut Vec::new()), sequence)
}

/// Like [`read`], for the records of the slot [`SlotId::CATALOG`].
pub(super) fn replay_until<'a>(
    history: Result<impl Iterator<Item = Result<Record<'a>, SlotFault>>, SlotFault>,
    sequence: u64,
) -> Result<StoredCatalog, String> {
    let records = history.map_err(|fault| fault.to_string())?.map(|record| record.map_err(|fault| fault.to_string()));
    StoredCatalog::replay(records.take_while(|record| !record.as_ref().is_ok_and(|it| it.header.sequence > sequence)))
}

/// Returns the catalog that a log had at the Unix time `moment_ms`, without temporary indexes. Also returns true if a
/// jump of the clock makes the result uncertain.
pub(super) fn read_earlier(
    version: &TablespaceVersion,
    index: &SlotIndex,
    moment_ms: u64,
) -> Result<(StoredCatalog, bool), String> {
    let cut = HistoryCut::of_slot(version, index, SlotId::CATALOG, moment_ms).map_err(|fault| fault.to_string())?;
    let mut catalog = read(version, index, cut.last_sequence)?;
    catalog.indexes.remove_temporary();
    Ok((catalog, cut.is_uncertain))
}

/// Gives the catalog of a log to an engine that is starting.
pub(super) fn load(engine: &Engine, stored: StoredCatalog) -> Result<(), String> {
    let mut catalog = compile_all(engine, &stored.libraries)?;
    (catalog.indexes, catalog.rules, catalog.history) = (stored.indexes, stored.rules.into(), stored.history);
    catalog.transactions = stored.transactions;
    engine.replace_catalog(Arc::new(catalog));
    Ok(())
}

/// Changes the catalog outside of a command. The log gets the change, but not as one transaction. Replicas get nothing.
/// No other thread may use the background lane.
fn update(engine: &Engine, change: impl FnOnce(&mut Catalog) -> Result<(), String>) -> Result<(), String> {
    let _exclusive_guard = engine.global_lock.lock_exclusive();
    let (mut slot, old) = (engine.keyspace.lock(SlotId::CATALOG), engine.catalog.current());
    let mut new = Catalog::clone(&old);
    change(&mut new)?;
    let (effects, sink, time_ms) = (CatalogEffects::between(&old, &new), engine.effect_sink(), clock::unix_ms());
    if !effects.is_empty() {
        engine.keyspace.number_unlogged_change(&mut slot);
    }
    if let Some(propagator) = Propagator::for_engine(engine, sink.as_deref(), engine.background_lane(), true)
        && let Some(sink) = propagator.sink
    {
        for effect in effects.iter() {
            let (sequence, arguments) = (slot.increment_sequence(), &Vec::from_iter(effect.arguments()));
            let change = SlotChange { slot: SlotId::CATALOG, database: 0, sequence, time_ms, arguments };
            propagator
                .begin_write()
                .log(sink, &change)
                .map_err(|error| sink.stop_reason().unwrap_or(error.reason()))?;
        }
    }
    engine.replace_catalog(Arc::new(new));
    engine.indexes.follow_earlier_catalog();
    Ok(())
}

/// Loads a library or the definition of an index, and replaces an existing one with the same name. Rules can only be
/// loaded before their keys.
pub fn load_item(engine: &Engine, item: &[u8]) -> Result<(), String> {
    let changes_rules = Rules::is_stored_form(item) && engine.keyspace.rules.load().stored_form() != Some(item);
    if changes_rules && engine.keyspace.occupied.iter().any(|id| engine.keyspace.lock(id).key_count() > 0) {
        return Err("the file has other rules that keep keys together than the existing keys".into());
    }
    update(engine, |catalog| add_item(engine, catalog, item))
}

/// Makes these items the libraries and indexes of the server. If it has them already, its indexes need no new build.
pub(super) fn replace_items(engine: &Engine, items: &[Vec<u8>]) -> Result<(), String> {
    if engine.catalog.current().items_for_replica().eq(items.iter().map(Vec::as_slice)) {
        return Ok(());
    }
    let new = compile_all(engine, items)?;
    update(engine, |catalog| {
        let history = catalog.history;
        *catalog = new;
        catalog.history = history;
        Ok(())
    })
}

/// Returns the catalog with these items. The catalog of the server does not change.
pub fn compile_all(engine: &Engine, items: &[Vec<u8>]) -> Result<Catalog, String> {
    let mut catalog = Catalog::default();
    items.iter().try_for_each(|item| add_item(engine, &mut catalog, item)).map(|()| catalog)
}

fn add_item(engine: &Engine, catalog: &mut Catalog, item: &[u8]) -> Result<(), String> {
    if Definitions::is_stored_form(item) {
        return load_index(&mut catalog.indexes, item);
    } else if Rules::is_stored_form(item) {
        return load_rules(item).map(|rules| catalog.rules = rules.into());
    } else if TransactionRecord::is_stored_form(item) {
        let record = TransactionRecord::decode(item).ok_or("the record of a transaction is damaged")?;
        catalog.transactions.insert(record.head.id, record.into());
        return Ok(());
    }
    let script_engine =
        engine.scripting.interpreter.get().ok_or("function libraries need a script engine, and there is none")?;
    let library = Library::load(&**script_engine, item, 0);
    catalog.insert(library.map_err(|error| String::from_utf8_lossy(&error).into_owned())?)
}

/// Adds one of the [`Definitions::stored_forms`].
pub fn load_index(definitions: &mut Definitions, item: &[u8]) -> Result<(), String> {
    definitions.load(item).ok_or("the definition of an index is damaged, or needs a newer Cairn".into())
}

pub fn load_rules(item: &[u8]) -> Result<Rules, String> {
    Rules::decode(item).ok_or("the rules that keep keys together are damaged".into())
}

/// Loads all libraries again from their code.
pub fn reload_libraries(engine: &Engine) -> Result<(), String> {
    update(engine, |catalog| {
        catalog.clone().libraries().try_for_each(|library| add_item(engine, catalog, &library.code.code))
    })
}
