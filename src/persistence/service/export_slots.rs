//! Writes the keys of some slots as commands, for the target of an atomic move, or to a file.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use super::PersistenceService;
use crate::base::key_slot::SlotId;
use crate::base::slot_set::SlotSet;
use crate::engine::cluster::foreign_keys::ForeignSlots;
use crate::engine::propagation::feeds::FullSyncStart;
use crate::engine::replication::replication_stream::ReplicationCursor;
use crate::execution::slot_filter::write_select;
use crate::log::disk::Disk;
use crate::persistence::discarded_file::DiscardedFile;
use crate::persistence::live_reader::{KeyEncoder, LiveReader};
use crate::persistence::pacer::{CpuShare, CpuSharePacer};
use crate::resp::{encode_command, write_command};
use crate::store::placement::Rule;
use crate::store::value_reader::Item;
use crate::store::{DbIndex, EntryRef};
use crate::types::rebuild::emit_rebuild_commands;
use crate::types::{Form, LargeKey};

/// CPU share of the export, in percent. The pauses let a worker on the same core run. With a lower share, the target waits for keys.
const EXPORT_PERCENT: u64 = 75;
/// Estimated bytes of a command besides its key and value.
const COMMAND_OVERHEAD_BYTES: usize = 32;

struct CommandEncoder {
    has_several_databases: bool,
}

impl CommandEncoder {
    /// Returns a function that appends a command for the database `db` to `out`.
    fn appender<'a>(&self, db: DbIndex, out: &'a mut Vec<u8>) -> impl FnMut(&[&[u8]]) + use<'a> {
        if self.has_several_databases {
            write_select(out, db);
        }
        |arguments| write_command(out, arguments)
    }
}

impl KeyEncoder for CommandEncoder {
    fn keys(&self, _: SlotId, db: DbIndex, entries: &[EntryRef<'_>], out: &mut Vec<u8>) {
        out.reserve(entries.iter().map(|entry| entry.memory_bytes() + COMMAND_OVERHEAD_BYTES).sum());
        let mut append = self.appender(db, out);
        entries.iter().for_each(|entry| emit_rebuild_commands(*entry, entry.key(), &mut append));
    }

    fn form(&self) -> Form {
        Form::Commands
    }

    fn start(&self, key: &LargeKey, _item_bytes: u64, out: &mut Vec<u8>) {
        key.emit_start(self.appender(key.db, out));
    }

    fn items(&self, key: &LargeKey, items: &[Item<'_>], out: &mut Vec<u8>) {
        key.emit_items(items, self.appender(key.db, out));
    }

    fn end(&self, key: &LargeKey, out: &mut Vec<u8>) {
        key.emit_end(self.appender(key.db, out));
    }
}

impl PersistenceService {
    /// Passes the commands that rebuild the slots, as they are now, to `write`. Returns a cursor at this moment of the
    /// replication stream. `write` also gets the number of new keys in the commands, and this cursor.
    pub fn export_slots(
        &self,
        slots: &SlotSet,
        mut write: impl FnMut(&[u8], usize, &ReplicationCursor) -> io::Result<()>,
    ) -> io::Result<ReplicationCursor> {
        let (engine, _data_set) = (&self.engine, self.data_set_lock.lock_shared());
        let reader = self.new_command_reader(slots);
        let FullSyncStart { observer, cursor, catalog, .. } = engine.begin_full_sync(reader.clone());
        for Rule { db, prefix, slot } in catalog.rules.all() {
            let [db, slot] = [*db, slot.number()].map(|number| number.to_string().into_bytes());
            write(&encode_command(&[&b"CLUSTER"[..], b"ADDRULE", &db, prefix, &slot]), 0, &cursor)?;
        }
        let mut pacer = CpuSharePacer::new(CpuShare::new(EXPORT_PERCENT));
        reader.read(&engine.keyspace, &mut pacer, &mut |commands, key_count| write(commands, key_count, &cursor))?;
        drop(observer);
        Ok(cursor)
    }

    /// Writes the keys of `saved` to a file, removes those of `slots`, and reports this to the cluster state.
    pub fn remove_stray_keys(&self, slots: &SlotSet, saved: &SlotSet) {
        let remark = match saved.is_empty() {
            true => Ok("They came from the snapshot".to_owned()),
            false => self.save_discarded_keys(saved).map(|path| format!("{} has them as commands", path.display())),
        };
        match &remark {
            Ok(remark) => {
                let count: usize =
                    slots.iter().map(|id| self.engine.remove_foreign_keys(id, ForeignSlots::Moved)).sum();
                tracing::warn!(
                    "{count} keys are removed, because other nodes own their {} slots. {remark}.",
                    slots.len()
                );
            }
            Err(error) => {
                tracing::warn!("The keys in the slots of other nodes cannot be saved, and stay hidden: {error}")
            }
        }
        self.engine.administer_cluster(|state| state.on_strays_removed(remark.is_ok().then_some(slots)));
    }

    /// Writes the commands that rebuild the slots to a new file in the data directory, and returns its path. After an
    /// error, no file remains.
    pub fn save_discarded_keys(&self, slots: &SlotSet) -> io::Result<PathBuf> {
        let name_of = |seconds| format!("discarded-keys-{seconds}.aof");
        let open_directory = || Ok(Disk::existing(&self.directory)?.with_file_mode(0o600));
        let (mut file, seconds) = DiscardedFile::create_dated(open_directory, name_of)?;
        let (engine, _data_set) = (&self.engine, self.data_set_lock.lock_shared());
        let reader = self.new_command_reader(slots);
        let _observer = engine.change_feeds(|feeds| feeds.add_observer(reader.clone()));
        let mut pacer = CpuSharePacer::new(CpuShare::new(EXPORT_PERCENT));
        reader.read(&engine.keyspace, &mut pacer, &mut |commands, _| file.add_encoded(commands))?;
        file.commit().map(|()| self.directory.join(name_of(seconds)))
    }

    fn new_command_reader(&self, slots: &SlotSet) -> Arc<LiveReader> {
        let keyspace = &self.engine.keyspace;
        let encoder = CommandEncoder { has_several_databases: keyspace.database_count() > 1 };
        Arc::new(LiveReader::of_slots(keyspace, slots.iter(), Box::new(encoder), 1))
    }
}
