//! The encoding of messages between the nodes of a cluster.
//!
//! ```text
//! number  8 bytes, little-endian
//! bytes   a number with their length; the bytes
//! list    a number with its length; the items
//! exact   a float; the rest of a large integer, in 2 bytes; one byte: 1 for a stored value, 0 for a calculated one
//! cell    one byte: 0 missing, 1 null, 3 bytes follow, 4 a list of cells follows, 5 an exact follows
//! ```

use crate::expression::Scalar;
use crate::number::Number;

/// Limit for lists inside each other. The first steps of a pipeline make at most three levels.
const DEPTH_MAX: usize = 8;

#[derive(Default)]
pub struct Encoder(Vec<u8>);

impl Encoder {
    pub fn number(&mut self, number: u64) {
        self.0.extend(number.to_le_bytes());
    }

    pub fn float(&mut self, float: f64) {
        self.number(float.to_bits());
    }

    pub(crate) fn exact(&mut self, number: Number) {
        let (float, rest) = number.parts();
        self.float(float);
        self.0.extend(rest.to_le_bytes());
        self.0.push(number.is_stored().into());
    }

    pub fn bytes(&mut self, bytes: &[u8]) {
        self.number(bytes.len() as u64);
        self.0.extend_from_slice(bytes);
    }

    /// `write` must write at least one byte for each item.
    pub fn list<T>(&mut self, items: impl IntoIterator<Item = T>, mut write: impl FnMut(&mut Encoder, T)) {
        let start = self.0.len();
        self.number(0);
        let count = items.into_iter().fold(0_u64, |count, item| {
            write(self, item);
            count + 1
        });
        self.0[start..start + 8].copy_from_slice(&count.to_le_bytes());
    }

    pub fn cell(&mut self, cell: Option<&Scalar<'_>>) {
        match cell {
            None => self.0.push(0),
            Some(Scalar::Null) => self.0.push(1),
            Some(Scalar::Number(number)) => {
                self.0.push(5);
                self.exact(*number);
            }
            Some(Scalar::Text(text)) => {
                self.0.push(3);
                self.bytes(text);
            }
            Some(Scalar::List(items)) => {
                self.0.push(4);
                self.list(items, |encoder, item| encoder.cell(Some(item)));
            }
        }
    }

    pub fn finish(self) -> Vec<u8> {
        self.0
    }
}

/// Each method returns `None` if the message is damaged.
pub struct Decoder<'a>(&'a [u8]);

impl<'a> Decoder<'a> {
    /// Calls `read`, which must read the whole message.
    pub fn read_all<T>(message: &'a [u8], read: impl FnOnce(&mut Decoder<'a>) -> Option<T>) -> Option<T> {
        let mut decoder = Decoder(message);
        read(&mut decoder).filter(|_| decoder.0.is_empty())
    }

    pub fn is_at_end(&self) -> bool {
        self.0.is_empty()
    }

    pub fn number(&mut self) -> Option<u64> {
        Some(u64::from_le_bytes(self.0.split_off(..8)?.try_into().ok()?))
    }

    pub fn float(&mut self) -> Option<f64> {
        self.number().map(f64::from_bits)
    }

    pub(crate) fn exact(&mut self) -> Option<Number> {
        let number = Number::of_parts(self.float()?, i16::from_le_bytes(*self.0.split_off(..2)?.first_chunk()?));
        Some(if *self.0.split_off_first()? == 1 { number } else { number.as_calculated() })
    }

    pub fn bytes(&mut self) -> Option<&'a [u8]> {
        let length: usize = self.number()?.try_into().ok()?;
        self.0.split_off(..length)
    }

    pub fn list<T, C: FromIterator<T>>(&mut self, mut read: impl FnMut(&mut Decoder<'a>) -> Option<T>) -> Option<C> {
        let count = self.number().filter(|count| *count <= self.0.len() as u64)?;
        (0..count).map(|_| read(self)).collect()
    }

    /// The inner `None` is a missing value.
    pub fn cell(&mut self) -> Option<Option<Scalar<'a>>> {
        self.nested_cell(0)
    }

    fn nested_cell(&mut self, depth: usize) -> Option<Option<Scalar<'a>>> {
        Some(Some(match self.0.split_off_first()? {
            0 => return Some(None),
            1 => Scalar::Null,
            3 => Scalar::Text(self.bytes()?.into()),
            4 if depth < DEPTH_MAX => Scalar::List(self.list(|decoder| decoder.nested_cell(depth + 1)?)?),
            5 => Scalar::Number(self.exact()?),
            _ => return None,
        }))
    }
}
