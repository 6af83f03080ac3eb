//! Splits the stream of a replica that lags into runs, and each run into parts that can be applied at the same time.
//!
//! A *unit* is one request, or a transaction from MULTI to EXEC. A *run* is a sequence of units that only write keys or
//! select a database. It ends before any other unit. Slots that one unit uses together form a *group*, and each group
//! belongs to one part. So a part has all requests of its slots in the order of the stream, and whole transactions.
//!
//! The functions here only read bytes. `execution/replication/parallel_apply.rs` applies a run.

use std::cmp::Reverse;
use std::ops::Range;

use smallvec::SmallVec;

use super::stream_parser::LIMITS;
use crate::base::key_slot::{SLOT_COUNT, SlotId};
use crate::log::replication::BLOCK_BYTES;
use crate::resp::parser::{Parsed, parse};

/// Maximum length of a run. Clients wait while a run is applied, so it must be short.
pub const RUN_BYTES_MAX: usize = 120 << 10;
/// Minimum number of keys in a run. With fewer keys, waking the threads costs more time than they save.
const RUN_KEYS_MIN: usize = 128;
/// Number of slots in a group above which the run ends. Otherwise writes with several keys would join most slots into
/// one group.
const GROUP_SLOTS_MAX: u16 = 256;
/// Number of parts for each thread. With several parts, a thread that starts late or runs slowly can take fewer.
const PARTS_PER_THREAD: usize = 4;
/// After this many attempts in a row find no run, one thread applies the next [`SKIPPED_BYTES`] without a plan.
/// So most bytes of a stream without runs are parsed only once.
const MISSES_MAX: u32 = 8;
const SKIPPED_BYTES: usize = 2 << 20;
/// Free disk space that runs need. A run reserves more space than its requests would reserve one by one, and a
/// reservation that fails stops the log.
const FREE_DISK_BYTES_MIN: u64 = 32 << 20;

// The stored stream gets a run before the run is applied. In the smallest ring, the run must not overwrite the block
// in which the stream ended before.
const _: () = assert!(RUN_BYTES_MAX as u64 <= 2 * BLOCK_BYTES);

pub type KeySlots = SmallVec<[SlotId; 16]>;

/// The state of a replica that decides if it may apply runs.
#[derive(Clone, Copy, Debug, Default)]
pub struct RunConditions {
    pub has_monitors: bool,
    pub has_keyspace_events: bool,
    pub has_subscribers: bool,
    /// True if a blocked client needs several slots. No single part could serve this client. So it would miss an
    /// element that the run adds and then removes.
    pub has_multi_slot_waits: bool,
    /// True if a request may have to wait, for example during a pause.
    pub may_delay: bool,
    /// True if a request may be rejected, for example because the log has stopped.
    pub may_reject: bool,
    /// `None` if there is no log.
    pub free_disk_bytes: Option<u64>,
}

impl RunConditions {
    /// Returns true if each request can run at once, and no client can see the order of the requests.
    pub fn allow_run(self) -> bool {
        let is_observed =
            self.has_monitors || self.has_keyspace_events && self.has_subscribers || self.has_multi_slot_waits;
        let lacks_space = self.free_disk_bytes.is_some_and(|bytes| bytes < FREE_DISK_BYTES_MIN);
        !(is_observed || self.may_delay || self.may_reject || lacks_space)
    }
}

/// The meaning of a request for a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestKind {
    /// A write that uses only the keys in its arguments.
    Write,
    /// SELECT of a database that this server has.
    Select(u16),
    Multi,
    Exec,
    /// Any other request. It ends a run.
    Other,
}

/// The state of the stream at the start of the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamState {
    BetweenUnits { database: u16 },
    InTransaction,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedRequest {
    /// Position of the request in the run.
    pub bytes: Range<usize>,
    /// The database that is selected before the unit of the request.
    pub database: u16,
}

