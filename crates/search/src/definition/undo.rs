//! Reads the entries with which disk format 2 stored the history of indexes. Each one reverses the change of one name.
//!
//! ```text
//! undo    the name: 0 for an index or 1 for a dictionary, and its bytes; its old version; an action. See `wire.rs`
//! action  0 to remove the item, or 1 and the stored form of the old item,
//!         or 2, a list with the added parts, and a list with the removed parts
//! part    0 and an alias, or 1 and a group and a synonym, or 2 and a word of a dictionary,
//!         or 3 and a list with `Definition::arguments`
//! ```

use std::sync::Arc;

use super::{Definition, Definitions, Item, ItemName, Synonyms, Version};
use crate::wire::Decoder;

impl Definitions {
    /// Applies an undo, and returns its name. It has no effect if its change did not happen. Returns `None` and changes
    /// nothing if the bytes are damaged.
    pub fn undo(&mut self, bytes: &[u8]) -> Option<ItemName> {
        let (name, version, item) = Decoder::read_all(bytes, |decoder| {
            let (name, version) = (ItemName::decode(decoder)?, Version::decode(decoder)?);
            let item = match decoder.number()? {
                0 => None,
                1 => Some(Item::decode(decoder.bytes()?).filter(|item| item.name() == name)?),
                2 => {
                    let mut item = self.item(&name).cloned();
                    for is_added in [false, true] {
                        decoder.list::<(), ()>(|decoder| edit(decoder, item.as_mut(), is_added))?;
                    }
                    // A dictionary can only become empty if later undos are missing.
                    item.filter(|item| !matches!(item, Item::Dictionary(dictionary) if dictionary.words.is_empty()))
                }
                _ => return None,
            };
            Some((name, version, item))
        })?;
        self.set(name.clone(), version, item);
        Some(name)
    }
}

/// Reads a part, and adds it to the item or removes it.
fn edit(decoder: &mut Decoder<'_>, item: Option<&mut Item>, is_added: bool) -> Option<()> {
    match (decoder.number()?, item) {
        (0, Some(Item::Index(index))) if is_added => _ = index.aliases.insert(decoder.bytes()?.to_vec()),
        (0, Some(Item::Index(index))) => _ = index.aliases.remove(decoder.bytes()?),
        (2, Some(Item::Dictionary(dictionary))) if is_added => _ = dictionary.words.insert(decoder.bytes()?),
        (2, Some(Item::Dictionary(dictionary))) => _ = dictionary.words.remove(decoder.bytes()?),
        (0 | 2, _) => _ = decoder.bytes()?,
        (1, item) => {
            let (group, word) = (decoder.bytes()?, decoder.bytes()?);
            if let Some(Item::Index(index)) = item {
                let change = if is_added { Synonyms::add } else { Synonyms::remove };
                change(Arc::make_mut(&mut index.synonyms), group, word);
            }
        }
        (3, item) => {
            let arguments: Vec<Vec<u8>> = decoder.list(|decoder| decoder.bytes().map(<[u8]>::to_vec))?;
            let definition = Definition::parse_stored(&arguments).ok()?;
            if let Some(Item::Index(index)) = item.filter(|_| is_added) {
                index.definition = definition.into();
            }
        }
        _ => return None,
    }
    Some(())
}
