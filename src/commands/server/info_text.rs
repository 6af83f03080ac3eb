//! Writes the lines of INFO.

use std::borrow::Cow;
use std::fmt::Display;
use std::io::Write;

use crate::base::number::format_bytes;
use crate::base::quoting::escape;
use crate::engine::memory::eviction::UsedMemory;
use crate::store::key_counts::DbCounts;

/// Text of the reply. Writing to memory cannot fail, so the results of `write!` are ignored.
pub(super) struct InfoText {
    pub lines: Vec<u8>,
    /// Statistics of the databases, for several sections. Collected only once, because the collection visits all slots.
    pub db_counts: Option<Vec<DbCounts>>,
    /// Used memory before the reply was allocated.
    pub used: UsedMemory,
}

impl InfoText {
    pub fn heading(&mut self, name: &str) {
        let _ = write!(self.lines, "# {name}\r\n");
    }

    /// Writes one line, whatever characters `name` and `value` have.
    pub fn field(&mut self, name: &str, value: impl Display) {
        let start = self.lines.len();
        self.lines.extend_from_slice(name.as_bytes());
        self.lines.push(b':');
        let _ = write!(self.lines, "{value}");
        self.end_line(start);
    }

    /// Escapes and ends the line that begins at `start`.
    fn end_line(&mut self, start: usize) {
        let line = &self.lines[start..];
        // Without an early exit, the compiler can check many bytes at once.
        let is_plain = line.iter().fold(true, |is_plain, byte| is_plain & matches!(byte, b' '..=b'~'));
        if !is_plain && let Cow::Owned(escaped) = escape(line, &[]) {
            self.lines.truncate(start);
            self.lines.extend_from_slice(escaped.as_bytes());
        }
        self.lines.extend_from_slice(b"\r\n");
    }

    /// Writes a field under two names. The second one is that of Valkey, or of an earlier release.
    pub fn aliased_field(&mut self, names: [&str; 2], value: impl Display) {
        names.iter().for_each(|name| self.field(name, &value));
    }

    pub fn zeros(&mut self, names: &[&'static str]) {
        for name in names {
            self.lines.extend_from_slice(name.as_bytes());
            self.lines.extend_from_slice(b":0\r\n");
        }
    }

    pub fn ratio(&mut self, name: &str, value: f64) {
        let _ = write!(self.lines, "{name}:{value:.2}\r\n");
    }

    /// Writes a size in bytes, and again in a readable unit.
    pub fn bytes(&mut self, name: &str, bytes: u64) {
        self.field(name, bytes);
        let _ = write!(self.lines, "{name}_human:{}\r\n", format_bytes(bytes));
    }
}

/// Returns `text` as one value in a field of the form `key=value,key=value`.
pub(super) fn item(text: &str) -> Cow<'_, str> {
    escape(text.as_bytes(), &[',', '='])
}
