//! Moves slots between primaries, in batches. Each batch moves as one piece. If a node has no safe atomic moves, the slots move
//! key by key instead. An interrupt ends the work after the running batch, or after the running slot.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use clap::Args;
use indicatif::ProgressBar;

use super::client::Client;
use super::evictions::Evictions;
use super::interrupt::Interrupt;
use super::moves::stray_keys::StrayKeys;
use super::view::{NodeReport, NodeView, product};
use super::{Credentials, moves, rebalance, rules};
use crate::base::clock;
use crate::base::key_slot::SlotId;
use crate::base::slot_set::SlotSet;
use crate::cluster::moves::protocol::migrate_words;
use crate::tool::ToolStatus;
use crate::tool::error::ToolError;
use crate::tool::plural::counted;
use crate::tool::progress::progress_bar;
use crate::types::peer::Product;

/// A failure undoes at most this many slots. Until they have moved, both nodes have their keys.
const BATCH_SLOTS_MAX: usize = 1024;
/// A cache cannot evict the keys of a running batch. So a batch fills at most a quarter of it.
const BATCHES_PER_CACHE: u64 = 4;
/// A move can wait for the full sync of a replica.
const TIMEOUT_SECONDS: u32 = 600;
/// A healthy move can stay in one state for this time, for example in its handover.
const TIMEOUT_SECONDS_MIN: u32 = 10;
const POLL: Duration = Duration::from_millis(5);

#[derive(Args)]
pub struct Pace {
    /// Only print the plan
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Move at most this many slots a second
    #[arg(long, value_name = "SLOTS", value_parser = clap::value_parser!(u16).range(1..))]
    pub(super) max_rate: Option<u16>,
    /// Cancel an atomic move after this time without progress
    #[arg(long, value_name = "SECONDS", default_value_t = TIMEOUT_SECONDS)]
    pub(super) timeout: u32,
    /// Give a group its second shard even if programs need a rule of keep-together
    #[arg(long)]
    pub(super) force: bool,
}

impl Default for Pace {
    fn default() -> Pace {
        Pace { dry_run: false, max_rate: None, timeout: TIMEOUT_SECONDS, force: false }
    }
}

pub struct Transfer<'v> {
    pub source: &'v NodeView,
    pub target: &'v NodeView,
    pub slots: SlotSet,
}

/// Prints the transfers, and does them one after the other. Prints the evictions of the targets. These do not change
/// the status, because a full cache evicts keys all the time.
pub fn run(transfers: &[Transfer<'_>], credentials: &Credentials, pace: &Pace) -> Result<ToolStatus, ToolError> {
    for Transfer { source, target, slots } in transfers {
        println!("Move {} from {} to {}", counted(slots.len(), "slot", "slots"), source.address, target.address);
    }
    let total: usize = transfers.iter().map(|transfer| transfer.slots.len()).sum();
    if total == 0 || pace.dry_run {
        println!("No slot was moved.");
        return Ok(ToolStatus::Intact);
    }
    let mut first_source = Client::connect(&transfers[0].source.address, credentials)?;
    if !pace.force {
        rules::check_growth(&NodeReport::read(&mut first_source)?)?;
    }
    let mut targets = BTreeMap::new();
    for Transfer { target, .. } in transfers {
        if let Entry::Vacant(place) = targets.entry(&target.id) {
            let mut client = Client::connect(&target.address, credentials)?;
            if target.slot_count() == 0 {
                rules::copy(&mut first_source, &mut client)?;
            }
            place.insert((Evictions::read(&mut client)?, client));
        }
    }
    let interrupt = Interrupt::catch().map_err(|error| error.to_string())?;
    let progress = progress_bar("Moving", total as u64);
    let mut run = Run { credentials, pace, interrupt, progress, began_ms: clock::steady_ms(), moved: 0 };
    let outcome = transfers.iter().try_for_each(|transfer| run.transfer(transfer));
    let moved = run.moved;
    let advice = if run.interrupt.check().is_err() { "Run" } else { "Remove the cause, and run" };
    drop(run);
    for (evictions, client) in targets.values_mut() {
        if let Err(error) = evictions.print_new(client) {
            println!("{error}\nIt is not known whether this node has evicted keys.");
        }
    }
    outcome.map_err(|reason| {
        reason.with_note(format!("{moved} of {total} slots have moved. {advice} the command again for the rest."))
    })?;
    println!("{} moved.", counted(total, "slot has", "slots have"));
    Ok(ToolStatus::Intact)
}

/// Moves all slots of `transfer` in one atomic move. Returns the number of keys that the target has evicted meanwhile.
/// Prints nothing, and catches no signals.
pub fn run_quietly(transfer: &Transfer<'_>, credentials: &Credentials) -> Result<u64, ToolError> {
    let [from, to] = [transfer.source, transfer.target].map(|node| Client::connect(&node.address, credentials));
    let (mut from, mut to) = (from?, to?);
    // A move with MIGRATE can save discarded keys to a file, and this function could not tell the user.
    if !can_move_atomically(&mut from, &mut to)? {
        return Err("These nodes must move slots key by key. Use: cairn cluster rebalance".into());
    }
    if StrayKeys::read(&mut to)?.count > 0 {
        return Err(
            format!("{} has keys of other shards. Use: cairn cluster rebalance", transfer.target.address).into()
        );
    }
    rules::check_growth(&NodeReport::read(&mut from)?)?;
    require_working_replicas(&mut to, transfer.target)?;
    let evictions = Evictions::read(&mut to)?;
    let outcome = move_atomically(&mut from, transfer.target, &transfer.slots, &Interrupt::default(), TIMEOUT_SECONDS);
    match (outcome, evictions.count_new(&mut to)) {
        (Ok(()), count) => count,
        (Err(error), Ok(count @ 1..)) => {
            Err(error.with_note(format!("{} has evicted {}.", to.address(), counted(count, "key", "keys"))))
        }
        (Err(error), _) => Err(error),
    }
}

struct Run<'a> {
    credentials: &'a Credentials,
    pace: &'a Pace,
    interrupt: Interrupt,
    progress: ProgressBar,
    began_ms: u64,
    moved: usize,
}

