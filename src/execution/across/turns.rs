//! Lets a request wait for the transactions that hold its slots. It gets a ticket, so later transactions wait for it.

use std::sync::Arc;

use crate::base::key_slot::SlotId;
use crate::cluster::Topology;
use crate::cluster::transactions::holds::{Claim, HeldSlots};
use crate::engine::clients::session::BlockedOn;
use crate::engine::cluster::holds::Ticket;
use crate::engine::command_keyspace::LockedSlots;
use crate::engine::{Engine, Worker};
use crate::execution::delays::may_write;
use crate::execution::spec::{READONLY, RUNS_QUEUE, RUNS_SCRIPT, USES_HOLD, WRITE};
use crate::execution::{CommandResult, Cx, queue};
use crate::resp::ReplyError;

/// A ticket ends if its request does not come back for it in this time.
const LEASE_MS: u64 = 500;
/// A backup can delay transactions for this time.
const PAUSE_MS_MAX: u64 = 2000;

/// Returns true if a request with locked slots must wait for its ticket.
#[cold]
pub(in crate::execution) fn must_wait(cx: &mut Cx<'_>, args: &[&[u8]], may_use_any_slot: bool) -> bool {
    let (command, session, touched) = (cx.command, &*cx.session, cx.keyspace.slots.touched_slots());
    let uses_keys = command.has(WRITE | READONLY | RUNS_SCRIPT | RUNS_QUEUE) && !command.has(USES_HOLD);
    if !uses_keys || session.must_obey() || session.cannot_be_delayed() || !may_use_any_slot && touched.is_empty() {
        return false;
    }
    let writes = may_write(cx.worker, command, args)
        || command.has(RUNS_QUEUE)
            && queue::requests(session).any(|(command, args)| may_write(cx.worker, command, &args));
    let slots = if may_use_any_slot { HeldSlots::All } else { HeldSlots::of(touched) };
    must_wait_for(cx, Claim { transaction: None, slots, writes })
}

/// Like [`must_wait`], for a command that changes the owner of a slot. It must then return without a change.
pub fn must_wait_for_slot(cx: &mut Cx<'_>, slot: SlotId) -> bool {
    let claim = Claim { transaction: None, slots: HeldSlots::of([slot]), writes: false };
    !cx.denies_blocking() && must_wait_for(cx, claim)
}

fn must_wait_for(cx: &mut Cx<'_>, claim: Claim) -> bool {
    let (engine, client) = (&cx.worker.engine, &cx.session.handle);
    take_turn(engine, &mut cx.session.turn, claim, |claim| {
        engine.statistics.totals.cross_shard_waits.add(1);
        Ticket::new(engine, claim, LEASE_MS, Some(client))
    })
}

/// REPLCONF pause-transactions yes | no: for a backup. While the pause lasts, no transaction across shards writes here.
/// Replies with null if the cluster has no such transactions.
pub fn pause_transactions(cx: &mut Cx<'_>, begins: bool) -> CommandResult {
    let (engine, earlier) = (&cx.worker.engine, cx.session.hold.take());
    let has_transactions = |topology: Arc<Topology>| topology.nodes().iter().any(|node| node.has_standalone_port);
    if !begins && !earlier.is_some_and(|hold| hold.begin_use()) {
        return Err(ReplyError::new("TRYAGAIN The pause of the transactions has ended too early"));
    } else if !begins {
        cx.reply.ok();
    } else if !engine.cluster.topology().is_some_and(has_transactions) || cx.denies_blocking() {
        cx.reply.null();
    } else {
        let claim = Claim { transaction: None, slots: HeldSlots::All, writes: false };
        cx.session.hold = Some(Box::new(Ticket::new(engine, claim, PAUSE_MS_MAX, Some(&cx.session.handle)).0));
        cx.session.blocked_on = Some(BlockedOn::Hold);
    }
    Ok(())
}

/// Like [`must_wait`], for blocked clients that a worker is about to serve.
pub(in crate::execution) fn must_serve_later(worker: &Worker, slots: &LockedSlots<'_>) -> bool {
    let claim = || Claim { transaction: None, slots: HeldSlots::of(slots.touched_slots()), writes: true };
    let new_ticket = |claim| Ticket::new(&worker.engine, claim, LEASE_MS, None);
    let (engine, mut unserved_keys) = (&worker.engine, worker.unserved_keys.borrow_mut());
    if !engine.cluster.holds.has_transactions() {
        return false;
    }
    let at = unserved_keys.turns.iter().position(|turn| turn.claim.covers(&claim()));
    let mut turn = at.map(|at| Box::new(unserved_keys.turns.swap_remove(at)));
    // A ticket stays until all keys are served, because a client with several slots needs several steps.
    let must_wait = take_turn(engine, &mut turn, claim(), new_ticket);
    unserved_keys.turns.extend(turn.map(|turn| *turn));
    must_wait
}

fn take_turn(
    engine: &Engine,
    turn: &mut Option<Box<Ticket>>,
    claim: Claim,
    new_ticket: impl FnOnce(Claim) -> (Ticket, bool),
) -> bool {
    if let Some(ticket) = turn.take().filter(|ticket| ticket.claim.covers(&claim)) {
        if ticket.is_waiting() {
            *turn = Some(ticket);
            return true;
        } else if ticket.begin_use() {
            // The request has locked its slots, so the next transaction reads only after it.
            ticket.end_use();
            *turn = Some(ticket);
            return false;
        }
    }
    if !engine.cluster.holds.is_busy(&claim) {
        return false;
    }
    let (ticket, is_granted) = new_ticket(claim);
    *turn = Some(Box::new(ticket));
    !is_granted
}
