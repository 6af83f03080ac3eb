//! Copies an RDB file without some of its keys. The other keys keep their bytes, so the copy has the same version.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::{self, Read, Write};

use super::checksum_writer::ChecksumWriter;
use super::envelope::Unpacked;
use super::key_slots::KeySlots;
use super::reader::{RdbEvent, RdbReadOptions, RdbReader};
use crate::base::key_slot::SlotId;
use crate::types::rdb::error::RdbError;
use crate::types::rdb::format::opcode;

#[derive(Debug)]
pub enum CopyError {
    Read(RdbError),
    Write(io::Error),
}

/// A reader that also appends its bytes to a queue.
struct Recorder<'q, R> {
    from: R,
    recorded: &'q RefCell<VecDeque<u8>>,
}

impl<R: Read> Read for Recorder<'_, R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let count = self.from.read(into)?;
        self.recorded.borrow_mut().extend(&into[..count]);
        Ok(count)
    }
}

/// Copies a file with the keys for whose slot `keeps` returns true, and writes a new checksum. Returns the number of these
/// keys. Holds the bytes of one key in memory at a time.
pub fn copy_keys(from: impl Read, to: impl Write, mut keeps: impl FnMut(SlotId) -> bool) -> Result<u64, CopyError> {
    let (recorded, mut out) = (RefCell::default(), ChecksumWriter::new(to, true));
    let recorder = Recorder { from: Unpacked::new(from), recorded: &recorded };
    let reader = RdbReader::new(recorder, RdbReadOptions::without_length_limit());
    let mut reader = reader.map_err(CopyError::Read)?.without_values();
    // The header comes first.
    let (mut start, mut is_kept, mut key_count, mut slots) = (0, true, 0, KeySlots::default());
    loop {
        let length = reader.offset() - start;
        start += length;
        pass_on(&mut recorded.borrow_mut(), length as usize, is_kept.then_some(&mut out)).map_err(CopyError::Write)?;
        let event = reader.next().map_err(CopyError::Read)?;
        slots.follow(&event);
        is_kept = match event {
            RdbEvent::End => return finish(out).map(|()| key_count).map_err(CopyError::Write),
            RdbEvent::SkippedKey(key) if keeps(slots.slot(key)) => {
                key_count += 1;
                true
            }
            RdbEvent::SkippedKey(_) => false,
            RdbEvent::Key(_) | RdbEvent::EmptyKey(_) | RdbEvent::ModuleData { .. } | RdbEvent::Command(_) => {
                unreachable!("the reader skips all values, and refuses modules and commands")
            }
            // These counts would include keys that are left out.
            RdbEvent::SlotInfo { .. } => false,
            RdbEvent::SlotImport { .. } | RdbEvent::HashTemplate => true,
            RdbEvent::Aux { .. } | RdbEvent::SelectDb(_) | RdbEvent::ResizeDb { .. } | RdbEvent::CatalogItem(_) => true,
        };
    }
}

/// Removes the first `length` bytes of the queue, and writes them to `out`, if there is one.
fn pass_on(recorded: &mut VecDeque<u8>, length: usize, out: Option<&mut impl Write>) -> io::Result<()> {
    if let Some(out) = out {
        let (front, back) = recorded.as_slices();
        out.write_all(&front[..length.min(front.len())])?;
        out.write_all(&back[..length.saturating_sub(front.len())])?;
    }
    recorded.drain(..length);
    Ok(())
}

fn finish(mut out: ChecksumWriter<impl Write>) -> io::Result<()> {
    out.write_all(&[opcode::END])?;
    let checksum = out.checksum()?;
    out.write_all(&checksum.to_le_bytes())?;
    out.finish().map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Rng;
    use crate::rdb::{RdbValue, RdbWriteOptions, RdbWriter, SavedKey};

    fn file(keys: impl Iterator<Item = (u8, usize)>) -> Vec<u8> {
        let mut writer =
            RdbWriter::new(Vec::new(), RdbWriteOptions { compression: false, ..Default::default() }).unwrap();
        writer.write_catalog([&b"code"[..]].into_iter()).unwrap();
        writer.select_db(3).unwrap();
        for (name, length) in keys {
            let expiry_ms = (length % 2 == 0).then_some(5);
            writer.write_key(&SavedKey::new(&[name], RdbValue::String(&vec![b'x'; length]), expiry_ms)).unwrap();
        }
        writer.finish().unwrap()
    }

    #[test]
    fn the_copy_equals_a_file_that_never_had_the_other_keys() {
        for seed in 0..20 {
            let mut rng = Rng::from_seed(seed);
            let keys: Vec<_> = (0..seed * 3).map(|_| (rng.below(256) as u8, rng.below(seed * 9000) as usize)).collect();
            let kept = || keys.iter().copied().filter(|(name, _)| name % 3 != 0);
            let (whole, mut copy) = (file(keys.iter().copied()), Vec::new());
            assert_eq!(
                copy_keys(&whole[..], &mut copy, |slot| kept().any(|(name, _)| SlotId::of_key(&[name]) == slot))
                    .unwrap(),
                kept().count() as u64
            );
            assert!(copy == file(kept()), "seed {seed}");
            let cut = copy_keys(&whole[..whole.len() - 1], io::sink(), |_| true);
            assert!(matches!(cut, Err(CopyError::Read(_))));
        }
    }
}
