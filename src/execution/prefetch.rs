//! Prefetches the data of requests into the CPU cache before the requests run: the slots, then the buckets, then the
//! entries, then the elements of large collections. Each step is done for all requests before the next step, so that
//! the cache misses overlap.
//!
//! Prefetching never changes a result. It skips slots that another thread has locked.
//!
//! A prefetch needs no lock. But reading the address of an entry needs it, because another thread can free the bucket.
//! A lock instruction waits for earlier prefetches. So a step reads all addresses, and then prefetches them.

use smallvec::SmallVec;

use super::keys::KeyPositions;
use super::registry::Command;
use super::spec::{BY_RANK, CommandGroup, RUNS_SCRIPT, TOUCHES_HEAD, TOUCHES_TAIL, WRITE};
use crate::engine::command_keyspace::KeyLocation;
use crate::store::collection::{PrefetchHint, PrefetchTarget};
use crate::store::{DbIndex, Keyspace, PrefetchRange, SearchStep, SlotData};

/// Maximum number of prefetch steps to reach an element inside a large collection.
const COLLECTION_STEPS_MAX: u32 = 4;
/// Number of entries that are prefetched at once.
const KEYS_PER_STEP: usize = u32::BITS as usize;
/// Index of the first key in a call of a script.
const SCRIPT_FIRST_KEY: usize = 3;

/// A key to prefetch, and what the command needs from its collection.
struct PrefetchKey<'b> {
    db: DbIndex,
    location: KeyLocation,
    hint: PrefetchHint<'b>,
    /// True if more steps are needed to reach the element.
    has_next_step: bool,
}

/// The keys that are prefetched together.
pub struct Prefetcher<'b> {
    keyspace: &'b Keyspace,
    keys: SmallVec<[PrefetchKey<'b>; KEYS_PER_STEP]>,
    has_collections: bool,
    has_other_dbs: bool,
}

impl<'b> Prefetcher<'b> {
    pub fn new(keyspace: &'b Keyspace) -> Prefetcher<'b> {
        Prefetcher { keyspace, keys: SmallVec::new(), has_collections: false, has_other_dbs: false }
    }

    /// Adds the first key of a call and prefetches its slot. Returns the location of the key if the command has exactly
    /// one key.
    #[inline(always)]
    pub fn add_call(&mut self, db: DbIndex, command: &Command, args: &'b [&'b [u8]]) -> Option<KeyLocation> {
        match command.key_positions {
            KeyPositions::One(at) => {
                let at = usize::from(at);
                let location = self.add_key(db, args.get(at)?);
                if is_collection_command(command)
                    && let Some(prefetch_key) = self.keys.last_mut()
                {
                    prefetch_key.hint = PrefetchHint::new(&args[at + 1..], prefetch_target(command));
                    prefetch_key.has_next_step = true;
                    self.has_collections = true;
                }
                Some(location)
            }
            KeyPositions::Variable if command.has(RUNS_SCRIPT) => {
                if let Some(key) = args.get(SCRIPT_FIRST_KEY) {
                    self.add_key(db, key);
                }
                None
            }
            _ => None,
        }
    }

    #[inline(always)]
    pub fn add_key(&mut self, db: DbIndex, key: &[u8]) -> KeyLocation {
        let location = KeyLocation::new(self.keyspace, db, key);
        self.add_location(db, location);
        location
    }

    #[inline(always)]
    pub fn add_location(&mut self, db: DbIndex, location: KeyLocation) {
        self.keyspace.slot(location.slot).prefetch();
        self.has_other_dbs |= db != 0;
        self.keys.push(PrefetchKey { db, location, hint: PrefetchHint::NONE, has_next_step: false });
    }

    /// Lets the prefetch follow all keys so far into their collections.
    pub fn add_collections(&mut self) {
        self.keys.iter_mut().for_each(|key| key.has_next_step = true);
        self.has_collections = true;
    }

