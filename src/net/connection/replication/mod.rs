//! The parts of a connection that only a replica or a primary needs.

pub(super) mod ack_socket;
pub(super) mod catch_up;
pub(super) mod replica_sender;
