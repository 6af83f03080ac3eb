//! Decides who votes. A majority of the voters decides about failures, elections and the permission to write.
//!
//! As in Redis, the primaries with slots vote. With one or two shards, they cannot replace a failed primary. So such a
//! cluster stores a list of three or five nodes instead, and a failover does not change this list.
//!
//! `voter_changes` changes the voters. During a change, a majority needs both the old and the next voters. Each
//! heartbeat has the voters that its sender knows, and a heartbeat comes before each vote. So a node that has missed a
//! change learns of it before it has a majority of the old voters.

use std::fmt;

use super::node::{Node, NodeKey};
use super::node_id::NodeId;
use super::state::ClusterState;

/// Two voters have no majority after the loss of one.
pub const LISTED_MIN: usize = 3;
pub const LISTED_MAX: usize = 5;
/// From this number of shards on, the primaries vote.
pub const SHARDS_MIN: usize = 3;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Voters {
    /// The primaries with slots.
    #[default]
    Primaries,
    /// The ids are in ascending order.
    Listed(Vec<NodeId>),
}

/// One attempt of one node to change the voters. The attempt with the highest ballot may continue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ballot {
    pub number: u64,
    /// `None` only with the number 0.
    pub leader: Option<NodeId>,
}

/// Orders the values of a [`VoterSet`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct VotersVersion {
    pub ballot: Ballot,
    pub step: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VoterSet {
    pub version: VotersVersion,
    pub current: Voters,
    /// Set during a change.
    pub next: Option<Voters>,
}

/// What a node stores about the voters, and sends in its heartbeats.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Voting {
    pub set: VoterSet,
    /// The highest ballot that the node knows. The node helps no attempt with a lower ballot.
    pub promised: Ballot,
}

impl Voters {
    pub(super) fn contains(&self, node: &Node) -> bool {
        match self {
            Voters::Primaries => node.has_slots(),
            Voters::Listed(ids) => ids.contains(&node.id),
        }
    }

    /// Returns no ids for [`Voters::Primaries`].
    pub fn ids(&self) -> &[NodeId] {
        match self {
            Voters::Primaries => &[],
            Voters::Listed(ids) => ids,
        }
    }

    fn parse(text: &str) -> Option<Voters> {
        if text == "primaries" {
            return Some(Voters::Primaries);
        }
        let ids: Vec<NodeId> = text.split('+').map(|id| NodeId::parse(id.as_bytes())).collect::<Option<_>>()?;
        (ids.len() <= LISTED_MAX && ids.is_sorted_by(|one, next| one < next)).then_some(Voters::Listed(ids))
    }
}

impl fmt::Display for Voters {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Voters::Primaries => out.write_str("primaries"),
            Voters::Listed(ids) => out.write_str(&ids.iter().map(NodeId::as_str).collect::<Vec<_>>().join("+")),
        }
    }
}

impl Ballot {
    fn parse(text: &str) -> Option<Ballot> {
        let Some((number, leader)) = text.split_once(':') else { return (text == "0").then(Ballot::default) };
        Some(Ballot { number: number.parse().ok()?, leader: Some(NodeId::parse(leader.as_bytes())?) })
    }
}

impl fmt::Display for Ballot {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}", self.number)?;
        self.leader.iter().try_for_each(|leader| write!(out, ":{leader}"))
    }
}

impl VoterSet {
    /// Returns the current voters, and during a change also the next voters.
    pub(super) fn sides(&self) -> impl Iterator<Item = &Voters> {
        std::iter::once(&self.current).chain(&self.next)
    }

    pub fn has_list(&self) -> bool {
        self.sides().any(|side| *side != Voters::Primaries)
    }

    pub(super) fn lists(&self, id: &NodeId) -> bool {
        self.sides().any(|side| side.ids().contains(id))
    }
}

impl Voting {
    /// Reads the text that `Display` writes: `promised,ballot,step,current[,next]`.
    pub(super) fn parse(text: &str) -> Option<Voting> {
        let fields: Vec<&str> = text.split(',').collect();
        let (promised, ballot, step, current, next) = match *fields.as_slice() {
            [promised, ballot, step, current] => (promised, ballot, step, current, None),
            [promised, ballot, step, current, next] => (promised, ballot, step, current, Some(Voters::parse(next)?)),
            _ => return None,
        };
        let version = VotersVersion { ballot: Ballot::parse(ballot)?, step: step.parse().ok()? };
        let promised = Ballot::parse(promised).filter(|promised| *promised >= version.ballot)?;
        Some(Voting { set: VoterSet { version, current: Voters::parse(current)?, next }, promised })
    }
}

impl fmt::Display for Voting {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let VoterSet { version, current, next } = &self.set;
        write!(out, "{},{},{},{current}", self.promised, version.ballot, version.step)?;
        next.iter().try_for_each(|next| write!(out, ",{next}"))
    }
}

impl ClusterState {
    pub fn voter_set(&self) -> &VoterSet {
        &self.voting.set
    }

    pub fn is_voter(&self, node: &Node) -> bool {
        self.voting.set.sides().any(|side| side.contains(node))
    }

    /// Returns the smallest number of these voters that is a majority.
    pub(super) fn majority_of(&self, voters: &Voters) -> usize {
        let count = match voters {
            Voters::Primaries => self.nodes.values().filter(|node| node.has_slots()).count(),
            Voters::Listed(ids) => ids.len(),
        };
        count / 2 + 1
    }

    pub(super) fn is_majority_of(&self, voters: &Voters, agrees: impl Fn(NodeKey, &Node) -> bool) -> bool {
        let agreeing = self.nodes().filter(|(key, node)| voters.contains(node) && agrees(*key, node));
        agreeing.count() >= self.majority_of(voters)
    }

    /// Returns true if a majority of the voters agrees.
    pub fn is_majority(&self, agrees: impl Fn(NodeKey, &Node) -> bool) -> bool {
        self.voting.set.sides().all(|side| self.is_majority_of(side, &agrees))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Rng;

    #[test]
    fn the_text_survives_a_round_trip_and_damage_is_no_panic() {
        let mut rng = Rng::from_seed(1);
        for _ in 0..500 {
            let [current, next] = [(); 2].map(|()| {
                let mut ids: Vec<NodeId> = (0..rng.below(6)).map(|_| NodeId::random(&mut rng)).collect();
                ids.sort_unstable();
                if ids.is_empty() { Voters::Primaries } else { Voters::Listed(ids) }
            });
            let promised = Ballot { number: 2 + rng.below(9), leader: Some(NodeId::random(&mut rng)) };
            let version = VotersVersion { ballot: [promised, Ballot::default()][rng.below(2) as usize], step: 7 };
            let set = VoterSet { version, current, next: Some(next).filter(|_| rng.below(2) == 0) };
            let voting = Voting { set, promised };
            let mut text = voting.to_string();
            assert_eq!(Voting::parse(&text), Some(voting));
            text.remove(rng.below(text.len() as u64) as usize);
            assert!(Voting::parse(&text).is_none_or(|read| Voting::parse(&read.to_string()) == Some(read)));
        }
    }
}
