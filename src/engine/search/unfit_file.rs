//! Remembers which indexes did not fit into the memory. After a start, they are built after the others. So they cannot
//! take the room of an index that has fitted.
//!
//! The file has one line for each index: the 64-bit XXH3 hash of its name, in hexadecimal digits. It only changes the
//! order of builds. So it may be old, damaged or missing, and needs no fsync.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use crate::config::Config;
use crate::log::disk::Disk;
use crate::log::pending_file::replace_unsynced;

const FILE_NAME: &str = "cairn-unfit-indexes";

pub(super) struct UnfitFile(Mutex<BTreeSet<u64>>);

fn path(config: &Config) -> PathBuf {
    Path::new(&config.dir).join(FILE_NAME)
}

impl UnfitFile {
    pub fn read(config: &Config) -> UnfitFile {
        let text = fs::read_to_string(path(config)).unwrap_or_default();
        UnfitFile(Mutex::new(text.lines().filter_map(|line| u64::from_str_radix(line, 16).ok()).collect()))
    }

    pub fn contains(&self, name: &[u8]) -> bool {
        self.0.lock().contains(&xxh3_64(name))
    }

    /// Writes the file if the names have changed. Without names, removes it.
    pub fn update<'n>(&self, config: &Config, names: impl Iterator<Item = &'n [u8]>) {
        let hashes: BTreeSet<u64> = names.map(xxh3_64).collect();
        let mut stored = self.0.lock();
        if std::mem::replace(&mut *stored, hashes.clone()) == hashes {
            return;
        }
        let text: String = hashes.iter().map(|hash| format!("{hash:016x}\n")).collect();
        let write = |disk| replace_unsynced(&disk, FILE_NAME, |file| file.write_all(text.as_bytes()));
        if text.is_empty() || !config.appendonly && config.save.is_empty() {
            // A file that stays only changes the order of builds.
            let _ = fs::remove_file(path(config));
        } else if let Err(error) = Disk::existing(&config.dir).and_then(write) {
            tracing::warn!("Cannot write {}: {error}.", path(config).display());
        }
    }
}
