//! Where a request of `standalone-port` runs if the cluster has several shards. `net/routing` acts on this.

use smallvec::SmallVec;

use super::keys::{self, KeyPositions};
use super::queue;
use super::registry::Command;
use super::spec::{
    ALL_SLOTS, CommandGroup, CommandSpec, Databases, PUBLISHES, READONLY, RUNS_QUEUE, RUNS_SCRIPT, SCANS_SLOTS, WRITE,
};
use crate::base::key_slot::SlotId;
use crate::engine::Session;
use crate::resp::ReplyError;
use crate::store::{DbIndex, Keyspace};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Spread {
    /// On the node of the client.
    Here,
    /// Like `Here`, but the command leaves the session as it is. So it can be in a transaction on a shard.
    Anywhere,
    /// On the node of the client. Afterwards the client may need the messages of all shards.
    Listens,
    /// On the shard that has all its keys. Without such a shard, [`Across`] decides.
    ByKeys,
    /// On each shard that has one of its keys, with only these keys. The parts are one transaction.
    Split(Merge),
    /// Like `Split`. The shards remember the keys until EXEC.
    Watch,
    AnyShard,
    /// On the shard with the first slot, because a later request needs the same node.
    FirstShard,
    /// On the shard with the slot of the cursor, which is the first argument.
    Cursor,
    /// On all shards. Their replies must cover each slot once.
    Keyspace(Merge),
    Shards(Merge),
    /// On the shards to which the client has written. The lowest numbers count.
    WrittenShards,
    /// On all nodes that answer.
    Nodes(Merge),
    /// Like `Nodes`. The replies about keys must cover each slot once.
    Info,
    /// On the node of the client. The other nodes only count their subscribers.
    Publish,
}

/// How a command runs if its keys are on several shards. In a transaction, only `Streams` differs from `Values`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Across {
    /// On copies of its values.
    Values,
    /// On the first key that exists.
    FirstKey,
    /// As a pop from its first key, and a push to its second key.
    ListMove,
    SetMove,
    /// Once for each stream.
    Streams,
    /// On all shards. The keys of the new rule go to the shard of its slot.
    Rule,
}

/// How several replies become one. Unless a variant says otherwise, an error of one shard is the result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Merge {
    First,
    /// A random reply that is not null.
    Any,
    /// Adds the numbers. In an array, other items are the same in each reply.
    Sum,
    Min,
    /// Each reply has an item for each of its keys.
    ByKey,
    /// The items of all arrays. They are different.
    Join,
    /// The different items of all arrays.
    Union,
    /// The number of different patterns. The nodes get a request that lists them.
    Patterns,
    /// The texts one after another.
    Lines,
    /// The newest entries of a log.
    Newest,
    /// The reply of the node that runs a function, or else the first one.
    Running,
}

impl Spread {
    /// Returns the value for a row that names none.
    pub(super) fn implied(spec: &CommandSpec) -> Spread {
        let has_keys = spec.key_finder.is_some() || spec.keys.iter().any(|key| key.flags & keys::NOT_KEY == 0);
        match spec.group {
            CommandGroup::Cluster => Spread::Here,
            _ if spec.flags & PUBLISHES != 0 => Spread::Publish,
            _ if has_keys || spec.flags & RUNS_QUEUE != 0 => Spread::ByKeys,
            CommandGroup::Search | CommandGroup::TimeSeries => Spread::AnyShard,
            _ if spec.flags & (READONLY | WRITE | SCANS_SLOTS | ALL_SLOTS) != 0 => Spread::AnyShard,
            _ => Spread::Here,
        }
    }
}

const CHANGES_SESSION: ReplyError = ReplyError::new(
    "EXECABORT With several shards, a transaction cannot both use keys and change its connection. SELECT is allowed",
);

/// Returns true if a request of a routed client needs no shard.
#[inline]
pub fn runs_here(session: &Session, command: &Command) -> bool {
    let is_local = |command: &Command| matches!(command.spread, Spread::Here | Spread::Anywhere);
    match &session.transaction {
        None => is_local(command) || command.has(RUNS_QUEUE),
        Some(transaction) if command.has(RUNS_QUEUE) => {
            let is_local = |command: &Command| is_local(command) || command.spread == Spread::Listens;
            transaction.has_error
                || session.has_lost_watch
                || !session.has_remote_watch && queue::commands(session).all(is_local)
        }
        // The command is queued, or gets an error.
        Some(_) => true,
    }
}

/// Returns true if the command can let another client continue.
pub fn may_wake(command: &Command) -> bool {
    let may_add_items = match command.spec.group {
        CommandGroup::List | CommandGroup::SortedSet | CommandGroup::Stream | CommandGroup::Geo => true,
        // RENAME, RESTORE and similar commands can create a list.
        CommandGroup::Generic => command.spec.keys.iter().any(|key| key.flags & keys::OW != 0),
        _ => false,
    };
    command.has(RUNS_QUEUE | RUNS_SCRIPT | PUBLISHES) || command.has(WRITE) && may_add_items
}

/// The slots that one shard must have to run a command or a transaction as a whole.
#[derive(Default)]
pub struct Needs {
    pub slots: SmallVec<[SlotId; 16]>,
    pub has_all_slots: bool,
}

