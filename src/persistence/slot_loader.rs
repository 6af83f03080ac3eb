//! Loads the slots from the log into the keyspace.
//!
//! Several threads load slots in parallel. Each slot is replayed from its slot log, and then from its records in the
//! journal. If the history of a slot is damaged, the slot is emptied and refused. The other slots work.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;

use super::dead_records::DeadRecords;
use super::slot_history;
use super::tiered_loader::TieredLoader;
use super::tiered_slots::EngineTiers;
use crate::base::key_slot::SlotId;
use crate::config::LiveConfig;
use crate::engine::Engine;
use crate::engine::memory::compression::compress_slot;
use crate::execution::registry;
use crate::execution::replay::{CommandClassifier, ReplayError, Replayer};
use crate::log::checkpoint::{NoPacer, TieredSlots};
use crate::log::record::record_bytes;
use crate::log::slot_index::SlotIndex;
use crate::log::slot_log_reader::SlotFault;
use crate::log::tablespace::{Tablespace, TablespaceVersion};
use crate::rdb::convert::{from_rdb_value, to_rdb_value};
use crate::rdb::payload::{self, PayloadBuffer};
use crate::store::encoding_limits::EncodingLimits;
use crate::store::entry_table::CURSOR_END;

/// Number of slots that a thread takes at a time.
const SLOTS_PER_BATCH: usize = 16;
/// A replay checks the memory after this many bytes of one slot.
pub(super) const BYTES_PER_MEMORY_CHECK: u64 = 1 << 20;
/// With tiering, the threads often wait for the disk, and each needs some megabytes.
const TIERED_THREADS: std::ops::RangeInclusive<usize> = 3..=16;
/// Number of refused slots that are logged one by one. If a file is missing, there can be thousands.
const LOGGED_REFUSALS: usize = 10;

/// Returns an empty engine without workers, whose databases can move into the keyspace of `server`.
pub(super) fn scratch_engine(server: &Engine) -> Arc<Engine> {
    let config = LiveConfig::new((*server.config.load()).clone(), None);
    Arc::new(Engine::new(config, 1, registry::count(), server.keyspace.hasher().clone()))
}

/// Loads all slots with `threads` threads. Refuses a slot if `refused` returns a reason. If the log has records, the
/// keyspace must be empty, and nobody else may use it. Fails if the configuration does not fit the data, for example if
/// there are too few databases.
pub fn load_slots(
    engine: &Arc<Engine>,
    tablespace: &Tablespace,
    index: &SlotIndex,
    refused: &(dyn Fn(SlotId) -> Option<String> + Sync),
    threads: usize,
) -> Result<(), String> {
    let (fatal, refusals, slots) = (Mutex::new(None), AtomicUsize::new(0), Vec::from_iter(SlotId::all()));
    let (version, tiers) = (&*tablespace.current(), EngineTiers::new(engine));
    let classifier = CommandClassifier::default();
    let threads = if tiers.is_some() { threads.clamp(*TIERED_THREADS.start(), *TIERED_THREADS.end()) } else { threads };
    tiers.iter().for_each(|_| version.fit_to_cache(0));
    tiers.iter().for_each(|tiers| tiers.on_publication(tablespace.current(), Vec::new(), &mut NoPacer));
    let load = |slots: &[SlotId], next: &AtomicUsize, (replayer, buffer): &mut (Replayer, Vec<u8>)| {
        while let Some(batch) = slots.get(next.fetch_add(SLOTS_PER_BATCH, Ordering::Relaxed)..) {
            let batch_slots = batch.iter().copied().take(SLOTS_PER_BATCH);
            if tiers.is_some() {
                version.request_tails(batch_slots, true)
            } else {
                version.request_logs(batch_slots)
            }
            for &slot in batch.iter().take(SLOTS_PER_BATCH) {
                let loaded = match refused(slot) {
                    Some(reason) => Err(SlotLoadError::Slot(reason)),
                    None if tiers.is_some() => TieredLoader::new(engine, replayer, &classifier, slot)
                        .load(version, index, buffer)
                        .inspect(|()| delay_for_keys(engine, slot, threads)),
                    None => load_slot(engine, version, index, slot, replayer, buffer),
                };
                match loaded {
                    Ok(()) => {}
                    Err(SlotLoadError::Slot(reason)) => {
                        if refusals.fetch_add(1, Ordering::Relaxed) < LOGGED_REFUSALS {
                            tracing::error!("Slot {} is refused: {reason}", slot.number());
                        }
                        clear_slot(engine, slot);
                        engine.slots.refuse(slot, &mut engine.keyspace.lock(slot), reason);
                    }
                    Err(SlotLoadError::Config(reason)) => {
                        *fatal.lock() = Some(reason);
                        return;
                    }
                }
            }
        }
    };
    // With tiering, values without an image can fill the memory. They get their images between two rounds.
    let mut states = Vec::from_iter((0..threads).map(|_| (Replayer::new(engine.clone()), Vec::new())));
    for round in slots.chunks(if tiers.is_some() { threads * SLOTS_PER_BATCH * 2 } else { slots.len() }) {
        let (next, load) = (&AtomicUsize::new(0), &load);
        std::thread::scope(|scope| {
            states.iter_mut().for_each(|state| _ = scope.spawn(move || load(round, next, state)))
        });
        if fatal.lock().is_some() {
            break;
        }
        tiers.iter().for_each(|tiers| tiers.make_room_for_load(tablespace));
    }
    if let Some(others @ 1..) = refusals.into_inner().checked_sub(LOGGED_REFUSALS) {
        tracing::error!("{others} other slots are refused, too. `cairn check` lists them all.");
    }
    fatal.into_inner().map_or(Ok(()), Err)
}

