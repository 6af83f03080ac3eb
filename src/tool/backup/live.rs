//! Copies the current data set of a server or a cluster, so that each slot is in exactly one file.
//!
//! The work has rounds. Each round asks the owners of the missing slots for a snapshot. The file gets only the slots that the
//! node owned both before and after the snapshot began. Its epoch must be the same at both times, because a slot may
//! have moved away and back in between.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use super::download::{Downloader, Failure};
use super::manifest::{Part, part_name};
use crate::base::clock;
use crate::base::slot_set::SlotSet;
use crate::tool::cluster::Credentials;
use crate::tool::cluster::client::{Client, in_parallel};
use crate::tool::cluster::view::{self, NodeReport, NodeView};
use crate::tool::error::ToolError;
use crate::tool::plural::counted;

/// The pause after a round without progress doubles within this range.
const PAUSE_MS: std::ops::RangeInclusive<u64> = 100..=2000;

/// A node, and the slots to copy from it.
type Task = (String, SlotSet);

/// Fails if all rounds fail for the timeout. That time begins at the end of the first round that has failed.
pub(super) fn copy(server: &str, downloader: &Downloader<'_>) -> Result<Vec<Part>, ToolError> {
    let (credentials, timeout_ms) = (downloader.credentials, downloader.timeout.as_millis() as u64);
    let mut nodes = view::read_if_cluster(&mut Client::connect(server, credentials)?)?;
    let (mut parts, mut missing) = (Vec::new(), SlotSet::all());
    let (mut deadline_ms, mut pause_ms) = (None, *PAUSE_MS.start());
    loop {
        let (tasks, mut reasons) = match &mut nodes {
            None => (vec![(server.to_owned(), missing.clone())], Vec::new()),
            Some(nodes) => plan_round(nodes, credentials, &missing),
        };
        let count_before = parts.len();
        for result in in_parallel(&tasks, |task| copy_slots(task, downloader)) {
            match result {
                Ok(part) => {
                    missing = missing.without(&part.slots);
                    parts.push(part);
                }
                Err(Failure::Temporary(reason)) => reasons.push(reason.to_string()),
                Err(Failure::Permanent(reason)) => return Err(reason),
            }
        }
        let Some(first) = missing.iter().next() else { return Ok(parts) };
        let now_ms = clock::steady_ms();
        if parts.len() > count_before {
            (deadline_ms, pause_ms) = (None, *PAUSE_MS.start());
        } else if now_ms >= *deadline_ms.get_or_insert(now_ms + timeout_ms) {
            reasons.push(format!(
                "{} could not be copied. The first is {}.",
                counted(missing.len(), "slot", "slots"),
                first.number()
            ));
            return Err(reasons.join("\n").into());
        }
        std::thread::sleep(Duration::from_millis(pause_ms));
        pause_ms = (2 * pause_ms).min(*PAUSE_MS.end());
    }
}

/// Finds the owners of the missing slots, and updates `nodes`. Also returns the reasons why slots may have no task.
fn plan_round(nodes: &mut Vec<NodeView>, credentials: &Credentials, missing: &SlotSet) -> (Vec<Task>, Vec<String>) {
    let (mut reports, mut reasons) = (Vec::new(), Vec::new());
    for report in view::read_reports(nodes, credentials) {
        match report {
            Ok(report) => reports.push(report),
            Err(reason) => reasons.push(reason.to_string()),
        }
    }
    let mut left = missing.clone();
    for node in reports.iter().filter_map(NodeReport::myself).filter(|node| !node.moving.is_empty()) {
        left = left.without(&node.open_slots());
        reasons.push(format!(
            "{} has an open slot. If no slots are moving, run: cairn cluster finish-moves",
            node.address
        ));
    }
    // The claim with the highest epoch wins, even if only a third node reports it.
    let mut claims: Vec<&NodeView> = reports.iter().flat_map(|report| &report.view).collect();
    claims.sort_by_key(|node| (Reverse(node.epoch), !node.has("myself")));
    let (mut tasks, mut newest) = (BTreeMap::<&str, Task>::new(), BTreeMap::new());
    for node in claims.into_iter().filter(|node| !node.has("noaddr") && !node.has("handshake")) {
        newest.entry(&node.id).or_insert_with(|| node.clone());
        let slots = left.common(&node.slot_set());
        if !slots.is_empty() {
            left = left.without(&slots);
            tasks.entry(&node.id).or_insert_with(|| (node.address.clone(), SlotSet::default())).1.extend(slots.iter());
        }
    }
    if reasons.is_empty() && !left.is_empty() {
        reasons.push("Some slots have no owner.".into());
    }
    if !newest.is_empty() {
        *nodes = newest.into_values().collect();
    }
    (tasks.into_values().collect(), reasons)
}

/// What a server says about itself at one moment.
struct Ownership {
    /// The slots that it serves, without the open ones.
    slots: SlotSet,
    epoch: u64,
}

impl Ownership {
    fn read(client: &mut Client, address: &str) -> Result<Ownership, ToolError> {
        let Some(nodes) = view::read_if_cluster(client)? else {
            return Ok(Ownership { slots: SlotSet::all(), epoch: 0 });
        };
        // A node that is cut off from the others may have been replaced.
        if !view::is_cluster_up(client)? {
            return Err(format!("{address}: the cluster is down").into());
        }
        let myself = nodes.iter().find(|node| node.has("myself")).ok_or(format!("{address} does not list itself"))?;
        Ok(Ownership { slots: myself.slot_set().without(&myself.open_slots()), epoch: myself.epoch })
    }
}

fn copy_slots((address, wanted): &Task, downloader: &Downloader<'_>) -> Result<Part, Failure> {
    let mut client = Client::connect(address, downloader.credentials)?;
    client.require_same_process()?;
    let before = Ownership::read(&mut client, address)?;
    let position = client.text(&["INFO", "replication"])?;
    let download = downloader.begin(address, None)?;
    let after = Ownership::read(&mut client, address)?;
    // Redis can answer with a snapshot that it has begun earlier, for a replica.
    let offset: u64 = Client::field(&position, "master_repl_offset").parse().unwrap_or(0);
    if download.replication_id == Client::field(&position, "master_replid") && download.offset < offset {
        return Err(Failure::Temporary(format!("{address} is still writing an older snapshot").into()));
    }
    let slots = wanted.common(&before.slots).common(&after.slots);
    let first = slots.iter().next().filter(|_| before.epoch == after.epoch);
    let first = first.ok_or_else(|| Failure::Temporary(format!("the slots of {address} have changed").into()))?;
    download.store(part_name(first), slots).map(|(part, _)| part)
}
