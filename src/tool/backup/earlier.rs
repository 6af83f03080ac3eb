//! Copies the data set of an earlier moment from the logs of a server or a cluster.
//!
//! Slots may have moved since that moment. So each shard sends all keys that it had then. A slot belongs to the file that has
//! its keys, or else to the file of its current owner. All shards of that time must still exist, and no slot must have been
//! moving.

use super::download::{Downloader, Failure};
use super::manifest::{Part, part_name};
use crate::base::key_slot::SlotId;
use crate::base::slot_set::SlotSet;
use crate::base::timestamp;
use crate::cluster::slot_history::SlotHistory;
use crate::tool::ToolStatus;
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
    downloader: &'a Downloader<'a>,
    moment_ms: u64,
    is_cluster: bool,
}

/// The status is [`ToolStatus::Incomplete`] if a part comes from a node that was a replica at that moment.
pub(super) fn copy(
    server: &str,
    downloader: &Downloader<'_>,
    moment_ms: u64,
) -> Result<(Vec<Part>, ToolStatus), String> {
    let nodes = view::read_if_cluster(&mut Client::connect(server, downloader.credentials)?)?;
    let request = Request { downloader, moment_ms, is_cluster: nodes.is_some() };
    let shards = nodes
        .map_or_else(|| vec![Shard { nodes: vec![server.into()], slots: SlotSet::all() }], |nodes| shards_of(&nodes));
    if let Some(slot) = SlotId::all().find(|slot| shards.iter().all(|shard| !shard.slots.contains(*slot))) {
        return Err(format!("the slot {} has no owner", slot.number()));
    }
    let copies: Vec<ShardCopy> =
        in_parallel(&shards, |shard| request.copy_shard(shard)).into_iter().collect::<Result<_, _>>()?;
    let mut all_used = SlotSet::default();
    for copy in &copies {
        if let Some(slot) = all_used.common(&copy.used).iter().next() {
            return Err(format!(
                "Two shards had keys in the slot {} at this time, because it was moving. Choose an earlier time.",
                slot.number()
            ));
        }
        all_used.extend(copy.used.iter());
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
        for address in &shard.nodes {
            let history = match self.read_history(address) {
                Ok(history) => history,
                Err(reason) => {
                    reasons.push(reason);
                    continue;
                }
            };
            if history.shard_removed_ms > self.moment_ms {
                let time = timestamp::format(history.shard_removed_ms);
                return Err(format!(
                    "A shard has lost its last slot at {time}. The cluster lacks its history before that."
                ));
            }
            let was_primary = history.primary_since_ms <= self.moment_ms;
            let download = self.downloader.begin(address, Some(self.moment_ms));
            match download.and_then(|download| download.store(name.clone(), SlotSet::all())) {
                Ok((part, used)) => return Ok(ShardCopy { part, used, was_primary }),
                Err(Failure::Temporary(reason) | Failure::Permanent(reason)) => reasons.push(reason),
            }
        }
        Err(reasons.join("\n"))
    }

    /// For a replica, `primary_since_ms` is the highest time. Outside a cluster, a server records neither time.
    fn read_history(&self, address: &str) -> Result<SlotHistory, String> {
        let mut client = Client::connect(address, self.downloader.credentials)?;
        let is_primary = Client::field(&client.text(&["INFO", "replication"])?, "role") == "master";
        let info = if self.is_cluster { client.text(&["CLUSTER", "INFO"])? } else { String::new() };
        let time_ms = |name| Client::field(&info, name).parse().unwrap_or(0);
        Ok(SlotHistory {
            primary_since_ms: if is_primary { time_ms("cluster_my_primary_since_ms") } else { u64::MAX },
            shard_removed_ms: time_ms("cluster_shard_removed_ms"),
        })
    }
}
