//! The values that belong to the whole cluster: settings, users, scripts, and the keys with which nodes log in.
//!
//! ```text
//! a change on this node --> PENDING -- a majority has sent its values --> it gets a version --> the other nodes get it
//! ```
//! Of two values with one name, the higher version wins. A new version is higher than all versions that a majority
//! knows, and a change is complete when a majority has it. So a later change always wins, whatever the clocks say.
//!
//! The values do not travel on the bus, which needs no login. A heartbeat has only their digest. They are no part of the
//! log either, because a node needs them before it loads its data, and also without any data.

use std::collections::BTreeMap;
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::node_id::NodeId;

/// The kind of a value, a colon, and its name. Values of unknown kinds are passed on.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name(pub Vec<u8>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The first primary has shared the values of its configuration file.
    FirstValues,
    /// SCRIPT FLUSH. It removes the scripts with a lower version.
    ScriptFlush,
    /// The hash of the key of the node with this id.
    NodeKey,
    /// The code of the script with this SHA-1. As on one server, scripts are not stored on the disk.
    Script,
    Setting,
    /// The server outside of the cluster that the primary of a group follows. See `engine/cluster/source.rs`.
    Source,
    /// A script or a rule of a time series has used a key that its command does not name, in the database with this
    /// number.
    Undeclared,
    /// The rules of a user. A removed user has no value.
    User,
    /// ACL SAVE. Each node writes its ACL file when it gets a new version.
    UserSave,
}

/// The order of these words is the order in which values are applied.
const KINDS: [(Kind, &str); 9] = [
    (Kind::ScriptFlush, "flush"),
    (Kind::FirstValues, "founded"),
    (Kind::NodeKey, "node"),
    (Kind::Script, "script"),
    (Kind::Setting, "setting"),
    (Kind::Source, "source"),
    (Kind::Undeclared, "undeclared"),
    (Kind::User, "user"),
    (Kind::UserSave, "usersave"),
];

impl Name {
    pub fn new(kind: Kind, name: impl AsRef<[u8]>) -> Name {
        let (_, word) = KINDS.iter().find(|(known, _)| *known == kind).expect("each kind has a word");
        Name([word.as_bytes(), b":", name.as_ref()].concat())
    }

    /// Returns `None` for an unknown kind.
    pub fn parts(&self) -> Option<(Kind, &[u8])> {
        KINDS.iter().find_map(|(kind, word)| Some((*kind, self.0.strip_prefix(word.as_bytes())?.strip_prefix(b":")?)))
    }

    /// Returns true if the name stands for a command, which each node runs once.
    pub fn is_event(&self) -> bool {
        self.is(Kind::ScriptFlush) || self.is(Kind::UserSave)
    }

    pub fn is(&self, kind: Kind) -> bool {
        self.parts().is_some_and(|(own, _)| own == kind)
    }
}

pub type Value = Option<Arc<[u8]>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version {
    number: u64,
    author: NodeId,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub name: Name,
    /// `None` while the change is pending.
    pub version: Option<Version>,
    pub value: Value,
}

impl Entry {
    /// Returns the name, the version, and the value after a plus sign.
    pub fn words(&self) -> [Vec<u8>; 3] {
        let version = self.version.map_or(String::new(), |Version { number, author }| format!("{number}:{author}"));
        let value = self.value.as_ref().map_or(Vec::new(), |value| [b"+", &value[..]].concat());
        [self.name.0.clone(), version.into_bytes(), value]
    }

    pub fn from_words([name, version, value]: [&[u8]; 3]) -> Option<Entry> {
        let version = match str::from_utf8(version).ok()?.split_once(':') {
            Some((number, id)) => Some(Version { number: number.parse().ok()?, author: NodeId::parse(id.as_bytes())? }),
            None if version.is_empty() => None,
            None => return None,
        };
        let value = if value.is_empty() { None } else { Some(value.strip_prefix(b"+")?.into()) };
        Some(Entry { name: Name(name.to_vec()), version, value })
    }

    fn digest(&self) -> u64 {
        let Some(Version { number, author }) = self.version else { return 0 };
        xxh3_64_with_seed(&self.name.0, xxh3_64_with_seed(author.as_bytes(), number))
    }
}

#[derive(Clone, Debug, Default)]
pub struct SharedValues {
    /// Each entry has the value of `sequence` after its arrival.
    entries: BTreeMap<Name, (Entry, u64)>,
    /// The changes of this node without a version, in their order. Each has its ticket.
    pending: Vec<(Entry, u64)>,
    /// Number of changes on this node.
    tickets: u64,
    /// Number of entries that this process has stored.
    sequence: u64,
    highest_number: u64,
    digest: u64,
}

impl SharedValues {
    /// Nodes with the same entries have the same digest. It is 0 without entries.
    pub fn digest(&self) -> u64 {
        self.digest
    }

    pub fn sequence(&self) -> u64 {
        self.sequence
    }

    /// Returns the ticket of the last change on this node.
    pub fn ticket(&self) -> u64 {
        self.tickets
    }

    pub fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Returns the entry that counts on this node.
    pub fn get(&self, name: &Name) -> Option<&Entry> {
        self.pending
            .iter()
            .rev()
            .map(|(entry, _)| entry)
            .find(|entry| entry.name == *name)
            .or_else(|| self.agreed(name))
    }

