//! The coder for a column of integers. The caller stores their number.
//!
//! Each integer after the first has a *residual*: its distance from the previous integer, minus the common delta.
//! The coder shifts out the trailing zeros that all residuals share, and applies zigzag. All arithmetic wraps.
//!
//! ```text
//! column  first integer, common delta (both as zigzag varints), shift (1 byte), a group for each 32 residuals
//!         If the shift is 64, all residuals are 0, and there are no groups.
//! group   width in bits (1 byte), the residuals
//!     or  128 + width, a mask of the residuals that are not 0 (4 bytes), only these residuals
//! ```

use crate::bytes::{BitWriter, low_bits, put_varint, take, take_varint};
use crate::{Error, check};

const GROUP_LENGTH: usize = 32;
const SPARSE: u8 = 128;
const ALL_ZERO: u8 = 64;
/// A wider residual gets 64 bits. So one load of 8 bytes reads any residual.
const PACKED_WIDTH_MAX: u32 = 57;
/// The common delta is the median of this many deltas.
const PROBE_COUNT: usize = 15;
/// Size of the widest group, and one more word.
const WINDOW_BYTES: usize = 8 * GROUP_LENGTH + 8;

type Group = [u64; GROUP_LENGTH];

/// Appends the column. There must be at least one integer.
pub(super) fn encode(integers: &[u64], out: &mut Vec<u8>) {
    let common = common_delta(integers);
    let residual = |(previous, next): (&u64, &u64)| next.wrapping_sub(*previous).wrapping_sub(common);
    let shift = integers.iter().zip(&integers[1..]).map(residual).fold(0, |all, bits| all | bits).trailing_zeros();
    put_varint(out, zigzag(integers[0] as i64));
    put_varint(out, zigzag(common as i64));
    out.push(shift as u8);
    if shift == u32::from(ALL_ZERO) {
        return;
    }
    let mut group = [0; GROUP_LENGTH];
    for (previous, next) in integers.chunks(GROUP_LENGTH).zip(integers[1..].chunks(GROUP_LENGTH)) {
        for (place, pair) in group.iter_mut().zip(previous.iter().zip(next)) {
            *place = zigzag(residual(pair) as i64 >> shift);
        }
        encode_group(&group[..next.len()], out);
    }
}

/// Takes a column of `count` integers from `rest`, converts them, and appends them to `out`. The count is at least 1.
pub(super) fn decode<T>(
    rest: &mut &[u8],
    count: usize,
    out: &mut Vec<T>,
    convert: impl Fn(u64) -> T,
) -> Result<(), Error> {
    let mut integer = unzigzag(take_varint(rest)?);
    let common = unzigzag(take_varint(rest)?);
    let [shift] = take(rest)?;
    check(shift <= ALL_ZERO)?;
    out.reserve(count);
    out.push(convert(integer));
    if shift == ALL_ZERO {
        out.extend((1..count).map(move |_| {
            integer = integer.wrapping_add(common);
            convert(integer)
        }));
        return Ok(());
    }
    let mut group = [0; GROUP_LENGTH];
    for start in (1..count).step_by(GROUP_LENGTH) {
        let length = GROUP_LENGTH.min(count - start);
        decode_group(rest, length, &mut group)?;
        for place in &mut group {
            *place = (unzigzag(*place) << shift).wrapping_add(common);
        }
        let mut sum = integer;
        for place in &mut group {
            sum = sum.wrapping_add(*place);
            *place = sum;
        }
        integer = group[length - 1];
        out.extend(group[..length].iter().map(|integer| convert(*integer)));
    }
    Ok(())
}

fn zigzag(number: i64) -> u64 {
    (number << 1 ^ number >> 63) as u64
}

fn unzigzag(bits: u64) -> u64 {
    bits >> 1 ^ (bits & 1).wrapping_neg()
}

fn common_delta(integers: &[u64]) -> u64 {
    let delta_count = integers.len() - 1;
    if delta_count == 0 {
        return 0;
    }
    let mut deltas: [i64; PROBE_COUNT] = std::array::from_fn(|probe| {
        let at = probe * delta_count / PROBE_COUNT;
        integers[at + 1].wrapping_sub(integers[at]) as i64
    });
    deltas.sort_unstable();
    deltas[PROBE_COUNT / 2] as u64
}

fn encode_group(residuals: &[u64], out: &mut Vec<u8>) {
    let width = match 64 - residuals.iter().fold(0, |all, bits| all | bits).leading_zeros() {
        0 => return out.push(0),
        width @ ..=PACKED_WIDTH_MAX => width,
        _ => 64,
    };
    let mask = residuals.iter().rfold(0, |mask, residual| mask << 1 | u32::from(*residual != 0));
    let is_sparse = (residuals.len() as u32 - mask.count_ones()) * width > u32::BITS;
    if is_sparse {
        out.push(SPARSE | width as u8);
        out.extend_from_slice(&mask.to_le_bytes());
    } else {
        out.push(width as u8);
    }
    let mut writer = BitWriter::new(out);
    residuals.iter().filter(|residual| !is_sparse || **residual != 0).for_each(|residual| writer.put(*residual, width));
    writer.finish();
}

fn decode_group(rest: &mut &[u8], count: usize, group: &mut Group) -> Result<(), Error> {
    let [head] = take(rest)?;
    let width = u32::from(head & !SPARSE);
    if head & SPARSE == 0 {
        return unpack(rest, width, count, group);
    }
    let mut mask = u32::from_le_bytes(take(rest)?);
    check(u64::from(mask) >> count == 0)?;
    let (mut present, present_count) = ([0; GROUP_LENGTH], mask.count_ones() as usize);
    unpack(rest, width, present_count, &mut present)?;
    group.fill(0);
    for residual in &present[..present_count] {
        group[mask.trailing_zeros() as usize] = *residual;
        mask &= mask - 1;
    }
    Ok(())
}

/// Takes `count` residuals, and writes them to the start of the group. The rest of the group can get any content.
fn unpack(rest: &mut &[u8], width: u32, count: usize, group: &mut Group) -> Result<(), Error> {
    check(width <= PACKED_WIDTH_MAX || width == 64)?;
    let all = *rest;
    let bytes = rest.split_off(..(count * width as usize).div_ceil(8)).ok_or(Error::Invalid)?;
    if width == 0 {
        group.fill(0);
    } else if let Some(window) = all.first_chunk() {
        unpack_window(window, width, group);
    } else {
        let mut window = [0; WINDOW_BYTES];
        window[..bytes.len()].copy_from_slice(bytes);
        unpack_window(&window, width, group);
    }
    Ok(())
}

/// An index of type `u8` is always within the window, so this function has no bounds checks.
fn unpack_window(window: &[u8; WINDOW_BYTES], width: u32, group: &mut Group) {
    let (mask, width) = (low_bits(width), width as usize);
    // Eight residuals have `width` bytes. So each eighth residual needs the same shift.
    for lane in 0..8 {
        let (first_byte, shift) = (lane * width / 8, lane * width % 8);
        for row in 0..GROUP_LENGTH / 8 {
            let word = window[usize::from((first_byte + row * width) as u8)..].first_chunk().expect("8 bytes follow");
            group[8 * row + lane] = u64::from_le_bytes(*word) >> shift & mask;
        }
    }
}
