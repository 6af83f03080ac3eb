//! Finds the stored prefixes with which a key begins. The time does not depend on the number of stored prefixes.

/// A radix tree. It maps each prefix to the numbers of the indexes that have this prefix.
pub(super) struct PrefixTree {
    /// The first one is the root, whose label is empty.
    nodes: Vec<Node>,
}

#[derive(Default)]
struct Node {
    /// The bytes between the parent and this node.
    label: Vec<u8>,
    /// The first byte of the label of each child, and its place in [`PrefixTree::nodes`]. Sorted.
    children: Vec<(u8, usize)>,
    numbers: Vec<usize>,
}

impl Default for PrefixTree {
    fn default() -> PrefixTree {
        PrefixTree { nodes: vec![Node::default()] }
    }
}

impl PrefixTree {
    /// Adds a number for the keys with one of these prefixes. [`PrefixTree::find`] returns it once for such a key.
    pub fn insert(&mut self, prefixes: &[Vec<u8>], number: usize) {
        let mut prefixes: Vec<&[u8]> = prefixes.iter().map(Vec::as_slice).collect();
        prefixes.sort_unstable();
        prefixes.dedup_by(|longer, kept| longer.starts_with(kept));
        for prefix in prefixes {
            let at = self.make_node(prefix);
            self.nodes[at].numbers.push(number);
        }
    }

    fn make_node(&mut self, mut rest: &[u8]) -> usize {
        let mut at = 0;
        while let Some(first) = rest.first() {
            let new = self.nodes.len();
            at = match self.nodes[at].children.binary_search_by_key(first, |(byte, _)| *byte) {
                Ok(place) => self.nodes[at].children[place].1,
                Err(place) => {
                    self.nodes[at].children.insert(place, (*first, new));
                    self.nodes.push(Node { label: rest.to_vec(), ..Node::default() });
                    return new;
                }
            };
            let node = &mut self.nodes[at];
            let common = node.label.iter().zip(rest).take_while(|(own, other)| own == other).count();
            if common < node.label.len() {
                let label = node.label.split_off(common);
                let children = std::mem::replace(&mut node.children, vec![(label[0], new)]);
                let numbers = std::mem::take(&mut node.numbers);
                self.nodes.push(Node { label, children, numbers });
            }
            rest = &rest[common..];
        }
        at
    }

    /// Returns the numbers of all prefixes of a key.
    #[inline]
    pub fn find(&self, key: &[u8]) -> impl Iterator<Item = usize> {
        let path = std::iter::successors(Some((&self.nodes[0], key)), |(node, rest)| {
            let place = node.children.binary_search_by_key(rest.first()?, |(byte, _)| *byte).ok()?;
            let child = &self.nodes[node.children[place].1];
            // Most labels are so short that a call of `memcmp` takes longer.
            let (start, rest) = rest.split_at_checked(child.label.len())?;
            start.iter().eq(&child.label).then_some((child, rest))
        });
        path.flat_map(|(node, _)| node.numbers.iter().copied())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Rng;

    #[test]
    fn a_key_gets_each_number_with_a_prefix_of_it_once() {
        for seed in 0..50 {
            let mut rng = Rng::from_seed(seed);
            let mut text = |min: u64| (0..min + rng.below(6)).map(|_| b'a' + rng.below(3) as u8).collect::<Vec<u8>>();
            let lists: Vec<Vec<_>> = (0..30).map(|number| (0..=number % 3).map(|_| text(seed % 3)).collect()).collect();
            let mut tree = PrefixTree::default();
            lists.iter().enumerate().for_each(|(number, prefixes)| tree.insert(prefixes, number));
            for key in (0..200).map(|_| text(0)) {
                let mut found: Vec<usize> = tree.find(&key).collect();
                found.sort_unstable();
                let has_prefix = |number: &usize| lists[*number].iter().any(|prefix| key.starts_with(prefix));
                assert_eq!(found, (0..lists.len()).filter(has_prefix).collect::<Vec<_>>(), "seed {seed}");
            }
        }
    }
}
