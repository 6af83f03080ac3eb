//! The *barrier* lets a request that sends messages wait until the requests that arrived before it have run.
//!
//! A client can send SUBSCRIBE, and cause a PUBLISH on another connection before it has the reply. The SUBSCRIBE may then
//! be unread behind a slow command, or epoll may report its socket later. So the publisher checks each worker:
//!
//! ```text
//! asleep, and no socket has unread input  -> nothing to wait for; the worker is not woken
//! otherwise                               -> ask for a *round*: the worker checks its sockets, and runs their requests
//! ```
//! A worker that has just got events from the kernel still seems asleep. So each worker has a second epoll instance, its
//! *watcher*, which shows unread input until the worker reads it. A server without publishers has no watchers.
//!
//! In an *opening*, a worker releases all its waiting requests of one [`Class`], in the order of their arrival. Requests
//! of one class do not wait for each other.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Poll, Waker};
use std::time::Duration;

use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};
use rustix::event::{PollFd, PollFlags, Timespec};
use smallvec::SmallVec;
use tokio::sync::Notify;

const NO_WAIT: Timespec = Timespec { tv_sec: 0, tv_nsec: 0 };
/// Number of sockets that one check of the runtime can report.
pub const EVENTS_PER_SOCKET_CHECK: usize = 1024;
/// A waiting barrier checks this often if it must give up.
const GIVE_UP_PERIOD: Duration = Duration::from_millis(100);

/// The part of a worker's barrier that all workers read.
#[derive(Default)]
#[repr(align(128))]
pub struct Lane {
    /// True while the worker waits for events, and no request waits in its buffers.
    is_asleep: AtomicBool,
    watcher: OnceLock<OwnedFd>,
    /// True if the watcher has all sockets of the worker.
    is_watched: AtomicBool,
    /// One for each [`Class`].
    rounds: [Rounds; 2],
}

/// The kinds of requests at the barrier. Each has its own openings and rounds, so that no two wait for each other.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Class {
    Plain,
    /// A subscription follows the request in its pipeline. So plain requests must wait for it.
    BeforeSubscription,
}

#[derive(Default)]
struct Rounds {
    /// Number of requests for a round, and how many of them a round has answered.
    requested: AtomicU64,
    answered: AtomicU64,
    wanted: Notify,
    ended: Notify,
}

/// The openings of one worker for one [`Class`].
#[derive(Default)]
struct Gate {
    /// The ids of the [`DelayedInput`] guards for which the rounds of this class wait.
    delayed: RefCell<BTreeSet<u64>>,
    delay_ended: Notify,
    /// The tasks that wait for the next opening.
    waiting: RefCell<Vec<Waker>>,
    opening_wanted: Notify,
    /// Number of openings that have begun, and that have ended.
    begun_count: Cell<u64>,
    opened_count: Cell<u64>,
}

/// The barrier of one worker. Only its thread uses it.
pub struct Barrier {
    lanes: Arc<[Lane]>,
    index: usize,
    gates: [Gate; 2],
    next_delayed_id: Cell<u64>,
    /// Number of [`BarrierWait`] guards.
    wait_count: Cell<usize>,
}

/// Guard for requests that were read, but cannot run yet. No later round ends while it exists.
pub struct DelayedInput {
    barrier: Rc<Barrier>,
    id: u64,
}

/// The place of a request at the barrier.
pub struct BarrierWait {
    barrier: Rc<Barrier>,
    class: Class,
    opening: u64,
}

impl Barrier {
    pub fn new(lanes: Arc<[Lane]>, index: usize) -> Barrier {
        Barrier { lanes, index, gates: Default::default(), next_delayed_id: Cell::new(0), wait_count: Cell::new(0) }
    }

    fn has_delayed_input(&self) -> bool {
        !self.gates[Class::Plain as usize].delayed.borrow().is_empty()
    }

    fn lane(&self) -> &Lane {
        &self.lanes[self.index]
    }

    /// Must be called before the worker waits for events.
    pub fn on_sleep(&self) {
        self.lane().is_asleep.store(!self.has_delayed_input(), Ordering::Release);
    }

