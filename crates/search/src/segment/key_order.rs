//! The documents of a segment in the order of their keys. With it, a search finds the first of many equal hits quickly.

use super::packed::{Integers, Strings};
use super::terms::head;

/// The memory that [`sort`] needs for each document.
pub const DOCUMENT_BYTES: usize = 24;

pub fn sort(keys: &Strings) -> Integers {
    let all = || (0..keys.len()).map(|document| keys.get(document));
    let first = all().next().unwrap_or_default();
    let shared = all().fold(first, |shared, key| {
        if key.starts_with(shared) {
            shared
        } else {
            &shared[..shared.iter().zip(key).take_while(|(a, b)| a == b).count()]
        }
    });
    // Most comparisons need only the first bytes after the prefix that all keys have.
    let mut order: Vec<(u64, u32)> = all().map(|key| head(&key[shared.len()..])).zip(0..).collect();
    order.sort_unstable_by_key(|(head, _)| *head);
    for equal in order.chunk_by_mut(|one, other| one.0 == other.0) {
        equal.sort_unstable_by_key(|(_, document)| keys.get(*document as usize));
    }
    Integers::new(&order.iter().map(|(_, document)| *document).collect::<Vec<_>>())
}
