//! Decides if a request must wait before it runs. The worker never waits itself: it serves other clients, and the
//! connection submits the request again later.

use std::sync::atomic::Ordering;

use super::dispatch::{BatchRunner, NotRun};
use super::index_waits;
use super::queue;
use super::redirect::Unserved;
use super::refusal::Refusal;
use super::registry::Command;
use super::reply_memory;
use super::request::Request;
use super::required_slots::RequiredSlots;
use super::scripts;
use super::spec::{MAY_REPLICATE, PUBLISHES, REMOVES, RUNS_QUEUE, RUNS_SCRIPT, SCANS_SLOTS, USES_HOLD, WRITE};
use crate::base::clock;
use crate::engine::clients::pause::PauseKind;
use crate::engine::clients::session::SpaceWait;
use crate::engine::locks::lock_timeout;
use crate::engine::memory::cooling::{self, ImageNeed};
use crate::engine::persistence_state::{SPACE_WAIT_MS_MAX, restriction};
use crate::engine::{Session, Worker};

/// Why the next request of a client must wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DelayReason {
    /// CLIENT PAUSE, until this value of `clock::steady_ms` or until CLIENT UNPAUSE.
    Pause { deadline_ms: u64 },
    /// A short wait, for one of these causes:
    /// - The request writes, and the disk is full.
    /// - The request writes, and checkpoints, an index or the defragmentation are behind.
    /// - A slot of the request is handed over.
    Throttle { delay_ms: u64 },
    /// The request could use a key that is migrating to another server. It waits until the migration with this
    /// generation ends.
    Migration { generation: u64 },
    /// A long command holds a slot that the request needs. The client tries again after `retry_ms` milliseconds. `None`
    /// means that other clients have waited longer for the slot. Then the client is woken when its turn comes.
    SlotsBusy { retry_ms: Option<u64> },
    /// A transaction across shards holds a needed slot. The client is woken when `Session::turn` is granted.
    Held,
    /// The request needs cold values. The client is woken when `Session::cold_reads` has them.
    ColdValues,
    /// The request sends messages, and requests of other clients may have arrived before it.
    EarlierInput,
    /// The reply to the request does not fit into the memory now, or the cluster bus has no room for its message.
    OutputFull { delay_ms: u64 },
    /// The request waits for the build of an index, or pauses between two of its steps. In all, this can take minutes.
    LongWork { delay_ms: u64 },
    /// The client has many unsent replies, and there is no memory for more.
    UnreadReplies,
    /// The other clients of the worker must run first. Only used if there are several workers, or during a slot import.
    Yield,
    /// The last command has blocked the client. `Session::blocked_on` contains the condition.
    Blocked,
    /// The request comes from `standalone-port`, and its connection must find the node that runs it.
    Elsewhere,
}

/// Whether a request only reads the data set, or may change it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    Reads,
    MayWrite,
}

/// A long command holds a needed slot. The client tries again a little later.
pub(super) const SLOTS_BUSY: DelayReason = DelayReason::SlotsBusy { retry_ms: Some(lock_timeout::RETRY_DELAY_MS) };
/// The request needs a slot that is handed over to another shard. The client tries again a little later.
pub(super) const HANDOVER: DelayReason = DelayReason::Throttle { delay_ms: 1 };
/// The request comes from `standalone-port`, and this node cannot run it now. Its connection decides what happens next.
pub(super) const NO_PRIMARY: DelayReason = DelayReason::LongWork { delay_ms: 1 };
/// The request waits for disk space. It leaves the queues for slots, so that it delays no reads.
const DISK_FULL: DelayReason = DelayReason::Throttle { delay_ms: 1 };
/// The request waits until a checkpoint has stored changed values, so that they can become cold.
pub const NEEDS_IMAGES: DelayReason = DelayReason::OutputFull { delay_ms: 5 };
/// Time after which a publisher checks again if the cluster bus has room.
const BUS_RETRY_MS: u64 = 2;

