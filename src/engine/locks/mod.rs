//! The global lock, and how commands wait for it and for slots.

pub mod global_lock;
pub mod lock_timeout;
pub mod slot_reservations;
