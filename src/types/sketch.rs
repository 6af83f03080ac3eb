//! Filters and the other sketches. The crate `cairn-sketch` has their forms in memory and in RDB data.

use std::io::{self, Read, Write};
use std::iter::successors;
use std::marker::PhantomData;

use cairn_sketch::{Bloom, Cells, Chunks, CountMin, Cuckoo, Error, Field, Reader, Sketch, Source, TDigest, TopK};

use super::features::{Feature, FeatureSet};
use super::rdb::checksum_reader::ChecksumReader;
use super::rdb::error::{RdbError, RdbFault};
use super::rdb::module_data::{self, tag};
use super::rdb::module_fields::FieldReader;
use super::rdb::primitives::RdbEncoder;
use super::rdb::value::{RdbValue, ValueBuffer};
use super::rebuild::{Rebuild, emit_restore};
use super::redis_digest::RedisDigest;
use super::{Form, Part, RdbFormat, RdbStart, ValueKind, encoded_parts};
use crate::base::digest::Digest;
use crate::base::memory::Gauge;
use crate::base::number::DecimalText;
use crate::store::sketch::{TypedSketch, sketch_of, sketch_value};
use crate::store::value_reader::{Item, Snapshot, UnreadItems};
use crate::store::{EntryRef, ValueType};

/// The command that creates a sketch from its head, or fills a part of it. Only Cairn has it.
pub const LOAD_COMMAND: &str = "SKETCH._LOAD";
/// A larger Bloom filter goes to Redis in chunks.
const RESTORED_BYTES_MAX: usize = 1 << 20;

pub(super) struct SketchKind<S>(PhantomData<S>);
pub(super) type BloomKind = SketchKind<Bloom>;
pub(super) type CuckooKind = SketchKind<Cuckoo>;
pub(super) type CountMinKind = SketchKind<CountMin>;
pub(super) type TopKKind = SketchKind<TopK>;
pub(super) type TDigestKind = SketchKind<TDigest>;

const fn type_id<S: Sketch>() -> u64 {
    module_data::id(S::NAME.as_bytes().first_chunk().expect("the name has nine characters"), S::VERSION)
}

/// Visits the form for Redis, so that a snapshot keeps the digest of a value.
fn for_each_piece(sketch: &impl Sketch, mut visit: impl FnMut(&[u8])) {
    sketch.write(Reader::Redis, &mut |field| match field {
        Field::Integer(integer) => visit(&integer.to_le_bytes()),
        Field::Double(double) => visit(&double.to_le_bytes()),
        Field::Text(text) => visit(text),
        Field::Cells(cells) => cells.pages().for_each(&mut visit),
    });
}

impl<S: TypedSketch> ValueKind for SketchKind<S> {
    const NAME: &'static str = S::NAME;
    const RDB_FORMATS: &'static [RdbFormat] = &[RdbFormat::Module(type_id::<S>())];
    const RDB_START: RdbStart = RdbStart::Head;

    type Head = ();

    fn encoding_name(_: EntryRef<'_>) -> &'static str {
        "raw"
    }

    fn feature(_: EntryRef<'_>) -> Option<Feature> {
        Some(Feature::Sketches)
    }

    fn is_empty(_: EntryRef<'_>) -> bool {
        false
    }

    fn digest(entry: EntryRef<'_>, digest: &mut Digest) {
        for_each_piece(sketch_of::<S>(entry), |piece| digest.add(piece));
    }

    /// Redis gives all values of this module one digest. Here the content counts.
    fn redis_digest(entry: EntryRef<'_>, digest: &mut RedisDigest) {
        digest.add_type(5);
        for_each_piece(sketch_of::<S>(entry), |piece| digest.add(piece));
    }

    fn read_rdb<'a, R: Read>(
        source: &mut ChecksumReader<R>,
        _: u8,
        buffer: &'a mut ValueBuffer,
    ) -> Result<RdbValue<'a>, RdbError> {
        let room_bytes = buffer.sketch_bytes_max.unwrap_or(u64::MAX);
        let mut stored = StoredSketch { fields: FieldReader::new(source), room_bytes };
        let sketch = S::read(&mut stored);
        let what = match sketch {
            Err(Error::NoRoom) => return Err(source.error(RdbFault::NoRoom)),
            Err(Error::TooLarge) => "a sketch that is too large",
            _ => "an invalid sketch",
        };
        Ok(RdbValue::Decoded(sketch_value(stored.fields.finish(sketch.ok(), what)?)))
    }

    fn rdb_type(_: EntryRef<'_>, _: FeatureSet) -> u8 {
        module_data::VALUE
    }

    fn for_each_part(entry: EntryRef<'_>, form: Form, visit: impl FnMut(Part<'_, ()>)) {
        encoded_parts::for_each_part(Parts::new(sketch_of::<S>(entry), form), visit);
    }

    fn begin_reading(entry: EntryRef<'_>, form: Form) -> ((), UnreadItems) {
        ((), UnreadItems::snapshot(Parts::new(sketch_of::<S>(entry), form)))
    }

    fn write_rdb<W: Write>(encoder: &mut RdbEncoder<W>, part: Part<'_, ()>) -> io::Result<()> {
        encoded_parts::write_rdb(encoder, const { type_id::<S>() }, part)
    }

    /// RESTORE would lose the buffer of a t-digest, and would store each zero.
    fn rebuild(part: Part<'_, ()>, out: &mut Rebuild<'_>) {
        encoded_parts::rebuild(part, out);
    }
}

