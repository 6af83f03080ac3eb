//! `cairn cluster status`: a table of the nodes.

use std::collections::HashMap;
use std::fmt::Write as _;
use std::io::Write as _;
use std::time::Duration;

use super::client::Client;
use super::handovers;
use super::view::{self, NodeReport, NodeView};
use super::{Credentials, NodeArguments};
use crate::base::key_slot::SLOT_COUNT;
use crate::tool::ToolStatus;

const REFRESH: Duration = Duration::from_secs(1);
const CLEAR_SCREEN: &str = "\x1b[H\x1b[2J";
/// Stands before the address of a replica.
const INDENT: &str = "  ";
const ADDRESS_WIDTH_MIN: usize = 22;

pub fn run(node: &NodeArguments, watch: bool) -> Result<ToolStatus, String> {
    let (mut addresses, credentials) = (vec![node.node.clone()], &node.credentials);
    credentials.connector()?;
    loop {
        let (info, nodes) = read_from_any(&addresses, credentials)
            .map_err(|error| format!("{error}\nName a working node as HOST:PORT."))?;
        addresses.splice(1.., nodes.iter().map(|node| node.address.clone()));
        let (table, status) = table(&info, nodes, credentials);
        let mut out = std::io::stdout();
        let before = if watch { CLEAR_SCREEN } else { "" };
        if write!(out, "{before}{table}").and_then(|()| out.flush()).is_err() || !watch {
            return Ok(status);
        }
        std::thread::sleep(REFRESH);
    }
}

/// Returns CLUSTER INFO and the view of the first node that answers.
fn read_from_any(addresses: &[String], credentials: &Credentials) -> Result<(String, Vec<NodeView>), String> {
    let read = |address: &String| {
        let mut client = Client::connect(address, credentials)?;
        Ok((client.text(&["CLUSTER", "INFO"])?, view::read(&mut client)?))
    };
    read(&addresses[0]).or_else(|error: String| addresses[1..].iter().find_map(|other| read(other).ok()).ok_or(error))
}

fn lag_text(replica: &NodeReport, primary: Option<&NodeReport>) -> String {
    let offset = |report: &NodeReport| Client::field(&report.info, "master_repl_offset").parse().unwrap_or(0u64);
    match primary {
        _ if replica.is_link_down() => "link down".into(),
        Some(primary) => format!("{} B", offset(primary).saturating_sub(offset(replica))),
        None => "-".into(),
    }
}

fn table(info: &str, mut nodes: Vec<NodeView>, credentials: &Credentials) -> (String, ToolStatus) {
    // Sort the nodes, so that each primary is followed by its replicas.
    let addresses: HashMap<String, String> = nodes.iter().map(|node| (node.id.clone(), node.address.clone())).collect();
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
    let width = nodes.iter().map(|node| INDENT.len() + node.address.len()).fold(ADDRESS_WIDTH_MIN, usize::max);
    let mut text = format!(
        "cluster {state}, {served} of {SLOT_COUNT} slots, epoch {}\n\n{:<width$} {:<8} {:>6} {:>10} {:>9} {:>10}  {}\n",
        Client::field(info, "cluster_current_epoch"),
        "node",
        "role",
        "slots",
        "keys",
        "memory",
        "lag",
        "id"
    );
    for (node, found) in nodes.iter().zip(&reports) {
        let role = match &node.primary {
            _ if node.has("handshake") => "joining",
            _ if node.has("fail") => "failed",
            _ if node.has("fail?") || found.is_err() => "silent",
            Some(_) => "replica",
            None if node.has("slave") => "replica",
            None => "primary",
        };
        let (keys, memory, lag) = match found {
            Ok(found) => {
                let primary = nodes.iter().position(|other| Some(&other.id) == node.primary.as_ref());
                let lag = lag_text(found, primary.and_then(|at| reports[at].as_ref().ok()));
                (found.key_count().to_string(), Client::field(&found.info, "used_memory_human"), lag)
            }
            Err(_) => ("-".into(), "-".into(), "-".into()),
        };
        let slots = if node.primary.is_some() { "-".to_owned() } else { node.slot_count().to_string() };
        let address = if node.primary.is_some() { format!("{INDENT}{}", node.address) } else { node.address.clone() };
        let _ = writeln!(text, "{address:<width$} {role:<8} {slots:>6} {keys:>10} {memory:>9} {lag:>10}  {}", node.id);
    }
    for handover in &stuck {
        let _ = writeln!(text, "\n{}", handover.describe());
    }
    for (node, report) in primaries() {
        if !report.is_cluster_up {
            let _ = writeln!(text, "\n{} replies CLUSTERDOWN.", node.address);
        } else if report.needs_acks() && Client::field(&report.info, "connected_slaves") == "0" {
            let _ = writeln!(text, "\n{} has replica-acks and no replica, so it acknowledges no writes.", node.address);
        }
    }
    (text, if state == "ok" { ToolStatus::Intact } else { ToolStatus::Damaged })
}
