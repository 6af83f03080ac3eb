//! The trait that each type of value implements, and the table of all types.
//!
//! A value is encoded as a sequence of [`Part`]s. Either one call produces all parts, or a
//! [`ValueReader`](crate::store::value_reader::ValueReader) reads them in steps. The same two methods encode both.

use std::any::Any;
use std::io::{self, Read, Write};

use super::features::{Feature, FeatureSet};
use super::rdb::checksum_reader::ChecksumReader;
use super::rdb::error::RdbError;
use super::rdb::primitives::RdbEncoder;
use super::rdb::value::{RdbValue, ValueBuffer};
use super::rebuild::Rebuild;
use super::redis_digest::RedisDigest;
use crate::base::digest::Digest;
use crate::store::value_reader::{Item, UnreadItems};
use crate::store::{EntryRef, ValueType};

/// The table of all types. Evaluates `$body` with `$kind` as the name of the [`ValueKind`] of `$value_type`.
macro_rules! with_kind {
    ($value_type:expr, $kind:ident => $body:expr) => {
        with_kind!($value_type, $kind => $body;
            String: string::StringKind,
            List: list::ListKind,
            Set: set::SetKind,
            Zset: zset::ZsetKind,
            Hash: hash::HashKind,
            Stream: stream::StreamKind,
            Array: array::ArrayKind,
            Json: json::JsonKind,
            Suggestions: suggestions::SuggestionsKind,
            VectorSet: vector_set::VectorSetKind,
            Bloom: sketch::BloomKind,
            Cuckoo: sketch::CuckooKind,
            CountMin: sketch::CountMinKind,
            TopK: sketch::TopKKind,
            TDigest: sketch::TDigestKind,
            TimeSeries: series::SeriesKind,
        )
    };
    ($value_type:expr, $kind:ident => $body:expr; $($variant:ident: $module:ident::$name:ident,)*) => {
        match $value_type {
            $($crate::store::ValueType::$variant => {
                type $kind = $crate::types::$module::$name;
                $body
            })*
        }
    };
}
pub(super) use with_kind;

/// The output format of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    Rdb(FeatureSet),
    /// Commands that rebuild the value.
    Commands,
}

/// A part of a value. A value is either whole, or a start, items and an end. In commands, a whole value without items
/// can take the place of the start. `H` is the [`ValueKind::Head`].
pub(super) enum Part<'a, H> {
    Whole(EntryRef<'a>),
    /// The head, and the encoded length of all items. It is 0 unless [`ValueKind::RDB_START`] asks for it.
    Start(&'a H, u64),
    Item(&'a H, Item<'a>),
    End(&'a H),
}

/// A format of a value in RDB data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RdbFormat {
    /// A type byte of Redis.
    Builtin(u8),
    /// The id of a module's type, with the version of its format.
    Module(u64),
}

impl RdbFormat {
    pub const fn builtin<const N: usize>(type_bytes: [u8; N]) -> [RdbFormat; N] {
        let (mut formats, mut index) = ([RdbFormat::Builtin(0); N], 0);
        while index < N {
            formats[index] = RdbFormat::Builtin(type_bytes[index]);
            index += 1;
        }
        formats
    }
}

/// What the [`Part::Start`] of a value needs in RDB data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RdbStart {
    Head,
    /// The head, and the length of all items if they are compressed.
    CompressedLength,
    /// The length of all items.
    Length,
}

/// A type of value. Each `entry` has a value of this type.
pub(super) trait ValueKind {
    /// The reply of TYPE.
    const NAME: &'static str;
    /// The formats that [`ValueKind::read_rdb`] reads.
    const RDB_FORMATS: &'static [RdbFormat];
    const RDB_START: RdbStart;

    /// Everything about a value besides its items.
    type Head: Any + Send + Sync;

    /// Returns the reply of OBJECT ENCODING.
    fn encoding_name(entry: EntryRef<'_>) -> &'static str;

    /// Returns the feature that another server needs to hold the value. `None` means that Redis 7.0 can hold it.
    fn feature(entry: EntryRef<'_>) -> Option<Feature>;

    /// Returns true if the value has no items left, and its key must therefore be removed.
    fn is_empty(entry: EntryRef<'_>) -> bool;

    /// Adds the content to a digest. Equal values give equal digests, whatever their encoding is.
    fn digest(entry: EntryRef<'_>, digest: &mut Digest);

    /// Adds the type and the content to a digest, as Redis does.
    fn redis_digest(entry: EntryRef<'_>, digest: &mut RedisDigest);

    /// Reads and validates a value. `format` is the type byte, or the version in the id of a module's type.
    fn read_rdb<'a, R: Read>(
        source: &mut ChecksumReader<R>,
        format: u8,
        buffer: &'a mut ValueBuffer,
    ) -> Result<RdbValue<'a>, RdbError>;

    /// Returns the type byte for writing the value.
    fn rdb_type(entry: EntryRef<'_>, peer: FeatureSet) -> u8;

    /// Passes all parts of the value to `visit`, in their order.
    fn for_each_part(entry: EntryRef<'_>, form: Form, visit: impl FnMut(Part<'_, Self::Head>));

    /// Returns the head and the items of a value that is read in steps. The value is a string or a large collection.
    fn begin_reading(entry: EntryRef<'_>, form: Form) -> (Self::Head, UnreadItems);

    /// Writes one part in the RDB format.
    fn write_rdb<W: Write>(encoder: &mut RdbEncoder<W>, part: Part<'_, Self::Head>) -> io::Result<()>;

    /// Adds the commands for a part. The key is missing before a start, and gets its expiry after the end.
    fn rebuild(part: Part<'_, Self::Head>, out: &mut Rebuild<'_>);
}

/// Passes the start, the items and the end of a value to `visit`.
pub(super) fn visit_parts<'a, H>(head: H, items: impl Iterator<Item = Item<'a>>, mut visit: impl FnMut(Part<'_, H>)) {
    visit(Part::Start(&head, 0));
    items.for_each(|item| visit(Part::Item(&head, item)));
    visit(Part::End(&head));
}

impl ValueType {
    /// Returns the reply of TYPE.
    pub fn name(self) -> &'static str {
        with_kind!(self, Kind => Kind::NAME)
    }

    /// Returns the type that reads this format.
    #[inline]
    pub(super) fn of_format(format: RdbFormat) -> Option<ValueType> {
        ValueType::ALL
            .into_iter()
            .find(|value_type| with_kind!(value_type, Kind => Kind::RDB_FORMATS.contains(&format)))
    }
}

impl EntryRef<'_> {
    /// Returns the reply of OBJECT ENCODING.
    pub fn encoding_name(self) -> &'static str {
        with_kind!(self.value_type(), Kind => Kind::encoding_name(self))
    }

    /// Returns true if the value has no items left, and its key must therefore be removed.
    pub fn is_empty_collection(self) -> bool {
        with_kind!(self.value_type(), Kind => Kind::is_empty(self))
    }
}
