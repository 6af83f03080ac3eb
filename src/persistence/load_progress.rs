//! Logs the progress of loading.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use crate::base::clock;
use crate::engine::Engine;

/// Time between two checks whether the thread must stop.
const CHECK_PERIOD: Duration = Duration::from_millis(100);
/// Time between two messages.
const LOG_PERIOD_MS: u64 = 2000;

/// Logs the progress of loading until it is dropped.
pub struct LoadProgressLogger(Arc<AtomicBool>);

impl LoadProgressLogger {
    pub fn start(engine: &Arc<Engine>) -> LoadProgressLogger {
        let is_done = Arc::new(AtomicBool::new(false));
        let (engine, stop) = (engine.clone(), is_done.clone());
        let log_progress = move || {
            let mut logged_ms = clock::steady_ms();
            while !stop.load(Ordering::Relaxed) {
                std::thread::sleep(CHECK_PERIOD);
                let now_ms = clock::steady_ms();
                if now_ms >= logged_ms + LOG_PERIOD_MS {
                    logged_ms = now_ms;
                    let loading = &engine.persistence.load_progress;
                    let load = |value: &AtomicU64| value.load(Ordering::Relaxed);
                    let (loaded, total) = (load(&loading.loaded_bytes), load(&loading.total_bytes));
                    tracing::info!("Loading: {loaded} of {total} bytes, {} %", loaded * 100 / total.max(1));
                }
            }
        };
        // If the thread cannot be started, only the messages are missing.
        let _ = std::thread::Builder::new().name("load-progress".into()).spawn(log_progress);
        LoadProgressLogger(is_done)
    }
}

impl Drop for LoadProgressLogger {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