    /// Must be called after the wait for events, before any socket is read.
    pub fn on_wake(&self) {
        self.lane().is_asleep.store(false, Ordering::SeqCst);
    }

    /// Must be called for each new socket of the worker.
    pub fn watch(&self, socket: BorrowedFd<'_>) {
        let Some(watcher) = self.lane().watcher.get() else { return };
        if epoll::add(watcher, socket, EventData::new_u64(0), EventFlags::IN | EventFlags::ET)
            .is_err_and(|error| error != rustix::io::Errno::EXIST)
        {
            self.lane().is_watched.store(false, Ordering::SeqCst);
        }
    }

    pub fn hold_rounds(self: &Rc<Barrier>) -> DelayedInput {
        let id = self.next_delayed_id.replace(self.next_delayed_id.get() + 1);
        self.gates.iter().for_each(|gate| _ = gate.delayed.borrow_mut().insert(id));
        DelayedInput { barrier: self.clone(), id }
    }

    // ---- the side of the publisher --------------------------------------------------------------------------------

    /// Returns true if an earlier request may not have run yet. `may_defer` is true if this worker may have deferred requests.
    pub fn must_wait(&self, may_defer: bool) -> bool {
        self.wait_count.get() > 0
            || (0..self.lanes.len()).any(|index| self.is_active(index, may_defer))
            || !self.lanes_with_input(may_defer).is_empty()
    }

    /// Returns true if a worker may have requests that its watcher does not show.
    fn is_active(&self, index: usize, may_defer: bool) -> bool {
        let lane = &self.lanes[index];
        let is_running = if index == self.index {
            let is_open =
                |rounds: &Rounds| rounds.requested.load(Ordering::Relaxed) != rounds.answered.load(Ordering::Relaxed);
            may_defer || lane.rounds.iter().any(is_open) || self.has_delayed_input()
        } else {
            !lane.is_asleep.load(Ordering::SeqCst)
        };
        is_running || !lane.is_watched.load(Ordering::SeqCst)
    }

    /// Returns the workers that may have requests that have not run.
    fn lanes_with_input(&self, may_defer: bool) -> SmallVec<[&Lane; 16]> {
        let (mut found, mut quiet, mut watchers) = (SmallVec::new(), Vec::new(), Vec::new());
        for (index, lane) in self.lanes.iter().enumerate() {
            match lane.watcher.get().filter(|_| !self.is_active(index, may_defer)) {
                Some(watcher) => {
                    quiet.push(index);
                    watchers.push(PollFd::new(watcher, PollFlags::IN));
                }
                None => found.push(lane),
            }
        }
        let has_failed = !watchers.is_empty() && rustix::event::poll(&mut watchers, Some(&NO_WAIT)).is_err();
        // If a worker has read its input before the poll, it is active now, or has run the requests.
        for (index, watcher) in quiet.into_iter().zip(watchers) {
            if has_failed || !watcher.revents().is_empty() || self.is_active(index, may_defer) {
                found.push(&self.lanes[index]);
            }
        }
        found
    }

    /// Wakes the task when all requests that have arrived so far have run.
    pub fn enter(self: &Rc<Barrier>, class: Class, waker: Waker) -> BarrierWait {
        let gate = &self.gates[class as usize];
        gate.waiting.borrow_mut().push(waker);
        self.wait_count.set(self.wait_count.get() + 1);
        gate.opening_wanted.notify_one();
        BarrierWait { barrier: self.clone(), class, opening: gate.begun_count.get() + 1 }
    }

