//! The CLUSTER commands that show the nodes and the state of the cluster.

use std::fmt::Write;

use super::{error, parse_id, read, require_cluster};
use crate::base::clock;
use crate::cluster::message::TYPE_NAMES;
use crate::cluster::node::Node;
use crate::execution::context::{CommandResult, Cx};
use crate::resp::ReplyError;

/// CLUSTER NODES
pub fn nodes(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    let has_tls = cx.session.handle.has_tls();
    let text = read(cx, |state| state.nodes_text(has_tls))?;
    cx.reply.verbatim("txt", text);
    Ok(())
}

/// CLUSTER MYID
pub fn myid(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    let id = read(cx, |state| state.myself().id)?;
    cx.reply.bulk(id.as_bytes());
    Ok(())
}

/// CLUSTER MYSHARDID
pub fn myshardid(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    let id = read(cx, |state| state.myself().shard_id)?;
    cx.reply.bulk(id.as_bytes());
    Ok(())
}

/// CLUSTER KEYSLOT key
pub fn keyslot(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    require_cluster(cx)?;
    cx.reply.integer(i64::from(cx.keyspace.placement().slot(args[2]).number()));
    Ok(())
}

/// CLUSTER REPLICAS node-id
pub fn replicas(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    require_cluster(cx)?;
    let id = parse_id(args[2], "Unknown node")?;
    let has_tls = cx.session.handle.has_tls();
    let lines = read(cx, |state| {
        let key = state.find(&id).ok_or_else(|| format!("Unknown node {id}"))?;
        if state.node(key).is_replica() {
            return Err("The specified node is not a master".to_owned());
        }
        Ok(state.replicas_of(key).map(|(replica, _)| state.node_text(replica, has_tls)).collect::<Vec<String>>())
    })?;
    let lines = lines.map_err(error)?;
    cx.reply.array(lines.len());
    lines.iter().for_each(|line| cx.reply.bulk_text(line));
    Ok(())
}

/// CLUSTER COUNT-FAILURE-REPORTS node-id
pub fn count_failure_reports(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    require_cluster(cx)?;
    let id = parse_id(args[2], "Unknown node")?;
    let count = read(cx, |state| state.find(&id).map(|key| state.failure_report_count(key)))?;
    cx.reply.integer(count.ok_or_else(|| error(format!("Unknown node {id}")))? as i64);
    Ok(())
}

/// CLUSTER LINKS
pub fn links(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    let links = read(cx, |state| {
        let of_node = |node: &Node| {
            let connected = node.link.filter(|_| node.is_connected);
            let outbound = connected.map(|link| (link, "to", node.id, node.link_created_ms));
            let inbound = node.inbound_link.map(|link| (link, "from", node.id, node.inbound_created_ms));
            outbound.into_iter().chain(inbound).collect::<Vec<_>>()
        };
        state.nodes().flat_map(|(_, node)| of_node(node)).collect::<Vec<_>>()
    })?;
    let unsent_bytes = cx.engine().cluster.unsent_bytes.lock().clone();
    cx.reply.array(links.len());
    for (link, direction, node, created_ms) in links {
        let unsent = unsent_bytes.get(&link).copied().unwrap_or_default();
        cx.reply.map(6);
        cx.reply.bulk_text("direction");
        cx.reply.bulk_text(direction);
        cx.reply.bulk_text("node");
        cx.reply.bulk(node.as_bytes());
        cx.reply.bulk_text("create-time");
        cx.reply.integer(created_ms as i64);
        cx.reply.bulk_text("events");
        cx.reply.bulk_text(if unsent > 0 { "rw" } else { "r" });
        for field in ["send-buffer-allocated", "send-buffer-used"] {
            cx.reply.bulk_text(field);
            cx.reply.integer(unsent as i64);
        }
    }
    Ok(())
}

/// CLUSTER INFO
pub fn info(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    let text = info_text(cx)?;
    cx.reply.verbatim("txt", text);
    Ok(())
}

