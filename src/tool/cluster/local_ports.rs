//! The ports `standalone-port` and `sentinel-port` of a cluster on this machine. A file in the directory of each node keeps them.

use std::fs;
use std::path::Path;

use super::{UpArguments, local_tls};
use crate::base::directory;
use crate::tool::error::ToolError;

pub(super) const FILE: &str = "ports.conf";
/// Distance of the default ports from `port`.
const OFFSETS: [u16; 2] = [1000, 2000];

/// The `standalone-port` and the `sentinel-port` of one node. The second one can be 0.
#[derive(Clone, Copy)]
pub(super) struct GroupPorts(pub [u16; 2]);

impl GroupPorts {
    /// Returns the ports of the first node of a new cluster, if it has such ports.
    pub fn choose(arguments: &UpArguments) -> Result<Option<GroupPorts>, ToolError> {
        let given = [arguments.standalone_port, arguments.sentinel_port];
        if given == [None, None] && (arguments.primaries > 1 || arguments.replicas < 2) {
            return Ok(None);
        }
        let last_distance = arguments.primaries * (arguments.replicas + 1) - 1;
        let first = |at: usize| {
            let is_off = at == 1 && arguments.primaries > 1;
            let port = given[at].or_else(|| if is_off { Some(0) } else { arguments.port.checked_add(OFFSETS[at]) })?;
            port.checked_add(last_distance).map(|_| port)
        };
        let (standalone, sentinel) = first(0).zip(first(1)).ok_or("there are not enough ports for the nodes")?;
        Ok(Some(GroupPorts([standalone, sentinel])))
    }

    /// Returns the ports of the node that comes `distance` after this one.
    pub fn plus(self, distance: u16) -> GroupPorts {
        GroupPorts(self.0.map(|port| if port == 0 { 0 } else { port.saturating_add(distance) }))
    }

    /// Stores the ports for the node with this `port` of the cluster in `dir`.
    pub fn write(self, dir: &Path, port: u16) -> Result<(), ToolError> {
        let (node_dir, [standalone, sentinel]) = (dir.join(port.to_string()), self.0);
        let kind = if local_tls::files(dir).is_some() { "tls-port" } else { "port" };
        let text = format!("standalone-{kind} {standalone}\nsentinel-{kind} {sentinel}\n");
        let written = directory::create(&node_dir).and_then(|()| fs::write(node_dir.join(FILE), text));
        written.map_err(|error| ToolError::file(&node_dir, error))
    }

    pub fn read(dir: &Path, port: u16) -> Option<GroupPorts> {
        let text = fs::read_to_string(dir.join(port.to_string()).join(FILE)).ok()?;
        let mut numbers = text.split_whitespace().filter_map(|word| word.parse().ok());
        Some(GroupPorts([numbers.next()?, numbers.next()?]))
    }
}
