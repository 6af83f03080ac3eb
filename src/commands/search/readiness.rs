//! Finds the index that can answer a query while a build runs.

use std::sync::Arc;

use cairn_search::NamedDefinition;

use super::selection::Settings;
use super::task::{Kind, Task};
use crate::engine::search::LiveIndex;
use crate::engine::{Engine, Worker};

/// Returns the index from before an FT.ALTER, if the query needs no new field. Otherwise returns `live`.
/// `index` is the entry of `live` in the catalog, and `args` is the whole command.
pub(super) fn serving_index(
    live: Arc<LiveIndex>,
    index: &NamedDefinition,
    (kind, args): (Kind, &[&[u8]]),
    settings: Settings,
) -> Arc<LiveIndex> {
    let Some(previous) = live.previous() else { return live };
    let (definition, added) = (live.definition(), live.fields_after(&previous));
    // A word without a field can match in each TEXT field.
    let searches_new_text = || {
        let task = Task::parse(kind, args, settings, index).ok()?;
        let (query, of_vectors) = (task.selection().query(definition).ok()?, task.selection().vector_query(definition));
        Some([query].iter().chain(&of_vectors.ok()?).any(|query| query.searches_text_of(added)))
    };
    let (query, others) = args[2..].split_at(usize::from(matches!(kind, Kind::Search | Kind::Aggregate)));
    let is_named = added.iter().any(|field| {
        query.iter().any(|query| field.is_named_in_query(query)) || others.iter().any(|other| field.is_named_in(other))
    });
    if !is_named && searches_new_text() == Some(false) { previous } else { live }
}

/// Returns the entry of the catalog with the definition of `live`, if that is another one.
pub(super) fn with_definition_of(live: &LiveIndex, index: &NamedDefinition) -> Option<NamedDefinition> {
    (!Arc::ptr_eq(live.definition(), &index.definition))
        .then(|| NamedDefinition { definition: live.definition().clone(), ..index.clone() })
}

/// Returns true if a query would have to build its index first.
fn waits_for_build(engine: &Engine, kind: Kind, args: &[&[u8]], settings: Settings) -> bool {
    let catalog = engine.catalog.current();
    let found = catalog.indexes.find(args[1]).and_then(|index| Some((index, engine.indexes.find(&index.name)?)));
    found.is_some_and(|(index, live)| {
        live.is_building() && serving_index(live, index, (kind, args), settings).is_building()
    })
}

pub fn search_waits(worker: &Worker, args: &[&[u8]]) -> bool {
    waits_for_build(&worker.engine, Kind::Search, args, Settings::of(worker.config()))
}

pub fn aggregate_waits(worker: &Worker, args: &[&[u8]]) -> bool {
    waits_for_build(&worker.engine, Kind::Aggregate, args, Settings::of(worker.config()))
}

pub fn hybrid_waits(worker: &Worker, args: &[&[u8]]) -> bool {
    waits_for_build(&worker.engine, Kind::Hybrid, args, Settings::of(worker.config()))
}

pub fn tag_values_waits(worker: &Worker, args: &[&[u8]]) -> bool {
    waits_for_build(&worker.engine, Kind::TagValues, args, Settings::of(worker.config()))
}

pub fn spell_check_waits(worker: &Worker, args: &[&[u8]]) -> bool {
    waits_for_build(&worker.engine, Kind::SpellCheck, args, Settings::of(worker.config()))
}

/// Returns true if the index `args[1]` is being built, whichever fields the command needs.
pub fn index_waits(worker: &Worker, args: &[&[u8]]) -> bool {
    let (catalog, indexes) = (worker.engine.catalog.current(), &worker.engine.indexes);
    catalog.indexes.find(args[1]).and_then(|index| indexes.find(&index.name)).is_some_and(|live| live.is_building())
}
