//! A small set of commands for tests of the log: `SET key value`, `DEL key`, `APPEND key value`, `RENAME from to`,
//! `FLUSH`.
//!
//! [`TestCommands`] implements the traits that describe commands to the log.

use std::collections::BTreeMap;

use super::compaction::{EffectClass, EffectClassifier, HistoryRebuilder, LiveKeyCounter};
use super::record::{self, EncodedEffect, Record, RecordHeader, RecordKind, RecordReadResult};
use cairn_base::key_slot::SlotId;
use cairn_base::random::Rng;

/// Content of a slot: values by database and key.
pub type TestKeys = BTreeMap<(u16, Vec<u8>), Vec<u8>>;

pub struct TestCommands;

impl EffectClassifier for TestCommands {
    fn classify<'a>(&self, effect: EncodedEffect<'a>) -> EffectClass<'a> {
        let mut arguments = effect.arguments();
        let (name, key) = (arguments.next().unwrap_or_default(), arguments.next().unwrap_or_default());
        match name {
            b"SET" => EffectClass::Replaces(key),
            b"DEL" => EffectClass::Removes(key),
            b"APPEND" => EffectClass::Changes(key),
            _ => EffectClass::WholeSlot,
        }
    }
}

impl HistoryRebuilder for TestCommands {
    fn rebuild(
        &mut self,
        _slot: SlotId,
        records: &mut dyn Iterator<Item = Record<'_>>,
        emit: &mut dyn FnMut(u16, &[&[u8]]),
    ) -> Result<(), String> {
        let mut state = TestKeys::new();
        for record in records {
            if record.effect.arguments().next() == Some(b"BROKEN") {
                return Err("an unknown command".to_owned());
            }
            apply(&mut state, record);
        }
        state.iter().for_each(|((database, key), value)| emit(*database, &[b"SET", key, value]));
        Ok(())
    }
}

impl LiveKeyCounter for TestCommands {
    fn live_keys(&self, _slot: SlotId) -> Option<u64> {
        None
    }
}

pub fn apply(state: &mut TestKeys, record: Record<'_>) {
    let arguments: Vec<&[u8]> = record.effect.arguments().collect();
    let key = |index: usize| (record.header.database, arguments[index].to_vec());
    match arguments[0] {
        b"SET" => {
            state.insert(key(1), arguments[2].to_vec());
        }
        b"DEL" => {
            state.remove(&key(1));
        }
        b"APPEND" => state.entry(key(1)).or_default().extend_from_slice(arguments[2]),
        b"RENAME" => {
            if let Some(value) = state.remove(&key(1)) {
                state.insert(key(2), value);
            }
        }
        b"FLUSH" => state.retain(|(database, _), _| *database != record.header.database),
        other => panic!("{:?}", String::from_utf8_lossy(other)),
    }
}

/// Returns a random command for a few keys. On average, one in `whole_slot_share` commands is `RENAME` or `FLUSH`. If
/// `whole_slot_share` is 0, the command is never `RENAME` or `FLUSH`.
pub fn random_command(rng: &mut Rng, whole_slot_share: u64) -> Vec<Vec<u8>> {
    let key = |rng: &mut Rng| format!("k{}", rng.below(6)).into_bytes();
    let value = |rng: &mut Rng| format!("v{}", rng.below(1000)).into_bytes();
    if whole_slot_share > 0 && rng.below(whole_slot_share) == 0 {
        return match rng.below(3) {
            0 => vec![b"FLUSH".to_vec()],
            _ => vec![b"RENAME".to_vec(), key(rng), key(rng)],
        };
    }
    match rng.below(5) {
        0 => vec![b"DEL".to_vec(), key(rng)],
        1 | 2 => vec![b"APPEND".to_vec(), key(rng), value(rng)],
        _ => vec![b"SET".to_vec(), key(rng), value(rng)],
    }
}

pub fn encode_record(header: RecordHeader, arguments: &[&[u8]], epoch: u64) -> Vec<u8> {
    let effect_bytes = record::effect_bytes(arguments);
    let mut bytes = vec![0; record::record_bytes(effect_bytes)];
    record::write(&mut bytes, header, arguments, effect_bytes, epoch);
    bytes
}

/// Returns the header of an effect.
pub fn effect_header(slot: SlotId, database: u16, sequence: u64, time_ms: u64) -> RecordHeader {
    RecordHeader { kind: RecordKind::Effect, slot: Some(slot), database, sequence, time_ms, parts_after: 0 }
}

/// Reads the records in `bytes` and checks each of them.
pub fn decode_records(mut bytes: &[u8]) -> Vec<Record<'_>> {
    let mut records = Vec::new();
    while !bytes.is_empty() {
        let RecordReadResult::Valid(record, total) = record::read(bytes, 0) else {
            panic!("{:?}", record::read(bytes, 0))
        };
        records.push(record);
        bytes = &bytes[total..];
    }
    records
}
