//! Restores a key that is too large for a transaction. The value grows in a *staging key*, and RENAME ends the work.
//!
//! The staging key has the slot of the key, and its name begins with the name of the key. So a user who may write the keys
//! with some prefix may write it, too. It expires soon after the last step, so it does not stay if the tool is killed.
//!
//! If the server evicts the staging key or lets it expire, the next command creates it again, without the earlier parts.
//! So PEXPIRE NX follows each command. It replies 1 only for a key that this command has created.

use super::pipeline::{Retries, run_with_retries};
use super::target::Abilities;
use super::unit::{Unit, first_error};
use crate::base::random;
use crate::resp::Reply;
use crate::store::EntryRef;
use crate::store::Placement;
use crate::tool::cluster::client::Client;
use crate::tool::error::ToolError;

/// Time for which a staging key stays after a step, in milliseconds. It is longer than the retries of a step.
const LIFETIME_MS: &[u8] = b"60000";
const STEP_BYTES: usize = 128 << 10;
/// The replies to a step must fit into `client-output-buffer-limit`.
const STEP_COMMANDS_MAX: usize = 500;

/// What the tool knows about the staging key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Presence {
    Missing,
    Present,
    /// Fields of a hash have expired on their arrival. They may have been its only fields.
    MayBeEmpty,
}

impl Presence {
    /// Takes the replies to a command and to its PEXPIRE NX. Returns `None` if the server has removed the key.
    fn after(self, name: &[u8], reply: &Reply, probe: &Reply) -> Option<Presence> {
        const FIELD_DELETED: Reply = Reply::Integer(2);
        match (name, self, probe.integer() == Some(1)) {
            (b"DEL", ..) => Some(Presence::Missing),
            (b"HPEXPIREAT", ..) if reply.items().contains(&FIELD_DELETED) => Some(Presence::MayBeEmpty),
            (b"HPEXPIREAT", Presence::MayBeEmpty, _) => Some(self),
            (_, Presence::Missing, false) | (_, Presence::Present, true) => None,
            (_, Presence::Missing | Presence::Present | Presence::MayBeEmpty, _) => Some(Presence::Present),
        }
    }
}

/// Returns a random name in the slot of `key`. The added text has no braces, so it does not change the hash tag.
fn staging_name(placement: Placement<'_>, key: &[u8]) -> Vec<u8> {
    let slot = placement.slot(key);
    // A longer name can match a rule that the key does not match.
    let is_free = |separator: &u8| {
        placement.slot_of_prefix(&[key, &[*separator], b"cairn-restore:"].concat()).is_none_or(|only| only == slot)
    };
    let separator = (b':'..=b'z').find(is_free).unwrap_or(b'~');
    let name = |number: u64| [key, &[separator], format!("cairn-restore:{number:x}").as_bytes()].concat();
    (random::below(1 << 62)..).map(name).find(|name| placement.slot(name) == slot).expect("each slot has names")
}

pub(super) struct Staging<'a> {
    client: &'a mut Client,
    abilities: &'a Abilities,
    key: &'a [u8],
    name: Vec<u8>,
    presence: Presence,
    /// The commands of the next step, and their names. PEXPIRE NX follows each command, and has no name here.
    step: Unit,
    step_names: Vec<Vec<u8>>,
}

impl<'a> Staging<'a> {
    /// Fails with the reply of the server if the user may not rename a staging key. Changes nothing.
    pub fn begin(
        client: &'a mut Client,
        abilities: &'a Abilities,
        (db, placement): (u64, Placement<'_>),
        key: &'a [u8],
    ) -> Result<Staging<'a>, ToolError> {
        let name = staging_name(placement, key);
        run_with_retries(client, &[b"SELECT", db.to_string().as_bytes()])?;
        match run_with_retries(client, &[b"RENAME", &name, key]) {
            Err(error) if error.reply() != "ERR no such key" => Err(error),
            _ => {
                let (presence, step, step_names) = (Presence::Missing, Unit::default(), Vec::new());
                Ok(Staging { client, abilities, key, name, presence, step, step_names })
            }
        }
    }

    /// Gives the key the value of `entry`, which must have no expiry. After an error, the key is unchanged.
    pub fn write(mut self, entry: EntryRef<'_>, expiry_ms: Option<u64>) -> Result<(), ToolError> {
        let retries = Retries::begin();
        loop {
            let Err(error) = self.attempt(entry, expiry_ms) else { return Ok(()) };
            // A transaction has been repeated already. Without one, a part of a step may have run.
            if self.abilities.has_transactions() || !retries.wait_after(error.reply()) {
                if !error.reply().is_empty() {
                    // If this fails too, the staging key expires.
                    let _ = self.client.run(&[b"UNLINK", &self.name[..]]);
                }
                return Err(error);
            }
        }
    }

