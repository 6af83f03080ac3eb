//! The form of a series in the RDB files of Redis.
//!
//! ```text
//! series       key, description, number of chunks, chunks
//! description  retention, chunk size, encoding, newest timestamp and value, number of samples, duplicate policy or 0,
//!              1 and the source key or 0, the two limits of IGNORE (since version 8),
//!              number of labels, their names and values, number of rules, rules
//! plain chunk  first timestamp, number of samples, size in bytes, 8 + 8 little-endian bytes for each sample
//! ```
//! As in Redis, the "newest" fields hold the sample that IGNORE uses. After a correction, newer samples can exist.
//! Samples with negative timestamps come last. If there are any, the "newest" fields hold the last one.

use std::ops::ControlFlow;

use super::fields::{Out, code_of, from_code, read_flag, read_integers, write_integers};
use super::open_bucket::{Content, repair};
use super::{gorilla, rules};
use crate::negative::{self, NEGATIVE_START};
use crate::storage::{Loader, Run};
use crate::{
    Direction, DuplicatePolicy, Encoding, Error, Field, Ignore, Labels, Rule, Sample, Series, Settings, Source,
    TIMESTAMP_MAX, check,
};

/// The name of the module type in Redis.
pub const RDB_NAME: &str = "TSDB-TYPE";
/// The version that [`RdbWriter`] writes.
pub const RDB_VERSION: u8 = 9;
/// The oldest version that [`Series::read_rdb`] accepts.
pub const RDB_VERSION_MIN: u8 = 6;
const VERSION_WITH_IGNORE: u8 = 8;

const UNCOMPRESSED: u64 = 1;
const COMPRESSED: u64 = 2;
const PLAIN_SAMPLE_BYTES: usize = 16;
/// Estimate that sets the number of samples in a compressed chunk. A chunk can be larger than the chunk size.
const COMPRESSED_SAMPLE_BYTES: usize = 2;
/// Limit for the number of samples in one step of the writer.
const STEP_MAX: usize = 4096;

/// Writes the fields of a snapshot in steps.
pub struct RdbWriter {
    series: Series,
    /// Number of samples in each chunk except the last. So the number of chunks is known before any is encoded.
    chunk_length: usize,
    unwritten_count: usize,
    next_timestamp: u64,
    is_complete: bool,
}

