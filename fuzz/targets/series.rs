//! Fuzz target: the stored forms of a time series, label filters, and compaction policies.
//!
//! - Nothing panics.
//! - A series that was accepted takes writes and queries, and its head and parts are accepted again.
#![no_main]

use cairn_series::{
    Aggregation, Aggregator, BucketTimestamp, Buckets, CompactionPolicy, DuplicatePolicy, Error, Filter, Labels, Query,
    RDB_VERSION, RDB_VERSION_MIN, RdbWriter, Sample, Series, Settings, Source, TIMESTAMP_MAX,
};
use libfuzzer_sys::fuzz_target;

/// An integer is one byte, or 255 and 8 bytes. A double is an integer with its bits, and a text follows its length.
struct Fields<'a>(&'a [u8]);

impl Source for Fields<'_> {
    fn integer(&mut self) -> Result<u64, Error> {
        match *self.0.split_off_first().ok_or(Error::Invalid)? {
            255 => self
                .0
                .split_off(..8)
                .and_then(|bytes| bytes.try_into().ok())
                .map(u64::from_le_bytes)
                .ok_or(Error::Invalid),
            small => Ok(small.into()),
        }
    }

    fn double(&mut self) -> Result<f64, Error> {
        self.integer().map(f64::from_bits)
    }

    fn text(&mut self) -> Result<Vec<u8>, Error> {
        let length = self.integer()? as usize;
        self.0.split_off(..length).map(<[u8]>::to_vec).ok_or(Error::Invalid)
    }
}

fn with_part(part: &[u8]) -> Result<Series, Error> {
    let mut series = Series::new(Settings::default())?;
    let _ = series.add(Sample { timestamp: 1 << 62, value: 0.0 }, DuplicatePolicy::Block)?;
    // A part that begins with 0 has negative timestamps.
    if part.starts_with(&[0]) {
        let _ = series.add(Sample { timestamp: u64::MAX, value: 0.0 }, DuplicatePolicy::Block)?;
    }
    series.load_part(part).map(|()| series)
}

fn check(mut series: Series) {
    let newest = series.newest().map_or(0, |newest| newest.timestamp);
    for timestamp in [newest + 1, newest / 2, TIMESTAMP_MAX] {
        let _ = series.write_and_trim(b"key", |it| it.add(Sample { timestamp, value: 1.0 }, DuplicatePolicy::Sum));
    }
    let _ = series.delete(newest, TIMESTAMP_MAX);

    let aggregation = Aggregation {
        aggregators: Aggregator::ALL.to_vec(),
        buckets: Buckets::new(1 + newest / 9, 3).unwrap(),
        timestamp: BucketTimestamp::End,
        reports_empty: true,
    };
    assert!(series.range(&Query { aggregation: Some(aggregation), count: 20, ..Query::default() }, None).is_ok());

    let mut copy = Series::from_head(&series.head()).unwrap();
    for (part, _) in std::iter::successors(series.part(0), |(_, next)| series.part(*next)) {
        copy.load_part(&part).unwrap();
    }
    assert_eq!(copy.sample_count(), series.range(&Query::default(), None).unwrap().len());
    assert_eq!(copy.count_with_negative(), series.count_with_negative());
    let mut writer = RdbWriter::start(series, b"key", &mut |_| {});
    while writer.step(&mut |_| {}) {}
}

fuzz_target!(|input: &[u8]| {
    let from_rdb = (RDB_VERSION_MIN..=RDB_VERSION).map(|version| Series::read_rdb(&mut Fields(input), version));
    from_rdb.chain([Series::from_head(input), with_part(input)]).flatten().for_each(check);
    if let Ok(filter) = Filter::parse(input.split(|byte| *byte == b' ')) {
        assert!(!filter.matches(&Labels::default()));
    }
    if let Ok(policy) = CompactionPolicy::parse(input) {
        assert_eq!(CompactionPolicy::parse(policy.to_string().as_bytes()), Ok(policy));
    }
});
