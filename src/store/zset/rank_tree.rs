//! A B+ tree that contains the elements of a large sorted set, sorted by score and then by member. Each inner node
//! stores the number of elements in each of its subtrees.
//!
//! So these operations need only one path from the root to a leaf: finding an element or its rank, finding the element
//! at a rank, and counting the elements before a bound. Every range, by rank, score or member, is converted to a range
//! of ranks, so a single iterator type is enough. A change moves the content of at most two nodes on each level, so it
//! takes little time in sets of any size.
//!
//! The tree owns its elements. An element that is removed is returned to the caller.

use std::ops::Range;

use smallvec::SmallVec;

use super::scored_member::{ScoredMember, ScoredMemberRef};
use super::tree_node::{InnerNode, LeafNode, RemoveTarget, TreeNode};
use crate::base::memory::size_class;
use crate::base::relocator::Relocator;

/// Number of elements that the iterator prefetches.
const PREFETCHED_ELEMENTS: usize = 8;

pub struct RankTree {
    root: TreeNode,
    len: u64,
    /// Allocated bytes of all elements.
    element_bytes: usize,
}

impl Default for RankTree {
    fn default() -> RankTree {
        RankTree { root: TreeNode::empty(), len: 0, element_bytes: 0 }
    }
}

impl RankTree {
    #[inline]
    pub fn len(&self) -> u64 {
        self.len
    }

    /// Returns the allocated bytes of the elements, and an estimate for the nodes.
    pub fn memory_bytes(&self) -> usize {
        /// Average number of elements per leaf if the elements were inserted in random order.
        const PER_LEAF: usize = 44;
        let leaves = (self.len as usize).div_ceil(PER_LEAF).max(1);
        self.element_bytes
            + leaves * size_class(size_of::<LeafNode>())
            + leaves.div_ceil(PER_LEAF) * size_class(size_of::<InnerNode>())
    }

    /// Inserts an element. The tree must not contain its member.
    pub fn insert(&mut self, element: ScoredMember) {
        let reference = element.reference();
        self.element_bytes += reference.memory_bytes();
        self.len += 1;
        if let Some(right) = self.root.insert(reference.score(), element, true) {
            let left = std::mem::replace(&mut self.root, TreeNode::empty());
            self.root = TreeNode::with_children(left, right);
        }
    }

    /// Removes an existing element and returns it.
    pub fn remove(&mut self, element: ScoredMemberRef) -> ScoredMember {
        self.remove_target(RemoveTarget::Member(element.score(), element.member()))
    }

    /// Removes the element at a rank and returns it. The rank must be below the length.
    pub fn remove_at(&mut self, rank: u64) -> ScoredMember {
        self.remove_target(RemoveTarget::Rank(rank))
    }

    fn remove_target(&mut self, target: RemoveTarget<'_>) -> ScoredMember {
        let removed = self.root.remove(target);
        self.update_after_removal(&removed);
        removed
    }

    fn update_after_removal(&mut self, removed: &ScoredMember) {
        self.element_bytes -= removed.reference().memory_bytes();
        self.len -= 1;
        while let Some(child) = self.root.take_only_child() {
            self.root = child;
        }
        if self.root.len() == 0 {
            self.root = TreeNode::empty();
        }
    }

    /// Changes the score of an existing element.
    pub fn set_score(&mut self, element: ScoredMemberRef, score: f64) {
        if let Some(mut moved) = self.root.update_score(element.score(), element.member(), score) {
            self.update_after_removal(&moved);
            moved.set_score(score);
            self.insert(moved);
        }
    }

    /// Moves the leaf that contains `rank` to fuller pages, and sets `rank` to the start of the next leaf. Calls
    /// `on_move` with the old and the new reference of each moved element. Returns false after the last leaf.
    pub fn defragment_leaf(
        &mut self,
        rank: &mut u64,
        relocator: &mut Relocator,
        on_move: &mut impl FnMut(ScoredMemberRef, ScoredMemberRef),
    ) -> bool {
        let has_leaf = *rank < self.len;
        if has_leaf {
            let (root, passed) =
                std::mem::replace(&mut self.root, TreeNode::empty()).defragment_leaf(*rank, relocator, on_move);
            (self.root, *rank) = (root, *rank + passed);
        }
        has_leaf
    }

    /// Prefetches the leaf that contains (score, member), or into which it would be inserted.
    pub fn prefetch_leaf(&self, score: f64, member: &[u8]) {
        self.root.find_leaf(score, member).prefetch();
    }

    /// Prefetches for a read that starts at `rank`. Call it first with `elements` false, to prefetch the scores and
    /// pointers in the leaf. Then call it with `elements` true, to prefetch the elements themselves.
    pub fn prefetch_rank(&self, rank: u64, elements: bool) {
        let (leaf, at) = descend(&self.root, rank, &mut TreePath::new());
        if elements {
            leaf.prefetch_elements(at, PREFETCHED_ELEMENTS);
        } else {
            leaf.prefetch_places(at);
        }
    }

