//! Runs the seeds of a simulation on several threads.
//!
//! `CAIRN_SIM_SEEDS=1000` runs 1,000 seeds. `CAIRN_SIM_SECONDS=60` stops after 60 seconds. `CAIRN_SIM_SEED=7` runs only
//! seed 7.

use std::fs;
use std::panic::{self, AssertUnwindSafe};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use crate::base::{clock, directory};

/// A file system in memory, on which syncs take no time.
const MEMORY_DIRECTORY: &str = "/dev/shm";

fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap_or_else(|_| panic!("{name} is a number")))
}

pub(crate) fn selected_seed() -> Option<u64> {
    env_number("CAIRN_SIM_SEED")
}

/// Returns the number of seeds that the variable selects.
pub(crate) fn seed_count(default_count: u64) -> u64 {
    env_number("CAIRN_SIM_SEEDS").unwrap_or(default_count)
}

/// A new directory, if possible in memory. Dropping this value removes it.
pub(crate) struct ScratchDirectory(PathBuf);

impl ScratchDirectory {
    pub(crate) fn new(name: &str) -> ScratchDirectory {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let parent = Some(PathBuf::from(MEMORY_DIRECTORY)).filter(|path| directory::is_writable(path));
        let name = format!("cairn-{name}-{}-{}", std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed));
        let path = parent.unwrap_or_else(std::env::temp_dir).join(name);
        fs::create_dir_all(&path).expect("a directory");
        ScratchDirectory(path)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for ScratchDirectory {
    fn drop(&mut self) {
        fs::remove_dir_all(&self.0).expect("a directory");
    }
}

/// Calls `run` with each seed and a directory. Uses the first `default_count` seeds, unless a variable selects others.
pub(crate) fn run_seeds(name: &str, default_count: u64, run: impl Fn(u64, &Path) + Sync) {
    let root = ScratchDirectory::new(name);
    let seeds = match selected_seed() {
        Some(seed) => seed..seed + 1,
        None => 0..seed_count(default_count),
    };
    let (began, seconds_max) = (clock::ticks(), env_number("CAIRN_SIM_SECONDS").unwrap_or(u64::MAX));
    let is_over = || clock::ticks().nanos_since(began) / 1_000_000_000 >= seconds_max;
    let next = AtomicU64::new(seeds.start);
    let (done, failed) = (AtomicU64::new(0), AtomicU64::new(0));
    // The runs mostly wait, so several of them run in parallel.
    let threads = 2 * thread::available_parallelism().map_or(2, usize::from);
    thread::scope(|scope| {
        for thread in 0..threads {
            let directory = root.path().join(thread.to_string());
            fs::create_dir_all(&directory).expect("a directory");
            let (next, done, failed, seeds, run) = (&next, &done, &failed, &seeds, &run);
            scope.spawn(move || {
                while failed.load(Ordering::Relaxed) == 0 && !is_over() {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end {
                        return;
                    }
                    done.fetch_add(1, Ordering::Relaxed);
                    if panic::catch_unwind(AssertUnwindSafe(|| run(seed, &directory))).is_err() {
                        failed.fetch_add(1, Ordering::Relaxed);
                        eprintln!("{name}: seed {seed} failed: CAIRN_SIM_SEED={seed} runs it alone");
                    }
                }
            });
        }
    });
    println!("{name}: {} seeds", done.into_inner());
    assert_eq!(failed.into_inner(), 0, "see the seeds above");
}
