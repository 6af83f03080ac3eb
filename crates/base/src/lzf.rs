//! LZF, the compression of strings in RDB files.
//!
//! ```text
//! 000LLLLL                     copy the next L + 1 input bytes
//! LLLDDDDD          dddddddd   repeat L + 2 output bytes from D * 256 + d + 1 bytes back; L is 1 to 6
//! 111DDDDD LLLLLLLL dddddddd   repeat L + 9 output bytes from D * 256 + d + 1 bytes back
//! ```
//! A repetition may overlap the bytes that it writes.
//!
//! The compressor finds repetitions with a table of the last position of each three-byte sequence. Each thread has one
//! table, and counts positions over all its strings. A position before the start of the current string belongs to an
//! earlier string. So the table need not be cleared.
//!
//! We do not use the crate `lzf`. It is more than ten times slower for short strings, and cannot decompress in parts.

use std::cell::RefCell;

const LITERALS_MAX: usize = 32;
/// A repetition reaches at most this many bytes back.
pub const DISTANCE_MAX: usize = 1 << 13;
/// Shortest repetition that saves space.
const COPY_BYTES_MIN: usize = 3;
const COPY_BYTES_MAX: usize = 255 + 9;
/// Repetitions of this length or more have a separate length byte.
const LONG_COPY_BYTES: usize = 9;
const COPY_BITS: u8 = 5;
/// Maximum ratio of decompressed to compressed length: three bytes encode at most 264 bytes.
pub const EXPANSION_MAX: u64 = (COPY_BYTES_MAX / 3) as u64;

const TABLE_BITS: u32 = 13;
/// After every `1 << SKIP_BITS` bytes without a repetition, the search step grows by one byte. This saves time on data
/// that does not compress.
const SKIP_BITS: usize = 6;

struct MatchTable {
    /// Last position of each three-byte sequence, indexed by its hash. Positions keep growing from one input string to
    /// the next.
    last_positions: Box<[u32]>,
    /// Position of the current string's first byte. Smaller positions belong to earlier strings.
    input_start: u32,
}

thread_local! {
    static TABLE: RefCell<MatchTable> =
        RefCell::new(MatchTable { last_positions: vec![0; 1 << TABLE_BITS].into(), input_start: 1 });
}

fn hash(bytes: &[u8]) -> usize {
    let sequence = u32::from(bytes[0]) | u32::from(bytes[1]) << 8 | u32::from(bytes[2]) << 16;
    (sequence.wrapping_mul(0x9e37_79b1) >> (32 - TABLE_BITS)) as usize
}

/// Compresses `input` into `out`, whose old content is lost. Returns false if the result would exceed `bytes_max`.
pub fn compress(input: &[u8], bytes_max: usize, out: &mut Vec<u8>) -> bool {
    out.clear();
    let Ok(len) = u32::try_from(input.len()) else { return false };
    TABLE.with_borrow_mut(|table| {
        if table.input_start.checked_add(len).is_none() {
            table.last_positions.fill(0);
            table.input_start = 1;
        }
        let fits = table.input_start.checked_add(len).is_some() && compress_with(table, input, bytes_max, out);
        table.input_start = table.input_start.saturating_add(len);
        fits
    })
}

fn compress_with(table: &mut MatchTable, input: &[u8], bytes_max: usize, out: &mut Vec<u8>) -> bool {
    // Start of the bytes that are not yet written.
    let mut literals = 0;
    let mut at = 0;
    while at + COPY_BYTES_MIN <= input.len() {
        let place = &mut table.last_positions[hash(&input[at..])];
        let seen = std::mem::replace(place, table.input_start + at as u32);
        let copy =
            seen.checked_sub(table.input_start).map(|from| from as usize).filter(|from| at - from <= DISTANCE_MAX);
        let len = copy.map_or(0, |from| match_length(input, from, at));
        if len < COPY_BYTES_MIN {
            at += 1 + ((at - literals) >> SKIP_BITS);
            continue;
        }
        write_literals(&input[literals..at], out);
        write_copy(at - copy.unwrap_or_default(), len, out);
        if out.len() > bytes_max {
            return false;
        }
        // Add the last positions in this repetition to the table, so that later repetitions can refer to these
        // positions.
        for inside in (at + len - 2).max(at + 1)..at + len {
            if inside + COPY_BYTES_MIN <= input.len() {
                table.last_positions[hash(&input[inside..])] = table.input_start + inside as u32;
            }
        }
        at += len;
        literals = at;
    }
    write_literals(&input[literals..], out);
    out.len() <= bytes_max
}

/// Returns the number of equal bytes at the positions `from` and `at`, up to the longest allowed repetition.
fn match_length(input: &[u8], from: usize, at: usize) -> usize {
    let limit = (input.len() - at).min(COPY_BYTES_MAX);
    let (earlier, later) = (&input[from..from + limit], &input[at..at + limit]);
    let words = earlier.as_chunks::<8>().0.iter().zip(later.as_chunks::<8>().0);
    for (index, (earlier, later)) in words.enumerate() {
        let different = u64::from_le_bytes(*earlier) ^ u64::from_le_bytes(*later);
        if different != 0 {
            return index * 8 + different.trailing_zeros() as usize / 8;
        }
    }
    let compared = limit / 8 * 8;
    let tail = earlier[compared..].iter().zip(&later[compared..]);
    compared + tail.take_while(|(earlier, later)| earlier == later).count()
}

fn write_literals(bytes: &[u8], out: &mut Vec<u8>) {
    for run in bytes.chunks(LITERALS_MAX) {
        out.push((run.len() - 1) as u8);
        out.extend_from_slice(run);
    }
}

