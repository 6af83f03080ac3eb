//! `cairn cluster add` and `cairn cluster remove`.

use std::time::Duration;

use super::client::Client;
use super::leaving::keep_roles;
use super::rebalance::{self, RebalanceArguments};
use super::view::{self, NodeReport, NodeView};
use super::voters::Voters;
use super::{Credentials, NodeArguments, functions, mark, rules};
use crate::base::clock;
use crate::tool::ToolStatus;
use crate::tool::error::ToolError;
use crate::tool::plural::counted;

/// Print this text after the name of a node.
pub(super) const NO_STANDALONE_PORT: &str =
    "has no standalone-port. Each node with data needs one, because other nodes have it";

const JOIN_TIMEOUT_MS: u64 = 30_000;
/// Time for a new node to open its port.
const START_TIMEOUT_MS: u64 = 5000;
const POLL: Duration = Duration::from_millis(100);

/// Waits until `is_done` returns true.
pub(super) fn wait(what: &str, mut is_done: impl FnMut() -> Result<bool, ToolError>) -> Result<(), ToolError> {
    let deadline_ms = clock::steady_ms() + JOIN_TIMEOUT_MS;
    while !is_done()? {
        if clock::steady_ms() > deadline_ms {
            return Err(format!("{what} takes more than {} seconds", JOIN_TIMEOUT_MS / 1000).into());
        }
        std::thread::sleep(POLL);
    }
    Ok(())
}

/// Repeats a request while the server is loading its data.
fn when_loaded<T>(mut request: impl FnMut() -> Result<T, ToolError>) -> Result<T, ToolError> {
    let mut result = request();
    wait("loading the data of the node", || {
        let is_repeated = result.as_ref().is_err_and(|error| error.code() == "LOADING");
        if is_repeated {
            result = request();
        }
        Ok(!is_repeated)
    })?;
    result
}

/// A script may have started the node a moment ago.
fn connect_to_new_node(address: &str, credentials: &Credentials) -> Result<Client, ToolError> {
    let deadline_ms = clock::steady_ms() + START_TIMEOUT_MS;
    loop {
        match Client::connect(address, credentials) {
            Err(ToolError::Connection { kind: std::io::ErrorKind::ConnectionRefused, .. })
                if clock::steady_ms() < deadline_ms =>
            {
                std::thread::sleep(POLL);
            }
            result => return result,
        }
    }
}

pub fn add(
    node: &NodeArguments,
    new_node: &str,
    replica_of: Option<&str>,
    rebalance: Option<&RebalanceArguments>,
) -> Result<ToolStatus, ToolError> {
    let mut client = Client::to_node(node)?;
    let mut new = connect_to_new_node(new_node, &node.credentials)?;
    let mut members = view::read(&mut client)?;
    when_loaded(|| view::read(&mut new))?;
    let new_id = new.text(&["CLUSTER", "MYID"])?;
    if let Some(arguments) = rebalance
        && members.len() > 1
        && members.iter().any(|member| member.id == new_id && member.has("master"))
    {
        // The command runs again after an interrupt.
        return rebalance_when_ready(node, &mut new, arguments);
    }
    let NodeView { id, bus_port, .. } = check_new_node(&mut new, new_node, &node.credentials)?;
    let whole_id =
        replica_of.map(|id| view::find_by_id(&members, id)).transpose()?.flatten().map(|found| found.id.clone());
    let (own, of_member) = (NodeReport::read(&mut new)?, NodeReport::read(&mut client)?);
    let needs_port = of_member.has_standalone_port() && !own.is_witness();
    if needs_port && !own.has_standalone_port() {
        return Err(format!("{new_node} {NO_STANDALONE_PORT}").into());
    } else if rebalance.is_some_and(|arguments| !arguments.is_forced()) {
        rules::check_growth(&of_member)?;
    }
    let is_group = members.iter().filter(|member| member.slot_count() > 0).count() == 1;
    let is_group_replica = needs_port && is_group && rebalance.is_none();
    let group_primary =
        members.iter().find(|member| is_group_replica && member.slot_count() > 0).map(|found| found.id.clone());
    let replica_of = whole_id.as_deref().or(replica_of).or(group_primary.as_deref());
    members.retain(|member| member.is_connected && !member.has("fail") && !member.has("handshake"));
    if let Some(primary) = replica_of
        && !members.iter().any(|member| member.id == primary && member.has("master"))
    {
        return Err(
            format!("{primary} is not the id of a working primary. See: cairn cluster status {}", node.node).into()
        );
    }
    // A replica gets the functions and the rules from its primary.
    if replica_of.is_none()
        && let Some(primary) = members.iter().find(|member| member.slot_count() > 0)
    {
        let source = &mut Client::connect(&primary.address, &node.credentials)?;
        functions::copy(source, &mut new)?;
        mark::remove(&mut new)?;
        if own.has_standalone_port() {
            rules::copy(source, &mut new)?;
        }
    }
    let address = new.peer()?;
    client.run(&[
        "CLUSTER",
        "MEET",
        &address.ip().to_canonical().to_string(),
        &address.port().to_string(),
        &bus_port,
    ])?;
    wait(&format!("joining over the bus port {bus_port}"), || {
        let known = view::read(&mut new)?;
        Ok(members.iter().all(|member| known.iter().any(|node| node.id == member.id)))
    })?;
    if let Some(primary) = replica_of {
        new.run(&["CLUSTER", "REPLICATE", primary])?;
    }
    // Wait until all nodes know the new node. Before that, moving slots to it would fail.
    let is_known = |node: &NodeView| node.id == id && node.primary.as_deref() == replica_of;
    wait("telling the other nodes", || {
        let reports = view::read_reports(&members, &node.credentials);
        Ok(reports.iter().flatten().all(|report| report.view.iter().any(is_known)))
    })
    .map_err(|reason| format!("{reason}. A node that was just removed joins after 60 seconds"))?;
    println!("{new_node} is part of the cluster, with the id {id}.");
    if let Some(arguments) = rebalance {
        return rebalance_when_ready(node, &mut new, arguments);
    }
    if replica_of.is_none() {
        let report = NodeReport::read(&mut new)?;
        if report.is_witness() {
            return Ok(ToolStatus::Intact);
        }
        if report.needs_acks() {
            println!(
                "With replica-acks, it needs replicas first: cairn cluster add NEW_NODE {} --replica-of {id}",
                node.node
            );
        }
        println!("To give it slots: cairn cluster rebalance {}", node.node);
    } else if NodeReport::read(&mut new).ok().is_none_or(|report| report.is_link_down()) {
        println!(
            "It has no copy of the data yet. To see if its full sync has succeeded: cairn cluster check {}",
            node.node
        );
    }
    Ok(ToolStatus::Intact)
}