impl BatchRunner<'_> {
    /// Returns why the request must wait, or `None` if it can proceed. Called before the admission checks.
    #[inline]
    pub fn delay_reason(self, session: &mut Session, request: Request<'_>) -> Option<DelayReason> {
        if let Some((kind, deadline_ms)) = self.engine.pause.current()
            && self.is_paused(kind, session, request)
        {
            return Some(DelayReason::Pause { deadline_ms });
        }
        if request.command.has(PUBLISHES | RUNS_QUEUE | RUNS_SCRIPT) || self.worker.writes_have_events() {
            if self.engine.indexes.may_have_stale_slots()
                && index_waits::needs_unbuilt_index(self.worker, session, request)
            {
                return Some(index_waits::BUILD);
            } else if self.would_overtake(session, request) {
                return Some(DelayReason::EarlierInput);
            }
        }
        if session.reply_wait.is_some() && reply_memory::must_wait(self.engine, session) {
            return Some(reply_memory::RETRY);
        }
        if self.engine.persistence.restrictions() & restriction::DELAYS_REQUESTS == 0 {
            return None;
        }
        self.delay_by_restriction(session, request)
    }

    /// Returns true if the request may send messages before earlier requests of other clients have run.
    #[inline(never)]
    fn would_overtake(self, session: &mut Session, request: Request<'_>) -> bool {
        if !session.may_overtake || !request.has_valid_arity() || request.is_for_queue(session) || session.needs_auth()
        {
            return false;
        }
        let writes = |command: &Command, args: &[&[u8]]| may_write(self.worker, command, args);
        let has_events = self.worker.writes_have_events()
            && !session.must_obey()
            && (writes(request.command, request.args)
                || request.command.has(RUNS_QUEUE)
                    && queue::requests(session).any(|(command, args)| writes(command, &args)));
        // While a script is busy, the request gets an error.
        if !has_events && !may_publish(self.worker, session, request) || self.engine.scripting.busy.is_busy() {
            return false;
        }
        session.may_overtake = (self.worker.has_earlier_input)();
        session.may_overtake
    }

    /// Like [`BatchRunner::access`], but returns `None` if there is no pause.
    #[inline]
    pub(super) fn access_during_pause(self, session: &Session, request: Request<'_>) -> Option<Access> {
        self.engine.pause.current().filter(|_| !self.passes_pause(request.command))?;
        Some(if self.is_paused(PauseKind::Write, session, request) { Access::MayWrite } else { Access::Reads })
    }

    /// CLIENT PAUSE lets prepared transactions across shards end. Otherwise their slots would stay held, also for reads.
    #[cold]
    fn passes_pause(self, command: &Command) -> bool {
        command.has(USES_HOLD) && command.has(MAY_REPLICATE) && !self.engine.pause.is_by_server()
    }

    /// Returns true if a pause of this kind delays the request. A wrong number of arguments is reported at once.
    #[cold]
    fn is_paused(self, kind: PauseKind, session: &Session, request: Request<'_>) -> bool {
        match kind {
            _ if !request.has_valid_arity() || session.is_from_file() || self.passes_pause(request.command) => false,
            // The acknowledgements of a replica must arrive, or its link times out.
            PauseKind::All if session.is_connected_replica() => self.is_paused(PauseKind::Write, session, request),
            PauseKind::All => true,
            PauseKind::Write if request.command.has(RUNS_QUEUE) => {
                queue::requests(session).any(|(command, args)| may_write(self.worker, command, &args))
            }
            PauseKind::Write => may_write(self.worker, request.command, request.args),
        }
    }

    /// Returns a delay if checkpoints or the cluster bus are behind, or if the slots are reserved for other clients.
    #[cold]
    fn delay_by_restriction(self, session: &mut Session, request: Request<'_>) -> Option<DelayReason> {
        if !request.has_valid_arity() {
            return None;
        }
        let (restrictions, is_for_queue) = (self.engine.persistence.restrictions(), request.is_for_queue(session));
        // Many clients could fill the memory with their queues while each EXEC waits.
        if restrictions & restriction::NEEDS_IMAGES != 0
            && self.must_wait_for_images(session, request)
            && (!is_for_queue || cooling::lacks_room_for_request(self.engine, self.worker.config(), 0))
        {
            return Some(NEEDS_IMAGES);
        } else if is_for_queue {
            return None;
        }
        // Commands of a primary are not delayed. If this replica fell behind, it would need a full sync, which is more
        // work.
        if restrictions & (restriction::THROTTLE_WRITES | restriction::SLOWS_WRITES) != 0
            && !session.must_obey()
            && let Some(delay_ms) = self.throttle_delay_ms(session, request)
        {
            return Some(DelayReason::Throttle { delay_ms });
        }
        let relays_events = || {
            self.worker.writes_have_events()
                && self.engine.cluster.is_routed()
                && !session.must_obey()
                && (request.command.has(RUNS_QUEUE) || may_write(self.worker, request.command, request.args))
        };
        if restrictions & restriction::BUS_FULL != 0 && (may_publish(self.worker, session, request) || relays_events())
        {
            return Some(DelayReason::OutputFull { delay_ms: BUS_RETRY_MS });
        }
        // While a script is busy, clients do not queue for slots, because they get a BUSY error.
        if restrictions & restriction::SLOTS_RESERVED == 0
            || restrictions & restriction::BUSY_SCRIPT != 0
            || session.cannot_be_delayed()
        {
            return None;
        }
        let required = request.slots(self.worker, session, &mut None);
        self.must_queue(session, request.command, &required).then_some(DelayReason::SlotsBusy { retry_ms: None })
    }

    /// Returns true if the request may add changed values, and the memory has no room for them.
    fn must_wait_for_images(self, session: &Session, request: Request<'_>) -> bool {
        let adds_values = |command: &Command, args: &[&[u8]]| {
            may_write(self.worker, command, args) && !command.has(REMOVES | PUBLISHES) && !self.passes_pause(command)
        };
        let is_affected = match request.command.has(RUNS_QUEUE) {
            true => queue::requests(session).any(|(command, args)| adds_values(command, &args)),
            false => adds_values(request.command, request.args),
        };
        // If the log refuses writes, the client gets its error at once.
        is_affected
            && !session.cannot_be_delayed()
            && self.worker.effect_sink().is_some_and(|sink| sink.is_running())
            && ImageNeed::of(self.engine, self.worker.config()).restrict_writes(self.engine)
    }

    /// Returns true if another client must run first, because it has waited longer for slots that the command needs.
    fn must_queue(self, session: &mut Session, command: &Command, required: &RequiredSlots) -> bool {
        if matches!(required, RequiredSlots::None) && !command.has(SCANS_SLOTS | RUNS_SCRIPT) {
            return false;
        }
        let locks = required.locks();
        let may_have_to_wait =
            session.slot_reservation.is_some() || self.engine.slot_reservations.must_queue(self.engine, locks.clone());
        may_have_to_wait && session.reserve_slots(&self.worker.engine).queue_if_not_first(locks)
    }

    /// Returns the delay in milliseconds if the request writes while checkpoints are behind. Each request is delayed
    /// only once. While the log refuses writes, there is no delay, so that the client soon gets its error.
    fn throttle_delay_ms(self, session: &mut Session, request: Request<'_>) -> Option<u64> {
        let writes = request.command.has(RUNS_QUEUE) || may_write(self.worker, request.command, request.args);
        if !writes || std::mem::take(&mut session.throttled) {
            return None;
        }
        if self.worker.effect_sink().is_some_and(|sink| !sink.is_running()) {
            return None;
        }
        session.throttled = true;
        let delay_ms_min = u64::from(self.engine.persistence.restrictions() & restriction::SLOWS_WRITES != 0);
        let queue_bytes = session.transaction.as_ref().map_or(0, |transaction| transaction.queue_bytes);
        let bytes = queue_bytes + request.args.iter().map(|argument| argument.len()).sum::<usize>();
        Some(self.engine.persistence.schedule_write(bytes).max(delay_ms_min)).filter(|delay_ms| *delay_ms > 0)
    }

    /// Returns a delay until the running migration ends, or `None` if no migration runs.
    pub fn wait_for_migration(self, session: &Session) -> Option<DelayReason> {
        self.engine.slots.wait_for_migration(&session.handle).map(|generation| DelayReason::Migration { generation })
    }

    /// Decides about a request that this node of a cluster does not serve now.
    #[cold]
    pub fn on_unserved(self, session: &Session, unserved: Unserved) -> NotRun {
        match unserved {
            Unserved::Redirected(redirect) => NotRun::Redirected(redirect),
            Unserved::Refused(refusal) => self.delay_or_refuse(session, refusal),
        }
    }

    /// Delays a request if the reason for its refusal will end soon.
    #[cold]
    pub fn delay_or_refuse(self, session: &Session, refusal: Refusal) -> NotRun {
        let is_cluster_up = || self.engine.cluster.read(|state| state.serves_clients(clock::steady_ms())) == Some(true);
        let can_retry = !session.cannot_be_delayed();
        NotRun::Delayed(match refusal {
            Refusal::ClusterDown | Refusal::ReadOnlyReplica | Refusal::StaleReplica if session.expects_all_slots() => {
                NO_PRIMARY
            }
            Refusal::HandingOver if can_retry => HANDOVER,
            Refusal::Log(_) if self.may_wait_for_space(session) => DISK_FULL,
            Refusal::BusyScript { .. } if can_retry && session.must_obey() => SLOTS_BUSY,
            Refusal::Loading if self.may_wait_for_load(session) => SLOTS_BUSY,
            Refusal::ReadOnlyReplica | Refusal::StaleReplica if self.engine.is_becoming_primary() => SLOTS_BUSY,
            Refusal::ClusterDown | Refusal::ClusterDownForWrites if can_retry && is_cluster_up() => SLOTS_BUSY,
            _ if session.is_shard_session() && refusal.depends_on_node() => DelayReason::Elsewhere,
            _ => return NotRun::Refused(refusal),
        })
    }

    /// Returns true if the disk is full and a checkpoint is about to free space. Stores a deadline for the request,
    /// because checkpoints can free too little space for a large write.
    fn may_wait_for_space(self, session: &Session) -> bool {
        let Some(sink) = self.worker.effect_sink().filter(|sink| !sink.has_failed()) else { return false };
        let (command_count, now_ms) = (session.handle.commands_total.get(), clock::steady_ms());
        let begun = session.space_wait.get().filter(|wait| wait.command_count == command_count);
        let deadline_ms = begun.map_or(now_ms + SPACE_WAIT_MS_MAX, |wait| wait.deadline_ms);
        let wait = SpaceWait { command_count, deadline_ms, has_found_log_running: sink.is_running() };
        // A checkpoint may have freed the space since the refusal. If this seems to happen twice, the cause is another one.
        let is_worth_waiting = match wait.has_found_log_running {
            true => !begun.is_some_and(|earlier| earlier.has_found_log_running),
            false => self.engine.persistence.frees_space(),
        };
        let may_wait = is_worth_waiting && !session.cannot_be_delayed() && now_ms < deadline_ms;
        session.space_wait.set(may_wait.then_some(wait));
        may_wait
    }

    /// Returns true if the server has just begun to load a data set. Then the request waits, so that clients do not
    /// notice a short load. In Redis, a short load also delays all clients.
    fn may_wait_for_load(self, session: &Session) -> bool {
        /// Longest time that a request waits.
        const LOAD_WAIT_MS: u64 = 1000;
        let started_ms = self.engine.persistence.load_progress.started_ms.load(Ordering::Relaxed);
        // If the system clock jumps in either direction, the wait ends.
        !session.cannot_be_delayed() && self.worker.now_ms.abs_diff(started_ms) < LOAD_WAIT_MS
    }
}

/// Returns true if a call may write to the log or to the replication stream.
pub fn may_write(worker: &Worker, command: &Command, args: &[&[u8]]) -> bool {
    if command.has(RUNS_SCRIPT) {
        return scripts::may_write(worker, command, args);
    }
    command.has(WRITE | MAY_REPLICATE)
}

/// Returns true if a request probably publishes a message. A script counts if it may write, and if its code has the word
/// "publish" or its client has published before.
fn may_publish(worker: &Worker, session: &Session, request: Request<'_>) -> bool {
    let publishes = |command: &Command, args: &[&[u8]]| {
        command.has(PUBLISHES)
            || command.has(RUNS_SCRIPT)
                && (session.has_published || scripts::names_publish(worker, command, args))
                && scripts::may_write(worker, command, args)
    };
    let in_queue = || {
        queue::commands(session).any(|command| command.has(PUBLISHES | RUNS_SCRIPT))
            && queue::requests(session).any(|(command, args)| publishes(command, &args))
    };
    !session.must_obey() && (publishes(request.command, request.args) || request.command.has(RUNS_QUEUE) && in_queue())
}
