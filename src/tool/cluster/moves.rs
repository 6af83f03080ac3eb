//! `cairn cluster finish-moves`: completes the moves of slots that MIGRATE has left open. Other commands use this file
//! to move slots key by key.
//!
//! After a failover, two nodes can have different copies of a key, and either can be newer. Clients use the copy on the
//! owner of the slot, so this copy stays. The other copy is first saved to a file.
//!
//! Only the keys of a move that is known to be open are merged. Other keys outside their owner may have been deleted by
//! clients. They are saved to the same file, and removed.

mod copies;
pub(super) mod stray_keys;

use std::time::Duration;

use self::copies::{COPIES_FILE, CopiesFile};
use self::stray_keys::StrayKeys;
use super::client::{Client, split_address};
use super::members::wait;
use super::view::{self, NodeView};
use super::{Credentials, NodeArguments};
use crate::base::clock;
use crate::base::key_slot::SlotId;
use crate::base::slot_set::SlotSet;
use crate::engine::cluster::BUS_PORT_OFFSET;
use crate::resp::Reply;
use crate::tool::ToolStatus;
use crate::tool::error::ToolError;
use crate::types::peer::Product;

const MIGRATE_TIMEOUT_MS: &str = "60000";
const REPLY_TIMEOUT: Duration = Duration::from_secs(120);
const KEYS_PER_REQUEST: &str = "100";
/// Before this version, Redis marks a slot as importing if it finds keys of another node at its start.
const REDIS_WITHOUT_GUESSED_IMPORTS: [u32; 2] = [8, 4];

struct Primary<'c> {
    /// What the node says about itself.
    view: NodeView,
    /// What the node says about all nodes.
    known: Vec<NodeView>,
    /// The client ports of the node without and with TLS, as far as it tells them.
    ports: [Option<i64>; 2],
    /// True if MIGRATE uses TLS on this node. `None` if that is not known.
    migrates_with_tls: Option<bool>,
    client: Client,
    credentials: &'c Credentials,
}

pub fn finish(node: &NodeArguments) -> Result<ToolStatus, ToolError> {
    let mut nodes = view::read(&mut Client::to_node(node)?)?;
    // A primary that was replaced need not answer.
    nodes.retain(|node| node.has("master") && (node.slot_count() > 0 || !node.is_silent()));
    let connect = |known: &NodeView| Primary::connect(known, &node.credentials);
    let mut primaries: Vec<Primary<'_>> = nodes.iter().map(connect).collect::<Result<_, _>>()?;
    let open: SlotSet =
        primaries.iter().flat_map(|primary| primary.view.open_slots().iter().collect::<Vec<_>>()).collect();
    let slots: Vec<u16> = open.iter().map(SlotId::number).collect();
    slots.iter().try_for_each(|slot| announce_owner(&mut primaries, *slot))?;
    for Primary { client, view, .. } in &mut primaries {
        let what = format!("waiting until the cluster works on {}", view.address);
        wait(&what, || view::is_cluster_up(client))?;
    }
    for slot in slots {
        let failed = |reason| format!("slot {slot}: {reason}\nWhen all primaries work, run this command again.");
        let owner = finish_slot(&mut primaries, slot).map_err(failed)?;
        println!("All keys of the slot {slot} are on {}.", primaries[owner].view.address);
    }
    primaries.iter_mut().try_for_each(Primary::discard_stray_keys)?;
    println!("No slot is moving.");
    Ok(ToolStatus::Intact)
}

