//! Crashes and disk errors in the middle of requests that change both keys and the catalog. The next start must find
//! the state before such a request or after it, never a mix. A restore must find the indexes before it.

use std::mem::take;
use std::path::Path;
use std::sync::Arc;
use std::{fs, thread};

use parking_lot::Mutex;

use super::change_history::ChangeHistory;
use super::clients::WorkerClients;
use super::commands::{self, RequestWords, parse_request};
use super::server::{FILE_BYTES, SimulatedServer};
use crate::base::clock;
use crate::base::key_slot::SlotId;
use crate::base::random::Rng;
use crate::engine::EffectSink;
use crate::log::checkpoint::NoPacer;
use crate::log::simulated_disk::{DiskOperation, SimulatedDisk};
use crate::persistence::catalog::read_earlier;
use crate::seeds::run_seeds;

/// Number of seeds in a normal test run.
const SEEDS: u64 = 12;
/// Number of requests for each seed. A restart follows each of them.
const REQUESTS: usize = 6;
/// Number of crash states that the test checks for each request.
const CHECKED_CRASHES: usize = 4;

/// The items of the catalog, and the sequence number of each slot that has changes.
type State = (Vec<u8>, Vec<(SlotId, u64)>);

fn state_of(server: &SimulatedServer) -> State {
    let sequences = SlotId::all_in_log().zip(server.engine.keyspace.sequences());
    (server.engine.catalog.current().indexes.encode(), sequences.filter(|(_, sequence)| *sequence > 0).collect())
}

/// Returns a single command or a transaction that changes the catalog, and usually keys.
fn random_request(rng: &mut Rng) -> Vec<RequestWords> {
    const WITH_KEYS: [&str; 2] = ["FLUSHALL", "FT.DROPINDEX own DD"];
    if rng.below(3) == 0 {
        return vec![parse_request(WITH_KEYS[rng.below(2) as usize])];
    }
    let mut requests = vec![parse_request("MULTI")];
    for _ in 0..=rng.below(4) {
        requests.push(match rng.below(6) {
            0 => parse_request(WITH_KEYS[rng.below(2) as usize]),
            1 | 2 => parse_request(&format!("FT.DICTADD words word{}", rng.next_u64())),
            _ => commands::command(rng),
        });
    }
    requests.push(parse_request("EXEC"));
    requests
}

/// Runs a random request. Returns true if a disk error refused it. Also returns copies of the disk after
/// simulated crashes.
fn run_with_crashes(server: &SimulatedServer, disk: &SimulatedDisk, rng: &mut Rng) -> (bool, Vec<SimulatedDisk>) {
    use DiskOperation::{Create, Rename, Sync, SyncDirectory, Write};
    let shared = Arc::new(Mutex::new((disk.clone(), Rng::from_seed(rng.next_u64()), Vec::new())));
    let observed = Arc::downgrade(&shared);
    disk.set_observer(move |_| {
        let Some(shared) = observed.upgrade() else { return };
        let (disk, rng, images) = &mut *shared.lock();
        images.push(if rng.below(2) == 0 { disk.after_kill() } else { disk.after_crash(rng.next_u64()) });
    });
    if rng.below(3) == 0 {
        let operation = [Create, Rename, Sync, SyncDirectory, Write][rng.below(5) as usize];
        disk.plan_failure(operation, rng.below(4), 1, libc::EIO);
    }
    let requests = random_request(rng);
    let (replies, _) = WorkerClients::new(server, 0).run(server, rng, &requests);
    // An error here makes the log fail.
    let _ = server.log.journal.make_durable();
    disk.clear_failures();
    (memchr::memmem::find(&replies, b"MISCONF").is_some(), take(&mut shared.lock().2))
}

fn run_seed(seed: u64, directory: &Path) {
    let (mut rng, history) = (Rng::from_seed(seed), Arc::new(Mutex::new(ChangeHistory::default())));
    let mut disk = SimulatedDisk::new(rng.next_u64(), FILE_BYTES);
    let image_directory = directory.join("image");
    fs::create_dir_all(&image_directory).expect("a directory");
    for _ in 0..REQUESTS {
        let server = SimulatedServer::recover(&disk, directory, &history, &mut rng).expect("a start");
        server.engine.run_no_index_jobs();
        server.engine.open_indexes();
        server.wait_until_writable(false);
        history.lock().truncate(&state_of(&server).1.into_iter().collect());
        let setup = ["FT.CREATE own PREFIX 1 own: SCHEMA tag TAG", "HSET own:1 tag a", "HSET own:2 tag b"];
        WorkerClients::new(&server, 0).run(&server, &mut rng, &setup.map(parse_request));
        server.engine.check_indexes();
        server.log.journal.make_durable().expect("nothing is wrong with the disk");

        if rng.below(2) == 0 {
            server.log.checkpoint(rng.below(2) == 0, u64::MAX, &mut NoPacer).expect("nothing is wrong with the disk");
        }
        let before = state_of(&server);
        let moment_ms = clock::unix_ms();
        while clock::unix_ms() == moment_ms {
            thread::yield_now();
        }
        let recovered_state = |image: &SimulatedDisk, rng: &mut Rng| {
            let server =
                SimulatedServer::recover(&image.after_kill(), &image_directory, &history, rng).expect("a start");
            server.log.with_history(|version, index| {
                assert_eq!(read_earlier(version, index, moment_ms).expect("a history").0.indexes.encode(), before.0);
            });
            state_of(&server)
        };
        let (is_refused, mut images) = run_with_crashes(&server, &disk, &mut rng);
        let after = state_of(&server);
        if !server.has_failed() {
            assert!(!is_refused || after == before, "a refused request has changed {before:?} to {after:?}");
            assert_eq!(recovered_state(&disk.after_kill(), &mut rng), after);
        }
        images.push(disk.after_crash(rng.next_u64()));
        // The next server uses the disk that is checked last.
        for _ in 0..CHECKED_CRASHES {
            disk = images[rng.below(images.len() as u64) as usize].after_kill();
            let found = recovered_state(&disk, &mut rng);
            assert!(found == before || found == after, "{found:?} is neither {before:?} nor {after:?}");
        }
    }
}

#[test]
fn a_crash_does_not_separate_the_catalog_from_the_keys() {
    run_seeds("catalog", SEEDS, run_seed);
}
