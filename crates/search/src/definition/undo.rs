//! Reverses changes of definitions, for a restore to an earlier time. A restore leaves out temporary indexes, because
//! they would delete restored keys.
//!
//! ```text
//! undo    the name: 0 for an index or 1 for a dictionary, and its bytes; its old version; an action. See `wire.rs`
//! action  0 to remove the item, or 1 and the stored form of the old item,
//!         or 2, a list with the added parts, and a list with the removed parts
//! part    0 and an alias, or 1 and a group and a synonym, or 2 and a word of a dictionary,
//!         or 3 and a list with `Definition::arguments`
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Definition, Definitions, Item, ItemName, Version};
use crate::wire::{Decoder, Encoder};

/// Reverses the change of one name. It has no effect if this change did not happen.
#[derive(Debug)]
pub struct Undo {
    name: ItemName,
    version: Version,
    action: Action,
}

#[derive(Debug)]
enum Action {
    Remove,
    Put(Item),
    /// Has only the difference, because a dictionary or the synonyms of an index can be large.
    Edit {
        added: Vec<Part>,
        removed: Vec<Part>,
    },
}

#[derive(Debug)]
enum Part {
    Alias(Vec<u8>),
    Synonym { group: Vec<u8>, word: Vec<u8> },
    Word(Vec<u8>),
    Definition(Arc<Definition>),
}

/// Returns the version and the item of a name. An unknown name has the default version.
fn state_of<'a>(definitions: &'a Definitions, name: &ItemName) -> (Version, Option<&'a Item>) {
    match definitions.item(name) {
        Some(item) if item.is_temporary() => (Version::default(), None),
        item => (definitions.version(name).unwrap_or_default(), item),
    }
}

impl Undo {
    /// Returns one undo for each name that differs.
    pub fn between(old: &Definitions, new: &Definitions) -> Vec<Undo> {
        let undo_of = |(name, _): (&ItemName, _)| {
            let ((version, old), (new_version, new)) = (state_of(old, name), state_of(new, name));
            let action = match (old, new) {
                (None, None) if version == new_version => return None,
                (None, _) => Action::Remove,
                (Some(old), None) => Action::Put(old.clone()),
                // Clones of the definitions share their unchanged items.
                (Some(old), Some(new)) if version == new_version && (std::ptr::eq(old, new) || old == new) => {
                    return None;
                }
                (Some(old), Some(new)) => {
                    let mut added = Part::only_in(new, old);
                    // The old definition replaces the new one.
                    added.retain(|part| !matches!(part, Part::Definition(_)));
                    Action::Edit { added, removed: Part::only_in(old, new) }
                }
            };
            Some(Undo { name: name.clone(), version, action })
        };
        let new_names = new.changes().filter(|(name, _)| old.version(name).is_none());
        old.changes().chain(new_names).filter_map(undo_of).collect()
    }

    pub fn name(&self) -> &ItemName {
        &self.name
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut encoder = Encoder::default();
        self.name.encode(&mut encoder);
        self.version.encode(&mut encoder);
        match &self.action {
            Action::Remove => encoder.number(0),
            Action::Put(item) => {
                encoder.number(1);
                encoder.bytes(&item.encode());
            }
            Action::Edit { added, removed } => {
                encoder.number(2);
                encoder.list(added, |encoder, part| part.encode(encoder));
                encoder.list(removed, |encoder, part| part.encode(encoder));
            }
        }
        encoder.finish()
    }

    /// Returns `None` if the bytes are damaged, or if they have an option that this version lacks.
    pub fn decode(bytes: &[u8]) -> Option<Undo> {
        Decoder::read_all(bytes, |decoder| {
            let (name, version) = (ItemName::decode(decoder)?, Version::decode(decoder)?);
            let action = match decoder.number()? {
                0 => Action::Remove,
                1 => Action::Put(Item::decode(decoder.bytes()?).filter(|item| item.name() == name)?),
                2 => Action::Edit { added: decoder.list(Part::decode)?, removed: decoder.list(Part::decode)? },
                _ => return None,
            };
            Some(Undo { name, version, action })
        })
    }
}

impl Part {
    /// Returns the parts of `item` that `other` lacks.
    fn only_in(item: &Item, other: &Item) -> Vec<Part> {
        match (item, other) {
            (Item::Index(index), Item::Index(other)) => {
                let aliases = index.aliases.difference(&other.aliases).cloned().map(Part::Alias);
                let synonym = |(group, word): (&[u8], &[u8])| Part::Synonym { group: group.into(), word: word.into() };
                let synonyms = index.synonyms.difference(&other.synonyms).map(synonym);
                let definition = Some(&index.definition).filter(|it| it.arguments != other.definition.arguments);
                aliases.chain(synonyms).chain(definition.cloned().map(Part::Definition)).collect()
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
                Arc::make_mut(&mut index.synonyms).add(&group, &word);
            }
            (Part::Word(word), Item::Dictionary(dictionary)) => _ = dictionary.words.insert(word),
            (Part::Definition(definition), Item::Index(index)) => index.definition = definition,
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
            Part::Definition(definition) => {
                encoder.number(3);
                return encoder.list(&definition.arguments, |encoder, argument| encoder.bytes(argument));
            }
        };
        encoder.number(kind);
        texts.iter().for_each(|text| encoder.bytes(text));
    }

    fn decode(decoder: &mut Decoder<'_>) -> Option<Part> {
        let text = |decoder: &mut Decoder<'_>| decoder.bytes().map(<[u8]>::to_vec);
        Some(match decoder.number()? {
            0 => Part::Alias(text(decoder)?),
            1 => Part::Synonym { group: text(decoder)?, word: text(decoder)? },
            2 => Part::Word(text(decoder)?),
            3 => Part::Definition(Definition::parse_stored(&decoder.list::<_, Vec<_>>(text)?).ok()?.into()),
            _ => return None,
        })
    }
}

/// Definitions whose changes are being reversed, from the newest to the oldest.
pub struct Rollback(BTreeMap<ItemName, (Version, Option<Item>)>);

impl Rollback {
    pub fn new(current: &Definitions) -> Rollback {
        let state = |(name, _): (&ItemName, _)| {
            let (version, item) = state_of(current, name);
            (name.clone(), (version, item.cloned()))
        };
        Rollback(current.changes().map(state).collect())
    }

    pub fn apply(&mut self, undo: Undo) {
        let (version, item) = self.0.entry(undo.name).or_default();
        *version = undo.version;
        match (undo.action, item) {
            (Action::Remove, item) => *item = None,
            (Action::Put(old), item) => *item = Some(old),
            (Action::Edit { added, removed }, Some(item)) => {
                added.into_iter().for_each(|part| part.remove_from(item));
                removed.into_iter().for_each(|part| part.add_to(item));
            }
            // A later undo is missing.
            (Action::Edit { .. }, None) => {}
        }
    }

    pub fn finish(self) -> Definitions {
        // A dictionary can only be empty if undos are missing.
        let is_empty = |item: &Item| matches!(item, Item::Dictionary(dictionary) if dictionary.words.is_empty());
        let states = self.0.into_iter().map(|(name, (version, item))| (name, version, item.filter(|it| !is_empty(it))));
        Definitions::of_states(states.filter(|(_, version, item)| item.is_some() || *version != Version::default()))
    }
}
