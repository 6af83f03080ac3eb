//! Takes the changes of some slots from the replication stream, for the target of an atomic move.
//!
//! MULTI and EXEC are left out, because no client sees the keys on the target before it has all changes.

use std::sync::Arc;

use super::CommandLookup;
use super::effects::applies_to_each_key;
use super::replication::reach::reach_of;
use super::spread::KeyGroups;
use crate::base::number::DecimalText;
use crate::base::slot_set::SlotSet;
use crate::config::Config;
use crate::log::replication::StreamMark;
use crate::replication::stream_parser::{InvalidStream, Reach, StreamParser};
use crate::resp::write_command;
use crate::store::DbIndex;
use crate::store::placement::Rules;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FilterError {
    Invalid(InvalidStream),
    /// A command may have changed these slots and others, so it cannot run on the target.
    OtherSlots,
}

impl From<InvalidStream> for FilterError {
    fn from(invalid: InvalidStream) -> FilterError {
        FilterError::Invalid(invalid)
    }
}

pub struct SlotFilter {
    slots: Arc<SlotSet>,
    /// A change of the rules ends the move.
    rules: Arc<Rules>,
    lookup: CommandLookup,
    parser: StreamParser,
    /// The database of the last SELECT in the output.
    selected_db: Option<DbIndex>,
}

impl SlotFilter {
    /// The stream must select a database before its first change after `offset`.
    pub fn new(slots: Arc<SlotSet>, rules: Arc<Rules>, offset: u64, config: &Config) -> SlotFilter {
        let parser = StreamParser::new(StreamMark { offset, database: 0 });
        SlotFilter { slots, rules, lookup: CommandLookup::for_stream(config), parser, selected_db: None }
    }

    /// Makes the next command select its database. Call this if the target may have changed it.
    pub fn forget_database(&mut self) {
        self.selected_db = None;
    }

    /// Reads the next bytes of the stream, and appends the commands for the slots to `out`.
    pub fn feed(&mut self, bytes: &[u8], out: &mut Vec<u8>) -> Result<(), FilterError> {
        self.parser.feed(bytes, |command| {
            let used = match reach_of(&self.lookup, self.rules.placement(command.database), command.arguments) {
                Reach::Keys { slots, .. } => slots,
                Reach::Everything | Reach::Unknown => return Err(FilterError::OtherSlots),
                Reach::Nothing | Reach::Multi | Reach::Exec | Reach::Catalog | Reach::Server => return Ok(()),
            };
            let own_keys = (0..).zip(&used).filter(|(_, slot)| self.slots.contains(**slot)).map(|(number, _)| number);
            let part = match own_keys.clone().count() {
                0 => return Ok(()),
                count if count == used.len() => None,
                _ => {
                    let row = self.lookup.resolve(command.arguments).ok().filter(|row| applies_to_each_key(row));
                    let groups = row.and_then(|row| KeyGroups::of_call(row, command.arguments));
                    Some(groups.ok_or(FilterError::OtherSlots)?.call_for(own_keys))
                }
            };
            if self.selected_db.replace(command.database) != Some(command.database) {
                write_select(out, command.database);
            }
            match part {
                Some(part) => write_command(out, &part),
                None => out.extend_from_slice(command.bytes),
            }
            Ok(())
        })
    }
}

pub fn write_select(out: &mut Vec<u8>, db: DbIndex) {
    write_command(out, &[b"SELECT", DecimalText::new(i64::from(db)).as_bytes()]);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::key_slot::SlotId;

    fn encode(lines: &str) -> Vec<u8> {
        let mut bytes = Vec::new();
        lines.split(", ").for_each(|line| write_command(&mut bytes, &line.split(' ').collect::<Vec<_>>()));
        bytes
    }

    fn filter(lines: &str) -> Result<Vec<u8>, FilterError> {
        let mut filter = SlotFilter::new(
            Arc::new([SlotId::of_key(b"a")].into_iter().collect()),
            Arc::default(),
            7,
            &Config::default(),
        );
        let mut out = Vec::new();
        encode(lines).chunks(5).try_for_each(|piece| filter.feed(piece, &mut out)).map(|()| out)
    }

    #[test]
    fn only_the_changes_of_the_slots_pass() {
        let stream = "SELECT 0, SET b 1, PING, MULTI, SET a 1, SPUBLISH a m, DEL a {a}2, EXEC, SELECT 1, SET b 1, \
                      SELECT 2, FUNCTION FLUSH, INCR a";
        assert_eq!(filter(stream), Ok(encode("SELECT 0, SET a 1, DEL a {a}2, SELECT 2, INCR a")));
        assert_eq!(filter("MSET b 1 a 2"), Ok(encode("SELECT 0, MSET a 2")));
        for line in ["FLUSHALL", "RENAME a b", "WHAT a"] {
            assert_eq!(filter(line), Err(FilterError::OtherSlots), "{line}");
        }
    }
}
