//! The lowest layer: time, random numbers, hashing and number formats. No other layer reads the clock or the entropy of
//! the system.

pub mod budget;
pub mod clock;
pub mod crc64;
mod decimal_digits;
pub mod digest;
pub mod directory;
pub mod double;
pub mod file_lock;
pub mod fixed_point;
pub mod glob;
pub mod hash;
#[cfg(any(test, feature = "testing"))]
pub mod interruption;
pub mod key_slot;
pub mod lock_order;
pub mod long_double;
pub mod lzf;
pub mod memory;
pub mod memory_limit;
pub mod number;
pub mod open_files;
pub mod pieces;
pub mod process;
pub mod process_title;
pub mod quoting;
pub mod random;
pub mod read_only_map;
#[cfg(any(test, feature = "testing"))]
pub mod register_history;
pub mod relocator;
pub mod resident;
pub mod send_ring;
pub mod sha1;
pub mod slot_set;
pub mod spelling;
pub mod supervisor;
pub mod tcp;
pub mod time_slice;
pub mod timestamp;
pub mod user_data;
pub mod version;
pub mod write_back;
