//! Compares two copies of a key, and saves the copies that a move discards.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;

use crate::base::digest::Digest;
use crate::base::directory;
use crate::rdb::convert::from_rdb_value;
use crate::rdb::payload::{self, PayloadBuffer};
use crate::resp::write_command;
use crate::tool::error::ToolError;
use crate::types::digest;

/// Name of a file in the working directory. It has a SELECT and a RESTORE for each discarded copy.
pub const COPIES_FILE: &str = "discarded-copies.aof";

/// Returns true if two replies of DUMP have the same value. Their bytes also depend on the server, on the encoding, and
/// on the order of a hash table. Of a type that Cairn cannot read, only the bytes are compared.
pub fn have_same_value(one: &[u8], other: &[u8]) -> bool {
    one == other || digest_of(one).is_some_and(|digest| Some(digest) == digest_of(other))
}

fn digest_of(payload: &[u8]) -> Option<Digest> {
    let mut buffer = PayloadBuffer::default();
    let value = payload::decode(payload, u64::MAX, &mut buffer).ok()?;
    Some(digest::of_value(from_rdb_value(b"", value, None, 0).view()))
}

/// Appends a copy to the file. It is on the disk after [`sync`]. `expiry_ms` is a Unix time.
pub fn save(db: &str, key: &[u8], payload: &[u8], expiry_ms: Option<u64>) -> Result<(), ToolError> {
    let (mut commands, expiry) = (Vec::new(), expiry_ms.unwrap_or(0).to_string());
    write_command(&mut commands, &["SELECT", db]);
    write_command(&mut commands, &[b"RESTORE", key, expiry.as_bytes(), payload, b"REPLACE", b"ABSTTL"]);
    with_file(|file| file.write_all(&commands))
}

pub fn sync() -> Result<(), ToolError> {
    with_file(|file| file.sync_data().and_then(|()| directory::sync_name(COPIES_FILE.as_ref())))
}

fn with_file(work: impl FnOnce(&mut std::fs::File) -> io::Result<()>) -> Result<(), ToolError> {
    let file = OpenOptions::new().append(true).create(true).mode(0o600).open(COPIES_FILE);
    file.and_then(|mut file| work(&mut file)).map_err(|error| format!("{COPIES_FILE}: {error}").into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dump(body: &[u8], version: u8) -> Vec<u8> {
        payload::with_valid_checksum(&[body, &[version], &[0; 9]].concat())
    }

    #[test]
    fn values_are_compared_without_their_order_encoding_and_version() {
        let set = dump(b"\x02\x02\x01a\x01b", 10);
        assert!(have_same_value(&set, &dump(b"\x02\x02\x01b\x01a", 11)));
        assert!(have_same_value(&dump(b"\x00\x0212", 10), &dump(b"\x00\xc0\x0c", 12)));
        assert!(!have_same_value(&set, &dump(b"\x02\x02\x01a\x01c", 10)));
        assert!(!have_same_value(&set, &dump(b"\x01\x02\x01a\x01b", 10)), "a list is no set");
        assert!(!have_same_value(&dump(b"\x07\x00", 10), &dump(b"\x07\x01", 10)), "values of a module");
    }
}
