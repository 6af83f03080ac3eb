//! A test that kills the server at random moments. No acknowledged write may be lost, and no command or transaction may
//! be there only in part.
//!
//! Writers change a data set that continues from one server to the next. A kill can happen while the server replies,
//! saves, runs a checkpoint or a compaction, shuts down or loads. The printed seed determines the commands, but not the
//! moments of the kills.
//!
//! CAIRN_KILL_SEED sets the seed, and CAIRN_KILLS the number of kills.

mod model;
mod writer;

use std::time::Duration;

use self::writer::{WRITERS, Writer, now_ms};
use crate::support::{Client, DataDirectory, Random, Server, read_dataset, seed_from_environment};

const KILLS: usize = 100;
/// One database that all writers share, and two for each writer.
const DATABASES: usize = 1 + 2 * WRITERS;
/// Longest time from the end of loading to the kill.
const RUN_MS_MAX: usize = 250;
/// Longest time from the start to the kill, for servers that are killed while they load.
const START_MS_MAX: usize = 60;

/// Starts background jobs again and again until the server ends.
fn start_background_jobs(client: &mut Client, random: &mut Random) {
    loop {
        let command = random.pick(&["SAVE", "BGSAVE", "BGREWRITEAOF"]);
        let Some(reply) = client.try_command(&[command]) else {
            return;
        };
        if reply.is_error() {
            let text = reply.error();
            let busy = text.contains("in progress") || text.contains("is active");
            // SAVE replies at its end, and SIGTERM cancels it.
            let is_cancelled = ["cancelled", "interrupted", "shutting down"].iter().any(|word| text.contains(word));
            assert!(busy || command == "SAVE" && is_cancelled, "{command} => {text}");
        }
        // A random pause, so that the kill can happen during a job or between two jobs.
        std::thread::sleep(Duration::from_millis(random.below(60) as u64));
    }
}

#[test]
fn kills_at_random_moments_lose_nothing() {
    let seed = seed_from_environment("CAIRN_KILL_SEED");
    let kills = std::env::var("CAIRN_KILLS").map_or(KILLS, |text| text.parse().expect("CAIRN_KILLS is a number"));
    println!("CAIRN_KILL_SEED={seed}");
    let mut random = Random::new(seed);
    let directory = DataDirectory::new();
    let mut writers: Vec<Writer> = (0..WRITERS).map(|number| Writer::new(number, random.next())).collect();
    let mut ended_ms = now_ms();
    let mut killed = 0;
    let mut unacknowledged_count = 0;
    while killed < kills {
        let threads = random.pick(&["1", "2", "3"]);
        let policy = random.pick(&["everysec", "always", "no"]);
        let checkpoint_bytes = random.pick(&["64kb", "1mb", "8mb"]);
        let arguments = ["--io-threads", threads, "--appendfsync", policy, "--log-checkpoint-bytes", checkpoint_bytes];
        while killed < kills && random.chance(15) {
            let mut server = Server::spawn_on(&directory, &arguments);
            std::thread::sleep(Duration::from_millis(random.below(START_MS_MAX) as u64));
            server.kill();
            killed += 1;
        }

        let mut server = Server::start_on(&directory, &arguments);
        let began_ms = now_ms();
        let found = read_dataset(&mut server.client(), 0..DATABASES);
        let read_between_ms = (began_ms, now_ms());
        for writer in &mut writers {
            match writer.resume(&found, ended_ms, read_between_ms) {
                Ok(count) => unacknowledged_count += count,
                Err(text) => panic!("seed {seed}, after {killed} kills, {arguments:?}: {text}"),
            }
        }

        let mut clients: Vec<Client> = (0..WRITERS).map(|_| server.client()).collect();
        let mut job_client = server.client();
        let job_random = random.chance(60).then(|| Random::new(random.next()));
        let sends_sigterm = random.chance(5);
        let mut has_exited = true;
        let run_time = Duration::from_millis(random.below(RUN_MS_MAX) as u64);
        std::thread::scope(|scope| {
            for (writer, client) in writers.iter_mut().zip(&mut clients) {
                scope.spawn(|| writer.run(client));
            }
            if let Some(mut random) = job_random {
                scope.spawn(move || start_background_jobs(&mut job_client, &mut random));
            }
            std::thread::sleep(run_time);
            if sends_sigterm {
                server.signal("TERM");
                has_exited = server.exits_in_time();
            }
            // Always kills the server, because the writers run until their connections end.
            server.kill();
            killed += 1;
        });
        assert!(has_exited, "the server did not end after SIGTERM");
        ended_ms = now_ms();
    }
    let acknowledged: u64 = writers.iter().map(|writer| writer.acknowledged_count).sum();
    println!("{acknowledged} operations were acknowledged; {unacknowledged_count} others took effect before a kill");
    assert!(acknowledged > 0, "no operation was acknowledged");
}
