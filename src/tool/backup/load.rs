//! Restores a backup into a running server or cluster. The primaries get normal commands, so the keys also reach their
//! logs and replicas. All checks come before the first write.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use super::source::Source;
use crate::base::clock;
use crate::base::key_slot::{SLOT_COUNT, SlotId};
use crate::base::slot_set::SlotSet;
use crate::engine::rdb_convert::from_rdb_value;
use crate::execution::rebuild_commands::emit_rebuild_commands;
use crate::execution::registry;
use crate::execution::spec::WRITE;
use crate::rdb::{SavedKey, libraries};
use crate::resp::write_command;
use crate::tool::ToolStatus;
use crate::tool::cluster::Credentials;
use crate::tool::cluster::client::Client;
use crate::tool::cluster::view;
use crate::tool::progress::progress_bar;

/// Commands for one primary are collected up to this size before they are sent.
const BATCH_BYTES: usize = 128 << 10;
/// FLUSHALL of a large data set takes long.
const REPLY_TIMEOUT: Duration = Duration::from_secs(600);

/// What happens to the keys and functions that the target has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OldData {
    Refuse,
    Replace,
}

struct Primary {
    address: String,
    client: Client,
    slots: SlotSet,
    /// The value of `evicted_keys` before the restore.
    evicted_before: u64,
    selected_db: Option<u64>,
    batch: Vec<u8>,
    /// Number of the commands in `batch`.
    batch_count: usize,
    /// Number of the commands whose replies are not read yet.
    unanswered_count: usize,
}

pub fn run(path: &Path, server: &str, credentials: &Credentials, old_data: OldData) -> Result<ToolStatus, String> {
    let unchanged = |reason| format!("{reason}\nNothing was written.");
    let source = Source::open(path).map_err(unchanged)?;
    let mut primaries = connect(server, credentials, &source, old_data).map_err(unchanged)?;
    check_commands(&mut primaries, &source, old_data).map_err(unchanged)?;
    let mut status = source.print_warnings();
    let expired_count = write(&source, &mut primaries, old_data)
        .map_err(|reason| format!("{reason}\nThe restore is incomplete. To begin again, add --replace."))?;
    for primary in &mut primaries {
        let count = read_evicted(&mut primary.client)?.saturating_sub(primary.evicted_before);
        if count > 0 {
            println!("{} has evicted {count} keys meanwhile, because of maxmemory.", primary.address);
            status = ToolStatus::Incomplete;
        }
    }
    let (key_count, library_count) = (source.key_count - expired_count, source.libraries.len());
    println!("Restored {key_count} keys and {library_count} function libraries. {expired_count} keys had expired.");
    Ok(status)
}

/// Connects to all primaries. Fails unless they can take the backup.
fn connect(
    server: &str,
    credentials: &Credentials,
    source: &Source,
    old_data: OldData,
) -> Result<Vec<Primary>, String> {
    let is_cluster = view::read_if_cluster(&mut Client::connect(server, credentials)?)?.is_some();
    let owners = match is_cluster {
        true => {
            view::read_primaries(server, credentials)?.into_iter().map(|node| (node.slot_set(), node.address)).collect()
        }
        false => vec![(SlotSet::all(), server.to_owned())],
    };
    if let Some(slot) = source.used_slots.iter().find(|slot| owners.iter().all(|(slots, _)| !slots.contains(*slot))) {
        return Err(format!("the slot {} has no owner", slot.number()));
    }
    let connect = |(slots, address): (SlotSet, String)| {
        let mut client = Client::connect_within(&address, credentials, REPLY_TIMEOUT)?;
        if is_cluster && !view::is_cluster_up(&mut client)? {
            return Err(format!("{address}: the cluster is down"));
        }
        check_primary(&mut client, &address, source, old_data)?;
        check_newer_keys(&mut client, &address, &slots, source)?;
        let evicted_before = read_evicted(&mut client)?;
        Ok(Primary {
            address,
            client,
            slots,
            evicted_before,
            selected_db: None,
            batch: Vec::new(),
            batch_count: 0,
            unanswered_count: 0,
        })
    };
    owners.into_iter().map(connect).collect()
}

