//! The nodes of a rank tree. A leaf contains elements. An inner node contains subtrees and their numbers of elements.
//!
//! Elements are sorted by score and then by member. A leaf also has an array of the scores. So a search reads a member
//! only if its score is equal to the searched score. For each subtree, an inner node has a copy of the first score and
//! a reference to the first element. Every change of a subtree updates this copy and this reference. Only the root can
//! be empty.

use super::scored_member::{ScoredMember, ScoredMemberRef};
use crate::base::relocator::Relocator;
use crate::store::buckets::{prefetch, prefetch_two_lines};
use crate::store::lazyfree;

/// Maximum number of elements in a leaf. With this maximum, a leaf fits into an allocation of 1024 bytes.
const LEAF_CAPACITY: usize = 63;
/// Maximum number of subtrees of an inner node.
const INNER_CAPACITY: usize = 63;
/// Minimum number of elements or subtrees in a node. If a removal leaves fewer, the node takes some from a neighbour or
/// merges with it.
const NODE_LEN_MIN: usize = 20;
/// Two neighbours are merged if they have at most this many elements or subtrees together. So the result has room to
/// grow.
const MERGED_LEN_MAX: usize = 50;

const CACHE_LINE_BYTES: usize = 64;

const _: () = assert!(size_of::<LeafNode>() <= 1024);

pub struct LeafNode {
    len: usize,
    scores: [f64; LEAF_CAPACITY],
    elements: [Option<ScoredMember>; LEAF_CAPACITY],
}

pub struct InnerNode {
    len: usize,
    counts: [u64; INNER_CAPACITY],
    /// The score and the element that come first in each subtree.
    scores: [f64; INNER_CAPACITY],
    first_members: [ScoredMemberRef; INNER_CAPACITY],
    nodes: [Option<TreeNode>; INNER_CAPACITY],
}

pub enum TreeNode {
    Leaf(Box<LeafNode>),
    Inner(Box<InnerNode>),
}

/// The element to remove.
#[derive(Clone, Copy)]
pub enum RemoveTarget<'a> {
    Rank(u64),
    /// An existing element, given by its score and member.
    Member(f64, &'a [u8]),
}

/// Returns the number of elements that come before (score, member). `read` returns the reference to an element.
#[inline]
fn lower_bound<T>(
    scores: &[f64],
    elements: &[T],
    score: f64,
    member: &[u8],
    read: impl Fn(&T) -> ScoredMemberRef,
) -> usize {
    let first_equal = scores.partition_point(|other| *other < score);
    if scores.get(first_equal) != Some(&score) {
        return first_equal;
    }
    let equal_count = match scores.get(first_equal + 1) {
        Some(next) if *next == score => scores[first_equal..].partition_point(|other| *other == score),
        _ => 1,
    };
    first_equal
        + elements[first_equal..first_equal + equal_count].partition_point(|place| read(place).member() < member)
}

impl Drop for LeafNode {
    fn drop(&mut self) {
        lazyfree::yield_if_due();
    }
}

