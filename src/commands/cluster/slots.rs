//! CLUSTER SLOTS and CLUSTER SHARDS, from which clients learn where each slot is.

use super::read;
use crate::cluster::ClusterState;
use crate::cluster::node::{Node, NodeKey};
use crate::cluster::position::ShardData;
use crate::config::Config;
use crate::config::choices::EndpointType;
use crate::execution::context::{CommandResult, Cx};
use crate::execution::redirect::endpoint;
use crate::resp::ReplyWriter;

/// Returns the replication offset of a node: from the replication stream for this node, and from the cluster state for
/// other nodes. The offset is 0 for a replica that has not synced with its primary.
fn offset_of(cx: &Cx<'_>, state: &ClusterState, key: NodeKey) -> u64 {
    match key == state.my_key() {
        true if cx.engine().shard_data(state) == ShardData::Synced => cx.engine().feeds.replication_stream.end(),
        true => 0,
        false => state.node(key).offset,
    }
}

fn write_slot_node(reply: &mut ReplyWriter<'_>, config: &Config, state: &ClusterState, node: &Node, has_tls: bool) {
    let address = state.client_address(node);
    let preferred = config.cluster_preferred_endpoint_type;
    reply.array(4);
    match preferred {
        EndpointType::UnknownEndpoint => reply.null(),
        _ => reply.bulk_text(endpoint(config, &address.ip, &node.hostname)),
    }
    reply.integer(i64::from(address.ports.port(has_tls)));
    reply.bulk(node.id.as_bytes());
    let zone = node.for_clients.zone.clone().unwrap_or_default();
    let others = [
        ("ip", &address.ip, preferred != EndpointType::Ip),
        ("hostname", &node.hostname, preferred != EndpointType::Hostname && !node.hostname.is_empty()),
        ("availability-zone", &zone, !zone.is_empty()),
    ];
    reply.map(others.iter().filter(|(_, _, is_shown)| *is_shown).count());
    for (name, value, _) in others.iter().filter(|(_, _, is_shown)| *is_shown) {
        reply.bulk_text(name);
        reply.bulk_text(value);
    }
}

/// CLUSTER SLOTS
pub fn slots(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    let mut text = Vec::new();
    let mut reply = ReplyWriter::new(&mut text, cx.reply.protocol);
    let (config, has_tls) = (cx.config(), cx.session.handle.has_tls());
    read(cx, |state| {
        let owners =
            state.nodes().flat_map(|(key, node)| node.slots.ranges().into_iter().map(move |range| (range, key)));
        let mut ranges: Vec<_> = owners.collect();
        ranges.sort_unstable();
        reply.array(ranges.len());
        for ((first, last), owner) in ranges {
            let is_available = |key: NodeKey, node: &Node| !node.is_failed() && offset_of(cx, state, key) > 0;
            let replicas: Vec<&Node> =
                state.replicas_of(owner).filter(|(key, node)| is_available(*key, node)).map(|(_, node)| node).collect();
            reply.array(3 + replicas.len());
            reply.integer(i64::from(first.number()));
            reply.integer(i64::from(last.number()));
            write_slot_node(&mut reply, config, state, state.node(owner), has_tls);
            replicas.into_iter().for_each(|node| write_slot_node(&mut reply, config, state, node, has_tls));
        }
    })?;
    cx.reply.raw(&text);
    Ok(())
}

fn write_shard_node(reply: &mut ReplyWriter<'_>, config: &Config, state: &ClusterState, node: &Node, offset: u64) {
    let address = state.client_address(node);
    let has_tcp_port = address.ports.tcp > 0 || address.ports.tls == 0;
    let ports = [
        has_tcp_port.then_some(("port", address.ports.tcp)),
        (address.ports.tls > 0).then_some(("tls-port", address.ports.tls)),
    ];
    let health = match offset {
        _ if node.is_failed() => "fail",
        0 if node.is_replica() => "loading",
        _ => "online",
    };
    let has_hostname = !node.hostname.is_empty();
    reply.map(
        6 + ports.iter().flatten().count() + usize::from(has_hostname) + usize::from(node.for_clients.zone.is_some()),
    );
    let mut field = |name: &str, value: &str| {
        reply.bulk_text(name);
        reply.bulk_text(value);
    };
    field("id", node.id.as_str());
    for (name, port) in ports.into_iter().flatten() {
        reply.bulk_text(name);
        reply.integer(i64::from(port));
    }
    let mut field = |name: &str, value: &str| {
        reply.bulk_text(name);
        reply.bulk_text(value);
    };
    field("ip", &address.ip);
    field("endpoint", endpoint(config, &address.ip, &node.hostname));
    if has_hostname {
        field("hostname", &node.hostname);
    }
    field("role", if node.is_replica() { "replica" } else { "master" });
    reply.bulk_text("replication-offset");
    reply.integer(offset as i64);
    reply.bulk_text("health");
    reply.bulk_text(health);
    if let Some(zone) = &node.for_clients.zone {
        reply.bulk_text("availability-zone");
        reply.bulk_text(zone);
    }
}

/// CLUSTER SHARDS
pub fn shards(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    let mut text = Vec::new();
    let mut reply = ReplyWriter::new(&mut text, cx.reply.protocol);
    let config = cx.config();
    read(cx, |state| {
        let shards = state.shards();
        reply.array(shards.len());
        for nodes in shards {
            let ranges = state.node(nodes[0]).slots.ranges();
            reply.map(2);
            reply.bulk_text("slots");
            reply.array(ranges.len() * 2);
            for (first, last) in ranges {
                reply.integer(i64::from(first.number()));
                reply.integer(i64::from(last.number()));
            }
            reply.bulk_text("nodes");
            reply.array(nodes.len());
            for key in nodes {
                write_shard_node(&mut reply, config, state, state.node(key), offset_of(cx, state, key));
            }
        }
    })?;
    cx.reply.raw(&text);
    Ok(())
}
