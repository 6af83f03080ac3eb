//! A large list: nodes in order, grouped into chunks of up to 256 nodes.
//!
//! ```text
//! LargeList -> deque of chunks, each with its number of elements -> deque of nodes -> elements
//! ```
//! To find an element by its index, the search skips whole chunks and then whole nodes, starting at the nearer end. A
//! change moves at most the nodes of one chunk, the bytes of one node, or the deque of chunks. Even with ten million
//! elements, each of these moves takes only microseconds.
//!
//! Every public method leaves `len`, the counts of the chunks and `buffer_bytes` correct, and leaves no chunk or node
//! empty.

#![allow(unsafe_code)]

use std::collections::VecDeque;
use std::ops::Range;

use super::node::ListNode;
use super::{ListLimits, Side};
use crate::base::relocator::Relocator;
use crate::store::buckets::{CACHE_LINE_BYTES, prefetch};
use crate::store::collection::{LargeCollection, PrefetchHint, PrefetchTarget, ValueType};
use crate::store::defrag::DefragCursor;
use crate::store::lazyfree::{self, LAZYFREE_QUEUE};
use crate::store::listpack::{Element, Listpack};
use crate::store::value_reader::{NodeChange, Readers};

/// Maximum number of nodes in a chunk. A full chunk is split when a node is added.
const CHUNK_NODES_MAX: usize = 256;
/// Two neighbouring nodes are joined if the result fills at most 1/2 of a node.
const MERGED_FILL_DIVISOR: usize = 2;
/// Removed nodes of at least this size in total are freed in the background.
const LAZYFREE_BYTES_MIN: usize = 64 << 10;

#[derive(Clone, Default)]
struct Chunk {
    nodes: VecDeque<ListNode>,
    element_count: usize,
}

impl Drop for Chunk {
    fn drop(&mut self) {
        lazyfree::yield_if_due();
    }
}

/// Addresses to prefetch before a push or pop at one end of the list. Never dereference them: only push and pop update
/// them, so other changes can leave them dangling.
#[derive(Clone, Copy, Default)]
struct EndAddresses {
    chunk: usize,
    node: usize,
    elements: usize,
}

impl EndAddresses {
    #[inline]
    fn prefetch(self) {
        prefetch(self.chunk as *const u8);
        prefetch(self.node as *const u8);
        // A push writes its element directly before or behind the existing elements.
        for line in [self.elements.wrapping_sub(CACHE_LINE_BYTES), self.elements, self.elements + CACHE_LINE_BYTES] {
            prefetch(line as *const u8);
        }
    }
}

#[derive(Clone, Default)]
#[repr(C)]
pub struct LargeList {
    /// Addresses to prefetch for the head and the tail. Must be the first field, because only the first two cache lines
    /// of this struct are prefetched.
    end_addresses: [EndAddresses; 2],
    chunks: VecDeque<Chunk>,
    len: usize,
    total_nodes: usize,
    /// Total size of the buffers of all nodes.
    buffer_bytes: usize,
    pub(in crate::store) readers: Readers,
}

/// Position of an element: the chunk, the node in the chunk, and the index in the node.
#[derive(Clone, Copy, Debug)]
struct ElementPosition {
    chunk: usize,
    node: usize,
    index: usize,
}

impl LargeList {
    /// Returns a list with the elements of a listpack.
    pub fn from_listpack(bytes: &[u8]) -> LargeList {
        let mut list = LargeList::default();
        list.push_node(Side::Tail, ListNode::packed(bytes, Listpack::new(bytes).count()));
        list
    }

    pub fn node_count(&self) -> usize {
        self.total_nodes
    }

    pub fn nodes(&self) -> impl DoubleEndedIterator<Item = &ListNode> {
        self.chunks.iter().flat_map(|chunk| &chunk.nodes)
    }

