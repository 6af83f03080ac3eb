//! Chooses the slots that a rebalance moves. It moves as little as it can, and each slot at most once.

use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Slots above this part of the share of a node are placed first. The smaller ones keep their order, and so their ranges.
const LARGE_PART: f64 = 0.01;

pub struct Shard {
    /// A shard with the weight 0 gives up all slots.
    pub weight: f64,
    /// Each slot with its size. The unit depends on the measure.
    pub slots: Vec<(u16, u64)>,
}

impl Shard {
    pub fn size(&self) -> u64 {
        self.slots.iter().map(|(_, size)| size).sum()
    }

    fn largest_slot(&self) -> Option<(u16, u64)> {
        self.slots.iter().copied().max_by_key(|(_, size)| *size)
    }
}

#[derive(Debug, Default)]
pub struct Plan {
    /// The slots for each source and target. Shards are named by their indexes.
    pub moves: BTreeMap<(usize, usize), Vec<u16>>,
    /// The size of each shard after the moves.
    pub sizes: Vec<u64>,
    /// The slots that are larger than the share of their shard, each with its size.
    pub oversized: Vec<(u16, u64)>,
}

struct Planner {
    shares: Vec<f64>,
    plan: Plan,
}

/// Returns the plan. It is empty if each shard is within `tolerance`, a part of its share. The weights must not all be 0.
pub fn make(shards: &[Shard], tolerance: f64) -> Plan {
    let (shares, oversized) = shares(shards);
    let sizes = shards.iter().map(Shard::size).collect();
    let mut planner = Planner { shares, plan: Plan { moves: BTreeMap::new(), sizes, oversized } };
    let is_balanced = |planner: &Planner, at: usize| planner.excess(at).abs() <= planner.shares[at] * tolerance;
    let must_drain = shards.iter().any(|shard| shard.weight == 0.0 && !shard.slots.is_empty());
    if !must_drain && (0..shards.len()).all(|at| is_balanced(&planner, at)) {
        return planner.plan;
    }
    let left: Vec<_> = (0..shards.len()).map(|source| planner.move_fitting_slots(source, shards)).collect();
    for (source, mut slots) in left.into_iter().enumerate() {
        let is_drained = shards[source].weight == 0.0;
        slots.sort_by_key(|(slot, size)| (if is_drained { u64::MAX - size } else { *size }, *slot));
        for (slot, size) in slots {
            let target = planner.emptiest(shards);
            let is_needed = !is_balanced(&planner, source) || !is_balanced(&planner, target);
            let is_better = size > 0 && (size as f64) < planner.excess(source) - planner.excess(target) - 0.5;
            if is_drained || is_needed && is_better && planner.excess(source) > 0.0 {
                planner.add(source, target, slot, size);
            }
        }
    }
    planner.plan.moves.values_mut().for_each(|slots| slots.sort_unstable());
    planner.plan
}

/// Returns the size that each shard should have, and the slots that are larger than this. A shard with such a slot keeps
/// only that slot, and the others share the rest.
fn shares(shards: &[Shard]) -> (Vec<f64>, Vec<(u16, u64)>) {
    let mut kept: BTreeMap<usize, (u16, u64)> = BTreeMap::new();
    loop {
        let size = shards.iter().map(Shard::size).sum::<u64>() - kept.values().map(|(_, size)| size).sum::<u64>();
        let others = || (0..shards.len()).filter(|at| shards[*at].weight > 0.0 && !kept.contains_key(at));
        let weight: f64 = others().map(|at| shards[at].weight).sum();
        let share =
            |at: usize| kept.get(&at).map_or(size as f64 * shards[at].weight / weight, |(_, size)| *size as f64);
        let oversized =
            |at: usize| Some((at, shards[at].largest_slot().filter(|(_, size)| *size as f64 > share(at).max(1.0))?));
        match others().find_map(oversized).filter(|_| others().count() > 1) {
            Some((at, slot)) => kept.insert(at, slot),
            None => return ((0..shards.len()).map(share).collect(), kept.into_values().collect()),
        };
    }
}

impl Planner {
    fn excess(&self, shard: usize) -> f64 {
        self.plan.sizes[shard] as f64 - self.shares[shard]
    }