fn write_copy(distance: usize, len: usize, out: &mut Vec<u8>) {
    let (high, low) = (((distance - 1) >> 8) as u8, (distance - 1) as u8);
    if len < LONG_COPY_BYTES {
        out.extend_from_slice(&[((len - 2) as u8) << COPY_BITS | high, low]);
    } else {
        out.extend_from_slice(&[7 << COPY_BITS | high, (len - LONG_COPY_BYTES) as u8, low]);
    }
}

/// Decompresses `input` into `out`, whose old content is lost. Returns false if `input` is invalid or its decompressed
/// length is not `len`. Allocates `len` bytes, so the caller must check `len` against [`EXPANSION_MAX`] first.
pub fn decompress(input: &[u8], len: usize, out: &mut Vec<u8>) -> bool {
    out.clear();
    out.reserve(len);
    decompress_part(input, len, out) == Some(input.len()) && out.len() == len
}

/// Appends the next part of a string of `len` bytes to `out`, which has its earlier parts. Returns how many bytes of
/// `input` were used: the rest is the start of the next part. Returns `None` if the input is invalid.
pub fn decompress_part(input: &[u8], len: usize, out: &mut Vec<u8>) -> Option<usize> {
    let mut rest = input;
    while let [control, after @ ..] = rest {
        let used_bytes = Some(input.len() - rest.len());
        rest = after;
        if usize::from(*control) < LITERALS_MAX {
            let run = usize::from(*control) + 1;
            if run > len - out.len() {
                return None;
            }
            if run > rest.len() {
                return used_bytes;
            }
            out.extend_from_slice(&rest[..run]);
            rest = &rest[run..];
            continue;
        }
        let mut run = usize::from(control >> COPY_BITS) + 2;
        if run == LONG_COPY_BYTES {
            let [more, after @ ..] = rest else { return used_bytes };
            run += usize::from(*more);
            rest = after;
        }
        let [low, after @ ..] = rest else { return used_bytes };
        rest = after;
        let distance = (usize::from(control & 0x1f) << 8 | usize::from(*low)) + 1;
        if distance > out.len() || run > len - out.len() {
            return None;
        }
        let from = out.len() - distance;
        while run > 0 {
            let piece = run.min(out.len() - from);
            out.extend_from_within(from..from + piece);
            run -= piece;
        }
    }
    Some(input.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn round_trip(input: &[u8]) -> Option<usize> {
        let (mut packed, mut unpacked) = (Vec::new(), Vec::new());
        let fits = compress(input, usize::MAX, &mut packed);
        assert!(fits && decompress(&packed, input.len(), &mut unpacked));
        assert_eq!(unpacked, input);
        let (mut in_parts, mut pending) = (Vec::new(), Vec::new());
        for part in packed.chunks(7) {
            pending.extend_from_slice(part);
            pending.drain(..decompress_part(&pending, input.len(), &mut in_parts).unwrap());
        }
        assert!(pending.is_empty() && in_parts == input);
        assert!(packed.len() as u64 * EXPANSION_MAX >= input.len() as u64);
        assert!(!decompress(&packed, input.len() + 1, &mut unpacked));
        if !input.is_empty() {
            assert!(!decompress(&packed, input.len() - 1, &mut unpacked));
            assert!(!compress(input, packed.len() - 1, &mut unpacked));
        }
        compress(input, input.len().saturating_sub(4), &mut packed).then_some(packed.len())
    }

    #[test]
    fn repeated_bytes_are_compressed() {
        assert_eq!(round_trip(b""), Some(0));
        assert_eq!(round_trip(b"a"), None);
        assert_eq!(round_trip(b"abcdefghijklmnopqrstuvwxyz"), None);
        assert_eq!(round_trip(&[b'a'; 21]), Some(5));
        let words: Vec<u8> = b"the quick brown fox jumps over the lazy dog; ".repeat(1000);
        assert!(round_trip(&words).unwrap() < words.len() / 50);
        for len in [255, 263, 264, 265, 266, 267, 8191, 8192, 8193, 8200, 100_000] {
            assert!(round_trip(&vec![7; len]).is_some(), "{len}");
        }
    }

    #[test]
    fn repetitions_are_found_up_to_the_distance_limit() {
        let noise = |seed: u32| {
            std::iter::successors(Some(seed), |last| Some(last.wrapping_mul(1_664_525).wrapping_add(1_013_904_223)))
                .map(|number| (number >> 24) as u8)
        };
        for gap in [DISTANCE_MAX - 101, DISTANCE_MAX - 100, DISTANCE_MAX - 99, 3 * DISTANCE_MAX] {
            let marked: Vec<u8> = noise(7).take(100).collect();
            let filler = vec![0; gap];
            round_trip(&[&marked[..], &filler, &marked].concat());
        }
        for len in [1 << 10, 1 << 20] {
            assert_eq!(round_trip(&noise(1).take(len).collect::<Vec<_>>()), None);
        }
        // Few different symbols, so that repetitions of all lengths and distances occur.
        for modulus in 2..6 {
            let mixed: Vec<u8> = noise(modulus).take(50_000).map(|byte| byte % modulus as u8).collect();
            assert!(round_trip(&mixed).is_some());
        }
    }

    #[test]
    fn invalid_input_is_refused() {
        let mut out = Vec::new();
        for (input, len) in [
            (&b"\x05abc"[..], 6),
            (b"\x00a\x20", 4),
            (b"\x00a\xe0", 9),
            (b"\x00a\xe0\x00", 10),
            (b"\x20\x00", 3),
            (b"\x00a\x20\x01", 4),
            (b"\x00a", 2),
            (b"\x00a", 0),
            (b"\x00a\xe0\xff\x00", 20),
        ] {
            assert!(!decompress(input, len, &mut out), "{input:?}");
        }
        assert!(decompress(b"\x00a\xe0\xff\x00", 265, &mut out));
    }
}
