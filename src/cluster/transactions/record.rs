//! What a shard stores about a transaction in which several shards write. `docs/disk-format.md` describes the bytes.

use std::ops::Range;

use super::TransactionId;
use super::holds::{Claim, HeldSlots};
use crate::base::number::parse_u64;
use crate::cluster::NodeId;
use crate::rdb::TRANSACTION_MAGIC as MAGIC;
use crate::resp::parser::parse_arrays;
use crate::resp::write_command;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The body is the part of this shard.
    Prepared,
    /// The body has the replies of the part, or is empty if they are long.
    Committed,
}

impl Stage {
    pub fn name(self) -> &'static [u8] {
        match self {
            Stage::Prepared => b"prepared",
            Stage::Committed => b"committed",
        }
    }

    pub fn parse(name: &[u8]) -> Option<Stage> {
        [Stage::Prepared, Stage::Committed].into_iter().find(|stage| stage.name() == name)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordHead {
    pub id: TransactionId,
    pub stage: Stage,
    /// The Unix time of the stage.
    pub time_ms: u64,
    /// The time for which the shard waits for the first coordinator.
    pub patience_ms: u64,
    /// The ids of all shards that write.
    pub shards: Vec<NodeId>,
    pub slots: HeldSlots,
}

#[derive(Debug, PartialEq, Eq)]
pub struct TransactionRecord {
    pub head: RecordHead,
    stored_form: Vec<u8>,
    body: Range<usize>,
}

impl TransactionRecord {
    pub fn new(head: RecordHead, body: &[u8]) -> TransactionRecord {
        let [id, time, patience] = [head.id, head.time_ms, head.patience_ms].map(|number| number.to_string());
        let (shards, slots) = (encode_shards(head.shards.iter().copied()), head.slots.encode());
        let mut stored_form = Vec::with_capacity(body.len() + shards.len() + slots.len() + 160);
        stored_form.extend_from_slice(MAGIC);
        let words = [id.as_bytes(), head.stage.name(), time.as_bytes(), patience.as_bytes(), &shards, &slots, body];
        write_command(&mut stored_form, &words);
        TransactionRecord { head, body: body_range(&stored_form, body), stored_form }
    }

    pub fn is_stored_form(item: &[u8]) -> bool {
        item.starts_with(MAGIC)
    }

    pub fn decode(item: &[u8]) -> Option<TransactionRecord> {
        let arrays = parse_arrays(item.strip_prefix(MAGIC)?)?;
        let [words] = &arrays[..] else { return None };
        let [id, stage, time, patience, shards, slots, body] = words[..] else { return None };
        let head = RecordHead {
            id: parse_u64(id)?,
            stage: Stage::parse(stage)?,
            time_ms: parse_u64(time)?,
            patience_ms: parse_u64(patience)?,
            shards: decode_shards(shards)?,
            slots: HeldSlots::decode(slots)?,
        };
        Some(TransactionRecord { head, body: body_range(item, body), stored_form: item.to_vec() })
    }

    pub fn stored_form(&self) -> &[u8] {
        &self.stored_form
    }

    pub fn body(&self) -> &[u8] {
        &self.stored_form[self.body.clone()]
    }

    /// Returns the claim on the slots of a prepared record, or `None` for a committed record.
    pub fn claim(&self) -> Option<Claim> {
        let RecordHead { id, stage, slots, .. } = &self.head;
        (*stage == Stage::Prepared).then(|| Claim { transaction: Some(*id), slots: slots.clone(), writes: true })
    }
}

/// The body is the last word, so only a line end follows it.
fn body_range(stored_form: &[u8], body: &[u8]) -> Range<usize> {
    stored_form.len() - 2 - body.len()..stored_form.len() - 2
}

pub fn encode_shards(shards: impl Iterator<Item = NodeId>) -> Vec<u8> {
    let mut bytes = Vec::new();
    shards.for_each(|shard| bytes.extend_from_slice(shard.as_bytes()));
    bytes
}

pub fn decode_shards(bytes: &[u8]) -> Option<Vec<NodeId>> {
    bytes.chunks(NodeId::BYTES).map(NodeId::parse).collect::<Option<Vec<_>>>().filter(|shards| !shards.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::key_slot::SlotId;
    use crate::base::random::Rng;

    #[test]
    fn random_records_keep_their_content_and_cut_ones_are_refused() {
        for seed in 0..500 {
            let rng = &mut Rng::from_seed(seed);
            let slots: Vec<SlotId> = (0..rng.below(4)).filter_map(|_| SlotId::new(rng.below(16_384) as u16)).collect();
            let head = RecordHead {
                id: rng.next_u64(),
                stage: if rng.below(2) == 0 { Stage::Prepared } else { Stage::Committed },
                time_ms: rng.next_u64(),
                patience_ms: rng.below(9000),
                shards: (0..=rng.below(3)).map(|_| NodeId::random(rng)).collect(),
                slots: if slots.is_empty() { HeldSlots::All } else { HeldSlots::of(slots) },
            };
            let body: Vec<u8> = (0..rng.below(30)).map(|_| b"*$1\r\n"[rng.below(5) as usize]).collect();
            let record = TransactionRecord::new(head, &body);
            let stored = record.stored_form();
            assert_eq!(
                (TransactionRecord::decode(stored).as_ref(), record.body()),
                (Some(&record), &body[..]),
                "{seed}"
            );
            assert_eq!(TransactionRecord::decode(&stored[..rng.below(stored.len() as u64) as usize]), None, "{seed}");
        }
    }
}
