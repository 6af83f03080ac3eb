//! Finds handovers of atomic moves that have waited for so long that clients get errors.

use super::Credentials;
use super::client::{Client, in_parallel};
use super::view::{self, NodeReport, NodeView};
use crate::base::key_slot::SlotId;
use crate::base::slot_set::SlotSet;
use crate::cluster::moves::HANDOVER_MS_MAX;
use crate::resp::Reply;
use crate::tool::error::ToolError;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct StuckHandover {
    pub source_address: String,
    pub target_id: String,
    pub slots: SlotSet,
}

impl StuckHandover {
    pub fn contains(&self, slot: u16) -> bool {
        SlotId::new(slot).is_some_and(|slot| self.slots.contains(slot))
    }

    pub fn describe(&self) -> String {
        format!(
            "The slots {} are not served: {} waits in their handover.",
            self.slots.range_text(),
            self.source_address
        )
    }
}

/// `reports` has an entry for each of `nodes`.
pub(super) fn find_stuck(
    nodes: &[NodeView],
    reports: &[Result<NodeReport, ToolError>],
    credentials: &Credentials,
) -> Vec<StuckHandover> {
    let working = nodes.iter().zip(reports).filter_map(|(node, report)| Some((node, report.as_ref().ok()?)));
    let sources: Vec<(&NodeView, &NodeReport)> = working.filter(|(node, _)| node.slot_count() > 0).collect();
    let find = |(source, report): &(&NodeView, &NodeReport)| -> Option<Vec<StuckHandover>> {
        // Nodes without atomic moves reply with an error.
        let moves = Client::connect(&source.address, credentials).ok()?.run(&["CLUSTER", "GETSLOTMIGRATIONS"]).ok()?;
        Some(moves.items().iter().filter_map(|one| as_stuck(&source.address, &report.info, one)).collect())
    };
    in_parallel(&sources, find).into_iter().flatten().flatten().collect()
}

/// `info` is the reply of the source to INFO, and `one` an entry of its reply to CLUSTER GETSLOTMIGRATIONS.
fn as_stuck(source_address: &str, info: &str, one: &Reply) -> Option<StuckHandover> {
    let text = |name| one.entry_text(name);
    let Reply::Integer(since_seconds) = one.entry("last_update_time")? else { return None };
    let now_us: i64 = Client::field(info, "server_time_usec").parse().ok()?;
    let is_waiting =
        text("operation") == "EXPORT" && ["failover-paused", "failover-granted"].contains(&text("state").as_str());
    (is_waiting && now_us / 1000 - since_seconds * 1000 > HANDOVER_MS_MAX as i64).then(|| StuckHandover {
        source_address: source_address.into(),
        target_id: text("target_node"),
        slots: text("slot_ranges")
            .split(' ')
            .filter_map(view::parse_range)
            .flat_map(|(first, last)| first..=last)
            .filter_map(SlotId::new)
            .collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_handover_that_has_waited_for_long_is_stuck() {
        let find = |state: &str, since_seconds| {
            let words = ["operation", "EXPORT", "state", state, "slot_ranges", "0-99", "last_update_time"];
            let words = words.into_iter().map(|word| Reply::Text(word.into()));
            let one = Reply::Array(words.chain([Reply::Integer(since_seconds)]).collect());
            as_stuck("a:1", "server_time_usec:100000000", &one)
        };
        let stuck = find("failover-granted", 90).unwrap();
        assert!(stuck.slots.range_text() == "0-99" && stuck.contains(99) && !stuck.contains(100));
        assert_eq!((find("failover-granted", 99), find("snapshotting", 90)), (None, None));
    }
}