fn rebalance_when_ready(
    node: &NodeArguments,
    new: &mut Client,
    arguments: &RebalanceArguments,
) -> Result<ToolStatus, ToolError> {
    wait("waiting until the new node serves clients", || {
        let (primaries, known) = (view::read_primaries(&node.node, &node.credentials)?, view::read(new)?);
        let knows_all = primaries.iter().all(|primary| known.iter().any(|node| node.id == primary.id));
        Ok(knows_all && view::is_cluster_up(new)?)
    })?;
    rebalance::rebalance(node, arguments)
}

/// Checks that a node has no slots and no keys, and knows no other nodes. Joining with slots would cause a conflict,
/// and the losing side would delete its keys.
fn check_new_node(client: &mut Client, name: &str, credentials: &Credentials) -> Result<NodeView, ToolError> {
    let report = NodeReport::read(client)?;
    let [myself] = &report.view[..] else {
        if view::is_forgotten(&report.view, credentials) {
            return Err(format!("{name} {}", view::FORGOTTEN_ADVICE).into());
        }
        let count = report.view.len();
        return Err(format!("{name} is already part of a cluster with {count} nodes. Name the new node first").into());
    };
    match (myself.slot_count(), report.key_count()) {
        (0, 0) => Ok(myself.clone()),
        (slots, keys) => Err(format!(
            "{name} is not empty: it has {} and {}",
            counted(slots, "slot", "slots"),
            counted(keys, "key", "keys")
        )
        .into()),
    }
}

pub fn drain_and_remove(node: &NodeArguments, id: &str) -> Result<ToolStatus, ToolError> {
    let mut client = Client::to_node(node)?;
    let found = view::find_by_id(&view::read(&mut client)?, id)?.cloned();
    let whole_id = found.as_ref().map_or(id, |found| &found.id).to_owned();
    let id = whole_id.as_str();
    let drained = match found {
        Some(drained) if drained.slot_count() > 0 => drained,
        // After a failover, the slots are still in its shard.
        Some(former) if former.primary.is_some() || former.is_silent() => {
            let primary = former.primary.map_or(String::new(), |primary| format!(", which is {primary}"));
            return Err(format!(
                "{} has no slots now. To remove only this node, leave out --drain. To drain its shard, name the primary{primary}.",
                former.address
            ).into());
        }
        _ => return remove(node, id),
    };
    keep_roles(std::slice::from_ref(&drained), &node.credentials, || rebalance::drain(node, id))?;
    // Unless `cluster-allow-replica-migration` is off, the replicas of the node now follow another primary.
    let mut own = Client::connect(&drained.address, &node.credentials)?;
    let is_settled = || {
        let (report, known) = (NodeReport::read(&mut own).ok(), when_loaded(|| view::read(&mut client))?);
        let is_ready = report.is_some_and(|report| !report.is_link_down());
        let is_free =
            |known: &NodeView| known.primary.as_deref() != Some(id) && (known.id != id || known.slot_count() == 0);
        Ok(is_ready && known.iter().all(is_free))
    };
    // A timeout is no error here, because `remove` reports why it cannot continue.
    let _ = wait("following another primary", is_settled);
    remove(node, id)
}

