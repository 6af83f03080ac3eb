//! Delays: reasons why the next request of a client must wait.

use std::task::Context;

use super::{Connection, Timer};
use crate::base::clock;
use crate::engine::Worker;
use crate::engine::clients::flag;
use crate::execution::delays::DelayReason;
use crate::net::barrier::{BarrierWait, Class};
use crate::net::worker::WorkerShared;

/// A client with less unsent output never waits for memory.
const UNSENT_BYTES_MIN: usize = 1 << 20;

/// Why requests must wait.
pub(super) enum RequestDelay {
    /// Try again after this time. `DelayReason::Throttle` lists the causes.
    Throttle(Timer),
    /// A long command uses a slot. Try again after this time. `None`: wait until it is the client's turn.
    Slots(Option<Timer>),
    /// A pause, until `deadline_ms` or until CLIENT UNPAUSE. The deadline is a value of `clock::steady_ms`.
    Pause { deadline_ms: u64, timer: Timer },
    /// MIGRATE is sending keys that the request needs. Holds the migration generation at the start of the wait. The
    /// request is retried when the generation changes.
    Migration(u64),
    /// A transaction across shards holds a slot. The session has a ticket.
    Held,
    /// Other threads read values for the request.
    ColdValues,
    /// The request sends messages, and waits for the earlier requests of other clients.
    Barrier(BarrierWait),
    /// The client does not read its replies, and there is no memory for more.
    UnreadReplies,
    /// The request of a shard session needs another node, so the session ends.
    Leaving,
}

impl Connection {
    /// Begins the wait after a run of requests. `None` means that the next request can run.
    #[inline]
    pub(super) fn set_delay(&mut self, cx: &Context<'_>, shared: &WorkerShared, reason: Option<DelayReason>) {
        self.must_yield = reason == Some(DelayReason::Yield);
        match reason {
            None => (self.delay, self.delayed_input) = (None, None),
            Some(reason) => self.begin_delay(cx, shared, reason),
        }
    }

    fn begin_delay(&mut self, cx: &Context<'_>, shared: &WorkerShared, reason: DelayReason) {
        let is_before_subscription = reason == DelayReason::EarlierInput && may_subscribe(&self.input);
        let class = if is_before_subscription { Class::BeforeSubscription } else { Class::Plain };
        self.delay = match reason {
            DelayReason::Pause { deadline_ms } => {
                let timer = Timer::after(deadline_ms.saturating_sub(clock::steady_ms()).max(1));
                Some(RequestDelay::Pause { deadline_ms, timer })
            }
            DelayReason::Throttle { delay_ms }
            | DelayReason::OutputFull { delay_ms }
            | DelayReason::LongWork { delay_ms } => Some(RequestDelay::Throttle(Timer::after(delay_ms))),
            DelayReason::SlotsBusy { retry_ms: delay_ms } => Some(RequestDelay::Slots(delay_ms.map(Timer::after))),
            DelayReason::Migration { generation } => Some(RequestDelay::Migration(generation)),
            DelayReason::Held => Some(RequestDelay::Held),
            DelayReason::ColdValues => Some(RequestDelay::ColdValues),
            DelayReason::EarlierInput => Some(RequestDelay::Barrier(shared.barrier.enter(class, cx.waker().clone()))),
            DelayReason::UnreadReplies => Some(RequestDelay::UnreadReplies),
            DelayReason::Elsewhere if self.session.is_shard_session() => Some(RequestDelay::Leaving),
            DelayReason::Blocked | DelayReason::Yield | DelayReason::Elsewhere => None,
        };
        let (is_shown, holds_messages) = match reason {
            DelayReason::Pause { .. }
            | DelayReason::Throttle { .. }
            | DelayReason::SlotsBusy { .. }
            | DelayReason::Migration { .. } => (true, true),
            DelayReason::Yield => (false, self.can_run_input()),
            DelayReason::Blocked => (true, false),
            DelayReason::Held | DelayReason::ColdValues => (false, false),
            DelayReason::Elsewhere => (false, false),
            // Neither long work nor a client or node that does not read may stop the messages of others.
            DelayReason::LongWork { .. } | DelayReason::OutputFull { .. } | DelayReason::UnreadReplies => (true, false),
            DelayReason::EarlierInput => (false, is_before_subscription),
        };
        self.delayed_input = (holds_messages && !self.session.must_obey())
            .then(|| self.delayed_input.take().unwrap_or_else(|| shared.barrier.hold_rounds()));
        if let Some(delayed) = self.delayed_input.as_ref().filter(|_| is_before_subscription) {
            delayed.release(class);
        }
        if is_shown {
            // The alert that closes TLS may have come with a blocked command. Other threads cannot see it there.
            self.set_reading(self.socket.has_buffered_input());
            self.handle.set_flag(flag::PAUSED, matches!(reason, DelayReason::Pause { .. }));
            self.handle.set_flag(flag::BLOCKED, true);
        }
    }

