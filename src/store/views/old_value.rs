//! The value that a key had before a change, as far as queries can read it.

use std::sync::Arc;

use cairn_series::Series;
use parking_lot::Mutex;

use crate::base::budget::{Budget, Lease};
use crate::base::memory::{self, Gauge};
use crate::store::series::labels::Listing;
use crate::store::series::{listing_of, series_of};
use crate::store::{Entry, EntryRef, StoredEntry, ValueType};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::store) enum KeyChange {
    Inserted,
    Updated,
    Removed,
}

/// A value without a copy is lost.
#[derive(Clone)]
pub(in crate::store) enum OldValue {
    /// The key did not exist, or had another type.
    Missing,
    Document(Option<Arc<Copied<Entry>>>),
    /// The listing keeps the key in the index of labels.
    Series(Option<Arc<Listing>>, Option<Arc<Copied<ExpiringSeries>>>),
}

type ExpiringSeries = (Series, Option<u64>);

pub(in crate::store) struct Copied<T> {
    /// Several views can share it.
    pub value: Mutex<T>,
    _lease: Lease,
    _gauge: Gauge,
}

impl OldValue {
    /// Returns the value without a copy.
    pub fn of(entry: StoredEntry<'_>, change: KeyChange) -> OldValue {
        match entry.value_type() {
            _ if change == KeyChange::Inserted => OldValue::Missing,
            ValueType::Hash | ValueType::Json => OldValue::Document(None),
            ValueType::TimeSeries => OldValue::Series(listing_of(entry.0).cloned(), None),
            _ => OldValue::Missing,
        }
    }

    pub fn has_copy(&self) -> bool {
        matches!(self, OldValue::Document(Some(_)) | OldValue::Series(_, Some(_)))
    }

    /// Adds a copy of the entry, if it fits into the budget.
    pub fn copy(&mut self, entry: EntryRef<'_>, change: KeyChange, budget: &Arc<Budget>) {
        // A copy of a hash shares nothing. After a removal, only the copy keeps the shared memory of another type.
        let owns_all = entry.has_type(ValueType::Hash) || change == KeyChange::Removed;
        let Some(lease) = budget.try_lease(if owns_all { entry.memory_bytes() as u64 } else { 0 }) else { return };
        match self {
            OldValue::Missing => {}
            OldValue::Document(copy) => *copy = Copied::new(lease, || entry.clone_with_key(entry.key(), 0)),
            OldValue::Series(_, copy) => *copy = Copied::new(lease, || (series_of(entry).clone(), entry.expiry_ms())),
        }
    }
}

impl<T> Copied<T> {
    /// Returns `None` if the copy needs more than the lease, and the lease cannot grow.
    fn new(mut lease: Lease, copy: impl FnOnce() -> T) -> Option<Arc<Copied<T>>> {
        memory::run_job(|| {
            let (before, value, mut gauge) = (memory::thread_bytes(), copy(), Gauge::default());
            let bytes = lease.bytes().max((memory::thread_bytes() - before).max(0) as u64) + size_of::<Self>() as u64;
            lease.try_resize(bytes).then(|| {
                gauge.set(bytes);
                Arc::new(Copied { value: Mutex::new(value), _lease: lease, _gauge: gauge })
            })
        })
    }
}