    /// Releases the waiting requests in groups. Gives up the wait for a round while `must_give_up` returns true.
    pub async fn run_openings(&self, class: Class, may_defer: impl Fn() -> bool, must_give_up: impl Fn() -> bool) {
        let gate = &self.gates[class as usize];
        loop {
            gate.opening_wanted.notified().await;
            let group = gate.waiting.take();
            gate.begun_count.set(gate.begun_count.get() + 1);
            let ask = |lane: &Lane| {
                let rounds = &lane.rounds[class as usize];
                let ticket = rounds.requested.fetch_add(1, Ordering::SeqCst) + 1;
                rounds.wanted.notify_one();
                ticket
            };
            let lanes = self.lanes_with_input(may_defer());
            let tickets: SmallVec<[u64; 16]> = lanes.iter().copied().map(ask).collect();
            for (lane, ticket) in lanes.into_iter().zip(tickets) {
                let rounds = &lane.rounds[class as usize];
                loop {
                    let ended = rounds.ended.notified();
                    if rounds.answered.load(Ordering::SeqCst) >= ticket || must_give_up() {
                        break;
                    }
                    let _ = tokio::time::timeout(GIVE_UP_PERIOD, ended).await;
                }
            }
            gate.opened_count.set(gate.begun_count.get());
            group.into_iter().for_each(Waker::wake);
        }
    }

    // ---- the side of the earlier requests -------------------------------------------------------------------------

    /// Runs the rounds of this worker. `watch_all` must call [`Barrier::watch`] for each of its sockets.
    pub async fn run_rounds(&self, class: Class, watch_all: impl Fn()) {
        let lane = self.lane();
        let (rounds, gate) = (&lane.rounds[class as usize], &self.gates[class as usize]);
        let mut events = Vec::new();
        loop {
            rounds.wanted.notified().await;
            let ticket = rounds.requested.load(Ordering::SeqCst);
            // Without a watcher, this worker gets a round for each opening.
            if lane.watcher.get().is_none()
                && let Ok(watcher) = epoll::create(CreateFlags::CLOEXEC)
            {
                lane.watcher.get_or_init(|| watcher);
                lane.is_watched.store(true, Ordering::SeqCst);
                watch_all();
            }
            for _ in 0..=self.clear_watcher(&mut events) / EVENTS_PER_SOCKET_CHECK {
                // The runtime checks the sockets, and queues their tasks before this one.
                tokio::task::yield_now().await;
            }
            // Run the other tasks that have yielded, the clients of other nodes that these tasks have woken, and the
            // requests that any of them have deferred.
            for _ in 0..3 {
                let_queued_tasks_run().await;
            }
            let end_id = self.next_delayed_id.get();
            while gate.delayed.borrow().first().is_some_and(|id| *id < end_id) {
                gate.delay_ended.notified().await;
            }
            rounds.answered.store(ticket, Ordering::SeqCst);
            rounds.ended.notify_waiters();
        }
    }

    /// Returns the number of sockets with unread input. The watcher shows these again only after more input. So a
    /// connection that cannot read now does not cause a round for each message.
    fn clear_watcher(&self, events: &mut Vec<epoll::Event>) -> usize {
        const EVENTS_PER_CALL: usize = 256;
        let Some(watcher) = self.lane().watcher.get() else { return 0 };
        events.reserve_exact(EVENTS_PER_CALL - events.len());
        let mut total = 0;
        loop {
            events.clear();
            total += epoll::wait(watcher, rustix::buffer::spare_capacity(events), Some(&NO_WAIT)).unwrap_or(0);
            if events.len() < EVENTS_PER_CALL {
                return total;
            }
        }
    }
}

/// Moves the task to the end of the runtime's queue.
async fn let_queued_tasks_run() {
    let mut has_waited = false;
    std::future::poll_fn(|cx| {
        if std::mem::replace(&mut has_waited, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

impl BarrierWait {
    pub fn is_over(&self) -> bool {
        self.barrier.gates[self.class as usize].opened_count.get() >= self.opening
    }
}

impl Drop for BarrierWait {
    fn drop(&mut self) {
        self.barrier.wait_count.set(self.barrier.wait_count.get() - 1);
    }
}

impl DelayedInput {
    /// Lets the rounds of this class end without the requests.
    pub fn release(&self, class: Class) {
        let gate = &self.barrier.gates[class as usize];
        gate.delayed.borrow_mut().remove(&self.id);
        gate.delay_ended.notify_one();
    }
}

impl Drop for DelayedInput {
    fn drop(&mut self) {
        self.release(Class::Plain);
        self.release(Class::BeforeSubscription);
    }
}