    /// Returns the entry with the highest version.
    pub fn agreed(&self, name: &Name) -> Option<&Entry> {
        self.entries.get(name).map(|(entry, _)| entry)
    }

    /// Returns all entries. The pending entries come last.
    pub fn all(&self) -> impl Iterator<Item = &Entry> {
        self.entries.values().chain(&self.pending).map(|(entry, _)| entry)
    }

    /// Returns the entries that have arrived after this sequence number.
    pub fn since(&self, sequence: u64) -> impl Iterator<Item = &Entry> {
        self.entries.values().filter(move |(_, arrival)| *arrival > sequence).map(|(entry, _)| entry)
    }

    /// Records a change on this node.
    pub fn change(&mut self, name: Name, value: Value) {
        let is_flush = name.is(Kind::ScriptFlush);
        self.pending.retain(|(entry, _)| !(is_flush && entry.name.is(Kind::Script)));
        self.tickets += 1;
        self.pending.push((Entry { name, version: None, value }, self.tickets));
    }

    /// Gives versions to the changes up to `ticket`. After the last of them, a majority must have sent its entries.
    pub fn order(&mut self, ticket: u64, author: NodeId) {
        let count = self.pending.partition_point(|(_, own)| *own <= ticket);
        for (entry, _) in self.pending.drain(..count).collect::<Vec<_>>() {
            let version = Some(Version { number: self.highest_number.saturating_add(1), author });
            self.merge(Entry { version, ..entry });
        }
    }

    /// Stores an entry if it is newer than the known one. Returns true in this case.
    pub fn merge(&mut self, entry: Entry) -> bool {
        let version_of = |name: &Name| self.agreed(name).and_then(|known| known.version);
        let flush = entry.name.is(Kind::Script).then(|| version_of(&Name::new(Kind::ScriptFlush, ""))).flatten();
        let Some(version) = entry.version.filter(|new| Some(*new) > version_of(&entry.name).max(flush)) else {
            return false;
        };
        let is_flush = entry.name == Name::new(Kind::ScriptFlush, "");
        let is_flushed =
            |name: &Name, (old, _): &mut (Entry, u64)| name.is(Kind::Script) && old.version < Some(version);
        if is_flush {
            self.digest ^= self.entries.extract_if(.., is_flushed).fold(0, |all, (_, (old, _))| all ^ old.digest());
        }
        self.sequence += 1;
        self.highest_number = self.highest_number.max(version.number);
        self.digest ^= entry.digest();
        self.digest ^=
            self.entries.insert(entry.name.clone(), (entry, self.sequence)).map_or(0, |(old, _)| old.digest());
        true
    }

    /// Forgets all values, because this node leaves its cluster.
    pub fn clear(&mut self) {
        *self = SharedValues { tickets: self.tickets, sequence: self.sequence + 1, ..SharedValues::default() };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Rng;

    fn send(nodes: &mut [SharedValues], from: usize, to: usize) {
        for entry in nodes[from].since(0).cloned().collect::<Vec<_>>() {
            let words = entry.words();
            nodes[to].merge(Entry::from_words(words.each_ref().map(Vec::as_slice)).unwrap());
        }
    }

    #[test]
    fn the_last_complete_change_wins_on_all_nodes() {
        for seed in 0..100 {
            let mut rng = Rng::from_seed(seed);
            let (mut nodes, ids) = (vec![SharedValues::default(); 3], [(); 3].map(|()| NodeId::random(&mut rng)));
            let mut expected = BTreeMap::new();
            for number in 0..30 {
                let kind = [Kind::User, Kind::Script, Kind::Script, Kind::ScriptFlush][rng.below(4) as usize];
                let name =
                    Name::new(kind, if kind == Kind::ScriptFlush { "" } else { ["a", "b:"][rng.below(2) as usize] });
                let value: Value = (rng.below(4) > 0).then(|| vec![b'+'; number].into());
                let author = rng.below(3) as usize;
                let [asked, told] = [(); 2].map(|()| (author + 1 + rng.below(2) as usize) % 3);
                nodes[author].change(name.clone(), value.clone());
                let ticket = nodes[author].ticket();
                send(&mut nodes, asked, author);
                assert_eq!(nodes[author].get(&name).unwrap().value, value);
                nodes[author].order(ticket, ids[author]);
                send(&mut nodes, author, told);
                expected.retain(|known: &Name, _| kind != Kind::ScriptFlush || !known.is(Kind::Script));
                expected.insert(name, value);
            }
            [(0, 1), (1, 2), (2, 0), (2, 1)].into_iter().for_each(|(from, to)| send(&mut nodes, from, to));
            for node in &nodes {
                let found: BTreeMap<_, _> = node.all().map(|entry| (entry.name.clone(), entry.value.clone())).collect();
                assert_eq!((found, node.digest()), (expected.clone(), nodes[0].digest()), "seed {seed}");
            }
        }
    }

    #[test]
    fn a_change_during_the_round_stays_pending() {
        let (mut values, id) = (SharedValues::default(), NodeId::random(&mut Rng::from_seed(1)));
        let (name, later) = (Name::new(Kind::User, "app"), Some(b"on"[..].into()));
        values.change(name.clone(), None);
        let ticket = values.ticket();
        values.change(name.clone(), later.clone());
        values.order(ticket, id);
        assert_eq!([values.agreed(&name), values.get(&name)].map(|entry| entry.unwrap().value.clone()), [None, later]);
    }
}
