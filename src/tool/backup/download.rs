//! Gets an RDB file from a server by a full sync, and stores the keys of some slots.

use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

use super::manifest::{self, HashedFile, Part};
use super::with_path;
use crate::base::key_slot::SlotId;
use crate::base::slot_set::SlotSet;
use crate::rdb::RdbFault;
use crate::rdb::filter::{CopyError, copy_keys};
use crate::replication::psync::PsyncReply;
use crate::replication::replica::VALKEY_VERSION;
use crate::tool::cluster::Credentials;
use crate::tool::cluster::client::Client;
use crate::tool::cluster::view::is_valkey;

/// Longest time for which a server may send nothing.
const SILENCE_MAX: Duration = Duration::from_secs(120);
const LINE_BYTES_MAX: u64 = 4096;

/// Why a file was not written.
#[derive(Debug)]
pub(super) enum Failure {
    /// A later attempt may succeed.
    Temporary(String),
    Permanent(String),
}

/// Classifies an error of [`Client`].
impl From<String> for Failure {
    fn from(error: String) -> Failure {
        let is_refusal = ["NOAUTH ", "NOPERM ", "WRONGPASS ", "ERR "].iter().any(|code| error.contains(code));
        if is_refusal { Failure::Permanent(error) } else { Failure::Temporary(error) }
    }
}

/// A full sync that has begun. The server has fixed the state that it sends.
pub(super) struct Download {
    address: String,
    input: BufReader<TcpStream>,
    /// The position of this state in the replication stream.
    pub replication_id: String,
    pub offset: u64,
}

impl Download {
    /// Asks a server for its current data set, or for that of the Unix time `moment_ms`.
    pub fn begin(address: &str, credentials: &Credentials, moment_ms: Option<u64>) -> Result<Download, Failure> {
        let mut client = Client::connect_within(address, credentials, SILENCE_MAX)?;
        client.run(&["REPLCONF", "capa", "eof", "rdb-only", "1"])?;
        if let Some(moment_ms) = moment_ms {
            client.run(&["REPLCONF", "rdb-at", &moment_ms.to_string()])?;
        } else if is_valkey(&client.text(&["INFO", "server"])?) {
            // Without the version, Valkey cannot send hash fields that expire.
            client.run(&["REPLCONF", "version", VALKEY_VERSION])?;
        }
        let mut input = BufReader::new(client.send_last(&["PSYNC", "?", "-1"])?);
        let line = read_line(&mut input, address)?;
        let Ok(PsyncReply::FullSync { replication_id, offset, .. }) = PsyncReply::parse(&line) else {
            return Err(format!("{address}: {}", line.escape_debug()).into());
        };
        Ok(Download { address: address.into(), input, replication_id: replication_id.into(), offset })
    }

    /// Writes the keys of `slots` to the file `name` in `directory`, and syncs it. Also returns the slots that have keys.
    /// After an error, there is no file.
    pub fn store(mut self, directory: &Path, name: String, slots: SlotSet) -> Result<(Part, SlotSet), Failure> {
        let (address, path) = (&self.address, directory.join(&name));
        // The line has the length or the delimiter. An RDB file needs neither, because it marks its own end.
        if !read_line(&mut self.input, address)?.starts_with('$') {
            return Err(Failure::Temporary(format!("{address} has sent no data set")));
        }
        let failed = |error| Failure::Permanent(with_path(&path, error));
        let (mut file, mut used) = (HashedFile::new(manifest::create_file(&path).map_err(failed)?), SlotSet::default());
        let keeps = |key: &[u8]| {
            Some(SlotId::of_key(key)).filter(|slot| slots.contains(*slot)).map(|slot| used.insert(slot)).is_some()
        };
        let copied = copy_keys(self.input, &mut file, keeps).map_err(|error| match error {
            CopyError::Write(error) => failed(error),
            CopyError::Read(error) if matches!(error.fault, RdbFault::Io(_) | RdbFault::Truncated) => {
                Failure::Temporary(format!(
                    "{address} has sent only a part of its data. Its server log may tell why. {error}"
                ))
            }
            CopyError::Read(error) => Failure::Permanent(format!("{address}: {error}")),
        });
        match copied.and_then(|keys| file.file.sync_all().map(|()| keys).map_err(failed)) {
            Ok(keys) => {
                let (bytes, sha256) = file.finish();
                Ok((Part { file: name, node: self.address, slots, keys, bytes, sha256 }, used))
            }
            Err(failure) => fs::remove_file(&path).map_err(failed).and(Err(failure)),
        }
    }
}

/// Returns the next line that is not empty. A server sends empty lines while it prepares its data set.
fn read_line(input: &mut BufReader<TcpStream>, address: &str) -> Result<String, String> {
    loop {
        let mut line = Vec::new();
        match input.take(LINE_BYTES_MAX).read_until(b'\n', &mut line).map_err(|error| format!("{address}: {error}"))? {
            0 => return Err(format!("{address} has closed the connection. Its server log may tell why")),
            _ if line.trim_ascii().is_empty() => {}
            _ => return Ok(String::from_utf8_lossy(line.trim_ascii()).into_owned()),
        }
    }
}
