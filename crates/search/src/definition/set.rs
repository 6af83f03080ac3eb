//! All indexes and dictionaries of a server. In a cluster, each name also has a [`Version`].
//!
//! Nodes exchange their definitions, and keep the highest version of each name. So they agree in the end, in any order
//! of the messages. A removed index keeps its version, so that an older definition cannot bring it back.
//!
//! ```text
//! stored versions  "#!versions 1\n"; a list. For each name: 0 for an index or 1 for a dictionary; the name; its
//!                  version. See `wire.rs`
//! ```

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{Dictionary, Item, ItemName, NamedDefinition, SharedMap};
use crate::wire::{Decoder, Encoder};

const VERSIONS_START: &[u8] = b"#!versions 1\n";
/// Only the newest removed names keep their versions.
const REMOVED_NAMES_MAX: usize = 10_000;

/// The default is the version of a definition from a file or a primary without versions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version {
    /// At least the Unix time of the change, in milliseconds. So if the clocks agree, a later change wins even over
    /// one that its node has not seen.
    counter: u64,
    /// A random number. It decides between changes at the same time.
    tie_breaker: u64,
}

impl Version {
    /// Returns a higher version.
    pub fn next(self, unix_ms: u64, random: u64) -> Version {
        Version { counter: self.counter.saturating_add(1).max(unix_ms), tie_breaker: random }
    }

    pub fn encode(self, encoder: &mut Encoder) {
        encoder.number(self.counter);
        encoder.number(self.tie_breaker);
    }

    pub fn decode(decoder: &mut Decoder<'_>) -> Option<Version> {
        Some(Version { counter: decoder.number()?, tie_breaker: decoder.number()? })
    }
}

/// A new item for a name, or `None` to remove it.
pub type Change = (ItemName, Option<Item>);

#[derive(Debug)]
struct Stored {
    item: Item,
    /// Only snapshots and other nodes need the stored form.
    bytes: OnceLock<Vec<u8>>,
}

impl Stored {
    fn bytes(&self) -> &[u8] {
        self.bytes.get_or_init(|| self.item.encode())
    }
}

#[derive(Clone, Debug)]
struct Entry {
    version: Version,
    stored: Option<Arc<Stored>>,
}

impl Entry {
    fn new(version: Version, item: Option<Item>) -> Entry {
        Entry { version, stored: item.map(|item| Arc::new(Stored { bytes: OnceLock::new(), item })) }
    }

    fn item(&self) -> Option<&Item> {
        self.stored.as_ref().map(|stored| &stored.item)
    }
}

/// A clone shares the definitions.
#[derive(Clone, Debug, Default)]
pub struct Definitions {
    entries: SharedMap<ItemName, Entry>,
    /// The stored form of the versions. `None` if all are the default. Each change resets it.
    versions_item: OnceLock<Option<Arc<[u8]>>>,
    /// The first index with each alias. Each change resets it.
    aliases: OnceLock<Arc<BTreeMap<Vec<u8>, Vec<u8>>>>,
}

