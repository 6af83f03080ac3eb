//! A test over several runs of a server on the same directory. In each run, the server starts with the default
//! configuration, clients overwrite the same keys many times, and then the server ends in one of the usual ways. A
//! redis-server runs the same commands, and both must have the same data.
//!
//! Each run also checks that the process ends quickly, that writers are as fast as in the first run, and that the
//! journal, the disk and the memory do not grow without limit.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::support::{
    Client, DataDirectory, Random, Reply, Server, Stopwatch, assert_same, check, encode_command, read_dataset,
    seed_from_environment, wait_until, wait_within,
};

const RUNS: usize = 10;
const ENDINGS: [&str; 5] = ["INT", "TERM", "SHUTDOWN", "SHUTDOWN NOSAVE", "KILL"];
const KEYS: usize = 2_000;
const VALUE_BYTES_MAX: usize = 4 << 10;
/// Bytes of values that are written in one run. All runs together write more than the journal may hold.
const RUN_BYTES: usize = 50 << 20;
/// Number of commands in one pipeline.
const BATCH: usize = 200;
/// Number of commands that are sent without a pipeline.
const SINGLE_COMMANDS: usize = 200;

/// Longest time of a normal stop.
const STOP_MAX: Duration = Duration::from_secs(10);
/// The commands of a run may take `SLOWDOWN_MAX` times as long as in the first run, plus `SLOWDOWN_FLOOR` for a busy
/// machine.
const SLOWDOWN_MAX: u32 = 10;
const SLOWDOWN_FLOOR: Duration = Duration::from_secs(5);
/// A checkpoint starts when the journal has 256 MiB, which is the default. The journal still grows while it runs.
const JOURNAL_BYTES_MAX: u64 = 450 << 20;
/// When the writes have ended, a checkpoint starts earlier.
const QUIET_JOURNAL_BYTES_MAX: u64 = 64 << 20;
/// Longest time until this checkpoint ends. It starts after five seconds without writes, and uses only a part of a
/// core.
const SHRINK_MAX: Duration = Duration::from_secs(60);
/// For the journal, the slot logs, spare files and a snapshot.
const DISK_BYTES_MAX: u64 = 1 << 30;
/// The data needs about 10 MB.
const USED_MEMORY_BYTES_MAX: u64 = 100 << 20;

/// Returns the commands of a run, in pipelines. They overwrite each key many times.
fn run_commands(random: &mut Random, number: usize) -> Vec<Vec<u8>> {
    let noise: Vec<u8> = (0..2 * VALUE_BYTES_MAX).map(|_| random.next() as u8).collect();
    let (mut batches, mut written) = (Vec::new(), 0);
    while written < RUN_BYTES {
        let mut batch = Vec::new();
        for _ in 0..BATCH {
            let key = format!("key:{}", random.below(KEYS));
            let start = random.below(VALUE_BYTES_MAX);
            let value = &noise[start..start + random.below(VALUE_BYTES_MAX)];
            written += value.len();
            let (key, counter) = (key.as_bytes(), format!("counter:{}", random.below(KEYS)));
            batch.extend(match random.below(20) {
                0 => encode_command(&[b"DEL".as_slice(), key]),
                1 => encode_command(&[b"SET".as_slice(), key, value, b"PXAT", b"4000000000000"]),
                2 => encode_command(&["INCR", &counter]),
                3 => encode_command(&["RENAME", "run", "run"]),
                _ => encode_command(&[b"SET".as_slice(), key, value]),
            });
        }
        batches.push(batch);
    }
    batches[0].splice(0..0, encode_command(&["SET", "run", &number.to_string()]));
    batches
}

/// Sends the commands of a run, and returns how long the server took.
fn send_commands(server: &Server, batches: &[Vec<u8>]) -> Duration {
    let mut client = server.client();
    let started = Instant::now();
    for (number, batch) in batches.iter().enumerate() {
        client.send(batch);
        for _ in 0..BATCH + usize::from(number == 0) {
            let reply = client.reply();
            assert!(!reply.is_error(), "{reply:?}");
        }
    }
    for number in 0..SINGLE_COMMANDS {
        assert_eq!(client.command(&["SET", "single", &number.to_string()]), Reply::ok());
    }
    started.elapsed()
}

