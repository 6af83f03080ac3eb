//! Messages that clients get without a request: published messages, keyspace events and invalidations.

pub mod background_events;
pub mod notify;
pub mod pubsub;
pub mod tracked_keys;
pub mod tracking;
