//! The file `backlog-marks`: some offsets at which a command begins, each with the selected database.
//!
//! The stream can be parsed only from such an offset. The file is a ring with one place for each block of the stream.

use std::io;

use super::{BLOCK_BYTES, check_of};
use crate::storage::StorageFile;

const MARK_BYTES: usize = 16;

/// An offset between two commands, outside of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamMark {
    pub offset: u64,
    /// The database that the stream has selected here.
    pub database: u16,
}

/// Returns the number of places in the file: one for each block of the ring, and one for the incomplete last block.
fn places(blocks: u32) -> u64 {
    u64::from(blocks) + 1
}

impl StreamMark {
    fn encode(self) -> [u8; MARK_BYTES] {
        let rest = check_of([self.offset, u64::from(self.database), 0]) << 16 | u64::from(self.database);
        (u128::from(rest) << 64 | u128::from(self.offset)).to_le_bytes()
    }

    fn decode(bytes: &[u8; MARK_BYTES]) -> Option<StreamMark> {
        let number = u128::from_le_bytes(*bytes);
        let mark = StreamMark { offset: number as u64, database: (number >> 64) as u16 };
        (mark.encode() == *bytes).then_some(mark)
    }

    fn position(self, blocks: u32) -> u64 {
        self.offset / BLOCK_BYTES % places(blocks) * MARK_BYTES as u64
    }

    pub(super) fn write(self, file: &dyn StorageFile, blocks: u32) -> io::Result<()> {
        file.write_at(&self.encode(), self.position(blocks))
    }

    /// Replaces all marks in the file. A kill during the call loses no mark that is both in the file and in `marks`.
    pub(super) fn write_all(marks: &[StreamMark], file: &dyn StorageFile, blocks: u32) -> io::Result<()> {
        let end = marks.iter().map(|mark| mark.position(blocks) + MARK_BYTES as u64).max().unwrap_or(0);
        let mut bytes = vec![0; end as usize];
        for mark in marks {
            bytes[mark.position(blocks) as usize..][..MARK_BYTES].copy_from_slice(&mark.encode());
        }
        file.write_at(&bytes, 0)?;
        file.set_len(end)
    }

    /// Returns the valid marks in the file, sorted by their offsets.
    pub(super) fn read_all(file: &dyn StorageFile, blocks: u32) -> io::Result<Vec<StreamMark>> {
        let mut bytes = vec![0; file.len()?.min(places(blocks) * MARK_BYTES as u64) as usize];
        file.read_at(&mut bytes, 0)?;
        let mut marks: Vec<_> = bytes.as_chunks().0.iter().filter_map(StreamMark::decode).collect();
        marks.sort_by_key(|mark| mark.offset);
        Ok(marks)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulated_disk::SimulatedDisk;
    use crate::storage::Storage;
    use cairn_base::random::Rng;

    #[test]
    fn the_file_has_the_last_marks_without_the_damaged_ones() {
        for seed in 0..50 {
            let mut rng = Rng::from_seed(seed);
            let file = SimulatedDisk::new(seed, 1 << 20).create("marks").unwrap();
            let mark =
                |block| StreamMark { offset: block * BLOCK_BYTES + rng.below(BLOCK_BYTES), database: block as u16 };
            let marks: Vec<_> = (seed..seed + 20).map(mark).collect();
            marks.iter().for_each(|mark| mark.write(&*file, 7).unwrap());
            assert_eq!(StreamMark::read_all(&*file, 7).unwrap(), marks[12..], "seed {seed}");
            let (at, mut byte) = (rng.below(file.len().unwrap()), [0]);
            file.read_at(&mut byte, at).unwrap();
            file.write_at(&[byte[0] ^ 1 << rng.below(8)], at).unwrap();
            let found = StreamMark::read_all(&*file, 7).unwrap();
            assert!(found.len() == 7 && found.iter().all(|mark| marks.contains(mark)), "seed {seed}");
            for kept in [&marks[14..17], &[]] {
                StreamMark::write_all(kept, &*file, 7).unwrap();
                assert_eq!(StreamMark::read_all(&*file, 7).unwrap(), kept, "seed {seed}");
            }
        }
    }
}