impl LeafNode {
    fn new() -> LeafNode {
        LeafNode { len: 0, scores: [0.0; LEAF_CAPACITY], elements: [const { None }; LEAF_CAPACITY] }
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns the score and the element at an occupied place.
    #[inline]
    pub fn element_at(&self, at: usize) -> (f64, ScoredMemberRef) {
        (self.scores[at], element_ref(&self.elements[at]))
    }

    /// Returns the score and the member at an occupied place.
    #[inline]
    pub fn member_at(&self, at: usize) -> (f64, &[u8]) {
        (self.scores[at], self.elements[at].as_ref().map_or(&[], ScoredMember::member))
    }

    /// Prefetches the whole leaf.
    pub fn prefetch(&self) {
        let start = std::ptr::from_ref(self).cast::<u8>();
        for at in (0..size_of::<LeafNode>()).step_by(CACHE_LINE_BYTES) {
            prefetch(start.wrapping_add(at));
        }
    }

    /// Prefetches the scores and the addresses of the element at `at` and of the next elements.
    pub fn prefetch_places(&self, at: usize) {
        prefetch_two_lines(self.scores.as_ptr().wrapping_add(at).cast());
        prefetch_two_lines(self.elements.as_ptr().wrapping_add(at).cast());
    }

    /// Prefetches `count` elements, starting at `at`.
    pub fn prefetch_elements(&self, at: usize, count: usize) {
        self.elements.iter().skip(at).take(count).flatten().for_each(|element| element.reference().prefetch());
    }

    fn lower_bound(&self, score: f64, member: &[u8]) -> usize {
        lower_bound(&self.scores[..self.len], &self.elements, score, member, element_ref)
    }

    /// Returns the number of elements for which `before` is true. As for `slice::partition_point`, these elements must
    /// come before all others.
    fn partition_point(&self, before: impl Fn(f64, ScoredMemberRef) -> bool) -> usize {
        let (mut low, mut high) = (0, self.len);
        while low < high {
            let middle = low + (high - low) / 2;
            let (score, element) = self.element_at(middle);
            if before(score, element) { low = middle + 1 } else { high = middle }
        }
        low
    }

    fn insert_at(&mut self, at: usize, score: f64, element: ScoredMember) {
        self.scores.copy_within(at..self.len, at + 1);
        self.scores[at] = score;
        self.elements[at..=self.len].rotate_right(1);
        self.elements[at] = Some(element);
        self.len += 1;
    }

    fn remove_at(&mut self, at: usize) -> ScoredMember {
        self.scores.copy_within(at + 1..self.len, at);
        self.elements[at..self.len].rotate_left(1);
        self.len -= 1;
        self.elements[self.len].take().expect("the place must be occupied")
    }

    /// Moves the elements from `at` on to a new leaf.
    fn split_off(&mut self, at: usize) -> Box<LeafNode> {
        let mut right = Box::new(LeafNode::new());
        right.append_from(self, at);
        right
    }

    /// Moves the elements of `other`, beginning with the one at `at`, to the end of this leaf.
    fn append_from(&mut self, other: &mut LeafNode, at: usize) {
        for from in at..other.len {
            self.scores[self.len] = other.scores[from];
            self.elements[self.len] = other.elements[from].take();
            self.len += 1;
        }
        other.len = at;
    }
}

#[inline]
fn element_ref(place: &Option<ScoredMember>) -> ScoredMemberRef {
    place.as_ref().expect("the place must be occupied").reference()
}

impl InnerNode {
    fn new() -> InnerNode {
        InnerNode {
            len: 0,
            counts: [0; INNER_CAPACITY],
            scores: [0.0; INNER_CAPACITY],
            first_members: [ScoredMemberRef::empty(); INNER_CAPACITY],
            nodes: [const { None }; INNER_CAPACITY],
        }
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.len
    }

    #[inline]
    pub fn node(&self, at: usize) -> &TreeNode {
        self.nodes[at].as_ref().expect("the place must be occupied")
    }

    fn node_mut(&mut self, at: usize) -> &mut TreeNode {
        self.nodes[at].as_mut().expect("the place must be occupied")
    }

    /// Returns the subtree that contains a rank, and the rank within this subtree. For ranks that are too large,
    /// returns the last subtree.
    #[inline]
    pub fn child_of_rank(&self, rank: u64) -> (usize, u64) {
        let mut rest = rank;
        for at in 0..self.len - 1 {
            if rest < self.counts[at] {
                return (at, rest);
            }
            rest -= self.counts[at];
        }
        (self.len - 1, rest)
    }

    /// Returns the subtree that contains (score, member), or into which it must be inserted.
    fn child_of(&self, score: f64, member: &[u8]) -> usize {
        let at = lower_bound(&self.scores[..self.len], &self.first_members, score, member, |first| *first);
        let is_first = at < self.len && self.scores[at] == score && self.first_members[at].member() == member;
        if is_first { at } else { at.saturating_sub(1) }
    }

    fn count_before(&self, at: usize) -> u64 {
        self.counts[..at].iter().sum()
    }

    /// Updates the count, the first score and the first element of a subtree.
    fn update_summary(&mut self, at: usize) {
        let node = self.node(at);
        let (count, (score, first)) = (node.count(), node.first());
        self.counts[at] = count;
        self.scores[at] = score;
        self.first_members[at] = first;
    }

    fn insert_at(&mut self, at: usize, node: TreeNode) {
        self.counts.copy_within(at..self.len, at + 1);
        self.scores.copy_within(at..self.len, at + 1);
        self.first_members.copy_within(at..self.len, at + 1);
        self.nodes[at..=self.len].rotate_right(1);
        self.nodes[at] = Some(node);
        self.len += 1;
        self.update_summary(at);
    }

