//! Time series. The crate `cairn-series` has their forms in memory, in commands and in RDB data.

use std::io::{self, Read, Write};

use cairn_series::{Error, Field, RDB_NAME, RDB_VERSION, RDB_VERSION_MIN, RdbWriter, Series, Source};

use super::features::{Feature, FeatureSet};
use super::rdb::checksum_reader::ChecksumReader;
use super::rdb::error::RdbError;
use super::rdb::module_data;
use super::rdb::module_fields::FieldReader;
use super::rdb::primitives::RdbEncoder;
use super::rdb::value::{RdbValue, ValueBuffer};
use super::rebuild::Rebuild;
use super::redis_digest::RedisDigest;
use super::{Form, Part, RdbFormat, RdbStart, ValueKind, encoded_parts};
use crate::base::digest::Digest;
use crate::base::memory::Gauge;
use crate::store::EntryRef;
use crate::store::series::{series_of, series_value};
use crate::store::value_reader::{Item, Snapshot, UnreadItems};

/// The command that creates a series from its head, or adds a part to it. Only Cairn has it.
pub const LOAD_COMMAND: &str = "TS._LOAD";
pub const HEAD: &[u8] = b"HEAD";
pub const PART: &[u8] = b"PART";

pub(super) struct SeriesKind;

const fn type_id(version: u8) -> u64 {
    module_data::id(RDB_NAME.as_bytes().first_chunk().expect("the name has nine characters"), version)
}

const FORMATS: [RdbFormat; (RDB_VERSION - RDB_VERSION_MIN + 1) as usize] = {
    let (mut formats, mut index) = ([RdbFormat::Builtin(0); _], 0);
    while index < formats.len() {
        formats[index] = RdbFormat::Module(type_id(RDB_VERSION_MIN + index as u8));
        index += 1;
    }
    formats
};

/// Visits the RDB form, which does not depend on the division into blocks.
fn for_each_piece(series: &Series, mut visit: impl FnMut(&[u8])) {
    let out = &mut |field: Field<'_>| match field {
        Field::Integer(integer) => visit(&integer.to_le_bytes()),
        Field::Double(double) => visit(&double.to_le_bytes()),
        Field::Text(text) => visit(text),
    };
    let mut writer = RdbWriter::start(series.clone(), b"", out);
    while writer.step(out) {}
}

impl ValueKind for SeriesKind {
    const NAME: &'static str = RDB_NAME;
    const RDB_FORMATS: &'static [RdbFormat] = &FORMATS;
    const RDB_START: RdbStart = RdbStart::Head;

    type Head = ();

    fn encoding_name(_: EntryRef<'_>) -> &'static str {
        "raw"
    }

    fn feature(_: EntryRef<'_>) -> Option<Feature> {
        Some(Feature::TimeSeries)
    }

    fn is_empty(_: EntryRef<'_>) -> bool {
        false
    }

    fn digest(entry: EntryRef<'_>, digest: &mut Digest) {
        for_each_piece(series_of(entry), |piece| digest.add(piece));
    }

    /// Redis gives all values of this module one digest. Here the content counts.
    fn redis_digest(entry: EntryRef<'_>, digest: &mut RedisDigest) {
        digest.add_type(5);
        for_each_piece(series_of(entry), |piece| digest.add(piece));
    }

    fn read_rdb<'a, R: Read>(
        source: &mut ChecksumReader<R>,
        version: u8,
        _: &'a mut ValueBuffer,
    ) -> Result<RdbValue<'a>, RdbError> {
        let mut fields = FieldReader::new(source);
        let series = Series::read_rdb(&mut fields, version).ok();
        Ok(RdbValue::Decoded(series_value(fields.finish(series, "an invalid time series")?)))
    }

    fn rdb_type(_: EntryRef<'_>, _: FeatureSet) -> u8 {
        module_data::VALUE
    }

    fn for_each_part(entry: EntryRef<'_>, form: Form, visit: impl FnMut(Part<'_, ()>)) {
        encoded_parts::for_each_part(Parts::new(entry, form), visit);
    }

    fn begin_reading(entry: EntryRef<'_>, form: Form) -> ((), UnreadItems) {
        ((), UnreadItems::snapshot(Parts::new(entry, form)))
    }

    fn write_rdb<W: Write>(encoder: &mut RdbEncoder<W>, part: Part<'_, ()>) -> io::Result<()> {
        encoded_parts::write_rdb(encoder, const { type_id(RDB_VERSION) }, part)
    }

    fn rebuild(part: Part<'_, ()>, out: &mut Rebuild<'_>) {
        encoded_parts::rebuild(part, out);
    }
}

