//! The cluster as one of its nodes sees it, from the reply of CLUSTER NODES.

use std::time::Duration;

use super::Credentials;
use super::client::{Client, split_address};

const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeView {
    pub id: String,
    /// `host:port` for clients.
    pub address: String,
    pub bus_port: String,
    pub flags: Vec<String>,
    /// Id of its primary, if it is a replica.
    pub primary: Option<String>,
    pub is_connected: bool,
    /// First and last slot of each range.
    pub ranges: Vec<(u16, u16)>,
    /// Slots whose keys are moving, as `slot->-id` or `slot-<-id`.
    pub moving: Vec<String>,
}

impl NodeView {
    fn parse(line: &str) -> Option<NodeView> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let [id, address, flags, primary, _, _, _, link, slots @ ..] = &words[..] else { return None };
        let (mut ranges, mut moving) = (Vec::new(), Vec::new());
        for slot in slots {
            match slot.strip_prefix('[').and_then(|slot| slot.strip_suffix(']')) {
                Some(slot) => moving.push(slot.to_owned()),
                None => {
                    let (first, last) = slot.split_once('-').unwrap_or((slot, slot));
                    ranges.push((first.parse().ok()?, last.parse().ok()?));
                }
            }
        }
        Some(NodeView {
            id: (*id).to_owned(),
            address: address.split(['@', ',']).next()?.to_owned(),
            bus_port: address.split(['@', ',']).nth(1)?.to_owned(),
            flags: flags.split(',').map(str::to_owned).collect(),
            primary: Some(*primary).filter(|primary| *primary != "-").map(str::to_owned),
            is_connected: *link == "connected",
            ranges,
            moving,
        })
    }

    pub fn has(&self, flag: &str) -> bool {
        self.flags.iter().any(|name| name == flag)
    }

    /// Returns true if the node is suspected or has failed.
    pub fn is_silent(&self) -> bool {
        self.has("fail") || self.has("fail?")
    }

    pub fn owns(&self, slot: u16) -> bool {
        self.ranges.iter().any(|(first, last)| (*first..=*last).contains(&slot))
    }

    pub fn slots(&self) -> impl Iterator<Item = u16> {
        self.ranges.iter().flat_map(|(first, last)| *first..=*last)
    }

    pub fn slot_count(&self) -> usize {
        self.ranges.iter().map(|(first, last)| usize::from(last - first) + 1).sum()
    }
}

/// Asks a node for its view of the cluster.
pub fn read(client: &mut Client) -> Result<Vec<NodeView>, String> {
    let text = client.text(&["CLUSTER", "NODES"])?;
    let parse = |line| {
        let mut node = NodeView::parse(line).ok_or(format!("unexpected line of CLUSTER NODES: {line}"))?;
        if node.has("noaddr") {
            node.address = "(no address)".into();
        } else if split_address(&node.address).0.is_empty() {
            // A node that never met another one does not know its own host.
            node.address.insert_str(0, client.host());
        }
        Ok(node)
    };
    text.lines().map(parse).collect()
}

/// The replies of one node to CLUSTER NODES and INFO.
#[derive(Clone)]
pub struct NodeReport {
    pub view: Vec<NodeView>,
    /// The reply to INFO.
    pub info: String,
}

impl NodeReport {
    pub fn read(client: &mut Client) -> Result<NodeReport, String> {
        Ok(NodeReport { view: read(client)?, info: client.text(&["INFO"])? })
    }

    /// Returns true if `replica-acks` is above 0 on the node. Only then does its INFO have this field.
    pub fn needs_acks(&self) -> bool {
        !Client::field(&self.info, "clients_waiting_for_acks").is_empty()
    }

    pub fn myself(&self) -> Option<&NodeView> {
        self.view.iter().find(|node| node.has("myself"))
    }

    /// Returns the number of keys in all databases.
    pub fn key_count(&self) -> u64 {
        let count = |line: &str| line.strip_prefix("db")?.split([',', '=']).nth(1)?.parse::<u64>().ok();
        self.info.lines().filter_map(count).sum()
    }

    /// Returns true for a replica that does not receive the writes of its primary.
    pub fn is_link_down(&self) -> bool {
        Client::field(&self.info, "master_link_status") == "down"
    }
}

/// Returns the report of each node. Asks all nodes at the same time, because some may not answer.
pub fn read_reports(nodes: &[NodeView], credentials: &Credentials) -> Vec<Result<NodeReport, String>> {
    let read_report =
        |node: &NodeView| NodeReport::read(&mut Client::connect_within(&node.address, credentials, REPORT_TIMEOUT)?);
    std::thread::scope(|scope| {
        let threads: Vec<_> = nodes.iter().map(|node| scope.spawn(move || read_report(node))).collect();
        threads.into_iter().map(|thread| thread.join().expect("reading a report does not panic")).collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_all_versions_are_read() {
        let node =
            NodeView::parse("0123 10.0.0.1:7000@17000,host.example myself,master - 0 0 5 connected 0-5 7 [8->-abcd]");
        let node = node.unwrap();
        assert_eq!((node.address.as_str(), node.slot_count(), node.primary.clone()), ("10.0.0.1:7000", 7, None));
        assert_eq!((node.has("master"), node.moving.len()), (true, 1));
        assert_eq!(
            NodeView::parse("0123 10.0.0.1:7000@17000 slave 4567 0 0 5 connected").unwrap().primary.unwrap(),
            "4567"
        );
        assert_eq!(NodeView::parse("short line"), None);
    }
}
