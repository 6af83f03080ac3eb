//! Reads and writes the items of a module's value one by one, for the crates that know their order.

use std::io::{self, Read, Write};

use super::checksum_reader::ChecksumReader;
use super::error::RdbError;
use super::module_data::tag;
use super::primitives::RdbEncoder;

/// Each method returns `None` if the next item has another type, or if the file has an error.
pub(in crate::types) struct FieldReader<'s, R: Read> {
    source: &'s mut ChecksumReader<R>,
    error: Option<RdbError>,
}

impl<'s, R: Read> FieldReader<'s, R> {
    pub fn new(source: &'s mut ChecksumReader<R>) -> FieldReader<'s, R> {
        FieldReader { source, error: None }
    }

    pub fn next_integer(&mut self) -> Option<u64> {
        self.take(tag::UNSIGNED, ChecksumReader::read_length)
    }

    pub fn next_double(&mut self) -> Option<f64> {
        self.take(tag::DOUBLE, ChecksumReader::read_array).map(f64::from_le_bytes)
    }

    pub fn next_text(&mut self) -> Option<Vec<u8>> {
        let mut text = Vec::new();
        self.take(tag::STRING, |source| source.read_string(&mut text)).map(|()| text)
    }

    /// Gives `visit` a text in pieces. Also returns `None` if the text has another length than `len`.
    pub fn visit_next_text(&mut self, len: u64, visit: impl FnMut(&[u8])) -> Option<()> {
        self.take(tag::STRING, |source| source.visit_string(len, visit))
    }

    /// Reads the end of the items. Fails with the error of the file, or else with `what`, which describes the value.
    pub fn finish<T>(mut self, value: Option<T>, what: &'static str) -> Result<T, RdbError> {
        let value = value.and_then(|value| self.take(tag::END, |_| Ok(value)));
        value.ok_or_else(|| self.error.unwrap_or_else(|| self.source.damaged_before(0, what)))
    }

    fn take<T>(&mut self, tag: u64, read: impl FnOnce(&mut ChecksumReader<R>) -> Result<T, RdbError>) -> Option<T> {
        let field = self.source.read_length().and_then(|found| (found == tag).then(|| read(self.source)).transpose());
        field.map_err(|error| self.error = Some(error)).ok().flatten()
    }
}

impl<W: Write> RdbEncoder<W> {
    pub(in crate::types) fn write_integer_field(&mut self, integer: u64) -> io::Result<()> {
        self.write_length(tag::UNSIGNED).and_then(|()| self.write_length(integer))
    }

    pub(in crate::types) fn write_double_field(&mut self, double: f64) -> io::Result<()> {
        self.write_length(tag::DOUBLE).and_then(|()| self.out.write_all(&double.to_le_bytes()))
    }

    pub(in crate::types) fn write_text_field(&mut self, text: &[u8]) -> io::Result<()> {
        self.write_length(tag::STRING).and_then(|()| self.write_string(text))
    }
}
