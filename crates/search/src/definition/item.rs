//! An *item* is an index with its name, aliases and synonyms, or a dictionary. Files and full syncs store it like this:
//!
//! ```text
//! index       "#!index 1\n"; a list with the name and the aliases; a list with `Definition::arguments`;
//!             for each group of synonyms, a list with its name and its words
//! dictionary  "#!dictionary 1\n"; a list with the name and the words
//! list        the number of its texts; for each text its length and its bytes. Numbers have 4 bytes, little-endian
//! ```

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Definition, Field, Synonyms, TextSet, VectorOptions};
use crate::wire::{Decoder, Encoder};

const INDEX_START: &[u8] = b"#!index 1\n";
const DICTIONARY_START: &[u8] = b"#!dictionary 1\n";

#[derive(Clone, Debug, PartialEq)]
pub struct NamedDefinition {
    pub name: Vec<u8>,
    pub aliases: BTreeSet<Vec<u8>>,
    pub definition: Arc<Definition>,
    pub synonyms: Arc<Synonyms>,
}

impl NamedDefinition {
    pub fn new(name: Vec<u8>, definition: Arc<Definition>) -> NamedDefinition {
        NamedDefinition { name, aliases: BTreeSet::new(), definition, synonyms: Arc::default() }
    }
}

/// Words for FT.SPELLCHECK.
#[derive(Clone, Debug, PartialEq)]
pub struct Dictionary {
    pub name: Vec<u8>,
    pub words: TextSet,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Item {
    Index(NamedDefinition),
    Dictionary(Dictionary),
}

/// An index and a dictionary can have the same name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ItemName {
    Index(Vec<u8>),
    Dictionary(Vec<u8>),
}

impl ItemName {
    /// Returns 0 for an index or 1 for a dictionary, and the bytes of the name.
    pub(super) fn parts(&self) -> (u64, &[u8]) {
        match self {
            ItemName::Index(name) => (0, name),
            ItemName::Dictionary(name) => (1, name),
        }
    }

    pub(super) fn encode(&self, encoder: &mut Encoder) {
        let (kind, name) = self.parts();
        encoder.number(kind);
        encoder.bytes(name);
    }

    pub(super) fn decode(decoder: &mut Decoder<'_>) -> Option<ItemName> {
        match (decoder.number()?, decoder.bytes()?.to_vec()) {
            (0, name) => Some(ItemName::Index(name)),
            (1, name) => Some(ItemName::Dictionary(name)),
            _ => None,
        }
    }
}

impl std::fmt::Display for ItemName {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (kind, name) = match self {
            ItemName::Index(name) => ("index", name),
            ItemName::Dictionary(name) => ("dictionary", name),
        };
        write!(out, "the {kind} \"{}\"", crate::error::Excerpt::from(&name[..]))
    }
}

impl Item {
    pub fn name(&self) -> ItemName {
        match self {
            Item::Index(index) => ItemName::Index(index.name.clone()),
            Item::Dictionary(dictionary) => ItemName::Dictionary(dictionary.name.clone()),
        }
    }

    pub(super) fn is_temporary(&self) -> bool {
        matches!(self, Item::Index(index) if index.definition.is_temporary())
    }

    /// Returns true if Redis Stack cannot load the item.
    pub fn needs_redis_8(&self) -> bool {
        let Item::Index(NamedDefinition { definition, .. }) = self else { return false };
        let mut vectors = definition.fields.iter().filter_map(Field::vector_options);
        definition.language.name() == "tagalog" || vectors.any(VectorOptions::needs_redis_8)
    }

