//! Decides if this node of a cluster may run a request. If not, the request is redirected to another node, or
//! refused.
//!
//! All keys of a request must be in one slot, but can be in several databases. On `standalone-port`, they can be in any
//! slots of this node. The checks run in the same order as in
//! Redis, after the slots are locked. The checks also run before a command is queued for EXEC, and before the server
//! replies with an error about its own state, because another node may be able to run the command.

use smallvec::SmallVec;

use super::keys::{self, KeyPositions, KeyRefs, NOT_KEY};
use super::refusal::Refusal;
use super::registry::Command;
use super::spec::{ASKING, Databases, MIGRATES, NAMES_SLOT, PUBSUB, RUNS_QUEUE, RUNS_SCRIPT, WRITE};
use super::spread::Needs;
use super::{effects, queue, scripts};
use crate::base::clock;
use crate::base::key_slot::SlotId;
use crate::base::number::parse_i64;
use crate::cluster::Topology;
use crate::cluster::position::ShardData;
use crate::cluster::topology::{SlotOwner, TopologyNode};
use crate::config::Config;
use crate::config::choices::EndpointType;
use crate::engine::clients::blocking::BlockedCall;
use crate::engine::clients::{ClientHandle, flag};
use crate::engine::persistence_state::restriction;
use crate::engine::{Engine, Session, Worker};
use crate::resp::ReplyError;
use crate::store::{DbIndex, Keyspace};

/// Why this node does not run a request.
pub enum Unserved {
    Redirected(Redirect),
    Refused(Refusal),
}

impl From<Refusal> for Unserved {
    fn from(refusal: Refusal) -> Unserved {
        Unserved::Refused(refusal)
    }
}

impl Unserved {
    pub fn into_reply(self, engine: &Engine, client: &ClientHandle) -> ReplyError {
        match self {
            Unserved::Redirected(redirect) => redirect.reply(engine, client),
            Unserved::Refused(refusal) => refusal.into(),
        }
    }
}

