//! Extents: manages the free space of the tablespace and chooses the sizes of new extents.
//!
//! The unit is 4,096 bytes. The free space is not stored on the disk: everything that belongs to no extent in the
//! manifest is free. The free ranges are computed when the tablespace is opened. Only the writer of the tablespace uses
//! them, so they need no lock.
//!
//! Invariants:
//! - The free ranges of a file do not overlap or touch. Neighbours are joined.
//! - The header unit of a file is never free.
//! - Unpunched ranges are free ranges that may still use disk space. If they are long enough, or if the disk has little
//!   space, the caller punches holes there.

use std::collections::{BTreeMap, BTreeSet};

pub const UNIT_BYTES: u64 = 4096;
/// Longest extent: 64 MiB.
pub const EXTENT_UNITS_MAX: u32 = 16_384;
/// Longest file of the tablespace: 4 GiB.
pub const FILE_UNITS_MAX: u32 = 1 << 20;
/// Length of the file header, in units.
pub const HEADER_UNITS: u32 = 1;
/// Minimum length of a free range for hole punching. A shorter range keeps its disk space until it merges with free
/// neighbours. The minimum does not apply if the disk is nearly full.
pub const PUNCH_UNITS_MIN: u32 = 16;
/// Number of size classes. The class of a free range is the logarithm of its length to base 2, rounded down.
const SIZE_CLASSES: usize = 21;

const _: () = assert!(EXTENT_UNITS_MAX.is_power_of_two() && EXTENT_UNITS_MAX < FILE_UNITS_MAX - HEADER_UNITS);
const _: () = assert!(FILE_UNITS_MAX < 1 << SIZE_CLASSES, "every length has a class");

/// A part of a tablespace file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Extent {
    pub file: u32,
    pub start_units: u32,
    pub units: u32,
}

impl Extent {
    pub fn offset_bytes(self) -> u64 {
        u64::from(self.start_units) * UNIT_BYTES
    }

    pub fn bytes(self) -> u64 {
        u64::from(self.units) * UNIT_BYTES
    }

    pub fn end_units(self) -> u32 {
        self.start_units + self.units
    }
}

/// Returns the lengths of the extents to add, so that a log can grow by `needed_bytes`. `capacity_units` is the current
/// capacity. Each new extent at least doubles the capacity, but is limited to `EXTENT_UNITS_MAX`. So a log has few
/// extents, and at most about half of its space is unused.
pub fn extents_for_growth(mut capacity_units: u64, needed_bytes: u64) -> impl Iterator<Item = u32> {
    let mut needed_units = needed_bytes.div_ceil(UNIT_BYTES);
    std::iter::from_fn(move || {
        if needed_units == 0 {
            return None;
        }
        let wanted = capacity_units.max(needed_units).min(u64::from(EXTENT_UNITS_MAX));
        let units = wanted.next_power_of_two();
        needed_units = needed_units.saturating_sub(units);
        capacity_units += units;
        Some(units as u32)
    })
}

/// Returns the lengths of the extents for a log of known length, longest first. They are powers of two. Less than one
/// unit stays unused.
pub fn extents_for_size(bytes: u64) -> impl Iterator<Item = u32> {
    let mut needed_units = bytes.div_ceil(UNIT_BYTES);
    std::iter::from_fn(move || {
        let units = match needed_units {
            0 => return None,
            _ => (1 << needed_units.ilog2()).min(u64::from(EXTENT_UNITS_MAX)),
        };
        needed_units -= units;
        Some(units as u32)
    })
}

/// Ranges of units in all files. Neighbours are joined.
#[derive(Default)]
struct UnitRanges {
    /// Length of each range, by file and start.
    starts: BTreeMap<(u32, u32), u32>,
}

impl UnitRanges {
    /// Adds a range and joins it with its neighbours. Calls `absorbed` for each neighbour that was joined. Returns the
    /// joined range.
    fn insert(&mut self, extent: Extent, mut absorbed: impl FnMut(Extent)) -> Extent {
        let mut joined = extent;
        if let Some((&(file, start), &units)) = self.starts.range(..(extent.file, extent.start_units)).next_back()
            && file == extent.file
            && start + units >= extent.start_units
        {
            debug_assert_eq!(start + units, extent.start_units, "an extent was released twice");
            absorbed(Extent { file, start_units: start, units });
            joined = Extent { file, start_units: start, units: units + extent.units };
        }
        if let Some(&units) = self.starts.get(&(extent.file, extent.end_units())) {
            absorbed(Extent { file: extent.file, start_units: extent.end_units(), units });
            self.starts.remove(&(extent.file, extent.end_units()));
            joined.units += units;
        }
        self.starts.insert((joined.file, joined.start_units), joined.units);
        joined
    }

