//! `cairn cluster finish-moves`: completes the moves of slots that MIGRATE has left open. Other commands use this file
//! to move slots key by key.
//!
//! After a failover, two nodes can have different copies of a key, and either can be newer. Clients use the copy on the
//! owner of the slot, so this copy stays. The other copy is first saved to a file.

use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::time::Duration;

use redis_protocol::resp2::types::{OwnedFrame, Resp2Frame};

use super::client::{Client, split_address};
use super::members::wait;
use super::view::{self, NodeView};
use super::{Credentials, NodeArguments};
use crate::base::directory;
use crate::base::key_slot::SlotId;
use crate::base::slot_set::SlotSet;
use crate::resp::write_command;
use crate::tool::ToolStatus;

const MIGRATE_TIMEOUT_MS: &str = "60000";
const REPLY_TIMEOUT: Duration = Duration::from_secs(120);
const KEYS_PER_REQUEST: &str = "100";
/// In the working directory. Has a SELECT and a RESTORE for each discarded copy.
const COPIES_FILE: &str = "discarded-copies.aof";

struct Primary<'c> {
    /// What the node says about itself.
    view: NodeView,
    /// What the node says about all nodes.
    known: Vec<NodeView>,
    client: Client,
    credentials: &'c Credentials,
}

pub fn finish(node: &NodeArguments) -> Result<ToolStatus, String> {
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
    println!("No slot is moving.");
    Ok(ToolStatus::Intact)
}

