//! All commands, with the data that is derived from their rows in the command table: ids, full names, ACL categories
//! and key positions.
//!
//! The registry is built once and never changes. Ids are consecutive and do not depend on the configuration: a renamed
//! or removed command keeps its id. So counters and ACL bitmaps are arrays of [`count`] elements.

use std::sync::OnceLock;

use super::keys::{KeyPositions, KeyRange, key_range_and_positions};
use super::name_index::NameIndex;
use super::spec::{self, Categories, CommandGroup, CommandSpec, FLAG_NAMES, Flags, Spread, category};
use crate::store::Placement;

/// Index of a command in [`all`]. The subcommands directly follow their parent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CommandId(pub u16);

impl CommandId {
    pub fn index(self) -> usize {
        usize::from(self.0)
    }
}

/// A command: its row in the command table, and the data that is derived from it.
pub struct Command {
    pub spec: &'static CommandSpec,
    pub id: CommandId,
    pub parent: Option<CommandId>,
    /// For example "get" or "client|list".
    pub full_name: String,
    /// Flags of the row, and derived flags.
    pub flags: Flags,
    /// ACL categories of the row, and the categories that its flags imply.
    pub categories: Categories,
    pub key_positions: KeyPositions,
    pub key_range: KeyRange,
    pub spread: Spread,
    /// The subcommands by name. Empty for most commands.
    pub(super) subcommand_index: NameIndex<CommandId>,
}

impl Command {
    /// Returns true if the command has at least one of these flags.
    pub fn has(&self, flags: Flags) -> bool {
        self.flags & flags != 0
    }

    /// Returns true if a call needs all slots.
    #[inline]
    pub fn needs_all_slots(&self, args: &[&[u8]]) -> bool {
        self.has(spec::ALL_SLOTS) || self.spec.needs_all_slots.is_some_and(|needs_all_slots| needs_all_slots(args))
    }

    /// Returns true if the row refuses this call while the server has this restriction.
    pub fn is_refused_by(&self, restriction: u32, args: &[&[u8]]) -> bool {
        self.spec.refused_calls.is_some_and(|(own, is_refused)| own == restriction && is_refused(args))
    }

    /// Returns true if a request may be sent again when its result is unknown.
    pub fn may_run_twice(&self) -> bool {
        use spec::*;
        !self.has(WRITE | MAY_REPLICATE | PUBLISHES | ADMIN | BLOCKING | RUNS_QUEUE)
            && (!self.has(RUNS_SCRIPT) || self.has(READONLY))
    }

    /// Returns true for MOVE and COPY, which can use a key in another database.
    #[inline]
    pub fn names_databases(&self) -> bool {
        matches!(self.spec.databases, spec::Databases::AlsoNamed(_))
    }

    pub fn reaches_other_slots(&self, args: &[&[u8]], placement: Placement<'_>) -> bool {
        self.spec.reaches_other_slots.is_some_and(|reaches| reaches(args, placement))
    }

    pub fn selects_database(&self) -> bool {
        matches!(self.spec.databases, spec::Databases::Selects)
    }

    pub fn subcommands(&self) -> &'static [Command] {
        let first = self.id.index() + 1;
        &all()[first..first + self.spec.subcommands.len()]
    }

    /// Returns the categories whose rule with `-` denies the command.
    pub fn denying_categories(&self) -> Categories {
        self.categories | self.spec.only_denied_by
    }

    /// Returns true if the command can have keys.
    pub fn has_keys(&self) -> bool {
        self.spec.key_finder.is_some() || self.spec.keys.iter().any(|key| key.flags & super::keys::NOT_KEY == 0)
    }

    /// Returns true for the commands of indexes. Those of suggestions have keys, like other commands.
    pub fn is_about_index(&self) -> bool {
        self.spec.group == CommandGroup::Search && !self.has_keys()
    }

    /// Returns the names of the flags in COMMAND INFO.
    pub fn flag_names(&self) -> impl Iterator<Item = &'static str> {
        let flags = self.flags;
        FLAG_NAMES.iter().filter(move |(bit, _)| flags & bit != 0).map(|(_, name)| *name)
    }
}

static COMMANDS: OnceLock<Vec<Command>> = OnceLock::new();

