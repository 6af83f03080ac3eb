//! Adds a node in two steps. Any thread makes a [`Plan`] in a view, which is most of the work. Then the owner of the
//! graph adds the links.

use smallvec::SmallVec;

use super::{Action, Edit, Graph, GraphView, LEVEL_MAX};
use crate::kernels::prefetch;
use crate::rank::Ranked;

type Neighbors = SmallVec<[Ranked; 32]>;

/// The level and the neighbors that were chosen for a new node.
pub(crate) struct Plan {
    pub level: u8,
    ef: usize,
    /// The chosen neighbors in each layer, from layer 0 on. Layers that the view lacked are missing.
    layers: Vec<Neighbors>,
}

impl<T: Clone + Default> GraphView<T> {
    /// Turns random bits into a level. Each layer has about 1/M of the nodes of the layer below it.
    pub fn level_for(&self, mut random: u64) -> u8 {
        let (m, mut level) = (self.m as u64, 0);
        while random.is_multiple_of(m) && level < LEVEL_MAX {
            (random, level) = (random / m, level + 1);
        }
        level
    }

    /// Chooses the neighbors of a new node among the `ef` nearest nodes. Leaves out the node `except`.
    pub fn plan(&self, code: &[u8], level: u8, ef: usize, except: Option<u32>) -> Plan {
        let mut plan = Plan { level, ef, layers: Vec::new() };
        if self.len() > 0 {
            let mut nearest = vec![self.descend(code, level)];
            for layer in (0..=level.min(self.top_level())).rev() {
                nearest = self.nearest_in_layer(code, &nearest, layer, ef.max(self.m));
                plan.layers.push(self.choose(nearest.iter().copied().filter(|node| Some(node.node()) != except)));
            }
            plan.layers.reverse();
        }
        plan
    }

    /// Chooses up to M candidates in different directions. The nearest candidate must come first.
    fn choose(&self, candidates: impl Iterator<Item = Ranked>) -> Neighbors {
        let (table, mut chosen) = (self.table(), Neighbors::new());
        for candidate in candidates {
            let code = table.code(candidate.node());
            // A search reaches the candidate through a chosen node that is nearer to it, or that is equal to it.
            let is_covered = chosen.iter().any(|other| {
                let other_code = table.code(other.node());
                table.codec.distance(code, other_code) < candidate.distance()
                    || (other.distance() == candidate.distance() && code == other_code)
            });
            chosen.extend((!is_covered).then_some(candidate));
            if chosen.len() == self.m {
                break;
            }
        }
        chosen
    }

    /// Returns the neighbor whose link a node needs least, and true if another neighbor also leads to it.
    fn least_needed_neighbor(&self, node: u32, layer: u8) -> (Ranked, bool) {
        for other in self.links(node, layer) {
            prefetch(self.table().code(other));
        }
        let mut neighbors: Neighbors =
            self.links(node, layer).map(|other| Ranked::new(self.distance(node, other), other)).collect();
        neighbors.sort_unstable();
        let has_detour = |at: &usize| {
            let (far, nearer) = (neighbors[*at], &neighbors[..*at]);
            let mut common =
                self.links(far.node(), layer).filter(|other| nearer.iter().any(|near| near.node() == *other));
            common.any(|other| self.distance(other, far.node()) <= far.distance())
        };
        match (0..neighbors.len()).rev().find(has_detour) {
            Some(at) => (neighbors[at], true),
            None => (*neighbors.last().expect("the list is full"), false),
        }
    }
}

impl<T: Clone + Default> Graph<T> {
    /// Adds a node with its links. The plan can be from an older view. Adds each changed link to `edits`.
    pub fn insert(&mut self, code: &[u8], payload: T, mut plan: Plan, edits: &mut Vec<Edit>) -> u32 {
        let table = self.table();
        for (neighbors, layer) in plan.layers.iter_mut().zip(0..) {
            // After a removal, a number can belong to another node.
            neighbors.retain(|other| {
                self.has_node(other.node(), layer)
                    && table.codec.distance(code, table.code(other.node())) == other.distance()
            });
        }
        if plan.layers.first().is_none_or(Neighbors::is_empty) {
            plan = self.plan(code, plan.level, plan.ef, None);
        }
        let node = self.push(code, payload, plan.level);
        for (neighbors, layer) in plan.layers.iter().zip(0..) {
            neighbors.iter().for_each(|other| self.connect(node, *other, layer, edits));
        }
        node
    }

    /// Links a new node to a neighbor, which may have to give up another link. All connected nodes stay connected.
    fn connect(&mut self, new: u32, neighbor: Ranked, layer: u8, edits: &mut Vec<Edit>) {
        let (room, other) = (self.cells(new, layer).len() - self.links(new, layer).count(), neighbor.node());
        if room == 0 || self.links(new, layer).any(|linked| linked == other) {
            return;
        }
        if !self.has_room(other, layer) {
            let (dropped, has_detour) = self.least_needed_neighbor(other, layer);
            // Without another path, the new node links to both ends of the removed link. No link may get longer.
            let is_first = self.links(new, layer).next().is_none();
            if !has_detour && !is_first && (room < 2 || dropped.distance() < neighbor.distance()) {
                return;
            }
            self.edit(Action::Unlink, layer, [other, dropped.node()], edits);
            if !has_detour {
                self.edit(Action::Link, layer, [new, dropped.node()], edits);
            }
        }
        self.edit(Action::Link, layer, [new, other], edits);
    }
}
