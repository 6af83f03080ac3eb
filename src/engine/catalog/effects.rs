//! The catalog in the log. It has the form of hashes, and its effects are HSET, HDEL and DEL. So a change needs only
//! the fields that differ, and compaction treats the effects like those of any hash.
//!
//! The key of a hash is its *kind*, a colon, and a name. The name of a field has the same form. `docs/disk-format.md`
//! lists them. To store another kind, write it in [`CatalogEffects::between`], and read it in `stored.rs`.

use std::collections::BTreeMap;
use std::sync::Arc;

use cairn_search::{Definitions, Encoder, Item, ItemName, Synonyms, Version};

use super::{Catalog, HistoryNotes};
use crate::base::key_slot::SlotId;
use crate::cluster::transactions::record::TransactionRecord;
use crate::log::record::{self, EncodedEffect, OwnedEffect, RecordHeader, RecordKind};

/// An effect ends after the field with which it reaches this size.
const EFFECT_BYTES: usize = 16 << 10;

pub(super) type Fields = BTreeMap<Vec<u8>, Vec<u8>>;

/// Changes of the stored catalog, in their order.
#[derive(Default)]
pub struct CatalogEffects(Vec<OwnedEffect>);

impl CatalogEffects {
    /// Returns the effects that turn `old` into `new`.
    pub fn between(old: &Catalog, new: &Catalog) -> CatalogEffects {
        let mut effects = CatalogEffects::default();
        for name in new.libraries.differing_keys(&old.libraries, Arc::ptr_eq) {
            let [old, new] = [old, new].map(|catalog| catalog.library(name).map(|library| &library.code.code[..]));
            if old != new {
                effects.set_library(name, new);
            }
        }
        effects.change_indexes(&old.indexes, &new.indexes);
        effects.change_history(old.history, new.history);
        match new.rules.stored_form() {
            _ if old.rules == new.rules => {}
            Some(rules) => effects.push(&[b"HSET", b"rules:", b"all:", rules]),
            None => effects.push(&[b"DEL", b"rules:"]),
        }
        for id in new.transactions.differing_keys(&old.transactions, |one, other| one == other) {
            transaction_effect(&id.to_string(), new.transactions.get(id).map(Arc::as_ref), |effect| {
                effects.push(effect)
            });
        }
        effects
    }

    /// Returns the effects that create a catalog in an empty log.
    pub fn creating(catalog: &Catalog) -> CatalogEffects {
        CatalogEffects::between(&Catalog::default(), catalog)
    }

    /// `None` removes the library.
    pub fn set_library(&mut self, name: &str, code: Option<&[u8]>) {
        let key = [b"library:", name.as_bytes()].concat();
        match code {
            Some(code) => self.push(&[b"HSET", &key, b"code:", code]),
            None => self.push(&[b"DEL", &key]),
        }
    }

    pub fn change_indexes(&mut self, old: &Definitions, new: &Definitions) {
        for name in new.changed_names(old) {
            let key = match name {
                ItemName::Index(name) => [b"index:", &name[..]].concat(),
                ItemName::Dictionary(name) => [b"dictionary:", &name[..]].concat(),
            };
            let [mut old, new] = [old, new].map(|all| (all.version(name).unwrap_or_default(), all.item(name)));
            if old.1.is_some() && new.1.is_none() {
                self.push(&[b"DEL", &key]);
                old = (Version::default(), None);
            }
            let (set, outdated) = (fields_only_in(new, old), fields_only_in(old, new));
            self.set_fields(&key, &set);
            self.push_all(b"HDEL", &key, outdated.keys().filter(|field| !set.contains_key(*field)).map(|it| [&it[..]]));
        }
    }

    pub fn change_history(&mut self, old: HistoryNotes, new: HistoryNotes) {
        if old != new {
            let [resets, complete_from, migrated] =
                [new.reset_count, new.complete_from_ms, new.migrated_sequence].map(|it| it.to_string().into_bytes());
            self.push(&[
                b"HSET",
                b"history:",
                b"resets:",
                &resets,
                b"complete-from:",
                &complete_from,
                b"migrated:",
                &migrated,
            ]);
        }
    }

