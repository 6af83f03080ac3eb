//! Copies the data set of an earlier moment from the logs of a server or a cluster.
//!
//! Slots may have moved since that moment. So each shard sends all keys that it had then, and a slot belongs to the file
//! with its keys. This works only if all shards of that time still exist, and if no slot was moving at that moment.

use std::path::Path;

use super::download::{Download, Failure};
use super::manifest::{Part, part_name};
use crate::base::key_slot::SlotId;
use crate::base::slot_set::SlotSet;
use crate::base::timestamp;
use crate::tool::ToolStatus;
use crate::tool::cluster::Credentials;
use crate::tool::cluster::client::{Client, in_parallel};
use crate::tool::cluster::view::{self, NodeView};

struct Shard {
    /// The addresses of its nodes. The primary is first.
    nodes: Vec<String>,
    slots: SlotSet,
}

struct ShardCopy {
    part: Part,
    /// The slots that have keys.
    used: SlotSet,
    /// False if the node may have lagged behind its primary at that moment.
    was_primary: bool,
}

struct Request<'a> {
    credentials: &'a Credentials,
    directory: &'a Path,
    moment_ms: u64,
    is_cluster: bool,
}

/// The status is [`ToolStatus::Incomplete`] if a part comes from a node that was a replica at that moment.
pub(super) fn copy(
    server: &str,
    credentials: &Credentials,
    directory: &Path,
    moment_ms: u64,
) -> Result<(Vec<Part>, ToolStatus), String> {
    let nodes = view::read_if_cluster(&mut Client::connect(server, credentials)?)?;
    let request = Request { credentials, directory, moment_ms, is_cluster: nodes.is_some() };
    let shards = nodes
        .map_or_else(|| vec![Shard { nodes: vec![server.into()], slots: SlotSet::all() }], |nodes| shards_of(&nodes));
    if let Some(slot) = SlotId::all().find(|slot| shards.iter().all(|shard| !shard.slots.contains(*slot))) {
        return Err(format!("the slot {} has no owner", slot.number()));
    }
    let copies: Vec<ShardCopy> =
        in_parallel(&shards, |shard| request.copy_shard(shard)).into_iter().collect::<Result<_, _>>()?;
    let mut all_used = SlotSet::default();
    if let Some(slot) = copies.iter().flat_map(|copy| copy.used.iter()).find(|slot| !all_used.insert(*slot)) {
        return Err(format!(
            "Two shards had keys in the slot {} at this time, because it was moving. Choose an earlier time.",
            slot.number()
        ));
    }
    let (mut parts, mut status) = (Vec::new(), ToolStatus::Intact);
    for (shard, ShardCopy { mut part, used, was_primary }) in shards.iter().zip(copies) {
        if !was_primary {
            println!(
                "{} may have been a replica at this time. If it lagged or was down then, it lacks the last writes.",
                part.node
            );
            status = ToolStatus::Incomplete;
        }
        part.slots = shard.slots.without(&all_used).iter().chain(used.iter()).collect();
        parts.push(part);
    }
    Ok((parts, status))
}

fn shards_of(nodes: &[NodeView]) -> Vec<Shard> {
    let shard = |primary: &NodeView| {
        let replicas = nodes.iter().filter(|node| node.primary.as_ref() == Some(&primary.id));
        let addresses = [primary].into_iter().chain(replicas).map(|node| node.address.clone());
        Shard { nodes: addresses.collect(), slots: primary.slot_set() }
    };
    nodes.iter().filter(|node| node.slot_count() > 0).map(shard).collect()
}

impl Request<'_> {
    /// Uses the first node that has the history. A full sync erases the history of a node.
    fn copy_shard(&self, shard: &Shard) -> Result<ShardCopy, String> {
        let (name, mut reasons) = (part_name(shard.slots.iter().next().expect("a shard has slots")), Vec::new());
        for (at, address) in shard.nodes.iter().enumerate() {
            let became_primary_later = match self.read_times(address) {
                Ok([_, removed_ms]) if removed_ms > self.moment_ms => {
                    let time = timestamp::format(removed_ms);
                    return Err(format!(
                        "A shard has given up its last slot at {time}. The cluster lacks its history before that."
                    ));
                }
                Ok([primary_since_ms, _]) => primary_since_ms > self.moment_ms,
                Err(reason) => {
                    reasons.push(reason);
                    continue;
                }
            };
            let download = Download::begin(address, self.credentials, Some(self.moment_ms));
            match download.and_then(|download| download.store(self.directory, name.clone(), SlotSet::all())) {
                Ok((part, used)) => return Ok(ShardCopy { part, used, was_primary: at == 0 && !became_primary_later }),
                Err(Failure::Temporary(reason) | Failure::Permanent(reason)) => reasons.push(reason),
            }
        }
        Err(reasons.join("\n"))
    }

    /// Returns when the node last became a primary, and when it last saw a shard end. 0 means never.
    fn read_times(&self, address: &str) -> Result<[u64; 2], String> {
        if !self.is_cluster {
            return Ok([0; 2]);
        }
        let info = Client::connect(address, self.credentials)?.text(&["CLUSTER", "INFO"])?;
        Ok(["cluster_my_primary_since_ms", "cluster_shard_removed_ms"]
            .map(|name| Client::field(&info, name).parse().unwrap_or(0)))
    }
}