    /// Removes all parts of the ranges that lie in `extent`.
    fn remove(&mut self, extent: Extent) {
        let Extent { file, start_units: from, .. } = extent;
        let to = extent.end_units();
        if let Some((&(before, start), units)) = self.starts.range_mut(..(file, from)).next_back()
            && before == file
            && start + *units > from
        {
            let behind = start + *units - from;
            *units = from - start;
            self.starts.insert((file, from), behind);
        }
        while let Some((&(_, start), &units)) = self.starts.range((file, from)..(file, to)).next() {
            self.starts.remove(&(file, start));
            if start + units > to {
                self.starts.insert((file, to), start + units - to);
            }
        }
    }
}

/// The free space of the tablespace.
pub struct FreeSpace {
    file_units_max: u32,
    free: UnitRanges,
    /// For each size class, the file and the start of each free range.
    size_classes: [BTreeSet<(u32, u32)>; SIZE_CLASSES],
    unpunched: UnitRanges,
}

impl FreeSpace {
    /// Creates the free space of a tablespace without files. Each file will have at most `file_units` units, including
    /// its header.
    pub fn new(file_units: u32) -> FreeSpace {
        assert!(file_units > EXTENT_UNITS_MAX.min(64) && file_units <= FILE_UNITS_MAX, "{file_units}");
        FreeSpace {
            file_units_max: file_units,
            free: UnitRanges::default(),
            size_classes: Default::default(),
            unpunched: UnitRanges::default(),
        }
    }

    /// Adds a file. All of it except the header is free. Its first `written_units` may use disk space.
    pub fn add_file(&mut self, file: u32, written_units: u32) {
        let whole =
            Extent { file, start_units: HEADER_UNITS, units: self.file_units_max.max(written_units) - HEADER_UNITS };
        self.insert_free(whole);
        if written_units > HEADER_UNITS {
            self.unpunched.insert(Extent { units: written_units - HEADER_UNITS, ..whole }, drop);
        }
    }

    /// Removes an extent of the manifest from the free space. Called when the tablespace is opened.
    pub fn mark_used(&mut self, extent: Extent) {
        let key = self.free.starts.range(..=(extent.file, extent.start_units)).next_back();
        let (&(file, start), &units) = key.expect("an extent in bounds that overlaps no other");
        debug_assert!(file == extent.file && start + units >= extent.end_units());
        self.remove_part(Extent { file, start_units: start, units }, extent);
    }

    /// Allocates `units` units, which must be a power of two, at the lowest position with enough free space. Returns
    /// `None` if a new file is necessary.
    pub fn allocate(&mut self, units: u32) -> Option<Extent> {
        debug_assert!(units.is_power_of_two());
        let class = units.ilog2() as usize;
        // All ranges in this class and above are long enough, because `units` is a power of two.
        let lowest = self.size_classes[class..].iter().filter_map(|starts| starts.first()).min().copied()?;
        let whole = Extent { file: lowest.0, start_units: lowest.1, units: self.free.starts[&lowest] };
        let extent = Extent { units, ..whole };
        self.remove_part(whole, extent);
        Some(extent)
    }

    /// Makes an extent free again. The extent uses disk space until the caller punches a hole there.
    pub fn release(&mut self, extent: Extent) {
        self.insert_free(extent);
        self.unpunched.insert(extent, drop);
    }

    /// Takes free ranges that may still use disk space. The caller must punch holes in them before it allocates again.
    ///
    /// Skips the ranges within the first `kept_units` units of such space, and ranges shorter than `PUNCH_UNITS_MIN`.
    /// If `kept_units` is 0, takes all ranges, because the disk may be full.
    pub fn take_unpunched(&mut self, kept_units: u64) -> Vec<Extent> {
        let (mut taken, mut seen_units) = (Vec::new(), 0);
        let least_units = if kept_units == 0 { 1 } else { PUNCH_UNITS_MIN };
        self.unpunched.starts.retain(|&(file, start_units), &mut units| {
            seen_units += u64::from(units);
            let is_taken = units >= least_units && seen_units > kept_units;
            if is_taken {
                taken.push(Extent { file, start_units, units });
            }
            !is_taken
        });
        taken
    }

    /// Marks a range as unpunched again. Called if punching a hole there has failed.
    pub fn return_unpunched(&mut self, extent: Extent) {
        self.unpunched.insert(extent, drop);
    }

    /// Removes `part` from the free range `whole`.
    fn remove_part(&mut self, whole: Extent, part: Extent) {
        self.free.starts.remove(&(whole.file, whole.start_units));
        self.size_classes[size_class(whole)].remove(&(whole.file, whole.start_units));
        let before = Extent { units: part.start_units - whole.start_units, ..whole };
        let behind =
            Extent { file: whole.file, start_units: part.end_units(), units: whole.end_units() - part.end_units() };
        for rest in [before, behind] {
            if rest.units > 0 {
                self.free.starts.insert((rest.file, rest.start_units), rest.units);
                self.size_classes[size_class(rest)].insert((rest.file, rest.start_units));
            }
        }
        self.unpunched.remove(part);
    }

    fn insert_free(&mut self, extent: Extent) {
        let FreeSpace { free, size_classes: classes, .. } = self;
        let joined = free.insert(extent, |absorbed| {
            classes[size_class(absorbed)].remove(&(absorbed.file, absorbed.start_units));
        });
        classes[size_class(joined)].insert((joined.file, joined.start_units));
    }
}

