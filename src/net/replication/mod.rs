//! The connections that replication opens: the link to the primary, and the probe of a replica. A replica connects like a
//! client, so its link is in `net/connection/replication/`.

pub mod primary;
pub(super) mod replica_probe;
