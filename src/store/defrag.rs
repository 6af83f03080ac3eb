//! Cursors for the defragmentation of a large collection. The collection may change between two steps. Then the steps
//! may miss some allocations.

#![allow(unsafe_code)]

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use crate::base::relocator::Relocator;

/// Number of keys of a tree that one step visits.
const KEYS_PER_STEP: usize = 256;
/// A node of a B-tree has about this many keys.
const KEYS_PER_NODE: usize = 8;

/// The progress in one collection. Each type of collection has its own type of state.
#[derive(Default)]
pub struct DefragCursor(Option<Box<dyn Any + Send>>);

impl DefragCursor {
    /// Returns the state. It begins with its default value, also if the key has changed its type.
    pub fn state<T: Any + Send + Default>(&mut self) -> &mut T {
        self.0.take_if(|state| !state.is::<T>());
        self.0.get_or_insert_with(|| Box::new(T::default())).downcast_mut().expect("the state has this type")
    }
}

type KeyRange<K> = (Bound<K>, Bound<K>);

/// A B-tree of the standard library.
pub(super) trait Tree<K> {
    fn keys_from<'a>(&'a self, start: Bound<&K>) -> impl Iterator<Item = &'a K>
    where
        K: 'a;

    /// Removes a range and inserts it again, so that it gets new nodes.
    fn reinsert(&mut self, keys: KeyRange<K>);
}

impl<K: Ord, V> Tree<K> for BTreeMap<K, V> {
    fn keys_from<'a>(&'a self, start: Bound<&K>) -> impl Iterator<Item = &'a K>
    where
        K: 'a,
    {
        self.range((start, Bound::Unbounded)).map(|(key, _)| key)
    }

    fn reinsert(&mut self, keys: KeyRange<K>) {
        let items: Vec<_> = self.extract_if(keys, |_, _| true).collect();
        // An empty tree would keep its root.
        if self.is_empty() { *self = items.into_iter().collect() } else { self.extend(items) }
    }
}

impl<K: Ord> Tree<K> for BTreeSet<K> {
    fn keys_from<'a>(&'a self, start: Bound<&K>) -> impl Iterator<Item = &'a K>
    where
        K: 'a,
    {
        self.range((start, Bound::Unbounded))
    }

    fn reinsert(&mut self, keys: KeyRange<K>) {
        let items: Vec<_> = self.extract_if(keys, |_| true).collect();
        if self.is_empty() { *self = items.into_iter().collect() } else { self.extend(items) }
    }
}

/// The progress in a [`Tree`].
#[derive(Default)]
pub(super) enum TreeCursor<K> {
    #[default]
    Start,
    At(K),
    End,
}

impl<K: Ord + Clone> TreeCursor<K> {
    /// Replaces the nodes of the next keys if they are in sparse pages. Returns the range of these keys, or `None` at
    /// the end.
    pub fn step(&mut self, tree: &mut impl Tree<K>, relocator: &mut Relocator) -> Option<KeyRange<K>> {
        let start = match std::mem::replace(self, TreeCursor::End) {
            TreeCursor::Start => Bound::Unbounded,
            TreeCursor::At(key) => Bound::Included(key),
            TreeCursor::End => return None,
        };
        let (mut end, mut nodes, mut sparse_nodes) = (Bound::Unbounded, 0, 0);
        for (rank, key) in tree.keys_from(start.as_ref()).enumerate().step_by(KEYS_PER_NODE) {
            if rank >= KEYS_PER_STEP {
                (*self, end) = (TreeCursor::At(key.clone()), Bound::Excluded(key.clone()));
                break;
            }
            nodes += 1;
            // SAFETY: the key is stored in a node, which the tree has allocated.
            sparse_nodes += u64::from(unsafe { relocator.is_in_half_empty_slab(key) });
        }
        let keys = (nodes > 0).then_some((start, end))?;
        if 4 * sparse_nodes >= nodes {
            tree.reinsert(keys.clone());
            relocator.moved_count += nodes;
        } else {
            relocator.kept_count += nodes;
        }
        Some(keys)
    }

    /// Like [`TreeCursor::step`], and moves the memory of each value with `move_value`. Returns false at the end.
    pub fn step_with_values<V>(
        &mut self,
        map: &mut BTreeMap<K, V>,
        relocator: &mut Relocator,
        move_value: impl Fn(&mut V, &mut Relocator),
    ) -> bool {
        let Some(keys) = self.step(map, relocator) else { return false };
        map.range_mut(keys).for_each(|(_, value)| move_value(value, relocator));
        true
    }
}

/// The progress in a map whose values need several steps each. `S` is the progress in one value.
pub(super) struct NestedCursor<K, S> {
    nodes: TreeCursor<K>,
    /// The key of the current value.
    key: Bound<K>,
    state: S,
}

impl<K, S: Default> Default for NestedCursor<K, S> {
    fn default() -> Self {
        NestedCursor { nodes: TreeCursor::Start, key: Bound::Unbounded, state: S::default() }
    }
}

impl<K: Ord + Clone, S: Default> NestedCursor<K, S> {
    /// Runs one step in the map or in a value. Like `step_in_value`, returns false at the end.
    pub fn step<V>(
        &mut self,
        map: &mut BTreeMap<K, V>,
        relocator: &mut Relocator,
        step_in_value: impl FnOnce(&mut V, &mut S, &mut Relocator) -> bool,
    ) -> bool {
        if self.nodes.step(map, relocator).is_some() {
            return true;
        }
        let Some((key, value)) = map.range_mut((self.key.clone(), Bound::Unbounded)).next() else { return false };
        if !step_in_value(value, &mut self.state, relocator) {
            (self.key, self.state) = (Bound::Excluded(key.clone()), S::default());
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_steps_visit_each_value_once_and_keep_the_content() {
        let (mut map, mut relocator) = (BTreeMap::new(), Relocator::new().unwrap());
        map.extend((0..30_000u64).map(|key| (key, 0u64)));
        map.retain(|key, _| key % 500 < 50);
        crate::base::memory::flush_thread_cache();
        let (keys, mut cursor): (Vec<u64>, _) = (map.keys().copied().collect(), TreeCursor::default());
        while cursor.step_with_values(&mut map, &mut relocator, |visits, _| *visits += 1) {}
        assert!(relocator.moved_count > 0);
        assert!(map.into_iter().eq(keys.into_iter().map(|key| (key, 1))));
    }
}