impl Run<'_> {
    fn transfer(&mut self, Transfer { source, target, slots }: &Transfer<'_>) -> Result<(), ToolError> {
        let [from, to] = [source, target].map(|node| Client::connect(&node.address, self.credentials));
        let (mut from, mut to, slots) = (from?, to?, slots.iter().collect::<Vec<SlotId>>());
        if !can_move_atomically(&mut from, &mut to)? {
            require_working_replicas(&mut to, target)?;
            let mut mover = moves::KeyMover::connect(source, target, self.credentials)?;
            return slots.iter().try_for_each(|slot| self.run_batch(1, |_| mover.move_slot(slot.number())));
        }
        moves::discard_stray_keys(target, self.credentials)?;
        let batch_slots = self.pace.max_rate.map_or(BATCH_SLOTS_MAX, |rate| BATCH_SLOTS_MAX.min(usize::from(rate)));
        for batch in self.batches(source, &mut to, &slots, batch_slots)? {
            require_working_replicas(&mut to, target)?;
            let (slots, timeout) = (batch.iter().copied().collect(), self.pace.timeout);
            self.run_batch(batch.len(), |interrupt| move_atomically(&mut from, target, &slots, interrupt, timeout))?;
        }
        Ok(())
    }

    /// Divides `slots` into batches of at most `slots_max` slots. Fails if the target is a cache that would evict all its
    /// keys for one slot, and still could not take it.
    fn batches(
        &self,
        source: &NodeView,
        target: &mut Client,
        slots: &[SlotId],
        slots_max: usize,
    ) -> Result<Vec<Vec<SlotId>>, ToolError> {
        let Some(cache_bytes) = read_cache_bytes(target)? else {
            return Ok(slots.chunks(slots_max).map(<[SlotId]>::to_vec).collect());
        };
        // If the user may not read the sizes, only the number of slots limits a batch.
        let sizes =
            rebalance::read_slot_sizes(source, self.credentials, &slots.iter().copied().collect()).unwrap_or_default();
        let (mut batches, mut batch_bytes) = (Vec::<Vec<SlotId>>::new(), 0);
        for &slot in slots {
            let bytes = sizes.get(&slot.number()).copied().unwrap_or(0);
            // The target may store the keys in less memory, and allows a small excess.
            if bytes.saturating_sub(cache_bytes) > cache_bytes / 4 {
                let (slot, address) = (slot.number(), target.address());
                return Err(format!(
                    "slot {slot} has about {bytes} bytes, but {address} has a maxmemory of {cache_bytes}"
                )
                .into());
            }
            batch_bytes += bytes;
            let fits = bytes == 0 || batch_bytes <= cache_bytes / BATCHES_PER_CACHE;
            match batches.last_mut() {
                Some(batch) if fits && batch.len() < slots_max => batch.push(slot),
                _ => {
                    batches.push(vec![slot]);
                    batch_bytes = bytes;
                }
            }
        }
        Ok(batches)
    }

    /// Waits until the rate allows more slots, and calls `work`, which moves `count` of them.
    fn run_batch(
        &mut self,
        count: usize,
        work: impl FnOnce(&Interrupt) -> Result<(), ToolError>,
    ) -> Result<(), ToolError> {
        let due_ms = self.pace.max_rate.map_or(0, |rate| self.began_ms + self.moved as u64 * 1000 / u64::from(rate));
        self.interrupt.check()?;
        while clock::steady_ms() < due_ms {
            std::thread::sleep(POLL);
            self.interrupt.check()?;
        }
        work(&self.interrupt)?;
        self.moved += count;
        self.progress.set_position(self.moved as u64);
        Ok(())
    }
}