    fn emptiest(&self, shards: &[Shard]) -> usize {
        let targets = (0..shards.len()).filter(|at| shards[*at].weight > 0.0);
        targets.min_by(|one, other| self.excess(*one).total_cmp(&self.excess(*other))).expect("a shard with a weight")
    }

    fn add(&mut self, source: usize, target: usize, slot: u16, size: u64) {
        self.plan.moves.entry((source, target)).or_default().push(slot);
        self.plan.sizes[source] -= size;
        self.plan.sizes[target] += size;
    }

    /// Moves the slots that bring neither the source below its share, nor a target above it. Returns the other slots.
    fn move_fitting_slots(&mut self, source: usize, shards: &[Shard]) -> Vec<(u16, u64)> {
        let large_size = self.shares.iter().copied().fold(0.0, f64::max) * LARGE_PART;
        let (mut slots, mut target) = (shards[source].slots.clone(), self.emptiest(shards));
        slots.sort_by_key(|(slot, size)| Reverse((if *size as f64 > large_size { *size } else { 0 }, *slot)));
        slots.retain(|&(slot, size)| {
            if size as f64 > -self.excess(target) {
                target = self.emptiest(shards);
            }
            let fits = size as f64 <= self.excess(source).min(-self.excess(target));
            let is_moved = fits && (size > 0 || shards[source].weight == 0.0);
            if is_moved {
                self.add(source, target, slot, size);
            }
            !is_moved
        });
        slots
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Rng;

    /// Divides the slots evenly among the first `owners` shards.
    fn shards(weights: &[f64], owners: usize, mut size_of: impl FnMut(u16) -> u64) -> Vec<Shard> {
        let mut slots = |at: usize| {
            (0..16_384)
                .filter(|slot| usize::from(*slot) * owners / 16_384 == at)
                .map(|slot| (slot, size_of(slot)))
                .collect()
        };
        weights.iter().enumerate().map(|(at, weight)| Shard { weight: *weight, slots: slots(at) }).collect()
    }

    fn moved_count(plan: &Plan) -> usize {
        plan.moves.values().map(Vec::len).sum()
    }

    #[test]
    fn a_new_shard_gets_one_range_from_each_other_shard() {
        let plan = make(&shards(&[1.0; 4], 3, |_| 1), 0.02);
        assert_eq!((moved_count(&plan), &plan.sizes[..]), (4096, &[4096; 4][..]));
        assert!(plan.moves.values().all(|slots| usize::from(slots[slots.len() - 1] - slots[0]) == slots.len() - 1));
        assert!(make(&shards(&[1.0; 3], 3, |_| 1), 0.0).moves.is_empty());
        assert_eq!(make(&shards(&[3.0, 1.0], 2, |_| 1), 0.02).sizes, [12_288, 4096]);
    }

    #[test]
    fn a_shard_without_weight_gives_up_its_empty_slots_too() {
        for size_of in [|_| 1, |_| 0, |slot| u64::from(slot % 7 == 0)] {
            let plan = make(&shards(&[1.0, 1.0, 1.0, 0.0], 4, size_of), 0.02);
            assert!(plan.moves.keys().all(|(source, target)| *source == 3 && *target < 3));
            assert_eq!(moved_count(&plan), 4096);
        }
    }

    #[test]
    fn skewed_sizes_are_balanced() {
        for seed in 0..20 {
            let mut rng = Rng::from_seed(seed);
            let shards = shards(&[1.0; 5], 4, |slot| 1_000_000 / (10 + u64::from(slot)) + rng.below(100).pow(2) / 100);
            let (plan, share) = (make(&shards, 0.02), shards.iter().map(Shard::size).sum::<u64>() / 5);
            assert!(plan.sizes.iter().all(|size| size.abs_diff(share) < share / 50), "{:?}", plan.sizes);
            assert!(plan.moves.keys().all(|(source, _)| *source == 0) && plan.oversized.is_empty());
        }
    }

    #[test]
    fn a_slot_that_is_too_large_stays_alone() {
        let plan = make(&shards(&[1.0; 3], 3, |slot| if slot == 7 { 100_000 } else { 1 }), 0.02);
        assert_eq!((plan.oversized, plan.sizes[0]), (vec![(7, 100_000)], 100_001));
        assert!(plan.sizes[1].abs_diff(plan.sizes[2]) <= 1);
    }
}
