//! The definitions of all indexes of a server. In a cluster, each name also has a [`Version`].
//!
//! Nodes exchange their definitions, and keep the highest version of each name. So they agree in the end, in any order
//! of the messages. A removed index keeps its version, so that an older definition cannot bring it back.
//!
//! ```text
//! stored versions  "#!versions 1\n"; a list of names, each with its version. See `wire.rs`
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::NamedDefinition;
use crate::wire::{Decoder, Encoder};

const VERSIONS_START: &[u8] = b"#!versions 1\n";
/// Only the newest removed names keep their versions.
const REMOVED_NAMES_MAX: usize = 10_000;

/// The default is the version of a definition from a file or a primary without versions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version {
    /// At least the Unix time of the change, in milliseconds. So a change also wins over earlier ones that its node has
    /// not seen.
    counter: u64,
    /// A random number. It decides between changes at the same time.
    tie_breaker: u64,
}

impl Version {
    pub fn encode(self, encoder: &mut Encoder) {
        encoder.number(self.counter);
        encoder.number(self.tie_breaker);
    }

    pub fn decode(decoder: &mut Decoder<'_>) -> Option<Version> {
        Some(Version { counter: decoder.number()?, tie_breaker: decoder.number()? })
    }
}

/// A new definition for a name, or `None` to remove the index.
pub type Change = (Vec<u8>, Option<NamedDefinition>);

#[derive(Debug)]
struct Stored {
    named: NamedDefinition,
    item: Vec<u8>,
}

#[derive(Clone, Debug, Default)]
struct Entry {
    version: Version,
    index: Option<Arc<Stored>>,
}

impl Entry {
    fn new(version: Version, named: Option<NamedDefinition>) -> Entry {
        Entry { version, index: named.map(|named| Arc::new(Stored { item: named.encode(), named })) }
    }

    fn named(&self) -> Option<&NamedDefinition> {
        self.index.as_ref().map(|index| &index.named)
    }
}

/// A clone shares the definitions.
#[derive(Clone, Debug, Default)]
pub struct Definitions {
    entries: BTreeMap<Vec<u8>, Entry>,
    /// The stored form of the versions. `None` if all are the default.
    versions_item: Option<Arc<[u8]>>,
}

impl Definitions {
    /// Returns true if there are neither indexes nor removed names.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Iterates in the order of the names.
    pub fn iter(&self) -> impl Iterator<Item = &NamedDefinition> {
        self.entries.values().filter_map(Entry::named)
    }

    pub fn get(&self, name: &[u8]) -> Option<&NamedDefinition> {
        self.entries.get(name)?.named()
    }

    pub fn with_alias(&self, alias: &[u8]) -> Option<&NamedDefinition> {
        self.iter().find(|index| index.aliases.contains(alias))
    }

    /// Finds an index by its name, or else by an alias.
    pub fn find(&self, name: &[u8]) -> Option<&NamedDefinition> {
        self.get(name).or_else(|| self.with_alias(name))
    }

    /// Returns `None` for an unknown name.
    pub fn version(&self, name: &[u8]) -> Option<Version> {
        self.entries.get(name).map(|entry| entry.version)
    }

    /// Makes changes without versions, as on a single server.
    pub fn apply(&mut self, changes: impl IntoIterator<Item = Change>) {
        for (name, named) in changes {
            match named {
                Some(_) => self.entries.insert(name, Entry::new(Version::default(), named)),
                None => self.entries.remove(&name),
            };
        }
        if self.versions_item.is_some() {
            self.after_new_versions();
        }
    }

    /// Returns the changes that remove all indexes.
    pub fn removals(&self) -> Vec<Change> {
        self.iter().map(|index| (index.name.clone(), None)).collect()
    }

    // ---- the exchange between nodes -------------------------------------------------------------------------------

    /// Returns the changes with versions above the present ones, for [`Definitions::merge`].
    pub fn with_new_versions(&self, changes: Vec<Change>, unix_ms: u64, random: u64) -> Definitions {
        let entry = |(name, named): Change| {
            let counter = self.version(&name).unwrap_or_default().counter.saturating_add(1).max(unix_ms);
            (name, Entry::new(Version { counter, tie_breaker: random }, named))
        };
        Definitions::of(changes.into_iter().map(entry).collect())
    }

    fn of(entries: BTreeMap<Vec<u8>, Entry>) -> Definitions {
        let mut definitions = Definitions { entries, versions_item: None };
        definitions.after_new_versions();
        definitions
    }

