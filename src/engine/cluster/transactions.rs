//! What a node keeps about the transactions across shards that it coordinates.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use crate::base::slot_set::SlotSet;
use crate::cluster::NodeId;
use crate::cluster::transactions::TransactionId;
use crate::cluster::transactions::record::Stage;
use crate::engine::Engine;
use crate::engine::catalog::Catalog;
use crate::store::{DbIndex, Keyspace};

/// Number of prefixes that are counted. A new one replaces the rarest.
const PREFIXES_MAX: usize = 16;
const PREFIX_BYTES_MAX: usize = 64;

#[derive(Default)]
pub struct Transactions {
    /// For each shard, the committed transactions whose records it may remove.
    pub finished: Mutex<BTreeMap<NodeId, Vec<TransactionId>>>,
    /// Empty keyspaces for the commands that need the values of several shards.
    pub spare_keyspaces: Mutex<Vec<Keyspace>>,
    /// Copies of the libraries that such commands have needed on a node without them, such as a witness.
    pub borrowed_libraries: Mutex<Catalog>,
    prefixes: Mutex<Vec<PrefixCount>>,
}

/// With a rule for this prefix, this many transactions would have needed only one shard.
#[derive(Clone)]
pub struct PrefixCount {
    pub db: DbIndex,
    pub prefix: Vec<u8>,
    pub count: u64,
}

impl Transactions {
    /// Counts transactions whose keys all begin with `common`. Only the part up to the first colon is kept.
    pub fn count_prefix(&self, db: DbIndex, common: &[u8], count: u64) {
        let prefix =
            &common[..common.iter().take(PREFIX_BYTES_MAX).position(|byte| *byte == b':').map_or(0, |at| at + 1)];
        let mut prefixes = self.prefixes.lock();
        if let Some(known) = prefixes.iter_mut().find(|known| known.db == db && known.prefix == prefix) {
            known.count += count;
            return;
        }
        prefixes.sort_by_key(|known| std::cmp::Reverse(known.count));
        prefixes.truncate(PREFIXES_MAX - 1);
        prefixes.push(PrefixCount { db, prefix: prefix.to_vec(), count });
    }

    /// The most frequent one is first.
    pub fn prefixes(&self) -> Vec<PrefixCount> {
        let mut prefixes = self.prefixes.lock().clone();
        prefixes.sort_by_key(|known| std::cmp::Reverse(known.count));
        prefixes
    }

    pub fn reset_prefixes(&self) {
        self.prefixes.lock().clear();
    }
}

impl Engine {
    /// Returns true if these slots must stay on this shard for now. A prepared record needs its slots. Other shards can ask
    /// for any record, so a shard with records must keep a slot.
    pub fn has_records_for(&self, leaving: &SlotSet) -> bool {
        let (catalog, topology) = (self.catalog.current(), self.cluster.topology());
        let are_last = || topology.as_ref().is_some_and(|it| it.counted_slots(true).without(leaving).is_empty());
        let mut prepared = catalog.transactions.values().filter(|record| record.head.stage == Stage::Prepared);
        prepared.any(|record| leaving.iter().any(|slot| record.head.slots.contains(slot)))
            || !catalog.transactions.is_empty() && are_last()
    }
}