/// Emits commands of Redis that rebuild a sketch. Only a Bloom filter can go in parts: Redis gives the chunks of a cuckoo
/// filter neither to its replicas nor to its append-only file.
pub fn emit_for_redis(entry: EntryRef<'_>, key: &[u8], mut emit: impl FnMut(&[&[u8]])) {
    let filter = entry.has_type(ValueType::Bloom).then(|| sketch_of::<Bloom>(entry));
    let Some(filter) = filter.filter(|filter| filter.memory_bytes() > RESTORED_BYTES_MAX) else {
        return emit_restore(entry, key, emit);
    };
    let mut out = Rebuild::new(key, entry.expiry_ms(), &mut emit);
    out.emit(&[b"DEL", key]);
    for (iterator, chunk) in successors(filter.chunk_after(0), |(iterator, _)| filter.chunk_after(*iterator)) {
        out.emit(&[b"BF.LOADCHUNK", key, DecimalText::new(iterator as i64).as_bytes(), &chunk]);
    }
    out.finish();
}

/// A sketch in RDB data.
struct StoredSketch<'a, R: Read> {
    fields: FieldReader<'a, R>,
    /// The memory that the sketch may still allocate.
    room_bytes: u64,
}

impl<R: Read> Source for StoredSketch<'_, R> {
    fn integer(&mut self) -> Result<u64, Error> {
        self.fields.next_integer().ok_or(Error::Invalid)
    }

    fn double(&mut self) -> Result<f64, Error> {
        self.fields.next_double().ok_or(Error::Invalid)
    }

    fn text(&mut self) -> Result<Vec<u8>, Error> {
        self.fields.next_text().ok_or(Error::Invalid)
    }

    fn cells(&mut self, byte_count: usize) -> Result<Cells, Error> {
        self.take_room(byte_count)?;
        let mut cells = Cells::zeroed(0);
        self.fields
            .visit_next_text(byte_count as u64, |piece| cells.append(piece, byte_count))
            .ok_or(Error::Invalid)?;
        Ok(cells)
    }

    fn take_room(&mut self, bytes: usize) -> Result<(), Error> {
        self.room_bytes = self.room_bytes.checked_sub(bytes as u64).ok_or(Error::NoRoom)?;
        Ok(())
    }
}

/// Gives a sketch in steps: some bytes, and then the pages of some cells.
struct Parts {
    name: &'static str,
    form: Form,
    /// In reverse order. For commands, only the first step has bytes: the head.
    steps: Vec<(Vec<u8>, Option<Cells>)>,
    /// The offset of the next page in the cells of the current step.
    page_offset: usize,
    /// The size of the cells of the earlier steps.
    done_bytes: usize,
    pass: Pass,
}

/// RDB data needs the compressed length of cells before their content. So they are read twice.
#[derive(Clone, Copy)]
enum Pass {
    /// The compressed length of the pages so far.
    Measure(usize),
    Write {
        is_compressed: bool,
    },
}