impl Needs {
    pub fn add_call(&mut self, keyspace: &Keyspace, db: DbIndex, command: &Command, args: &[&[u8]]) {
        if matches!(command.spread, Spread::Keyspace(_) | Spread::Cursor | Spread::Shards(_)) {
            let is_one_database = matches!(command.spec.databases, Databases::OfKeys | Databases::Selected)
                && !matches!(command.spread, Spread::Shards(_));
            let slot = keyspace.placement(db).slot_of_pattern(key_pattern(command, args)).filter(|_| is_one_database);
            self.has_all_slots |= slot.is_none();
            self.slots.extend(slot);
        } else if command.has_keys() {
            keys::add_slots(keyspace.placement(db), command, args, &mut self.slots);
            self.has_all_slots |= command.reaches_other_slots(args, keyspace.placement(db));
        }
    }

    /// Leaves out the watched keys.
    pub fn of_transaction(keyspace: &Keyspace, session: &Session) -> Result<Needs, ReplyError> {
        let mut needs = Needs::default();
        for (db, command, args) in queue::requests_with_databases(session, keyspace) {
            let is_about_session = matches!(command.spec.group, CommandGroup::Connection | CommandGroup::PubSub)
                && command.spread == Spread::Here;
            if command.spec.across == Across::Rule {
                return Err(ReplyError::new("EXECABORT A transaction cannot add a rule"));
            } else if command.spread == Spread::Listens || is_about_session && !command.selects_database() {
                return Err(CHANGES_SESSION);
            }
            needs.add_call(keyspace, db, command, &args);
        }
        Ok(needs)
    }
}

/// Returns the pattern of KEYS or SCAN, and else one that matches all keys.
fn key_pattern<'a>(command: &Command, args: &[&'a [u8]]) -> &'a [u8] {
    let pattern = match (command.spread, args) {
        (Spread::Keyspace(Merge::Join), [_, pattern]) => Some(*pattern),
        (Spread::Cursor, [_, _, options @ ..]) => {
            options.as_chunks().0.iter().rfind(|[name, _]| name.eq_ignore_ascii_case(b"MATCH")).map(|[_, value]| *value)
        }
        _ => None,
    };
    pattern.unwrap_or(b"*")
}

/// Returns the database that is selected after the queued commands have run.
pub fn database_after_queue(keyspace: &Keyspace, session: &Session) -> DbIndex {
    queue::requests_with_databases(session, keyspace).last().map_or(session.db, |(db, ..)| db)
}

/// A call that does the same to each of its keys, in three parts.
pub struct KeyGroups<'c, 'a> {
    before: &'c [&'a [u8]],
    /// Each key with its own arguments.
    groups: &'c [&'a [u8]],
    after: &'c [&'a [u8]],
    step: usize,
}

impl<'c, 'a> KeyGroups<'c, 'a> {
    /// Returns `None` if the last key lacks an argument, or if the keys have no fixed positions.
    pub fn of_call(command: &Command, args: &'c [&'a [u8]]) -> Option<KeyGroups<'c, 'a>> {
        let KeyPositions::Range(range) = command.key_positions else { return None };
        let (rest, after) = args.split_at(args.len().checked_sub(usize::try_from(-range.last - 1).ok()?)?);
        let ((before, groups), step) = (rest.split_at_checked(range.first as usize)?, range.step as usize);
        groups.len().is_multiple_of(step).then_some(KeyGroups { before, groups, after, step })
    }

    pub fn count(&self) -> u32 {
        (self.groups.len() / self.step) as u32
    }

    pub fn key(&self, number: u32) -> &'a [u8] {
        self.groups[number as usize * self.step]
    }

    /// Returns the call for only the keys with these numbers.
    pub fn call_for(&self, numbers: impl Iterator<Item = u32>) -> SmallVec<[&'a [u8]; 16]> {
        let groups = numbers.flat_map(|number| &self.groups[number as usize * self.step..][..self.step]);
        self.before.iter().chain(groups).chain(self.after).copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::execution::{CommandLookup, registry};

    #[test]
    fn a_split_call_has_some_keys_with_their_arguments() {
        let lookup = CommandLookup::with_default_names();
        let second_key = |line: &str| {
            let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            let groups = KeyGroups::of_call(lookup.resolve(&args).unwrap(), &args)?;
            Some(String::from_utf8(groups.call_for([1].into_iter()).join(&b' ')).unwrap())
        };
        assert_eq!(second_key("MSET a 1 b 2 c 3").unwrap(), "MSET b 2");
        assert_eq!(second_key("JSON.MGET a b $").unwrap(), "JSON.MGET b $");
        assert_eq!(second_key("TS.MADD a 1 2 b 3 4").unwrap(), "TS.MADD b 3 4");
        assert_eq!(second_key("MSET a 1 b"), None);
        for command in
            registry::all().iter().filter(|command| matches!(command.spread, Spread::Split(_) | Spread::Watch))
        {
            assert!(
                matches!(command.key_positions, KeyPositions::Range(range) if range.last < 0),
                "{}",
                command.full_name
            );
        }
    }
}