pub fn remove(node: &NodeArguments, id: &str) -> Result<ToolStatus, ToolError> {
    remove_node(&node.node, &node.credentials, id).map(|()| ToolStatus::Intact)
}

/// `seed` is the address of a node that knows the node to remove. `id` can be the start of its id.
pub(super) fn remove_node(seed: &str, credentials: &Credentials, id: &str) -> Result<(), ToolError> {
    let mut client = Client::connect(seed, credentials)?;
    let nodes = when_loaded(|| view::read(&mut client))?;
    let removed = view::find_by_id(&nodes, id)?.ok_or(format!("there is no node {id}"))?;
    let id = removed.id.as_str();
    let is_lost = |node: &NodeView| node.slot_count() > 0 && node.has("fail");
    let primary = nodes.iter().find(|known| removed.primary.as_ref() == Some(&known.id));
    if let Some(lost) = [Some(removed), primary].into_iter().flatten().find(|node| is_lost(node)) {
        return Err(format!(
            "{} has failed, and no other node has its {}. Start it or one of its replicas again: only they have the data.",
            lost.address,
            counted(lost.slot_count(), "slot", "slots"),
        ).into());
    }
    if removed.slot_count() > 0 {
        let advice = match nodes.iter().filter(|node| node.slot_count() > 0).count() {
            1 => "First send CLUSTER FAILOVER to one of its replicas.",
            _ => "To move them first, add --drain.",
        };
        return Err(format!("{} has slots. {advice}", removed.address).into());
    }
    if let Some(replica) = nodes.iter().find(|known| known.primary.as_deref() == Some(id)) {
        return Err(format!("{} is a replica of this node. Give it another primary first.", replica.address).into());
    }
    let mut read_voters = || -> Result<(Voters, Vec<NodeView>), ToolError> {
        let (nodes, info) = when_loaded(|| Ok((view::read(&mut client)?, client.text(&["CLUSTER", "INFO"])?)))?;
        Ok((Voters::of(&info, &nodes), nodes))
    };
    // An earlier removal may still change the voters.
    wait("waiting for a majority of the other voters", || {
        let (voters, nodes) = read_voters()?;
        let has_majority =
            |removed: &str| voters.without_majority(&nodes, |node| !node.is_silent() && node.id != removed).is_none();
        Ok(has_majority(id) || !has_majority(""))
    })
    .map_err(|reason| {
        reason.with_note("Without this node, the cluster would be down. First start or remove the failed nodes.")
    })?;
    // Connect to all nodes first, so that an error changes nothing.
    let others = nodes.iter().filter(|known| known.id != id && !known.has("fail") && !known.has("noaddr"));
    let connect = |known: &NodeView| Client::connect(&known.address, credentials);
    let others: Vec<Client> = others.map(connect).collect::<Result<_, _>>()?;
    // Reset the removed node if it answers. Check its id first, because another node may now use the address. The hard
    // reset gives the node a new id, so it can join again at once.
    let has_answered = match connect(removed) {
        Ok(mut client) => when_loaded(|| match client.text(&["CLUSTER", "MYID"]) {
            Ok(found) if found == id => client.run(&["CLUSTER", "RESET", "HARD"]).map(|_| true),
            Err(error) if error.code() == "LOADING" => Err(error),
            reply => Ok(reply.is_ok()),
        })?,
        Err(_) => false,
    };
    for mut client in others {
        // "Unknown node" counts as success: the node may have learned of the removal from another node.
        let forgotten = when_loaded(|| client.run(&["CLUSTER", "FORGET", id]));
        forgotten
            .map(drop)
            .or_else(|error| if error.reply().contains("Unknown node") { Ok(()) } else { Err(error) })?;
    }
    // The seed may be the removed node, or may have no majority. Neither is an error.
    let _ = wait("the change of the voters", || {
        let (voters, nodes) = read_voters()?;
        Ok(voters.are_members(&nodes) || voters.without_majority(&nodes, |node| !node.is_silent()).is_some())
    });
    println!("{} is no longer part of the cluster.", removed.address);
    // A node has no address if another node answers in its place.
    if !has_answered && !removed.has("noaddr") {
        println!("It did not answer, so it was not reset. If it returns with its data, send CLUSTER RESET HARD to it.");
    }
    Ok(())
}
