//! The file with the indexes and dictionaries that were removed last. A restore to an earlier moment brings them back.
//!
//! ```text
//! file   a payload as for FUNCTION DUMP, with the oldest entry first
//! entry  the Unix time of the removal in milliseconds, in 8 bytes; the stored form of the item
//! ```
//! A server can start without this file. So an error here never fails the removal itself.

use std::sync::Arc;

use cairn_search::{Definitions, Item};

use super::file::{read_file, replace_file};
use crate::base::{clock, random};
use crate::log::storage::Storage;
use crate::rdb::libraries;

pub(super) const FILE_NAME: &str = "removed-indexes";
/// Older entries are dropped above this size. Those of the last removal always stay.
const OLD_BYTES_MAX: usize = 1 << 20;

fn entries(storage: &dyn Storage) -> Vec<Vec<u8>> {
    read_file(storage, FILE_NAME).ok().and_then(|bytes| libraries::decode(&bytes).ok()).unwrap_or_default()
}

fn is_temporary(item: &Item) -> bool {
    matches!(item, Item::Index(index) if index.definition.idle_seconds_max.is_some())
}

/// Returns the stored forms of the items that only `old` has. Leaves out temporary indexes.
pub(super) fn find(old: &Definitions, new: &Definitions) -> Vec<Vec<u8>> {
    old.items().filter(|item| new.item(&item.name()).is_none() && !is_temporary(item)).map(Item::encode).collect()
}

/// Adds items that [`find`] has returned, with the Unix time of their removal.
pub(super) fn note(storage: &Arc<dyn Storage>, items: &[Vec<u8>], time_ms: u64) {
    let added: Vec<Vec<u8>> = items.iter().map(|item| [&time_ms.to_le_bytes()[..], item].concat()).collect();
    if added.is_empty() {
        return;
    }
    let (earlier, mut bytes) = (entries(&**storage), 0);
    let last_dropped = earlier.iter().rposition(|entry| {
        bytes += entry.len();
        bytes > OLD_BYTES_MAX
    });
    let all = earlier[last_dropped.map_or(0, |index| index + 1)..].iter().chain(&added);
    if let Err(error) = replace_file(storage, FILE_NAME, &libraries::encode(all.map(Vec::as_slice), false)) {
        tracing::warn!("A restore to an earlier time will lack the removed indexes: {error}");
    }
}

/// Adds each item that was removed after the Unix time `moment_ms`, in place of a newer one with its name. Removes
/// the temporary indexes, because they would delete restored keys.
pub fn prepare_restore(storage: &dyn Storage, moment_ms: u64, definitions: &mut Definitions) {
    let item_of = |entry: &Vec<u8>| {
        let (time, stored) = entry.split_first_chunk()?;
        (u64::from_le_bytes(*time) > moment_ms).then(|| Item::decode(stored))?
    };
    // If a name was removed twice, use the first removal. The last change wins, so reverse the entries.
    let items = entries(storage).iter().rev().filter_map(item_of).collect::<Vec<_>>().into_iter();
    let removals = definitions.items().filter(|item| is_temporary(item)).map(|item| (item.name(), None));
    let changes = removals.chain(items.map(|item| (item.name(), Some(item)))).collect();
    if definitions.highest_version() == Default::default() {
        definitions.apply(changes);
    } else {
        definitions.merge(&definitions.with_new_versions(changes, clock::unix_ms(), random::below(u64::MAX)));
    }
}
