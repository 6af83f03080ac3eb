//! A compressed chunk of Redis. The first sample is in the fields. The bits have a timestamp and a value for each
//! later sample.
//!
//! ```text
//! fields     size in bytes, number of samples, number of bits, first value, first timestamp, last timestamp,
//!            last delta, last value, leading and trailing zeros of the window, the bits. Values are integers here.
//! timestamp  the change of the delta. 0 means no change. Otherwise 1 to 6 times 1, a 0 unless there were six,
//!            and a signed number with 5, 8, 11, 15, 32 or 64 bits
//! value      the XOR with the previous value: 0 if it is 0
//!        or  1, 0, the bits within the window
//!        or  1, 1, leading zeros (5 bits), width - 1 (6 bits), the bits within this new window
//! ```

use super::fields::{Out, read_integers, write_integers};
use crate::bytes::{BitReader, BitWriter};
use crate::{Error, Field, Sample, Source, check};

const CHANGE_WIDTHS: [u32; 6] = [5, 8, 11, 15, 32, 64];
const LEADING_WIDTH: u32 = 5;
const LENGTH_WIDTH: u32 = 6;

/// The state after a sample.
struct Coder {
    timestamp: u64,
    delta: u64,
    value: u64,
    /// Numbers of zeros on both sides of the window. Their sum is at most 64.
    leading: u32,
    trailing: u32,
}

/// Writes the fields of a chunk that has at least `bytes_min` bytes. That number is a multiple of 8.
pub(super) fn write(timestamps: &[u64], values: &[f64], bytes_min: usize, out: Out<'_>) {
    let mut samples = timestamps.iter().zip(values).map(|(timestamp, value)| (*timestamp, value.to_bits()));
    let (first_timestamp, first_value) = samples.next().unwrap_or_default();
    let (mut coder, mut bytes) = (Coder::new(first_timestamp, first_value), Vec::new());
    let mut writer = BitWriter::new(&mut bytes);
    for (timestamp, value) in samples {
        coder.put_timestamp(timestamp, &mut writer);
        coder.put_value(value, &mut writer);
    }
    let bit_count = writer.finish();
    // Redis reads words of 8 bytes. The word with the next free bit exists, too.
    bytes.resize(bytes_min.max((bit_count as usize / 64 + 1) * 8), 0);
    write_integers([bytes.len() as u64, timestamps.len() as u64, bit_count, first_value, first_timestamp], out);
    write_integers([coder.timestamp, coder.delta, coder.value, coder.leading.into(), coder.trailing.into()], out);
    out(Field::Text(&bytes));
}

pub(super) fn read(source: &mut impl Source, mut push: impl FnMut(Sample) -> Result<(), Error>) -> Result<(), Error> {
    let [_, count, bit_count, first_value, first_timestamp, last_timestamp, _, last_value, _, _] =
        read_integers(source)?;
    let bytes = source.text()?;
    check(bit_count <= 8 * bytes.len() as u64)?;
    let mut reader = BitReader::new(&bytes[..bit_count.div_ceil(8) as usize]);
    let mut coder = Coder::new(first_timestamp, first_value);
    for index in 0..count {
        if index > 0 {
            coder.take_timestamp(&mut reader)?;
            coder.take_value(&mut reader)?;
        }
        push(Sample { timestamp: coder.timestamp, value: f64::from_bits(coder.value) })?;
    }
    check(count == 0 || (coder.timestamp, coder.value) == (last_timestamp, last_value))
}

impl Coder {
    fn new(timestamp: u64, value: u64) -> Self {
        Self { timestamp, delta: 0, value, leading: 32, trailing: 32 }
    }

    fn window_width(&self) -> u32 {
        64 - self.leading - self.trailing
    }

    fn put_timestamp(&mut self, timestamp: u64, writer: &mut BitWriter<'_>) {
        let delta = timestamp - self.timestamp;
        let change = delta.wrapping_sub(self.delta);
        (self.timestamp, self.delta) = (timestamp, delta);
        if change == 0 {
            return writer.put(0, 1);
        }
        let fits = |(_, width): &(u32, u32)| extend_sign(change, *width) == change;
        let (ones, width) = (1..).zip(CHANGE_WIDTHS).find(fits).expect("64 bits hold each number");
        writer.put((1 << ones) - 1, (ones + 1).min(CHANGE_WIDTHS.len() as u32));
        writer.put(change, width);
    }

    fn take_timestamp(&mut self, reader: &mut BitReader<'_>) -> Result<(), Error> {
        let mut ones = 0;
        while ones < CHANGE_WIDTHS.len() && reader.take(1)? == 1 {
            ones += 1;
        }
        if let Some(&width) = CHANGE_WIDTHS[..ones].last() {
            self.delta = self.delta.wrapping_add(extend_sign(reader.take(width)?, width));
        }
        self.timestamp = self.timestamp.wrapping_add(self.delta);
        Ok(())
    }

    fn put_value(&mut self, value: u64, writer: &mut BitWriter<'_>) {
        let difference = value ^ std::mem::replace(&mut self.value, value);
        if difference == 0 {
            return writer.put(0, 1);
        }
        let (leading, trailing) =
            (difference.leading_zeros().min((1 << LEADING_WIDTH) - 1), difference.trailing_zeros());
        let width = 64 - leading - trailing;
        let fits = leading >= self.leading && trailing >= self.trailing;
        if fits && self.window_width() < LEADING_WIDTH + LENGTH_WIDTH + width {
            writer.put(0b01, 2);
        } else {
            writer.put(0b11, 2);
            writer.put(leading.into(), LEADING_WIDTH);
            writer.put((width - 1).into(), LENGTH_WIDTH);
            (self.leading, self.trailing) = (leading, trailing);
        }
        writer.put(difference >> self.trailing, self.window_width());
    }

    fn take_value(&mut self, reader: &mut BitReader<'_>) -> Result<(), Error> {
        if reader.take(1)? == 0 {
            return Ok(());
        }
        if reader.take(1)? == 1 {
            self.leading = reader.take(LEADING_WIDTH)? as u32;
            let width = reader.take(LENGTH_WIDTH)? as u32 + 1;
            self.trailing = 64_u32.checked_sub(self.leading + width).ok_or(Error::Invalid)?;
        }
        check(self.window_width() > 0)?;
        self.value ^= reader.take(self.window_width())? << self.trailing;
        Ok(())
    }
}

/// Reads the lowest `width` bits as a signed number.
fn extend_sign(bits: u64, width: u32) -> u64 {
    ((bits << (64 - width)) as i64 >> (64 - width)) as u64
}
