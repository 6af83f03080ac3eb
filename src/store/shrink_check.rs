//! Checks in short steps that the keys of a large table are spread evenly enough for a smaller array.
//!
//! A scan visits the keys in the order of their buckets. If it removes them, as expiry does, the remaining keys are all in
//! one part of the array. In a smaller array they would overflow this part, and each search would read thousands of buckets.

use super::buckets::Buckets;

/// Maximum number of keys that may overflow one part of the smaller array.
pub(super) const OVERFLOW_KEYS_MAX: u32 = 256;

pub(super) struct ShrinkCheck {
    /// Number of keys for which the smaller array has room.
    pub capacity: u32,
    next_bucket: u32,
    /// The keys before `next_bucket` that overflow. It is multiplied by the number of buckets, to avoid fractions.
    overflow: u64,
    /// The bucket at which this overflow has begun.
    overflow_start: u32,
}

impl ShrinkCheck {
    pub fn new(capacity: u32) -> ShrinkCheck {
        ShrinkCheck { capacity, next_bucket: 0, overflow: 0, overflow_start: 0 }
    }

    /// Checks the next `steps` buckets. Returns true when all have passed. A crowded part is checked again and again.
    pub fn advance(&mut self, buckets: &Buckets, steps: u32) -> bool {
        let count = u64::from(buckets.bucket_count());
        for bucket in self.next_bucket..(self.next_bucket + steps).min(buckets.bucket_count()) {
            let keys = buckets.live_indexes(bucket).count() as u64;
            self.overflow = (self.overflow + keys * count).saturating_sub(self.capacity.into());
            self.next_bucket = bucket + 1;
            if self.overflow == 0 {
                self.overflow_start = self.next_bucket;
            } else if self.overflow > u64::from(OVERFLOW_KEYS_MAX) * count {
                (self.next_bucket, self.overflow) = (self.overflow_start, 0);
                return false;
            }
        }
        self.next_bucket == buckets.bucket_count()
    }
}
