//! The file with the indexes and dictionaries that were removed last. A restore to an earlier moment brings them back.
//!
//! ```text
//! file   a payload as for FUNCTION DUMP, with the oldest entry first
//! entry  the Unix time of the removal in milliseconds, in 8 bytes; the stored form of the item
//! ```
//! A server can start without this file. So an error here never fails the removal itself.

use std::collections::BTreeSet;
use std::sync::Arc;

use cairn_search::{Change, Definitions, Item, ItemName, NamedDefinition};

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

/// Adds the items that were removed after the Unix time `moment_ms`. Removes the temporary indexes, because they would
/// delete restored keys.
pub fn prepare_restore(storage: &dyn Storage, moment_ms: u64, definitions: &mut Definitions) {
    let item_of = |entry: &Vec<u8>| {
        let (time, stored) = entry.split_first_chunk()?;
        (u64::from_le_bytes(*time) > moment_ms).then(|| Item::decode(stored))?
    };
    let changes = changes_for_restore(entries(storage).iter().filter_map(item_of).collect(), definitions);
    if definitions.highest_version() == Default::default() {
        definitions.apply(changes);
    } else {
        definitions.merge(&definitions.with_new_versions(changes, clock::unix_ms(), random::below(u64::MAX)));
    }
}

/// `removed` has the oldest removal first. A removed index replaces a current index with the same name, and takes its
/// aliases back. A current dictionary stays, because a dictionary is removed only with its last words or by a flush.
fn changes_for_restore(mut removed: Vec<Item>, current: &Definitions) -> Vec<Change> {
    // If a name was removed twice, use the first removal.
    let mut restored = BTreeSet::new();
    removed.retain(|item| {
        (matches!(item, Item::Index(_)) || current.item(&item.name()).is_none()) && restored.insert(item.name())
    });
    let (temporary, kept): (Vec<&Item>, Vec<&Item>) =
        current.items().filter(|item| !restored.contains(&item.name())).partition(|item| is_temporary(item));
    let mut changes: Vec<Change> = temporary.iter().map(|item| (item.name(), None)).collect();
    if removed.is_empty() {
        return changes;
    }
    // Each name must refer to one index. So an alias goes to the first index that has it, unless an index has this name.
    let items: Vec<Item> = removed.into_iter().chain(kept.into_iter().cloned()).collect();
    let mut taken: BTreeSet<ItemName> = items.iter().map(Item::name).collect();
    for mut item in items {
        let mut is_changed = restored.contains(&item.name());
        if let Item::Index(NamedDefinition { aliases, .. }) = &mut item {
            let count = aliases.len();
            aliases.retain(|alias| taken.insert(ItemName::Index(alias.clone())));
            is_changed |= aliases.len() < count;
        }
        if is_changed {
            changes.push((item.name(), Some(item)));
        }
    }
    changes
}

#[cfg(test)]
mod tests {
    use cairn_search::{Definition, Dictionary};

    use super::*;

    fn index(name: &str, field: &str, aliases: &[&str]) -> Item {
        let definition = Definition::parse(["SCHEMA", field, "TAG"].map(Vec::from).into()).unwrap();
        let aliases = aliases.iter().map(|alias| Vec::from(*alias)).collect();
        Item::Index(NamedDefinition { aliases, ..NamedDefinition::new(name.into(), definition.into()) })
    }

    fn dictionary(word: &str) -> Item {
        Item::Dictionary(Dictionary { name: b"words".into(), words: [word.into()].into() })
    }

    #[test]
    fn a_restored_index_takes_back_its_name_and_its_aliases() {
        let mut definitions = Definitions::default();
        let current = [index("a", "new", &["shared", "own", "m"]), index("i", "new", &[]), dictionary("new")];
        definitions.apply(current.map(|item| (item.name(), Some(item))));
        let removed = [
            index("i", "old", &["shared", "a"]),
            index("i", "later", &[]),
            index("m", "old", &["shared"]),
            dictionary("old"),
        ];
        definitions.apply(changes_for_restore(removed.into(), &definitions));
        let expected =
            [index("a", "new", &["own"]), index("i", "old", &["shared"]), index("m", "old", &[]), dictionary("new")];
        assert!(definitions.stored_forms().eq(expected.iter().map(Item::encode)));
    }
}
