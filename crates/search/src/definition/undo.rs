//! Reverses changes of definitions, for a restore to an earlier time. Temporary indexes count as missing.
//!
//! ```text
//! put     the stored form of the item
//! remove  "#!remove 1\n"; the name
//! edit    "#!edit 1\n"; the name; a list with the added parts; a list with the removed parts
//! name    0 for an index or 1 for a dictionary; its bytes
//! part    0 and an alias, or 1 and a group and a synonym, or 2 and a word of a dictionary. See `wire.rs`
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Change, Definitions, Item, ItemName, Version};
use crate::wire::{Decoder, Encoder};

const REMOVE_START: &[u8] = b"#!remove 1\n";
const EDIT_START: &[u8] = b"#!edit 1\n";

/// Reverses the change of one name. It has no effect if this change did not happen.
#[derive(Debug, PartialEq)]
pub struct Undo(Action);

#[derive(Debug, PartialEq)]
enum Action {
    Put(Item),
    Remove(ItemName),
    /// Has only the difference, because a dictionary or the synonyms of an index can be large.
    Edit {
        name: ItemName,
        added: Vec<Part>,
        removed: Vec<Part>,
    },
}

#[derive(Debug, PartialEq)]
enum Part {
    Alias(Vec<u8>),
    Synonym { group: Vec<u8>, word: Vec<u8> },
    Word(Vec<u8>),
}

impl Undo {
    /// Returns one undo for each name that differs.
    pub fn between(old: &Definitions, new: &Definitions) -> Vec<Undo> {
        let new_names = new.changes().filter(|(name, _)| old.version(name).is_none());
        let action = |(name, _): (&ItemName, _)| {
            Action::between(name, non_temporary_item(old, name), non_temporary_item(new, name))
        };
        old.changes().chain(new_names).filter_map(action).map(Undo).collect()
    }

    fn apply(self, items: &mut BTreeMap<ItemName, Item>) {
        match self.0 {
            Action::Put(item) => _ = items.insert(item.name(), item),
            Action::Remove(name) => _ = items.remove(&name),
            Action::Edit { name, added, removed } => {
                let Some(item) = items.get_mut(&name) else { return };
                added.into_iter().for_each(|part| part.remove_from(item));
                removed.into_iter().for_each(|part| part.add_to(item));
            }
        }
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut encoder = Encoder::default();
        let start = match &self.0 {
            Action::Put(item) => return item.encode(),
            Action::Remove(name) => {
                name.encode(&mut encoder);
                REMOVE_START
            }
            Action::Edit { name, added, removed } => {
                name.encode(&mut encoder);
                encoder.list(added, |encoder, part| part.encode(encoder));
                encoder.list(removed, |encoder, part| part.encode(encoder));
                EDIT_START
            }
        };
        [start, &encoder.finish()].concat()
    }

    /// Returns `None` if the bytes are damaged, or if they have an option that this version lacks.
    pub fn decode(bytes: &[u8]) -> Option<Undo> {
        let action = if let Some(rest) = bytes.strip_prefix(REMOVE_START) {
            Decoder::read_all(rest, ItemName::decode).map(Action::Remove)
        } else if let Some(rest) = bytes.strip_prefix(EDIT_START) {
            Decoder::read_all(rest, |decoder| {
                let name = ItemName::decode(decoder)?;
                Some(Action::Edit { name, added: decoder.list(Part::decode)?, removed: decoder.list(Part::decode)? })
            })
        } else {
            Item::decode(bytes).map(Action::Put)
        };
        action.map(Undo)
    }
}

fn non_temporary_item<'a>(definitions: &'a Definitions, name: &ItemName) -> Option<&'a Item> {
    definitions.item(name).filter(|item| !item.is_temporary())
}

impl Action {
    fn between(name: &ItemName, old: Option<&Item>, new: Option<&Item>) -> Option<Action> {
        match (old, new) {
            (None, None) => None,
            (None, Some(_)) => Some(Action::Remove(name.clone())),
            (Some(old), None) => Some(Action::Put(old.clone())),
            // Clones of the definitions share their unchanged items.
            (Some(old), Some(new)) if std::ptr::eq(old, new) => None,
            (Some(old @ Item::Index(index)), Some(Item::Index(new)))
                if index.definition.arguments != new.definition.arguments =>
            {
                Some(Action::Put(old.clone()))
            }
            (Some(old), Some(new)) => {
                let (added, removed) = (Part::only_in(new, old), Part::only_in(old, new));
                (added.len() + removed.len() > 0).then(|| Action::Edit { name: name.clone(), added, removed })
            }
        }
    }
}

