//! The changes that a round can make. Each can run again after a failure.

use std::fmt;
use std::net::SocketAddr;

use super::mark;
use super::memory::MemoryReports;
use super::obstacle::Obstacle;
use super::survey::Other;
use crate::base::key_slot::SLOT_COUNT;
use crate::tool::cluster::client::Client;
use crate::tool::cluster::view::{self, NodeView};
use crate::tool::cluster::{Credentials, members, rebalance};
use crate::tool::error::ToolError;

/// `node` and `seed` are the addresses of listed nodes. `seed` is a member of the cluster.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    Meet {
        seed: String,
        node: String,
        peer: SocketAddr,
        bus_port: String,
    },
    Replicate {
        node: String,
        primary: String,
        primary_id: String,
    },
    AssignSlots {
        node: String,
        first: u16,
        last: u16,
    },
    /// Gives the primaries with these ids equal shares, and all other primaries no slots.
    Balance {
        seed: String,
        ids: Vec<String>,
        /// If true, nothing moves unless all keys fit. A full cache must be able to grow, so `create` does not check.
        needs_room: bool,
    },
    FailOver {
        node: String,
    },
    Remove {
        seed: String,
        id: String,
    },
}

impl Step {
    pub fn remove(other: &Other<'_>) -> Step {
        Step::Remove { seed: other.witness.address.clone(), id: other.member.id.clone() }
    }

    pub fn run(&self, credentials: &Credentials) -> Result<(), Obstacle> {
        let send = |node: &str, words: &[&str]| -> Result<(), ToolError> {
            Client::connect(node, credentials)?.run(&[&["CLUSTER"], words].concat())?;
            Ok(())
        };
        let result = match self {
            Step::Meet { seed, peer, bus_port, .. } => {
                send(seed, &["MEET", &peer.ip().to_canonical().to_string(), &peer.port().to_string(), bus_port])
            }
            Step::Replicate { node, primary_id, .. } => send(node, &["REPLICATE", primary_id]),
            Step::AssignSlots { node, first, last } => {
                send(node, &["ADDSLOTSRANGE", &first.to_string(), &last.to_string()])
            }
            Step::Balance { seed, ids, needs_room } => match balance(seed, ids, *needs_room, credentials) {
                Ok(Some(shortage)) => return Err(shortage),
                result => result.map(drop),
            },
            Step::FailOver { node } => send(node, &["FAILOVER"]),
            Step::Remove { seed, id } => members::remove_node(seed, credentials, id),
        };
        result.map_err(Obstacle::StepFailed)
    }
}

/// Returns an obstacle, and changes nothing, if `needs_room` is true and the keys do not fit.
fn balance(
    seed: &str,
    ids: &[String],
    needs_room: bool,
    credentials: &Credentials,
) -> Result<Option<Obstacle>, ToolError> {
    let primaries = view::read_primaries(seed, credentials)?;
    // After a failover since the survey, the new primary would get the weight 0.
    if let Some(id) = ids.iter().find(|id| primaries.iter().all(|primary| primary.id != **id)) {
        return Err(format!("{id} is no longer a working primary").into());
    }
    let is_kept = |primary: &NodeView| ids.contains(&primary.id);
    let weights: Vec<f64> = primaries.iter().map(|primary| if is_kept(primary) { 1.0 } else { 0.0 }).collect();
    let memory = MemoryReports::read(&primaries, credentials)?;
    if needs_room && let Some(shortage) = memory.find_shortage(&weights)? {
        return Ok(Some(shortage));
    }
    if let Some(source) = primaries.iter().find(|primary| primary.slot_count() > 0) {
        for new in primaries.iter().filter(|primary| is_kept(primary) && primary.slot_count() == 0) {
            let [from, to] = [source, new].map(|node| Client::connect(&node.address, credentials));
            members::copy_functions(&mut from?, &mut to?)?;
        }
    }
    let kept = || primaries.iter().filter(|primary| is_kept(primary));
    for target in kept().filter(|primary| primary.slot_count() < SLOT_COUNT / ids.len()) {
        mark::set(&mut Client::connect(&target.address, credentials)?)?;
    }
    let result = rebalance::balance(credentials, &primaries, &weights, &Default::default());
    memory.print_evictions();
    result?;
    kept().try_for_each(|primary| mark::remove(&mut Client::connect(&primary.address, credentials)?))?;
    Ok(None)
}

impl fmt::Display for Step {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Step::Meet { node, .. } => write!(out, "Add {node}"),
            Step::Replicate { node, primary, .. } => write!(out, "Make {node} a replica of {primary}"),
            Step::AssignSlots { node, first, last } => write!(out, "Give the slots {first}-{last} to {node}"),
            Step::Balance { ids, .. } => write!(out, "Give each of the {} shards its share of the slots", ids.len()),
            Step::FailOver { node } => write!(out, "Make {node} the primary of its shard"),
            Step::Remove { id, .. } => write!(out, "Remove the node {id}"),
        }
    }
}