impl Parts {
    fn new<S: Sketch>(sketch: &S, form: Form) -> Parts {
        let mut steps = Gauge::default().measure(|| match form {
            Form::Rdb(_) => rdb_steps(sketch),
            Form::Commands => {
                let of_cells = sketch.cells().map(|cells| (Vec::new(), Some(cells.clone())));
                [(sketch.head(), None)].into_iter().chain(of_cells).collect()
            }
        });
        steps.reverse();
        Parts { name: S::NAME, form, steps, page_offset: 0, done_bytes: 0, pass: Pass::Measure(0) }
    }
}

fn rdb_steps(sketch: &impl Sketch) -> Vec<(Vec<u8>, Option<Cells>)> {
    let (mut steps, mut bytes) = (Vec::new(), Vec::new());
    sketch.write(Reader::Redis, &mut |field| {
        write_field(&mut RdbEncoder::new(&mut bytes, false), field).expect("a vector accepts all bytes");
        if let Field::Cells(cells) = field {
            steps.push((std::mem::take(&mut bytes), Some(cells.clone())));
        }
    });
    steps.push((bytes, None));
    steps
}

/// For cells, this writes only the tag. [`Parts`] writes their length and content.
fn write_field(encoder: &mut RdbEncoder<impl Write>, field: Field<'_>) -> io::Result<()> {
    match field {
        Field::Integer(integer) => encoder.write_integer_field(integer),
        Field::Double(double) => encoder.write_double_field(double),
        Field::Text(text) => encoder.write_text_field(text),
        Field::Cells(_) => encoder.write_length(tag::STRING),
    }
}

/// Returns the bytes that `write` gives.
fn encoded(is_compressing: bool, write: impl FnOnce(&mut RdbEncoder<&mut Vec<u8>>) -> io::Result<()>) -> Vec<u8> {
    let mut bytes = Vec::new();
    write(&mut RdbEncoder::new(&mut bytes, is_compressing)).expect("a vector accepts all bytes");
    bytes
}

impl Snapshot for Parts {
    fn read_next(&mut self, add: &mut dyn FnMut(Item<'_>)) -> bool {
        let (bytes, cells) = self.steps.last().expect("a step is left");
        let (name, offset) = (self.name.as_bytes(), DecimalText::new((self.done_bytes + self.page_offset) as i64));
        let page = cells.as_ref().map_or(&[][..], |cells| cells.rest_of_page(self.page_offset));
        let cell_bytes = cells.as_ref().map_or(0, Cells::byte_count);
        let compressed = || encoded(true, |encoder| encoder.write_string_part(page));
        match self.form {
            Form::Rdb(_) if cells.is_none() => add(Item::Bytes(bytes)),
            Form::Rdb(_) => match self.pass {
                Pass::Write { is_compressed: true } => add(Item::Bytes(&compressed())),
                Pass::Write { is_compressed: false } => add(Item::Bytes(page)),
                Pass::Measure(before) => {
                    let length = before + compressed().len();
                    (self.pass, self.page_offset) = (Pass::Measure(length), self.page_offset + page.len());
                    // Cells have about the same density everywhere. So the first page that saves nothing ends the pass.
                    let is_compressed = length < self.page_offset;
                    if self.page_offset == cell_bytes || !is_compressed {
                        let head = encoded(is_compressed, |it| it.begin_string_parts(cell_bytes as u64, length as u64));
                        [bytes, &head].into_iter().for_each(|bytes| add(Item::Bytes(bytes)));
                        (self.pass, self.page_offset) = (Pass::Write { is_compressed }, 0);
                    }
                    return true;
                }
            },
            Form::Commands if cells.is_none() => add(Item::Command(LOAD_COMMAND, &[name, bytes])),
            // The head creates cells that are 0.
            Form::Commands if page.iter().all(|byte| *byte == 0) => {}
            Form::Commands => add(Item::Command(LOAD_COMMAND, &[name, offset.as_bytes(), page])),
        }
        self.page_offset += page.len();
        if self.page_offset == cell_bytes {
            self.pass = Pass::Measure(0);
            self.done_bytes += std::mem::take(&mut self.page_offset);
            Gauge::default().measure(|| drop(self.steps.pop()));
        }
        !self.steps.is_empty()
    }
}

impl Drop for Parts {
    /// Frees the old pages outside of the reader's gauge, because they count as the memory of data.
    fn drop(&mut self) {
        Gauge::default().measure(|| self.steps = Vec::new());
    }
}