fn find_owner(primaries: &[Primary<'_>], slot: u16) -> Result<usize, String> {
    let owners: Vec<usize> = (0..primaries.len()).filter(|at| primaries[*at].view.owns(slot)).collect();
    let [owner] = owners[..] else {
        return Err(format!(
            "the slot {slot} has {} owners. If that stays so, use redis-cli --cluster fix",
            owners.len()
        ));
    };
    Ok(owner)
}

/// Tells the primaries with an outdated view who owns the slot. While Redis imports a slot, it ignores a failover
/// of the source.
fn announce_owner(primaries: &mut [Primary<'_>], slot: u16) -> Result<(), String> {
    let id = primaries[find_owner(primaries, slot)?].view.id.clone();
    let is_outdated = |primary: &&mut Primary<'_>| !primary.known.iter().any(|node| node.id == id && node.owns(slot));
    primaries.iter_mut().filter(is_outdated).try_for_each(|primary| primary.set_slot(slot, &["NODE", &id]))
}

/// Returns the primary to which `source` moves the slot, or `source` if there is none.
fn find_target(primaries: &[Primary<'_>], source: usize, slot: u16) -> Result<usize, String> {
    let Some(id) = primaries[source].peer(slot, "->-") else { return Ok(source) };
    // After a failover of the target, Redis still names the old target.
    let successor = primaries[source].known.iter().find(|node| node.id == id).and_then(|node| node.primary.as_deref());
    let target = primaries.iter().position(|primary| primary.view.id == successor.unwrap_or(id));
    target.ok_or(format!("its target {id} does not answer. Start it again, because it may have some of the keys"))
}

/// Brings all keys of a slot to one primary, and returns its index.
fn finish_slot(primaries: &mut [Primary<'_>], slot: u16) -> Result<usize, String> {
    let old_owner = find_owner(primaries, slot)?;
    let new_owner = find_target(primaries, old_owner, slot)?;
    if let Ok([source, target]) = primaries.get_disjoint_mut([old_owner, new_owner]) {
        move_slot(source, target, slot)?;
    }
    for at in (0..primaries.len()).filter(|at| *at != old_owner) {
        if let Ok([other, owner]) = primaries.get_disjoint_mut([at, new_owner])
            && other.peer(slot, "-<-").or(other.peer(slot, "->-")).is_some()
        {
            other.move_keys(slot, owner)?;
            other.set_slot(slot, &["STABLE"])?;
        }
    }
    primaries[new_owner].set_slot(slot, &["STABLE"])?;
    Ok(new_owner)
}

fn move_slot<'c>(source: &mut Primary<'c>, target: &mut Primary<'c>, slot: u16) -> Result<(), String> {
    let target_id = target.view.id.clone();
    target.set_slot(slot, &["IMPORTING", &source.view.id])?;
    source.set_slot(slot, &["MIGRATING", &target_id])?;
    source.move_keys(slot, target)?;
    target.set_slot(slot, &["NODE", &target_id])?;
    // If this was the last slot of the source, the source may already be a replica.
    let told = source.set_slot(slot, &["NODE", &target_id]);
    told.or_else(|error| if error.contains("only with masters") { Ok(()) } else { Err(error) })
}

/// Moves slots with MIGRATE, for nodes without atomic moves.
pub struct KeyMover<'c> {
    source: Primary<'c>,
    target: Primary<'c>,
}

impl<'c> KeyMover<'c> {
    pub fn connect(source: &NodeView, target: &NodeView, credentials: &'c Credentials) -> Result<Self, String> {
        Ok(KeyMover { source: Primary::connect(source, credentials)?, target: Primary::connect(target, credentials)? })
    }

    pub fn move_slot(&mut self, slot: u16) -> Result<(), String> {
        self.check_databases(slot)?;
        let failed = |reason| format!("slot {slot}: {reason}\nThe slot may be open. Run: cairn cluster finish-moves");
        move_slot(&mut self.source, &mut self.target, slot).map_err(failed)
    }

    /// Fails if the slot has keys in a database that the target lacks. Such a move could not be completed.
    fn check_databases(&mut self, slot: u16) -> Result<(), String> {
        for db in self.source.databases_with(slot)? {
            let refused =
                |error| format!("{error}\nThe slot {slot} cannot move there: it has keys in the database {db}.");
            self.target.client.run(&["SELECT", &db]).map_err(refused)?;
        }
        Ok(())
    }
}

fn save_copy(db: &str, key: &[u8], payload: &[u8]) -> std::io::Result<()> {
    let mut commands = Vec::new();
    write_command(&mut commands, &["SELECT", db]);
    write_command(&mut commands, &[b"RESTORE", key, b"0", payload, b"REPLACE"]);
    let mut file = OpenOptions::new().append(true).create(true).mode(0o600).open(COPIES_FILE)?;
    file.write_all(&commands)?;
    file.sync_data()?;
    directory::sync_name(COPIES_FILE.as_ref())
}

impl<'c> Primary<'c> {
    fn connect(node: &NodeView, credentials: &'c Credentials) -> Result<Primary<'c>, String> {
        let mut client = Client::connect_within(&node.address, credentials, REPLY_TIMEOUT)?;
        let known = view::read(&mut client)?;
        let view = known.iter().find(|own| own.has("myself") && own.id == node.id).cloned();
        Ok(Primary { view: view.ok_or(format!("{} has another id now", node.address))?, known, client, credentials })
    }

    /// Returns the id of the node to which (`->-`) or from which (`-<-`) the slot moves.
    fn peer(&self, slot: u16, arrow: &str) -> Option<&str> {
        self.view.moving.iter().find_map(|mark| mark.strip_prefix(&format!("{slot}{arrow}")))
    }

    fn set_slot(&mut self, slot: u16, change: &[&str]) -> Result<(), String> {
        self.client.run(&[&["CLUSTER", "SETSLOT", &slot.to_string()], change].concat()).map(drop)
    }

    /// Returns the numbers of the databases in which the slot has keys.
    fn databases_with(&mut self, slot: u16) -> Result<Vec<String>, String> {
        let (info, mut found) = (self.client.text(&["INFO", "keyspace"])?, Vec::new());
        for db in info.lines().filter_map(|line| line.strip_prefix("db")?.split(':').next()) {
            self.client.run(&["SELECT", db])?;
            if self.client.run(&["CLUSTER", "COUNTKEYSINSLOT", &slot.to_string()])? != OwnedFrame::Integer(0) {
                found.push(db.to_owned());
            }
        }
        Ok(found)
    }

    /// Moves the keys of a slot in all databases. If both nodes have a key, the value of the owner stays.
    fn move_keys(&mut self, slot: u16, to: &mut Self) -> Result<(), String> {
        let is_owner = self.view.owns(slot);
        for db in &self.databases_with(slot)? {
            self.client.run(&["SELECT", db])?;
            to.client.run(&["SELECT", db])?;
            let mut previous = Vec::new();
            while let OwnedFrame::Array(keys) =
                self.client.run(&["CLUSTER", "GETKEYSINSLOT", &slot.to_string(), KEYS_PER_REQUEST])?
                && !keys.is_empty()
            {
                if keys == previous {
                    let address = &self.view.address;
                    return Err(format!(
                        "{address} keeps expired keys of slot {slot}. If it has import-mode on, end the import first."
                    ));
                }
                keys.iter()
                    .filter_map(OwnedFrame::as_bytes)
                    .try_for_each(|key| self.move_key(db, key, to, is_owner))?;
                previous = keys;
            }
        }
        Ok(())
    }

    fn move_key(&mut self, db: &str, key: &[u8], to: &mut Self, is_owner: bool) -> Result<(), String> {
        match self.migrate(db, key, &to.view, false) {
            Err(error) if error.contains("BUSYKEY") => {}
            Err(error) if error.contains("Bad data format") || error.contains("DUMP payload version") => {
                let (key, address) = (key.escape_ascii(), &to.view.address);
                return Err(format!(
                    "{error}\n{address} cannot hold the key \"{key}\" of the database {db}. First delete this key, or replace \
                     that node by a server that can hold it."
                ));
            }
            moved => return moved,
        }
        let (owner, other) = if is_owner { (&mut *self, &mut *to) } else { (&mut *to, &mut *self) };
        let (kept, discarded) = (owner.ask("DUMP", key)?, other.ask("DUMP", key)?);
        if let Some(payload) = discarded.as_bytes().filter(|_| kept != discarded) {
            save_copy(db, key, payload).map_err(|error| format!("{COPIES_FILE}: {error}"))?;
            let (key, address) = (key.escape_ascii(), &owner.view.address);
            println!("\"{key}\" has two values. That of {address} stays. The other is saved in {COPIES_FILE}.");
        }
        if is_owner { self.migrate(db, key, &to.view, true) } else { self.ask("DEL", key).map(drop) }
    }

    /// Runs a command on a key, even if this node only imports its slot.
    fn ask(&mut self, command: &str, key: &[u8]) -> Result<OwnedFrame, String> {
        self.client.run(&["ASKING"])?;
        self.client.run(&[command.as_bytes(), key])
    }

    fn migrate(&mut self, db: &str, key: &[u8], to: &NodeView, replaces: bool) -> Result<(), String> {
        let (host, port) = split_address(&to.address);
        let mut words = vec!["MIGRATE", host, port, "", db, MIGRATE_TIMEOUT_MS];
        words.extend(replaces.then_some("REPLACE"));
        if let Some(password) = &self.credentials.password {
            words.extend(["AUTH2", self.credentials.user.as_deref().unwrap_or("default"), password]);
        }
        let command: Vec<&[u8]> = words.into_iter().map(str::as_bytes).chain([&b"KEYS"[..], key]).collect();
        self.client.run(&command).map(drop)
    }
}