fn check_primary(client: &mut Client, address: &str, source: &Source, old_data: OldData) -> Result<(), String> {
    let info = client.text(&["INFO"])?;
    if Client::field(&info, "role") != "master" {
        return Err(format!("{address} is a replica. Restore into its primary."));
    }
    let db = source.highest_db;
    client
        .run(&["SELECT", &db.to_string()])
        .map_err(|error| format!("{error}\nThe backup has keys in the database {db}."))?;
    // This writes nothing, because the key does not exist. Only a missing permission counts: the memory may be full now.
    let probe = format!("cairn restore {}", clock::unix_ms());
    if let Err(error) = client.run(&["SET", &probe, "", "XX"])
        && error.contains(": NOPERM ")
    {
        return Err(format!("{error}\nThe user must be allowed to write all keys."));
    }
    if old_data == OldData::Refuse {
        let key_count = view::key_count(&info);
        if key_count > 0 {
            return Err(format!("{address} has {key_count} keys. To remove all data first, add --replace."));
        }
        if !source.libraries.is_empty() && !Client::items(&client.run(&["FUNCTION", "LIST"])?).is_empty() {
            return Err(format!("{address} has functions. To remove all data first, add --replace."));
        }
    }
    Ok(())
}

fn check_newer_keys(client: &mut Client, address: &str, slots: &SlotSet, source: &Source) -> Result<(), String> {
    for (feature, keys) in &source.newer_keys {
        let Some((_, key)) = keys.iter().find(|(slot, _)| slots.contains(**slot)) else { continue };
        let refuse =
            |who: &str| Err(format!("{who} cannot hold the key \"{}\". See docs/moving-in.md.", key.escape_ascii()));
        let is_unknown = |command| client.run(&[command]).is_err_and(|error| error.contains("unknown command"));
        if feature.command().is_some_and(is_unknown) {
            return refuse(address);
        }
        if Client::field(&client.text(&["INFO", "replication"])?, "replicas_lack").contains(feature.name()) {
            return refuse(&format!("a replica of {address}"));
        }
    }
    Ok(())
}

/// Fails if a primary has renamed or disabled a command that the restore needs.
fn check_commands(primaries: &mut [Primary], source: &Source, old_data: OldData) -> Result<(), String> {
    let writes = registry::all().iter().filter(|command| command.has(WRITE));
    let names = writes.filter_map(|command| command.full_name.split('|').next());
    let request: Vec<&str> = ["COMMAND", "INFO"].into_iter().chain(names).collect();
    let mut missing: BTreeMap<Vec<u8>, Vec<usize>> = BTreeMap::new();
    for (at, primary) in primaries.iter_mut().enumerate() {
        // A user can be allowed to write, but not to run COMMAND.
        let Ok(reply) = primary.client.run(&request) else { continue };
        for (name, _) in request[2..].iter().zip(Client::items(&reply)).filter(|(_, row)| Client::items(row).is_empty())
        {
            missing.entry(name.to_ascii_uppercase().into_bytes()).or_default().push(at);
        }
    }
    let lacking = |name: &[u8]| missing.get(name).into_iter().flatten().map(|at| &primaries[*at]);
    if let Some(Primary { address, .. }) = lacking(b"FLUSHALL").next().filter(|_| old_data == OldData::Replace) {
        return Err(format!(
            "{address} has no FLUSHALL. Remove all keys and functions, and restore without --replace."
        ));
    }
    if missing.is_empty() {
        return Ok(());
    }
    source.for_each_key(|_, SavedKey { key, value, expiry_ms, .. }| {
        let (slot, mut result) = (SlotId::of_key(key), Ok(()));
        emit_rebuild_commands(from_rdb_value(key, value, expiry_ms, 0).view(), key, |command| {
            if let Some(Primary { address, .. }) = lacking(command[0]).find(|primary| primary.slots.contains(slot)) {
                result = Err(format!("{address} has no {}. Remove its rename-command.", command[0].escape_ascii()));
            }
        });
        result
    })
}

