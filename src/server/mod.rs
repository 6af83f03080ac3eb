//! The server process: start, background work and shutdown.

pub mod arguments;
pub mod boot;
pub mod cron;
pub mod daemon;
mod idle;
pub mod logging;
mod oom_score;
mod shared_start;
mod shutdown;
mod starting_daemon;
mod title;
mod tls_reload;
