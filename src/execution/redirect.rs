//! Decides if this node of a cluster may run a request. If not, the client gets an error that says what it must do, for
//! example which node it must ask.
//!
//! All keys of a request must be in one slot, but can be in several databases. The checks run in the same order as in
//! Redis, after the slots are locked. The checks also run before a command is queued for EXEC, and before the server
//! replies with an error about its own state, because another node may be able to run the command.

use smallvec::SmallVec;

use super::keys::{self, KeyPositions, KeyRefs, NOT_KEY};
use super::queue;
use super::registry::Command;
use super::scripts;
use super::spec::{ASKING, PUBSUB, RUNS_QUEUE, RUNS_SCRIPT, WRITE};
use crate::base::clock;
use crate::base::key_slot::SlotId;
use crate::base::number::parse_i64;
use crate::cluster::Topology;
use crate::cluster::position::ShardData;
use crate::cluster::topology::{SlotOwner, TopologyNode};
use crate::config::Config;
use crate::config::choices::EndpointType;
use crate::engine::clients::{ClientHandle, flag};
use crate::engine::persistence_state::restriction;
use crate::engine::{Engine, Session, Worker};
use crate::resp::ReplyError;
use crate::store::DbIndex;

const CROSS_SLOT: ReplyError = ReplyError::new("CROSSSLOT Keys in request don't hash to the same slot");
const TRY_AGAIN: ReplyError = ReplyError::new("TRYAGAIN Multiple keys request during rehashing of slot");
pub(super) const DOWN: ReplyError = ReplyError::new("CLUSTERDOWN The cluster is down");
const DOWN_FOR_WRITES: ReplyError = ReplyError::new("CLUSTERDOWN The cluster is down and only accepts read commands");
pub const NOT_SERVED: ReplyError = ReplyError::new("CLUSTERDOWN Hash slot not served");
/// The request must wait for MIGRATE, and is then checked again. No client gets this error.
pub(super) const KEYS_IN_FLIGHT: ReplyError = ReplyError::new("TRYAGAIN MIGRATE is sending keys of the slot");

/// The request must wait for the handover of its slot, and is then checked again.
pub const HANDING_OVER: ReplyError = ReplyError::new("TRYAGAIN The slot is being handed over to another node");

/// Returns true for the errors of this file. The client handles them by asking again or by asking another node.
pub fn is_redirect(error: &ReplyError) -> bool {
    matches!(error.code(), "MOVED" | "ASK" | "CROSSSLOT" | "TRYAGAIN" | "CLUSTERDOWN")
}