    fn remove_at(&mut self, at: usize) -> TreeNode {
        self.counts.copy_within(at + 1..self.len, at);
        self.scores.copy_within(at + 1..self.len, at);
        self.first_members.copy_within(at + 1..self.len, at);
        self.nodes[at..self.len].rotate_left(1);
        self.len -= 1;
        self.nodes[self.len].take().expect("the place must be occupied")
    }

    fn split_off(&mut self, at: usize) -> Box<InnerNode> {
        let mut right = Box::new(InnerNode::new());
        right.append_from(self, at);
        right
    }

    fn append_from(&mut self, other: &mut InnerNode, at: usize) {
        for from in at..other.len {
            self.counts[self.len] = other.counts[from];
            self.scores[self.len] = other.scores[from];
            self.first_members[self.len] = other.first_members[from];
            self.nodes[self.len] = other.nodes[from].take();
            self.len += 1;
        }
        other.len = at;
    }

    /// Updates this node after one element was removed from the subtree at `at`.
    fn update_after_removal(&mut self, at: usize) {
        if self.node(at).len() == 0 {
            self.remove_at(at);
        } else {
            self.counts[at] -= 1;
            (self.scores[at], self.first_members[at]) = self.node(at).first();
            self.rebalance_child(at);
        }
    }

    /// If the subtree at `at` has too few elements, moves elements to it from a neighbour, or merges the two subtrees.
    fn rebalance_child(&mut self, at: usize) {
        if self.node(at).len() >= NODE_LEN_MIN || self.len == 1 {
            return;
        }
        let left_at = if at + 1 < self.len { at } else { at - 1 };
        let mut right = self.nodes[left_at + 1].take().expect("the place must be occupied");
        let emptied = self.node_mut(left_at).rebalance_with(&mut right);
        self.nodes[left_at + 1] = Some(right);
        self.update_summary(left_at);
        if emptied {
            self.remove_at(left_at + 1);
        } else {
            self.update_summary(left_at + 1);
        }
    }
}

impl TreeNode {
    pub fn empty() -> TreeNode {
        TreeNode::Leaf(Box::new(LeafNode::new()))
    }

    /// Returns an inner node with two subtrees.
    pub fn with_children(left: TreeNode, right: TreeNode) -> TreeNode {
        let mut inner = Box::new(InnerNode::new());
        inner.insert_at(0, left);
        inner.insert_at(1, right);
        TreeNode::Inner(inner)
    }

    /// See [`super::rank_tree::RankTree::defragment_leaf`]. An inner node moves together with its first leaf. Returns
    /// this node, and the number of elements from `rank` to the end of the leaf.
    pub fn defragment_leaf(
        self,
        rank: u64,
        relocator: &mut Relocator,
        on_move: &mut impl FnMut(ScoredMemberRef, ScoredMemberRef),
    ) -> (TreeNode, u64) {
        match self {
            TreeNode::Leaf(mut leaf) => {
                for element in leaf.elements.iter_mut().flatten() {
                    let old = element.reference();
                    element.defragment(relocator);
                    if element.reference() != old {
                        on_move(old, element.reference());
                    }
                }
                let passed = leaf.len as u64 - rank;
                (TreeNode::Leaf(relocator.relocate_box(leaf)), passed)
            }
            TreeNode::Inner(mut inner) => {
                let (at, rest) = inner.child_of_rank(rank);
                let child = inner.nodes[at].take().expect("the place must be occupied");
                let (child, passed) = child.defragment_leaf(rest, relocator, on_move);
                inner.nodes[at] = Some(child);
                inner.update_summary(at);
                (TreeNode::Inner(if rank == 0 { relocator.relocate_box(inner) } else { inner }), passed)
            }
        }
    }

    /// Returns the number of elements in a leaf, or of subtrees in an inner node.
    pub fn len(&self) -> usize {
        match self {
            TreeNode::Leaf(leaf) => leaf.len,
            TreeNode::Inner(inner) => inner.len,
        }
    }

    /// Returns the number of elements in the whole subtree.
    pub fn count(&self) -> u64 {
        match self {
            TreeNode::Leaf(leaf) => leaf.len as u64,
            TreeNode::Inner(inner) => inner.count_before(inner.len),
        }
    }

    fn first(&self) -> (f64, ScoredMemberRef) {
        match self {
            TreeNode::Leaf(leaf) => leaf.element_at(0),
            TreeNode::Inner(inner) => (inner.scores[0], inner.first_members[0]),
        }
    }

