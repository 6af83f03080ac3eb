//! Chooses the next steps of `cairn cluster create`, without I/O.
//!
//! The order is: join the nodes, tell them new addresses, give them their roles, remove replaced ids, assign the slots of a new cluster, and
//! fill new shards. So a new shard has its replicas before it gets keys. A primary that a failover has chosen stays,
//! and so do the shares that a rebalance has chosen.

use super::obstacle::Obstacle;
use super::step::Step;
use super::survey::{ListedNode, OtherKind, Survey};
use super::turn::LayoutCommand;
use crate::base::key_slot::SLOT_COUNT;
use crate::tool::cluster::members::NO_STANDALONE_PORT;
use crate::tool::cluster::{rules, voters};

/// Like [`next_steps`], but fails if a second shard would break programs.
pub(super) fn next_safe_steps(survey: &Survey) -> Result<Vec<Step>, Obstacle> {
    let mut owners = survey.nodes.iter().filter(|node| survey.shards.len() > 1 && node.own.slot_count() > 0);
    owners.try_for_each(|owner| rules::check_growth(&owner.report)).map_err(Obstacle::Unusable)?;
    next_steps(survey)
}

/// Returns no steps if the cluster has the layout, and serves clients.
pub(super) fn next_steps(survey: &Survey) -> Result<Vec<Step>, Obstacle> {
    survey.require_all()?;
    survey.require_none_removed()?;
    let seed = survey.seed()?;
    require_standalone_ports(survey, seed)?;
    let joins = join(survey, seed)?;
    let others = survey.others();
    if let Some(other) = others.iter().find(|other| other.kind == OtherKind::NotListed) {
        return Err(Obstacle::NotListed(other.member.address.clone()));
    }
    if !joins.is_empty() {
        return Ok(joins);
    }
    if let Some(steps) = reunite(survey) {
        return Ok(steps);
    }
    if let Some(lost) = others.iter().find(|other| other.member.slot_count() > 0) {
        return Err(Obstacle::LostPrimary(lost.member.id.clone()));
    }
    survey.require_agreement()?;
    let primaries = (0..survey.shards.len()).map(|shard| primary_of(survey, shard)).collect::<Result<Vec<_>, _>>()?;
    let assignments = assign_slots(seed, &primaries)?;
    let removals = others.iter().map(Step::remove).collect();
    if let Some(steps) = [replicate(survey, &primaries), removals, assignments].into_iter().find(|all| !all.is_empty())
    {
        return Ok(steps);
    }
    survey.nodes.iter().try_for_each(require_working)?;
    let ids = primaries.iter().map(|primary| primary.own.id.clone()).collect();
    let balance =
        Step::Balance { seed: seed.address.clone(), ids, leaving: Vec::new(), command: LayoutCommand::Create };
    let is_unfinished = primaries.iter().any(|primary| primary.own.slot_count() == 0 || primary.has_mark);
    if !is_unfinished && !voters::are_settled(survey.nodes.iter().map(|node| &node.report)) {
        return Err(Obstacle::NoVoters);
    }
    Ok(if is_unfinished { vec![balance] } else { Vec::new() })
}

/// Fails if the steps would break the `standalone-port` of a node.
fn require_standalone_ports(survey: &Survey, seed: &ListedNode) -> Result<(), Obstacle> {
    if !survey.nodes.iter().any(|node| node.report.has_standalone_port()) {
        return Ok(());
    }
    let is_new = |node: &ListedNode| seed.assigned_slots() == 0 || !seed.knows(&node.own.id);
    let lacks_port =
        |node: &&ListedNode| is_new(node) && !node.report.has_standalone_port() && !node.report.is_witness();
    let found = survey.nodes.iter().find(lacks_port);
    found.map_or(Ok(()), |node| Err(Obstacle::Unusable(format!("{} {NO_STANDALONE_PORT}", node.address).into())))
}

/// Fails for a node with data of its own. If it joined, one side of the conflict would delete its keys.
fn join(survey: &Survey, seed: &ListedNode) -> Result<Vec<Step>, Obstacle> {
    let meet = |node: &ListedNode| {
        let is_joining = node.members().any(|member| seed.knows(&member.id));
        let is_empty = node.assigned_slots() == 0 && node.report.key_count() == 0;
        let is_new = is_empty && node.members().all(|member| survey.find(&member.id).is_some());
        if !is_joining && !is_new {
            return Err(Obstacle::OtherCluster(node.address.clone()));
        }
        let (seed, bus_port) = (seed.address.clone(), node.own.bus_port.clone());
        Ok(Step::Meet { seed, node: node.address.clone(), peer: node.peer, bus_port })
    };
    survey.nodes.iter().filter(|node| !seed.knows(&node.own.id)).map(meet).collect()
}

