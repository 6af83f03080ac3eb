//! Divides the keys of a slot into *draws*: small groups that eviction samples together. Each key that the policy can
//! evict is in one draw. The *weight* of a slot is the number of its draws.

use std::ops::Range;

use crate::base::random;
use crate::store::expiry_ranges::RANGE_ENTRIES;
use crate::store::{DbIndex, DbRef, SlotData};

/// More keys would be cheaper. But databases often have equal key names, and such keys have similar scores.
const LISTED_KEYS_PER_DRAW: usize = 3;

pub(super) enum Draw {
    Bucket(DbIndex, u32),
    /// A random range with expiry times, in a table in which few keys can be evicted.
    ExpiringRange(DbIndex),
    /// Ranks in [`SlotData::listed_keys`].
    Listed(Range<usize>),
}

impl Draw {
    #[inline]
    pub fn random(slot: &SlotData, is_volatile: bool) -> Option<Draw> {
        let weight = Some(slot_weight(slot, is_volatile)).filter(|weight| *weight > 0)?;
        let mut drawn = random::below(weight.into()) as u32;
        for (index, db) in slot.tables() {
            match drawn.checked_sub(table_weight(db, is_volatile)) {
                Some(rest) => drawn = rest,
                None if is_sparse(db, is_volatile) => return Some(Draw::ExpiringRange(index)),
                None => return Some(Draw::Bucket(index, drawn)),
            }
        }
        let first = drawn as usize * LISTED_KEYS_PER_DRAW;
        Some(Draw::Listed(first..first + LISTED_KEYS_PER_DRAW))
    }
}

#[inline]
pub(super) fn slot_weight(slot: &SlotData, is_volatile: bool) -> u32 {
    if slot.is_hidden() {
        return 0;
    }
    let of_list = slot.listed_keys(is_volatile).count().div_ceil(LISTED_KEYS_PER_DRAW) as u32;
    slot.tables().map(|(_, db)| table_weight(db, is_volatile)).fold(of_list, u32::saturating_add)
}

#[inline]
fn table_weight(db: DbRef<'_>, is_volatile: bool) -> u32 {
    match is_sparse(db, is_volatile) {
        _ if db.is_empty() => 0,
        true => db.expiring_count().min(db.len().div_ceil(RANGE_ENTRIES)) as u32,
        false => db.bucket_count(),
    }
}

/// Returns true if a random bucket of this table would rarely have a key that can be evicted.
#[inline]
fn is_sparse(db: DbRef<'_>, is_volatile: bool) -> bool {
    is_volatile && db.expiring_count() * 16 < db.len()
}
