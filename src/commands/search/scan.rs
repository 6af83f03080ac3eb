//! A *scan* is one attempt of a query on one snapshot of an index.
//!
//! The search reads the snapshot without locks. Then the slot of a hit is locked to read its key. If the document has
//! changed meanwhile, it is tested again. So each hit in a reply matches the query.
//!
//! A query for the nearest vectors has no spare hits. If it loses one, it begins again. Then it copies each key when it
//! compares its vector, and takes the reply from the copies. So the second scan cannot lose a hit.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cairn_search::{
    Definition, DocumentList, Field, Hit, Matches, Order, Original, Query, Row, Scorer, SearchOptions, Snapshot,
};

use super::call::{Call, Deadline, Runner};
use super::content::Document;
use super::hits::REPLY_TOO_LARGE;
use super::matches::{self, Stop};
use super::selection::Selection;
use crate::base::clock;
use crate::base::key_slot::SlotId;
use crate::base::slot_set::SlotSet;
use crate::cluster::coverage::{Assignment, Layout, Remainder};
use crate::commands::REPLY_BYTES_MAX;
use crate::engine::Engine;
use crate::engine::search::rows::read_row;
use crate::engine::search::{LiveIndex, SlotAccess};
use crate::store::{DbRef, Entry, EntryRef};

/// On a worker, the limit for the size of a request, of a value, and of the new documents to invert.
pub(super) const WORKER_BYTES_MAX: usize = 32 << 10;

/// With more matches, a query that visits each match leaves the worker at once.
const WORKER_MATCHES_MAX: usize = 8192;

/// The part of a cluster that a scan covers.
struct Scope<'a> {
    asked: &'a Assignment,
    /// The layout at the time of the snapshot.
    layout: Arc<Layout>,
    slots: SlotSet,
}

/// A key that matched the query when the copy was made.
struct KeyCopy {
    entry: Entry,
    now_ms: u64,
    /// The row of the key, if it has changed since the snapshot.
    new_row: Option<Row>,
}

pub(super) struct Scan<'a> {
    pub call: &'a Call,
    pub snapshot: &'a Snapshot,
    pub query: Query,
    pub must_stop: &'a dyn Fn() -> bool,
    deadline: &'a Deadline,
    is_on_worker: bool,
    engine: &'a Engine,
    live: &'a LiveIndex,
    selection: &'a Selection<'a>,
    scope: Option<Box<Scope<'a>>>,
    /// In a cluster, the hits whose keys were gone.
    missing_keys: RefCell<BTreeSet<Vec<u8>>>,
    /// The copies that a second scan makes, by the id of their document.
    copies: BTreeMap<u64, KeyCopy>,
    /// For FT.HYBRID, the two queries that have found the lists of `query`.
    united: Vec<Query>,
}

