//! Compares indexes that were built in pieces with the records that were written.

use std::collections::BTreeMap;

use super::*;
use crate::segment::{Preallocation, SegmentFile, SegmentWriter};
use crate::simulated_disk::{DiskOperation, SimulatedDisk};
use crate::test_commands::{effect_header, encode_record};
use cairn_base::random::Rng;

const SEGMENT_BYTES: usize = 1 << 20;
const SLOTS: [u16; 6] = [0, 1, 255, 256, 9000, 16_383];
static NOTHING_SKIPPED: [u64; LOG_SLOT_COUNT] = [0; LOG_SLOT_COUNT];

/// The values that each slot has got, in order.
type Model = BTreeMap<SlotId, Vec<Vec<u8>>>;

/// Writes random records to three lanes. A few records are large.
fn random_journal(seed: u64, count: usize) -> (Vec<Arc<Segment>>, Model) {
    let (mut rng, mut model, disk) = (Rng::from_seed(seed), Model::new(), SimulatedDisk::new(0, SEGMENT_BYTES));
    let mut lanes = [1, 2, 3].map(|number| {
        let file = SegmentFile::create(&disk, number, SEGMENT_BYTES).unwrap();
        file.preallocate(SEGMENT_BYTES, Preallocation::Reserve).unwrap();
        SegmentWriter::start_segment(file, number as u32, 0, 0, 0)
    });
    for number in 0..count {
        let slot = SlotId::new(SLOTS[rng.below(SLOTS.len() as u64) as usize]).unwrap();
        let value = vec![number as u8; if number % 150 == 99 { 70_000 } else { rng.below(400) as usize }];
        let (values, lane) = (model.entry(slot).or_default(), &mut lanes[rng.below(3) as usize]);
        let header = effect_header(slot, 0, values.len() as u64 + 1, 1);
        let bytes = encode_record(header, &[&value], lane.segment().number());
        lane.append(bytes.len(), |into, _| into.copy_from_slice(&bytes));
        values.push(value);
    }
    (lanes.map(SegmentWriter::seal).to_vec(), model)
}

fn limits(piece_bytes_max: usize) -> PieceLimits {
    PieceLimits { piece_bytes_max, ..PieceLimits::of_process() }
}

fn check_slot(index: &SlotIndex, slot: SlotId, skipped: u64, values: &[Vec<u8>]) {
    let expected = values.iter().map(Vec::as_slice).zip(1..).skip(skipped as usize);
    let found = index.raw_records(slot).map(|(raw, epoch)| match record::read(raw, epoch) {
        record::RecordReadResult::Valid(record, _) => {
            (record.effect.arguments().next().unwrap(), record.header.sequence)
        }
        other => panic!("{other:?}"),
    });
    assert!(found.eq(expected), "slot {}", slot.number());
    assert!(index.totals(slot).continues(skipped));
    assert_eq!(index.totals(slot).bytes, index.raw_records(slot).map(|(raw, _)| raw.len() as u64).sum::<u64>());
}

#[test]
fn each_slot_has_its_records_in_order_with_pieces_of_any_size() {
    for (seed, piece_bytes) in (0..).zip([3000, 20_000, 100_000, 300_000, usize::MAX]) {
        let ((segments, model), disk) = (random_journal(seed, 500), SimulatedDisk::new(0, 0));
        let skipped = Vec::from_iter((0..LOG_SLOT_COUNT as u64).map(|slot| slot % 2 * 20));
        let index = SlotIndex::build_in_pieces(&segments, &skipped, Some(&disk), &limits(piece_bytes), &mut || ());
        assert_eq!(index.runs.is_some(), piece_bytes <= 100_000, "seed {seed}");
        assert!(index.slots().eq(model.keys().copied()));
        model.iter().for_each(|(slot, values)| check_slot(&index, *slot, skipped[slot.index()], values));
    }
}

#[test]
fn the_memory_of_a_large_journal_is_one_piece_of_the_budget() {
    let ((segments, _), disk, limits) = (random_journal(1, 2000), SimulatedDisk::new(0, 0), limits(100_000));
    let mut leased = Vec::new();
    let pause = &mut || leased.push(limits.budget.leased_bytes());
    let index = SlotIndex::build_in_pieces(&segments, &NOTHING_SKIPPED, Some(&disk), &limits, pause);
    assert_eq!(leased.iter().max(), Some(&100_000));
    assert_eq!((index.len(), index.positions.len()), (2000, 13), "only the large records need positions");
    drop(index);
    assert_eq!(limits.budget.leased_bytes(), 0);
    assert_eq!(PieceLimits { budget: Budget::new(384 << 20), piece_bytes_max: usize::MAX }.piece_bytes(), 16 << 20);
}

#[test]
fn the_records_stay_in_place_if_the_disk_takes_no_temporary_file() {
    let (segments, model) = random_journal(2, 500);
    let (full, failing) = (SimulatedDisk::new(0, 0), SimulatedDisk::new(0, 0));
    full.set_capacity(50_000);
    failing.plan_failure(DiskOperation::Create, 0, 1, libc::EROFS);
    for disk in [full, failing] {
        let index = SlotIndex::build_in_pieces(&segments, &NOTHING_SKIPPED, Some(&disk), &limits(20_000), &mut || ());
        assert!(index.runs.is_none());
        model.iter().for_each(|(slot, values)| check_slot(&index, *slot, 0, values));
    }
}

#[test]
fn discarding_slots_keeps_the_later_ones_and_is_never_overlooked() {
    let ((segments, model), disk) = (random_journal(3, 500), SimulatedDisk::new(0, 0));
    disk.set_capacity(200_000);
    let index = SlotIndex::build_in_pieces(&segments, &NOTHING_SKIPPED, Some(&disk), &limits(20_000), &mut || ());
    for (slot, values) in &model {
        index.discard_before(*slot);
        check_slot(&index, *slot, 0, values);
    }
    let read_first_slot = std::panic::AssertUnwindSafe(|| index.records(SlotId::new(0).unwrap()).last().is_some());
    assert!(std::panic::catch_unwind(read_first_slot).is_err());
}

#[test]
fn totals_reveal_gaps_and_repeated_numbers() {
    let continues = |sequences: &[u64], after| {
        let mut totals = SlotTotals::default();
        sequences.iter().for_each(|sequence| totals.add(*sequence, 40));
        totals.continues(after)
    };
    assert!(continues(&[], 7) && continues(&[9, 8, 10], 7));
    assert!(!continues(&[9, 10], 7) && !continues(&[8, 10], 7) && !continues(&[7, 8], 7));
    assert!(!continues(&[1, 1, 4, 4], 0));
}
