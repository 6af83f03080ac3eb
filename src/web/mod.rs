//! `metrics-port`: Prometheus metrics, probes and a page, over HTTP.
//!
//! ```text
//! `listener` --> `routes` --> `metrics`, `api` --> `visitor` --commands--> this server, other nodes
//!                   |-------> the files in page/, `probes`
//! ```
//! Only the probes and `metrics/limits.rs` read the engine. All other data comes from commands, which run with the address and the user of the
//! visitor. So ACL rules, protected mode and `rename-command` apply without any code here. The server stores no sessions.

mod api;
pub mod headers;
mod listener;
pub mod metrics;
mod probes;
mod replies;
mod response;
mod routes;
mod visitor;

pub use self::listener::start;
