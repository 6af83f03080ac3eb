//! Gives a command a snapshot of an index that contains all earlier writes.

use std::sync::Arc;
use std::time::Duration;

use cairn_search::{AggregateError, Order, Query, QueryError, QueryOptions, SearchOptions};

use crate::base::clock;
use crate::engine::Engine;
use crate::engine::search::{LiveIndex, SlotAccess, SlotBusy};
use crate::execution::Cx;
use crate::resp::{ErrorClass, ReplyError};
use crate::store::indexer::INDEXED_DB;

pub(super) const REFUSED_SLOTS: ReplyError =
    ReplyError::of_class(ErrorClass::ServerState, "MISCONF Some slots are refused, so the index lacks their keys");

const NO_ROOM: ReplyError = ReplyError::of_class(
    ErrorClass::OutOfMemory,
    "OOM the index does not fit into the memory. Raise 'maxmemory', delete keys, or drop the index",
);

/// The reason why a query has ended without a reply.
pub(super) enum Stop {
    Failed(ReplyError),
    /// Its time is over, it is short of memory, or it must not run on this thread.
    Interrupted,
    /// The index has changed as a whole, or an old value is lost. So the query must begin again.
    Outdated,
}

impl Stop {
    pub fn into_error(self) -> ReplyError {
        match self {
            Stop::Failed(error) => error,
            Stop::Interrupted | Stop::Outdated => QueryError::Stopped.into(),
        }
    }
}

impl From<AggregateError> for ReplyError {
    fn from(error: AggregateError) -> ReplyError {
        ReplyError::Text(error.to_string().into())
    }
}

impl From<AggregateError> for Stop {
    fn from(error: AggregateError) -> Stop {
        if let AggregateError::Query(error) = error { error.into() } else { Stop::Failed(error.into()) }
    }
}

impl From<ReplyError> for Stop {
    fn from(error: ReplyError) -> Stop {
        Stop::Failed(error)
    }
}

impl From<QueryError> for Stop {
    fn from(error: QueryError) -> Stop {
        if error == QueryError::Stopped { Stop::Interrupted } else { Stop::Failed(error.into()) }
    }
}

impl From<SlotBusy> for Stop {
    fn from(SlotBusy: SlotBusy) -> Stop {
        Stop::Interrupted
    }
}

/// Lets the indexes see the earlier writes of the transaction or the script.
pub(super) fn index_own_writes(cx: &mut Cx<'_>) {
    for id in cx.keyspace.slots.touched_slots() {
        cx.keyspace.slots.slot(id).update_indexes();
    }
}

/// Refreshes the stale slots of an index, or waits until other threads have done it.
pub(super) fn wait_until_complete(
    engine: &Engine,
    live: &Arc<LiveIndex>,
    access: &mut SlotAccess<'_, '_>,
    is_cancelled: &dyn Fn() -> bool,
) -> Result<(), Stop> {
    if engine.slots.has_refused() {
        return Err(REFUSED_SLOTS.into());
    }
    while !live.is_complete() {
        match access {
            _ if live.lacks_room() && !live.is_closed() => return Err(NO_ROOM.into()),
            SlotAccess::Command(_) => return live.refresh_all(access)?.then_some(()).ok_or(NO_ROOM.into()),
            SlotAccess::Until(..) => return Err(Stop::Interrupted),
            SlotAccess::Waiting(_) if live.is_closed() => return Err(Stop::Outdated),
            SlotAccess::Waiting(_) if is_cancelled() => return Err(Stop::Interrupted),
            SlotAccess::Waiting(_) => {}
        }
        // Let the jobs split the documents first. Otherwise this work would count for the timeout of the query.
        if live.is_build_behind() || !live.refresh_next(access)? {
            std::thread::sleep(Duration::from_micros(200));
        }
    }
    Ok(())
}

/// Removes the keys and fields that have expired from a complete index.
pub(super) fn remove_expired(
    engine: &Engine,
    live: &Arc<LiveIndex>,
    access: &mut SlotAccess<'_, '_>,
    now_ms: u64,
    must_stop: &dyn Fn() -> bool,
) -> Result<(), Stop> {
    while live.update_expired(now_ms, access, engine.keyspace.hasher())? {
        if must_stop() {
            return Err(Stop::Interrupted);
        }
    }
    Ok(())
}

/// Returns the keys of the documents up to an id, except the hidden ones of a move. The command must hold all slots.
pub(super) fn keys_up_to(cx: &mut Cx<'_>, live: &Arc<LiveIndex>, last_id: u64) -> Result<Vec<Vec<u8>>, ReplyError> {
    index_own_writes(cx);
    let (engine, never) = (cx.engine(), &|| false);
    let mut access = SlotAccess::Command(&mut cx.keyspace.slots);
    let query = Query::parse(b"*", live.definition(), &QueryOptions::default())?;
    let options = SearchOptions { order: Order::Age, count: 0, scorer: None, filter: None, must_stop: never };
    let mut read_documents = || {
        wait_until_complete(engine, live, &mut access, never)?;
        remove_expired(engine, live, &mut access, clock::unix_ms(), never)?;
        let snapshot = live.snapshot();
        let matches = snapshot.matches(&query, &options)?;
        Ok(matches.iter().filter(|found| found.id() <= last_id).map(|found| found.key().to_vec()).collect())
    };
    // A scan of the keys is quicker than a build, but only documents have ids.
    let prefers_scan = !live.is_complete() && last_id == u64::MAX && !engine.slots.has_refused();
    let mut keys: Vec<Vec<u8>> = match (!prefers_scan).then(&mut read_documents) {
        Some(Ok(keys)) => keys,
        Some(Err(Stop::Failed(error))) if error.class() != Some(ErrorClass::OutOfMemory) => return Err(error),
        // An index that lacks memory must still be able to go with its keys.
        Some(Err(Stop::Failed(_))) | None => {
            live.scan_keys(engine, last_id, &mut access).expect("the command holds all slots")
        }
        Some(Err(Stop::Interrupted | Stop::Outdated)) => {
            unreachable!("the command holds all slots, and has no time limit")
        }
    };
    let hidden = engine.cluster.topology().map(|topology| topology.moving.hidden.clone()).unwrap_or_default();
    keys.retain(|key| !hidden.contains(engine.keyspace.placement(INDEXED_DB).slot(key)));
    Ok(keys)
}