/// Waits `key-load-delay` for each key of a loaded slot. The threads wait at the same time, so the delay is multiplied
/// by their number.
fn delay_for_keys(engine: &Engine, slot: SlotId, threads: usize) {
    let delay = engine.config.load().delay_per_loaded_key();
    if !delay.is_zero() {
        let key_count = engine.keyspace.lock(slot).key_count();
        std::thread::sleep(delay.saturating_mul(u32::try_from(key_count * threads).unwrap_or(u32::MAX)));
    }
}

/// Reason why a slot was not loaded.
pub(super) enum SlotLoadError {
    Slot(String),
    /// The configuration does not fit the data. So loading must stop.
    Config(String),
}

impl SlotLoadError {
    pub fn into_reason(self) -> String {
        let (SlotLoadError::Slot(reason) | SlotLoadError::Config(reason)) = self;
        reason
    }
}

impl From<ReplayError> for SlotLoadError {
    fn from(error: ReplayError) -> SlotLoadError {
        match error {
            ReplayError::NoSuchDatabase(_) => SlotLoadError::Config(error.to_string()),
            ReplayError::InvalidEffect(reason) => SlotLoadError::Slot(reason),
        }
    }
}

impl From<SlotFault> for SlotLoadError {
    fn from(fault: SlotFault) -> SlotLoadError {
        SlotLoadError::Slot(fault.to_string())
    }
}

/// Why a replay has ended before its last record.
enum Interruption {
    MemoryIsFull,
    Error(SlotLoadError),
}

impl From<SlotFault> for Interruption {
    fn from(fault: SlotFault) -> Interruption {
        Interruption::Error(fault.into())
    }
}

/// Replays a slot in the keyspace of `engine`, where it must be empty. If a large slot exceeds `maxmemory`, begins again
/// without its dead records.
pub(super) fn load_slot(
    engine: &Engine,
    version: &TablespaceVersion,
    index: &SlotIndex,
    slot: SlotId,
    replayer: &mut Replayer,
    buffer: &mut Vec<u8>,
) -> Result<(), SlotLoadError> {
    let (mut sequence, mut dead) = (version.slot_log(slot).last_sequence, None::<DeadRecords>);
    let bytes = loop {
        let (mut number, mut bytes, mut checked_bytes) = (0, 0, 0);
        let replayed = slot_history::visit_slot_history(version, index, slot, buffer, |record| {
            bytes += record_bytes(record.effect.bytes().len()) as u64;
            if dead.is_none() && bytes >= checked_bytes + BYTES_PER_MEMORY_CHECK {
                checked_bytes = bytes;
                if !engine.memory.budget.has_room_for_data(record.effect.bytes().len() as u64) {
                    return Err(Interruption::MemoryIsFull);
                }
            }
            if !dead.as_ref().is_some_and(|dead| dead.contains(number, &record)) {
                replayer.replay_record(&record).map_err(|error| Interruption::Error(error.into()))?;
            }
            (number, sequence) = (number + 1, sequence.max(record.header.sequence));
            Ok(())
        });
        match replayed {
            Ok(()) => break bytes,
            Err(Interruption::Error(error)) => return Err(error),
            Err(Interruption::MemoryIsFull) => clear_slot(engine, slot),
        }
        let (dead, mut number) = (dead.insert(DeadRecords::new(engine.keyspace.hasher().clone())), 0);
        slot_history::visit_slot_history(version, index, slot, buffer, |record| {
            dead.add(number, &record);
            number += 1;
            Ok::<(), SlotLoadError>(())
        })?;
    };
    engine.keyspace.lock(slot).set_sequence(sequence);
    engine.persistence.load_progress.loaded_bytes.fetch_add(bytes, Ordering::Relaxed);
    Ok(())
}

/// Encodes all values as in a snapshot, and decodes them again. The caller holds the global lock exclusively.
pub fn reencode_values(engine: &Engine) -> Result<(), String> {
    let hasher = engine.keyspace.hasher();
    let mut values = PayloadBuffer::with_limits(EncodingLimits::from_config(&engine.config.load()));
    for slot in SlotId::all() {
        let mut guard = engine.keyspace.lock(slot);
        let databases = guard.db_index_end();
        for index in 0..databases {
            let Some(old) = guard.db(index) else { continue };
            let mut saved = Vec::new();
            let mut cursor = 0;
            while !old.is_empty() && cursor < CURSOR_END {
                cursor = old.scan(cursor as u32, hasher, |entry| {
                    let payload =
                        engine.keyspace.with_value(slot, entry, |entry| payload::encode(to_rdb_value(entry), true));
                    saved.push((entry.key().to_vec(), payload, entry.expiry_ms(), entry.lru()));
                });
            }
            let mut entries = Vec::new();
            for (key, payload, expiry_ms, access) in saved {
                let payload = payload.map_err(|error| error.to_string())?;
                let value = payload::decode(&payload, u64::MAX, &mut values).map_err(|error| format!("{error:?}"))?;
                entries.push((hasher.hash(&key), from_rdb_value(&key, value, expiry_ms, access)));
            }
            // The old entries are removed only after all new ones were created, so an error changes nothing.
            drop(guard.take_db(index));
            for (hash, entry) in entries {
                guard.db_mut(index).insert(hash, entry);
            }
        }
        compress_slot(engine, &mut guard);
    }
    Ok(())
}

/// Removes all keys of a slot.
pub fn clear_slot(engine: &Engine, slot: SlotId) {
    drop(engine.keyspace.lock(slot).take_all_dbs());
}