    /// Returns the commands that create the item. An index begins with the command `create`.
    pub fn commands<'a>(&'a self, create: &'a str) -> Vec<Vec<&'a [u8]>> {
        let command = |name: &'a str, first: &'a [u8], rest: &mut dyn Iterator<Item = &'a Vec<u8>>| {
            [name.as_bytes(), first].into_iter().chain(rest.map(Vec::as_slice)).collect::<Vec<_>>()
        };
        match self {
            Item::Index(NamedDefinition { name, aliases, definition, synonyms }) => {
                let (mut all, mut start) = (Vec::new(), 0);
                for end in definition.places.alterations.iter().copied().chain([definition.arguments.len()]) {
                    let verb = if start == 0 { create } else { "FT._ALTERIFNX" };
                    all.push(command(verb, name, &mut definition.arguments[start..end].iter()));
                    start = end;
                }
                all.extend(aliases.iter().map(|alias| command("FT.ALIASUPDATE", alias, &mut [name].into_iter())));
                for (group, words) in synonyms.groups() {
                    let mut update = command("FT.SYNUPDATE", name, &mut [group].into_iter().chain(words.iter()));
                    // Otherwise this word would be taken for the option.
                    if update[3].eq_ignore_ascii_case(b"SKIPINITIALSCAN") {
                        update.insert(3, b"SKIPINITIALSCAN");
                    }
                    all.push(update);
                }
                all
            }
            Item::Dictionary(Dictionary { name, words }) => vec![command("FT.DICTADD", name, &mut words.iter())],
        }
    }

    /// Returns true if the bytes begin like the result of [`Item::encode`].
    pub(super) fn is_encoded(bytes: &[u8]) -> bool {
        bytes.starts_with(INDEX_START) || bytes.starts_with(DICTIONARY_START)
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = if let Item::Index(_) = self { INDEX_START } else { DICTIONARY_START }.to_vec();
        match self {
            Item::Index(index) => {
                write_named(&mut bytes, &index.name, index.aliases.iter());
                write_list(&mut bytes, &index.definition.arguments);
                index.synonyms.groups().for_each(|(group, words)| write_named(&mut bytes, group, words.iter()));
            }
            Item::Dictionary(dictionary) => write_named(&mut bytes, &dictionary.name, dictionary.words.iter()),
        }
        bytes
    }

    /// Returns `None` if the bytes are damaged, or if they have an option that this version lacks.
    pub fn decode(bytes: &[u8]) -> Option<Item> {
        let take_named = |rest: &mut &[u8]| {
            let mut texts = take_list(rest)?.into_iter();
            Some((texts.next()?, texts.collect::<BTreeSet<_>>()))
        };
        if let Some(mut rest) = bytes.strip_prefix(DICTIONARY_START) {
            let (name, words) = take_named(&mut rest)?;
            let words = TextSet::from_iter(words);
            return (rest.is_empty() && !words.is_empty()).then_some(Item::Dictionary(Dictionary { name, words }));
        }
        let (mut rest, mut synonyms) = (bytes.strip_prefix(INDEX_START)?, Synonyms::default());
        let ((name, aliases), definition) =
            (take_named(&mut rest)?, Definition::parse_stored(&take_list(&mut rest)?).ok()?);
        while !rest.is_empty() {
            let (group, words) = take_named(&mut rest)?;
            words.iter().for_each(|word| synonyms.add(&group, word));
        }
        Some(Item::Index(NamedDefinition { name, aliases, definition: definition.into(), synonyms: synonyms.into() }))
    }
}

fn write_named<'a>(bytes: &mut Vec<u8>, name: &'a Vec<u8>, texts: impl Iterator<Item = &'a Vec<u8>>) {
    write_list(bytes, &Vec::from_iter([name].into_iter().chain(texts)));
}

fn write_list(bytes: &mut Vec<u8>, texts: &[impl AsRef<[u8]>]) {
    let number = |number: usize| u32::try_from(number).expect("a request is shorter than 4 GB").to_le_bytes();
    bytes.extend(number(texts.len()));
    for text in texts {
        bytes.extend(number(text.as_ref().len()));
        bytes.extend(text.as_ref());
    }
}

fn take_list(rest: &mut &[u8]) -> Option<Vec<Vec<u8>>> {
    let take_number = |rest: &mut &[u8]| Some(u32::from_le_bytes(rest.split_off(..4)?.try_into().ok()?) as usize);
    let count = take_number(rest)?;
    (0..count).map(|_| take_number(rest).and_then(|length| rest.split_off(..length)).map(<[u8]>::to_vec)).collect()
}