impl<R: Read> Source for FieldReader<'_, R> {
    fn integer(&mut self) -> Result<u64, Error> {
        self.next_integer().ok_or(Error::Invalid)
    }

    fn double(&mut self) -> Result<f64, Error> {
        self.next_double().ok_or(Error::Invalid)
    }

    fn text(&mut self) -> Result<Vec<u8>, Error> {
        self.next_text().ok_or(Error::Invalid)
    }
}

/// Gives a copy of a series in steps. The copy counts as the memory of data, so it stays outside of the reader's gauge.
struct Parts(Option<Step>);

enum Step {
    /// The key is a field of the RDB form.
    RdbStart(Series, Vec<u8>),
    RdbChunks(RdbWriter),
    Head(Series),
    /// The position of the next part.
    Part(Series, usize),
}

impl Parts {
    fn new(entry: EntryRef<'_>, form: Form) -> Parts {
        Gauge::default().measure(|| match form {
            Form::Rdb(_) => Parts(Some(Step::RdbStart(series_of(entry).clone(), entry.key().to_vec()))),
            Form::Commands => Parts(Some(Step::Head(series_of(entry).clone()))),
        })
    }
}

impl Step {
    /// Returns the bytes of this step, the subcommand for them unless they are RDB data, and the next step.
    fn run(self) -> (Vec<u8>, Option<&'static [u8]>, Option<Step>) {
        let mut bytes = Vec::new();
        // The last chunk is mostly zeros, so compression pays.
        let mut encoder = RdbEncoder::new(&mut bytes, true);
        let out = &mut |field: Field<'_>| {
            let written = match field {
                Field::Integer(integer) => encoder.write_integer_field(integer),
                Field::Double(double) => encoder.write_double_field(double),
                Field::Text(text) => encoder.write_text_field(text),
            };
            written.expect("a vector accepts all bytes");
        };
        let next = match self {
            Step::RdbStart(series, key) => Some(Step::RdbChunks(RdbWriter::start(series, &key, out))),
            Step::RdbChunks(mut writer) => writer.step(out).then_some(Step::RdbChunks(writer)),
            Step::Head(series) => return (series.head(), Some(HEAD), Some(Step::Part(series, 0))),
            Step::Part(series, position) => match series.part(position) {
                Some((part, next)) => return (part, Some(PART), Some(Step::Part(series, next))),
                None => None,
            },
        };
        drop(encoder);
        (bytes, None, next)
    }
}

impl Snapshot for Parts {
    fn read_next(&mut self, add: &mut dyn FnMut(Item<'_>)) -> bool {
        let (bytes, subcommand, next) = Gauge::default().measure(|| self.0.take().expect("a step is left").run());
        match subcommand {
            Some(subcommand) => add(Item::Command(LOAD_COMMAND, &[subcommand, &bytes])),
            None if bytes.is_empty() => {}
            None => add(Item::Bytes(&bytes)),
        }
        Gauge::default().measure(|| drop(bytes));
        self.0 = next;
        self.0.is_some()
    }
}

impl Drop for Parts {
    fn drop(&mut self) {
        Gauge::default().measure(|| self.0 = None);
    }
}