/// Installs the command table. Only the first call has an effect.
pub fn install(groups: &[&'static [CommandSpec]]) {
    COMMANDS.get_or_init(|| build(groups));
}

/// Returns all commands in the order of their ids. They are sorted by name, and subcommands follow their parent.
pub fn all() -> &'static [Command] {
    #[cfg(any(test, feature = "fuzzing"))]
    super::testing::install_commands();
    COMMANDS.get().expect("the command table must be installed first")
}

/// Returns the number of commands, including subcommands.
pub fn count() -> usize {
    all().len()
}

pub fn by_id(id: CommandId) -> &'static Command {
    &all()[id.index()]
}

fn build(groups: &[&'static [CommandSpec]]) -> Vec<Command> {
    let mut rows: Vec<&'static CommandSpec> = groups.iter().copied().flatten().collect();
    rows.sort_by_key(|row| row.name);
    let mut commands = Vec::new();
    for row in rows {
        let parent = CommandId(commands.len() as u16);
        let subcommands = row.subcommands.iter().zip(parent.0 + 1..);
        let names: Vec<_> = subcommands.map(|(sub, id)| (sub.name.as_bytes(), CommandId(id))).collect();
        commands.push(build_command(row, parent, None, row.name.to_owned(), NameIndex::new(&names)));
        for sub in row.subcommands {
            let id = CommandId(commands.len() as u16);
            let full_name = format!("{}|{}", row.name, sub.name);
            commands.push(build_command(sub, id, Some(parent), full_name, NameIndex::new(&[])));
        }
    }
    commands
}

fn build_command(
    spec: &'static CommandSpec,
    id: CommandId,
    parent: Option<CommandId>,
    full_name: String,
    sub_index: NameIndex<CommandId>,
) -> Command {
    let (key_range, key_positions, movable) = key_range_and_positions(spec.keys);
    let flags = spec.flags | if movable { spec::MOVABLE_KEYS } else { 0 };
    let categories = (spec.categories | implied_categories(flags, spec.categories)) & !spec.only_denied_by;
    let (spread, subcommand_index) = (spec.spread.unwrap_or_else(|| Spread::implied(spec)), sub_index);
    Command { spec, id, parent, full_name, flags, categories, key_positions, key_range, spread, subcommand_index }
}

fn implied_categories(flags: Flags, explicit: Categories) -> Categories {
    // EVAL_RO and similar commands are not in the category @read.
    let reads = if explicit & category::SCRIPTING == 0 { category::READ } else { 0 };
    let implications = [
        (spec::WRITE, category::WRITE),
        (spec::READONLY, reads),
        (spec::ADMIN, category::ADMIN | category::DANGEROUS),
        (spec::PUBSUB, category::PUBSUB),
        (spec::BLOCKING, category::BLOCKING),
        (spec::FAST, category::FAST),
    ];
    let implied = implications.iter().filter(|(flag, _)| flags & flag != 0).fold(0, |sum, (_, bit)| sum | bit);
    let speed =
        if (implied | explicit) & category::FAST == 0 && flags & spec::MODULE == 0 { category::SLOW } else { 0 };
    implied | speed
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::execution::keys::{ACCESS, DELETE, INSERT, KeySpec, NOT_KEY, OW, RM, RO, RW, UPDATE};
    use crate::execution::spec::{ALL_SLOTS, ArgKind, ArgSpec, MAY_REPLICATE, MOVABLE_KEYS, READONLY, WRITE};

    fn command_named(full_name: &str) -> &'static Command {
        all().iter().find(|command| command.full_name == full_name).unwrap()
    }

    #[test]
    fn names_are_sorted_unique_and_lower_case() {
        for command in all() {
            let names = command.spec.subcommands;
            assert!(names.is_sorted_by(|one, next| one.name < next.name), "{}", command.full_name);
        }
        let top_level: Vec<&str> =
            all().iter().filter(|command| command.parent.is_none()).map(|command| command.spec.name).collect();
        assert!(top_level.is_sorted_by(|one, next| one < next));
        assert!(all().iter().all(|command| !command.full_name.bytes().any(|byte| byte.is_ascii_uppercase())));
    }

    #[test]
    fn ids_are_indexes() {
        for (index, command) in all().iter().enumerate() {
            assert_eq!(command.id.index(), index);
            assert!(std::ptr::eq(by_id(command.id), command));
            for sub in command.subcommands() {
                assert_eq!(sub.parent, Some(command.id));
                assert!(sub.spec.subcommands.is_empty(), "{}: only one level of subcommands", sub.full_name);
            }
        }
        assert_eq!(count(), all().len());
    }

    #[test]
    fn every_row_is_complete_and_consistent() {
        for command in all() {
            let (name, spec) = (&command.full_name, command.spec);
            assert!(!spec.summary.is_empty() && !spec.since.is_empty(), "{name}");
            assert!(spec.arity != 0 && spec.flags & MOVABLE_KEYS == 0, "{name}");
            assert!(spec.flags & (WRITE | READONLY) != WRITE | READONLY, "{name}");
            assert!(
                !command.has_keys() || spec.flags & (WRITE | READONLY) != 0 || is_neither_read_nor_write(name),
                "{name}"
            );
            assert!(spec.key_finder.is_none() || !spec.keys.is_empty(), "{name}");
            let arguments_min = usize::from(spec.arity.unsigned_abs());
            for key in spec.keys {
                let accesses = u32::from(key.flags & NOT_KEY == 0);
                assert_eq!((key.flags & (RO | RW | OW | RM)).count_ones(), accesses, "{name}: one kind of access");
                let changes = key.flags & (RW | OW | RM) != 0;
                assert!(
                    !changes || spec.flags & (WRITE | MAY_REPLICATE) != 0,
                    "{name}: changes a key, but is no write"
                );
                assert!(key.flags & (UPDATE | INSERT | DELETE) == 0 || changes || key.flags & ACCESS != 0, "{name}");
            }
            // Even the shortest call contains the first key.
            if command.has_keys() {
                let fixed = command.key_positions != KeyPositions::Variable;
                assert!(!fixed || command.key_positions.indexes(arguments_min).count() >= 1, "{name}");
                assert!(usize::from(command.key_range.first.unsigned_abs()) < arguments_min, "{name}");
            }
            check_args(name, spec.args, spec.keys);
        }
        assert!(all().iter().any(|command| command.has(ALL_SLOTS)));
    }

    /// Returns true for commands that have keys but neither `WRITE` nor `READONLY`. WATCH does not access the data. For
    /// scripts, this depends on the commands that they call.
    fn is_neither_read_nor_write(name: &str) -> bool {
        matches!(name, "watch" | "eval" | "evalsha" | "fcall")
    }

    fn check_args(name: &str, args: &[ArgSpec], keys: &[KeySpec]) {
        for arg in args {
            let nested = matches!(arg.kind, ArgKind::OneOf | ArgKind::Block);
            assert_eq!(nested, arg.args.len() > 1, "{name}: {}", arg.name);
            assert_eq!(arg.args.is_empty(), !nested, "{name}: {}", arg.name);
            assert!(arg.key_spec.is_none_or(|index| usize::from(index) < keys.len()), "{name}: {}", arg.name);
            let is_unit = |token: &str| matches!(token, "m" | "km" | "ft" | "mi");
            let token_fits = |token: &str| is_unit(token) || token == token.to_ascii_uppercase();
            assert!(arg.token.is_none_or(token_fits), "{name}: {}", arg.name);
            check_args(name, arg.args, keys);
        }
    }

    #[test]
    fn implied_categories() {
        for (name, expected) in [
            ("get", "read string fast"),
            ("set", "write string slow"),
            ("append", "write string fast"),
            ("setbit", "write bitmap slow"),
            ("keys", "keyspace read slow dangerous"),
            ("flushall", "keyspace write slow dangerous"),
            ("swapdb", "keyspace write fast dangerous"),
            ("exec", "slow transaction"),
            ("multi", "fast transaction"),
            ("ping", "fast connection"),
            ("client", "slow"),
            ("client|kill", "admin slow dangerous connection"),
            ("client|list", "admin slow dangerous connection"),
            ("config|get", "admin slow dangerous"),
            ("config|help", "slow"),
            ("debug", "admin slow dangerous"),
            ("info", "slow dangerous"),
            ("command|docs", "slow connection"),
            ("object|encoding", "keyspace read slow"),
            ("monitor", "admin slow dangerous"),
            ("lolwut", "read fast"),
            ("ft.create", "search"),
            ("ft.search", "read search"),
            ("ft._list", "admin slow search"),
            ("ft.tagvals", "read slow dangerous search"),
            ("vadd", ""),
            ("lastsave", "admin fast dangerous"),
        ] {
            let names: Vec<&str> = category::names(command_named(name).categories).collect();
            assert_eq!(names.join(" "), expected, "{name}");
        }
    }
}
