//! Seeded property tests of slot copies.

use super::*;
use crate::base::key_slot::SLOT_COUNT;
use crate::base::random::{Rng, entropy_u64};
use crate::log::record::{RecordHeader, RecordKind};

fn effect_record(slot: SlotId, value: &[u8]) -> Vec<u8> {
    let header = RecordHeader {
        kind: RecordKind::Effect,
        slot: Some(slot),
        database: 1,
        sequence: 0,
        time_ms: 0,
        parts_after: 0,
    };
    let arguments = [&b"SET"[..], b"key", value];
    let effect_bytes = record::effect_bytes(&arguments);
    let mut bytes = vec![0; record::record_bytes(effect_bytes)];
    record::write(&mut bytes, header, &arguments, effect_bytes, 0);
    bytes
}

fn records_frame(records: &[u8]) -> Vec<u8> {
    frame(FrameKind::Records, records)
}

/// The content of a copy. Each record is given by its slot and its last argument.
#[derive(Debug, Default, PartialEq)]
struct Content {
    start: Option<CopyStart>,
    libraries: Vec<Vec<u8>>,
    records: Vec<(SlotId, Vec<u8>)>,
}

/// Returns a random content and its frames.
fn random_copy(random: &mut Rng) -> (Content, Vec<Vec<u8>>) {
    let step = 1 + random.below(SLOT_COUNT as u64) as usize;
    let slots: Vec<SlotId> = SlotId::all().skip(random.below(100) as usize).step_by(step).collect();
    let start = CopyStart { offset: random.below(u64::MAX), selected_db: random.below(16) as DbIndex, slots };
    let (mut content, mut frames) = (Content::default(), vec![encode_start(&start)]);
    for number in 0..random.below(6) {
        if random.below(4) == 0 {
            content.libraries.push(vec![number as u8; random.below(50) as usize]);
            frames.extend(content.libraries.last().map(|code| encode_catalog_item(code)));
            continue;
        }
        let mut builder = FrameBuilder::with_capacity(0);
        for _ in 0..random.below(8) {
            let slot = start.slots[random.below(start.slots.len().min(3) as u64) as usize];
            let value = vec![random.below(256) as u8; random.below(300) as usize];
            builder.add(&effect_record(slot, &value));
            content.records.push((slot, value));
        }
        frames.push(builder.into_records_frame());
    }
    frames.push(encode_end(frames.len() as u64 - 1));
    (Content { start: Some(start), ..content }, frames)
}

/// Returns the content of a copy, or `None` if it needs more bytes.
fn decode(mut bytes: &[u8]) -> Result<Option<Content>, CopyError> {
    let (mut decoder, mut content) = (CopyDecoder::default(), Content::default());
    while let Some(needed_bytes) = decoder.needed_bytes() {
        let Some(piece) = bytes.split_off(..needed_bytes as usize) else { return Ok(None) };
        match decoder.decode(piece.to_vec())? {
            Some(Frame::Start(start)) => content.start = Some(start),
            Some(Frame::CatalogItem(code)) => content.libraries.push(code),
            Some(Frame::Records(records)) => {
                for (slot, run) in records.runs() {
                    for record in read_run(run) {
                        content.records.push((slot, record?.effect.arguments().last().unwrap().to_vec()));
                    }
                }
            }
            Some(Frame::End) | None => {}
        }
    }
    Ok(Some(content))
}

#[test]
fn random_copies_are_decoded_and_all_damage_is_found() {
    let seed = std::env::var("CAIRN_TEST_SEED").map_or_else(|_| entropy_u64(), |seed| seed.parse().unwrap());
    println!("CAIRN_TEST_SEED={seed}");
    let mut random = Rng::from_seed(seed);
    for _ in 0..200 {
        let (content, mut frames) = random_copy(&mut random);
        let mut bytes = frames.concat();
        assert_eq!(decode(&bytes), Ok(Some(content)));
        assert_eq!(decode(&bytes[..random.below(bytes.len() as u64) as usize]), Ok(None));
        let bit = random.below(bytes.len() as u64 * 8) as usize;
        bytes[bit / 8] ^= 1 << (bit % 8);
        assert!(matches!(decode(&bytes), Err(CopyError::Magic | CopyError::Checksum)), "bit {bit}");
        if frames.len() > 2 {
            frames.remove(1 + random.below(frames.len() as u64 - 2) as usize);
            assert_eq!(decode(&frames.concat()), Err(CopyError::MissingFrames));
        }
    }
}

#[test]
fn frames_with_right_checksums_and_wrong_content_are_refused() {
    let [own, foreign] = [7, 8].map(|number| SlotId::new(number).unwrap());
    let start = encode_start(&CopyStart { offset: 0, selected_db: 0, slots: vec![own] });
    let record = effect_record(own, b"value");
    let mut changed = record.clone();
    changed[40] ^= 1;
    for (second, expected) in [
        (records_frame(&effect_record(foreign, b"")), CopyError::ForeignSlot(foreign)),
        (records_frame(&record[..record.len() - 8]), CopyError::Record(RecordFault::Length)),
        (records_frame(&record[..8]), CopyError::Record(RecordFault::Header)),
        (records_frame(&changed), CopyError::Record(RecordFault::Checksum(Some(own)))),
        (start[MAGIC.len()..].to_vec(), CopyError::InvalidFrame),
    ] {
        assert_eq!(decode(&[&start[..], &second].concat()), Err(expected));
    }
    for first in [encode_end(0), frame(FrameKind::Start, b"short")] {
        assert_eq!(decode(&[&MAGIC[..], &first].concat()), Err(CopyError::InvalidFrame));
    }
}

#[test]
fn bytes_match_the_format_document() {
    let end = encode_end(3);
    assert_eq!((&end[..8], &end[16..]), (&[4, 8, 0, 0, 0, 0, 0, 0][..], &3u64.to_le_bytes()[..]));
    assert_eq!(end[8..16], [&end[16..], &end[..12]].map(|part| crc32fast::hash(part).to_le_bytes()).concat());
    let start = encode_start(&CopyStart { offset: 5, selected_db: 6, slots: SlotId::new(9).into_iter().collect() });
    assert_eq!((start.len(), &start[..9]), (8 + 16 + 10 + 2048, &b"CAIRNCPY\x01"[..]));
    assert_eq!(start[24..36], [5, 0, 0, 0, 0, 0, 0, 0, 6, 0, 0, 2]);
}
