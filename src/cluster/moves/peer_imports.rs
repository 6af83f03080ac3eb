//! The atomic imports of a primary that is Valkey or Redis. Such a primary reports them in its replication stream and
//! in a full sync. The replica keeps a record for each import, and hides its keys. If the replica takes over before the
//! import has ended, it removes these keys.
//!
//! ```text
//! Valkey:  CLUSTER SYNCSLOTS ESTABLISH SOURCE id NAME name SLOTSRANGE first last ...
//!          CLUSTER SYNCSLOTS FINISH STATE state NAME name [MESSAGE text]
//! Redis:   CLUSTER SYNCSLOTS CONF ASM-TASK name:source:target:import:state:first-last[ first-last]...
//! ```

use std::sync::Arc;

use super::protocol::{SyncCommand, parse_ranges};
use super::records::{MoveRecord, RecordKind};
use super::{MoveName, Phase};
use crate::base::slot_set::SlotSet;
use crate::cluster::{ClusterState, NodeId};
use crate::types::peer::Product;

/// The report of a primary about one of its imports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ImportNotice {
    Running(MoveName, Arc<SlotSet>),
    Ended(MoveName),
}

impl ImportNotice {
    /// Reads the arguments after CLUSTER SYNCSLOTS. Returns `None` if they are about something else.
    pub fn parse(arguments: &[&[u8]]) -> Option<ImportNotice> {
        let is = |word: &[u8], expected: &str| word.eq_ignore_ascii_case(expected.as_bytes());
        match arguments {
            [first, option, task] if is(first, "conf") && is(option, "asm-task") => ImportNotice::parse_task(task),
            [first, _, _, _, name, ..] if is(first, "finish") => MoveName::parse(name).map(ImportNotice::Ended),
            _ => match SyncCommand::parse(arguments) {
                Ok(SyncCommand::Establish(establish)) => Some(ImportNotice::Running(establish.name, establish.slots)),
                _ => None,
            },
        }
    }

    /// Reads the text with which Redis describes a move. Returns `None` unless it is an import.
    pub fn parse_task(text: &[u8]) -> Option<ImportNotice> {
        let fields: Vec<&[u8]> = text.split(|byte| *byte == b':').collect();
        let [name, _, _, b"import", state, ranges, ..] = fields[..] else { return None };
        let name = MoveName::parse(name)?;
        if matches!(state, b"completed" | b"failed" | b"canceled") {
            return Some(ImportNotice::Ended(name));
        }
        let numbers: Vec<&[u8]> = ranges.split(|byte| matches!(byte, b' ' | b'-')).collect();
        let (slots, []) = parse_ranges(&numbers).ok()? else { return None };
        Some(ImportNotice::Running(name, Arc::new(slots)))
    }
}

impl ClusterState {
    /// Returns the id of the primary of this replica, unless that node is Cairn.
    fn primary_of_other_kind(&self) -> Option<NodeId> {
        self.my_primary().map(|key| self.node(key)).filter(|node| !node.runs(Product::Cairn)).map(|node| node.id)
    }

    /// Adds or ends the record of an import. Does nothing unless this node is a replica of Valkey or Redis.
    pub fn read_import_of_primary(&mut self, notice: ImportNotice) {
        let Some(primary) = self.primary_of_other_kind() else { return };
        match notice {
            ImportNotice::Running(name, slots) => {
                self.inherit_record(MoveRecord { name, kind: RecordKind::Remove, peer: primary, epoch: 0, slots });
                (self.changes.config, self.changes.topology) = (true, true);
            }
            ImportNotice::Ended(name) => self.end_inherited_imports(|record| record.name == name),
        }
    }

    /// Replaces the imports of the primary after a full sync.
    pub fn read_imports_of_full_sync(&mut self, notices: Vec<ImportNotice>) {
        if self.primary_of_other_kind().is_some() {
            self.end_inherited_imports(|_| true);
            notices.into_iter().for_each(|notice| self.read_import_of_primary(notice));
        }
    }

    /// Forgets the matching records of this replica, except those of exports.
    pub(super) fn end_inherited_imports(&mut self, matches: impl Fn(&MoveRecord) -> bool) {
        for at in 0..self.moves.running.len() {
            let one = &self.moves.running[at];
            let is_import = matches!(one.phase, Phase::Inherited(kind) if kind != RecordKind::Export);
            if is_import && one.record().is_some_and(|record| matches(&record)) {
                self.enter(at, Phase::Ended);
            }
        }
        self.archive_ended_moves();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::key_slot::SlotId;
    use crate::base::random::Rng;

    fn parse(words: &[&str]) -> Option<ImportNotice> {
        ImportNotice::parse(&words.iter().map(|word| word.as_bytes()).collect::<Vec<_>>())
    }

    #[test]
    fn the_notices_of_both_servers_are_read() {
        let mut rng = Rng::from_seed(1);
        for count in 1..40 {
            let name = MoveName::random(&mut rng);
            let slots: SlotSet = (0..count * count).filter_map(|_| SlotId::new(rng.below(16_384) as u16)).collect();
            let range = |(first, last): (SlotId, SlotId)| format!("{}-{}", first.number(), last.number());
            let ranges = slots.ranges().into_iter().map(range).collect::<Vec<_>>().join(" ");
            let task = |middle: &str| parse(&["CONF", "ASM-TASK", &format!("{name}:a:b:{middle}:{ranges}")]);
            let valkey = |line: String| parse(&line.split([' ', '-']).collect::<Vec<_>>());
            let (running, ended) =
                (Some(ImportNotice::Running(name, Arc::new(slots))), Some(ImportNotice::Ended(name)));
            assert_eq!(task("import:connecting"), running);
            assert_eq!(valkey(format!("ESTABLISH SOURCE {name} NAME {name} SLOTSRANGE {ranges}")), running);
            assert_eq!(task("import:failed"), ended);
            assert_eq!(valkey(format!("FINISH STATE SUCCESS NAME {name} MESSAGE ")), ended);
            assert_eq!(task("migrate:handoff"), None);
        }
    }

    #[test]
    fn damaged_notices_are_ignored() {
        for task in ["", "x:a:b:import:none:1-2", "ID:a:b:import:none", "ID:a:b:import:none:1", "ID:a:b:import::2-1"] {
            assert_eq!(parse(&["CONF", "ASM-TASK", &task.replace("ID", &"a".repeat(40))]), None, "{task}");
        }
        assert_eq!([parse(&[]), parse(&["ACK"]), parse(&["FINISH", "STATE", "failed"])], [None, None, None]);
    }
}
