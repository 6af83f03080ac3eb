//! Replays the [effects](super::effects) of the catalog. Compiles no library, so tools and checkpoints can use it.

use std::collections::{BTreeMap, BTreeSet};

use cairn_search::{
    Decoder, Definition, Definitions, Dictionary, Item, ItemName, NamedDefinition, Synonyms, TextSet, Version,
};

use super::effects::{CatalogEffects, Fields};
use super::{HistoryNotes, TransactionRecords};
use crate::base::quoting::one_line;
use crate::cluster::transactions::record::TransactionRecord;
use crate::log::record::Record;
use crate::store::placement::Rules;

/// The hashes of a catalog by their keys. No hash is empty.
#[derive(Debug, Default, PartialEq)]
pub struct CatalogHashes(BTreeMap<Vec<u8>, Fields>);

impl CatalogHashes {
    /// Returns the hashes after these records. Stops at the first error.
    pub fn replay<'a>(records: impl Iterator<Item = Result<Record<'a>, String>>) -> Result<CatalogHashes, String> {
        let mut hashes = CatalogHashes::default();
        for record in records {
            let Record { header, effect } = record?;
            let applied = hashes.apply(&effect.arguments().collect::<Vec<_>>());
            applied.ok_or_else(|| format!("the effect with sequence number {} cannot be run", header.sequence))?;
        }
        Ok(hashes)
    }

    fn apply(&mut self, effect: &[&[u8]]) -> Option<()> {
        let [command, key, arguments @ ..] = effect else { return None };
        let mut fields = self.0.remove(*key).unwrap_or_default();
        match (*command, arguments.as_chunks()) {
            (b"HSET", (pairs, [])) => fields.extend(pairs.iter().map(|[name, value]| (name.to_vec(), value.to_vec()))),
            (b"HDEL", _) => arguments.iter().for_each(|name| _ = fields.remove(*name)),
            (b"DEL", ([], [])) => fields.clear(),
            _ => return None,
        }
        if !fields.is_empty() {
            self.0.insert(key.to_vec(), fields);
        }
        Some(())
    }

    /// Returns the effects that create these hashes.
    pub fn effects(&self) -> CatalogEffects {
        let mut effects = CatalogEffects::default();
        self.0.iter().for_each(|(key, fields)| effects.set_fields(key, fields));
        effects
    }
}

/// A catalog whose libraries are not compiled.
#[derive(Clone, Debug, Default)]
pub struct StoredCatalog {
    /// The code of each library, in the order of their names.
    pub libraries: Vec<Vec<u8>>,
    pub indexes: Definitions,
    pub rules: Rules,
    pub history: HistoryNotes,
    pub transactions: TransactionRecords,
}

impl StoredCatalog {
    /// Returns the catalog after these records. Fails if it has a kind or a field that this release does not know.
    pub fn replay<'a>(records: impl Iterator<Item = Result<Record<'a>, String>>) -> Result<StoredCatalog, String> {
        let mut catalog = StoredCatalog::default();
        for (key, fields) in CatalogHashes::replay(records)?.0 {
            let name = || one_line(&String::from_utf8_lossy(&key)).to_string();
            catalog.decode(&key, &fields).ok_or_else(|| format!("{} is damaged, or needs a newer Cairn", name()))?;
        }
        Ok(catalog)
    }

    /// See [`Catalog::items`](super::Catalog::items).
    pub fn items(&self) -> impl Iterator<Item = &[u8]> {
        self.rules
            .stored_form()
            .into_iter()
            .chain(self.libraries.iter().map(Vec::as_slice))
            .chain(self.indexes.stored_forms())
    }

    /// Adds one hash.
    fn decode(&mut self, key: &[u8], fields: &Fields) -> Option<()> {
        let number = |name: &[u8]| str::from_utf8(fields.get(name)?).ok()?.parse().ok();
        match split_kind(key)? {
            (b"library", _) if fields.len() == 1 => self.libraries.push(fields.get(&b"code:"[..])?.clone()),
            (b"index", name) => self.decode_item(ItemName::Index(name.to_vec()), fields)?,
            (b"dictionary", name) => self.decode_item(ItemName::Dictionary(name.to_vec()), fields)?,
            (b"rules", b"") if fields.len() == 1 => self.rules = Rules::decode(fields.get(&b"all:"[..])?)?,
            (b"transaction", _) if fields.len() == 1 => {
                let record = TransactionRecord::decode(fields.get(&b"all:"[..])?)?;
                self.transactions.insert(record.head.id, record.into());
            }
            (b"history", b"") if fields.len() == 3 => {
                self.history = HistoryNotes {
                    reset_count: number(b"resets:")?,
                    complete_from_ms: number(b"complete-from:")?,
                    migrated_sequence: number(b"migrated:")?,
                };
            }
            _ => return None,
        }
        Some(())
    }

    fn decode_item(&mut self, name: ItemName, fields: &Fields) -> Option<()> {
        let (mut version, mut definition) = (Version::default(), None);
        let (mut aliases, mut synonyms, mut words) = (BTreeSet::new(), Synonyms::default(), TextSet::default());
        for (field, value) in fields {
            match (&name, split_kind(field)?) {
                (_, (b"version", b"")) => version = Decoder::read_all(value, Version::decode)?,
                (ItemName::Index(_), (b"arguments", b"")) => {
                    let arguments: Vec<Vec<u8>> =
                        Decoder::read_all(value, |decoder| decoder.list(|list| list.bytes().map(<[u8]>::to_vec)))?;
                    definition = Some(Definition::parse_stored(&arguments).ok()?.into());
                }
                (ItemName::Index(_), (b"alias", alias)) => _ = aliases.insert(alias.to_vec()),
                (ItemName::Index(_), (b"synonym", pair)) => {
                    let (group, word) = Decoder::read_all(pair, |pair| Some((pair.bytes()?, pair.bytes()?)))?;
                    synonyms.add(group, word);
                }
                (ItemName::Dictionary(_), (b"word", word)) => _ = words.insert(word),
                _ => return None,
            }
        }
        let item = match name.clone() {
            ItemName::Index(name) => definition.map(|definition| {
                Item::Index(NamedDefinition { name, aliases, definition, synonyms: synonyms.into() })
            }),
            ItemName::Dictionary(name) => (!words.is_empty()).then_some(Item::Dictionary(Dictionary { name, words })),
        };
        self.indexes.set(name, version, item);
        Some(())
    }
}

/// Returns the bytes before and after the first colon.
fn split_kind(text: &[u8]) -> Option<(&[u8], &[u8])> {
    let colon = text.iter().position(|byte| *byte == b':')?;
    Some((&text[..colon], &text[colon + 1..]))
}