impl Definitions {
    /// Returns true if there are neither items nor removed names.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub fn items(&self) -> impl Iterator<Item = &Item> {
        self.entries.values().filter_map(Entry::item)
    }

    pub fn item(&self, name: &ItemName) -> Option<&Item> {
        self.entries.get(name)?.item()
    }

    /// Iterates over the indexes, in the order of their names.
    pub fn iter(&self) -> impl Iterator<Item = &NamedDefinition> {
        self.items().map_while(|item| if let Item::Index(index) = item { Some(index) } else { None })
    }

    pub fn get(&self, name: &[u8]) -> Option<&NamedDefinition> {
        if let Item::Index(index) = self.item(&ItemName::Index(name.to_vec()))? { Some(index) } else { None }
    }

    pub fn dictionary(&self, name: &[u8]) -> Option<&Dictionary> {
        if let Item::Dictionary(found) = self.item(&ItemName::Dictionary(name.to_vec()))? { Some(found) } else { None }
    }

    pub fn with_alias(&self, alias: &[u8]) -> Option<&NamedDefinition> {
        let aliases = self.aliases.get_or_init(|| {
            let mut aliases = BTreeMap::new();
            for (alias, index) in self.iter().flat_map(|index| index.aliases.iter().map(move |alias| (alias, index))) {
                aliases.entry(alias.clone()).or_insert_with(|| index.name.clone());
            }
            Arc::new(aliases)
        });
        self.get(aliases.get(alias)?)
    }

    /// Finds an index by its name, or else by an alias.
    pub fn find(&self, name: &[u8]) -> Option<&NamedDefinition> {
        self.get(name).or_else(|| self.with_alias(name))
    }

    /// Returns `None` for an unknown name.
    pub fn version(&self, name: &ItemName) -> Option<Version> {
        self.entries.get(name).map(|entry| entry.version)
    }

    /// Sets the version and the item of a name. Without both, the name becomes unknown.
    pub fn set(&mut self, name: ItemName, version: Version, item: Option<Item>) {
        self.set_entry(
            name,
            Some(Entry::new(version, item)).filter(|it| it.stored.is_some() || version != Version::default()),
        );
    }

    fn set_entry(&mut self, name: ItemName, entry: Option<Entry>) {
        (self.versions_item, self.aliases) = Default::default();
        match entry {
            Some(entry) => self.entries.insert(name, entry),
            None => self.entries.remove(&name),
        };
    }

    /// Makes changes without versions, as on a single server.
    pub fn apply(&mut self, changes: impl IntoIterator<Item = Change>) {
        changes.into_iter().for_each(|(name, item)| self.set(name, Version::default(), item));
    }

    /// Forgets the temporary indexes. A restore leaves them out, because they would delete the restored keys.
    pub fn remove_temporary(&mut self) {
        self.apply(Vec::from_iter(self.items().filter(|item| item.is_temporary()).map(|item| (item.name(), None))));
    }

    /// Iterates over the names that were set or removed since `old`. It is fast if these definitions come from a clone
    /// of `old`.
    pub fn changed_names<'a>(&'a self, old: &'a Definitions) -> impl Iterator<Item = &'a ItemName> {
        let address = |entry: &Entry| entry.stored.as_ref().map(Arc::as_ptr);
        self.entries
            .differing_keys(&old.entries, move |new, old| new.version == old.version && address(new) == address(old))
    }

    /// Returns the changes that remove all items.
    pub fn removals(&self) -> Vec<Change> {
        self.items().map(|item| (item.name(), None)).collect()
    }

    // ---- the exchange between nodes -------------------------------------------------------------------------------

    /// Returns the highest version of all names.
    pub fn highest_version(&self) -> Version {
        self.entries.values().map(|entry| entry.version).max().unwrap_or_default()
    }

    /// Returns changes with their version, for [`Definitions::merge`].
    pub fn of_changes(changes: Vec<Change>, version: Version) -> Definitions {
        Definitions::of(changes.into_iter().map(|(name, item)| (name, Entry::new(version, item))).collect())
    }

    /// Returns the changes with a version above the present ones, for [`Definitions::merge`].
    pub fn with_new_versions(&self, changes: Vec<Change>, unix_ms: u64, random: u64) -> Definitions {
        Definitions::of_changes(changes, self.highest_version().next(unix_ms, random))
    }

    fn of(entries: SharedMap<ItemName, Entry>) -> Definitions {
        let mut definitions = Definitions { entries, ..Definitions::default() };
        definitions.forget_oldest_removals();
        definitions
    }

    /// Returns the entries that are missing in `other`, or older there.
    pub fn newer_than(&self, other: &Definitions) -> Definitions {
        let newer = self.entries.iter().filter(|(name, entry)| other.version(name) < Some(entry.version));
        Definitions::of(newer.map(|(name, entry)| (name.clone(), entry.clone())).collect())
    }

    /// Takes the newer versions of `other`. An index with the same arguments keeps the [`Arc`] of its definition.
    pub fn merge(&mut self, other: &Definitions) {
        for (name, entry) in other.newer_than(self).entries.iter() {
            let entry = match (self.item(name), entry.item()) {
                (Some(Item::Index(old)), Some(Item::Index(new)))
                    if old.definition.arguments == new.definition.arguments =>
                {
                    let kept = NamedDefinition { definition: old.definition.clone(), ..new.clone() };
                    Entry::new(entry.version, Some(Item::Index(kept)))
                }
                _ => entry.clone(),
            };
            self.set_entry(name.clone(), Some(entry));
        }
        self.forget_oldest_removals();
    }

    /// Iterates over all names, also the removed ones.
    pub fn changes(&self) -> impl Iterator<Item = (&ItemName, Option<&Item>)> {
        self.entries.iter().map(|(name, entry)| (name, entry.item()))
    }

    /// Returns a hash of the names and their versions.
    pub fn digest(&self) -> u64 {
        let of_versions = xxh3_64_with_seed(self.versions_item().unwrap_or_default(), 0);
        self.entries
            .iter()
            .map(|(name, _)| name.parts())
            .fold(of_versions, |digest, (kind, name)| xxh3_64_with_seed(name, digest ^ kind))
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut encoder = Encoder::default();
        encoder.list(self.stored_forms(), Encoder::bytes);
        encoder.finish()
    }

    pub fn decode(message: &[u8]) -> Option<Definitions> {
        let mut definitions = Definitions::default();
        Decoder::read_all(message, |decoder| decoder.list::<(), ()>(|decoder| definitions.load(decoder.bytes()?)))?;
        Some(definitions)
    }

    fn forget_oldest_removals(&mut self) {
        if self.entries.len() <= REMOVED_NAMES_MAX {
            return;
        }
        let removed = self.entries.iter().filter(|(_, entry)| entry.stored.is_none());
        let mut removed: Vec<(Version, &ItemName)> = removed.map(|(name, entry)| (entry.version, name)).collect();
        if let Some(excess) = removed.len().checked_sub(REMOVED_NAMES_MAX) {
            let oldest_kept = removed.select_nth_unstable(excess).1.0;
            let forgotten = removed.into_iter().filter(|(version, _)| *version < oldest_kept);
            self.apply(Vec::from_iter(forgotten.map(|(_, name)| (name.clone(), None))));
        }
    }

    fn versions_item(&self) -> Option<&[u8]> {
        let encode = || {
            let mut versioned = self.entries.iter().filter(|(_, entry)| entry.version != Version::default()).peekable();
            versioned.peek()?;
            let mut encoder = Encoder::default();
            encoder.list(versioned, |encoder, (name, entry)| {
                name.encode(encoder);
                entry.version.encode(encoder);
            });
            Some([VERSIONS_START, &encoder.finish()].concat().into())
        };
        self.versions_item.get_or_init(encode).as_deref()
    }

    // ---- the stored form ------------------------------------------------------------------------------------------

    /// Returns the stored form of each item, and then that of the versions.
    pub fn stored_forms(&self) -> impl Iterator<Item = &[u8]> {
        let items = self.entries.values().filter_map(|entry| Some(entry.stored.as_ref()?.bytes()));
        items.chain(self.versions_item())
    }

    /// Returns a hash of the stored forms of the items. Leaves out the versions and the temporary indexes.
    pub fn content_digest(&self) -> u64 {
        let stored = self.entries.values().filter_map(|entry| entry.stored.as_ref());
        stored.filter(|it| !it.item.is_temporary()).fold(0, |digest, it| xxh3_64_with_seed(it.bytes(), digest))
    }

    /// Returns true if the bytes begin like one of the [`Definitions::stored_forms`].
    pub fn is_stored_form(bytes: &[u8]) -> bool {
        Item::is_encoded(bytes) || bytes.starts_with(VERSIONS_START)
    }

    /// Adds one of the [`Definitions::stored_forms`], which can have any order. Returns `None` if it is damaged, or if it
    /// has an option that this version lacks.
    #[must_use]
    pub fn load(&mut self, bytes: &[u8]) -> Option<()> {
        let Some(versions) = bytes.strip_prefix(VERSIONS_START) else {
            let item = Item::decode(bytes)?;
            self.set(item.name(), self.version(&item.name()).unwrap_or_default(), Some(item));
            return Some(());
        };
        let read = |decoder: &mut Decoder<'_>| {
            let name = ItemName::decode(decoder)?;
            Some((name, Version::decode(decoder).filter(|version| *version != Version::default())?))
        };
        let versions: Vec<_> = Decoder::read_all(versions, |decoder| decoder.list(read))?;
        for (name, version) in versions {
            let stored = self.entries.get(&name).and_then(|entry| entry.stored.clone());
            self.set_entry(name, Some(Entry { version, stored }));
        }
        self.forget_oldest_removals();
        Some(())
    }
}