    /// Returns the number of elements that come before (score, member).
    pub fn rank_of(&self, score: f64, member: &[u8]) -> u64 {
        self.root.rank_of(score, member)
    }

    /// Returns the number of elements for which `before` is true. As for `slice::partition_point`, these elements must
    /// come before all others.
    pub fn partition_point(&self, before: impl Fn(f64, ScoredMemberRef) -> bool) -> u64 {
        self.root.partition_point(&before)
    }

    /// Iterates over the elements in a range of ranks, in descending order if `reversed` is true. The range must be
    /// within the tree.
    pub fn range(&self, ranks: Range<u64>, reversed: bool) -> RankTreeIter<'_> {
        let left = ranks.end.saturating_sub(ranks.start);
        let start = if reversed { ranks.end.saturating_sub(1) } else { ranks.start };
        let mut path = SmallVec::new();
        let (leaf, at) = descend(&self.root, start, &mut path);
        RankTreeIter { path, leaf, at, left, reversed, prefetched: 0 }
    }
}

/// Returns the leaf that contains a rank, and the index in that leaf. Appends the inner nodes on the path to `path`.
fn descend<'a>(mut node: &'a TreeNode, mut rank: u64, path: &mut TreePath<'a>) -> (&'a LeafNode, usize) {
    loop {
        match node {
            TreeNode::Leaf(leaf) => return (leaf, rank as usize),
            TreeNode::Inner(inner) => {
                let (at, rest) = inner.child_of_rank(rank);
                path.push((inner, at));
                (node, rank) = (inner.node(at), rest);
            }
        }
    }
}

/// Path from the root to a leaf. Each item is an inner node and the index of the chosen child.
type TreePath<'a> = SmallVec<[(&'a InnerNode, usize); 6]>;

/// An iterator over scores and members in order.
pub struct RankTreeIter<'a> {
    path: TreePath<'a>,
    leaf: &'a LeafNode,
    at: usize,
    /// Number of elements that are still to be returned.
    left: u64,
    reversed: bool,
    /// Number of elements in this leaf that are prefetched but not yet returned.
    prefetched: usize,
}

impl<'a> RankTreeIter<'a> {
    /// Moves to the next leaf in the direction of the iteration.
    #[cold]
    fn move_to_next_leaf(&mut self) {
        while let Some((inner, at)) = self.path.pop() {
            let next = if self.reversed { at.checked_sub(1) } else { Some(at + 1).filter(|at| *at < inner.len()) };
            let Some(next) = next else { continue };
            self.path.push((inner, next));
            let edge = if self.reversed { u64::MAX } else { 0 };
            let (leaf, _) = descend(inner.node(next), edge, &mut self.path);
            (self.leaf, self.at) = (leaf, if self.reversed { leaf.len() - 1 } else { 0 });
            self.prefetched = 0;
            return;
        }
        self.left = 0;
    }

    /// Prefetches the next elements in this leaf.
    fn prefetch(&mut self) {
        let ahead = if self.reversed { self.at + 1 } else { self.leaf.len() - self.at };
        self.prefetched = PREFETCHED_ELEMENTS.min(ahead).min(self.left.min(PREFETCHED_ELEMENTS as u64) as usize);
        for distance in 0..self.prefetched {
            let at = if self.reversed { self.at - distance } else { self.at + distance };
            self.leaf.element_at(at).1.prefetch();
        }
    }

    /// Returns the next score and the reference to its element.
    #[inline]
    pub fn next_element(&mut self) -> Option<(f64, ScoredMemberRef)> {
        self.next_position().map(|(leaf, at)| leaf.element_at(at))
    }

    /// Returns the leaf and the index of the next element.
    #[inline]
    fn next_position(&mut self) -> Option<(&'a LeafNode, usize)> {
        if self.left == 0 {
            return None;
        }
        if self.prefetched == 0 {
            self.prefetch();
        }
        self.prefetched = self.prefetched.saturating_sub(1);
        let found = (self.leaf, self.at);
        self.left -= 1;
        match self.reversed {
            true if self.at > 0 => self.at -= 1,
            false if self.at + 1 < self.leaf.len() => self.at += 1,
            _ if self.left > 0 => self.move_to_next_leaf(),
            _ => {}
        }
        Some(found)
    }
}

