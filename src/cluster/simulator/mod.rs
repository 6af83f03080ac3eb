//! Runs whole clusters in one thread and in virtual time, with random failures. The same seed repeats the same run.
//!
//! After each event, these rules are checked (`checks`):
//! - Two nodes never accept writes for one slot at the same time. The exceptions are a slot that has just moved, and
//!   two cases with different epochs: a forced failover, and a majority that includes a replaced primary.
//! - A replica never becomes the primary if it has no data of its shard or has stopped following, unless this is forced.
//! - A handover loses no write. A failover before the node timeout loses only the last writes, if the primary has a log.
//! - A node votes at most once in an epoch, also after a restart.
//!
//! With `replica-acks`, a replaced primary is no exception, and the history of each key must be linearizable.
//!
//! Soon after the last failure, all nodes must agree on the owners of all slots, and the cluster must serve clients.
//!
//! | file | content |
//! |---|---|
//! | `world` | machines, their processes, disks and clocks, and the order of events |
//! | `network` | connections, delays and interruptions |
//! | `writes` | the acknowledged writes, each with an id |
//! | `data` | restarts and replication, with lag, full syncs and partial syncs |
//! | `directories` | snapshots of the files of a machine, and their restore |
//! | `clients` | reads and writes with `replica-acks`, and the check that they are linearizable |
//! | `mover` | the connections and the keys of atomic moves |
//! | `stop` | SIGTERM |
//! | `valkey` | a replica that acts as Valkey does, and its tests |
//! | `operator` | creates clusters, moves slots, and replaces nodes that have lost their disk |
//! | `random_failures`, `joining`, `scenarios`, `takeovers`, `replica_acks`, `restores`, `restored_moves`, `slot_moves`, `atomic_moves`, `stray_keys`, `single_node`, `large_clusters` | the tests |

mod atomic_moves;
mod checks;
mod clients;
mod data;
mod directories;
mod joining;
mod large_clusters;
mod mover;
mod network;
mod operator;
mod random_failures;
mod replica_acks;
mod restored_moves;
mod restores;
mod scenarios;
mod single_node;
mod slot_moves;
mod stop;
mod stray_keys;
mod takeovers;
mod valkey;
mod world;
mod writes;
