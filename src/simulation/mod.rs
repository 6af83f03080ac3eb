//! Runs real servers on one thread. The simulation owns their disks, their network and their clocks.
//!
//! ```text
//! client --> Connection --> Engine --> log, stored stream --> SimulatedDisk
//!                             |
//!                             +--> Connection --> Link: bytes on their way --> Connection of the replica --> Engine ...
//! ```
//! Two worlds drive these servers. `cluster/` runs whole clusters in virtual time, and has its own list of checks.
//! `world.rs` runs two or three servers without a cluster, step by step, and the rest of this comment describes it.
//!
//! A step lets a client write, read or block, delivers some bytes, breaks a link, stops or crashes a server, starts it,
//! pauses it, or changes its role. A crash is a kill or a power failure. It can happen at each change of a file, and
//! before each poll of a connection. A pause or a new role can also begin in the middle of a request, an expiry cycle or
//! a sync.
//!
//! Time passes only in a step, and the clocks of the machines differ. Keys and hash fields expire by these clocks.
//!
//! | check | when |
//! |---|---|
//! | the keys with marks are the result of some writes, in their order and with whole transactions | after each step |
//! | servers at the same position have the same stored keys, including expired keys | after each step |
//! | each index has the present values of its keys | after each step |
//! | a replica gives up its position only if a client has written to it | after each step |
//! | the keys and the written offset of a primary stay the same during a pause | after each step |
//! | a kill or a stop loses no change of this server | at each start |
//! | a replica with a healthy link gets all acknowledged writes | at each kill or stop of a primary |
//! | the primary has all acknowledged writes. Without `replica-acks`, only planned steps count | after each step |
//! | the files of discarded writes have exactly the writes that a server has lost, each once | after each rewind and full sync |
//! | a server that has lost no writes has no such file, unless it may lack a common id | after healing |
//! | a full sync has one of the reasons in `docs/sync.md` | at each full sync |
//! | all servers get the same keys, a write succeeds, and only blocked clients wait | after healing |
//! | with `replica-acks`, reads and writes are linearizable | at the end |
//!
//! A run that fails prints its steps and the server logs. `src/seeds.rs` has the variables that select seeds. A
//! seed determines all steps. Only the threads that prepare journal files can change what a power failure loses.

mod checks;
mod clients;
mod cluster;
mod network;
mod observation;
mod primary_link;
mod run_log;
mod scenarios;
mod server;
mod stream_checks;
mod versions;
mod volatile;
mod world;
mod writes;