    /// Removes the client from the queues for slots if it waits for something else, such as replicas. Otherwise it
    /// would block the clients behind it during that wait. Called after each poll.
    #[inline]
    pub(super) fn leave_slot_queues_if_stalled(&mut self) {
        if self.session.slot_reservation.is_some()
            && (!matches!(self.delay, Some(RequestDelay::Slots(_))) || self.held.is_some() || self.must_stop_running())
        {
            self.session.slot_reservation = None;
        }
    }

    /// Returns true if the client must read replies before its next request can run.
    #[inline]
    pub(super) fn has_too_many_replies(&self, worker: &Worker) -> bool {
        self.unsent.capacity() >= UNSENT_BYTES_MIN
            && self.replica_sender.is_none()
            && worker.engine.memory.budget.free_backlog_bytes() == 0
    }

    /// Returns true if requests must still wait.
    pub(super) fn is_delayed(&mut self, cx: &mut Context<'_>, shared: &mut WorkerShared) -> bool {
        let Some(delay) = &mut self.delay else { return false };
        let worker = &mut shared.executor.worker;
        worker.refresh();
        let over = match delay {
            RequestDelay::Throttle(timer) | RequestDelay::Slots(Some(timer)) => timer.is_over(cx),
            RequestDelay::Slots(None) => self.session.slot_reservation.as_mut().is_none_or(|own| own.can_run()),
            // After CLIENT UNPAUSE, a shorter pause can remain, such as that of a failover. No client is woken when
            // that pause ends. So the request must start again, to get a timer for the earlier deadline.
            RequestDelay::Pause { deadline_ms, timer } => {
                timer.is_over(cx) || worker.engine.pause.current().is_none_or(|(_, until_ms)| until_ms < *deadline_ms)
            }
            RequestDelay::Migration(generation) => worker.engine.slots.is_migration_over(*generation),
            RequestDelay::Held => self.session.turn.as_ref().is_none_or(|turn| !turn.is_waiting()),
            RequestDelay::ColdValues => self.session.cold_reads.as_ref().is_none_or(|reads| !reads.is_running()),
            RequestDelay::Barrier(wait) => {
                self.session.may_overtake = !wait.is_over();
                wait.is_over()
            }
            RequestDelay::UnreadReplies => !self.has_too_many_replies(worker),
            RequestDelay::Leaving => false,
        };
        if over {
            self.delay = None;
            self.reset_idle_time();
            self.handle.set_flag(flag::BLOCKED, false);
            return false;
        }
        true
    }
}

/// Returns true if an argument in the input ends with the word "subscribe".
fn may_subscribe(input: &[u8]) -> bool {
    const WORD: &[u8] = b"subscribe";
    /// Longer input consists mainly of values.
    const SEARCHED_BYTES_MAX: usize = 64 << 10;
    let input = &input[input.len().saturating_sub(SEARCHED_BYTES_MAX)..];
    memchr::memchr2_iter(b'\r', b' ', input)
        .any(|end| input[end.saturating_sub(WORD.len())..end].eq_ignore_ascii_case(WORD))
}