impl Scan<'_> {
    /// Calls `read` with a snapshot that has all earlier writes. With an assignment, also returns its remainder.
    pub fn run<R>(
        call: &Call,
        Runner { engine, access, is_cancelled }: &mut Runner<'_, '_>,
        live: &Arc<LiveIndex>,
        selection: &Selection<'_>,
        deadline: &Deadline,
        asked: Option<&Assignment>,
        read: impl FnOnce(&Scan<'_>, &mut SlotAccess<'_, '_>) -> Result<R, Stop>,
    ) -> Result<(R, Option<Box<Remainder>>), Stop> {
        let is_on_worker = matches!(access, SlotAccess::Until(..));
        // A comparison of two shapes cannot stop in the middle.
        if is_on_worker && selection.may_have_shape(live.definition()) {
            return Err(Stop::Interrupted);
        }
        let (query, vector_query) = (selection.query(live.definition())?, selection.vector_query(live.definition())?);
        let stale_mark_count = live.stale_mark_count();
        matches::wait_until_complete(engine, live, access, is_cancelled)?;
        live.note_use();
        deadline.start(selection.timeout_ms);
        let started = clock::raw_ticks();
        let must_stop = &|| is_cancelled() || deadline.is_over();
        let scope = asked.zip(engine.layout());
        let snapshot = &matches::snapshot(engine, live, access, must_stop)?;
        if is_on_worker && snapshot.raw_bytes() > WORKER_BYTES_MAX {
            return Err(Stop::Interrupted);
        } else if scope.as_ref().is_some_and(|(_, before)| engine.layout().is_none_or(|now| !Arc::ptr_eq(before, &now)))
        {
            return Err(Stop::Outdated);
        }
        let scope = scope.map(|(asked, layout)| Box::new(Scope { asked, slots: layout.answerable(asked), layout }));
        let missing_keys = RefCell::default();
        let mut scan = Scan {
            call,
            snapshot,
            query,
            must_stop,
            deadline,
            is_on_worker,
            engine,
            live,
            selection,
            scope,
            missing_keys,
            copies: BTreeMap::new(),
            united: Vec::new(),
        };
        if scan.query.has_vectors() {
            (scan.query.lists, scan.copies) = scan.find_vectors(&scan.query, access)?;
        }
        if let Some((mut vector_query, part)) = vector_query.zip(selection.vector_part.as_ref()) {
            (vector_query.lists, scan.copies) = scan.find_vectors(&vector_query, access)?;
            let (queries, scorer) = ((&scan.query, &vector_query), Some(selection.scorer()));
            let union =
                scan.with_options(|it| snapshot.unite_best(queries, part.window, &SearchOptions { scorer, ..it }))?;
            scan.united = vec![std::mem::replace(&mut scan.query, union), vector_query];
        }
        let result = (read(&scan, access)?, scan.scope.as_ref().map(|scope| scan.remainder(scope)).transpose()?);
        if live.is_closed() || live.stale_mark_count() != stale_mark_count {
            return Err(Stop::Outdated);
        }
        if snapshot.has_truncated_pattern() {
            deadline.note_truncated_pattern();
        }
        live.query_count.add(1);
        live.query_nanos.add(clock::raw_ticks().nanos_since(started));
        Ok(result)
    }

    fn remainder(&self, scope: &Scope<'_>) -> Result<Box<Remainder>, Stop> {
        let (now, missing_keys) = (self.engine.layout().expect("cluster mode stays on"), self.missing_keys.borrow());
        let missing = missing_keys.iter().map(|key| SlotId::of_key(key)).collect();
        let (mut remainder, split) = scope.layout.remainder(&now, scope.asked, &missing);
        if !split.is_empty() {
            let has_counted = |slot, key: &[u8]| {
                split.contains(slot_id(slot)) && self.covers(slot, key) && !missing_keys.contains(key)
            };
            let options = SearchOptions { filter: Some(&has_counted), ..self.options() };
            let counted = self.snapshot.matches(&self.query, &options)?;
            remainder.counted_keys = counted.iter().map(|found| found.key().to_vec()).collect();
        }
        Ok(Box::new(remainder))
    }

    pub fn definition(&self) -> &Arc<Definition> {
        self.live.definition()
    }

    /// Succeeds only if the time is over and the user accepts partial results.
    pub fn accept_timeout(&self) -> Result<(), Stop> {
        if self.selection.allows_part && self.deadline.is_over() && self.deadline.cut() {
            Ok(())
        } else {
            Err(Stop::Interrupted)
        }
    }

    /// If the time is over, gives the query time to finish its results. Fails if the query must stop instead.
    pub fn extend_if_late(&self) -> Result<(), Stop> {
        if (self.must_stop)() { self.accept_timeout() } else { Ok(()) }
    }

    pub fn is_partial(&self) -> bool {
        self.deadline.is_cut()
    }

    /// Returns `None` after a timeout that the user accepts.
    pub fn unless_late<T>(&self, outcome: Result<T, Stop>) -> Result<Option<T>, Stop> {
        match outcome {
            Err(Stop::Interrupted) => self.accept_timeout().map(|()| None),
            outcome => outcome.map(Some),
        }
    }

    /// Returns true if a missing key of this hit may have moved to another shard.
    pub fn may_have_moved(&self, hit: &Hit<'_>) -> bool {
        self.engine.layout().is_some_and(|layout| !layout.keeps_keys_of(slot_id(hit.slot)))
    }

    // ---- the snapshot ---------------------------------------------------------------------------------------------

    fn covers(&self, slot: u16, key: &[u8]) -> bool {
        let is_in = |scope: &Scope<'_>| scope.slots.contains(slot_id(slot)) && !scope.asked.counted_keys.contains(key);
        self.scope.as_deref().is_none_or(is_in)
            && self.call.may_read(key)
            && self.selection.keys.as_ref().is_none_or(|keys| keys.binary_search(&key).is_ok())
    }

    fn options(&self) -> SearchOptions<'_> {
        SearchOptions { order: Order::Age, count: 0, scorer: None, filter: None, must_stop: self.must_stop }
    }

    /// Calls `search` with options that leave out the keys that the query must not see.
    pub fn with_options<R>(&self, search: impl FnOnce(SearchOptions<'_>) -> R) -> R {
        let covers = |slot, key: &[u8]| self.covers(slot, key);
        let has_filter = self.scope.is_some() || self.call.key_patterns.is_some() || self.selection.keys.is_some();
        search(SearchOptions { filter: has_filter.then_some(&covers), ..self.options() })
    }

    pub fn matches(&self, scorer: Option<Scorer>) -> Result<Matches<'_>, Stop> {
        let room = if self.is_on_worker { WORKER_MATCHES_MAX } else { usize::MAX };
        Ok(self.with_options(|options| {
            self.snapshot.matches_up_to(&self.query, &SearchOptions { scorer, ..options }, room)
        })?)
    }

    // ---- the keys -------------------------------------------------------------------------------------------------

    /// Calls `read` with the entry of a hit, while its slot is locked. Returns `None` if the key is gone.
    pub fn read_key<R>(
        &self,
        hit: &Hit<'_>,
        access: &mut SlotAccess<'_, '_>,
        read: impl FnOnce(EntryRef<'_>) -> R,
    ) -> Result<Option<R>, Stop> {
        if (self.must_stop)() {
            return Err(Stop::Interrupted);
        } else if let Some(copy) = self.copies.get(&hit.id) {
            return Ok(Some(read(copy.entry.view())));
        }
        let hash = self.engine.keyspace.hasher().hash(hit.key);
        access.read(slot_id(hit.slot), |db: DbRef<'_>| match db.find(hash, hit.key).map(|at| db.entry(at)) {
            Some(entry) if self.is_on_worker && entry.memory_bytes() > WORKER_BYTES_MAX => Err(Stop::Interrupted),
            entry => Ok(entry.map(read)),
        })?
    }

    /// Is called for a hit that no longer matches.
    fn drop_hit<R>(&self, hit: &Hit<'_>) -> Result<Option<R>, Stop> {
        let has_count = self.query.nearest().is_some() || self.selection.vector_part.is_some();
        if has_count && !self.may_have_moved(hit) && self.deadline.note_lost_hit() {
            Err(Stop::Outdated)
        } else {
            Ok(None)
        }
    }

    fn note_missing(&self, hit: &Hit<'_>) {
        if self.scope.is_some() {
            self.missing_keys.borrow_mut().insert(hit.key.to_vec());
        }
    }

    /// Returns the documents for the vector clauses of a query, and the copies of keys.
    /// After a timeout that the user accepts, there are no documents.
    fn find_vectors(
        &self,
        query: &Query,
        access: &mut SlotAccess<'_, '_>,
    ) -> Result<(Vec<DocumentList>, BTreeMap<u64, KeyCopy>), Stop> {
        let (now_ms, mut copies, mut copied_bytes) = (clock::unix_ms(), BTreeMap::new(), 0);
        let mut read = |hit: &Hit<'_>, field: &Field, compare: &mut dyn FnMut(Original<'_>)| {
            let mut visit = |entry: EntryRef<'_>| {
                Document::of(entry, now_ms).into_iter().for_each(|it| it.visit_original(field, compare));
            };
            if !self.deadline.has_lost_hit() {
                self.read_key(hit, access, visit)?.unwrap_or_else(|| self.note_missing(hit));
            } else if let Some(copy) = self.copy_if_matching(query, hit, access, now_ms)? {
                visit(copy.entry.view());
                copied_bytes += copy.entry.view().memory_bytes();
                copies.insert(hit.id, copy);
            }
            if copied_bytes > REPLY_BYTES_MAX { Err(REPLY_TOO_LARGE.into()) } else { Ok(()) }
        };
        let lists = self.with_options(|options| self.snapshot.find_vectors(query, &options, &mut read));
        Ok((self.unless_late(lists)?.unwrap_or_default(), copies))
    }

    fn copy_if_matching(
        &self,
        query: &Query,
        hit: &Hit<'_>,
        access: &mut SlotAccess<'_, '_>,
        now_ms: u64,
    ) -> Result<Option<KeyCopy>, Stop> {
        let copy = |entry: EntryRef<'_>| {
            let new_row = self.new_row(hit, entry, now_ms)?;
            Some(KeyCopy { entry: entry.clone_with_key(hit.key, 0), now_ms, new_row })
        };
        let Some(copy) = self.read_key(hit, access, copy)? else {
            self.note_missing(hit);
            return Ok(None);
        };
        let Some(copy) = copy else { return Ok(None) };
        Ok(self.still_matches(query, copy.new_row.as_ref())?.then_some(copy))
    }

    /// Returns the row of a key that has changed since the snapshot. The outer `None` means that it has left the index.
    /// The slot must be locked.
    fn new_row(&self, hit: &Hit<'_>, entry: EntryRef<'_>, now_ms: u64) -> Option<Option<Row>> {
        match self.live.has_document(slot_id(hit.slot), hit.key, hit.id) {
            true => Some(None),
            false => read_row(self.definition(), entry, now_ms).ok()?.map(Some),
        }
    }

    fn still_matches(&self, query: &Query, new_row: Option<&Row>) -> Result<bool, Stop> {
        let test = |row| query.matches(self.snapshot, row, self.must_stop);
        Ok(new_row.map_or(Ok(true), test)?)
    }

    /// Calls `read` with the value of a hit. Returns `None` if the key no longer matches; `read` may have run by then.
    /// If the key has changed since the snapshot, also returns its new row.
    pub fn read_document<R>(
        &self,
        hit: &Hit<'_>,
        access: &mut SlotAccess<'_, '_>,
        mut read: impl FnMut(Document<'_>) -> R,
    ) -> Result<Option<(R, Option<Row>)>, Stop> {
        if let Some(KeyCopy { entry, now_ms, new_row }) = self.copies.get(&hit.id) {
            let document = Document::of(entry.view(), *now_ms);
            return Ok(self.read_key(hit, access, |_| document.map(|it| (read(it), new_row.clone())))?.flatten());
        }
        let found = self.read_key(hit, access, |entry| {
            let now_ms = clock::unix_ms();
            let document = Document::of(entry, now_ms)?;
            let new_row = self.new_row(hit, entry, now_ms)?;
            let copy = document.cheap_copy();
            Some((new_row, copy.is_none().then(|| read(document)), copy))
        })?;
        if found.is_none() {
            self.note_missing(hit);
        }
        let Some((new_row, result, copy)) = found.flatten() else { return self.drop_hit(hit) };
        // A hit of FT.HYBRID has a score from each query that has found it.
        let finders = self.united.iter().enumerate().filter(|(list, _)| self.query.distance(*list, hit.id).is_some());
        for query in finders.map(|(_, query)| query).chain([&self.query]).filter(|_| new_row.is_some()) {
            if !self.still_matches(query, new_row.as_ref())? {
                return self.drop_hit(hit);
            }
        }
        Ok(result.or_else(|| copy.map(|copy| read(Document::of_copy(&copy)))).map(|result| (result, new_row)))
    }
}

fn slot_id(number: u16) -> SlotId {
    SlotId::new(number).expect("the index got the number of a slot")
}