/// Returns true if the error says that the whole cluster is down, not only a slot.
pub fn is_down(error: &ReplyError) -> bool {
    [DOWN, DOWN_FOR_WRITES].contains(error)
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

fn redirect(config: &Config, client: &ClientHandle, word: &str, slot: SlotId, node: &TopologyNode) -> ReplyError {
    let host = endpoint(config, &node.address.ip, &node.hostname);
    let text = format!("{word} {} {host}:{}", slot.number(), node.address.ports.port(client.has_tls()));
    ReplyError::Text(text.into())
}

/// The keys or shard channels of a request.
struct RoutedKeys<'a> {
    /// Each key with its database.
    keys: SmallVec<[(DbIndex, &'a [u8]); 8]>,
    are_channels: bool,
    writes: bool,
    /// True if a command also uses a database that is not selected.
    crosses_databases: bool,
    /// The database that the next command uses.
    db: DbIndex,
    database_count: DbIndex,
}

impl<'a> RoutedKeys<'a> {
    fn new(engine: &Engine, session: &Session) -> RoutedKeys<'a> {
        RoutedKeys {
            keys: SmallVec::new(),
            are_channels: false,
            writes: false,
            crosses_databases: false,
            db: session.db,
            database_count: engine.keyspace.database_count(),
        }
    }

    fn add(&mut self, command: &Command, args: &[&'a [u8]]) {
        self.writes |= command.has(WRITE);
        if self.database_count > 1 {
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
        let is_other = |text: &[u8]| queue::selected_database(text, self.database_count) != Some(self.db);
        match (command.full_name.as_str(), args) {
            ("select", [_, db]) => {
                self.db = queue::selected_database(db, self.database_count).unwrap_or(self.db);
            }
            ("move", [_, _, db]) => self.crosses_databases |= is_other(db),
            ("copy", [_, _, _, options @ ..]) => {
                self.crosses_databases |=
                    options.windows(2).any(|option| option[0].eq_ignore_ascii_case(b"db") && is_other(option[1]));
            }
            _ => {}
        }
    }
}

/// Returns the slot argument of CLUSTER FLUSHSLOT, or `None` for other commands.
fn named_slot(command: &Command, args: &[&[u8]]) -> Option<SlotId> {
    let text = args.get(2).filter(|_| command.full_name == "cluster|flushslot")?;
    parse_i64(text).and_then(|number| u16::try_from(number).ok()).and_then(SlotId::new)
}

/// Returns the slot of the keys or shard channels of a command. Returns `None` if there are no keys or channels, or if
/// they are in several slots.
pub fn slot_of(engine: &Engine, session: &Session, command: &Command, args: &[&[u8]]) -> Option<SlotId> {
    let mut routed = RoutedKeys::new(engine, session);
    routed.add(command, args);
    common_slot(&routed.keys).ok()?.or_else(|| named_slot(command, args))
}

/// Returns an error if this node may not run the request, otherwise the slot of its keys. `exists` returns true if this
/// node has a key in a database.
pub fn check(
    worker: &Worker,
    session: &Session,
    command: &Command,
    args: &[&[u8]],
    exists: impl FnMut(DbIndex, &[u8]) -> bool,
) -> Result<Option<SlotId>, ReplyError> {
    check_request(worker, session, command, args, exists, |_| false)
}

/// Returns an error if this node may not read a slot for a command without keys.
pub fn check_read(
    engine: &Engine,
    topology: &Topology,
    session: &Session,
    command: &Command,
    slot: SlotId,
) -> Result<(), ReplyError> {
    check_slot(engine, topology, session, command, &RoutedKeys::new(engine, session), slot, &mut |_, _| true)
}

/// Like [`check`]. If `is_in_flight` returns true for the slot, an error about it becomes [`KEYS_IN_FLIGHT`].
fn check_request(
    worker: &Worker,
    session: &Session,
    command: &Command,
    args: &[&[u8]],
    mut exists: impl FnMut(DbIndex, &[u8]) -> bool,
    is_in_flight: impl FnOnce(SlotId) -> bool,
) -> Result<Option<SlotId>, ReplyError> {
    let engine = &worker.engine;
    let Some(topology) = engine.cluster.topology() else { return Ok(None) };
    let mut routed = RoutedKeys::new(engine, session);
    let queued: Vec<_> = if command.has(RUNS_QUEUE) { queue::requests(session).collect() } else { Vec::new() };
    let declares_writes =
        |command: &Command, args: &[&[u8]]| command.has(RUNS_SCRIPT) && scripts::declares_writes(worker, command, args);
    routed.add(command, args);
    routed.writes |= declares_writes(command, args);
    for (command, args) in &queued {
        routed.add(command, args);
        routed.writes |= declares_writes(command, args);
    }
    let slot = common_slot(&routed.keys)?.or_else(|| named_slot(command, args));
    if let Some(slot) = slot {
        check_slot(engine, &topology, session, command, &routed, slot, &mut exists)
            .map_err(|error| if is_in_flight(slot) { KEYS_IN_FLIGHT } else { error })?;
    }
    Ok(slot)
}

/// Returns the slot of all keys, or `None` if there are no keys.
fn common_slot(keys: &[(DbIndex, &[u8])]) -> Result<Option<SlotId>, ReplyError> {
    let Some((_, first)) = keys.first() else { return Ok(None) };
    let slot = SlotId::of_key(first);
    if keys.iter().all(|(_, key)| SlotId::of_key(key) == slot) { Ok(Some(slot)) } else { Err(CROSS_SLOT) }
}

fn check_slot(
    engine: &Engine,
    topology: &Topology,
    session: &Session,
    command: &Command,
    routed: &RoutedKeys<'_>,
    slot: SlotId,
    exists: &mut dyn FnMut(DbIndex, &[u8]) -> bool,
) -> Result<(), ReplyError> {
    let config = engine.config.load();
    let (owner, node) = (topology.owner(slot), topology.owner_node(slot).ok_or(NOT_SERVED)?);
    check_health(engine, &config, routed)?;
    let may_read_here = owner == SlotOwner::MyPrimary
        && !routed.writes
        && (routed.are_channels || session.reads_replicas && !lacks_shard_data(engine));
    let is_served_here = owner == SlotOwner::Myself || may_read_here;
    if is_served_here && topology.moving.held.contains(slot) {
        return Err(if topology.moving.overdue.contains(slot) { NOT_SERVED } else { HANDING_OVER });
    }
    let target = topology.migrating_to(slot).filter(|_| is_served_here);
    let is_importing = target.is_none() && topology.is_importing(slot);
    if (target.is_some() || is_importing) && command.full_name == "migrate" {
        return Ok(());
    }
    let missing = match target.is_some() || is_importing {
        true if !routed.are_channels => routed.keys.iter().filter(|(db, key)| !exists(*db, key)).count(),
        _ => 0,
    };
    if let Some(target) = target.filter(|_| missing > 0 || routed.crosses_databases) {
        // Some keys have moved already, and others have not.
        let is_split = missing < routed.keys.len() || routed.crosses_databases;
        return Err(if is_split { TRY_AGAIN } else { redirect(&config, &session.handle, "ASK", slot, target) });
    }
    if is_importing && (session.is_asking || command.has(ASKING)) {
        let has_several = routed.keys.iter().any(|key| *key != routed.keys[0]);
        let is_split = has_several && missing > 0 || routed.crosses_databases;
        return if is_split { Err(TRY_AGAIN) } else { Ok(()) };
    }
    if is_served_here { Ok(()) } else { Err(redirect(&config, &session.handle, "MOVED", slot, node)) }
}

/// Returns true on a replica that would report existing keys as missing, because it waits for its first full sync.
pub fn lacks_shard_data(engine: &Engine) -> bool {
    engine.persistence.restrictions() & restriction::PRIMARY_DOWN != 0
        && engine.replication.role.status().is_some_and(|status| status.data == ShardData::Missing)
}

/// Returns an error if this node may read no keys, because the cluster is down.
pub fn check_readable(engine: &Engine) -> Result<(), ReplyError> {
    let reads_nothing = RoutedKeys {
        keys: SmallVec::new(),
        are_channels: false,
        writes: false,
        crosses_databases: false,
        db: 0,
        database_count: 0,
    };
    check_health(engine, &engine.config.load(), &reads_nothing)
}

/// Returns an error if the cluster is down.
fn check_health(engine: &Engine, config: &Config, routed: &RoutedKeys<'_>) -> Result<(), ReplyError> {
    if engine.persistence.restrictions() & restriction::CLUSTER_DOWN == 0 {
        return Ok(());
    }
    if routed.are_channels {
        return if config.cluster_allow_pubsubshard_when_down { Ok(()) } else { Err(DOWN) };
    }
    // A primary without its permission may have old data.
    match config.cluster_allow_reads_when_down && (config.replica_acks == 0 || engine.cluster.has_permission()) {
        false => Err(DOWN),
        true if routed.writes => Err(DOWN_FOR_WRITES),
        true => Ok(()),
    }
}

/// Like [`check`], for a request that has no slots locked, and so has not waited for MIGRATE. May return
/// [`KEYS_IN_FLIGHT`].
pub fn check_unlocked(worker: &Worker, session: &Session, command: &Command, args: &[&[u8]]) -> Result<(), ReplyError> {
    let engine = &worker.engine;
    let exists = |db, key: &[u8]| {
        let sees_expired = worker.config().import_mode && session.handle.has_flag(flag::IMPORT_SOURCE);
        let (hash, now_ms) = (engine.keyspace.hasher().hash(key), if sees_expired { 0 } else { clock::unix_ms() });
        let slot = engine.keyspace.lock(SlotId::of_key(key));
        slot.db(db).is_some_and(|db| db.find(hash, key).is_some_and(|at| !db.entry(at).is_expired(now_ms)))
    };
    check_request(worker, session, command, args, exists, |slot| engine.slots.is_migrating(slot)).map(drop)
}

/// Returns the error for a client that was blocked on these keys. This node no longer serves the slot of the keys.
pub fn unblock_error(engine: &Engine, client: &ClientHandle, keys: &[Vec<u8>]) -> ReplyError {
    let (Some(topology), Some(key)) = (engine.cluster.topology(), keys.first()) else { return DOWN };
    let slot = SlotId::of_key(key);
    match topology.owner_node(slot) {
        _ if !topology.is_ok => DOWN,
        None => NOT_SERVED,
        Some(node) => redirect(&engine.config.load(), client, "MOVED", slot, node),
    }
}