    /// If this is an inner node with a single subtree, removes the subtree and returns it. The caller can replace this
    /// node by the subtree.
    pub fn take_only_child(&mut self) -> Option<TreeNode> {
        match self {
            TreeNode::Inner(inner) if inner.len == 1 => Some(inner.remove_at(0)),
            _ => None,
        }
    }

    /// Inserts a new element. If the node is full, it is split, and the new right half is returned. The caller must
    /// insert this right half after this node.
    ///
    /// `is_last` is true for the rightmost node of its level. An append to such a node splits it unevenly: the node
    /// stays full, and the right half gets only the new element. So inserting in ascending order produces full nodes.
    pub fn insert(&mut self, score: f64, element: ScoredMember, is_last: bool) -> Option<TreeNode> {
        match self {
            TreeNode::Leaf(leaf) => {
                let at = leaf.lower_bound(score, element.reference().member());
                if leaf.len < LEAF_CAPACITY {
                    leaf.insert_at(at, score, element);
                    return None;
                }
                let split_at = if is_last && at == leaf.len { at } else { LEAF_CAPACITY / 2 };
                let mut right = leaf.split_off(split_at);
                match at.checked_sub(split_at) {
                    Some(at) if at > 0 || split_at == LEAF_CAPACITY => right.insert_at(at, score, element),
                    _ => leaf.insert_at(at, score, element),
                }
                Some(TreeNode::Leaf(right))
            }
            TreeNode::Inner(inner) => {
                let at = inner.child_of(score, element.reference().member());
                let is_last = is_last && at + 1 == inner.len;
                let Some(split) = inner.node_mut(at).insert(score, element, is_last) else {
                    inner.counts[at] += 1;
                    // Only subtree 0 can get a new first element. Any other subtree is chosen only for elements after
                    // its first one.
                    if at == 0 {
                        (inner.scores[0], inner.first_members[0]) = inner.node(0).first();
                    }
                    return None;
                };
                inner.update_summary(at);
                if inner.len < INNER_CAPACITY {
                    inner.insert_at(at + 1, split);
                    return None;
                }
                let split_at = if is_last { inner.len } else { INNER_CAPACITY / 2 };
                let mut right = inner.split_off(split_at);
                match (at + 1).checked_sub(split_at) {
                    Some(at) if at > 0 || split_at == INNER_CAPACITY => right.insert_at(at, split),
                    _ => inner.insert_at(at + 1, split),
                }
                Some(TreeNode::Inner(right))
            }
        }
    }

    pub fn remove(&mut self, target: RemoveTarget<'_>) -> ScoredMember {
        match self {
            TreeNode::Leaf(leaf) => match target {
                RemoveTarget::Rank(rank) => leaf.remove_at(rank as usize),
                RemoveTarget::Member(score, member) => leaf.remove_at(leaf.lower_bound(score, member)),
            },
            TreeNode::Inner(inner) => {
                let (at, target) = match target {
                    RemoveTarget::Rank(rank) => {
                        let (at, rank) = inner.child_of_rank(rank);
                        (at, RemoveTarget::Rank(rank))
                    }
                    RemoveTarget::Member(score, member) => (inner.child_of(score, member), target),
                };
                let removed = inner.node_mut(at).remove(target);
                inner.update_after_removal(at);
                removed
            }
        }
    }

    /// Tries to change the score of an element in place, and returns `None` on success. This works if the element stays
    /// between two neighbours in its leaf. Otherwise removes and returns the element, and the caller must reinsert it
    /// with the new score.
    pub fn update_score(&mut self, score: f64, member: &[u8], new_score: f64) -> Option<ScoredMember> {
        match self {
            TreeNode::Leaf(leaf) => {
                let at = leaf.lower_bound(score, member);
                let fits = at > 0 && at + 1 < leaf.len && {
                    let ((before, before_element), (after, after_element)) =
                        (leaf.element_at(at - 1), leaf.element_at(at + 1));
                    (before < new_score || before == new_score && before_element.member() < member)
                        && (new_score < after || new_score == after && member < after_element.member())
                };
                if !fits {
                    return Some(leaf.remove_at(at));
                }
                leaf.scores[at] = new_score;
                leaf.elements[at].as_mut().expect("the place must be occupied").set_score(new_score);
                None
            }
            TreeNode::Inner(inner) => {
                let at = inner.child_of(score, member);
                let removed = inner.node_mut(at).update_score(score, member, new_score)?;
                inner.update_after_removal(at);
                Some(removed)
            }
        }
    }