    /// Returns the part that `other` lacks, or has in an older version.
    pub fn newer_than(&self, other: &Definitions) -> Definitions {
        let newer = self.entries.iter().filter(|(name, entry)| other.version(name) < Some(entry.version));
        Definitions::of(newer.map(|(name, entry)| (name.clone(), entry.clone())).collect())
    }

    /// Takes the newer versions of `other`. If only the aliases of an index differ, it keeps its [`Arc`] of the definition.
    pub fn merge(&mut self, other: &Definitions) {
        for (name, entry) in other.newer_than(self).entries {
            let entry = match (self.get(&name), entry.named()) {
                (Some(old), Some(new)) if old.definition.arguments == new.definition.arguments => Entry::new(
                    entry.version,
                    Some(NamedDefinition { definition: old.definition.clone(), ..new.clone() }),
                ),
                _ => entry,
            };
            self.entries.insert(name, entry);
        }
        self.after_new_versions();
    }

    /// Iterates over all names, also the removed ones.
    pub fn changes(&self) -> impl Iterator<Item = (&[u8], Option<&NamedDefinition>)> {
        self.entries.iter().map(|(name, entry)| (&name[..], entry.named()))
    }

    /// Returns a hash of the names and their versions.
    pub fn digest(&self) -> u64 {
        let of_versions = xxh3_64_with_seed(self.versions_item.as_deref().unwrap_or_default(), 0);
        self.entries.keys().fold(of_versions, |digest, name| xxh3_64_with_seed(name, digest))
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut encoder = Encoder::default();
        encoder.list(self.items(), Encoder::bytes);
        encoder.finish()
    }

    pub fn decode(message: &[u8]) -> Option<Definitions> {
        let mut definitions = Definitions::default();
        Decoder::read_all(message, |decoder| decoder.list::<(), ()>(|decoder| definitions.load(decoder.bytes()?)))?;
        Some(definitions)
    }

    fn after_new_versions(&mut self) {
        let removed = self.entries.values().filter(|entry| entry.index.is_none());
        let mut versions: Vec<Version> = removed.map(|entry| entry.version).collect();
        if let Some(excess) = versions.len().checked_sub(REMOVED_NAMES_MAX) {
            let oldest_kept = *versions.select_nth_unstable(excess).1;
            self.entries.retain(|_, entry| entry.index.is_some() || entry.version >= oldest_kept);
        }
        let mut versioned = self.entries.iter().filter(|(_, entry)| entry.version != Version::default()).peekable();
        self.versions_item = versioned.peek().is_some().then(|| {
            let mut encoder = Encoder::default();
            encoder.list(versioned, |encoder, (name, entry)| {
                encoder.bytes(name);
                entry.version.encode(encoder);
            });
            [VERSIONS_START, &encoder.finish()].concat().into()
        });
    }

    // ---- the stored form ------------------------------------------------------------------------------------------

    /// Returns the stored form of each index, and then that of the versions.
    pub fn items(&self) -> impl Iterator<Item = &[u8]> {
        let indexes = self.entries.values().filter_map(|entry| Some(&entry.index.as_ref()?.item[..]));
        indexes.chain(self.versions_item.as_deref())
    }

    /// Returns true if the bytes begin like one of the [`Definitions::items`].
    pub fn is_item(bytes: &[u8]) -> bool {
        NamedDefinition::is_encoded(bytes) || bytes.starts_with(VERSIONS_START)
    }

    /// Adds one of the [`Definitions::items`], which can have any order. Returns `None` if it is damaged, or if it has an
    /// option that this version lacks.
    #[must_use]
    pub fn load(&mut self, item: &[u8]) -> Option<()> {
        let Some(versions) = item.strip_prefix(VERSIONS_START) else {
            let named = NamedDefinition::decode(item)?;
            let entry = self.entries.entry(named.name.clone()).or_default();
            *entry = Entry::new(entry.version, Some(named));
            return Some(());
        };
        let read = |decoder: &mut Decoder<'_>| {
            Some((decoder.bytes()?.to_vec(), Version::decode(decoder).filter(|it| *it != Version::default())?))
        };
        let versions: Vec<_> = Decoder::read_all(versions, |decoder| decoder.list(read))?;
        versions.into_iter().for_each(|(name, version)| self.entries.entry(name).or_default().version = version);
        self.after_new_versions();
        Some(())
    }
}