    /// Returns the listpack if the list has only one node and this node is packed.
    pub fn single_listpack(&self) -> Option<Listpack<'_>> {
        let node = self.chunks.front().and_then(|chunk| chunk.nodes.front());
        node.filter(|node| self.total_nodes == 1 && node.is_packed()).map(|node| Listpack::new(node.listpack()))
    }

    /// Returns the node with this index, which must exist.
    pub fn node(&self, index: usize) -> &ListNode {
        let (chunk, at) = self.nth_node(Side::Head, index).expect("the list has this node");
        &self.chunks[chunk].nodes[at]
    }

    // ---- readers ------------------------------------------------------------------------------------------------

    /// Must be called before the node at this position changes.
    #[inline]
    fn before_change(&mut self, chunk: usize, at: usize, change: NodeChange) {
        if self.readers.exist() {
            self.notify_readers(chunk, at..at + 1, change);
        }
    }

    #[cold]
    fn notify_readers(&mut self, chunk: usize, nodes: Range<usize>, change: NodeChange) {
        let before: usize = self.chunks.range(..chunk).map(|chunk| chunk.nodes.len()).sum();
        // Backwards, because a removal changes the indexes of the later nodes.
        for at in nodes.rev() {
            let node = self.chunks[chunk].nodes.get(at);
            self.readers = std::mem::take(&mut self.readers).before_node_change(before + at, node, change);
        }
    }

    /// Must be called before a packed list replaces this list, which has one node.
    pub fn before_conversion(&mut self) {
        self.before_change(0, 0, NodeChange::Update);
    }

    // ---- counters -----------------------------------------------------------------------------------------------

    fn add_to_totals(&mut self, node: &ListNode) {
        self.len += node.count();
        self.total_nodes += 1;
        self.buffer_bytes += node.buffer_bytes();
    }

    fn subtract_from_totals(&mut self, node: &ListNode) {
        self.len -= node.count();
        self.total_nodes -= 1;
        self.buffer_bytes -= node.buffer_bytes();
    }

    /// Calls `work` to change a node, and updates the counters of the list and the chunk.
    #[inline]
    fn update_node<R>(&mut self, chunk: usize, node: usize, work: impl FnOnce(&mut ListNode) -> R) -> R {
        self.before_change(chunk, node, NodeChange::Update);
        let chunk = &mut self.chunks[chunk];
        let node = &mut chunk.nodes[node];
        let (count, bytes) = (node.count(), node.buffer_bytes());
        let result = work(node);
        chunk.element_count = chunk.element_count - count + node.count();
        self.len = self.len - count + node.count();
        self.buffer_bytes = self.buffer_bytes - bytes + node.buffer_bytes();
        result
    }

    // ---- nodes --------------------------------------------------------------------------------------------------

    pub fn push_node(&mut self, side: Side, node: ListNode) {
        let end = match side {
            Side::Head => self.chunks.front(),
            Side::Tail => self.chunks.back(),
        };
        if end.is_none_or(|chunk| chunk.nodes.len() >= CHUNK_NODES_MAX) {
            match side {
                Side::Head => self.chunks.push_front(Chunk::default()),
                Side::Tail => self.chunks.push_back(Chunk::default()),
            }
        }
        let (chunk, at) = match side {
            Side::Head => (0, 0),
            Side::Tail => (self.chunks.len() - 1, self.chunks[self.chunks.len() - 1].nodes.len()),
        };
        self.insert_node(chunk, at, node);
    }

    /// Inserts a node into a chunk, before the node at `at`. Returns the chunk and the index of the new node. They can
    /// differ from the arguments, because a full chunk is split.
    fn insert_node(&mut self, mut chunk: usize, mut at: usize, node: ListNode) -> (usize, usize) {
        self.before_change(chunk, at, NodeChange::Insert);
        self.add_to_totals(&node);
        if self.chunks[chunk].nodes.len() >= CHUNK_NODES_MAX {
            let nodes = self.chunks[chunk].nodes.split_off(CHUNK_NODES_MAX / 2);
            let element_count = nodes.iter().map(ListNode::count).sum();
            self.chunks[chunk].element_count -= element_count;
            self.chunks.insert(chunk + 1, Chunk { nodes, element_count });
            if at > CHUNK_NODES_MAX / 2 {
                (chunk, at) = (chunk + 1, at - CHUNK_NODES_MAX / 2);
            }
        }
        let into = &mut self.chunks[chunk];
        into.element_count += node.count();
        into.nodes.insert(at, node);
        (chunk, at)
    }

    fn remove_node(&mut self, chunk: usize, at: usize) -> Option<ListNode> {
        self.chunks[chunk].nodes.get(at)?;
        self.before_change(chunk, at, NodeChange::Remove);
        let node = self.chunks[chunk].nodes.remove(at)?;
        self.subtract_from_totals(&node);
        self.chunks[chunk].element_count -= node.count();
        if self.chunks[chunk].nodes.is_empty() {
            self.chunks.remove(chunk);
        }
        Some(node)
    }

    /// Joins a node with the next one of its chunk if the result is at most half full. Returns true if the nodes were
    /// joined.
    fn merge_with_next(&mut self, chunk: usize, at: usize, limits: &ListLimits) -> bool {
        let nodes = &self.chunks[chunk].nodes;
        let (Some(one), Some(next)) = (nodes.get(at), nodes.get(at + 1)) else { return false };
        let bytes = MERGED_FILL_DIVISOR * (one.content_bytes() + next.content_bytes());
        let joined = one.is_packed()
            && next.is_packed()
            && limits.allows(bytes, MERGED_FILL_DIVISOR * (one.count() + next.count()));
        if joined && let Some(next) = self.remove_node(chunk, at + 1) {
            self.update_node(chunk, at, |node| node.append(&next));
        }
        joined
    }

    /// Returns the position of an element. The search starts at the nearer end.
    fn locate(&self, index: usize) -> Option<ElementPosition> {
        if index >= self.len {
            return None;
        }
        if index <= self.len / 2 {
            let mut left = index;
            let chunk = self.chunks.iter().position(|chunk| skip_unless_within(&mut left, chunk.element_count))?;
            let node = self.chunks[chunk].nodes.iter().position(|node| skip_unless_within(&mut left, node.count()))?;
            return Some(ElementPosition { chunk, node, index: left });
        }
        let mut left = self.len - 1 - index;
        let chunk = self.chunks.iter().rposition(|chunk| skip_unless_within(&mut left, chunk.element_count))?;
        let nodes = &self.chunks[chunk].nodes;
        let node = nodes.iter().rposition(|node| skip_unless_within(&mut left, node.count()))?;
        Some(ElementPosition { chunk, node, index: nodes[node].count() - 1 - left })
    }

    // ---- compression --------------------------------------------------------------------------------------------

    /// Returns true if a node is far enough from both ends to be compressed.
    fn is_inner(&self, chunk: usize, at: usize, depth: usize) -> bool {
        depth > 0 && {
            let before = self.chunks.iter().take(chunk).map(|chunk| chunk.nodes.len());
            let after = self.chunks.iter().skip(chunk + 1).map(|chunk| chunk.nodes.len());
            let own = self.chunks[chunk].nodes.len();
            sum_reaches(before.chain([at]), depth) && sum_reaches(after.chain([own - 1 - at]), depth)
        }
    }

    /// Compresses a changed node if it is far enough from both ends. Then updates the compression of the nodes at the
    /// ends.
    fn compress_if_inner(&mut self, chunk: usize, at: usize, limits: &ListLimits) {
        if self.is_inner(chunk, at, limits.compress_depth) {
            self.update_node(chunk, at, ListNode::compress);
        }
        self.update_end_compression(limits);
    }

    /// Decompresses the outer `compress_depth` nodes at each end of the list. Compresses the first inner node on each
    /// side.
    fn update_end_compression(&mut self, limits: &ListLimits) {
        let depth = limits.compress_depth;
        if depth == 0 {
            return;
        }
        for from_end in 0..=depth.min(self.total_nodes) {
            for side in [Side::Head, Side::Tail] {
                let Some((chunk, at)) = self.nth_node(side, from_end) else { continue };
                if self.is_inner(chunk, at, depth) {
                    self.update_node(chunk, at, ListNode::compress);
                } else {
                    self.update_node(chunk, at, ListNode::decompress);
                }
            }
        }
    }

    /// Compresses all nodes that are far enough from both ends.
    pub fn compress_inner_nodes(&mut self, limits: &ListLimits) {
        if limits.compress_depth == 0 {
            return;
        }
        for chunk in 0..self.chunks.len() {
            for at in 0..self.chunks[chunk].nodes.len() {
                if self.is_inner(chunk, at, limits.compress_depth) {
                    self.update_node(chunk, at, ListNode::compress);
                }
            }
        }
    }

    fn nth_node(&self, side: Side, mut nth: usize) -> Option<(usize, usize)> {
        let fits = |chunk: &Chunk| skip_unless_within(&mut nth, chunk.nodes.len());
        match side {
            Side::Head => self.chunks.iter().position(fits).map(|chunk| (chunk, nth)),
            Side::Tail => {
                let chunk = self.chunks.iter().rposition(fits)?;
                Some((chunk, self.chunks[chunk].nodes.len() - 1 - nth))
            }
        }
    }

    // ---- elements -----------------------------------------------------------------------------------------------

    #[inline]
    pub fn push(&mut self, side: Side, text: &[u8], limits: &ListLimits) {
        if let (Some(chunk), false) = (self.chunks.len().checked_sub(1), limits.is_large_element(text)) {
            let chunk = if side == Side::Head { 0 } else { chunk };
            let at = if side == Side::Head { 0 } else { self.chunks[chunk].nodes.len() - 1 };
            let node = &self.chunks[chunk].nodes[at];
            let element = Element::from_text(text);
            if node.is_packed() && limits.allows(node.content_bytes() + element.packed_bytes(), node.count() + 1) {
                self.update_node(chunk, at, |node| {
                    node.insert(if side == Side::Head { 0 } else { node.count() }, element)
                });
                self.update_end_address(side);
                return;
            }
            self.update_node(chunk, at, ListNode::shrink_to_fit);
        }
        self.push_node(side, new_node(text, limits));
        self.update_end_compression(limits);
        self.update_end_address(side);
    }

    /// Stores the addresses of the end that was just accessed.
    #[inline]
    fn update_end_address(&mut self, side: Side) {
        let (chunk, node) = match side {
            Side::Head => (self.chunks.front(), self.chunks.front().and_then(|chunk| chunk.nodes.front())),
            Side::Tail => (self.chunks.back(), self.chunks.back().and_then(|chunk| chunk.nodes.back())),
        };
        if let (Some(chunk), Some(node)) = (chunk, node) {
            let [chunk_at, node_at] = [std::ptr::from_ref(chunk).addr(), std::ptr::from_ref(node).addr()];
            self.end_addresses[side as usize] =
                EndAddresses { chunk: chunk_at, node: node_at, elements: node.end_address(side) };
        }
    }

    /// Calls `take` with the element at one end, and then removes the element.
    #[inline]
    pub fn pop(&mut self, side: Side, take: impl FnOnce(Element<'_>), limits: &ListLimits) {
        let Some(last) = self.chunks.len().checked_sub(1) else { return };
        let chunk = if side == Side::Head { 0 } else { last };
        let at = if side == Side::Head { 0 } else { self.chunks[chunk].nodes.len() - 1 };
        let emptied = self.update_node(chunk, at, |node| {
            node.decompress();
            let index = if side == Side::Head { 0 } else { node.count() - 1 };
            let mut take = Some(take);
            node.content().visit(index, |element| {
                if let Some(take) = take.take() {
                    take(element);
                }
                false
            });
            node.remove(index, 1);
            node.count() == 0
        });
        if emptied {
            self.remove_node(chunk, at);
            self.update_end_compression(limits);
        }
        self.update_end_address(side);
    }

    /// Calls `visit` with each index and element, starting at `first`, until `visit` returns false. Moves towards the
    /// head if `backwards` is true, else towards the tail.
    pub fn visit(&self, first: usize, backwards: bool, mut visit: impl FnMut(usize, Element<'_>) -> bool) {
        let Some(position) = self.locate(first) else { return };
        let mut index = first;
        if backwards {
            let mut show = |element: Element<'_>| {
                let more = visit(index, element);
                index = index.wrapping_sub(1);
                more
            };
            let nodes = &self.chunks[position.chunk].nodes;
            if !nodes[position.node].content().visit_reverse(position.index, &mut show) {
                return;
            }
            let before = self.chunks.range(..position.chunk).rev().flat_map(|chunk| chunk.nodes.iter().rev());
            let rest = nodes.range(..position.node).rev().chain(before);
            for node in rest {
                if !node.content().visit_reverse(node.count() - 1, &mut show) {
                    return;
                }
            }
        } else {
            let mut show = |element: Element<'_>| {
                let more = visit(index, element);
                index += 1;
                more
            };
            let nodes = &self.chunks[position.chunk].nodes;
            if !nodes[position.node].content().visit(position.index, &mut show) {
                return;
            }
            let after = self.chunks.range(position.chunk + 1..).flat_map(|chunk| &chunk.nodes);
            for node in nodes.range(position.node + 1..).chain(after) {
                if !node.content().visit(0, &mut show) {
                    return;
                }
            }
        }
    }

    /// Replaces the element at an index. Returns false if the index is out of range.
    pub fn set(&mut self, index: usize, text: &[u8], limits: &ListLimits) -> bool {
        let Some(ElementPosition { chunk, node: at, index }) = self.locate(index) else { return false };
        self.update_node(chunk, at, ListNode::decompress);
        let node = &self.chunks[chunk].nodes[at];
        let grown = node.content_bytes() + Element::from_text(text).packed_bytes();
        if node.is_packed()
            && !limits.is_large_element(text)
            && (node.count() == 1 || limits.allows(grown, node.count()))
        {
            self.update_node(chunk, at, |node| node.replace(index, Element::from_text(text)));
            self.compress_if_inner(chunk, at, limits);
        } else {
            // The new element gets its own node. The existing node is split before the old element, which is then
            // removed.
            let (chunk, at) = self.split_node(chunk, at, index);
            self.update_node(chunk, at, |node| node.remove(0, 1));
            let (chunk, at) = self.insert_node(chunk, at, new_node(text, limits));
            self.remove_if_empty(chunk, at + 1);
            self.compress_if_inner(chunk, at, limits);
        }
        true
    }

    /// Removes the node at `at` if the node is empty. If `at` is the end of the chunk, checks the first node of the
    /// next chunk.
    fn remove_if_empty(&mut self, chunk: usize, at: usize) {
        let (chunk, at) = if at < self.chunks[chunk].nodes.len() { (chunk, at) } else { (chunk + 1, 0) };
        if self.chunks.get(chunk).and_then(|chunk| chunk.nodes.get(at)).is_some_and(|node| node.count() == 0) {
            self.remove_node(chunk, at);
        }
    }

    /// Splits a node before the element at `index`. Returns the position of the second part, which starts with this
    /// element. If `index` is 0, the node stays whole. The node must not be compressed.
    fn split_node(&mut self, chunk: usize, at: usize, index: usize) -> (usize, usize) {
        if index == 0 {
            return (chunk, at);
        }
        let tail = self.update_node(chunk, at, |node| node.split_off(index));
        self.insert_node(chunk, at + 1, tail)
    }

    /// Inserts an element before the element at `index`. Appends the new element if `index` is out of range.
    pub fn insert(&mut self, index: usize, text: &[u8], limits: &ListLimits) {
        let Some(ElementPosition { chunk, node: at, index }) = self.locate(index) else {
            return self.push(Side::Tail, text, limits);
        };
        self.update_node(chunk, at, ListNode::decompress);
        let node = &self.chunks[chunk].nodes[at];
        let element = Element::from_text(text);
        let (chunk, at) = if node.is_packed()
            && !limits.is_large_element(text)
            && limits.allows(node.content_bytes() + element.packed_bytes(), node.count() + 1)
        {
            self.update_node(chunk, at, |node| node.insert(index, element));
            (chunk, at)
        } else {
            let (chunk, at) = self.split_node(chunk, at, index);
            self.insert_node(chunk, at, new_node(text, limits))
        };
        self.compress_if_inner(chunk, at, limits);
        self.compress_neighbours(chunk, at, limits);
    }

    /// Compresses the neighbours of a node if they are far enough from both ends. A split may have left these
    /// neighbours uncompressed.
    fn compress_neighbours(&mut self, chunk: usize, at: usize, limits: &ListLimits) {
        if limits.compress_depth == 0 {
            return;
        }
        for at in [at.wrapping_sub(1), at + 1] {
            if self.chunks[chunk].nodes.get(at).is_some() && self.is_inner(chunk, at, limits.compress_depth) {
                self.update_node(chunk, at, ListNode::compress);
            }
        }
    }

    /// Keeps `count` elements, starting at `start`, and removes all others. If the removed nodes are large in total,
    /// they are freed in the background.
    pub fn trim(&mut self, start: usize, count: usize, limits: &ListLimits) {
        let mut garbage = Vec::new();
        self.remove_from_end(Side::Tail, self.len - (start + count).min(self.len), &mut garbage);
        self.remove_from_end(Side::Head, start.min(self.len), &mut garbage);
        self.update_end_compression(limits);
        let bytes: usize = garbage.iter().flat_map(|chunk| &chunk.nodes).map(ListNode::buffer_bytes).sum();
        if bytes >= LAZYFREE_BYTES_MIN {
            LAZYFREE_QUEUE.push_sized(Box::new(garbage), bytes);
        }
    }

    /// Removes `count` elements at one end. Removes whole chunks and nodes if possible, and adds them to `garbage`.
    fn remove_from_end(&mut self, side: Side, mut count: usize, garbage: &mut Vec<Chunk>) {
        let end = |chunks: &VecDeque<Chunk>| if side == Side::Head { 0 } else { chunks.len().saturating_sub(1) };
        while let Some(chunk) = self.chunks.get(end(&self.chunks))
            && count >= chunk.element_count
            && count > 0
        {
            count -= chunk.element_count;
            let at = end(&self.chunks);
            if self.readers.exist() {
                self.notify_readers(at, 0..self.chunks[at].nodes.len(), NodeChange::Remove);
            }
            let Some(removed) = self.chunks.remove(at) else { return };
            self.len -= removed.element_count;
            self.total_nodes -= removed.nodes.len();
            self.buffer_bytes -= removed.nodes.iter().map(ListNode::buffer_bytes).sum::<usize>();
            garbage.push(removed);
        }
        let mut removed_nodes = Chunk::default();
        while count > 0 && !self.chunks.is_empty() {
            let chunk = end(&self.chunks);
            let at = if side == Side::Head { 0 } else { self.chunks[chunk].nodes.len() - 1 };
            let here = self.chunks[chunk].nodes[at].count();
            if count >= here {
                count -= here;
                removed_nodes.nodes.extend(self.remove_node(chunk, at));
            } else {
                self.update_node(chunk, at, |node| {
                    node.decompress();
                    node.remove(if side == Side::Head { 0 } else { here - count }, count);
                });
                count = 0;
            }
        }
        garbage.push(removed_nodes);
    }

    /// Removes up to `count` elements for which `is_match` returns true. Starts at the head, or at the tail if
    /// `backwards` is true. Returns the number of removed elements.
    pub fn remove_matching(
        &mut self,
        backwards: bool,
        count: usize,
        is_match: impl Fn(Element<'_>) -> bool,
        limits: &ListLimits,
    ) -> usize {
        let mut removed = 0;
        let mut next = if backwards { self.last_node() } else { Some((0, 0)) };
        while let Some((chunk, at)) = next
            && removed < count
        {
            let Some(nodes) = self.chunks.get(chunk).map(|chunk| &chunk.nodes) else { break };
            let Some(node) = nodes.get(at) else {
                next = Some((chunk + 1, 0));
                continue;
            };
            let before = if at > 0 { Some((chunk, at - 1)) } else { self.last_node_before(chunk) };
            let has_any = !node.content().visit(0, |element| !is_match(element));
            let mut stays = true;
            if has_any {
                removed += self.remove_from_node(chunk, at, backwards, count - removed, &is_match);
                if self.chunks[chunk].nodes[at].count() == 0 {
                    self.remove_node(chunk, at);
                    stays = false;
                } else if self.is_inner(chunk, at, limits.compress_depth) {
                    self.update_node(chunk, at, ListNode::compress);
                } else if at > 0 && !backwards {
                    stays = !self.merge_with_next(chunk, at - 1, limits);
                } else if backwards {
                    self.merge_with_next(chunk, at, limits);
                }
            }
            next = if backwards { before } else { Some((chunk, at + usize::from(stays))) };
        }
        self.update_end_compression(limits);
        removed
    }

    /// Removes up to `count` matching elements from one node.
    fn remove_from_node(
        &mut self,
        chunk: usize,
        at: usize,
        backwards: bool,
        count: usize,
        is_match: impl Fn(Element<'_>) -> bool,
    ) -> usize {
        self.update_node(chunk, at, |node| {
            node.decompress();
            let mut left = count;
            node.retain(backwards, |element| {
                let remove = left > 0 && is_match(element);
                left -= usize::from(remove);
                !remove
            })
        })
    }

    fn last_node(&self) -> Option<(usize, usize)> {
        self.last_node_before(self.chunks.len())
    }

    fn last_node_before(&self, chunk: usize) -> Option<(usize, usize)> {
        let chunk = chunk.checked_sub(1)?;
        Some((chunk, self.chunks[chunk].nodes.len() - 1))
    }
}

/// Returns true if `left` is less than `count`. Otherwise subtracts `count` from `left` and returns false.
#[inline]
fn skip_unless_within(left: &mut usize, count: usize) -> bool {
    if *left < count {
        return true;
    }
    *left -= count;
    false
}

/// Returns true if the sum of the numbers is at least `least`. Reads only as many numbers as needed.
fn sum_reaches(numbers: impl Iterator<Item = usize>, least: usize) -> bool {
    let mut sum = 0;
    numbers.into_iter().any(|number| {
        sum += number;
        sum >= least
    })
}

/// Returns a node with one element.
fn new_node(text: &[u8], limits: &ListLimits) -> ListNode {
    if limits.is_large_element(text) {
        return ListNode::plain(text);
    }
    let mut node = ListNode::empty();
    node.insert(0, Element::from_text(text));
    node
}

// SAFETY: no other type returns `ValueType::List`.
unsafe impl LargeCollection for LargeList {
    fn static_value_type() -> ValueType {
        ValueType::List
    }

    fn value_type(&self) -> ValueType {
        Self::static_value_type()
    }

    fn len(&self) -> usize {
        self.len
    }

    fn memory_bytes(&self) -> usize {
        size_of::<LargeList>()
            + self.buffer_bytes
            + self.total_nodes * size_of::<ListNode>()
            + self.chunks.len() * size_of::<Chunk>()
    }

    fn readers(&mut self) -> Option<&mut Readers> {
        Some(&mut self.readers)
    }

    fn clone_boxed(&self) -> Box<dyn LargeCollection> {
        Box::new(self.clone())
    }

    fn defragment_part(&mut self, cursor: &mut DefragCursor, relocator: &mut Relocator) -> bool {
        let next_chunk = cursor.state::<usize>();
        if *next_chunk == 0 {
            relocator.relocate_deque(&mut self.chunks);
        }
        let Some(chunk) = self.chunks.get_mut(*next_chunk) else { return false };
        *next_chunk += 1;
        relocator.relocate_deque(&mut chunk.nodes);
        chunk.nodes.iter_mut().for_each(|node| node.defragment(relocator));
        true
    }

    /// Prefetches the end of the list that the command uses, or both ends.
    fn prefetch_step(&self, hint: &mut PrefetchHint<'_>, _step: u32) -> bool {
        if hint.target != PrefetchTarget::ListTail {
            self.end_addresses[Side::Head as usize].prefetch();
        }
        if hint.target != PrefetchTarget::ListHead {
            self.end_addresses[Side::Tail as usize].prefetch();
        }
        false
    }
}
