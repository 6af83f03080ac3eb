//! The indexes of a server at one moment. A change of the catalog replaces the whole set.

use std::ops::Deref;
use std::sync::Arc;

use super::LiveIndex;
use super::prefix_tree::PrefixTree;

#[derive(Default)]
pub struct IndexSet {
    /// Sorted by name.
    all: Vec<Arc<LiveIndex>>,
    /// For each prefix, the positions of its indexes in `all`.
    prefixes: PrefixTree,
    /// The indexes with SKIPINITIALSCAN.
    pub(super) skipping: Vec<Arc<LiveIndex>>,
}

impl IndexSet {
    pub(super) fn new(all: Vec<Arc<LiveIndex>>) -> IndexSet {
        let mut prefixes = PrefixTree::default();
        all.iter().enumerate().for_each(|(place, live)| prefixes.insert(&live.definition().prefixes, place));
        let skipping = all.iter().filter(|live| live.definition().skips_old_keys()).cloned().collect();
        IndexSet { all, prefixes, skipping }
    }

    pub(super) fn find(&self, name: &[u8]) -> Option<&Arc<LiveIndex>> {
        self.all.binary_search_by(|live| live.name[..].cmp(name)).ok().map(|place| &self.all[place])
    }

    /// Returns the places of the indexes that have a prefix of the key.
    #[inline]
    pub(super) fn places_for(&self, key: &[u8]) -> impl Iterator<Item = usize> {
        self.prefixes.find(key)
    }
}

impl Deref for IndexSet {
    type Target = [Arc<LiveIndex>];

    fn deref(&self) -> &[Arc<LiveIndex>] {
        &self.all
    }
}
