//! Temporary files for bytes that do not fit into the memory. They are in the data directory, but have no name.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

use bytes::Bytes;

use crate::base::budget::Budget;
use crate::base::read_only_map;
use crate::log::disk::{self, Disk};
use crate::log::storage::Storage;

/// Disk space that temporary files leave for the log.
const LOG_SPACE_BYTES: u64 = 64 << 20;

/// Creates a temporary file. Its space is free again when it is closed.
pub fn temporary_file() -> io::Result<File> {
    disk::unnamed_file(".")
}

/// Returns true if temporary files in the data directory can grow by `bytes`, and still leave space for the log.
pub fn has_temporary_space(bytes: u64) -> bool {
    let free_bytes = Disk::read_only(Path::new(".")).and_then(|disk| disk.free_bytes());
    free_bytes.is_ok_and(|free_bytes| free_bytes >= bytes + LOG_SPACE_BYTES)
}

/// Keeps effects in the room that the data leaves free, or else in a file. On a full disk, they stay in memory.
#[cold]
pub fn store_effects(mut effects: Vec<u8>, budget: &Budget) -> Bytes {
    let in_file = |effects: &[u8]| {
        let mut file = temporary_file()?;
        file.write_all(effects)?;
        read_only_map::map_unlinked(file)
    };
    // Leased memory also needs this room.
    if !budget.has_room_for_data(budget.leased_bytes() + effects.len() as u64)
        && has_temporary_space(effects.len() as u64)
        && let Ok(bytes) = in_file(&effects)
    {
        return bytes;
    }
    effects.shrink_to_fit();
    effects.into()
}