    /// Prefetches the buckets, the entries and the elements of collections.
    #[inline]
    pub fn prefetch_entries(&mut self) {
        if self.has_other_dbs {
            self.prefetch_ranges(|slot, _| [slot.extra_range()]);
            self.prefetch_ranges(|slot, _| slot.other_db_ranges());
            self.prefetch_ranges(|slot, key| [slot.home_range(key.db, key.location.hash)]);
        } else {
            for key in &self.keys {
                self.keyspace.slot(key.location.slot).prefetch_home_bucket(key.location.hash);
            }
        }
        for keys in self.keys.chunks(KEYS_PER_STEP) {
            let mut steps = [SearchStep::End; KEYS_PER_STEP];
            steps.iter_mut().zip(keys).for_each(|(step, key)| *step = self.search_step(key, 0));
            let mut displaced = 0u32;
            for (index, step) in steps[..keys.len()].iter().enumerate() {
                if let SearchStep::Entry(address) | SearchStep::Bucket(address) = step {
                    address.prefetch();
                }
                displaced |= u32::from(matches!(step, SearchStep::Bucket(_))) << index;
            }
            // A few keys are not in their home bucket.
            while displaced != 0 {
                if let SearchStep::Entry(address) = self.search_step(&keys[displaced.trailing_zeros() as usize], 1) {
                    address.prefetch();
                }
                displaced &= displaced - 1;
            }
        }
        if self.has_collections {
            self.prefetch_items();
        }
    }

    /// Runs one step: prefetches the memory that `ranges_of` returns for each key.
    #[inline(never)]
    fn prefetch_ranges<const N: usize>(&self, ranges_of: impl Fn(&SlotData, &PrefetchKey<'_>) -> [PrefetchRange; N]) {
        let read =
            |key: &PrefetchKey<'_>| self.keyspace.slot(key.location.slot).try_lock().map(|slot| ranges_of(&slot, key));
        for keys in self.keys.chunks(KEYS_PER_STEP) {
            let ranges: SmallVec<[_; KEYS_PER_STEP]> = keys.iter().filter_map(read).collect();
            ranges.iter().flatten().for_each(|range| range.prefetch());
        }
    }

    #[inline(always)]
    fn search_step(&self, key: &PrefetchKey<'_>, distance: usize) -> SearchStep {
        let slot = self.keyspace.slot(key.location.slot).try_lock();
        slot.map_or(SearchStep::End, |slot| slot.db_or_empty(key.db).search_step(key.location.hash, distance))
    }

    fn prefetch_items(&mut self) {
        for step in 0..=COLLECTION_STEPS_MAX {
            let mut is_unfinished = false;
            // Consecutive requests for the same collection share one lock.
            for group in self.keys.chunk_by_mut(|one, next| one.location == next.location) {
                if !group.iter().any(|key| key.has_next_step) {
                    continue;
                }
                let slot = self.keyspace.slot(group[0].location.slot).try_lock();
                let entry =
                    slot.as_ref().and_then(|slot| slot.db_or_empty(group[0].db).probable_entry(group[0].location.hash));
                let entry = entry.filter(|entry| !entry.is_string());
                for target in group.iter_mut().filter(|target| target.has_next_step) {
                    target.has_next_step = entry.is_some_and(|entry| match step.checked_sub(1) {
                        None => {
                            entry.prefetch_collection();
                            entry.is_large()
                        }
                        Some(step) => entry.prefetch_step(&mut target.hint, step),
                    });
                    is_unfinished |= target.has_next_step;
                }
            }
            if !is_unfinished {
                return;
            }
        }
    }
}

/// Returns what the arguments after the key refer to.
#[inline]
fn prefetch_target(command: &Command) -> PrefetchTarget {
    if command.has(TOUCHES_HEAD) {
        PrefetchTarget::ListHead
    } else if command.has(TOUCHES_TAIL) {
        PrefetchTarget::ListTail
    } else if command.has(BY_RANK) {
        PrefetchTarget::FromRank
    } else if command.has(WRITE) {
        PrefetchTarget::ItemsAndRanks
    } else {
        PrefetchTarget::Items
    }
}

/// Returns true if the key of the command may be a large collection.
#[inline]
fn is_collection_command(command: &Command) -> bool {
    matches!(
        command.spec.group,
        CommandGroup::Hash
            | CommandGroup::List
            | CommandGroup::Set
            | CommandGroup::SortedSet
            | CommandGroup::Stream
            | CommandGroup::Array
            | CommandGroup::Json
            | CommandGroup::Sketch
            | CommandGroup::TimeSeries
    )
}