/// Tells the first node that has lost members where they are now. They tell their own addresses to all nodes that they reach.
fn reunite(survey: &Survey) -> Option<Vec<Step>> {
    let steps_of = |node: &ListedNode| -> Vec<Step> {
        let step = |lost: &ListedNode| Step::Reconnect {
            node: node.address.clone(),
            lost: lost.address.clone(),
            peer: lost.peer,
            bus_port: lost.own.bus_port.clone(),
        };
        survey.nodes.iter().filter(|other| node.has_lost(other)).map(step).collect()
    };
    survey.nodes.iter().map(steps_of).find(|steps| !steps.is_empty())
}

/// Returns the node with slots. In a shard without slots, prefers a primary that already has a replica there.
fn primary_of(survey: &Survey, shard: usize) -> Result<&ListedNode, Obstacle> {
    let nodes = || survey.shard(shard);
    let mut owners = nodes().filter(|node| node.own.slot_count() > 0);
    match (owners.next(), owners.next()) {
        (Some(one), Some(other)) => Err(Obstacle::TwoPrimaries(one.address.clone(), other.address.clone())),
        (Some(owner), None) => Ok(owner),
        (None, _) => {
            let is_alone = |node: &&ListedNode| nodes().all(|other| other.own.primary.as_ref() != Some(&node.own.id));
            let primary =
                nodes().filter(|node| node.own.has("master") && !node.report.is_witness()).min_by_key(is_alone);
            primary.ok_or_else(|| Obstacle::NoPrimary(nodes().take(1).map(|node| node.address.as_str()).collect()))
        }
    }
}

fn replicate(survey: &Survey, primaries: &[&ListedNode]) -> Vec<Step> {
    let step = |node: &ListedNode| {
        let primary = primaries[node.shard];
        let is_right = node.own.id == primary.own.id || node.own.primary.as_ref() == Some(&primary.own.id);
        (!is_right && !node.report.is_witness()).then(|| Step::Replicate {
            node: node.address.clone(),
            primary: primary.address.clone(),
            primary_id: primary.own.id.clone(),
        })
    };
    survey.nodes.iter().filter_map(step).collect()
}

/// Gives each primary of a new cluster its range. In any other cluster, a slot without an owner may have had keys.
fn assign_slots(seed: &ListedNode, primaries: &[&ListedNode]) -> Result<Vec<Step>, Obstacle> {
    let missing = SLOT_COUNT.saturating_sub(seed.assigned_slots());
    let is_empty = primaries.iter().all(|primary| primary.report.key_count() == 0);
    let mut steps = Vec::new();
    for (at, primary) in primaries.iter().enumerate().filter(|_| missing > 0) {
        let [first, end] = [at, at + 1].map(|at| (SLOT_COUNT * at / primaries.len()) as u16);
        match primary.own.ranges[..] {
            [] if is_empty && first < end => {
                steps.push(Step::AssignSlots { node: primary.address.clone(), first, last: end - 1 });
            }
            [(own_first, own_last)] if (own_first, own_last + 1) == (first, end) => {}
            _ => return Err(Obstacle::MissingSlots(missing)),
        }
    }
    Ok(steps)
}

