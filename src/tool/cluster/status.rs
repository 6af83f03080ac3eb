//! `cairn cluster status`: a table of the nodes.

use std::collections::HashMap;
use std::fmt::Write as _;
use std::io::Write as _;
use std::time::Duration;

use serde_json::{Value, json};

use super::client::Client;
use super::handovers;
use super::view::{self, NodeReport, NodeView};
use super::write_error::WriteError;
use super::{Credentials, NodeArguments};
use crate::base::key_slot::SLOT_COUNT;
use crate::tool::ToolStatus;
use crate::tool::error::ToolError;

const REFRESH: Duration = Duration::from_secs(1);
const CLEAR_SCREEN: &str = "\x1b[H\x1b[2J";
/// Stands before the address of a replica.
const INDENT: &str = "  ";
const ADDRESS_WIDTH_MIN: usize = 22;

pub fn run(node: &NodeArguments, watch: bool, as_json: bool) -> Result<ToolStatus, ToolError> {
    let (mut addresses, credentials) = (vec![node.node.clone()], &node.credentials);
    credentials.connector()?;
    loop {
        let (info, nodes) =
            read_from_any(&addresses, credentials).map_err(|error: ToolError| match error.advice() {
                Some(_) => error,
                None => error.with_note("Name a working node as HOST:PORT."),
            })?;
        addresses.splice(1.., nodes.iter().map(|node| node.address.clone()));
        let status = Status::read(&info, nodes, credentials);
        let before = if watch { CLEAR_SCREEN } else { "" };
        let text = if as_json { format!("{}\n", status.to_json()) } else { format!("{before}{}", status.table()) };
        let mut out = std::io::stdout();
        if write!(out, "{text}").and_then(|()| out.flush()).is_err() || !watch {
            return Ok(if status.state == "ok" { ToolStatus::Intact } else { ToolStatus::Damaged });
        }
        std::thread::sleep(REFRESH);
    }
}

/// Returns CLUSTER INFO and the view of the first node that answers.
fn read_from_any(addresses: &[String], credentials: &Credentials) -> Result<(String, Vec<NodeView>), ToolError> {
    let read = |address: &String| {
        let mut client = Client::connect(address, credentials)?;
        Ok((client.text(&["CLUSTER", "INFO"])?, view::read(&mut client)?))
    };
    read(&addresses[0])
        .or_else(|error: ToolError| addresses[1..].iter().find_map(|other| read(other).ok()).ok_or(error))
}

struct Status {
    state: String,
    served_slots: usize,
    epoch: u64,
    nodes: Vec<(NodeView, Result<NodeReport, ToolError>)>,
    notes: Vec<String>,
}

fn number(info: &str, field: &str) -> u64 {
    Client::field(info, field).parse().unwrap_or(0)
}

fn role(node: &NodeView, report: &Result<NodeReport, ToolError>) -> &'static str {
    node.role(report.is_ok(), report.as_ref().is_ok_and(NodeReport::is_witness))
}

