//! How a node asks other shards about their indexes: with FT._SHARD on their client ports, as `masteruser`.
//! The bus has no login, and must stay free for heartbeats.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::thread::Thread;

use cairn_search::Promise;
use parking_lot::Mutex;

use crate::cluster::coverage::Layout;
use crate::cluster::node::flag;
use crate::cluster::ports::ClientAddress;
use crate::cluster::{ClusterState, NodeId, Topology};
use crate::engine::Engine;
use crate::engine::pool::{Pool, Pools};
use crate::resp::{ErrorClass, ReplyError, encode_command};

/// Limit for the commands that wait for the same shards at the same time. Further ones wait for a thread.
const COORDINATORS_MAX: usize = 64;

#[derive(Clone, Debug)]
pub enum ShardError {
    /// A later attempt can succeed.
    Unavailable(String),
    Failed(ReplyError),
}

impl From<ShardError> for ReplyError {
    fn from(error: ShardError) -> ReplyError {
        match error {
            ShardError::Unavailable(reason) => {
                ReplyError::Text(format!("CLUSTERDOWN A shard does not answer. {reason}").into())
            }
            // Another server sends only the text of its error.
            ShardError::Failed(error) if error.code() == "OOM" => error.with_class(ErrorClass::OutOfMemory),
            ShardError::Failed(error) => error,
        }
    }
}

pub const DAMAGED_MESSAGE: ReplyError =
    ReplyError::new("ERR a message about indexes is damaged, or needs a newer Cairn");

/// Waits for a reply, which is a string. Gives up if its argument returns true.
pub type PendingReply<'a> = Box<dyn FnOnce(&dyn Fn() -> bool) -> Result<Vec<u8>, ShardError> + 'a>;

/// The connections to the client ports of other nodes.
pub trait ShardLinks: Send + Sync {
    /// Sends a command, without waiting for the node. It must do no harm if the command arrives twice.
    fn send<'a>(&'a self, engine: &'a Engine, address: &ClientAddress, command: Vec<u8>) -> PendingReply<'a>;

    /// Closes the connections that were not used for some time.
    fn close_idle(&self);
}

pub struct Shards {
    /// Set once, at the start of cluster mode.
    pub links: OnceLock<Box<dyn ShardLinks>>,
    /// For changes that wait for other shards. If they used the pool of the engine, two nodes could wait for each other.
    pub coordinators: Pool,
    /// For queries, by the other nodes that they need. So a silent node delays only the queries that need it.
    pub queries: Pools<Vec<NodeId>>,
    /// The last steady time at which a query has waited for the build of an index, on this node or on another shard.
    pub build_wait_ms: AtomicU64,
    /// Held while a command changes the definitions on all shards. So the changes of one node never compete.
    pub change_lock: Mutex<()>,
    pub promise: Mutex<Promise>,
    /// The nodes that have not answered their last question, each with the steady time of its timeout.
    pub(super) timeouts: Mutex<BTreeMap<NodeId, u64>>,
    /// The layout of the last topology that a command has needed.
    layout: Mutex<Option<(Arc<Topology>, Arc<Layout>)>>,
    /// See [`super::exchange`].
    pub(super) exchange_thread: OnceLock<Option<Thread>>,
}

impl Default for Shards {
    fn default() -> Shards {
        let (links, change_lock, promise, timeouts, layout, exchange_thread) = Default::default();
        Shards {
            links,
            coordinators: Pool::new(COORDINATORS_MAX),
            queries: Pools::new(COORDINATORS_MAX),
            build_wait_ms: AtomicU64::new(0),
            change_lock,
            promise,
            timeouts,
            layout,
            exchange_thread,
        }
    }
}

impl Engine {
    /// Returns `None` if cluster mode is off. Two calls return the same `Arc` only if the topology has not changed.
    pub fn layout(&self) -> Option<Arc<Layout>> {
        let (topology, mut cached) = (self.cluster.topology()?, self.indexes.shards.layout.lock());
        cached.take_if(|(old, _)| !Arc::ptr_eq(old, &topology));
        Some(cached.get_or_insert_with(|| (topology.clone(), Arc::new(topology.layout()))).1.clone())
    }

    /// Returns true if the bus has not reached a node within the node timeout, or if the node is forgotten.
    pub fn seems_failed(&self, node: NodeId) -> bool {
        let is_reached = |state: &mut ClusterState| {
            state.find(&node).is_some_and(|key| !state.node(key).has(flag::SUSPECTED | flag::FAILED))
        };
        self.cluster.read(is_reached) != Some(true)
    }

    /// Sends FT._SHARD with these arguments to a node.
    pub fn ask_shard(&self, node: NodeId, arguments: &[&[u8]]) -> PendingReply<'_> {
        let topology = self.cluster.topology();
        let Some((links, node)) = self.indexes.shards.links.get().zip(topology.as_ref().and_then(|it| it.node(node)))
        else {
            return Box::new(move |_| Err(ShardError::Unavailable(format!("The node {} is unknown", node.as_str()))));
        };
        links.send(self, &node.peer_address, encode_command(&[&[&b"FT._SHARD"[..]], arguments].concat()))
    }
}