/// Returns the `maxmemory` of a node if it evicts keys at this limit.
fn read_cache_bytes(client: &mut Client) -> Result<Option<u64>, ToolError> {
    let info = client.text(&["INFO", "memory"])?;
    let evicts = Client::field(&info, "maxmemory_policy") != "noeviction";
    Ok(Client::field(&info, "maxmemory").parse::<u64>().ok().filter(|bytes| evicts && *bytes > 0))
}

/// A replica that misses a move would lose its keys if it took over. Cairn refuses such an atomic move itself, but
/// Valkey and moves with MIGRATE do not.
fn require_working_replicas(client: &mut Client, target: &NodeView) -> Result<(), ToolError> {
    let report = NodeReport::read(client)?;
    let replicas = || report.view.iter().filter(|node| node.primary.as_ref() == Some(&target.id));
    if let Some(refusal) = report.refusal().filter(|_| report.info.matches("state=online").count() < replicas().count())
    {
        return Err(format!("a replica of the target {} is refused. {refusal}", target.address).into());
    }
    replicas().find(|replica| replica.is_silent()).map_or(Ok(()), |NodeView { id, address, .. }| {
        Err(format!(
            "the replica {address} of the target does not answer. Start it, or run: cairn cluster remove {id} {}",
            target.address
        )
        .into())
    })
}

fn can_move_atomically(source: &mut Client, target: &mut Client) -> Result<bool, ToolError> {
    if !has_atomic_moves(source)? || !has_atomic_moves(target)? {
        return Ok(false);
    }
    // As the source, Valkey 9.1 loses the writes that follow a script in a transaction. As the target, it can send its
    // own writes to the wrong database of its replicas.
    let runs_valkey =
        |client: &mut Client| client.text(&["INFO", "server"]).map(|info| product(&info) == Product::Valkey);
    let may_lose_writes = runs_valkey(source)? || runs_valkey(target)? && has_several_databases(target)?;
    Ok(!may_lose_writes)
}

fn has_several_databases(client: &mut Client) -> Result<bool, ToolError> {
    match client.run(&["SELECT", "1"]) {
        Ok(_) => client.run(&["SELECT", "0"]).map(|_| true),
        // After another error, such as NOPERM, the database may exist.
        Err(error) => Ok(!error.reply().contains("out of range")),
    }
}

fn has_atomic_moves(client: &mut Client) -> Result<bool, ToolError> {
    match client.run(&["CLUSTER", "GETSLOTMIGRATIONS"]) {
        Err(error) if error.reply().to_ascii_lowercase().contains("unknown subcommand") => Ok(false),
        reply => reply.map(|_| true),
    }
}

/// Starts a move on its source, and waits for its end. Cancels it after an interrupt, or after `timeout`
/// seconds without progress.
fn move_atomically(
    source: &mut Client,
    target: &NodeView,
    slots: &SlotSet,
    interrupt: &Interrupt,
    timeout: u32,
) -> Result<(), ToolError> {
    source.run(&migrate_words(slots, &target.id))?;
    let (ranges, mut is_cancelled) = (slots.range_text(), false);
    let timeout = timeout.max(TIMEOUT_SECONDS_MIN);
    let (mut last_state, mut progress_ms) = (String::new(), clock::steady_ms());
    loop {
        if clock::steady_ms() > progress_ms + u64::from(timeout) * 1000 {
            // The source refuses this in a handover, which then ends by itself.
            let _ = source.run(&["CLUSTER", "CANCELSLOTMIGRATIONS"]);
            let address = &target.address;
            return Err(format!(
                "the move to {address} has made no progress for {timeout} seconds. Check its replicas"
            )
            .into());
        }
        let moves = match source.run(&["CLUSTER", "GETSLOTMIGRATIONS"]) {
            // A source that has lost its last slot becomes a replica.
            Err(error) if error.code() == "LOADING" => {
                interrupt.check()?;
                std::thread::sleep(POLL);
                continue;
            }
            moves => moves?,
        };
        // The newest move is first.
        let own = moves.items().iter().find(|one| one.entry_text("slot_ranges") == ranges);
        let own = own.ok_or("the source has forgotten the move")?;
        let state = own.entry_text("state");
        // The source needs any time to send or remove keys. If the target stops meanwhile, the source ends the move.
        if state != last_state || matches!(state.as_str(), "snapshotting" | "cleaning-up") {
            (last_state, progress_ms) = (state, clock::steady_ms());
        }
        match last_state.as_str() {
            "success" => return Ok(()),
            "failed" => {
                let reason = own.entry_text("message");
                return Err(format!("the move to {} has failed: {}", target.address, reason.escape_debug()).into());
            }
            "cancelled" => return interrupt.check().and(Err("the move was cancelled".into())),
            _ => std::thread::sleep(POLL),
        }
        if interrupt.check().is_err() && !std::mem::replace(&mut is_cancelled, true) {
            // An error means that the move has just ended.
            let _ = source.run(&["CLUSTER", "CANCELSLOTMIGRATIONS"]);
        }
    }
}
