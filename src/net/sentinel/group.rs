//! The cluster as a Sentinel describes it: one primary, its replicas, and the other Sentinels.

use std::net::IpAddr;

use crate::base::key_slot::SlotId;
use crate::cluster::node::{Node, flag};
use crate::cluster::ports::ClientPorts;
use crate::cluster::{ClusterState, NodeId};
use crate::config::Config;
use crate::config::choices::EndpointType;

#[derive(Clone)]
pub(super) struct Member {
    pub id: NodeId,
    pub host: String,
    pub port: u16,
    pub is_down: bool,
    /// False as soon as the link to the node closes. Some clients never give up an address that they have got.
    pub is_connected: bool,
    pub offset: u64,
    /// True for a replica that has synced with its primary.
    pub is_synced: bool,
    pub may_take_over: bool,
}

#[derive(Clone)]
pub(super) struct Group {
    pub primary: Member,
    pub replicas: Vec<Member>,
    pub sentinels: Vec<Member>,
    pub epoch: u64,
    pub quorum: usize,
    /// True if the voters would have a majority without the primary.
    pub can_elect: bool,
}

impl Group {
    /// Returns `None` unless this node reaches a majority, and a primary has slots. `own_ip` is the address that the
    /// client has connected to.
    pub fn of(state: &ClusterState, config: &Config, own_ip: IpAddr, has_tls: bool) -> Option<Group> {
        let member = |node: &Node, ports: ClientPorts| {
            let host = match state.client_address(node).ip {
                _ if config.cluster_preferred_endpoint_type == EndpointType::Hostname && !node.hostname.is_empty() => {
                    node.hostname.clone()
                }
                ip if ip.is_empty() && node.has(flag::MYSELF) => own_ip.to_canonical().to_string(),
                ip => ip,
            };
            let port = if has_tls { ports.tls } else { ports.tcp };
            (port > 0 && !host.is_empty()).then(|| Member {
                id: node.id,
                host,
                port,
                is_down: !node.works(),
                is_connected: node.has(flag::MYSELF) || node.is_connected,
                offset: node.offset,
                is_synced: node.announcement.replication_id.is_some(),
                may_take_over: !node.has(flag::NO_FAILOVER),
            })
        };
        let nodes = || state.nodes().map(|(_, node)| node);
        // With several shards, any node would do. A rebalance moves the first slot last.
        let primary = state.node(SlotId::all().find_map(|slot| state.owner(slot))?);
        let replicas = nodes().filter(|node| node.id != primary.id && node.shard_id == primary.shard_id);
        let others = nodes().filter(|node| !node.has(flag::MYSELF));
        state.is_majority(|_, node| state.is_reachable(node)).then_some(Group {
            primary: member(primary, primary.profile.standalone_ports)?,
            replicas: replicas.filter_map(|node| member(node, node.profile.standalone_ports)).collect(),
            sentinels: others.filter_map(|node| member(node, node.profile.sentinel_ports)).collect(),
            epoch: primary.config_epoch,
            can_elect: state.is_majority(|_, node| node.id != primary.id && state.is_reachable(node)),
            quorum: nodes().filter(|node| state.is_voter(node)).count() / 2 + 1,
        })
    }

    /// Returns the channel and the text of each event that has led from `old` to this group.
    pub fn events_since(&self, old: &Group, name: &str) -> Vec<(&'static str, String)> {
        let (primary, mut events) = (&self.primary, Vec::new());
        let place = |member: &Member| format!("{} {}", member.host, member.port);
        let down_event = |member: &Member| if member.is_down { "+sdown" } else { "-sdown" };
        let is_switched = place(&old.primary) != place(primary);
        if is_switched {
            events.push(("+switch-master", format!("{name} {} {}", place(&old.primary), place(primary))));
        } else if old.primary.is_down != primary.is_down {
            events.push((down_event(primary), format!("master {name} {}", place(primary))));
        }
        for (kind, event, members, known) in [
            ("slave", "+slave", &self.replicas, &old.replicas),
            ("sentinel", "+sentinel", &self.sentinels, &old.sentinels),
        ] {
            for member in members {
                let label =
                    if kind == "slave" { format!("{}:{}", member.host, member.port) } else { member.id.to_string() };
                let text = format!("{kind} {label} {} @ {name} {}", place(member), place(primary));
                let before = known.iter().find(|known| known.id == member.id && place(known) == place(member));
                if before.is_none() || is_switched && kind == "slave" {
                    events.push((event, text.clone()));
                }
                if before.is_some_and(|before| before.is_down) != member.is_down {
                    events.push((down_event(member), text));
                }
            }
        }
        events
    }
}
