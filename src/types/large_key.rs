//! A key whose value is read in steps, and the encoding of its parts.

use std::any::Any;
use std::io::{self, Write};

use super::kind::with_kind;
use super::rdb::primitives::RdbEncoder;
use super::rebuild::{Rebuild, emit_part};
use super::{Form, Part, RdbStart, ValueKind};
use crate::base::key_slot::SlotId;
use crate::store::value_reader::{Item, UnreadItems};
use crate::store::{DbIndex, EntryRef, ValueType};

/// Values that use more memory than this are read in steps.
const LARGE_VALUE_BYTES: usize = 128 << 10;

pub struct LargeKey {
    pub slot: SlotId,
    pub db: DbIndex,
    pub key: Box<[u8]>,
    pub expiry_ms: Option<u64>,
    /// The type byte, if the form is RDB.
    pub(crate) rdb_type: Option<u8>,
    value_type: ValueType,
    /// The [`ValueKind::Head`] of `value_type`.
    head: Box<dyn Any + Send + Sync>,
}

impl LargeKey {
    /// Returns the key and all its items. Returns `None` if the value is small or packed, so that one step reads it.
    #[inline]
    pub fn begin(slot: SlotId, db: DbIndex, entry: EntryRef<'_>, form: Form) -> Option<(LargeKey, UnreadItems)> {
        let bytes =
            if entry.is_large() { entry.memory_bytes() } else { usize::from(entry.is_string()) * entry.value().len() };
        (bytes > LARGE_VALUE_BYTES).then(|| {
            let value_type = entry.value_type();
            let (head, items, rdb_type) = with_kind!(value_type, Kind => {
                let (head, items) = Kind::begin_reading(entry, form);
                let rdb_type = if let Form::Rdb(peer) = form { Some(Kind::rdb_type(entry, peer)) } else { None };
                (Box::new(head) as Box<dyn Any + Send + Sync>, items, rdb_type)
            });
            (
                LargeKey {
                    slot,
                    db,
                    key: entry.key().into(),
                    expiry_ms: entry.expiry_ms(),
                    rdb_type,
                    value_type,
                    head,
                },
                items,
            )
        })
    }

    /// Returns the head, which is everything about the value besides its items. Returns `None` if its type is not `H`.
    pub(super) fn head_as<H: Any>(&self) -> Option<&H> {
        self.head.downcast_ref()
    }

    fn head<H: Any>(&self) -> &H {
        self.head_as().expect("the head belongs to the type of the value")
    }

    /// Returns true if [`LargeKey::write_start`] needs the encoded length of all items.
    pub fn needs_item_bytes(&self, is_compressing: bool) -> bool {
        match with_kind!(self.value_type, Kind => Kind::RDB_START) {
            RdbStart::Head => false,
            RdbStart::CompressedLength => is_compressing,
            RdbStart::Length => true,
        }
    }

    pub(crate) fn write_start<W: Write>(&self, encoder: &mut RdbEncoder<W>, item_bytes: u64) -> io::Result<()> {
        with_kind!(self.value_type, Kind => Kind::write_rdb(encoder, Part::Start(self.head(), item_bytes)))
    }

    pub(crate) fn write_item<W: Write>(&self, encoder: &mut RdbEncoder<W>, item: Item<'_>) -> io::Result<()> {
        with_kind!(self.value_type, Kind => Kind::write_rdb(encoder, Part::Item(self.head(), item)))
    }

    pub(crate) fn write_end<W: Write>(&self, encoder: &mut RdbEncoder<W>) -> io::Result<()> {
        with_kind!(self.value_type, Kind => Kind::write_rdb(encoder, Part::End(self.head())))
    }

    /// Emits the first commands that rebuild the key. [`LargeKey::emit_items`] and [`LargeKey::emit_end`] follow.
    pub fn emit_start(&self, mut emit: impl FnMut(&[&[u8]])) {
        let out = &mut Rebuild::new(&self.key, self.expiry_ms, &mut emit);
        with_kind!(self.value_type, Kind => emit_part::<Kind>(Part::Start(self.head(), 0), out));
    }

    pub fn emit_items(&self, items: &[Item<'_>], mut emit: impl FnMut(&[&[u8]])) {
        let out = &mut Rebuild::new(&self.key, self.expiry_ms, &mut emit);
        with_kind!(self.value_type, Kind => {
            let head = self.head();
            items.iter().for_each(|item| emit_part::<Kind>(Part::Item(head, *item), out));
        });
        out.flush();
    }

    pub fn emit_end(&self, mut emit: impl FnMut(&[&[u8]])) {
        let out = &mut Rebuild::new(&self.key, self.expiry_ms, &mut emit);
        with_kind!(self.value_type, Kind => emit_part::<Kind>(Part::End(self.head()), out));
    }
}