impl<'a> Iterator for RankTreeIter<'a> {
    type Item = (f64, &'a [u8]);

    #[inline]
    fn next(&mut self) -> Option<(f64, &'a [u8])> {
        self.next_position().map(|(leaf, at)| leaf.member_at(at))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left as usize, Some(self.left as usize))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Rng;

    /// Sorted like the tree. All scores are finite.
    type Model = Vec<(f64, Vec<u8>)>;

    fn model_position(model: &Model, score: f64, member: &[u8]) -> usize {
        model.partition_point(|(other, name)| *other < score || *other == score && &name[..] < member)
    }

    fn insert(tree: &mut RankTree, model: &mut Model, score: f64, member: &[u8]) {
        tree.insert(ScoredMember::new(score, member));
        let at = model_position(model, score, member);
        model.insert(at, (score, member.to_vec()));
    }

    fn all(tree: &RankTree, ranks: Range<u64>, reversed: bool) -> Model {
        tree.range(ranks, reversed).map(|(score, member)| (score, member.to_vec())).collect()
    }

    fn assert_same(tree: &RankTree, model: &Model) {
        tree.root.check(true);
        assert_eq!(tree.len(), model.len() as u64);
        assert!(all(tree, 0..tree.len(), false) == *model);
        let backwards: Model = model.iter().rev().cloned().collect();
        assert!(all(tree, 0..tree.len(), true) == backwards);
    }

    fn build_tree(count: u64, member_of: impl Fn(u64) -> (f64, String)) -> (RankTree, Model) {
        let (mut tree, mut model) = (RankTree::default(), Model::new());
        for index in 0..count {
            let (score, member) = member_of(index);
            insert(&mut tree, &mut model, score, member.as_bytes());
        }
        assert_same(&tree, &model);
        (tree, model)
    }

    #[test]
    fn elements_stay_sorted_through_inserts_and_removals() {
        let mut rng = Rng::from_seed(3);
        for kind in 0..5 {
            let (mut tree, mut model) = build_tree(6000, |index| match kind {
                0 => (index as f64, format!("m{index}")),
                1 => (-(index as f64), format!("m{index}")),
                2 => (0.0, format!("{:05}", index * 7919 % 6007)),
                3 => ((index * 7919 % 6007) as f64, format!("m{index}")),
                _ => ((index * 7919 % 13) as f64, format!("m{index}")),
            });
            for round in 0.. {
                if model.is_empty() {
                    break;
                }
                let at = match kind {
                    0 => 0,
                    1 => model.len() - 1,
                    _ => rng.below(model.len() as u64) as usize,
                };
                let (score, member) = model.remove(at);
                let (_, element) = tree.range(at as u64..at as u64 + 1, false).next_element().unwrap();
                let removed = if round % 2 == 0 { tree.remove(element) } else { tree.remove_at(at as u64) };
                assert_eq!((removed.reference().score(), removed.reference().member()), (score, &member[..]));
                if round % 997 == 0 || model.len() < 3 {
                    assert_same(&tree, &model);
                }
            }
            assert_eq!((tree.len(), tree.element_bytes), (0, 0));
        }
    }

    #[test]
    fn ranks_bounds_and_ranges_agree_with_a_sorted_list() {
        let (tree, model) = build_tree(5000, |index| ((index * 31 % 500) as f64, format!("m{index:04}")));
        let mut rng = Rng::from_seed(5);
        for _ in 0..500 {
            let rank = rng.below(5000);
            let (score, member) = &model[rank as usize];
            assert_eq!(tree.rank_of(*score, member), rank);
            assert_eq!(tree.rank_of(*score, &[member, &b"x"[..]].concat()), rank + 1);
            let end = rank + rng.below(5001 - rank);
            assert!(all(&tree, rank..end, false) == model[rank as usize..end as usize]);
            let backwards: Model = model[rank as usize..end as usize].iter().rev().cloned().collect();
            assert!(all(&tree, rank..end, true) == backwards);
            let bound = rng.below(502) as f64 - 1.0;
            let expected = model.iter().filter(|(score, _)| *score < bound).count();
            assert_eq!(tree.partition_point(|score, _| score < bound), expected as u64);
        }
    }

    #[test]
    fn a_changed_score_moves_the_element() {
        let (mut tree, mut model) = build_tree(3000, |index| ((index % 300) as f64, format!("m{index:04}")));
        let mut rng = Rng::from_seed(9);
        for round in 0..4000 {
            let at = rng.below(3000) as usize;
            let (score, member) = model.remove(at);
            let moved = if round % 2 == 0 { score + 0.5 } else { rng.below(300) as f64 };
            let (_, element) = tree.range(at as u64..at as u64 + 1, false).next_element().unwrap();
            tree.set_score(element, moved);
            let to = model_position(&model, moved, &member);
            model.insert(to, (moved, member));
        }
        assert_same(&tree, &model);
    }

    #[test]
    fn nodes_are_well_filled() {
        let (leaves, _) = build_tree(20_000, |index| (index as f64, format!("m{index}"))).0.root.node_counts();
        assert!(leaves <= 20_000 / 63 + 1);
        let mut rng = Rng::from_seed(1);
        let mut tree = RankTree::default();
        for index in 0..50_000u64 {
            tree.insert(ScoredMember::new(rng.below(1 << 40) as f64, &index.to_le_bytes()));
        }
        let (leaves, inner) = tree.root.node_counts();
        assert!(leaves < 50_000 / 40 && inner < leaves / 30, "{leaves} leaves, {inner} inner nodes");
    }
}
