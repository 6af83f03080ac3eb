//! The reasons why a round cannot change the cluster.

use std::fmt;

use crate::tool::error::ToolError;

/// Unless a variant says otherwise, its text is the address of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    /// A listed node does not answer, or loads its data.
    Unreachable(ToolError),
    /// A node refuses the password, or is not in cluster mode, or its ports do not fit the layout.
    Unusable(ToolError),
    StepFailed(ToolError),
    /// A step has run, but the survey does not show its result. The text describes the step.
    NoEffect(String),
    OtherCommand,
    /// `create` has seen a `shrink`.
    Shrinking,
    /// The keys that `node` would get do not fit into its `maxmemory`.
    NoRoom {
        node: String,
        needed_bytes: u64,
        free_bytes: u64,
    },
    /// The cluster has removed this node, but has not reset it.
    Removed(String),
    ListedTwice(String, String),
    OtherCluster(String),
    NotListed(String),
    /// The text is the id of a node that has slots, and whose address another node has now.
    LostPrimary(String),
    /// The number of slots without an owner in a cluster that is not new.
    MissingSlots(usize),
    TwoPrimaries(String, String),
    NoPrimary(String),
    /// A rolling restart would stop this node first.
    LastWorkingNode(String),
    NoCluster,
    DifferentView(String),
    NotSynced(String),
    NotConnected(String),
    NotServing(String),
    NoVoters,
}

impl Obstacle {
    /// Returns true if only the user can remove this obstacle.
    pub fn is_final(&self) -> bool {
        match self {
            Obstacle::Unusable(_)
            | Obstacle::Shrinking
            | Obstacle::NoRoom { .. }
            | Obstacle::Removed(_)
            | Obstacle::ListedTwice(..)
            | Obstacle::OtherCluster(_)
            | Obstacle::NotListed(_)
            | Obstacle::MissingSlots(_) => true,
            // During a failover, a shard can seem to have two primaries or none.
            Obstacle::TwoPrimaries(..) | Obstacle::NoPrimary(_) => false,
            Obstacle::Unreachable(_)
            | Obstacle::StepFailed(_)
            | Obstacle::NoEffect(_)
            | Obstacle::OtherCommand
            | Obstacle::LostPrimary(_)
            | Obstacle::LastWorkingNode(_)
            | Obstacle::NoCluster
            | Obstacle::DifferentView(_)
            | Obstacle::NotSynced(_)
            | Obstacle::NotConnected(_)
            | Obstacle::NotServing(_)
            | Obstacle::NoVoters => false,
        }
    }
}

/// Returns the obstacle for the error of a request to a listed node.
impl From<ToolError> for Obstacle {
    fn from(error: ToolError) -> Obstacle {
        let is_refused = matches!(error.code(), "NOAUTH" | "WRONGPASS" | "NOPERM" | "DENIED")
            || ["cluster support disabled", "standalone-port", "without any password"]
                .iter()
                .any(|part| error.reply().contains(part))
            || matches!(error, ToolError::PagePort { .. });
        if is_refused { Obstacle::Unusable(error) } else { Obstacle::Unreachable(error) }
    }
}

impl From<Obstacle> for ToolError {
    fn from(obstacle: Obstacle) -> ToolError {
        match obstacle {
            Obstacle::Unreachable(error) | Obstacle::Unusable(error) | Obstacle::StepFailed(error) => error,
            other => other.to_string().into(),
        }
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Obstacle::Unreachable(error) | Obstacle::Unusable(error) | Obstacle::StepFailed(error) => error.fmt(out),
            Obstacle::NoEffect(step) => {
                write!(out, "\"{step}\" has had no effect yet. Check the connections between the bus ports")
            }
            Obstacle::OtherCommand => out.write_str("another `cairn cluster create` or `shrink` is running"),
            Obstacle::Shrinking => out.write_str(
                "`cairn cluster shrink` is running, and may remove listed nodes. When it has ended, check the list and \
                 run this command again",
            ),
            Obstacle::NoRoom { node, needed_bytes, free_bytes } => write!(
                out,
                "{node} would get about {needed_bytes} bytes, but has only {free_bytes} free below its maxmemory. Raise \
                 maxmemory or delete keys. To let a cache evict keys instead, use `cairn cluster remove --drain`"
            ),
            Obstacle::Removed(node) => write!(
                out,
                "{node} was removed from the cluster while it was down, and has its old state. Send CLUSTER RESET HARD \
                 to it, which deletes its old keys, and run this command again"
            ),
            Obstacle::ListedTwice(one, other) => write!(out, "{one} and {other} are the same node. List it once"),
            Obstacle::OtherCluster(node) => {
                write!(out, "{node} has keys or slots, or is part of another cluster. A new node must be empty")
            }
            Obstacle::NotListed(node) => write!(
                out,
                "{node} is part of the cluster, but is not listed. List it, or remove it with `cairn cluster shrink`"
            ),
            Obstacle::LostPrimary(id) => write!(
                out,
                "the primary {id} is gone, and no replica has taken over. If none does, see `cairn cluster check`"
            ),
            Obstacle::MissingSlots(count) => {
                write!(out, "{count} slots of an existing cluster have no owner. See `cairn cluster check`")
            }
            Obstacle::TwoPrimaries(one, other) => {
                write!(out, "{one} and {other} both have slots, but are listed as one shard")
            }
            Obstacle::NoPrimary(node) => write!(out, "the listed shard of {node} has only replicas or witnesses"),
            Obstacle::LastWorkingNode(node) => write!(
                out,
                "a restart would stop {node}, but the other nodes cannot take over. Repair the other nodes, \
                 or wait until they have synced"
            ),
            Obstacle::NoCluster => out.write_str("no listed node that answers is part of a cluster"),
            Obstacle::DifferentView(node) => write!(
                out,
                "{node} does not agree with the other nodes yet. A removed node can join again after 60 seconds"
            ),
            Obstacle::NotSynced(node) => write!(out, "{node} has not synced with its primary yet"),
            Obstacle::NotConnected(node) => {
                write!(out, "{node} does not reach the other nodes yet. Check the connections between the bus ports")
            }
            Obstacle::NotServing(node) => write!(out, "{node} does not serve clients yet"),
            Obstacle::NoVoters => out.write_str("the nodes have not chosen their voters yet"),
        }
    }
}