#[derive(Debug, PartialEq, Eq)]
pub struct ParallelRun {
    /// Length of the run in bytes.
    pub bytes: usize,
    /// The database that is selected after the run.
    pub database: u16,
    /// Number of requests of the kind [`RequestKind::Write`].
    pub writes: usize,
    /// Number of arguments of all requests.
    pub arguments: usize,
    /// At least two parts, the longest first. Each request of the run is in exactly one part.
    pub parts: Vec<Vec<PlannedRequest>>,
}

/// The way to apply the next bytes of the stream.
#[derive(Debug, PartialEq, Eq)]
pub enum Plan {
    Parallel(ParallelRun),
    /// One thread must run the requests in this number of bytes. The number can exceed the length of the input, and the
    /// last request in these bytes can be incomplete.
    Serial(usize),
}

#[derive(Debug, Default)]
pub struct Planner {
    /// Number of attempts that have found no run, since the last run or the last use of [`SKIPPED_BYTES`].
    misses: u32,
}

impl Planner {
    /// Returns the plan for the start of `input`, which begins with a request. `classify` returns the kind of a
    /// request. For a write, it also appends the slots of its keys.
    pub fn plan(
        &mut self,
        input: &[u8],
        state: StreamState,
        threads: usize,
        classify: impl FnMut(&[&[u8]], &mut KeySlots) -> RequestKind,
    ) -> Plan {
        let mut reader = UnitReader::new(&input[..input.len().min(RUN_BYTES_MAX)], state, classify);
        let mut run = RunBuilder::default();
        while !run.is_full() && reader.read_unit() == Some(UnitKind::Parallel) {
            run.add(&reader.unit);
        }
        if let Some(run) = run.finish(threads * PARTS_PER_THREAD) {
            self.misses = 0;
            return Plan::Parallel(run);
        }
        self.misses = (self.misses + 1) % MISSES_MAX;
        Plan::Serial(match reader.unit.end {
            _ if self.misses == 0 => SKIPPED_BYTES,
            // The first unit is invalid, incomplete or too long.
            0 => input.len(),
            end => end,
        })
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum UnitKind {
    /// The unit can be in a run.
    Parallel,
    Other,
}

#[derive(Default)]
struct Unit {
    requests: Vec<PlannedRequest>,
    /// The slot of each key.
    slots: KeySlots,
    writes: usize,
    arguments: usize,
    /// Position after the last complete unit.
    end: usize,
    /// The database that is selected after the unit.
    database: u16,
}

struct UnitReader<'i, C> {
    input: &'i [u8],
    classify: C,
    is_in_transaction: bool,
    arguments: Vec<&'i [u8]>,
    /// The last unit that was read.
    unit: Unit,
}

impl<'i, C: FnMut(&[&[u8]], &mut KeySlots) -> RequestKind> UnitReader<'i, C> {
    fn new(input: &'i [u8], state: StreamState, classify: C) -> Self {
        let (is_in_transaction, database) = match state {
            StreamState::BetweenUnits { database } => (false, database),
            StreamState::InTransaction => (true, 0),
        };
        let unit = Unit { database, ..Unit::default() };
        UnitReader { input, classify, is_in_transaction, arguments: Vec::new(), unit }
    }

