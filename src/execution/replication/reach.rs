//! Finds out from the command table which data a command of the replication stream uses.

use smallvec::SmallVec;

use crate::execution::CommandLookup;
use crate::execution::keys;
use crate::execution::linked_slots::LINKED_WRITE_MARKER;
use crate::execution::spec::{
    ADMIN, BEGINS_QUEUE, CHECKS_LINK, CommandGroup, PER_KEY, PUBSUB, REPLACES_DATABASES, RUNS_QUEUE, RUNS_SCRIPT,
    STORES_RECORDS, WRITE,
};
use crate::replication::stream_parser::Reach;
use crate::store::Placement;

pub fn reach_of(lookup: &CommandLookup, placement: Placement<'_>, args: &[&[u8]]) -> Reach {
    if args.is_empty() {
        return Reach::Nothing;
    }
    let Some(command) = lookup.resolve(args).ok().filter(|command| command.spec.accepts(args.len())) else {
        return Reach::Unknown;
    };
    match command {
        _ if command.has(CHECKS_LINK) || command.selects_database() => return Reach::Nothing,
        _ if command.has(BEGINS_QUEUE) => return Reach::Multi,
        _ if command.has(RUNS_QUEUE) => return Reach::Exec,
        _ if command.has(REPLACES_DATABASES) => return Reach::Everything,
        _ if args.len() == 2 && command.full_name.eq_ignore_ascii_case(LINKED_WRITE_MARKER) => return Reach::Unknown,
        _ if command.spec.group == CommandGroup::Scripting && command.has(WRITE) => return Reach::Catalog,
        _ if command.is_about_index() && command.has(WRITE) => {
            // FT.DROPINDEX DD also removes keys, but the stream has a separate DEL for each of them.
            return Reach::Catalog;
        }
        _ if command.has(STORES_RECORDS) => return Reach::Catalog,
        _ if command.has(PUBSUB) => return Reach::Nothing,
        _ if command.has(ADMIN) && !command.has(WRITE) => return Reach::Server,
        _ => {}
    }
    let mut slots = SmallVec::new();
    keys::add_slots(placement, command, args, &mut slots);
    // Scripts and SORT with patterns can use keys that are not in their arguments.
    if slots.is_empty() || command.has(RUNS_SCRIPT) || command.needs_all_slots(args) {
        return Reach::Unknown;
    }
    Reach::Keys { slots, is_per_key: command.has(PER_KEY) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::key_slot::SlotId;

    #[test]
    fn the_reach_of_commands() {
        crate::commands::install();
        let lookup = CommandLookup::with_default_names();
        let keys = |keys: &str, is_per_key| Reach::Keys {
            slots: keys.bytes().map(|key| SlotId::of_key(&[key])).collect(),
            is_per_key,
        };
        for (line, reach) in [
            ("REPLCONF GETACK *", Reach::Nothing),
            ("SPUBLISH channel text", Reach::Nothing),
            ("SET a 1", keys("a", false)),
            ("XGROUP SETID a group 0", keys("a", false)),
            ("MSET a 1 b 2", keys("ab", true)),
            ("MSETNX a 1 b 2", keys("ab", false)),
            ("RENAME a b", keys("ab", false)),
            ("SORT a STORE b", keys("ab", false)),
            ("SORT a BY weight* STORE b", Reach::Unknown),
            ("EVAL code 1 a", Reach::Unknown),
            ("TS.ALTER a", Reach::Unknown),
            ("TS.ALTER a RETENTION 1", keys("a", false)),
            ("OTHER a", Reach::Unknown),
            ("FUNCTION DELETE library", Reach::Catalog),
            ("SWAPDB 0 1", Reach::Everything),
            ("CLUSTER SETSLOT 1 STABLE", Reach::Server),
        ] {
            let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            assert_eq!(reach_of(&lookup, Placement::ByName, &args), reach, "{line}");
        }
    }
}
