//! Finds the slots of the keys of an RDB file, for readers without a keyspace.

use super::reader::RdbEvent;
use crate::base::key_slot::SlotId;
use crate::store::DbIndex;
use crate::store::placement::{Placement, Rules};

#[derive(Default)]
pub struct KeySlots {
    rules: Rules,
    pub db: u64,
}

impl KeySlots {
    /// Call this for each event.
    pub fn follow(&mut self, event: &RdbEvent<'_>) {
        match event {
            RdbEvent::SelectDb(db) => self.db = *db,
            RdbEvent::CatalogItem(item) if let Some(rules) = Rules::decode(item) => self.rules = rules,
            _ => {}
        }
    }

    pub fn slot(&self, key: &[u8]) -> SlotId {
        placement_in(&self.rules, self.db).slot(key)
    }
}

/// A file can have higher databases than a rule.
pub fn placement_in(rules: &Rules, db: u64) -> Placement<'_> {
    DbIndex::try_from(db).map_or(Placement::ByName, |db| rules.placement(db))
}
