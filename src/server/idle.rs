//! Decides when the background thread can sleep, and for how long. See `engine/idle.rs`.

use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::base::clock;
use crate::config::Config;
use crate::engine::Engine;
use crate::engine::clients::{ClientHandle, flag};
use crate::metrics::rates;

/// Minimum time without activity before a sleep. Work that runs once a second has then seen the last change.
const QUIET_MS_MIN: u64 = 2000;

#[derive(Default)]
pub(super) struct IdleWatch {
    /// The number of batches and the used memory at the last call. The memory also shows background work.
    activity: (Option<u64>, u64),
    quiet_ms: u64,
}

impl IdleWatch {
    /// Called after each period. Sleeps if nothing has happened for some time, and no work is due.
    pub fn sleep_if_idle(&mut self, engine: &Engine, config: &Config, period_ms: u64) {
        let batch_count = || engine.global_lock.batch_count(engine.statistics.workers.len());
        let activity = (batch_count(), engine.memory.used_bytes.load(Ordering::Relaxed));
        let is_quiet = std::mem::replace(&mut self.activity, activity) == activity && activity.0.is_some();
        self.quiet_ms = if is_quiet { self.quiet_ms + period_ms } else { 0 };
        // The rates of INFO must have fallen to zero.
        if self.quiet_ms < QUIET_MS_MIN.max(period_ms * rates::SAMPLES_MAX as u64) {
            return;
        }
        let sleep_ms = ms_until_work(engine, config);
        if sleep_ms > period_ms {
            engine.idle.sleep(Duration::from_millis(sleep_ms - period_ms), || batch_count() == activity.0);
            engine.statistics.sample_rates();
            engine.persistence.wake();
        }
    }
}

/// Returns the time until a key expires or a client times out. Returns 0 if there is periodic work.
fn ms_until_work(engine: &Engine, config: &Config) -> u64 {
    let clients = engine.clients.all();
    let has_work = engine.cluster.is_enabled()
        || engine.is_replica()
        || engine.replication.replicas.count() > 0
        || engine.feeds.replication_stream.accepts_effects()
        || engine.persistence.is_loading()
        || engine.indexes.have_stale_slots()
        || engine.migrate_transport.get().is_some_and(|transport| transport.idle_connections() > 0)
        || clients.iter().any(|client| client.output_bytes.load(Ordering::Relaxed) > 0);
    let (now_ms, timeout_ms) = (clock::steady_ms(), u64::from(config.timeout) * 1000);
    let timeouts = clients.iter().filter_map(|client| timeout_at_ms(client, timeout_ms));
    // A client can also connect during the sleep.
    let timeouts = timeouts.map(|at_ms| at_ms.saturating_sub(now_ms)).chain((timeout_ms > 0).then_some(timeout_ms));
    let expiry_ms = engine.keyspace.earliest_expiry_ms().saturating_sub(clock::unix_ms());
    if has_work { 0 } else { timeouts.fold(expiry_ms, u64::min) }
}

/// Returns the value of [`clock::steady_ms`] after which the directive `timeout` closes a client.
pub(super) fn timeout_at_ms(client: &ClientHandle, timeout_ms: u64) -> Option<u64> {
    let is_exempt =
        !client.kind().has_idle_timeout() || client.has_flag(flag::BLOCKED | flag::FORWARDED | flag::SHARD_SESSION);
    (timeout_ms > 0 && !is_exempt).then(|| client.last_active_ms.load(Ordering::Relaxed) + timeout_ms)
}