impl RdbWriter {
    /// Writes the fields that come before the chunks.
    pub fn start(mut series: Series, key: &[u8], out: &mut dyn FnMut(Field<'_>)) -> Self {
        // As in Redis, the chunks also have the expired samples.
        series.samples.set_floor(0);
        series.negative.iter_mut().for_each(|negative| negative.set_floor(0));
        let sample_bytes = match series.settings.encoding {
            Encoding::Compressed => COMPRESSED_SAMPLE_BYTES,
            Encoding::Uncompressed => PLAIN_SAMPLE_BYTES,
        };
        let chunk_length = (series.settings.chunk_bytes as usize / sample_bytes).min(STEP_MAX);
        let count = series.count_with_negative();
        out(Field::Text(key));
        write_description(&series, count, out);
        out(Field::Integer(count.div_ceil(chunk_length).max(1) as u64));
        Self { series, chunk_length, unwritten_count: count, next_timestamp: 0, is_complete: false }
    }

    /// Writes the chunks of at most 4,096 samples. Returns true if another step must follow.
    /// As in Redis, zeros fill the last chunk up to the chunk size.
    pub fn step(&mut self, out: &mut dyn FnMut(Field<'_>)) -> bool {
        if self.is_complete {
            return false;
        }
        let run = self.take_samples();
        self.is_complete = self.unwritten_count == 0;
        let chunk_count = run.len().div_ceil(self.chunk_length).max(1);
        for chunk in 0..chunk_count {
            let indexes = chunk * self.chunk_length..run.len().min((chunk + 1) * self.chunk_length);
            let (timestamps, values) = (&run.timestamps[indexes.clone()], &run.values[indexes]);
            let is_last = self.is_complete && chunk + 1 == chunk_count;
            let bytes_min = if is_last { self.series.settings.chunk_bytes as usize } else { 0 };
            match self.series.settings.encoding {
                Encoding::Compressed => gorilla::write(timestamps, values, bytes_min, out),
                Encoding::Uncompressed => write_plain(timestamps, values, bytes_min, out),
            }
        }
        !self.is_complete
    }

    fn take_samples(&mut self) -> Run {
        let count = self.unwritten_count.min(STEP_MAX / self.chunk_length * self.chunk_length);
        let mut run = Run::default();
        let negative = self.series.negative.as_deref().map(|samples| (samples, NEGATIVE_START));
        for (samples, offset) in [(&self.series.samples, 0)].into_iter().chain(negative) {
            let span = self.next_timestamp.saturating_sub(offset)..=TIMESTAMP_MAX;
            if span.is_empty() {
                continue;
            }
            let _ = samples.scan(&span, Direction::Forward, |timestamps, values| {
                let taken = timestamps.len().min(count - run.len());
                run.timestamps.extend(timestamps[..taken].iter().map(|timestamp| timestamp + offset));
                run.values.extend_from_slice(&values[..taken]);
                if run.len() == count { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            });
        }
        assert_eq!(run.len(), count);
        self.unwritten_count -= count;
        self.next_timestamp = run.timestamps.last().map_or(0, |last| last.saturating_add(1));
        run
    }
}

impl Series {
    /// Reads the fields of a series. It drops the key.
    pub fn read_rdb(source: &mut impl Source, version: u8) -> Result<Self, Error> {
        check((RDB_VERSION_MIN..=RDB_VERSION).contains(&version))?;
        source.text()?;
        let Description { mut series, contents, has_negative_timestamps } = read_description(source, version)?;
        let (mut loader, mut negative) = (Loader::default(), Loader::default());
        let mut push = |sample: Sample| match negative::to_stored(sample) {
            Some(stored) if has_negative_timestamps => negative.push(stored),
            _ => loader.push(sample),
        };
        for _ in 0..source.integer()? {
            match series.settings.encoding {
                Encoding::Compressed => gorilla::read(source, &mut push)?,
                Encoding::Uncompressed => read_plain(source, &mut push)?,
            }
        }
        let (samples, negative) = (loader.finish(), negative.finish());
        for (rule, mut content) in series.rules.iter_mut().zip(contents) {
            // After a negative timestamp, Redis can put any sample into the open bucket.
            if has_negative_timestamps && (rule.open.is_some() || content == Content::Used) {
                (*rule, content) = (Rule::new(&rule.destination, rule.aggregator(), rule.buckets), Content::Garbled);
            }
            repair(rule, content, &samples, &series.settings);
        }
        Ok(series.with_samples(samples, negative))
    }
}

pub(super) fn write_description(series: &Series, sample_count: usize, out: Out<'_>) {
    let settings = &series.settings;
    let encoding = match settings.encoding {
        Encoding::Compressed => COMPRESSED,
        Encoding::Uncompressed => UNCOMPRESSED,
    };
    let newest = series.base_sample().unwrap_or(Sample { timestamp: 0, value: 0.0 });
    let policy = settings.duplicate_policy.map_or(0, |policy| code_of(policy, &DuplicatePolicy::ALL));
    let (source_key, rules) = (series.source(), series.rules());
    write_integers([settings.retention_ms, settings.chunk_bytes.into(), encoding, newest.timestamp], out);
    out(Field::Double(newest.value));
    write_integers([sample_count as u64, policy, source_key.is_some().into()], out);
    source_key.into_iter().for_each(|key| out(Field::Text(key)));
    out(Field::Integer(settings.ignore.time_ms));
    out(Field::Double(settings.ignore.value));
    out(Field::Integer(settings.labels.iter().count() as u64));
    settings.labels.iter().flat_map(|(name, value)| [name, value]).for_each(|text| out(Field::Text(text)));
    out(Field::Integer(rules.len() as u64));
    rules.iter().for_each(|rule| rules::write(rule, out));
}

pub(super) struct Description {
    /// The series without its samples.
    pub(super) series: Series,
    /// One entry for each rule, in the order of the rules.
    contents: Vec<Content>,
    /// True if the "newest" fields have a negative timestamp.
    pub(super) has_negative_timestamps: bool,
}

pub(super) fn read_description(source: &mut impl Source, version: u8) -> Result<Description, Error> {
    let [retention_ms, chunk_bytes, encoding, newest_timestamp] = read_integers(source)?;
    source.double()?;
    let [_sample_count, policy] = read_integers(source)?;
    let has_negative_timestamps = newest_timestamp > TIMESTAMP_MAX;
    let source_key = read_flag(source)?.then(|| source.text()).transpose()?;
    let ignore = match version {
        VERSION_WITH_IGNORE.. => Ignore { time_ms: source.integer()?, value: source.double()? },
        _ => Ignore::default(),
    };
    let labels = (0..source.integer()?).map(|_| Ok((source.text()?, source.text()?)));
    let labels = labels.collect::<Result<Vec<_>, Error>>()?;

    // Old versions of Redis accept other chunk sizes.
    let (smallest, largest) = Settings::CHUNK_BYTES.into_inner();
    let mut series = Series::new(Settings {
        retention_ms,
        chunk_bytes: chunk_bytes.clamp(smallest.into(), largest.into()).next_multiple_of(8) as u32,
        encoding: if encoding & UNCOMPRESSED == 0 { Encoding::Compressed } else { Encoding::Uncompressed },
        duplicate_policy: (policy != 0).then(|| from_code(policy, &DuplicatePolicy::ALL)).transpose()?,
        ignore,
        labels: Labels::unchecked(labels.iter().map(|(name, value)| (&name[..], &value[..]))),
    })?;
    series.ignore_base = Some(newest_timestamp);
    series.set_source(source_key.as_deref());
    let mut contents = Vec::new();
    for _ in 0..source.integer()? {
        let (rule, content) = rules::read(source, version, has_negative_timestamps)?;
        contents.push(content);
        series.rules.push(rule);
    }
    series.rules.shrink_to_fit();
    Ok(Description { series, contents, has_negative_timestamps })
}

fn write_plain(timestamps: &[u64], values: &[f64], bytes_min: usize, out: Out<'_>) {
    let words = timestamps.iter().zip(values).flat_map(|(timestamp, value)| [*timestamp, value.to_bits()]);
    let mut bytes: Vec<u8> = words.flat_map(u64::to_le_bytes).collect();
    bytes.resize(bytes.len().max(bytes_min), 0);
    write_integers([timestamps.first().copied().unwrap_or(0), timestamps.len() as u64, bytes.len() as u64], out);
    out(Field::Text(&bytes));
}

fn read_plain(source: &mut impl Source, mut push: impl FnMut(Sample) -> Result<(), Error>) -> Result<(), Error> {
    let [_, count, _] = read_integers(source)?;
    let bytes = source.text()?;
    let (samples, _) = bytes.as_chunks::<8>().0.as_chunks::<2>();
    check(count <= samples.len() as u64)?;
    samples[..count as usize].iter().try_for_each(|[timestamp, value]| {
        push(Sample { timestamp: u64::from_le_bytes(*timestamp), value: f64::from_le_bytes(*value) })
    })
}
