//! Removes a node, and links its neighbors to each other.

use super::{Action, Edit, Graph, NodeList};
use crate::kernels::prefetch;
use crate::rank::Ranked;

/// Number of neighbors that one repair compares. A `u64` has one bit for each neighbor.
const GROUP_NODES: usize = u64::BITS as usize;

impl<T: Clone + Default> Graph<T> {
    /// Like [`Graph::swap_remove`]. Then adds links that replace those of the node, and adds them to `edits`.
    pub fn remove(&mut self, node: u32, edits: &mut Vec<Edit>) -> T {
        let last = self.len() as u32 - 1;
        let neighbors_in =
            |layer| self.links(node, layer).map(|other| if other == last { node } else { other }).collect();
        let layers: Vec<NodeList> = (0..=self.level(node)).map(neighbors_in).collect();
        let payload = self.swap_remove(node);
        for (neighbors, layer) in layers.iter().zip(0..) {
            // Two groups have one node in common.
            for start in (0..neighbors.len()).step_by(GROUP_NODES - 1) {
                self.repair(&neighbors[start..neighbors.len().min(start + GROUP_NODES)], layer, edits);
            }
        }
        payload
    }

    /// Connects nodes that have each lost one link.
    fn repair(&mut self, nodes: &[u32], layer: u8, edits: &mut Vec<Edit>) {
        nodes.iter().for_each(|node| prefetch(self.table().code(*node)));
        let bit_of = |node| nodes.iter().position(|known| *known == node).map_or(0, |at| 1 << at);
        let mut linked: Vec<u64> = nodes.iter().map(|node| self.links(*node, layer).map(bit_of).sum()).collect();
        let (mut parts, mut pairs) = ((0..nodes.len()).map(|at| 1 << at).collect::<Vec<u64>>(), Vec::new());
        for (one, other) in (0..nodes.len()).flat_map(|one| (0..one).map(move |other| (one, other))) {
            if linked[one] >> other & 1 == 1 {
                join(&mut parts, one, other);
            } else {
                pairs.push(Ranked::new(self.distance(nodes[one], nodes[other]), (one * GROUP_NODES + other) as u32));
            }
        }
        pairs.sort_unstable();
        let pairs = pairs.iter().map(|pair| (pair.node() as usize / GROUP_NODES, pair.node() as usize % GROUP_NODES));
        // First, short links connect all parts. Then the nodes without a new link get one, unless it has a detour.
        let mut served = 0_u64;
        for joins_parts in [true, false] {
            for (one, other) in pairs.clone() {
                let both = 1 << one | 1 << other;
                let is_useful = match joins_parts {
                    true => parts[one] != parts[other],
                    false => served & both == 0 && linked[one] & linked[other] == 0,
                };
                if is_useful && self.edit(Action::Link, layer, [nodes[one], nodes[other]], edits) {
                    join(&mut parts, one, other);
                    linked[one] |= 1 << other;
                    linked[other] |= 1 << one;
                    served |= both;
                }
            }
        }
    }
}

/// For each node, `parts` has the set of the nodes that it is connected to. Unites the sets of two nodes.
fn join(parts: &mut [u64], one: usize, other: usize) {
    let united = parts[one] | parts[other];
    if united != parts[one] {
        parts.iter_mut().filter(|part| **part & united != 0).for_each(|part| *part = united);
    }
}