fn stop(server: &mut Server, ending: &str) {
    let mut watch = Stopwatch::start(server);
    match ending {
        "KILL" => return server.kill(),
        "INT" | "TERM" => server.signal(ending),
        command => server.client().send_line(command),
    }
    wait_until("the server ends", || {
        server.has_ended() || {
            assert!(watch.elapsed() < STOP_MAX, "{ending} takes too long");
            false
        }
    });
    assert_eq!(server.wait_exit(), Some(0), "{ending}");
}

/// Returns the size of a directory on the disk in bytes.
fn disk_bytes(directory: &Path) -> u64 {
    let entries = fs::read_dir(directory).expect("the directory");
    // Ignores files that the server removes at the same time.
    let sizes = entries.filter_map(|entry| {
        let (path, metadata) = entry.ok().and_then(|entry| Some((entry.path(), entry.metadata().ok()?)))?;
        Some(if metadata.is_dir() { disk_bytes(&path) } else { metadata.blocks() * 512 })
    });
    sizes.sum()
}

fn number(client: &mut Client, section: &str, field: &str) -> u64 {
    client.info(section, field).parse().expect("a number")
}

#[test]
#[ignore = "slow: make slow-tests runs it"]
fn ten_runs_on_the_same_directory() {
    let seed = seed_from_environment("CAIRN_LIFE_SEED");
    println!("CAIRN_LIFE_SEED={seed}");
    let mut random = Random::new(seed);
    let (ours, theirs) = (DataDirectory::new(), DataDirectory::new());
    // Cairn has a log by default, redis-server does not.
    let redis_arguments = ["--appendonly", "yes"];
    let mut first_duration = None;
    for run in 0..RUNS {
        let ending = ENDINGS[run % ENDINGS.len()];
        let what = format!("run {run}, which ends with {ending}");
        let (mut server, mut redis) = (Server::start_on(&ours, &[]), Server::start_redis_on(&theirs, &redis_arguments));
        let found = read_dataset(&mut server.client(), [0]);
        assert_same(&format!("the start of {what}"), &read_dataset(&mut redis.client(), [0]), &found);
        assert!(run == 0 || found.len() > KEYS, "{} keys", found.len());

        let batches = run_commands(&mut random, run);
        send_commands(&redis, &batches);
        let mut watch = Stopwatch::start(&server);
        let first = *first_duration.get_or_insert(send_commands(&server, &batches));
        let duration = watch.elapsed();
        let limit = first * SLOWDOWN_MAX + SLOWDOWN_FLOOR;
        assert!(duration < limit, "{what}: the commands took {duration:?}, and {first:?} in the first run");

        let mut client = server.client();
        let journal_bytes = number(&mut client, "persistence", "log_journal_bytes");
        assert!(journal_bytes < JOURNAL_BYTES_MAX, "{what}: {journal_bytes} bytes of journal");
        let used_bytes = number(&mut client, "memory", "used_memory");
        assert!(used_bytes < USED_MEMORY_BYTES_MAX, "{what}: {used_bytes} bytes of memory");
        let bytes = disk_bytes(&ours.path(""));
        assert!(bytes < DISK_BYTES_MAX, "{what}: {bytes} bytes on the disk");
        println!("{what}: the commands took {duration:?}, journal {journal_bytes}, memory {used_bytes}, disk {bytes}");

        stop(&mut server, ending);
        stop(&mut redis, ending);
    }
    let server = Server::start_on(&ours, &[]);
    let mut client = server.client();
    check(&mut client, &format!("GET run => \"{}\"", RUNS - 1));
    wait_within(SHRINK_MAX, "the journal shrinks when there are few writes", || {
        number(&mut client, "persistence", "log_journal_bytes") < QUIET_JOURNAL_BYTES_MAX
    });
}