fn find_owner(primaries: &[Primary<'_>], slot: u16) -> Result<usize, ToolError> {
    let owners: Vec<usize> = (0..primaries.len()).filter(|at| primaries[*at].view.owns(slot)).collect();
    let [owner] = owners[..] else {
        return Err(format!(
            "the slot {slot} has {} owners. If that stays so, use redis-cli --cluster fix",
            owners.len()
        )
        .into());
    };
    Ok(owner)
}

/// Tells the primaries with an outdated view who owns the slot. While Redis imports a slot, it ignores a failover
/// of the source.
fn announce_owner(primaries: &mut [Primary<'_>], slot: u16) -> Result<(), ToolError> {
    let id = primaries[find_owner(primaries, slot)?].view.id.clone();
    let is_outdated = |primary: &&mut Primary<'_>| !primary.known.iter().any(|node| node.id == id && node.owns(slot));
    primaries.iter_mut().filter(is_outdated).try_for_each(|primary| primary.set_slot(slot, &["NODE", &id]))
}

/// Returns the primary to which `source` moves the slot, or `source` if there is none.
fn find_target(primaries: &[Primary<'_>], source: usize, slot: u16) -> Result<usize, ToolError> {
    let Some(id) = primaries[source].peer(slot, "->-") else { return Ok(source) };
    // After a failover of the target, Redis still names the old target.
    let successor = primaries[source].known.iter().find(|node| node.id == id).and_then(|node| node.primary.as_deref());
    let target = primaries.iter().position(|primary| primary.view.id == successor.unwrap_or(id));
    target
        .ok_or(format!("its target {id} does not answer. Start it again, because it may have some of the keys").into())
}

/// Brings all keys of a slot to one primary, and returns its index.
fn finish_slot(primaries: &mut [Primary<'_>], slot: u16) -> Result<usize, ToolError> {
    let old_owner = find_owner(primaries, slot)?;
    let new_owner = find_target(primaries, old_owner, slot)?;
    if let Ok([source, target]) = primaries.get_disjoint_mut([old_owner, new_owner]) {
        target.set_slot(slot, &["IMPORTING", &source.view.id])?;
        move_slot(source, target, slot)?;
    }
    let old_owner_id = primaries[old_owner].view.id.clone();
    for at in (0..primaries.len()).filter(|at| *at != old_owner) {
        if let Ok([other, owner]) = primaries.get_disjoint_mut([at, new_owner])
            && other.peer(slot, "-<-").or(other.peer(slot, "->-")).is_some()
        {
            // The owner knows no such move. After a failover of its source, Redis would name the old source.
            match other.peer(slot, "-<-") == Some(old_owner_id.as_str()) && other.guesses_imports()? {
                true => other.discard_keys(slot)?,
                false => other.move_keys(slot, owner)?,
            }
            other.set_slot(slot, &["STABLE"])?;
        }
    }
    primaries[new_owner].set_slot(slot, &["STABLE"])?;
    Ok(new_owner)
}

/// Moves a slot that `target` already imports.
fn move_slot<'c>(source: &mut Primary<'c>, target: &mut Primary<'c>, slot: u16) -> Result<(), ToolError> {
    let target_id = target.view.id.clone();
    source.set_slot(slot, &["MIGRATING", &target_id])?;
    source.move_keys(slot, target)?;
    target.set_slot(slot, &["NODE", &target_id])?;
    // If this was the last slot of the source, the source may already be a replica.
    let told = source.set_slot(slot, &["NODE", &target_id]);
    told.or_else(|error| if error.reply().contains("only with masters") { Ok(()) } else { Err(error) })
}

/// Discards the keys that a primary has in the slots of other shards. No slot of the cluster may be open.
pub fn discard_stray_keys(node: &NodeView, credentials: &Credentials) -> Result<(), ToolError> {
    Primary::connect(node, credentials)?.discard_stray_keys()
}

/// Moves slots with MIGRATE, for nodes without atomic moves.
pub struct KeyMover<'c> {
    source: Primary<'c>,
    target: Primary<'c>,
}

impl<'c> KeyMover<'c> {
    pub fn connect(source: &NodeView, target: &NodeView, credentials: &'c Credentials) -> Result<Self, ToolError> {
        Ok(KeyMover { source: Primary::connect(source, credentials)?, target: Primary::connect(target, credentials)? })
    }

    pub fn move_slot(&mut self, slot: u16) -> Result<(), ToolError> {
        self.check_databases(slot)?;
        let failed =
            |error: ToolError| error.with_note(format!("The slot {slot} may be open. Run: cairn cluster finish-moves"));
        self.target.open_empty_slot(slot, &self.source.view.id).map_err(failed)?;
        move_slot(&mut self.source, &mut self.target, slot).map_err(failed)
    }

    /// Fails if the slot has keys in a database that the target lacks. Such a move could not be completed.
    fn check_databases(&mut self, slot: u16) -> Result<(), ToolError> {
        for db in self.source.databases_with(slot)? {
            let refused = |error: ToolError| {
                error.with_note(format!("The slot {slot} cannot move there: it has keys in the database {db}."))
            };
            self.target.client.run(&["SELECT", &db]).map_err(refused)?;
        }
        Ok(())
    }
}

/// Returns the client ports of the node `id`, without and with TLS. Servers before Redis 7 name none.
fn read_ports(client: &mut Client, id: &str) -> [Option<i64>; 2] {
    let shards = client.run(&["CLUSTER", "SHARDS"]).unwrap_or(Reply::Null);
    let mut nodes = shards.items().iter().filter_map(|shard| shard.entry("nodes")).flat_map(Reply::items);
    let own = nodes.find(|node| node.entry_text("id") == id);
    ["port", "tls-port"].map(|name| own?.entry(name)?.integer())
}

/// Returns the value of `tls-cluster`. Without the permission for CONFIG, the default port of the bus shows it.
fn read_tls_cluster(client: &mut Client, node: &NodeView, ports: [Option<i64>; 2]) -> Option<bool> {
    if let Ok(reply) = client.run(&["CONFIG", "GET", "tls-cluster"]) {
        return Some(reply.entry_text("tls-cluster") == "yes");
    }
    let main_port = node.bus_port.parse::<i64>().ok()? - i64::from(BUS_PORT_OFFSET);
    [false, true].into_iter().find(|has_tls| ports[usize::from(*has_tls)] == Some(main_port))
}

impl<'c> Primary<'c> {
    fn connect(node: &NodeView, credentials: &'c Credentials) -> Result<Primary<'c>, ToolError> {
        let mut client = Client::connect_within(&node.address, credentials, REPLY_TIMEOUT)?;
        let known = view::read(&mut client)?;
        let view = known.iter().find(|own| own.has("myself") && own.id == node.id).cloned();
        let view = view.ok_or(format!("{} has another id now", node.address))?;
        let ports = read_ports(&mut client, &view.id);
        let migrates_with_tls = read_tls_cluster(&mut client, &view, ports);
        Ok(Primary { view, known, ports, migrates_with_tls, client, credentials })
    }

    /// Returns true if this server also marks a slot as importing when no move is open.
    fn guesses_imports(&mut self) -> Result<bool, ToolError> {
        let info = self.client.text(&["INFO", "server"])?;
        let version = Client::field(&info, "redis_version");
        let is_old = version.split('.').map_while(|part| part.parse::<u32>().ok()).lt(REDIS_WITHOUT_GUESSED_IMPORTS);
        Ok(is_old && view::product(&info) == Product::Unknown)
    }

    /// Returns the id of the node to which (`->-`) or from which (`-<-`) the slot moves.
    fn peer(&self, slot: u16, arrow: &str) -> Option<&str> {
        self.view.moving.iter().find_map(|mark| mark.strip_prefix(&format!("{slot}{arrow}")))
    }

    fn set_slot(&mut self, slot: u16, change: &[&str]) -> Result<(), ToolError> {
        self.client.run(&[&["CLUSTER", "SETSLOT", &slot.to_string()], change].concat()).map(drop)
    }

    /// Returns the numbers of the databases in which the slot has keys.
    fn databases_with(&mut self, slot: u16) -> Result<Vec<String>, ToolError> {
        let (info, mut found) = (self.client.text(&["INFO", "keyspace"])?, Vec::new());
        for db in info.lines().filter_map(|line| line.strip_prefix("db")?.split(':').next()) {
            self.client.run(&["SELECT", db])?;
            if self.client.run(&["CLUSTER", "COUNTKEYSINSLOT", &slot.to_string()])? != Reply::Integer(0) {
                found.push(db.to_owned());
            }
        }
        Ok(found)
    }

    /// Returns the next keys of a slot in the selected database. `previous` are the keys that the caller has just removed.
    fn next_keys(&mut self, slot: u16, previous: &[Vec<u8>]) -> Result<Vec<Vec<u8>>, ToolError> {
        let reply = self.client.run(&["CLUSTER", "GETKEYSINSLOT", &slot.to_string(), KEYS_PER_REQUEST])?;
        let keys: Vec<Vec<u8>> = reply.items().iter().filter_map(Reply::as_bytes).map(Vec::from).collect();
        if !keys.is_empty() && keys == previous {
            let address = &self.view.address;
            return Err(format!(
                "{address} keeps expired keys of slot {slot}. If it has import-mode on, end the import first."
            )
            .into());
        }
        Ok(keys)
    }

    /// Begins to import a slot, and discards the keys that this node has in it. Redis 8 shows them only in an open slot.
    fn open_empty_slot(&mut self, slot: u16, owner_id: &str) -> Result<(), ToolError> {
        self.set_slot(slot, &["IMPORTING", owner_id])?;
        // In an open slot, the remaining keys would count as moved. The first error is the one to report.
        self.discard_keys(slot).inspect_err(|_| drop(self.set_slot(slot, &["STABLE"])))
    }

    fn discard_stray_keys(&mut self) -> Result<(), ToolError> {
        let found = StrayKeys::read(&mut self.client)?;
        if found.count <= 0 {
            return Ok(());
        }
        for owner in view::read(&mut self.client)?.iter().filter(|node| !node.has("myself") && node.slot_count() > 0) {
            for slot in found.slots_of(owner, &mut self.client)?.iter().map(SlotId::number) {
                self.open_empty_slot(slot, &owner.id)?;
                self.set_slot(slot, &["STABLE"])?;
            }
        }
        Ok(())
    }

    /// Saves the keys of an importing slot to the file, and removes them.
    fn discard_keys(&mut self, slot: u16) -> Result<(), ToolError> {
        let mut count = 0;
        for db in &self.databases_with(slot)? {
            self.client.run(&["SELECT", db])?;
            let mut keys = self.next_keys(slot, &[])?;
            while !keys.is_empty() {
                let mut file = CopiesFile::open()?;
                for key in &keys {
                    self.dump(key)?.map_or(Ok(()), |payload| file.add(db, key, &payload, self.expiry_ms(key)))?;
                }
                file.commit()?;
                keys.iter().try_for_each(|key| self.ask("DEL", key).map(drop))?;
                count += keys.len();
                keys = self.next_keys(slot, &keys)?;
            }
        }
        if count > 0 {
            let address = &self.view.address;
            println!(
                "{address} had {count} old keys in the slot {slot}. They are removed, and saved in {COPIES_FILE}."
            );
        }
        Ok(())
    }

    /// Moves the keys of a slot in all databases. If both nodes have a key, the value of the owner stays.
    fn move_keys(&mut self, slot: u16, to: &mut Self) -> Result<(), ToolError> {
        let is_owner = self.view.owns(slot);
        for db in &self.databases_with(slot)? {
            self.client.run(&["SELECT", db])?;
            to.client.run(&["SELECT", db])?;
            let mut keys = self.next_keys(slot, &[])?;
            while !keys.is_empty() {
                keys.iter().try_for_each(|key| self.move_key(db, key, to, is_owner))?;
                keys = self.next_keys(slot, &keys)?;
            }
        }
        Ok(())
    }

    fn move_key(&mut self, db: &str, key: &[u8], to: &mut Self, is_owner: bool) -> Result<(), ToolError> {
        match self.migrate(db, key, to, false) {
            Err(error) if error.reply().contains("BUSYKEY") => {}
            Err(error)
                if error.reply().contains("Bad data format") || error.reply().contains("DUMP payload version") =>
            {
                let (key, address) = (key.escape_ascii(), &to.view.address);
                return Err(format!(
                    "{error}\n{address} cannot hold the key \"{key}\" of the database {db}. First delete this key, or replace \
                     that node by a server that can hold it."
                ).into());
            }
            moved => return moved,
        }
        let (owner, other) = if is_owner { (&mut *self, &mut *to) } else { (&mut *to, &mut *self) };
        if let (kept, Some(discarded)) = (owner.dump(key)?, other.dump(key)?)
            && kept.is_none_or(|kept| !copies::have_same_value(&kept, &discarded))
        {
            let mut file = CopiesFile::open()?;
            file.add(db, key, &discarded, other.expiry_ms(key))?;
            file.commit()?;
            let (key, address) = (key.escape_ascii(), &owner.view.address);
            println!("\"{key}\" has two values. That of {address} stays. The other is saved in {COPIES_FILE}.");
        }
        if is_owner { self.migrate(db, key, to, true) } else { self.ask("DEL", key).map(drop) }
    }

    /// Returns the payload of a key, or `None` if this node does not have the key.
    fn dump(&mut self, key: &[u8]) -> Result<Option<Vec<u8>>, ToolError> {
        match self.ask("DUMP", key) {
            Ok(Reply::Text(payload)) => Ok(Some(payload)),
            // The source of a move redirects for a key that has expired, or that a client has deleted.
            Err(error) if error.code() != "ASK" => Err(error),
            Ok(_) | Err(_) => Ok(None),
        }
    }

    /// Returns the Unix time at which a key expires on this node.
    fn expiry_ms(&mut self, key: &[u8]) -> Option<u64> {
        // Redis 6 has no PEXPIRETIME. If the key is gone or the user may not ask, the copy gets no expiry.
        let left_ms = self.ask("PTTL", key).ok().and_then(|reply| u64::try_from(reply.integer()?).ok());
        left_ms.map(|left_ms| clock::unix_ms() + left_ms)
    }

    /// Runs a command on a key, even if this node only imports its slot.
    fn ask(&mut self, command: &str, key: &[u8]) -> Result<Reply, ToolError> {
        self.client.run(&["ASKING"])?;
        self.client.run(&[command.as_bytes(), key])
    }

    fn migrate(&mut self, db: &str, key: &[u8], to: &Self, replaces: bool) -> Result<(), ToolError> {
        // `tls-cluster` decides the protocol of MIGRATE. This tool may use the other one.
        let for_peers = to.view.two_addresses.as_ref().map(|both| &both.for_migrate);
        let (host, own_port) = split_address(for_peers.unwrap_or(&to.view.address));
        let port = self.migrates_with_tls.filter(|_| for_peers.is_none()).and_then(|tls| to.ports[usize::from(tls)]);
        let port = port.map_or(own_port.to_owned(), |port| port.to_string());
        let mut words = vec!["MIGRATE", host, &port, "", db, MIGRATE_TIMEOUT_MS];
        words.extend(replaces.then_some("REPLACE"));
        if let Some(password) = self.credentials.password() {
            words.extend(["AUTH2", self.credentials.user.as_deref().unwrap_or("default"), password]);
        }
        let command: Vec<&[u8]> = words.into_iter().map(str::as_bytes).chain([&b"KEYS"[..], key]).collect();
        self.client.run(&command).map(drop)
    }
}
