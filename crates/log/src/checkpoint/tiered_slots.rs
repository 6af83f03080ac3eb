//! Checkpoints with tiering. The server then keeps many values only in the slot logs, and needs their positions.
//!
//! An *image* is a record with the whole value of one key. After the new records of a slot, a checkpoint appends the
//! images of the values that have changed. They have the kind `Image`, and repeat the last sequence number. Like any
//! other record, an image supersedes the earlier records of its key. So a value that was written whole is stored once.
//!
//! Compaction takes each base from the live data set, as for a large slot.

use std::io;
use std::sync::Arc;

use super::{Checkpointer, NoPacer, Pacer, REQUESTED_SLOTS};
use crate::compaction::{EffectClass, EffectClassifier};
use crate::manifest::{JournalBounds, SlotLog};
use crate::record::{self, EncodedEffect};
use crate::slot_log_batch::SlotLogBatch;
use crate::slot_log_reader::raw_records;
use crate::summary::Summarizer;
use crate::tablespace::{Tablespace, TablespaceVersion};
use cairn_base::hash::Fingerprint;
use cairn_base::key_slot::{SLOT_COUNT, SlotId};

/// A log is compacted when it has between 150 and 213 percent of its live bytes, depending on its slot. With one
/// threshold, all slots would be due in the same checkpoint.
const DUE_PERCENT_MIN: u64 = 150;
const DUE_PERCENT_STEPS: u64 = 64;
const SLACK_BYTES: u64 = 4096;
/// A summary is extended when this many bytes follow its mark. Each extension writes a page or two.
const SUMMARY_DUE_BYTES: u64 = 32 << 10;
/// A log gets no summary unless images are at least this part of it.
const IMAGE_DIVISOR: u64 = 4;

/// The values of the live data set that need images.
pub trait TieredSlots: Send + Sync {
    fn has_changed_values(&self, slot: SlotId) -> bool;

    /// Estimates the length of the log after a compaction.
    fn live_bytes(&self, slot: SlotId) -> u64;

    /// Returns images of changed values. Each item has whole records in slot log format.
    fn images(&self, slot: SlotId, moment: ImageMoment) -> Box<dyn Iterator<Item = Vec<u8>> + '_>;