    pub(super) fn set_fields(&mut self, key: &[u8], fields: &Fields) {
        self.push_all(b"HSET", key, fields.iter().map(|(field, value)| [&field[..], value]));
    }

    /// Adds as many commands as their size demands. Each group of arguments stays in one command.
    fn push_all<'a, const N: usize>(
        &mut self,
        command: &[u8],
        key: &[u8],
        groups: impl Iterator<Item = [&'a [u8]; N]>,
    ) {
        let (mut groups, mut arguments, mut bytes) = (groups.peekable(), vec![command, key], 0);
        while let Some(group) = groups.next() {
            bytes += group.iter().map(|argument| argument.len()).sum::<usize>();
            group.iter().for_each(|argument| arguments.push(argument));
            if bytes >= EFFECT_BYTES.max(key.len()) || groups.peek().is_none() {
                self.push(&arguments);
                arguments.truncate(2);
                bytes = 0;
            }
        }
    }

    pub fn push(&mut self, arguments: &[&[u8]]) {
        self.0.push(OwnedEffect::new(arguments));
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = EncodedEffect<'_>> {
        self.0.iter().map(OwnedEffect::view)
    }

    /// Returns the log space that the effects need.
    #[cfg(test)]
    pub fn log_bytes(&self) -> usize {
        self.iter().map(|effect| record::record_bytes(effect.bytes().len())).sum()
    }

    /// Appends the effects to `records` in the form of a slot log. All get the same sequence number.
    pub fn write_records(&self, sequence: u64, time_ms: u64, records: &mut Vec<u8>) {
        let (kind, slot) = (RecordKind::Effect, Some(SlotId::CATALOG));
        let header = RecordHeader { kind, slot, database: 0, sequence, time_ms, parts_after: 0 };
        for effect in self.iter() {
            let start = records.len();
            records.resize(start + record::record_bytes(effect.bytes().len()), 0);
            record::write_encoded(&mut records[start..], header, effect, 0);
        }
    }
}

/// Calls `add` with the effect that stores or removes the record of a transaction.
pub fn transaction_effect(id: &str, record: Option<&TransactionRecord>, add: impl FnOnce(&[&[u8]])) {
    let key = [b"transaction:", id.as_bytes()].concat();
    match record {
        Some(record) => add(&[b"HSET", &key, b"all:", record.stored_form()]),
        None => add(&[b"DEL", &key]),
    }
}

/// Returns the fields of an index or dictionary that `other` lacks, or has with another value.
fn fields_only_in((version, item): (Version, Option<&Item>), other: (Version, Option<&Item>)) -> Fields {
    let encoded = |write: &dyn Fn(&mut Encoder)| {
        let mut encoder = Encoder::default();
        write(&mut encoder);
        encoder.finish()
    };
    let mut fields = Fields::new();
    let mut add = |kind: &str, name: &[u8], value| _ = fields.insert([kind.as_bytes(), name].concat(), value);
    if version != other.0 && version != Version::default() {
        add("version:", b"", encoded(&|encoder| version.encode(encoder)));
    }
    match item {
        Some(Item::Index(index)) => {
            let other = if let Some(Item::Index(other)) = other.1 { Some(other) } else { None };
            let arguments = &index.definition.arguments;
            if other.is_none_or(|other| other.definition.arguments != *arguments) {
                add("arguments:", b"", encoded(&|encoder| encoder.list(arguments, |list, it| list.bytes(it))));
            }
            for alias in index.aliases.iter().filter(|alias| other.is_none_or(|it| !it.aliases.contains(*alias))) {
                add("alias:", alias, Vec::new());
            }
            let no_synonyms = Synonyms::default();
            for (group, word) in index.synonyms.difference(other.map_or(&no_synonyms, |other| &other.synonyms)) {
                add("synonym:", &encoded(&|encoder| [group, word].iter().for_each(|it| encoder.bytes(it))), Vec::new());
            }
        }
        Some(Item::Dictionary(dictionary)) => {
            let other = if let Some(Item::Dictionary(other)) = other.1 { Some(&other.words) } else { None };
            dictionary.words.difference(other).for_each(|word| add("word:", word, Vec::new()));
        }
        None => {}
    }
    fields
}