fn size_class(extent: Extent) -> usize {
    extent.units.ilog2() as usize
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_base::random::Rng;

    #[test]
    fn each_extent_doubles_the_log() {
        let grown: Vec<u32> = (0..6)
            .scan(0u64, |capacity, _| {
                let next: Vec<u32> = extents_for_growth(*capacity, 1).collect();
                *capacity += u64::from(next[0]);
                Some(next[0])
            })
            .collect();
        assert_eq!(grown, [1, 1, 2, 4, 8, 16]);
        assert_eq!(extents_for_growth(0, 9000).collect::<Vec<_>>(), [4]);
        assert_eq!(extents_for_growth(1 << 30, 1).collect::<Vec<_>>(), [EXTENT_UNITS_MAX]);
        assert_eq!(extents_for_growth(0, 130 << 20).collect::<Vec<_>>(), [EXTENT_UNITS_MAX; 3]);
        assert_eq!(extents_for_growth(7, 0).count(), 0);
    }

    #[test]
    fn a_log_of_known_length_wastes_less_than_a_unit() {
        assert_eq!(extents_for_size(0).count(), 0);
        assert_eq!(extents_for_size(1).collect::<Vec<_>>(), [1]);
        assert_eq!(extents_for_size(7 * UNIT_BYTES).collect::<Vec<_>>(), [4, 2, 1]);
        let long = (129 << 20) + 1;
        let units: Vec<u32> = extents_for_size(long).collect();
        assert_eq!(units[..2], [EXTENT_UNITS_MAX; 2]);
        assert_eq!(units.iter().map(|units| u64::from(*units)).sum::<u64>(), long.div_ceil(UNIT_BYTES));
    }

    #[test]
    fn allocation_uses_the_lowest_free_range() {
        let mut space = FreeSpace::new(100);
        assert_eq!(space.allocate(1), None);
        space.add_file(0, 0);
        let first: Vec<Extent> = (0..4).map(|_| space.allocate(1).unwrap()).collect();
        assert_eq!(first.iter().map(|extent| extent.start_units).collect::<Vec<_>>(), [1, 2, 3, 4]);
        assert_eq!(space.allocate(64).unwrap().start_units, 5);
        assert_eq!(space.allocate(64), None);
        space.release(first[1]);
        space.release(first[2]);
        assert_eq!(space.allocate(2).unwrap().start_units, 2);
        space.add_file(1, 0);
        assert_eq!(space.allocate(64), Some(Extent { file: 1, start_units: 1, units: 64 }));
    }

    /// Compares with a model that marks every unit.
    #[test]
    fn no_unit_is_allocated_twice_or_lost() {
        for seed in 0..30 {
            let mut rng = Rng::from_seed(seed);
            let mut space = FreeSpace::new(512);
            space.add_file(0, 0);
            space.add_file(1, 300);
            let mut used = vec![vec![false; 512]; 2];
            let mut held: Vec<Extent> = Vec::new();
            let mut punched = 0u64;
            for _ in 0..2000 {
                if rng.below(2) == 0 {
                    if let Some(extent) = space.allocate(1 << rng.below(6)) {
                        for unit in extent.start_units..extent.end_units() {
                            let taken = &mut used[extent.file as usize][unit as usize];
                            assert!(unit >= HEADER_UNITS && !*taken, "{extent:?}, seed {seed}");
                            *taken = true;
                        }
                        held.push(extent);
                    }
                } else if !held.is_empty() {
                    let extent = held.swap_remove(rng.below(held.len() as u64) as usize);
                    used[extent.file as usize][extent.start_units as usize..extent.end_units() as usize].fill(false);
                    space.release(extent);
                }
                if rng.below(20) == 0 {
                    for extent in space.take_unpunched(0) {
                        let range = extent.start_units as usize..extent.end_units() as usize;
                        assert!(!used[extent.file as usize][range].contains(&true), "{extent:?}, seed {seed}");
                        punched += 1;
                    }
                }
            }
            assert!(punched > 0);
            held.drain(..).for_each(|extent| space.release(extent));
            let whole: Vec<_> = space.free.starts.clone().into_iter().collect();
            assert_eq!(whole, [((0, 1), 511), ((1, 1), 511)], "seed {seed}");
            let classes = space.size_classes.iter().map(BTreeSet::len).sum::<usize>();
            assert_eq!(classes, 2);
        }
    }

    #[test]
    fn used_extents_are_not_free() {
        let mut space = FreeSpace::new(128);
        space.add_file(3, 128);
        space.mark_used(Extent { file: 3, start_units: 10, units: 4 });
        space.mark_used(Extent { file: 3, start_units: 1, units: 8 });
        assert_eq!(space.allocate(1).unwrap().start_units, 9);
        assert_eq!(space.allocate(1).unwrap().start_units, 14);
        assert_eq!(space.take_unpunched(1000), []);
        assert_eq!(space.take_unpunched(0), [Extent { file: 3, start_units: 15, units: 113 }]);
    }
}
