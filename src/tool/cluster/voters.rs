//! The voters of a cluster, as its nodes report them in CLUSTER INFO. See `cluster::voters`.

use super::client::Client;
use super::view::{NodeReport, NodeView};
use crate::cluster::voters::{LISTED_MAX, LISTED_MIN, SHARDS_MIN};

const PRIMARIES: &str = "primaries";

pub(super) const NO_ELECTIONS: &str = "With fewer than three voters, no replica can replace a failed primary.";
pub(super) const NO_ELECTIONS_ADVICE: &str = "Add a replica, or a node with cluster-witness yes.";

/// The ids of the voters. During a change, there are two sets, and a majority needs both.
#[derive(PartialEq, Eq)]
pub(super) struct Voters(Vec<Vec<String>>);

impl Voters {
    /// `info` has the reply to CLUSTER INFO.
    pub fn of(info: &str, nodes: &[NodeView]) -> Voters {
        let ids = |text: String| match text.as_str() {
            "" | PRIMARIES => nodes.iter().filter(|node| node.slot_count() > 0).map(|node| node.id.clone()).collect(),
            list => list.split('+').map(str::to_owned).collect(),
        };
        let next = Some(Client::field(info, "cluster_next_voters")).filter(|next| !next.is_empty());
        Voters(std::iter::once(Client::field(info, "cluster_voters")).chain(next).map(ids).collect())
    }

    /// Returns the number of lost voters and the number of voters, for a set that has no majority.
    pub fn without_majority(&self, nodes: &[NodeView], works: impl Fn(&NodeView) -> bool) -> Option<(usize, usize)> {
        let is_lost = |id: &&String| !nodes.iter().any(|node| node.id == **id && works(node));
        let mut counts = self.0.iter().map(|ids| (ids.iter().filter(is_lost).count(), ids.len()));
        counts.find(|(lost, count)| *lost > 0 && 2 * lost >= *count)
    }

    /// Returns true if no change runs, and none is due because a voter has left the cluster.
    pub fn are_members(&self, nodes: &[NodeView]) -> bool {
        matches!(&self.0[..], [ids] if ids.iter().all(|id| nodes.iter().any(|node| node.id == *id)))
    }
}

/// Nodes of Redis, Valkey and Cairn 0.4 let only the primaries vote.
fn have_lists<'r>(mut reports: impl Iterator<Item = &'r NodeReport>) -> bool {
    reports.all(|report| !Client::field(&report.info, "cluster_voters").is_empty())
}

/// Takes the reports of all nodes of a cluster, which must work. Returns true if it has the voters that it will keep.
pub(super) fn are_settled<'r>(mut reports: impl Iterator<Item = &'r NodeReport> + Clone) -> bool {
    let count = reports.clone().count();
    let is_settled = |report: &NodeReport| {
        let shards = report.view.iter().filter(|node| node.slot_count() > 0).count();
        let voters = Voters::of(&report.info, &report.view);
        let wanted = match count {
            _ if shards >= SHARDS_MIN => shards,
            LISTED_MAX.. => LISTED_MAX,
            LISTED_MIN.. => LISTED_MIN,
            _ => shards,
        };
        voters.are_members(&report.view) && voters.0[0].len() == wanted
    };
    !have_lists(reports.clone()) || reports.all(is_settled)
}

/// Returns true if a cluster has a replica, but would need more nodes to elect it.
pub(super) fn are_too_few<'r>(nodes: &[NodeView], reports: impl Iterator<Item = &'r NodeReport> + Clone) -> bool {
    let members = nodes.iter().filter(|node| node.primary.is_some() || node.slot_count() > 0).count();
    let witnesses = reports.clone().filter(|report| report.is_witness()).count();
    members + witnesses < LISTED_MIN && nodes.iter().any(|node| node.primary.is_some()) && have_lists(reports)
}
