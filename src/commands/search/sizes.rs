//! The counts and sizes in FT.INFO, under the names that Redis has for them.

use std::sync::Arc;

use cairn_search::{Decoder, Encoder, QueryError, Snapshot};

use super::call::Runner;
use super::matches::Stop;
use crate::base::clock;
use crate::engine::search::{LiveIndex, SlotAccess, TermCount, exchange};

/// A count of the terms that takes longer is *long*. A transaction or a script gives up such a count.
const SHORT_COUNT_MS_MAX: u64 = 5;
/// The result of a long count stays valid for the duration of the count, multiplied by this factor.
const COUNT_REUSE_FACTOR: u64 = 10;

#[derive(Clone, Copy)]
pub(super) enum Figure {
    LastId,
    Queries,
    Terms,
    Records,
    Positions,
    Segments,
    PostingBytes,
    VectorBytes,
    PositionBytes,
    DocumentBytes,
    SortableBytes,
    KeyBytes,
    TagBytes,
    DictionaryBytes,
    JobNanos,
    Cursors,
    AllCursors,
}

/// A number for each [`Figure`], of one shard or of all. Other nodes get them in this order.
#[derive(Default)]
pub(super) struct Sizes([u64; Figure::AllCursors as usize + 1]);

impl Sizes {
    pub fn get(&self, figure: Figure) -> u64 {
        self.0[figure as usize]
    }

    pub fn of(runner: &Runner<'_, '_>, name: &[u8]) -> Result<Sizes, Stop> {
        let Some(live) = runner.engine.indexes.find(name) else { return Ok(Sizes::default()) };
        let snapshot = live.snapshot();
        // This also splits the new documents into words, so it comes first.
        let terms = count_terms(runner, &live, &snapshot)?;
        let (parts, statistics, mut sizes) = (snapshot.sizes(), live.statistics(), Sizes::default());
        let (cursors, all_cursors) = runner.engine.indexes.cursors.counts(name);
        for (figure, number) in [
            (Figure::LastId, live.last_id() as usize),
            (Figure::Queries, live.usage.query_count.get() as usize),
            (Figure::Terms, terms.unwrap_or(parts.terms)),
            (Figure::Records, parts.records),
            (Figure::Positions, parts.positions),
            (Figure::Segments, statistics.segments),
            (Figure::PostingBytes, parts.posting_bytes + parts.position_bytes + parts.number_bytes),
            (Figure::VectorBytes, statistics.vector_bytes),
            (Figure::PositionBytes, parts.position_bytes),
            (Figure::DocumentBytes, parts.document_bytes + parts.key_bytes),
            (Figure::SortableBytes, parts.sortable_bytes),
            (Figure::KeyBytes, statistics.key_table_bytes),
            (Figure::TagBytes, parts.tag_bytes),
            (Figure::DictionaryBytes, parts.dictionary_bytes),
            (Figure::JobNanos, live.usage.job_nanos.get() as usize),
            (Figure::Cursors, cursors),
            (Figure::AllCursors, all_cursors),
        ] {
            sizes.0[figure as usize] = number as u64;
        }
        Ok(sizes)
    }

    /// Leaves out the shards that give no figures. As in Redis, the last id and the queries are the highest of a shard.
    pub fn of_all_shards(runner: &Runner<'_, '_>, name: &[u8]) -> Result<Sizes, Stop> {
        let (engine, mut sum) = (runner.engine, Sizes::of(runner, name)?);
        let Some(layout) = engine.layout().filter(|layout| !layout.is_alone()) else { return Ok(sum) };
        runner.require_pool()?;
        if !layout.shards.contains_key(&layout.myself) {
            sum = Sizes::default();
        }
        let others = layout.shards.keys().filter(|node| **node != layout.myself);
        for reply in exchange::ask_all(engine, others.map(|node| (*node, vec![b"SIZES", name]))).into_values().flatten()
        {
            let numbers: Vec<u64> = Decoder::read_all(&reply, |it| it.list(Decoder::number)).unwrap_or_default();
            for (at, (total, number)) in sum.0.iter_mut().zip(numbers).enumerate() {
                *total = if at <= Figure::Queries as usize { number.max(*total) } else { total.saturating_add(number) };
            }
        }
        Ok(sum)
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut encoder = Encoder::default();
        encoder.list(self.0, Encoder::number);
        encoder.finish()
    }
}

/// Returns the number of different terms. Returns `None` during a build, or if the count would delay other clients.
fn count_terms(runner: &Runner<'_, '_>, live: &Arc<LiveIndex>, snapshot: &Snapshot) -> Result<Option<usize>, Stop> {
    let (known, started_ms) = (*live.term_count.lock(), clock::steady_ms());
    let is_recent = |known: &TermCount| clock::steady_ms() < known.valid_until_ms;
    if !live.is_complete() || known.as_ref().is_some_and(is_recent) {
        return Ok(known.filter(is_recent).map(|known| known.count));
    }
    let is_command = matches!(runner.access, SlotAccess::Command(_));
    let long_ms = || Some(clock::steady_ms() - started_ms).filter(|ms| *ms > SHORT_COUNT_MS_MAX);
    match snapshot.count_terms(&|| runner.must_stop() || is_command && long_ms().is_some()) {
        Ok(count) => {
            let reuse_ms = long_ms().unwrap_or(0) * COUNT_REUSE_FACTOR;
            *live.term_count.lock() = Some(TermCount { count, valid_until_ms: clock::steady_ms() + reuse_ms });
            Ok(Some(count))
        }
        Err(QueryError::Stopped) if matches!(runner.access, SlotAccess::Until(..)) => Err(Stop::Interrupted),
        Err(_) => Ok(known.map(|known| known.count)),
    }
}
