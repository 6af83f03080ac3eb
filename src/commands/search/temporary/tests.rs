//! Tests of the removal of temporary indexes. The nodes and the clock belong to the thread of the test.

use std::cell::{Cell, RefCell};

use cairn_search::Version;

use super::{IN_USE, remove_idle_indexes, remove_on_all_shards};
use crate::base::clock;
use crate::base::key_slot::SlotId;
use crate::cluster::ports::ClientAddress;
use crate::cluster::{ClusterState, Settings};
use crate::engine::Engine;
use crate::engine::cluster::actions::NoDriver;
use crate::engine::search::exchange::encode_ballot;
use crate::engine::search::shards::{PendingReply, ShardError, ShardLinks};
use crate::execution::CommandResult;
use crate::execution::replay::Replayer;
use crate::execution::testing::TestServer;
use crate::resp::ReplyError;
use crate::resp::parser::{self, RequestLimits};

const IDLE_MS: u64 = 60_000;
const NEW_KEY: &[u8] = b"{foo}new";
/// The port of a node is this number plus its place in [`NODES`].
const FIRST_PORT: u16 = 7000;

thread_local! {
    static NODES: RefCell<Vec<TestServer>> = const { RefCell::new(Vec::new()) };
    /// A subcommand of FT._SHARD, and a node. The first node pauses before it sends it there for the first time.
    static PAUSE_BEFORE: Cell<Option<(&'static str, usize)>> = const { Cell::new(None) };
}

/// A network without a bus. It runs each command on its node at once.
struct Network;

impl ShardLinks for Network {
    fn send<'a>(&'a self, _: &'a Engine, address: &ClientAddress, command: Vec<u8>) -> PendingReply<'a> {
        let mut args = Vec::new();
        parser::parse(&command, RequestLimits { bulk_bytes_max: 1 << 20, authenticated: true }, &mut args);
        let at = usize::from(address.ports.tcp - FIRST_PORT);
        if PAUSE_BEFORE.get().is_some_and(|(subcommand, node)| subcommand.as_bytes() == args[1] && node == at) {
            PAUSE_BEFORE.set(None);
            use_second_shard_during_a_pause();
            if args[1] != b"PREPARE" {
                add_key_to_second_shard();
            }
        }
        let reply = match NODES.with_borrow_mut(|nodes| nodes.get_mut(at).map(|node| node.call(&args))).as_deref() {
            None => Err(ShardError::Unavailable("Background threads reach no node".into())),
            Some([b'-', error @ .., _, _]) => Err(ShardError::Failed(ReplyError::Bytes(error.to_vec()))),
            Some(bulk) => Ok(bulk[memchr::memchr(b'\n', bulk).unwrap() + 1..bulk.len() - 2].to_vec()),
        };
        Box::new(move |_| reply)
    }

    fn close_idle(&self) {}
}

fn pass_time(duration_ms: u64) {
    clock::SIMULATED_MS.set(Some(clock::steady_ms() + duration_ms));
}

/// Returns a server with a temporary index `i` that has these keys.
fn server_with(keys: &[&str]) -> TestServer {
    // From here on, only the test moves the clock.
    pass_time(if clock::SIMULATED_MS.get().is_none() { 24 * 3_600_000 } else { 0 });
    let mut server = TestServer::new();
    assert_eq!(server.run(&format!("FT.CREATE i TEMPORARY {} SCHEMA n NUMERIC", IDLE_MS / 1000)), "+OK\r\n");
    keys.iter().for_each(|key| assert_eq!(server.run(&format!("HSET {key} n 1")), ":1\r\n"));
    server
}

/// Returns one of two primaries. Each has one key in its slots.
fn primary(number: usize) -> TestServer {
    let line = |at: usize| {
        let (port, myself) = (usize::from(FIRST_PORT) + at, if at == number { "myself," } else { "" });
        let (epoch, slots) = (at + 1, ["0-8191", "8192-16383"][at]);
        format!("{epoch:040} 127.0.0.1:{port}@1{port} {myself}master - 0 0 {epoch} connected {slots}\n")
    };
    let text = line(0) + &line(1) + "vars currentEpoch 2 lastVoteEpoch 0\n";
    let (server, state) =
        (server_with(&[["bar", "foo"][number]]), ClusterState::from_config_text(&text, Settings::default(), 1));
    server.engine.cluster.start(state.unwrap(), Box::new(NoDriver));
    server.engine.indexes.shards.links.get_or_init(|| Box::new(Network));
    server
}

fn start_cluster() {
    NODES.set(vec![primary(0), primary(1)]);
}

fn use_second_shard_during_a_pause() {
    pass_time(IDLE_MS);
    NODES.with_borrow(|nodes| nodes[1].engine.indexes.find(b"i").unwrap().note_use());
}

/// Writes the key by a replay. The test cluster has no bus, so it refuses the commands of clients with CLUSTERDOWN.
fn add_key_to_second_shard() {
    let mut replayer = Replayer::new(NODES.with_borrow(|nodes| nodes[1].engine.clone()));
    replayer.replay_command(SlotId::of_key(NEW_KEY), 0, 0, &[b"HSET", NEW_KEY, b"n", b"1"]).unwrap();
}

fn remove_from_first_node() -> CommandResult {
    let engine = NODES.with_borrow(|nodes| nodes[0].engine.clone());
    remove_on_all_shards(&engine, &engine.indexes.find(b"i").unwrap())
}

/// Returns the numbers of indexes and of keys.
fn counts(server: &mut TestServer) -> (usize, usize) {
    (server.engine.indexes.all().len(), server.run("DBSIZE")[1..].trim_end().parse().unwrap())
}

fn counts_of_nodes() -> Vec<(usize, usize)> {
    NODES.with_borrow_mut(|nodes| nodes.iter_mut().map(counts).collect())
}

#[test]
fn a_primary_that_wakes_up_keeps_the_keys_of_an_index_that_another_shard_has_used() {
    start_cluster();
    use_second_shard_during_a_pause();
    assert_eq!((remove_from_first_node(), counts_of_nodes()), (Err(IN_USE), vec![(1, 1); 2]));

    // This pause begins after the node has found the index idle on all shards.
    pass_time(IDLE_MS);
    PAUSE_BEFORE.set(Some(("PREPARE", 0)));
    assert_eq!((remove_from_first_node(), counts_of_nodes()), (Err(IN_USE), vec![(1, 1); 2]));
    assert_eq!(PAUSE_BEFORE.get(), None);

    pass_time(IDLE_MS);
    assert_eq!((remove_from_first_node(), counts_of_nodes()), (Ok(()), vec![(0, 0); 2]));
    NODES.take();
}

#[test]
fn after_a_pause_the_index_stays_with_all_its_keys_or_goes_with_them() {
    // The second shard gets a new key during the pause, which must stay.
    let (stays, goes) = ([(1, 1), (1, 2)], [(0, 0), (0, 1)]);
    for (pause, expected) in [(("EXPIRING", 1), stays), (("PURGE", 0), stays), (("PURGE", 1), goes)] {
        start_cluster();
        pass_time(IDLE_MS);
        PAUSE_BEFORE.set(Some(pause));
        assert_eq!((remove_from_first_node().is_ok(), counts_of_nodes()), (expected == goes, expected.to_vec()));
        assert!(NODES.take()[1].run("KEYS *").contains("new"));
    }
}

#[test]
fn a_temporary_index_is_dropped_with_its_keys() {
    for (command, key_count) in [("FT.DROPINDEX i", 0), ("FT.DROP i KEEPDOCS", 1)] {
        let mut server = server_with(&["a"]);
        assert_eq!((server.run(command).as_str(), counts(&mut server)), ("+OK\r\n", (0, key_count)));
    }
}

#[test]
fn a_purge_needs_a_promise_whose_time_is_not_over() {
    let [older, newer] = [1, 2].map(|unix_ms| encode_ballot(Version::default().next(unix_ms, 0)));
    let prepare = |node: &mut TestServer, ballot: &[u8]| node.call(&[b"FT._SHARD", b"PREPARE", &[0; 8], ballot]);
    let purge = |node: &mut TestServer, ballot: &[u8]| {
        (node.call(&[b"FT._SHARD", b"PURGE", ballot, b"i"]).starts_with(b"-TRYAGAIN"), counts(node).1)
    };
    let (node, refused) = (&mut primary(0), (true, 1));
    assert_eq!(purge(node, &older), refused);
    prepare(node, &older);
    pass_time(IDLE_MS);
    assert_eq!(purge(node, &older), refused);
    prepare(node, &newer);
    assert_eq!(purge(node, &older), refused);
    pass_time(IDLE_MS);
    prepare(node, &newer);
    assert_eq!(purge(node, &newer), (false, 0));
}

#[test]
fn a_read_of_a_cursor_is_a_use() {
    let mut server = server_with(&["a", "b", "c"]);
    let first = server.run("FT.AGGREGATE i * LOAD 1 n WITHCURSOR COUNT 1");
    let id = first.trim_end().rsplit(':').next().unwrap();
    pass_time(IDLE_MS - 1);
    assert!(server.run(&format!("FT.CURSOR READ i {id}")).ends_with(&format!(":{id}\r\n")));
    for (duration_ms, expected) in [(IDLE_MS - 1, (1, 3)), (1, (0, 0))] {
        pass_time(duration_ms);
        remove_idle_indexes(&mut server.executor);
        assert_eq!(counts(&mut server), expected);
    }
}