fn read_evicted(client: &mut Client) -> Result<u64, String> {
    Ok(Client::field(&client.text(&["INFO", "stats"])?, "evicted_keys").parse().unwrap_or(0))
}

/// Returns the number of keys that were left out because they had expired.
fn write(source: &Source, primaries: &mut [Primary], old_data: OldData) -> Result<u64, String> {
    // The functions come first. If a server refuses their code, all keys are still there.
    primaries.iter_mut().try_for_each(|primary| primary.restore_functions(source, old_data))?;
    if old_data == OldData::Replace {
        primaries.iter_mut().try_for_each(Primary::remove_keys)?;
    }
    let mut owners = vec![0; SLOT_COUNT];
    for (at, primary) in primaries.iter().enumerate() {
        primary.slots.iter().for_each(|slot| owners[slot.index()] = at);
    }
    let (progress, mut expired_count, now_ms) = (progress_bar("Restoring", source.key_count), 0, clock::unix_ms());
    source.for_each_key(|db, saved| {
        progress.inc(1);
        if saved.expiry_ms.is_some_and(|expiry_ms| expiry_ms <= now_ms) {
            expired_count += 1;
            return Ok(());
        }
        primaries[owners[SlotId::of_key(saved.key).index()]].add_key(db, saved)
    })?;
    primaries.iter_mut().try_for_each(|primary| primary.send_batch().and_then(|()| primary.read_replies()))?;
    Ok(expired_count)
}

impl Primary {
    fn restore_functions(&mut self, source: &Source, old_data: OldData) -> Result<(), String> {
        let payload = libraries::encode(source.libraries.values().map(Vec::as_slice), true);
        let command: &[&[u8]] = match (source.libraries.is_empty(), old_data) {
            (true, OldData::Refuse) => return Ok(()),
            (true, OldData::Replace) => &[b"FUNCTION", b"FLUSH"],
            (false, _) => &[b"FUNCTION", b"RESTORE", &payload, b"FLUSH"],
        };
        match self.client.run(command) {
            // A server whose memory is full takes no functions.
            Err(error) if old_data == OldData::Replace && error.contains(": OOM ") => {
                self.remove_keys()?;
                self.client.run(command).map(drop)
            }
            result => result.map(drop),
        }
    }

    fn remove_keys(&mut self) -> Result<(), String> {
        self.client.run(&["FLUSHALL", "SYNC"]).map(drop)
    }

    fn add_key(&mut self, db: u64, SavedKey { key, value, expiry_ms, .. }: SavedKey<'_>) -> Result<(), String> {
        if self.selected_db.replace(db) != Some(db) {
            self.add_command(&[b"SELECT", db.to_string().as_bytes()])?;
        }
        let mut result = Ok(());
        emit_rebuild_commands(from_rdb_value(key, value, expiry_ms, 0).view(), key, |command| {
            if result.is_ok() {
                result = self.add_command(command);
            }
        });
        result
    }

    fn add_command(&mut self, command: &[&[u8]]) -> Result<(), String> {
        write_command(&mut self.batch, command);
        self.batch_count += 1;
        if self.batch.len() < BATCH_BYTES { Ok(()) } else { self.send_batch() }
    }

    /// The server runs this batch while the next one is collected.
    fn send_batch(&mut self) -> Result<(), String> {
        self.read_replies()?;
        self.client.send(&self.batch)?;
        self.batch.clear();
        self.unanswered_count = std::mem::take(&mut self.batch_count);
        Ok(())
    }

    fn read_replies(&mut self) -> Result<(), String> {
        (0..std::mem::take(&mut self.unanswered_count)).try_for_each(|_| self.client.read_reply().map(drop))
    }
}
