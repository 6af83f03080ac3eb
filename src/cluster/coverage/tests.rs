//! Simulates queries while slots move, answers get lost, and the coordinator has old layouts.

use super::*;
use crate::base::random::Rng;

const NODE_COUNT: usize = 4;

/// The steps of a move, in their order.
#[derive(Clone, Copy, PartialEq)]
enum Move {
    None,
    Importing(usize),
    Migrating(usize),
    /// The target owns the slot, but the source does not know that yet.
    TargetOwns(usize),
    /// An atomic move holds the slot.
    Held(usize),
}

struct Slot {
    id: SlotId,
    owner: usize,
    step: Move,
    /// For each key, the nodes that have it. MIGRATE copies a key before it removes it.
    keys: BTreeMap<Vec<u8>, Vec<usize>>,
    earlier_targets: Vec<usize>,
}

struct World {
    rng: Rng,
    ids: Vec<NodeId>,
    slots: Vec<Slot>,
    /// The layouts that the coordinator has had.
    views: Vec<Layout>,
}

impl World {
    fn new(seed: u64) -> World {
        let mut rng = Rng::from_seed(seed);
        let slot = |tag: usize| {
            let keys: BTreeMap<_, _> = (0..4).map(|key| (format!("{{{tag}}}{key}").into_bytes(), vec![tag])).collect();
            let id = SlotId::of_key(keys.keys().next().unwrap());
            Slot { id, owner: tag, step: Move::None, keys, earlier_targets: Vec::new() }
        };
        let ids = (0..NODE_COUNT).map(|_| NodeId::random(&mut rng)).collect();
        World { rng, ids, slots: (0..3).map(slot).collect(), views: Vec::new() }
    }

    fn below(&mut self, bound: usize) -> usize {
        self.rng.below(bound as u64) as usize
    }

    fn layout(&self, node: usize) -> Layout {
        let (myself, empty) = (self.ids[node], SlotSet::default);
        let (shards, migrating) = Default::default();
        let mut layout = Layout { shards, myself, primary: myself, served: empty(), migrating, importing: empty() };
        for &Slot { id, owner, step, .. } in &self.slots {
            let owner = if step == Move::TargetOwns(node) { node } else { owner };
            layout.shards.entry(self.ids[owner]).or_default().insert(id);
            layout.served.extend((owner == node && !matches!(step, Move::Held(_))).then_some(id));
            match step {
                Move::Importing(target) | Move::Migrating(target) if target == node => _ = layout.importing.insert(id),
                Move::Migrating(target) | Move::TargetOwns(target) if owner == node && target != node => {
                    layout.migrating.insert(id, self.ids[target]);
                }
                _ => {}
            }
        }
        layout
    }

    /// Makes a few steps of moves.
    fn pass_time(&mut self) {
        for _ in 0..self.below(6) {
            let (at, other, is_atomic) = (self.below(self.slots.len()), self.below(NODE_COUNT), self.below(3) == 0);
            let slot = &mut self.slots[at];
            let owner = slot.owner;
            slot.step = match slot.step {
                Move::None if other == owner || slot.earlier_targets.contains(&other) => Move::None,
                Move::None => {
                    slot.earlier_targets.push(other);
                    if is_atomic { Move::Held(other) } else { Move::Importing(other) }
                }
                Move::Importing(target) => Move::Migrating(target),
                Move::Migrating(target) => match slot.keys.values_mut().find(|nodes| nodes.contains(&owner)) {
                    Some(nodes) => {
                        *nodes = if nodes.len() == 1 { vec![owner, target] } else { vec![target] };
                        slot.step
                    }
                    None => Move::TargetOwns(target),
                },
                Move::TargetOwns(target) | Move::Held(target) => {
                    slot.keys.values_mut().for_each(|nodes| *nodes = vec![target]);
                    slot.owner = target;
                    Move::None
                }
            };
        }
    }

    fn keys_on(&self, node: usize) -> impl Iterator<Item = &Vec<u8>> {
        self.slots
            .iter()
            .flat_map(|slot| &slot.keys)
            .filter(move |(_, nodes)| nodes.contains(&node))
            .map(|(key, _)| key)
    }

    /// Takes a snapshot, and answers later. Returns the keys that count.
    fn answer(&mut self, node: usize, asked: &Assignment) -> (Vec<Vec<u8>>, Remainder) {
        let layout = self.layout(node);
        let slots = layout.answerable(asked);
        let is_wanted = |key: &&Vec<u8>| slots.contains(SlotId::of_key(key)) && !asked.counted_keys.contains(*key);
        let keys: Vec<Vec<u8>> = self.keys_on(node).filter(is_wanted).cloned().collect();
        self.pass_time();
        let (mut remainder, split) = layout.remainder(&self.layout(node), asked);
        remainder.counted_keys = keys.iter().filter(|key| split.contains(SlotId::of_key(key))).cloned().collect();
        (keys, remainder)
    }
}

#[test]
fn each_key_counts_once_while_slots_move() {
    let mut split_count = 0;
    for seed in 0..400 {
        let mut world = World::new(seed);
        (0..world.below(8)).for_each(|_| world.pass_time());
        let (mut coverage, mut counted) = (Coverage::new(world.slots.iter().map(|slot| slot.id).collect()), Vec::new());
        for round in 0.. {
            assert!(round < 200, "seed {seed}: no progress");
            world.views.push(world.layout(0));
            let age = world.below(3).min(world.views.len() - 1);
            for (id, asked) in coverage.assignments(&world.views[world.views.len() - 1 - age]).unwrap() {
                world.pass_time();
                let node = world.ids.iter().position(|other| *other == id).unwrap();
                let (keys, remainder) = world.answer(node, &asked);
                if world.below(5) == 0 {
                    coverage.on_failure(&asked);
                    continue;
                }
                split_count += remainder.counted_keys.len();
                coverage.on_answer(&asked, remainder);
                counted.extend(keys);
            }
            if coverage.is_complete() {
                break;
            }
        }
        counted.sort();
        assert!(counted.iter().eq(world.slots.iter().flat_map(|slot| slot.keys.keys())), "seed {seed}");
    }
    assert!(split_count > 100, "{split_count}");
}
