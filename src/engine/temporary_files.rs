//! Temporary files for bytes that do not fit into the memory. They are in the data directory, but have no name.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;

use crate::base::budget::Budget;
use crate::base::read_only_map;
use crate::log::disk::{self, Disk};
use crate::log::space::{Claim, Purpose, SpaceAccount};

/// The account of the log in the data directory, which is the working directory of the process.
static ACCOUNT: Mutex<Weak<SpaceAccount>> = Mutex::new(Weak::new());

/// Sets the account that temporary files ask for space. `None` means that there is no log.
pub fn set_account(account: Option<&Arc<SpaceAccount>>) {
    *ACCOUNT.lock() = account.map_or(Weak::new(), Arc::downgrade);
}

fn account() -> io::Result<Arc<SpaceAccount>> {
    let of_log = ACCOUNT.lock().upgrade();
    of_log.map_or_else(|| SpaceAccount::open(Arc::new(Disk::read_only(Path::new("."))?), 0), Ok)
}

/// Creates a temporary file. Its space is free again when it is closed.
pub fn temporary_file() -> io::Result<File> {
    disk::unnamed_file(".")
}

/// Returns true if temporary files in the data directory can grow by `bytes`, and still leave space for the log.
pub fn has_temporary_space(bytes: u64) -> bool {
    account().and_then(|account| account.claim(Purpose::Temporary, bytes)).is_ok()
}

/// The bytes of a temporary file, which count in the account while the file exists.
struct EffectFile {
    bytes: Bytes,
    _claim: Claim,
}

impl AsRef<[u8]> for EffectFile {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Keeps effects in the room that the data leaves free, or else in a file. On a full disk, they stay in memory.
#[cold]
pub fn store_effects(mut effects: Vec<u8>, budget: &Budget) -> Bytes {
    let in_file = |effects: &[u8]| {
        let _claim = account()?.claim_effect_file(effects.len() as u64)?;
        let mut file = temporary_file()?;
        file.write_all(effects)?;
        read_only_map::map_unlinked(file).map(|bytes| Bytes::from_owner(EffectFile { bytes, _claim }))
    };
    // Leased memory also needs this room.
    if !budget.has_room_for_data(budget.leased_bytes() + effects.len() as u64)
        && let Ok(bytes) = in_file(&effects)
    {
        return bytes;
    }
    effects.shrink_to_fit();
    effects.into()
}
