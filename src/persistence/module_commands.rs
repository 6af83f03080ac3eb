//! Follows the keys of modules through append-only files. This is for the modules that Cairn lacks.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::number::parse_u64;
use crate::base::user_data;
use crate::execution::CommandLookup;
use crate::replication::command_failure::{CommandFailure, FailureCause};
use crate::store::{DbIndex, Keyspace};

/// The commands that must run instead of a command of the file.
type Replacement = Vec<Vec<Vec<u8>>>;

#[derive(Default)]
pub(super) struct ModuleKeys {
    /// The module of each key. A search index counts as a key, too.
    modules: BTreeMap<(DbIndex, Vec<u8>), String>,
    /// The modules of all skipped commands. Such a command can also have changed ordinary keys.
    seen: BTreeSet<String>,
    pub skipped_commands: u64,
    /// The database of the last SELECT. Unlike that of the session, it also changes while a transaction is queued.
    db: DbIndex,
}

impl ModuleKeys {
    pub fn add(&mut self, db: DbIndex, key: &[u8], module: &str) {
        self.modules.insert((db, key.to_vec()), module.into());
    }

    /// Must be called for each command. Returns `None` if the command can run as it is.
    pub fn replace(&mut self, lookup: &CommandLookup, arguments: &[&[u8]]) -> Option<Replacement> {
        let (name, rest) = arguments.split_first()?;
        let Some(command) = lookup.top_level(name) else {
            let module = module_of(name)?;
            rest.iter().take(1).for_each(|key| self.add(self.db, key, &module));
            self.seen.insert(module);
            self.skipped_commands += 1;
            return Some(Vec::new());
        };
        match (command.spec.name, rest) {
            ("select", [number]) => self.db = parse_db(number)?,
            _ if self.modules.is_empty() => {}
            ("del" | "unlink", keys) => keys.iter().for_each(|key| drop(self.remove(key))),
            ("flushdb", _) => self.modules.retain(|(db, _), _| *db != self.db),
            ("flushall", _) => self.modules.clear(),
            ("move", [key, number]) => {
                let (db, module) = (parse_db(number)?, self.remove(key)?);
                self.add(db, key, &module);
            }
            ("swapdb", [first, second]) => {
                let (first, second) = (parse_db(first)?, parse_db(second)?);
                let swapped = |db| {
                    if db == first {
                        second
                    } else if db == second {
                        first
                    } else {
                        db
                    }
                };
                let old = std::mem::take(&mut self.modules);
                self.modules.extend(old.into_iter().map(|((db, key), module)| ((swapped(db), key), module)));
            }
            ("copy", [source, target, options @ ..]) => {
                let option = options.windows(2).rfind(|pair| pair[0].eq_ignore_ascii_case(b"DB"));
                return self.copy(source, option.map_or(Some(self.db), |pair| parse_db(pair[1]))?, target);
            }
            ("rename" | "renamenx", [source, target]) if source != target => {
                let mut commands = self.copy(source, self.db, target)?;
                commands.push(vec![b"DEL".to_vec(), source.to_vec()]);
                self.remove(source);
                return Some(commands);
            }
            _ => {}
        }
        None
    }

    /// Returns true if the failed command is about an index. Then it counts as a skipped command of a module, because
    /// the index needs something that Cairn lacks.
    pub fn skip_if_about_index(&mut self, failure: &CommandFailure) -> bool {
        let is_skipped = failure.is_about_index && failure.cause == FailureCause::Command;
        if is_skipped {
            tracing::warn!("An index is incomplete or missing, because {}", failure.text);
            self.seen.insert("FT".into());
            self.skipped_commands += 1;
        }
        is_skipped
    }

    fn remove(&mut self, key: &[u8]) -> Option<String> {
        self.modules.remove(&(self.db, key.to_vec()))
    }

    /// Returns commands that replace the target, even if the source was left out. The file has only copies that succeeded.
    fn copy(&mut self, source: &[u8], db: DbIndex, target: &[u8]) -> Option<Replacement> {
        let module = self.modules.get(&(self.db, source.to_vec()))?.clone();
        self.add(db, target, &module);
        let [here, there] = [self.db, db].map(|db| db.to_string().into_bytes());
        let commands: [&[&[u8]]; 4] =
            [&[b"SELECT", &there], &[b"DEL", target], &[b"SELECT", &here], &[b"COPY", source, target, b"DB", &there]];
        Some(commands.iter().map(|command| command.iter().map(|word| word.to_vec()).collect()).collect())
    }

    /// Forgets the keys that an ordinary command has overwritten.
    pub fn remove_existing(&mut self, keyspace: &Keyspace) {
        self.modules.retain(|(db, key), _| {
            let slot = keyspace.lock(keyspace.placement(*db).slot(key));
            slot.db(*db).is_none_or(|db| db.find(keyspace.hasher().hash(key), key).is_none())
        });
    }

    /// Fails with the name and the number of keys of each module.
    pub fn require_none(&self) -> Result<(), String> {
        let mut counts: BTreeMap<&str, u64> = self.seen.iter().map(|module| (module.as_str(), 0)).collect();
        self.modules.values().for_each(|module| *counts.entry(module).or_default() += 1);
        let counts: Vec<String> = counts.iter().map(|(module, count)| format!("{module} with {count} keys")).collect();
        if counts.is_empty() {
            return Ok(());
        }
        Err(format!(
            "The append-only files have commands of modules: {}. To import the other data, start the server with \
             \"rdb-load-skip-modules yes\", or use \"cairn import --skip-modules\".",
            counts.join(", ")
        ))
    }

    /// Logs each key, and returns their number.
    pub fn log_left_out(&self) -> u64 {
        self.seen.iter().for_each(|module| tracing::warn!("The commands of the module {module} are left out."));
        self.modules.iter().for_each(|((_, key), module)| log_left_out_key(module, key));
        self.modules.len() as u64
    }
}

pub(super) fn log_left_out_key(module: &str, key: &[u8]) {
    tracing::warn!("The key \"{}\" of the module {module} is left out.", user_data::shown(key));
}

/// Returns the module of a command that Cairn lacks, such as `CL` for `CL.THROTTLE`. Returns `None` for a name without a dot.
fn module_of(name: &[u8]) -> Option<String> {
    let name = name.to_ascii_uppercase();
    memchr::memchr(b'.', &name).map(|dot| name[..dot].escape_ascii().to_string())
}

fn parse_db(text: &[u8]) -> Option<DbIndex> {
    parse_u64(text)?.try_into().ok()
}
