//! `cairn cluster finish-moves`: completes the moves of slots that a reshard has left open.
//!
//! After a failover, two nodes can have the same key. Clients ask the owner of the slot first, so they use the owner's
//! copy. `redis-cli --cluster fix` chooses a new owner before it compares keys, and so loses this information.

use std::collections::BTreeSet;
use std::time::Duration;

use redis_protocol::resp2::types::{OwnedFrame, Resp2Frame};

use super::client::Client;
use super::view::{self, NodeReport, NodeView};
use super::{Credentials, NodeArguments};
use crate::tool::ToolStatus;

const MIGRATE_TIMEOUT_MS: &str = "60000";
const REPLY_TIMEOUT: Duration = Duration::from_secs(120);
const KEYS_PER_REQUEST: &str = "100";

struct Primary<'c> {
    /// What the node says about itself.
    view: NodeView,
    client: Client,
    credentials: &'c Credentials,
}

pub fn finish(node: &NodeArguments) -> Result<ToolStatus, String> {
    let mut nodes = view::read(&mut Client::to_node(node)?)?;
    // A primary that was replaced need not answer.
    nodes.retain(|node| node.has("master") && (node.slot_count() > 0 || !node.is_silent()));
    let connect = |known: &NodeView| Primary::connect(known, &node.credentials);
    let mut primaries: Vec<Primary<'_>> = nodes.iter().map(connect).collect::<Result<_, _>>()?;
    let marks = primaries.iter().flat_map(|primary| &primary.view.moving);
    let slots: BTreeSet<u16> = marks.filter_map(|mark| mark.split('-').next()?.parse().ok()).collect();
    for slot in slots {
        let owner = finish_slot(&mut primaries, slot).map_err(|reason| format!("slot {slot}: {reason}"))?;
        println!("All keys of the slot {slot} are on {}.", owner.address);
    }
    println!("No slot is moving.");
    Ok(ToolStatus::Intact)
}

/// Brings all keys of a slot to one node, and returns this node.
fn finish_slot(primaries: &mut [Primary<'_>], slot: u16) -> Result<NodeView, String> {
    let owners: Vec<usize> = (0..primaries.len()).filter(|at| primaries[*at].view.owns(slot)).collect();
    let [source] = owners[..] else {
        return Err(format!("it has {} owners. If that stays so, use redis-cli --cluster fix", owners.len()));
    };
    let target = match primaries[source].peer(slot, "->-") {
        None => source,
        Some(id) => primaries.iter().position(|primary| primary.view.id == id).ok_or(format!(
            "its target {id} is not a working primary. Start it again, because it may have some of the keys"
        ))?,
    };
    let (source_id, owner) = (primaries[source].view.id.clone(), primaries[target].view.clone());
    if source != target {
        primaries[target].set_slot(slot, &["IMPORTING", &source_id])?;
        primaries[source].move_keys(slot, &owner, true)?;
        primaries[target].set_slot(slot, &["NODE", &owner.id])?;
        // After its last slot, the source may already be a replica.
        let told = primaries[source].set_slot(slot, &["NODE", &owner.id]);
        told.or_else(|error| if error.contains("only with masters") { Ok(()) } else { Err(error) })?;
    }
    for other in primaries.iter_mut().filter(|other| other.view.id != owner.id && other.view.id != source_id) {
        if other.peer(slot, "-<-").or(other.peer(slot, "->-")).is_some() {
            other.move_keys(slot, &owner, false)?;
            other.set_slot(slot, &["STABLE"])?;
        }
    }
    primaries[target].set_slot(slot, &["STABLE"])?;
    Ok(owner)
}

impl<'c> Primary<'c> {
    fn connect(node: &NodeView, credentials: &'c Credentials) -> Result<Primary<'c>, String> {
        let mut client = Client::connect_within(&node.address, credentials, REPLY_TIMEOUT)?;
        let view = NodeReport::read(&mut client)?.myself().filter(|own| own.id == node.id).cloned();
        Ok(Primary { view: view.ok_or(format!("{} has another id now", node.address))?, client, credentials })
    }

    /// Returns the id of the node to which (`->-`) or from which (`-<-`) the slot moves.
    fn peer(&self, slot: u16, arrow: &str) -> Option<&str> {
        self.view.moving.iter().find_map(|mark| mark.strip_prefix(&format!("{slot}{arrow}")))
    }

    fn set_slot(&mut self, slot: u16, change: &[&str]) -> Result<(), String> {
        self.client.run(&[&["CLUSTER", "SETSLOT", &slot.to_string()], change].concat()).map(drop)
    }

    /// Moves the keys of a slot in all databases. If both nodes have a key, the value of the owner stays.
    fn move_keys(&mut self, slot: u16, to: &NodeView, is_owner: bool) -> Result<(), String> {
        let info = self.client.text(&["INFO", "keyspace"])?;
        for db in info.lines().filter_map(|line| line.strip_prefix("db")?.split(':').next()) {
            self.client.run(&["SELECT", db])?;
            while let OwnedFrame::Array(keys) =
                self.client.run(&["CLUSTER", "GETKEYSINSLOT", &slot.to_string(), KEYS_PER_REQUEST])?
                && !keys.is_empty()
            {
                keys.iter()
                    .filter_map(OwnedFrame::as_bytes)
                    .try_for_each(|key| self.move_key(db, key, to, is_owner))?;
            }
        }
        Ok(())
    }

    fn move_key(&mut self, db: &str, key: &[u8], to: &NodeView, is_owner: bool) -> Result<(), String> {
        match self.migrate(db, key, to, false) {
            Err(error) if error.contains("BUSYKEY") => {}
            moved => return moved,
        }
        let owner = if is_owner { &self.view } else { to };
        println!("Two nodes have the key \"{}\". The value from {} stays.", key.escape_ascii(), owner.address);
        if is_owner {
            return self.migrate(db, key, to, true);
        }
        self.client.run(&["ASKING"])?;
        self.client.run(&[&b"DEL"[..], key]).map(drop)
    }

    fn migrate(&mut self, db: &str, key: &[u8], to: &NodeView, replaces: bool) -> Result<(), String> {
        let (host, port) = to.address.rsplit_once(':').unwrap_or_default();
        let mut words = vec!["MIGRATE", host, port, "", db, MIGRATE_TIMEOUT_MS];
        words.extend(replaces.then_some("REPLACE"));
        if let Some(password) = &self.credentials.password {
            words.extend(["AUTH2", self.credentials.user.as_deref().unwrap_or("default"), password]);
        }
        let command: Vec<&[u8]> = words.into_iter().map(str::as_bytes).chain([&b"KEYS"[..], key]).collect();
        self.client.run(&command).map(drop)
    }
}
