//! The shared values of this node (`cluster::shared`), and its progress with them. `net/links/shared_values.rs` applies,
//! stores and spreads them. No other lock is taken while this state is locked, and its lock is not re-entrant.

use std::collections::{BTreeMap, BTreeSet};
use std::task::Poll;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use crate::acl::{Users, password};
use crate::base::clock;
use crate::base::number::parse_u64;
use crate::cluster::NodeId;
use crate::cluster::shared::{Entry, Kind, Name, SharedValues, Value};
use crate::config::{Config, DIRECTIVES, find_directive};
use crate::engine::Engine;
use crate::resp::ReplyError;
use crate::store::DbIndex;

/// The user name with which a node logs in. No real user has a space in its name.
pub const NODE_USER: &[u8] = b"cluster node";
/// A client waits for the node timeout, but at least for this time.
const WAIT_MS_MIN: u64 = 5000;
const NO_MAJORITY: ReplyError =
    ReplyError::new("CLUSTERDOWN The change works on this node, but most voters have not stored it yet");

/// The settings that differ from their defaults, and the users.
pub type Lines = BTreeMap<Name, Vec<u8>>;

#[derive(Default)]
pub struct Shared {
    pub values: SharedValues,
    /// The secret with which this node logs in to other nodes.
    pub node_key: String,
    /// Changes with each start and each reset. The sequence numbers of `values` belong to it.
    pub run: u64,
    /// The lines of the configuration at the start.
    pub file_lines: Lines,
    /// The hashes of the lines that this server has written to its configuration or ACL file since the start.
    pub written_lines: BTreeMap<Name, String>,
    /// The values that may differ from what this server uses.
    pub unapplied: BTreeSet<Name>,
    /// Number of changes that this server must apply and store, and how many of them it has.
    pub change_count: u64,
    pub stored_count: u64,
    /// A majority has the changes up to this ticket.
    pub completed_ticket: u64,
    /// While this server applies a value: the ticket at which it has read the value.
    pub applying_ticket: Option<u64>,
}

impl Shared {
    /// Stores the entries of another node.
    pub fn merge(&mut self, entries: impl IntoIterator<Item = Entry>) {
        for entry in entries {
            let name = entry.name.clone();
            if self.values.merge(entry) {
                self.unapplied.insert(name);
                self.change_count += 1;
            }
        }
    }

    pub fn change(&mut self, name: Name, value: Value) {
        self.values.change(name, value);
        self.change_count += 1;
    }
}

#[derive(Default)]
pub struct SharedState {
    state: Mutex<Shared>,
    /// Notifies all waiters after each change of the state.
    pub changed: Notify,
    /// A command holds this lock while it changes a setting or a user, and shares the result.
    pub change_lock: Mutex<()>,
}

impl SharedState {
    pub fn lock(&self) -> MutexGuard<'_, Shared> {
        self.state.lock()
    }

    pub fn update<R>(&self, change: impl FnOnce(&mut Shared) -> R) -> R {
        let result = change(&mut self.state.lock());
        self.changed.notify_waiters();
        result
    }
}

/// A reply that waits for the shared values.
pub struct SharedWait {
    pub reply: Vec<u8>,
    pub until: SharedGoal,
    pub since_ms: u64,
}

#[derive(Clone, Copy)]
pub enum SharedGoal {
    /// This node has applied and stored this number of changes.
    Stored(u64),
    /// A majority has the change with this ticket.
    Completed(u64),
}

impl SharedWait {
    pub fn new(reply: Vec<u8>, until: SharedGoal) -> Box<SharedWait> {
        Box::new(SharedWait { reply, until, since_ms: clock::steady_ms() })
    }

    pub fn poll(&self, engine: &Engine, now_ms: u64) -> Poll<Result<&[u8], ReplyError>> {
        let limit_ms = WAIT_MS_MIN.max(engine.config.load().cluster_node_timeout as u64);
        let shared = engine.cluster.shared.lock();
        match self.until {
            SharedGoal::Stored(count) if shared.stored_count >= count => Poll::Ready(Ok(&self.reply)),
            SharedGoal::Completed(ticket) if shared.completed_ticket >= ticket => Poll::Ready(Ok(&self.reply)),
            _ if now_ms.saturating_sub(self.since_ms) > limit_ms => Poll::Ready(Err(NO_MAJORITY)),
            _ => Poll::Pending,
        }
    }
}

/// Returns the rules of a user, without its name.
fn rules_of(users: &Users, name: &[u8]) -> Option<Vec<u8>> {
    Some(users.get(name)?.describe().split_off(name.len() + 1))
}