impl Status {
    /// `info` is a reply to CLUSTER INFO.
    fn read(info: &str, mut nodes: Vec<NodeView>, credentials: &Credentials) -> Status {
        // Sort the nodes, so that each primary is followed by its replicas.
        let addresses: HashMap<String, String> =
            nodes.iter().map(|node| (node.id.clone(), node.address.clone())).collect();
        nodes.sort_by_key(|node| {
            (addresses.get(node.primary.as_ref().unwrap_or(&node.id)), node.primary.is_some(), node.address.clone())
        });
        let reports = view::read_reports(&nodes, credentials);
        let working = nodes.iter().zip(&reports).filter(|(node, report)| !node.has("fail") && report.is_ok());
        let stuck = handovers::find_stuck(&nodes, &reports, credentials);
        let is_held = |slot: &u16| stuck.iter().any(|handover| handover.contains(*slot));
        let served = working.flat_map(|(node, _)| node.slots()).filter(|slot| !is_held(slot)).count();
        let primaries = || {
            let answers = nodes.iter().zip(&reports).filter_map(|(node, report)| Some((node, report.as_ref().ok()?)));
            answers.filter(|(node, _)| node.slot_count() > 0)
        };
        let state = match served {
            ..SLOT_COUNT => "incomplete".into(),
            _ if primaries().any(|(_, report)| !report.is_cluster_up) => "fail".into(),
            _ => Client::field(info, "cluster_state"),
        };
        let mut notes: Vec<String> = stuck.iter().map(|handover| handover.describe()).collect();
        for (node, report) in primaries() {
            if !report.is_cluster_up {
                notes.push(format!("{} replies CLUSTERDOWN.", node.address));
            } else if report.needs_acks() && Client::field(&report.info, "connected_slaves") == "0" {
                notes.push(format!("{} has replica-acks and no replica, so it acknowledges no writes.", node.address));
            } else if let Some(error) = WriteError::of(&report.info) {
                notes.push(error.describe(&node.address));
            }
        }
        let nodes = nodes.into_iter().zip(reports).collect();
        Status { state, served_slots: served, epoch: number(info, "cluster_current_epoch"), nodes, notes }
    }

    /// Returns `None` unless the node is a linked replica, and its primary has replied.
    fn lag_bytes(&self, node: &NodeView, report: &NodeReport) -> Option<u64> {
        let (_, primary) = self.nodes.iter().find(|(other, _)| Some(&other.id) == node.primary.as_ref())?;
        let [written, applied] = [primary.as_ref().ok()?, report].map(|one| number(&one.info, "master_repl_offset"));
        (!report.is_link_down()).then(|| written.saturating_sub(applied))
    }

    fn to_json(&self) -> Value {
        let nodes = self.nodes.iter().map(|(node, found)| {
            let report = found.as_ref().ok();
            json!({
                "id": node.id,
                "address": node.address,
                "role": role(node, found),
                "primary": node.primary,
                "slots": node.ranges,
                "keys": report.map(NodeReport::key_count),
                "memory_bytes": report.map(|report| number(&report.info, "used_memory")),
                "lag_bytes": report.and_then(|report| self.lag_bytes(node, report)),
                "error": found.as_ref().err().map(ToolError::to_string),
            })
        });
        json!({
            "state": self.state,
            "served_slots": self.served_slots,
            "epoch": self.epoch,
            "nodes": nodes.collect::<Value>(),
            "notes": self.notes,
        })
    }

    fn table(&self) -> String {
        let Status { state, served_slots, epoch, nodes, notes } = self;
        let width = nodes.iter().map(|(node, _)| INDENT.len() + node.address.len()).fold(ADDRESS_WIDTH_MIN, usize::max);
        let mut text = format!("cluster {state}, {served_slots} of {SLOT_COUNT} slots, epoch {epoch}\n\n");
        let mut row = |[address, role, slots, keys, memory, lag, id]: [&str; 7]| {
            let _ = writeln!(text, "{address:<width$} {role:<8} {slots:>6} {keys:>10} {memory:>9} {lag:>10}  {id}");
        };
        row(["node", "role", "slots", "keys", "memory", "lag", "id"]);
        for (node, found) in nodes {
            let (keys, memory, lag) = match found {
                Ok(found) => {
                    let no_lag = if found.is_link_down() { "link down" } else { "-" };
                    let lag = self.lag_bytes(node, found).map_or(no_lag.into(), |bytes| format!("{bytes} B"));
                    (found.key_count().to_string(), Client::field(&found.info, "used_memory_human"), lag)
                }
                Err(_) => ("-".into(), "-".into(), "-".into()),
            };
            let slots = if node.primary.is_some() { "-".to_owned() } else { node.slot_count().to_string() };
            let address =
                if node.primary.is_some() { format!("{INDENT}{}", node.address) } else { node.address.clone() };
            row([&address, role(node, found), &slots, &keys, &memory, &lag, &node.id]);
        }
        notes.iter().fold(text, |text, note| format!("{text}\n{note}\n"))
    }
}