pub fn info_text(cx: &Cx<'_>) -> Result<String, ReplyError> {
    let links_over_limit = cx.engine().cluster.links_over_limit.get();
    let rules = cx.engine().keyspace.rules.load();
    let mut unruled = cx.engine().undeclared_databases();
    unruled.retain(|db| rules.all().iter().all(|rule| u64::from(rule.db) != *db));
    read(cx, |state| {
        let (mut failed, mut suspected) = (0, 0);
        let assigned: usize = state.nodes().map(|(_, node)| node.slot_count).sum();
        for (_, node) in state.nodes() {
            failed += if node.is_failed() { node.slot_count } else { 0 };
            suspected += if node.is_suspected() && !node.is_failed() { node.slot_count } else { 0 };
        }
        let mut text = String::new();
        let mut field = |name: &str, value: &dyn std::fmt::Display| {
            let _ = write!(text, "{name}:{value}\r\n");
        };
        field("cluster_state", &if state.serves_clients(clock::steady_ms()) { "ok" } else { "fail" });
        field("cluster_slots_assigned", &assigned);
        field("cluster_slots_ok", &(assigned - failed - suspected));
        field("cluster_slots_pfail", &suspected);
        field("cluster_slots_fail", &failed);
        for (prefix, voters_only) in [("cluster_nodes", false), ("cluster_voting_nodes", true)] {
            let nodes = || state.nodes().map(|(_, node)| node).filter(|node| !voters_only || state.is_voter(node));
            field(&format!("{prefix}_pfail"), &nodes().filter(|node| node.is_suspected() && !node.is_failed()).count());
            field(&format!("{prefix}_fail"), &nodes().filter(|node| node.is_failed()).count());
        }
        field("cluster_known_nodes", &state.nodes().count());
        field("cluster_size", &state.shard_count());
        let voters = state.voter_set();
        field("cluster_voters", &voters.current);
        voters.next.iter().for_each(|next| field("cluster_next_voters", next));
        if state.myself().profile.standalone_ports != Default::default() {
            field("cluster_my_standalone", &1);
        }
        if !unruled.is_empty() {
            field("cluster_databases_without_rule", &Vec::from_iter(unruled.iter().map(u64::to_string)).join(","));
        }
        if state.myself().profile.is_witness {
            field("cluster_my_witness", &1);
        }
        field("cluster_current_epoch", &state.current_epoch());
        field("cluster_my_epoch", &state.my_epoch());
        field("cluster_my_current_replicas", &state.myself().announcement.current_replicas.len());
        if let Some(count) = state.in_sync_replica_count() {
            field("cluster_my_in_sync_replicas", &count);
        }
        let history = state.slot_history();
        let times = [
            ("cluster_my_primary_since_ms", history.primary_since_ms),
            ("cluster_my_primary_until_ms", history.primary_until_ms),
            ("cluster_shard_removed_ms", history.shard_removed_ms),
            ("cluster_my_in_shard_since_ms", history.in_shard_since_ms),
            ("cluster_my_shard_created_ms", history.shard_created_ms),
        ];
        times.iter().filter(|(_, time_ms)| *time_ms > 0).for_each(|(name, time_ms)| field(name, time_ms));
        let counts = state.message_counts();
        for (direction, counts) in [("sent", &counts.sent), ("received", &counts.received)] {
            for (name, count) in TYPE_NAMES.iter().zip(counts).filter(|(_, count)| **count > 0) {
                field(&format!("cluster_stats_messages_{name}_{direction}"), count);
            }
            field(&format!("cluster_stats_messages_{direction}"), &counts.iter().sum::<u64>());
        }
        field("total_cluster_links_buffer_limit_exceeded", &links_over_limit);
        field("cluster_slot_migration_active_tasks", &state.moves().iter().filter(|one| one.is_running()).count());
        field("total_cluster_published_messages_dropped", &cx.engine().cluster.outbox.dropped.get());
        text
    })
}
