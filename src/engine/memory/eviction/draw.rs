//! Divides the keys of a slot into *draws*: small groups that eviction samples together. Each key that the policy can
//! evict is in one draw. The *weight* of a slot is the number of its draws. It may change only if the slot enters
//! `Keyspace::resized`.

use std::ops::Range;

use crate::base::random;
use crate::store::expiry_ranges::RANGE_ENTRIES;
use crate::store::key_counts::has_few_expiries;
use crate::store::{DbIndex, DbRef, ListedKeys, SlotData};

/// Larger draws would be faster. But databases often have equal key names, and such keys have similar scores.
const LISTED_KEYS_PER_DRAW: usize = 3;

pub(super) enum Draw<'a> {
    Bucket(DbIndex, DbRef<'a>, u32),
    /// A random range with expiry times, in a table in which few keys can be evicted.
    ExpiringRange(DbIndex),
    /// The listed keys with these ranks.
    Listed(ListedKeys<'a>, Range<usize>),
}

impl<'a> Draw<'a> {
    /// Returns `count` random draws of a slot, or none if it has no weight.
    #[inline]
    pub fn random(slot: &'a SlotData, is_volatile: bool, count: usize) -> impl Iterator<Item = Draw<'a>> {
        let weight = u64::from(slot_weight(slot, is_volatile));
        (0..if weight > 0 { count } else { 0 }).map(move |_| Draw::nth(slot, is_volatile, random::below(weight) as u32))
    }

    #[inline]
    fn nth(slot: &'a SlotData, is_volatile: bool, mut drawn: u32) -> Draw<'a> {
        for (index, db) in slot.tables() {
            match drawn.checked_sub(table_weight(db, is_volatile)) {
                Some(rest) => drawn = rest,
                None if is_sparse(db, is_volatile) => return Draw::ExpiringRange(index),
                None => return Draw::Bucket(index, db, drawn),
            }
        }
        let first = drawn as usize * LISTED_KEYS_PER_DRAW;
        Draw::Listed(slot.listed_keys(is_volatile), first..first + LISTED_KEYS_PER_DRAW)
    }

    #[inline]
    pub fn prefetch_bucket(&self) {
        if let Draw::Bucket(_, db, bucket) = self {
            db.prefetch_bucket(*bucket);
        }
    }

    #[inline]
    pub fn prefetch_entries(&self) {
        match self {
            Draw::Bucket(_, db, bucket) => db.prefetch_bucket_entries(*bucket),
            Draw::Listed(keys, ranks) => keys.get(ranks.clone()).for_each(|(_, _, entry)| entry.prefetch_header()),
            Draw::ExpiringRange(_) => {}
        }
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
    is_volatile && has_few_expiries(db.len() as u64, db.expiring_count() as u64)
}