fn require_working(node: &ListedNode) -> Result<(), Obstacle> {
    if node.report.is_link_down() {
        Err(Obstacle::NotSynced(node.address.clone()))
    } else if node.members().any(|member| member.is_silent()) {
        Err(Obstacle::DifferentView(node.address.clone()))
    } else if !node.reaches_members() {
        Err(Obstacle::NotConnected(node.address.clone()))
    } else if !node.report.is_cluster_up {
        Err(Obstacle::NotServing(node.address.clone()))
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{next, outcome, survey};
    use super::*;

    #[test]
    fn a_new_cluster_is_made_in_three_rounds() {
        assert_eq!(next(next_steps, "ab cd", &["a", "b", "c", "d"]), "Add b:1; Add c:1; Add d:1");
        assert_eq!(next(next_steps, "ab cd", &["a b c d"]), "Make b:1 a replica of a:1; Make d:1 a replica of c:1");
        assert_eq!(
            next(next_steps, "ab cd", &["a b>a c d>c"]),
            "Give the slots 0-8191 to a:1; Give the slots 8192-16383 to c:1"
        );
        assert_eq!(next(next_steps, "ab cd", &["a=0-8191 b>a c=8192-16383 d>c"]), "");
    }

    #[test]
    fn an_interrupted_run_is_continued() {
        assert_eq!(next(next_steps, "ab cd", &["a b", "c", "d"]), "Add c:1; Add d:1");
        assert_eq!(next(next_steps, "abc", &["a b c>b"]), "Make a:1 a replica of b:1");
        assert_eq!(next(next_steps, "a c", &["a=0-8191 c"]), "Give the slots 8192-16383 to c:1");
    }

    #[test]
    fn unequal_shares_change_only_after_unfinished_moves() {
        let mut survey = survey("a c", &["a=0-15359 c=15360-16383"]);
        assert_eq!(next_steps(&survey), Ok(Vec::new()));
        survey.nodes[1].has_mark = true;
        assert_eq!(outcome(next_steps(&survey)), "Give each of the 2 shards its share of the slots");
    }

    #[test]
    fn the_slots_of_a_lost_shard_get_no_empty_owner() {
        let mut survey = survey("a c", &["a=0-8191 c"]);
        survey.nodes[0].report.info = "db0:keys=1,expires=0".into();
        assert_eq!(next_steps(&survey), Err(Obstacle::MissingSlots(8192)));
    }

    #[test]
    fn nodes_that_do_not_reach_each_other_are_no_success() {
        let mut survey = survey("a b", &["a=0-8191 b=8192-16383"]);
        survey.nodes[0].report.view[1].owes_pong = true;
        assert_eq!(next_steps(&survey), Err(Obstacle::NotConnected("a:1".into())));
        survey.nodes[0].report.view[1].is_connected = false;
        assert_eq!(outcome(next_steps(&survey)), "Tell a:1 the address of b:1");
        let own_address = std::mem::replace(&mut survey.nodes[0].own.address, "10.0.0.1:1".into());
        assert_eq!(next_steps(&survey), Err(Obstacle::NotConnected("a:1".into())));
        survey.nodes[0].own.address = own_address;
        survey.nodes[0].report.view[1].address = "127.0.0.1:1".into();
        assert_eq!(next_steps(&survey), Err(Obstacle::NotConnected("a:1".into())));
    }

    #[test]
    fn a_failover_is_not_undone() {
        assert_eq!(next(next_steps, "ab", &["a>b b=0-16383"]), "");
    }

    #[test]
    fn a_new_shard_gets_slots_when_its_replica_has_synced() {
        assert_eq!(next(next_steps, "cd ab", &["a=0-16383 b>a", "c", "d"]), "Add c:1; Add d:1");
        let mut survey = survey("cd ab", &["a=0-16383 b>a c d>c"]);
        assert_eq!(outcome(next_steps(&survey)), "Give each of the 2 shards its share of the slots");
        survey.nodes[1].report.info = "master_link_status:down".into();
        assert_eq!(next_steps(&survey), Err(Obstacle::NotSynced("d:1".into())));
    }

    #[test]
    fn a_node_that_has_lost_its_directory_returns_as_a_replica() {
        assert_eq!(next(next_steps, "ab", &["A=0-16383 b>A a"]), r#"LostPrimary("A")"#);
        assert_eq!(next(next_steps, "ab", &["A b=0-16383 a"]), "Make a:1 a replica of b:1");
        assert_eq!(next(next_steps, "ab", &["A b=0-16383 a>b"]), "Remove the node A");
    }

    #[test]
    fn a_node_that_has_missed_its_removal_is_refused_by_name() {
        let old_view = "a=0-8191 C=8192-16383 d>C";
        assert_eq!(next(next_steps, "a cd", &["a=0-16383", "c", old_view]), r#"Removed("d:1")"#);
        assert_eq!(next(next_steps, "dc a", &["a=0-16383", "c", old_view]), r#"Removed("d:1")"#);
        assert_eq!(next(next_steps, "ab", &["a=0-16383", "a=0-16383 b>a"]), "Add b:1");
        let mut survey = survey("ab", &["a=0-16383", "a=0-16383 b"]);
        assert_eq!(outcome(next_steps(&survey)), "Add b:1");
        survey.nodes[1].report.info = "db0:keys=1,expires=0".into();
        assert_eq!(next_steps(&survey), Err(Obstacle::Removed("b:1".into())));
    }

    #[test]
    fn a_wrong_list_changes_nothing() {
        assert_eq!(next(next_steps, "a b", &["a=0-16383", "b=0-16383"]), r#"OtherCluster("b:1")"#);
        assert_eq!(next(next_steps, "a b", &["a", "b x"]), r#"OtherCluster("b:1")"#);
        assert_eq!(next(next_steps, "a b", &["a=0-16383 x>a", "b"]), r#"NotListed("x:1")"#);
        assert_eq!(next(next_steps, "a a", &["a"]), r#"ListedTwice("a:1", "a:1")"#);
        assert_eq!(next(next_steps, "ab", &["a=0-8191 b=8192-16383"]), r#"TwoPrimaries("a:1", "b:1")"#);
        assert_eq!(next(next_steps, "a b", &["a=0-16383 b>a"]), r#"NoPrimary("b:1")"#);
        assert_eq!(next(next_steps, "a b", &["a=0-99 b"]), "MissingSlots(16284)");
        assert_eq!(next(next_steps, "a b", &["a"]), r#"Unreachable("b:1")"#);
    }

    #[test]
    fn roles_change_only_if_all_nodes_agree() {
        let mut survey = survey("abc", &["a=0-16383 b>a c"]);
        survey.nodes[2].report.view[0].ranges.clear();
        assert_eq!(next_steps(&survey), Err(Obstacle::DifferentView("c:1".into())));
    }
}