    /// Moves elements or subtrees between this node and its right neighbour. If the two nodes have at most
    /// [`MERGED_LEN_MAX`] together, this node gets all of them. Otherwise each node gets half. Returns true if the
    /// neighbour is empty afterwards.
    fn rebalance_with(&mut self, right: &mut TreeNode) -> bool {
        let total = self.len() + right.len();
        let keep = if total <= MERGED_LEN_MAX { total } else { total / 2 };
        match (self, right) {
            (TreeNode::Leaf(left), TreeNode::Leaf(right)) => {
                let mut rest = right.split_off(keep.saturating_sub(left.len));
                if left.len <= keep {
                    left.append_from(right, 0)
                } else {
                    right.append_from(left, keep)
                }
                right.append_from(&mut rest, 0);
                right.len == 0
            }
            (TreeNode::Inner(left), TreeNode::Inner(right)) => {
                let mut rest = right.split_off(keep.saturating_sub(left.len));
                if left.len <= keep {
                    left.append_from(right, 0)
                } else {
                    right.append_from(left, keep)
                }
                right.append_from(&mut rest, 0);
                right.len == 0
            }
            _ => unreachable!("neighbours must have the same height"),
        }
    }

    /// Returns the leaf that contains (score, member), or into which it would be inserted.
    pub fn find_leaf(&self, score: f64, member: &[u8]) -> &LeafNode {
        let mut node = self;
        loop {
            match node {
                TreeNode::Leaf(leaf) => return leaf,
                TreeNode::Inner(inner) => node = inner.node(inner.child_of(score, member)),
            }
        }
    }

    /// Returns the number of elements that come before (score, member).
    pub fn rank_of(&self, score: f64, member: &[u8]) -> u64 {
        match self {
            TreeNode::Leaf(leaf) => leaf.lower_bound(score, member) as u64,
            TreeNode::Inner(inner) => {
                let at = inner.child_of(score, member);
                inner.count_before(at) + inner.node(at).rank_of(score, member)
            }
        }
    }

    /// Returns the number of elements for which `before` is true. As for `slice::partition_point`, these elements must
    /// come before all others.
    pub fn partition_point(&self, before: &impl Fn(f64, ScoredMemberRef) -> bool) -> u64 {
        match self {
            TreeNode::Leaf(leaf) => leaf.partition_point(before) as u64,
            TreeNode::Inner(inner) => {
                let (mut low, mut high) = (0, inner.len);
                while low < high {
                    let middle = low + (high - low) / 2;
                    if before(inner.scores[middle], inner.first_members[middle]) {
                        low = middle + 1
                    } else {
                        high = middle
                    }
                }
                let Some(at) = low.checked_sub(1) else { return 0 };
                inner.count_before(at) + inner.node(at).partition_point(before)
            }
        }
    }

    /// Returns the number of leaves and of inner nodes in the subtree.
    #[cfg(test)]
    pub fn node_counts(&self) -> (usize, usize) {
        match self {
            TreeNode::Leaf(_) => (1, 0),
            TreeNode::Inner(inner) => {
                let below = (0..inner.len).map(|at| inner.node(at).node_counts());
                below.fold((0, 1), |sum, one| (sum.0 + one.0, sum.1 + one.1))
            }
        }
    }

    /// Checks the rules in the comment at the top of this file.
    #[cfg(test)]
    pub fn check(&self, is_root: bool) {
        let len = self.len();
        assert!(is_root || len > 0);
        match self {
            TreeNode::Leaf(leaf) => {
                for at in 0..len {
                    assert_eq!(leaf.element_at(at).0, leaf.element_at(at).1.score());
                }
                assert!(leaf.elements[len..].iter().all(Option::is_none));
            }
            TreeNode::Inner(inner) => {
                for at in 0..len {
                    let node = inner.node(at);
                    node.check(false);
                    assert_eq!(inner.counts[at], node.count());
                    assert!(node.first() == (inner.scores[at], inner.first_members[at]));
                    assert_eq!(matches!(node, TreeNode::Leaf(_)), matches!(inner.node(0), TreeNode::Leaf(_)));
                }
                assert!(inner.nodes[len..].iter().all(Option::is_none));
            }
        }
    }
}