pub fn lines_of(config: &Config, users: &Users) -> Lines {
    let default = Config::default();
    let changed = DIRECTIVES.iter().filter(|directive| directive.is_shared() && directive.differs(config, &default));
    let settings = changed.map(|directive| (Name::new(Kind::Setting, directive.name), directive.value(config)));
    let users = users
        .all()
        .into_iter()
        .filter_map(|user| Some((Name::new(Kind::User, &user.name), rules_of(users, &user.name)?)));
    settings.chain(users).collect()
}

impl Engine {
    /// Returns the value that this server uses for a setting, a user or a script.
    pub fn value_in_use(&self, name: &Name) -> Option<Vec<u8>> {
        match name.parts()? {
            (Kind::Setting, name) => Some(find_directive(str::from_utf8(name).ok()?)?.0.value(&self.config.load())),
            (Kind::User, name) => rules_of(&self.users, name),
            (Kind::Script, sha) => Some(self.scripting.cache.get(sha)?.body.to_vec()),
            (Kind::Source, _) => self.source().map(|source| source.encode()),
            (Kind::FirstValues | Kind::ScriptFlush | Kind::NodeKey | Kind::Undeclared | Kind::UserSave, _) => None,
        }
    }

    /// Makes the values that this server uses now the values of the cluster. Returns the ticket to wait for.
    pub fn share(&self, names: impl IntoIterator<Item = Name>) -> u64 {
        let changes: Vec<_> = names.into_iter().map(|name| (self.value_in_use(&name).map(Into::into), name)).collect();
        self.cluster.shared.update(|shared| {
            for (value, name) in changes {
                // An older SCRIPT FLUSH may be applied at this moment.
                shared.unapplied.extend(name.is(Kind::Script).then(|| name.clone()));
                shared.change(name, value);
            }
            shared.values.ticket()
        })
    }

    /// Records that the files of this server have its present values. At the next start, a line with the value of the
    /// cluster is no new change.
    pub fn note_written_lines(&self, kinds: &[Kind]) {
        let mut lines = lines_of(&self.config.load(), &self.users);
        let names: Vec<Name> = {
            let shared = self.cluster.shared.lock();
            shared.values.all().map(|entry| &entry.name).chain(shared.file_lines.keys()).cloned().collect()
        };
        // The files lack the defaults and the removed users.
        names.into_iter().for_each(|name| _ = lines.entry(name).or_default());
        lines.retain(|name, line| {
            let value = self.cluster.shared.lock().values.get(name).map(|entry| entry.value.clone());
            kinds.iter().any(|kind| name.is(*kind))
                && value.map_or(line.is_empty(), |value| value.as_deref() == self.value_in_use(name).as_deref())
        });
        self.cluster.shared.update(|shared| {
            shared.written_lines.extend(lines.into_iter().map(|(name, value)| (name, password::hash(&value))));
            shared.change_count += 1;
        });
    }

    /// Records for all nodes that a program needs several slots of this database on one shard, without naming them.
    pub fn note_undeclared_keys(&self, db: DbIndex) {
        let name = Name::new(Kind::Undeclared, db.to_string());
        if self.cluster.shared.lock().values.get(&name).is_none() {
            self.cluster.shared.update(|shared| shared.change(name, None));
        }
    }

    /// Returns the databases of [`Engine::note_undeclared_keys`].
    pub fn undeclared_databases(&self) -> BTreeSet<u64> {
        let shared = self.cluster.shared.lock();
        let names = shared.values.all().filter_map(|entry| entry.name.parts());
        names.filter(|(kind, _)| *kind == Kind::Undeclared).filter_map(|(_, db)| parse_u64(db)).collect()
    }

    /// Returns the password for [`NODE_USER`], if the cluster knows the key of this node.
    pub fn node_password(&self) -> Option<String> {
        let id = self.cluster.read(|state| state.myself().id)?;
        let shared = self.cluster.shared.lock();
        shared.values.agreed(&Name::new(Kind::NodeKey, id.as_bytes())).map(|_| format!("{id}{}", shared.node_key))
    }

    /// Returns true if this is the password of a node of the cluster.
    pub fn is_node_password(&self, text: &[u8]) -> bool {
        let Some((id, key)) = text.split_at_checked(NodeId::BYTES) else { return false };
        let is_known = NodeId::parse(id).and_then(|id| self.cluster.read(|state| state.find(&id))?).is_some();
        let shared = self.cluster.shared.lock();
        let hash = shared.values.agreed(&Name::new(Kind::NodeKey, id)).and_then(|entry| entry.value.as_deref());
        is_known
            && hash.is_some_and(|hash| password::constant_time_eq(&String::from_utf8_lossy(hash), &password::hash(key)))
    }
}