    /// Reads the next unit. Returns `None` if it is incomplete or invalid.
    #[inline]
    fn read_unit(&mut self) -> Option<UnitKind> {
        let unit = &mut self.unit;
        unit.requests.clear();
        unit.slots.clear();
        (unit.writes, unit.arguments) = (0, 0);
        let (mut at, database) = (unit.end, unit.database);
        let mut unit_kind = if self.is_in_transaction { UnitKind::Other } else { UnitKind::Parallel };
        loop {
            self.arguments.clear();
            let (length, kind) = match parse(&self.input[at..], LIMITS, &mut self.arguments) {
                Parsed::Complete { consumed } if !self.arguments.is_empty() => {
                    (consumed, (self.classify)(&self.arguments, &mut unit.slots))
                }
                Parsed::Complete { consumed } | Parsed::Inline { consumed, .. } => (consumed, RequestKind::Other),
                Parsed::Incomplete { .. } | Parsed::Malformed(_) => return None,
            };
            match kind {
                RequestKind::Write => unit.writes += 1,
                RequestKind::Select(number) => unit.database = number,
                RequestKind::Multi if !self.is_in_transaction => self.is_in_transaction = true,
                RequestKind::Exec if self.is_in_transaction => self.is_in_transaction = false,
                RequestKind::Multi | RequestKind::Exec | RequestKind::Other => unit_kind = UnitKind::Other,
            }
            unit.requests.push(PlannedRequest { bytes: at..at + length, database });
            unit.arguments += self.arguments.len();
            at += length;
            if !self.is_in_transaction {
                unit.end = at;
                return Some(unit_kind);
            }
        }
    }
}

/// Disjoint sets of slots.
#[derive(Default)]
struct SlotGroups {
    /// For each slot: its parent in the tree of its group. The root is its own parent. Empty before the first join.
    parents: Vec<u16>,
    /// For each root: the number of slots in its group.
    sizes: Vec<u16>,
    largest_size: u16,
}

impl SlotGroups {
    fn root(&self, mut slot: u16) -> u16 {
        while let Some(&parent) = self.parents.get(usize::from(slot))
            && parent != slot
        {
            slot = parent;
        }
        slot
    }

    fn join(&mut self, one: u16, other: u16) {
        let mut roots = [self.root(one), self.root(other)];
        if roots[0] == roots[1] {
            return;
        }
        if self.parents.is_empty() {
            (self.parents, self.sizes) = ((0..SLOT_COUNT as u16).collect(), vec![1; SLOT_COUNT]);
        }
        // The smaller group joins the larger one, so the trees stay flat.
        roots.sort_unstable_by_key(|root| self.sizes[usize::from(*root)]);
        let [smaller, larger] = roots.map(usize::from);
        self.parents[smaller] = roots[1];
        self.sizes[larger] += self.sizes[smaller];
        self.largest_size = self.largest_size.max(self.sizes[larger]);
    }
}

#[derive(Default)]
struct RunBuilder {
    /// Each request, with the first slot of its unit.
    requests: Vec<(u16, PlannedRequest)>,
    groups: SlotGroups,
    keys: usize,
    writes: usize,
    arguments: usize,
    bytes: usize,
    database: u16,
}

impl RunBuilder {
    fn is_full(&self) -> bool {
        self.groups.largest_size > GROUP_SLOTS_MAX
    }

    #[inline]
    fn add(&mut self, unit: &Unit) {
        // A unit without keys changes no data, so it can be in any part.
        let first_slot = unit.slots.first().map_or(0, |slot| slot.number());
        unit.slots.iter().skip(1).for_each(|slot| self.groups.join(first_slot, slot.number()));
        self.requests.extend(unit.requests.iter().map(|request| (first_slot, request.clone())));
        self.keys += unit.slots.len();
        self.writes += unit.writes;
        self.arguments += unit.arguments;
        (self.bytes, self.database) = (unit.end, unit.database);
    }

    /// Splits the requests into at most `part_count` parts. Returns `None` if the run is too short, or if one part has
    /// more than three quarters of the requests.
    fn finish(self, part_count: usize) -> Option<ParallelRun> {
        if self.keys < RUN_KEYS_MIN {
            return None;
        }
        let RunBuilder { requests, groups, writes, arguments, bytes, database, .. } = self;
        let request_count = requests.len();
        let mut parts: Vec<_> = (0..part_count).map(|_| Vec::with_capacity(2 * request_count / part_count)).collect();
        for (slot, request) in requests {
            parts[usize::from(groups.root(slot)) * part_count / SLOT_COUNT].push(request);
        }
        parts.retain(|part| !part.is_empty());
        parts.sort_by_key(|part| Reverse(part.len()));
        (parts[0].len() <= request_count * 3 / 4).then_some(ParallelRun { bytes, database, writes, arguments, parts })
    }
}

#[cfg(test)]
mod tests;
