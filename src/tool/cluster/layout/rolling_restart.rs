//! Chooses the next steps of `cairn cluster shrink --before-restart`, without I/O.
//!
//! A StatefulSet restarts the nodes of a shard from the last to the first. It waits for each restarted node, but stops
//! the last node without looking at the others. So only this first stop needs a check.

use super::obstacle::Obstacle;
use super::step::Step;
use super::survey::{ListedNode, Survey};
use crate::tool::cluster::client::Client;
use crate::tool::cluster::view::{NodeReport, NodeView};
use crate::tool::cluster::voters::Voters;

/// Returns no steps if `shrink` has none, and each shard can do without its last listed node.
pub(super) fn next_steps(survey: &Survey) -> Result<Vec<Step>, Obstacle> {
    let steps = super::shrink::next_steps(survey)?;
    match survey
        .nodes
        .iter()
        .find(|node| stops_first(survey, node) && (is_needed(survey, node) || is_last_voter(survey, node)))
    {
        Some(node) if steps.is_empty() => Err(Obstacle::LastWorkingNode(node.address.clone())),
        _ => Ok(steps),
    }
}

/// A shard with one node is away during each restart, so it needs no check.
fn stops_first(survey: &Survey, node: &ListedNode) -> bool {
    matches!(survey.shards[node.shard].0.as_slice(), [_, .., last] if *last == node.address)
}

/// Returns true if the node may have keys, and no node that keeps running can serve them.
fn is_needed(survey: &Survey, node: &ListedNode) -> bool {
    let can_serve = |other: &ListedNode| {
        let has_obstacle = !Client::field(&other.report.info, "takeover_obstacle").is_empty();
        let is_working = !other.report.is_link_down() && !has_obstacle;
        is_working && primary_id(other) == primary_id(node) && !stops_first(survey, other)
    };
    (node.own.slot_count() > 0 || node.own.primary.is_some()) && !survey.nodes.iter().any(can_serve)
}

/// Returns true if the listed voters have a majority, but would lose it without this node.
fn is_last_voter(survey: &Survey, node: &ListedNode) -> bool {
    let NodeReport { info, view, .. } = &node.report;
    let (voters, answers) = (Voters::of(info, view), |member: &NodeView| survey.find(&member.id).is_some());
    voters != Voters::of("", view)
        && voters.without_majority(view, answers).is_none()
        && voters.without_majority(view, |member| answers(member) && member.id != node.own.id).is_some()
}

fn primary_id(node: &ListedNode) -> &str {
    node.own.primary.as_deref().unwrap_or(&node.own.id)
}

#[cfg(test)]
mod tests {
    use super::super::testing::{next, outcome, survey};
    use super::*;

    /// Returns the outcome if the nodes in `down` do not answer, and those in `unsynced` have no link to their primary.
    fn check(layout: &str, cluster: &str, down: &str, unsynced: &str) -> String {
        let mut survey = survey(layout, &[cluster]);
        for node in survey.nodes.extract_if(.., |node| down.contains(&node.own.id)) {
            survey.missing.push((node.address.clone(), Obstacle::Unreachable(node.address.into())));
        }
        for node in survey.nodes.iter_mut().filter(|node| unsynced.contains(&node.own.id)) {
            node.report.info = "master_link_status:down\r\n".into();
        }
        outcome(next_steps(&survey))
    }

    #[test]
    fn the_last_node_needs_a_working_node_in_its_shard() {
        let refused = r#"LastWorkingNode("b:1")"#;
        assert_eq!(check("ab", "a>b b=0-16383", "", ""), "");
        assert_eq!(check("ab", "a>b b=0-16383", "a", ""), refused);
        assert_eq!(check("ab", "a>b b=0-16383", "", "a"), refused);
        assert_eq!(check("ab", "a=0-16383 b>a", "a", "b"), refused);
        assert_eq!(check("cd ab", "a>b b=0-99 c=100-16383 d>c", "a", ""), refused);
        assert_eq!(check("acb", "a>b c>b b=0-16383", "a", ""), "");
        assert_eq!(check("acb", "a>b c>b b=0-16383", "a", "c"), refused);
        assert_eq!(next(next_steps, "ab", &["A>b b=0-16383", "a"]), refused);
    }

    #[test]
    fn a_replica_that_lacks_writes_is_no_working_node() {
        let mut survey = survey("ab", &["a>b b=0-16383"]);
        survey.nodes[0].report.info = "master_link_status:up\r\ntakeover_obstacle:missed-writes\r\n".into();
        assert_eq!(next_steps(&survey), Err(Obstacle::LastWorkingNode("b:1".into())));
    }

    #[test]
    fn a_last_node_that_is_broken_or_new_can_be_replaced() {
        assert_eq!(check("ab", "a=0-16383 b>a", "b", ""), "");
        assert_eq!(check("ab", "a=0-16383 b>a", "", "b"), "");
        assert_eq!(next(next_steps, "ab", &["a=0-16383 B>a", "b"]), "");
        assert_eq!(next(next_steps, "ab cd", &["a=0-16383 b>a"]), "");
    }

    #[test]
    fn a_group_keeps_its_majority() {
        let mut survey = survey("abc", &["a>b b=0-16383 c>b"]);
        survey.nodes.iter_mut().for_each(|node| node.report.info = "cluster_voters:a+b+c\r\n".into());
        assert_eq!(next_steps(&survey), Ok(Vec::new()));
        survey.missing.push((survey.nodes.remove(0).address, Obstacle::NoCluster));
        assert_eq!(next_steps(&survey), Err(Obstacle::LastWorkingNode("c:1".into())));
    }

    #[test]
    fn a_shard_without_replicas_can_restart() {
        assert_eq!(next(next_steps, "a b", &["a=0-99 b=100-16383"]), "");
    }

    #[test]
    fn nodes_that_are_not_listed_leave_first() {
        assert_eq!(next(next_steps, "ab", &["a>c b>c c=0-16383"]), "Make a:1 the primary of its shard");
    }
}