    /// Returns the key of an effect that has the form of an image.
    fn key_of_image(&self, effect: EncodedEffect<'_>) -> Option<Fingerprint>;

    /// If the effect is the image of a value that can be cold, appends its key for a summary and returns true. `offset` is the
    /// position of its record.
    fn describe_image(&self, effect: EncodedEffect<'_>, offset: u64, out: &mut Vec<u8>) -> bool;

    /// Returns the length of the images to which the keys of a slot point.
    fn image_bytes(&self, slot: SlotId) -> u64;

    /// Returns true while writes wait for the end of this checkpoint.
    fn do_writes_wait(&self) -> bool;

    /// Returns true in tests that want each value to be cold, and each record in a summary.
    fn is_eager(&self) -> bool;

    /// Is called after each publication, with the slots that have new images or a new log.
    fn on_publication(&self, version: Arc<TablespaceVersion>, slots: Vec<SlotImages>, pacer: &mut dyn Pacer);
}

/// The state of a slot that new images must show.
#[derive(Clone, Copy)]
pub struct ImageMoment {
    pub sequence: u64,
    /// At most the time of the record `sequence`. So a restore never stops at an image.
    pub time_ms: u64,
    /// The last sequence number of the previous checkpoint.
    pub previous_sequence: u64,
    /// The last sequence number in the base that these images follow, if this base is new.
    pub base_sequence: Option<u64>,
}

impl ImageMoment {
    pub(super) fn at_end_of(log: &SlotLog) -> ImageMoment {
        let (sequence, time_ms) = (log.last_sequence, log.restorable_from_ms);
        ImageMoment { sequence, time_ms, previous_sequence: sequence, base_sequence: None }
    }
}

#[derive(Clone, Copy)]
pub struct ImagePlace {
    pub database: u16,
    pub key: Fingerprint,
    /// Offset and length of the record in its slot log.
    pub offset: u64,
    pub bytes: u32,
}

/// What a publication has changed in the log of a slot.
pub struct SlotImages {
    pub slot: SlotId,
    pub replacement: Option<Replacement>,
    /// The new images, which show the slot after the record `sequence`.
    pub appended: Vec<ImagePlace>,
    pub sequence: u64,
}

/// A new log: a base, and the end of the old log.
pub struct Replacement {
    pub base_sequence: u64,
    /// Sorted by database and key.
    pub base: Vec<ImagePlace>,
    /// The first byte that was copied from the old log, as an offset in each of the logs.
    pub old_offset: u64,
    pub new_offset: u64,
}

impl Replacement {
    /// Returns the offset and the length of an image in the new log. `old` has the database as it is in the base.
    pub fn find(&self, old: ImagePlace) -> Option<(u64, u32)> {
        if let Some(distance) = old.offset.checked_sub(self.old_offset) {
            return Some((self.new_offset + distance, old.bytes));
        }
        let at = self.base.partition_point(|image| (image.database, image.key) <= (old.database, old.key));
        let last = self.base[..at].last().filter(|image| (image.database, image.key) == (old.database, old.key))?;
        Some((last.offset, last.bytes))
    }
}

/// Finds the images among records that are added to a log. The records of each key must follow each other.
#[derive(Default)]
pub(super) struct ImageFinder {
    pub images: Vec<ImagePlace>,
}

impl ImageFinder {
    /// `offset` is the position of `records` in their log.
    pub fn add(
        &mut self,
        tiered: &dyn TieredSlots,
        classifier: &dyn EffectClassifier,
        mut offset: u64,
        records: &[u8],
    ) {
        for raw in raw_records(records) {
            let (record, _) = record::read_trusted(raw);
            if let Some(key) = tiered.key_of_image(record.effect) {
                self.images.push(ImagePlace { database: record.header.database, key, offset, bytes: raw.len() as u32 });
            } else if self.images.last().is_some_and(|last| last.offset + u64::from(last.bytes) == offset)
                && !matches!(classifier.classify(record.effect), EffectClass::Replaces(_) | EffectClass::Removes(_))
            {
                // The previous record was only the start of a value.
                self.images.pop();
            }
            offset += raw.len() as u64;
        }
    }

    pub fn into_sorted(mut self) -> Vec<ImagePlace> {
        self.images.sort_unstable_by_key(|image| (image.database, image.key, image.offset));
        self.images.shrink_to_fit();
        self.images
    }
}

pub(super) fn is_compaction_due(tiered: &dyn TieredSlots, slot: SlotId, log: &SlotLog) -> bool {
    let percent = DUE_PERCENT_MIN + u64::from(slot.number()) % DUE_PERCENT_STEPS;
    log.bytes > SLACK_BYTES && log.bytes - SLACK_BYTES > tiered.live_bytes(slot) / 100 * percent
}

/// Publishes a batch, and reports its images. A publication can fail although its version has become current.
pub(super) fn publish(
    batch: &mut SlotLogBatch<'_>,
    bounds: JournalBounds,
    tiered: Option<&dyn TieredSlots>,
    images: Vec<SlotImages>,
    pacer: &mut dyn Pacer,
) -> io::Result<()> {
    let number = batch.base_version().manifest_number;
    let outcome = batch.publish(bounds, &mut || pacer.pause());
    if let Some(tiered) = tiered.filter(|_| batch.base_version().manifest_number != number) {
        tiered.on_publication(batch.base_version().clone(), images, pacer);
    }
    outcome
}

/// Appends images, and changes nothing else. A start uses this before it has a journal.
pub fn append_images(
    tablespace: &Tablespace,
    tiered: &dyn TieredSlots,
    classifier: &dyn EffectClassifier,
) -> io::Result<()> {
    let (mut batch, mut slots) = (tablespace.start_batch(), Vec::new());
    for slot in SlotId::all().filter(|slot| tiered.has_changed_values(*slot)) {
        let moment = ImageMoment::at_end_of(batch.base_version().slot_log(slot));
        let (mut log, mut finder) = (batch.continue_log(slot).map_err(io::Error::other)?, ImageFinder::default());
        for records in tiered.images(slot, moment) {
            finder.add(tiered, classifier, log.bytes(), &records);
            batch.add_records(&mut log, &records, &mut || ())?;
        }
        batch.commit(log, moment.sequence, 0)?;
        slots.push(SlotImages { slot, replacement: None, appended: finder.images, sequence: moment.sequence });
    }
    let bounds = batch.journal_bounds().clone();
    publish(&mut batch, bounds, Some(tiered), slots, &mut NoPacer)
}

impl Checkpointer {
    /// Extends the summaries that are due. Stops after about `bytes_max` bytes of slot logs, and then returns true.
    pub fn summarize(&mut self, bytes_max: u64, pacer: &mut dyn Pacer) -> io::Result<bool> {
        let Some(tiered) = self.rules.tiered_slots.as_deref() else { return Ok(false) };
        let mut batch = self.tablespace.start_batch();
        let (version, due_bytes) =
            (batch.base_version().clone(), if tiered.is_eager() { 1 } else { SUMMARY_DUE_BYTES });
        let is_due = |slot: &SlotId| {
            let log = version.slot_log(*slot);
            log.bytes - log.summarized().bytes >= due_bytes
                && (tiered.is_eager() || tiered.image_bytes(*slot) >= log.bytes / IMAGE_DIVISOR)
        };
        let slots = SlotId::all().skip(self.next_summary).chain(SlotId::all().take(self.next_summary));
        let due = Vec::from_iter(slots.filter(is_due));
        let mut summarizer = Summarizer { batch: &mut batch, tiered, pacer, left_bytes: bytes_max, buffer: Vec::new() };
        for (index, slot) in due.iter().enumerate() {
            if summarizer.left_bytes == 0 || summarizer.pacer.is_cancelled() {
                break;
            }
            if index.is_multiple_of(REQUESTED_SLOTS) {
                version.request_tails(due[index..].iter().copied().take(REQUESTED_SLOTS), false);
            }
            self.next_summary = (slot.index() + 1) % SLOT_COUNT;
            summarizer.extend(*slot)?;
        }
        let has_more = summarizer.left_bytes == 0;
        if batch.has_changes() {
            let bounds = batch.journal_bounds().clone();
            publish(&mut batch, bounds, Some(tiered), Vec::new(), pacer)?;
        }
        Ok(has_more)
    }
}