impl Part {
    /// Returns the parts of `item` that `other` lacks.
    fn only_in(item: &Item, other: &Item) -> Vec<Part> {
        match (item, other) {
            (Item::Index(index), Item::Index(other)) => {
                let aliases = index.aliases.difference(&other.aliases).cloned().map(Part::Alias);
                let synonyms = index.synonyms.difference(&other.synonyms);
                let synonym = |(group, word): (&[u8], &[u8])| Part::Synonym { group: group.into(), word: word.into() };
                aliases.chain(synonyms.map(synonym)).collect()
            }
            (Item::Dictionary(dictionary), Item::Dictionary(other)) => {
                dictionary.words.difference(&other.words).cloned().map(Part::Word).collect()
            }
            _ => unreachable!("both items have the same name"),
        }
    }

    fn add_to(self, item: &mut Item) {
        match (self, item) {
            (Part::Alias(alias), Item::Index(index)) => _ = index.aliases.insert(alias),
            (Part::Synonym { group, word }, Item::Index(index)) => {
                Arc::make_mut(&mut index.synonyms).add(&group, &word)
            }
            (Part::Word(word), Item::Dictionary(dictionary)) => _ = dictionary.words.insert(word),
            _ => {}
        }
    }

    fn remove_from(self, item: &mut Item) {
        match (self, item) {
            (Part::Alias(alias), Item::Index(index)) => _ = index.aliases.remove(&alias),
            (Part::Synonym { group, word }, Item::Index(index)) => {
                Arc::make_mut(&mut index.synonyms).remove(&group, &word);
            }
            (Part::Word(word), Item::Dictionary(dictionary)) => _ = dictionary.words.remove(&word),
            _ => {}
        }
    }

    fn encode(&self, encoder: &mut Encoder) {
        let (kind, texts): (u64, &[&[u8]]) = match self {
            Part::Alias(alias) => (0, &[alias]),
            Part::Synonym { group, word } => (1, &[group, word]),
            Part::Word(word) => (2, &[word]),
        };
        encoder.number(kind);
        texts.iter().for_each(|text| encoder.bytes(text));
    }

    fn decode(decoder: &mut Decoder<'_>) -> Option<Part> {
        match (decoder.number()?, decoder.bytes()?.to_vec()) {
            (0, alias) => Some(Part::Alias(alias)),
            (1, group) => Some(Part::Synonym { group, word: decoder.bytes()?.to_vec() }),
            (2, word) => Some(Part::Word(word)),
            _ => None,
        }
    }
}

impl Definitions {
    /// Reverses `undos`, which are sorted from oldest to newest. Removes the temporary indexes, because they would delete
    /// restored keys. The last two arguments are for [`Definitions::with_new_versions`].
    ///
    /// In a cluster, the reversed changes get a new version, so they spread to the other shards. But a name that was
    /// created later is removed without a version. Another shard may have had it earlier, and can send it again.
    pub fn undo(&mut self, undos: Vec<Undo>, unix_ms: u64, random: u64) {
        let items = self.items().filter(|item| !item.is_temporary());
        let mut earlier: BTreeMap<ItemName, Item> = items.map(|item| (item.name(), item.clone())).collect();
        undos.into_iter().rev().for_each(|undo| undo.apply(&mut earlier));
        // A dictionary can only be empty if undos are missing.
        earlier.retain(|_, item| !matches!(item, Item::Dictionary(dictionary) if dictionary.words.is_empty()));

        // If a later index shares a name or an alias with a restored index, remove it on all shards.
        let taken: BTreeSet<&[u8]> = earlier.values().flat_map(index_names).collect();
        let must_go = |item: &&Item| item.is_temporary() || index_names(item).any(|name| taken.contains(name));
        let later = self.items().filter(|item| !earlier.contains_key(&item.name()));
        let (removed, unversioned): (Vec<&Item>, Vec<&Item>) = later.partition(must_go);
        let removals = |items: Vec<&Item>| items.iter().map(|item| (item.name(), None)).collect::<Vec<Change>>();
        let (mut changes, unversioned) = (removals(removed), removals(unversioned));
        earlier.retain(|name, item| self.item(name) != Some(item));
        changes.extend(earlier.into_iter().map(|(name, item)| (name, Some(item))));

        if self.highest_version() == Version::default() {
            self.apply(changes);
        } else {
            self.merge(&self.with_new_versions(changes, unix_ms, random));
        }
        self.apply(unversioned);
    }
}

/// Iterates over the name and the aliases of an index.
fn index_names(item: &Item) -> impl Iterator<Item = &[u8]> {
    let index = if let Item::Index(index) = item { Some(index) } else { None };
    index.into_iter().flat_map(|index| [&index.name].into_iter().chain(&index.aliases)).map(Vec::as_slice)
}
