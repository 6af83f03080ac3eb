//! Chooses the nodes for a request.

use smallvec::{SmallVec, smallvec};

use super::Router;
use crate::base::key_slot::{SLOT_COUNT, SlotId};
use crate::base::number::parse_u64;
use crate::cluster::Topology;
use crate::cluster::topology::{NodeIndex, SlotOwner};
use crate::engine::Session;
use crate::execution::keys::KeyPositions;
use crate::execution::registry::Command;
use crate::execution::spec::{BLOCKING, READONLY, REPLACES_DATABASES, RUNS_QUEUE, RUNS_SCRIPT};
use crate::execution::spread::{Across, Needs, Spread};
use crate::resp::ReplyError;
use crate::store::Keyspace;

/// A request of the client.
#[derive(Clone, Copy)]
pub(super) struct Call<'c> {
    pub command: &'static Command,
    pub args: &'c [&'c [u8]],
    pub bytes: &'c [u8],
}

/// A part that is not sent yet.
pub(super) struct Target {
    pub node: NodeIndex,
    /// For WATCH, the numbers of its keys.
    pub keys: Vec<u32>,
    pub is_asking: bool,
    pub is_optional: bool,
}

impl Target {
    pub fn new(node: NodeIndex) -> Target {
        Target { node, keys: Vec::new(), is_asking: false, is_optional: false }
    }
}

pub(super) type Targets = SmallVec<[Target; 1]>;

pub(super) enum NoPlan {
    /// The request waits for another topology.
    NoOwner,
    /// The request must run as a transaction across shards.
    SeveralShards,
    Refused(ReplyError),
}

/// Returns the node that continues a SCAN. Any primary can refuse an invalid cursor.
pub(super) fn node_of_cursor(topology: &Topology, cursor: &[u8]) -> Option<NodeIndex> {
    let slot = parse_u64(cursor).and_then(|cursor| SlotId::new((cursor % SLOT_COUNT as u64) as u16));
    slot.map_or(topology.nearest_primary(), |slot| topology.owner_index(slot))
}

impl Router {
    /// If `may_read_here` is true, this replica can run a read of its shard.
    #[inline]
    pub(super) fn plan(
        &self,
        keyspace: &Keyspace,
        session: &Session,
        Call { command, args, .. }: Call<'_>,
        may_read_here: bool,
    ) -> Result<Targets, NoPlan> {
        let (topology, placement) = (&*self.topology, keyspace.placement(session.db));
        let may_read_here = may_read_here && command.has(READONLY) && !command.has(BLOCKING | RUNS_SCRIPT);
        let one = |node: Option<NodeIndex>| Ok(smallvec![Target::new(node.ok_or(NoPlan::NoOwner)?)]);
        match (command.spread, command.key_positions) {
            (Spread::ByKeys, KeyPositions::One(at)) if !command.names_databases() => {
                one(self.node_for(placement.slot(args[usize::from(at)]), may_read_here))
            }
            (Spread::ByKeys | Spread::Split(_), _) => {
                let mut needs = Needs::default();
                if command.has(RUNS_QUEUE) {
                    needs = Needs::of_transaction(keyspace, session).map_err(NoPlan::Refused)?;
                    needs.slots.extend(self.watches.iter().map(|(slot, _)| *slot));
                }
                needs.add_call(keyspace, session.db, command, args);
                if needs.slots.is_empty() {
                    // A script without declared keys probably uses those of the rule.
                    needs.slots.extend(keyspace.rules.load().only_slot(session.db));
                }
                one(self.common_node(&needs, may_read_here)?)
            }
            (Spread::Watch, _) => self.split(keyspace, session, args, 1..args.len() as u32),
            (Spread::Cursor, _) => one(node_of_cursor(topology, args[1])),
            (Spread::AnyShard, _) => one(topology.nearest_primary()),
            (Spread::FirstShard, _) => one(topology.primaries().first().copied()),
            (Spread::Keyspace(_) | Spread::Shards(_), _) if !topology.is_covered() => Err(NoPlan::NoOwner),
            (Spread::Shards(_), _)
                if (command.has(REPLACES_DATABASES) || command.spec.across == Across::Rule)
                    && self.has_several_shards() =>
            {
                Err(NoPlan::SeveralShards)
            }
            (Spread::Keyspace(_) | Spread::Shards(_), _) => {
                Ok(topology.primaries().iter().copied().map(Target::new).collect())
            }
            (Spread::WrittenShards, _) => {
                let shard_of = |node: NodeIndex| topology.nodes()[usize::from(node)].shard_id;
                let is_written = |node: &NodeIndex| self.writes.iter().any(|writes| writes.shard_id == shard_of(*node));
                let written: Targets =
                    topology.primaries().iter().copied().filter(is_written).map(Target::new).collect();
                if written.is_empty() { one(topology.nearest_primary()) } else { Ok(written) }
            }
            (Spread::Info, _) => Ok(self.all_nodes(topology.nearest_primary().unwrap_or(topology.myself()))),
            (Spread::Nodes(_) | Spread::Publish, _) => Ok(self.all_nodes(topology.myself())),
            (Spread::Here | Spread::Anywhere | Spread::Listens, _) => unreachable!("the request runs on this node"),
        }
    }

    #[inline]
    fn node_for(&self, slot: SlotId, may_read_here: bool) -> Option<NodeIndex> {
        let is_here = may_read_here && self.topology.owner(slot) == SlotOwner::MyPrimary;
        if is_here { Some(self.topology.myself()) } else { self.topology.owner_index(slot) }
    }

    fn common_node(&self, needs: &Needs, may_read_here: bool) -> Result<Option<NodeIndex>, NoPlan> {
        let mut nodes = needs.slots.iter().map(|slot| self.node_for(*slot, may_read_here));
        if nodes.clone().any(|node| node.is_none()) {
            return Err(NoPlan::NoOwner);
        }
        let first = nodes.next().unwrap_or(self.topology.nearest_primary());
        let is_common = nodes.all(|node| node == first) && !(needs.has_all_slots && self.has_several_shards());
        if is_common { Ok(first) } else { Err(NoPlan::SeveralShards) }
    }

    /// Returns a target for each node that has one of the keys at these places of `args`.
    pub(super) fn split(
        &self,
        keyspace: &Keyspace,
        session: &Session,
        args: &[&[u8]],
        numbers: impl Iterator<Item = u32>,
    ) -> Result<Targets, NoPlan> {
        let (placement, mut targets) = (keyspace.placement(session.db), Targets::new());
        for number in numbers {
            let node = self.topology.owner_index(placement.slot(args[number as usize])).ok_or(NoPlan::NoOwner)?;
            let at = targets.iter().position(|target| target.node == node).unwrap_or_else(|| {
                targets.push(Target::new(node));
                targets.len() - 1
            });
            targets[at].keys.push(number);
        }
        Ok(targets)
    }

    /// Returns `first`, and then the other nodes with `standalone-port` or slots. Only this node must answer.
    pub(super) fn all_nodes(&self, first: NodeIndex) -> Targets {
        let (topology, myself) = (&*self.topology, self.topology.myself());
        let is_asked = |node: &NodeIndex| {
            let known = &topology.nodes()[usize::from(*node)];
            *node == myself || !known.is_failed && (known.has_standalone_port || topology.primaries().contains(node))
        };
        let others = (0..topology.nodes().len() as NodeIndex).filter(|node| *node != first);
        let target = |node| Target { is_optional: node != myself, ..Target::new(node) };
        std::iter::once(first).chain(others).filter(is_asked).map(target).collect()
    }
}