/// The node that must run a request instead of this one.
pub struct Redirect {
    pub kind: RedirectKind,
    pub slot: SlotId,
    pub node: Box<TopologyNode>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum RedirectKind {
    /// The node owns the slot.
    Moved,
    /// The node imports the slot, and this node does not have the keys.
    Ask,
}

impl Redirect {
    pub fn reply(&self, engine: &Engine, client: &ClientHandle) -> ReplyError {
        let (word, node) = (if self.kind == RedirectKind::Ask { "ASK" } else { "MOVED" }, &self.node);
        let host = endpoint(&engine.config.load(), &node.address.ip, &node.hostname);
        let text = format!("{word} {} {host}:{}", self.slot.number(), node.address.ports.port(client.has_tls()));
        ReplyError::Text(text.into())
    }
}

fn redirect(kind: RedirectKind, slot: SlotId, node: &TopologyNode) -> Unserved {
    Unserved::Redirected(Redirect { kind, slot, node: Box::new(node.clone()) })
}

/// Returns the address under which clients find a node.
pub fn endpoint<'n>(config: &Config, ip: &'n str, hostname: &'n str) -> &'n str {
    match config.cluster_preferred_endpoint_type {
        EndpointType::Ip => ip,
        EndpointType::Hostname if hostname.is_empty() => "?",
        EndpointType::Hostname => hostname,
        EndpointType::UnknownEndpoint => "",
    }
}

/// The keys or shard channels of a request.
struct RoutedKeys<'a> {
    /// Each key with its database.
    keys: SmallVec<[(DbIndex, &'a [u8]); 8]>,
    /// The slots that the keys have in other databases of a command.
    other_slots: SmallVec<[SlotId; 16]>,
    are_channels: bool,
    writes: bool,
    /// True if a command also uses a database that is not selected.
    crosses_databases: bool,
    /// The database that the next command uses.
    db: DbIndex,
    keyspace: &'a Keyspace,
}

impl<'a> RoutedKeys<'a> {
    fn new(engine: &'a Engine, db: DbIndex) -> RoutedKeys<'a> {
        let (keys, other_slots, keyspace) = (SmallVec::new(), SmallVec::new(), &engine.keyspace);
        RoutedKeys { keys, other_slots, are_channels: false, writes: false, crosses_databases: false, db, keyspace }
    }

    fn add(&mut self, command: &Command, args: &[&'a [u8]]) {
        self.writes |= command.has(WRITE);
        if self.keyspace.database_count() > 1 {
            self.add_databases(command, args);
        }
        let specs = command.spec.keys;
        if !specs.is_empty() && specs.iter().all(|spec| spec.flags & NOT_KEY != 0) {
            if !command.has(PUBSUB) {
                // The cursor of CLUSTERSCAN is checked by its handler.
                return;
            }
            self.are_channels = true;
            let channels = KeyPositions::Range(command.key_range).indexes(args.len()).map(|at| (self.db, args[at]));
            self.keys.extend(channels);
            return;
        }
        let mut found = KeyRefs::new();
        if !specs.is_empty() && keys::find_keys(command, args, &mut found).is_ok() {
            self.keys.extend(found.iter().map(|key| (self.db, args[key.index as usize])));
        }
    }

    /// Finds out which databases the command uses and selects.
    fn add_databases(&mut self, command: &Command, args: &[&[u8]]) {
        let count = self.keyspace.database_count();
        let named = |at: usize| args.get(at).and_then(|text| queue::selected_database(text, count));
        match command.spec.databases {
            Databases::Selects => self.db = named(1).unwrap_or(self.db),
            Databases::AlsoNamed(find) => {
                self.crosses_databases |= find(args).iter().any(|at| named(*at) != Some(self.db));
                keys::add_slots(self.keyspace.placement(self.db), command, args, &mut self.other_slots);
            }
            Databases::OfKeys | Databases::Selected | Databases::Swaps | Databases::All => {}
        }
    }
}

/// Returns the slot argument of CLUSTER FLUSHSLOT, or `None` for other commands.
fn named_slot(command: &Command, args: &[&[u8]]) -> Option<SlotId> {
    let text = args.get(2).filter(|_| command.has(NAMES_SLOT))?;
    parse_i64(text).and_then(|number| u16::try_from(number).ok()).and_then(SlotId::new)
}

/// Returns the slot of the keys or shard channels of a command, or of the queue of EXEC. Returns `None` if there are no
/// keys or channels, or if they are in several slots.
pub fn slot_of(engine: &Engine, session: &Session, command: &Command, args: &[&[u8]]) -> Option<SlotId> {
    let queued: Vec<_> = if command.has(RUNS_QUEUE) { queue::requests(session).collect() } else { Vec::new() };
    let mut routed = RoutedKeys::new(engine, session.db);
    routed.add(command, args);
    queued.iter().for_each(|(command, args)| routed.add(command, args));
    common_slot(engine, &routed).ok()?.or_else(|| named_slot(command, args))
}

/// Returns an error if this node may not read a slot for a command without keys.
pub fn check_read(
    engine: &Engine,
    topology: &Topology,
    session: &Session,
    command: &Command,
    slot: SlotId,
) -> Result<(), Unserved> {
    check_slot(engine, topology, session, command, &RoutedKeys::new(engine, session.db), slot, &mut |_, _| true)
}

/// Returns an error if this node may not run the request, otherwise the slot of its keys. `exists` returns true if this
/// node has a key in a database.
pub fn check(
    worker: &Worker,
    session: &Session,
    command: &Command,
    args: &[&[u8]],
    mut exists: impl FnMut(DbIndex, &[u8]) -> bool,
) -> Result<Option<SlotId>, Unserved> {
    let engine = &worker.engine;
    if session.handle.has_flag(flag::ROUTED) || session.is_standalone() && engine.serves_standalone_clients() {
        return Ok(None);
    } else if session.expects_all_slots() && !(session.in_script && engine.cluster.is_routed()) {
        return Err(Refusal::ClusterDown.into());
    }
    let Some(topology) = engine.cluster.topology() else { return Ok(None) };
    let queued: Vec<_> = if command.has(RUNS_QUEUE) { queue::requests(session).collect() } else { Vec::new() };
    let mut routed = RoutedKeys::new(engine, session.db);
    let declares_writes =
        |command: &Command, args: &[&[u8]]| command.has(RUNS_SCRIPT) && scripts::declares_writes(worker, command, args);
    routed.add(command, args);
    routed.writes |= declares_writes(command, args);
    for (command, args) in &queued {
        routed.add(command, args);
        routed.writes |= declares_writes(command, args);
    }
    if session.is_standalone() {
        return check_shard(engine, &topology, session, (command, args), routed, &mut exists).map(|()| None);
    }
    let slot = common_slot(engine, &routed)?.or_else(|| named_slot(command, args));
    if let Some(slot) = slot {
        check_slot(engine, &topology, session, command, &routed, slot, &mut exists)?;
    }
    Ok(slot)
}

/// Returns the slot of all keys, or `None` if there are no keys.
fn common_slot(engine: &Engine, routed: &RoutedKeys<'_>) -> Result<Option<SlotId>, Refusal> {
    let mut slots = routed.keys.iter().map(|(db, key)| match routed.are_channels {
        true => SlotId::of_key(key),
        false => engine.keyspace.placement(*db).slot(key),
    });
    let Some(slot) = slots.next() else { return Ok(None) };
    let is_common = slots.chain(routed.other_slots.iter().copied()).all(|other| other == slot);
    if is_common { Ok(Some(slot)) } else { Err(Refusal::CrossSlot) }
}

/// Checks a request of `standalone-port` while the nodes route such requests.
fn check_shard(
    engine: &Engine,
    topology: &Topology,
    session: &Session,
    (command, args): (&Command, &[&[u8]]),
    mut routed: RoutedKeys<'_>,
    exists: &mut dyn FnMut(DbIndex, &[u8]) -> bool,
) -> Result<(), Unserved> {
    let (keyspace, mut needs) = (&engine.keyspace, Needs::default());
    let mut splits_move = false;
    let mut add = |db: DbIndex, command: &Command, args: &[&[u8]]| {
        let start = needs.slots.len();
        needs.add_call(keyspace, db, command, args);
        // The target of a move cannot repeat a write that needs a key which stays here.
        let is_leaving = |slot: &SlotId| topology.moving.leaving.contains(*slot);
        let (slots, is_whole) = (&needs.slots[start..], command.has(WRITE) && !effects::applies_to_each_key(command));
        splits_move |= is_whole && slots.iter().any(is_leaving) && !slots.iter().all(is_leaving);
    };
    if command.has(RUNS_QUEUE) {
        queue::requests_with_databases(session, keyspace).for_each(|(db, command, args)| add(db, command, &args));
        needs
            .slots
            .extend(session.watched_keys().iter().map(|watched| keyspace.placement(watched.db).slot(&watched.key)));
    } else if command.has_keys() || session.in_script {
        add(session.db, command, args);
    }
    if needs.has_all_slots && !topology.owns_all_slots() {
        return Err(Refusal::CrossShard.into());
    } else if needs.slots.is_empty() && command.has(RUNS_SCRIPT | RUNS_QUEUE) && topology.is_replica() {
        return Err(Refusal::ReadOnlyReplica.into());
    }
    needs.slots.sort_unstable();
    needs.slots.dedup();
    let keys = std::mem::take(&mut routed.keys);
    routed.are_channels = false;
    for slot in &needs.slots {
        if topology.migrating_to(*slot).is_some() || topology.is_importing(*slot) {
            routed.keys = keys.iter().filter(|(db, key)| keyspace.placement(*db).slot(key) == *slot).copied().collect();
        }
        match check_slot(engine, topology, session, command, &routed, *slot, exists) {
            // The other node may not have the other slots.
            Err(Unserved::Redirected(_)) if needs.slots.len() > 1 => return Err(Refusal::SplitKeys.into()),
            outcome => outcome?,
        }
    }
    if splits_move { Err(Refusal::CrossShard.into()) } else { Ok(()) }
}

fn check_slot(
    engine: &Engine,
    topology: &Topology,
    session: &Session,
    command: &Command,
    routed: &RoutedKeys<'_>,
    slot: SlotId,
    exists: &mut dyn FnMut(DbIndex, &[u8]) -> bool,
) -> Result<(), Unserved> {
    let (owner, node) = (topology.owner(slot), topology.owner_node(slot).ok_or(Refusal::SlotNotServed)?);
    check_health(engine, routed)?;
    let may_read_here = owner == SlotOwner::MyPrimary
        && !routed.writes
        && (routed.are_channels || session.reads_replicas && !lacks_shard_data(engine));
    let is_served_here = owner == SlotOwner::Myself || may_read_here;
    if is_served_here && topology.moving.held.contains(slot) {
        let is_overdue = topology.moving.overdue.contains(slot);
        return Err(if is_overdue { Refusal::SlotNotServed } else { Refusal::HandingOver }.into());
    }
    let target = topology.migrating_to(slot).filter(|_| is_served_here);
    let is_importing = target.is_none() && topology.is_importing(slot);
    if (target.is_some() || is_importing) && command.has(MIGRATES) {
        return Ok(());
    }
    let missing = match target.is_some() || is_importing {
        true if !routed.are_channels => routed.keys.iter().filter(|(db, key)| !exists(*db, key)).count(),
        _ => 0,
    };
    if let Some(target) = target.filter(|_| missing > 0 || routed.crosses_databases) {
        // Some keys have moved already, and others have not.
        let is_split = missing < routed.keys.len() || routed.crosses_databases;
        return Err(if is_split { Refusal::SplitKeys.into() } else { redirect(RedirectKind::Ask, slot, target) });
    }
    if is_importing && (session.is_asking || command.has(ASKING)) {
        let has_several = routed.keys.iter().any(|key| *key != routed.keys[0]);
        let is_split = has_several && missing > 0 || routed.crosses_databases;
        return if is_split { Err(Refusal::SplitKeys.into()) } else { Ok(()) };
    }
    if is_served_here { Ok(()) } else { Err(redirect(RedirectKind::Moved, slot, node)) }
}

/// Returns true on a replica that would report existing keys as missing, because it waits for its first full sync.
pub fn lacks_shard_data(engine: &Engine) -> bool {
    engine.persistence.restrictions() & restriction::PRIMARY_DOWN != 0
        && engine.replication.role.status().is_some_and(|status| status.data == ShardData::Missing)
}

/// Returns an error if this node may read no keys, because the cluster is down.
pub fn check_readable(engine: &Engine) -> Result<(), Refusal> {
    check_health(engine, &RoutedKeys::new(engine, 0))
}

/// Returns an error if the cluster is down.
fn check_health(engine: &Engine, routed: &RoutedKeys<'_>) -> Result<(), Refusal> {
    if engine.persistence.restrictions() & restriction::CLUSTER_DOWN == 0 {
        return Ok(());
    }
    let config = engine.config.load();
    if routed.are_channels {
        return if config.cluster_allow_pubsubshard_when_down { Ok(()) } else { Err(Refusal::ClusterDown) };
    }
    // A primary without its permission may have old data.
    match config.cluster_allow_reads_when_down && (config.replica_acks == 0 || engine.cluster.has_permission()) {
        false => Err(Refusal::ClusterDown),
        true if routed.writes => Err(Refusal::ClusterDownForWrites),
        true => Ok(()),
    }
}

/// Like [`check`], for a request that has no slots locked.
pub fn check_unlocked(worker: &Worker, session: &Session, command: &Command, args: &[&[u8]]) -> Result<(), Unserved> {
    let engine = &worker.engine;
    let exists = |db, key: &[u8]| {
        let sees_expired = worker.config().import_mode && session.handle.has_flag(flag::IMPORT_SOURCE);
        let (hash, now_ms) = (engine.keyspace.hasher().hash(key), if sees_expired { 0 } else { clock::unix_ms() });
        let slot = engine.keyspace.lock(engine.keyspace.placement(db).slot(key));
        slot.db(db).is_some_and(|db| db.find(hash, key).is_some_and(|at| !db.entry(at).is_expired(now_ms)))
    };
    check(worker, session, command, args, exists).map(drop)
}

/// Returns the error for a client that was blocked. This node no longer serves the slot of its keys.
pub fn unblock_error(engine: &Engine, client: &ClientHandle, call: &BlockedCall) -> ReplyError {
    let (Some(topology), Some((_, key))) = (engine.cluster.topology(), call.keys.first()) else {
        return Refusal::ClusterDown.into();
    };
    let slot = engine.keyspace.placement(call.db).slot(key);
    match topology.owner_node(slot) {
        _ if !topology.is_ok => Refusal::ClusterDown.into(),
        None => Refusal::SlotNotServed.into(),
        Some(node) => redirect(RedirectKind::Moved, slot, node).into_reply(engine, client),
    }
}
