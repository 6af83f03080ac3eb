//! Chooses the next steps of `cairn cluster shrink`, without I/O.
//!
//! A primary that is not listed first loses its slots: to a listed replica by a failover, or else to the listed
//! primaries by moves. Nodes leave only when all slots are on listed nodes.
//!
//! If there is nothing to remove, listed nodes may be missing. So the command can run before new nodes exist.

use super::obstacle::Obstacle;
use super::step::Step;
use super::survey::{ListedNode, Other, OtherKind, Survey};
use super::turn::LayoutCommand;
use crate::tool::cluster::view::NodeView;

/// Returns no steps if all members of the cluster are listed.
pub(super) fn next_steps(survey: &Survey) -> Result<Vec<Step>, Obstacle> {
    // A node that joins now would stay in the cluster, although it may not be listed.
    if let Some(node) = survey.nodes.iter().find(|node| node.members().count() < node.report.view.len()) {
        return Err(Obstacle::DifferentView(node.address.clone()));
    }
    let others = survey.others();
    if others.iter().all(|other| other.kind == OtherKind::Replaced) {
        // An empty node knows no members, but a missing node may know some.
        let has_seen_cluster = survey.nodes.iter().any(|node| node.assigned_slots() > 0);
        return if has_seen_cluster { Ok(Vec::new()) } else { survey.require_all().map(|()| Vec::new()) };
    }
    // A mistyped address must not remove the node that the user meant.
    survey.require_all()?;
    survey.require_none_removed()?;
    let seed = survey.seed()?;
    if let Some(foreign) = survey.nodes.iter().find(|node| !seed.knows(&node.own.id) && node.members().count() > 1) {
        return Err(Obstacle::DifferentView(foreign.address.clone()));
    }
    survey.require_agreement()?;
    let owners: Vec<&Other<'_>> = others.iter().filter(|other| other.member.slot_count() > 0).collect();
    if let Some(lost) = owners.iter().find(|owner| owner.kind == OtherKind::Replaced) {
        return Err(Obstacle::LostPrimary(lost.member.id.clone()));
    }
    // One failover at a time, because elections at the same time can take votes from each other.
    if let Some(failover) = owners.iter().find_map(|owner| fail_over(survey, &owner.member.id)) {
        return failover.map(|step| vec![step]);
    }
    if let Some(steps) = Some(bring_back(survey, &others)).filter(|steps| owners.is_empty() && !steps.is_empty()) {
        return Ok(steps);
    }
    // A replaced replica would stop the moves to its primary.
    let is_due = |other: &&Other<'_>| owners.is_empty() || other.kind == OtherKind::Replaced;
    let mut removals: Vec<&Other<'_>> = others.iter().filter(is_due).collect();
    if !removals.is_empty() {
        // Replicas leave first. An emptied primary can be a replica itself, while a replica that is down still names it.
        let has_replica = |id: &String| others.iter().any(|other| other.member.primary.as_ref() == Some(id));
        removals.sort_by_key(|other| has_replica(&other.member.id));
        return Ok(removals.into_iter().map(Step::remove).collect());
    }
    let is_target = |node: &&ListedNode| node.own.slot_count() > 0 && seed.knows(&node.own.id);
    let ids = survey.nodes.iter().filter(is_target).map(|node| node.own.id.clone()).collect();
    // The time of a ping must not make this step differ from the last one.
    let leaving = others.iter().map(|other| NodeView { owes_pong: false, ..other.member.clone() }).collect();
    Ok(vec![Step::Balance { seed: seed.address.clone(), ids, leaving, command: LayoutCommand::Shrink }])
}

/// Returns the node with slots in the listed shard of `node`.
fn listed_owner<'s>(survey: &'s Survey, node: &ListedNode) -> Option<&'s ListedNode> {
    survey.shard(node.shard).find(|other| other.own.slot_count() > 0)
}

