//! Runs whole clusters of real servers in virtual time. Each node has the real cluster state, replication, keys and log.
//!
//! `checks` tests these rules during each run:
//! - Two nodes never accept writes for one slot at the same time. The exceptions are a slot that has just moved, and
//!   two cases with different epochs: a forced failover, and a majority that includes a replaced primary.
//! - A replica never becomes the primary if it has no data of its shard or has stopped following, unless this is forced.
//! - A handover loses no write. A failover before the node timeout loses only the last writes, if the primary has a log.
//! - A node votes at most once in an epoch, also after a restart.
//! - Servers at the same position of the replication stream have the same keys.
//!
//! With `replica-acks`, a replaced primary is no exception, and the history of each key must be linearizable.
//!
//! Soon after the last failure, all nodes must agree on the owners of all slots, and the cluster must serve clients.
//!
//! A scenario makes a [`World`](world::World), causes faults, lets time pass, and sends any commands:
//!
//! ```text
//! let mut world = small_cluster(seed, &config(2000));
//! let key = key_in(first_slot(), "name");
//! world.call(0, &format!("SET {key} value")).unwrap();
//! world.kill(0);
//! world.run_until(5000, |world| world.accepts_writes(3));
//! assert_eq!(world.call(3, &format!("GET {key}")).unwrap(), "$5\r\nvalue");
//! ```
//!
//! | file | content |
//! |---|---|
//! | `world` | machines, their clocks, and the order of events |
//! | `processes` | starts, kills, power failures and snapshots of volumes |
//! | `node`, `jobs` | the process of a node, with tasks in place of the threads of the server |
//! | `bus`, `links` | the network, for the cluster bus and for the client ports |
//! | `clients` | commands, the writes of each primary, and keys whose history must be linearizable |
//! | `operator` | creates clusters, moves slots, and replaces nodes that have lost their disk |
//! | `valkey` | a node that acts as Valkey does on the bus |

mod bus;
mod checks;
mod clients;
mod jobs;
mod links;
mod node;
mod operator;
mod processes;
mod scenarios;
mod valkey;
mod world;
