//! Encodes the writes of this server for the stream.
//!
//! A write needs its length first, to reserve its offsets. Then it is encoded directly into its queue or block.
//! [`Encode::encode`] does both steps: in the first step, its output only counts the bytes.

use bytes::Bytes;

use crate::base::number::DecimalText;
use crate::base::pieces::Pieces;
use crate::log::replication::Databases;
use crate::store::DbIndex;

/// Length of the longest SELECT.
pub(super) const SELECT_BYTES_MAX: usize = b"*2\r\n$6\r\nSELECT\r\n$5\r\n65535\r\n".len();

/// A receiver of encoded bytes.
pub trait Output: Sized {
    fn put(&mut self, bytes: &[u8]);

    /// Writes the line that begins an array or a string. For speed, counts below 1,000 use arrays of a fixed size.
    #[inline(always)]
    fn put_head(&mut self, kind: u8, count: usize) {
        let digit = |number: usize| b'0' + number as u8;
        match count {
            0..10 => self.put(&[kind, digit(count), b'\r', b'\n']),
            10..100 => self.put(&[kind, digit(count / 10), digit(count % 10), b'\r', b'\n']),
            100..1000 => self.put(&[kind, digit(count / 100), digit(count / 10 % 10), digit(count % 10), b'\r', b'\n']),
            _ => {
                self.put(&[kind]);
                self.put(DecimalText::new(count as i64).as_bytes());
                self.put(b"\r\n");
            }
        }
    }

    #[inline(always)]
    fn put_command(&mut self, arguments: &[&[u8]]) {
        self.put_head(b'*', arguments.len());
        for argument in arguments {
            self.put_head(b'$', argument.len());
            self.put(argument);
            self.put(b"\r\n");
        }
    }

    #[inline(always)]
    fn put_select(&mut self, db: DbIndex) {
        self.put_command(&[b"SELECT", DecimalText::new(i64::from(db)).as_bytes()]);
    }
}

impl Output for Vec<u8> {
    #[inline(always)]
    fn put(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }
}

/// Fills the slice from its start.
impl Output for &mut [u8] {
    #[inline(always)]
    fn put(&mut self, bytes: &[u8]) {
        let (first, rest) = std::mem::take(self).split_at_mut(bytes.len());
        first.copy_from_slice(bytes);
        *self = rest;
    }
}

/// An output that only counts the bytes.
struct Length(usize);

impl Output for Length {
    #[inline(always)]
    fn put(&mut self, bytes: &[u8]) {
        self.0 += bytes.len();
    }
}

#[inline(never)]
pub(super) fn select_length(db: DbIndex) -> usize {
    let mut length = Length(0);
    length.put_select(db);
    length.0
}

/// One or more commands that enter the stream in one piece.
pub trait Encode {
    fn databases(&self) -> Databases;

    /// Writes the commands. The stream must already have selected the database of the first command.
    fn encode(&self, to: &mut impl Output);

    #[inline(always)]
    fn length(&self) -> usize {
        let mut length = Length(0);
        self.encode(&mut length);
        length.0
    }
}

/// Commands of one database that do not form a transaction.
pub struct SeparateCommands<I> {
    pub db: DbIndex,
    pub commands: I,
}

impl<'c, C: AsRef<[&'c [u8]]>, I: IntoIterator<Item = C> + Clone> Encode for SeparateCommands<I> {
    #[inline(always)]
    fn databases(&self) -> Databases {
        Databases { first: self.db, last: self.db }
    }

    #[inline(always)]
    fn encode(&self, to: &mut impl Output) {
        for command in self.commands.clone() {
            to.put_command(command.as_ref());
        }
    }
}

/// Commands for the replication stream that are not yet appended. They come from one transaction, one script or one
/// command of a client. If there are several, the stream wraps them in MULTI/EXEC.
#[derive(Debug, Default)]
pub struct ReplicationCommands {
    /// The commands, with a SELECT at each change of the database.
    encoded: Pieces,
    count: usize,
    /// `None` if there is no command.
    databases: Option<Databases>,
}

impl ReplicationCommands {
    pub fn push(&mut self, db: DbIndex, arguments: &[&[u8]]) {
        let databases = self.databases.get_or_insert(Databases { first: db, last: db });
        if std::mem::replace(&mut databases.last, db) != db {
            self.encoded.open().put_select(db);
        }
        self.encoded.open().put_command(arguments);
        self.count += 1;
    }

    /// See [`Pieces::close_if_full`].
    #[inline]
    pub fn store_full_piece(&mut self, store: impl FnOnce(Vec<u8>) -> Bytes) {
        self.encoded.close_if_full(store);
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub fn clear(&mut self) {
        self.encoded.clear();
        (self.count, self.databases) = (0, None);
    }
}

impl Encode for ReplicationCommands {
    fn databases(&self) -> Databases {
        self.databases.expect("a write has at least one command")
    }

    fn encode(&self, to: &mut impl Output) {
        if self.count > 1 {
            to.put_command(&[b"MULTI"]);
        }
        self.encoded.iter().for_each(|piece| to.put(piece));
        if self.count > 1 {
            to.put_command(&[b"EXEC"]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::write_command;

    #[test]
    fn commands_have_the_bytes_of_the_protocol_and_the_measured_length() {
        for size in [0, 9, 10, 99, 100, 999, 1000, 12_345] {
            let value = vec![b'v'; size];
            for arguments in [vec![&value[..]], vec![&b"a"[..]; size]] {
                let (write, mut expected) = (SeparateCommands { db: 0, commands: [&arguments[..]] }, Vec::new());
                write_command(&mut expected, &arguments);
                let mut bytes = vec![0; write.length()];
                write.encode(&mut &mut bytes[..]);
                assert!(bytes == expected, "{size}");
            }
        }
        assert_eq!(select_length(DbIndex::MAX), SELECT_BYTES_MAX);
    }
}