/// Returns the steps for listed replicas that have migrated to a primary which leaves.
fn bring_back(survey: &Survey, others: &[Other<'_>]) -> Vec<Step> {
    let step = |node: &ListedNode| {
        others.iter().find(|other| node.own.primary.as_ref() == Some(&other.member.id))?;
        let owner = listed_owner(survey, node)?;
        Some(Step::Replicate {
            node: node.address.clone(),
            primary: owner.address.clone(),
            primary_id: owner.own.id.clone(),
        })
    };
    survey.nodes.iter().filter_map(step).collect()
}

/// Returns `None` if the command line lists no replica of the primary, or only with another primary.
fn fail_over(survey: &Survey, primary_id: &str) -> Option<Result<Step, Obstacle>> {
    let replicas = survey.nodes.iter().filter(|node| node.own.primary.as_deref() == Some(primary_id));
    let best =
        replicas.filter(|node| listed_owner(survey, node).is_none()).min_by_key(|node| node.report.is_link_down())?;
    let node = best.address.clone();
    Some(if best.report.is_link_down() { Err(Obstacle::NotSynced(node)) } else { Ok(Step::FailOver { node }) })
}

#[cfg(test)]
mod tests {
    use super::super::testing::{next, survey};
    use super::*;

    #[test]
    fn a_shard_leaves_after_its_slots_and_its_replica_leaves_first() {
        let survey = survey("ab", &["a=0-8191 b>a c=8192-16383 d>c"]);
        let (ids, leaving) = (vec!["a".into()], survey.nodes[0].report.view[2..].to_vec());
        let drain = Step::Balance { seed: "a:1".into(), ids, leaving, command: LayoutCommand::Shrink };
        assert_eq!(next_steps(&survey), Ok(vec![drain]));
        assert_eq!(next(next_steps, "ab", &["a=0-16383 b>a c d>c"]), "Remove the node d; Remove the node c");
        assert_eq!(next(next_steps, "ab", &["a=0-16383 b>a c>a d>c"]), "Remove the node d; Remove the node c");
        assert_eq!(next(next_steps, "ab", &["a=0-16383 b>a"]), "");
    }

    #[test]
    fn a_listed_replica_replaces_a_primary_that_leaves() {
        assert_eq!(next(next_steps, "ab", &["a>c b>c c=0-16383"]), "Make a:1 the primary of its shard");
        assert_eq!(next(next_steps, "ab", &["a=0-16383 b>a c>a"]), "Remove the node c");
    }

    #[test]
    fn a_replica_that_has_migrated_keeps_no_further_shard() {
        let steps = next_steps(&survey("abc", &["a=0-8191 b>a c>d d=8192-16383"]));
        assert!(matches!(steps.unwrap()[..], [Step::Balance { .. }]));
        assert_eq!(next(next_steps, "abc", &["a=0-16383 b>a c>d d"]), "Make c:1 a replica of a:1");
    }

    #[test]
    fn listed_nodes_may_be_missing_only_if_nothing_is_to_be_removed() {
        assert_eq!(next(next_steps, "ab cd", &["a=0-16383 b>a"]), "");
        assert_eq!(next(next_steps, "ay", &["a=0-16383 b>a"]), r#"Unreachable("y:1")"#);
        assert_eq!(next(next_steps, "ab", &["a"]), r#"Unreachable("b:1")"#);
        assert_eq!(next(next_steps, "ab", &["a", "b"]), "");
    }

    #[test]
    fn a_listed_member_that_is_down_stays() {
        let mut survey = survey("ab", &["a=0-16383 b>a"]);
        survey.nodes.pop();
        survey.missing.push(("b:1".into(), Obstacle::Unreachable("b:1".into())));
        assert_eq!(next_steps(&survey), Ok(Vec::new()));
    }

    #[test]
    fn a_node_that_is_joining_is_awaited() {
        let mut survey = survey("a", &["a=0-16383 b"]);
        survey.nodes[0].report.view[1].flags = vec!["handshake".into()];
        assert_eq!(next_steps(&survey), Err(Obstacle::DifferentView("a:1".into())));
    }

    #[test]
    fn a_replaced_id_is_removed_only_to_allow_moves() {
        assert_eq!(next(next_steps, "ab", &["a=0-16383 B>a", "b"]), "");
        assert_eq!(next(next_steps, "ab", &["a=0-8191 B>a c=8192-16383", "b"]), "Remove the node B");
        assert_eq!(next(next_steps, "ab", &["A=0-8191 b>A c=8192-16383", "a"]), r#"LostPrimary("A")"#);
    }

    #[test]
    fn a_node_that_has_missed_its_removal_is_refused_by_name() {
        assert_eq!(next(next_steps, "ad", &["a=0-16383", "a=0-8191 c=8192-16383 d>c"]), r#"Removed("d:1")"#);
    }

    #[test]
    fn nodes_of_two_clusters_are_not_removed() {
        assert_eq!(next(next_steps, "a c", &["a=0-16383", "c=0-16383 d>c"]), r#"DifferentView("c:1")"#);
    }
}