    fn attempt(&mut self, entry: EntryRef<'_>, expiry_ms: Option<u64>) -> Result<(), ToolError> {
        let (abilities, name) = (self.abilities, self.name.clone());
        self.presence = Presence::Missing;
        abilities.for_each_command(entry, &name, |command| {
            self.step.add(command);
            self.step.add(&[b"PEXPIRE", &name, LIFETIME_MS, b"NX"]);
            self.step_names.push(command[0].to_vec());
            let is_full = self.step.bytes.len() >= STEP_BYTES || self.step.count >= STEP_COMMANDS_MAX;
            if is_full { self.run_step() } else { Ok(()) }
        })?;
        self.run_step()?;
        self.rename(expiry_ms)
    }

    fn run_step(&mut self) -> Result<(), ToolError> {
        let (mut step, names) = (std::mem::take(&mut self.step), std::mem::take(&mut self.step_names));
        step.add(&[b"PEXPIRE", &self.name, LIFETIME_MS, b"XX"]);
        let replies = self.exchange(step)?;
        for (name, pair) in names.iter().zip(replies.chunks_exact(2)) {
            if let Some(error) = first_error(pair) {
                return Err(self.client.refusal(error.into()));
            }
            self.presence = self.presence.after(name, &pair[0], &pair[1]).ok_or_else(|| self.loss())?;
        }
        Ok(())
    }

    fn rename(&mut self, expiry_ms: Option<u64>) -> Result<(), ToolError> {
        let mut step = Unit::default();
        match expiry_ms {
            Some(expiry_ms) => step.add(&[b"PEXPIREAT", &self.name, expiry_ms.to_string().as_bytes()]),
            None => step.add(&[b"PERSIST", &self.name]),
        }
        step.add(&[b"RENAME", &self.name, self.key]);
        let replies = self.exchange(step)?;
        let has_expired =
            self.presence == Presence::MayBeEmpty || expiry_ms.is_some() && replies.first() == Some(&Reply::Integer(1));
        match first_error(&replies) {
            Some("ERR no such key") if !has_expired => Err(self.loss()),
            Some("ERR no such key") | None => Ok(()),
            Some(error) => Err(self.client.refusal(error.into())),
        }
    }

    /// Runs the commands, in a transaction if the user may. Returns their replies, which can be errors.
    fn exchange(&mut self, step: Unit) -> Result<Vec<Reply>, ToolError> {
        if !self.abilities.has_transactions() {
            self.client.send(&step.bytes, step.count)?;
            return self.client.read_replies();
        }
        let step = step.into_transaction();
        let replies = Retries::run(self.client, &step.bytes, step.count)?;
        Ok(replies.last().map(Reply::items).unwrap_or_default().to_vec())
    }

    /// Returns the error for a staging key that the server has removed.
    fn loss(&self) -> ToolError {
        let key = self.key.escape_ascii();
        self.client.refusal(format!("The unfinished copy of \"{key}\" was evicted or removed. Check maxmemory."))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::key_slot::SlotId;

    #[test]
    fn a_staging_key_has_the_slot_and_the_prefix_of_its_key() {
        for key in ["", "a", "{a}b", "a{", "a{}b", "a}", "{}{a}", "}{"].map(str::as_bytes) {
            let name = staging_name(Placement::ByName, key);
            assert!(name.starts_with(key) && name != key && SlotId::of_key(&name) == SlotId::of_key(key));
        }
    }

    #[test]
    fn only_the_first_write_may_create_the_key() {
        let follow = |replies: &[(&str, i64, i64)]| {
            replies.iter().try_fold(Presence::Missing, |presence, (name, reply, probe)| {
                let reply = Reply::Array(vec![Reply::Integer(*reply)]);
                presence.after(name.as_bytes(), &reply, &Reply::Integer(*probe))
            })
        };
        assert_eq!(follow(&[("DEL", 0, 0), ("HSET", 1, 1), ("HSET", 1, 0)]), Some(Presence::Present));
        assert_eq!(follow(&[("HSET", 1, 0)]), None);
        assert_eq!(follow(&[("HSET", 1, 1), ("HPEXPIREAT", 1, 0), ("HSET", 1, 1)]), None);
        assert_eq!(follow(&[("HSET", 1, 1), ("HPEXPIREAT", 2, 0), ("HSET", 1, 1)]), Some(Presence::Present));
    }
}
