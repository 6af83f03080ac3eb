//! Compares series with sorted maps, and checks their stored forms and their limits.

mod support;

use std::collections::{BTreeMap, BTreeSet};

use cairn_series::{
    Added, Aggregation, Aggregator, BUCKETS_MAX, BucketTimestamp, Buckets, Change, CompactionPolicy, Direction,
    DuplicatePolicy, Edit, Encoding, Error, Filter, Ignore, Labels, Query, RDB_VERSION, RdbWriter, Sample, Series,
    Settings, TIMESTAMP_MAX,
};
use support::{Stored, apply, bits_of, fields_of, load, parts_of, rebuild};

struct Random(u64);

impl Random {
    /// CAIRN_TEST_SEED sets the seed.
    fn new() -> Self {
        let seed = std::env::var("CAIRN_TEST_SEED").map_or(0, |seed| seed.parse().unwrap());
        println!("seed {seed}");
        Self(seed)
    }

    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let product = u128::from(self.0) * u128::from(self.0 ^ 0xe703_7ed1_a0b4_28db);
        product as u64 ^ (product >> 64) as u64
    }

    fn below(&mut self, end: u64) -> u64 {
        self.next() % end
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len() as u64) as usize]
    }

    /// Each kind leads to another form of a column.
    fn value(&mut self, kind: u64) -> f64 {
        match kind % 8 {
            0 => 7.0,
            1 => (self.below(40) / 39 * self.below(1 << 30)) as f64,
            2 => (4096 * self.below(100)) as f64,
            3 => (self.below(20_000) as f64 - 10_000.0) / self.pick(&[1.0, 10.0, 1000.0]),
            4 => self.below(1 << 20) as f64 / 1024.0,
            5 => self.pick(&[0.0, -0.0, 1.5, f64::NAN, f64::INFINITY, f64::MAX, f64::MIN_POSITIVE, -1e19, 1e19]),
            6 => f64::from_bits(self.next() >> (kind / 8 % 64)),
            _ => f64::from_bits(self.next()),
        }
    }
}

fn add(series: &mut Series, timestamp: u64, value: f64) -> Vec<Change> {
    match series.write_and_trim(b"key", |it| it.add(Sample { timestamp, value }, DuplicatePolicy::Last)).unwrap() {
        Added::Stored(results) => results.changes,
        Added::Ignored { .. } => Vec::new(),
    }
}

fn series_of(samples: impl IntoIterator<Item = (u64, f64)>) -> Series {
    let mut series = Series::new(Settings::default()).unwrap();
    samples.into_iter().for_each(|(timestamp, value)| _ = add(&mut series, timestamp, value));
    series
}

fn aggregated(aggregators: &[Aggregator], buckets: Buckets, reports_empty: bool) -> Query {
    let (aggregators, timestamp) = (aggregators.to_vec(), BucketTimestamp::Start);
    Query { aggregation: Some(Aggregation { aggregators, buckets, timestamp, reports_empty }), ..Query::default() }
}

fn all_bits(series: &Series) -> Vec<(u64, u64)> {
    bits_of(series, &Query::default())
}

/// Returns a series with blocks, labels, a source, and an open bucket for each aggregator.
fn full_series(random: &mut Random, encoding: Encoding) -> Series {
    let labels = Labels::new([(&b"room"[..], &b"7"[..])]).unwrap();
    let mut series = Series::new(Settings { encoding, labels, chunk_bytes: 128, ..Settings::default() }).unwrap();
    series.set_source(Some(b"source"));
    for aggregator in Aggregator::ALL {
        series.add_rule(aggregator.name().as_bytes(), aggregator, Buckets::new(100, 7).unwrap()).unwrap();
    }
    (0..240).for_each(|step| _ = add(&mut series, 10 * step + random.below(4), random.value(1 + step / 64)));
    series
}

/// Must not panic, whatever the series contains.
fn exercise(mut series: Series) {
    let newest = series.newest().map_or(0, |newest| newest.timestamp);
    for timestamp in [newest + 1, newest / 2, TIMESTAMP_MAX] {
        let _ = series.add(Sample { timestamp, value: 1.0 }, DuplicatePolicy::Sum);
    }
    let _ = series.delete(newest / 2, TIMESTAMP_MAX);
    assert_eq!(all_bits(&series).len(), series.sample_count());
    let check_copy = |series: &Series| {
        let copy = rebuild(&series.head(), &parts_of(series)).unwrap();
        assert_eq!((all_bits(&copy), copy.count_with_negative()), (all_bits(series), series.count_with_negative()));
    };
    check_copy(&series);
    let _ = series.add(Sample { timestamp: u64::MAX, value: 1.0 }, DuplicatePolicy::Last);
    check_copy(&series);
}

#[test]
fn a_series_equals_a_sorted_map() {
    let mut random = Random::new();
    for round in 0..24 {
        let settings = Settings {
            retention_ms: random.pick(&[0, 0, 100, 9000]),
            encoding: random.pick(&[Encoding::Compressed, Encoding::Uncompressed]),
            chunk_bytes: random.pick(&[48, 4096, 1 << 16]),
            ..Settings::default()
        };
        let (mut series, mut model) = (Series::new(settings).unwrap(), BTreeMap::<u64, u64>::new());
        let (kind, jitter) = (round + 8 * random.below(64), random.pick(&[1, 1, 5, 1 << 40]));
        for step in 1..=6000 {
            let newest = model.last_key_value().map_or(0, |(timestamp, _)| *timestamp);
            let (earlier, retention_ms) =
                (newest - random.below(newest / (1 + step % 9) + 1), series.settings().retention_ms);
            let action = random.below(3000);
            if action == 0 {
                let retention_ms = random.pick(&[0, 4000, 20_000]);
                forget_dropped(&series, &mut model);
                series.alter(Settings { retention_ms, ..series.settings().clone() }).unwrap();
            } else if action < 8 {
                forget_dropped(&series, &mut model);
                let to = earlier + random.pick(&[0, 30, 30, 900, 9000]);
                assert_eq!(
                    series.delete(earlier, to).unwrap().sample_count,
                    model.extract_if(earlier..=to, |_, _| true).count()
                );
            } else {
                let timestamp = if action < 150 { earlier } else { newest + 5 + random.below(jitter) };
                let value = random.value(kind);
                let added =
                    series.write_and_trim(b"key", |it| it.add(Sample { timestamp, value }, DuplicatePolicy::Block));
                if retention_ms > 0 && timestamp + retention_ms < newest {
                    assert_eq!(added, Err(Error::Expired));
                } else {
                    assert_eq!(added.is_err(), model.contains_key(&timestamp));
                    model.entry(timestamp).or_insert(value.to_bits());
                }
            }
            if step % 500 == 0 {
                check_against(&series, &shown(&series, &model), &mut random);
                series = rebuild(&series.head(), &parts_of(&series)).unwrap();
            }
        }
    }
}

/// Returns the samples of a model that have not expired.
fn shown(series: &Series, model: &BTreeMap<u64, u64>) -> BTreeMap<u64, u64> {
    match (model.last_key_value(), series.settings().retention_ms) {
        (Some((newest, _)), age @ 1..) => model.clone().split_off(&newest.saturating_sub(age)),
        _ => model.clone(),
    }
}

/// Checks that a series has dropped only the oldest of its expired samples, and removes these from the model.
fn forget_dropped(series: &Series, model: &mut BTreeMap<u64, u64>) {
    let kept = all_bits(&without_retention(series));
    assert!(kept.len() >= shown(series, model).len());
    *model = model.split_off(&kept.first().map_or(0, |oldest| oldest.0));
    assert_eq!(kept, Vec::from_iter(model.clone()));
}

fn without_retention(series: &Series) -> Series {
    let mut copy = series.clone();
    copy.alter(Settings::default()).unwrap();
    copy
}

fn check_against(series: &Series, model: &BTreeMap<u64, u64>, random: &mut Random) {
    let expected: Vec<_> = model.clone().into_iter().collect();
    assert_eq!(all_bits(series), expected);
    assert_eq!(series.sample_count(), expected.len());
    assert_eq!(series.oldest().map(|oldest| oldest.timestamp), expected.first().map(|sample| sample.0));
    assert_eq!(all_bits(&load(&fields_of(series, b"key"), RDB_VERSION).unwrap()), expected);

    let end = expected.last().map_or(1, |sample| sample.0 + 9);
    let (from, count) = (random.below(end), random.below(2000) as usize);
    let to = from + random.below(end);
    let query = Query { from, to, count, direction: Direction::Reverse, ..Query::default() };
    assert!(bits_of(series, &query).into_iter().eq(model.range(from..=to).rev().take(count).map(|it| (*it.0, *it.1))));
}

#[test]
fn buckets_equal_simple_sums_in_both_directions() {
    let mut random = Random::new();
    let samples: BTreeMap<u64, f64> = (0..5000).map(|_| (random.below(40_000), random.value(2))).collect();
    let series = series_of(samples.clone());
    for _ in 0..100 {
        let (duration, alignment, from) =
            (random.pick(&[1, 7, 100, 20_000]), random.below(50_000), random.below(30_000));
        let (to, buckets) = (from + random.below(30_000), Buckets::new(duration, alignment).unwrap());
        let mut expected = BTreeMap::new();
        for (&timestamp, &value) in samples.range(from..=to) {
            let offset = (timestamp as i64 - alignment as i64).rem_euclid(duration as i64) as u64;
            let row = expected.entry(timestamp.saturating_sub(offset)).or_insert(vec![0.0; 3]);
            *row = vec![row[0] + value, value.max(row[1]), row[2] + 1.0];
        }
        let mut expected: Vec<_> = expected.iter().map(|(start, row)| (*start, &row[..])).collect();
        for direction in [Direction::Forward, Direction::Reverse] {
            let query = aggregated(&[Aggregator::Sum, Aggregator::Max, Aggregator::Count], buckets, false);
            let rows = series.range(&Query { from, to, direction, ..query }, None).unwrap();
            assert_eq!(rows.iter().collect::<Vec<_>>(), expected);
            expected.reverse();
        }
    }
}

#[test]
fn first_and_last_are_the_same_in_reverse() {
    let mut random = Random::new();
    for round in 0..300 {
        let timestamps: Vec<u64> = (0..150).filter(|_| random.below(9) == 0).collect();
        let series = series_of(timestamps.into_iter().map(|time| (time, random.pick(&[time as f64, f64::NAN]))));
        let aggregators = [Aggregator::Last, Aggregator::First, Aggregator::CountAll];
        let forward =
            aggregated(&aggregators[..1 + round % 3], Buckets::new(1 + random.below(20), 0).unwrap(), round % 2 == 0);
        let rows_of = |query: &Query| -> Vec<String> {
            series.range(query, None).unwrap().iter().map(|row| format!("{row:?}")).collect()
        };
        let count = 1 + random.below(12) as usize;
        let expected: Vec<_> = rows_of(&forward).into_iter().rev().take(count).collect();
        assert_eq!(rows_of(&Query { direction: Direction::Reverse, count, ..forward }), expected);
    }
}

#[test]
fn an_empty_bucket_has_the_average_of_the_line_between_its_neighbors() {
    let series = series_of([(3, 3.0), (40, f64::NAN), (71, 71.0), (200, 200.0)]);
    for (from, to, alignment) in [(44, 65, 0), (50, 150, 7), (80, 999, 3), (81, 82, 9)] {
        let query = aggregated(&[Aggregator::TimeWeightedAverage], Buckets::new(10, alignment).unwrap(), true);
        let to_on_line = to.min(200);
        let starts = (alignment..=to_on_line).step_by(10).filter(|start| start + 10 > from);
        let middle = |start: u64| (start.max(from) + to_on_line.min(start + 10)) as f64 / 2.0;
        let mut expected: Vec<_> = starts.map(|start| (start, middle(start).to_bits())).collect();
        for direction in [Direction::Forward, Direction::Reverse] {
            assert_eq!(bits_of(&series, &Query { from, to, direction, ..query.clone() }), expected);
            expected.reverse();
        }
    }
}

/// A late sample changes the time-weighted average of the buckets beside it, but a rule leaves them as they are.
#[test]
fn a_destination_has_each_closed_bucket_of_its_source() {
    let mut random = Random::new();
    for aggregator in Aggregator::ALL.into_iter().filter(|it| *it != Aggregator::TimeWeightedAverage) {
        let (mut source, mut destination) = (series_of([]), series_of([]));
        let buckets = Buckets::new(1 + random.below(40), random.below(100)).unwrap();
        source.add_rule(b"destination", aggregator, buckets).unwrap();
        for _ in 0..600 {
            let newest = source.newest().map_or(0, |newest| newest.timestamp);
            let earlier = newest.saturating_sub(random.below(100));
            let value = if random.below(4) == 0 { f64::NAN } else { random.value(3) };
            let changes = match random.below(20) {
                0 => source.delete(earlier, earlier + random.below(90)).unwrap().rules.changes,
                1..5 => add(&mut source, earlier, value),
                _ => add(&mut source, newest + random.pick(&[1, 2, 9, 70]), value),
            };
            changes.iter().for_each(|change| apply(&mut destination, change));

            let mut expected = bits_of(&source, &aggregated(&[aggregator], buckets, false));
            let latest = source.rules()[0].latest();
            if let Some(open) = expected.pop_if(|last| latest.is_some_and(|latest| latest.timestamp == last.0)) {
                assert_eq!(open.1, latest.unwrap().value.to_bits());
            }
            assert_eq!(all_bits(&destination), expected, "{aggregator:?}");
        }
    }
}

#[test]
fn each_copy_of_a_series_drops_the_same_expired_samples() {
    let mut random = Random::new();
    for (retention_ms, chunk_bytes) in [(20, 48), (20, 4096), (300, 256), (700, 4096), (9000, 1024)] {
        let mut series = Series::new(Settings { retention_ms, chunk_bytes, ..Settings::default() }).unwrap();
        let (mut original, mut model) = (series.clone(), BTreeMap::<u64, u64>::new());
        for step in 1..=9000 {
            let newest = model.keys().last().copied().unwrap_or(0);
            let visible = newest - random.below(newest.min(retention_ms) + 1);
            let action = random.below(400);
            if action == 0 {
                forget_dropped(&series, &mut model);
                assert_eq!(series.delete(visible, newest).unwrap().sample_count, model.split_off(&visible).len());
                _ = original.delete(visible, newest).unwrap();
            } else {
                let timestamp = if action < 9 { visible } else { newest + 1 + u64::from(action == 9) * 10_000 };
                let value = random.value(retention_ms / 100);
                _ = (add(&mut series, timestamp, value), add(&mut original, timestamp, value));
                model.insert(timestamp, value.to_bits());
            }
            if action == 0 || step % 300 == 0 {
                assert_eq!(all_bits(&series), Vec::from_iter(shown(&series, &model)));
                let fields = fields_of(&series, b"key");
                assert_eq!(fields, fields_of(&original, b"key"));
                let copies =
                    [rebuild(&series.head(), &parts_of(&series)).unwrap(), load(&fields, RDB_VERSION).unwrap()];
                assert!(copies.iter().all(|copy| fields_of(copy, b"key") == fields));
                series = copies[random.below(2) as usize].clone();
            }
        }
    }
}

/// Appends samples until expired ones are dropped, and returns how many it has appended.
fn add_until_drop(series: &mut Series, key: &[u8], mut value: impl FnMut() -> f64) -> u64 {
    let (start, count) = (series.newest().unwrap().timestamp, without_retention(series).sample_count());
    let drops = |added: &u64| {
        let sample = Sample { timestamp: start + added, value: value() };
        series.write_and_trim(key, |it| it.apply(&Edit::Close(sample))).unwrap();
        without_retention(series).sample_count() < count + *added as usize
    };
    (1..=10_240).find(drops).unwrap()
}

#[test]
fn with_each_key_a_backlog_is_dropped_soon_and_later_drops_are_rare() {
    let mut series = series_of((0..40_000).map(|step| (step, 1.0)));
    series.alter(Settings { retention_ms: 9, ..Settings::default() }).unwrap();
    for key in 0..50 {
        let mut series = series.clone();
        assert!(add_until_drop(&mut series, &[key], || 1.0) < 512);
        assert!((2048..4096 + 512).contains(&add_until_drop(&mut series, &[key], || 1.0)));
    }
}

#[test]
fn in_each_copy_ignore_compares_with_the_last_bucket_that_has_closed() {
    let ignore = Ignore { time_ms: 25, value: 3.0 };
    let mut series = Series::new(Settings { ignore, ..Settings::default() }).unwrap();
    series.apply(&Edit::Close(Sample { timestamp: 100, value: 4.0 })).unwrap();
    series.apply(&Edit::Upsert(Sample { timestamp: 130, value: 6.0 })).unwrap();
    let direct = series.clone().add(Sample { timestamp: 135, value: 6.0 }, DuplicatePolicy::Last);
    assert!(matches!(direct, Ok(Added::Stored(_))));
    let from_rdb = load(&fields_of(&series, b"key"), RDB_VERSION).unwrap();
    for mut copy in [from_rdb, rebuild(&series.head(), &parts_of(&series)).unwrap(), series] {
        for timestamp in [140, 150] {
            copy.apply(&Edit::Close(Sample { timestamp, value: 8.0 })).unwrap();
            assert_eq!(copy.newest().unwrap().timestamp, 140);
        }
    }
}

#[test]
fn ignore_that_is_set_after_a_correction_compares_with_the_last_bucket_that_has_closed() {
    let mut series = series_of([(100, 4.0)]);
    series.apply(&Edit::Upsert(Sample { timestamp: 130, value: 6.0 })).unwrap();
    let from_rdb = load(&fields_of(&series, b"key"), RDB_VERSION).unwrap();
    for mut copy in [from_rdb, rebuild(&series.head(), &parts_of(&series)).unwrap(), series] {
        copy.alter(Settings { ignore: Ignore { time_ms: 25, value: 3.0 }, ..Settings::default() }).unwrap();
        copy.apply(&Edit::Close(Sample { timestamp: 140, value: 8.0 })).unwrap();
        assert_eq!(copy.newest().unwrap().timestamp, 140);
    }
}

#[test]
fn corrections_drop_no_bucket_until_the_next_ones_close() {
    let mut series = Series::new(Settings { retention_ms: 9, ..Settings::default() }).unwrap();
    for timestamp in 1..=40_000 {
        series.write_and_trim(b"key", |it| it.apply(&Edit::Upsert(Sample { timestamp, value: 1.0 }))).unwrap();
    }
    assert_eq!(series.clone().delete(0, 40_000).unwrap().sample_count, 40_000);
    assert!(add_until_drop(&mut series, b"key", || 1.0) < 512);
}

/// Runs steps on a source with a rule, and returns the value of the bucket from 10 to 19 in the destination.
/// `12=3` adds a sample, `12-15` deletes a span, `r=15` sets the retention, and `d=7` writes the bucket directly.
fn bucket_after(aggregator: &str, steps: &str) -> Option<f64> {
    let (mut source, mut destination) = (series_of([]), series_of([]));
    source.add_rule(b"d", Aggregator::from_name(aggregator.as_bytes()).unwrap(), Buckets::new(10, 0).unwrap()).unwrap();
    for step in steps.split(' ') {
        let (left, right) = step.split_once(['=', '-']).unwrap();
        let changes = match left {
            "r" => {
                source.alter(Settings { retention_ms: right.parse().unwrap(), ..Settings::default() }).unwrap();
                continue;
            }
            "d" => add(&mut destination, 10, right.parse().unwrap()),
            _ if step.contains('=') => add(&mut source, left.parse().unwrap(), right.parse().unwrap()),
            _ => source.delete(left.parse().unwrap(), right.parse().unwrap()).unwrap().rules.changes,
        };
        changes.iter().for_each(|change| apply(&mut destination, change));
    }
    all_bits(&destination).iter().find(|it| it.0 == 10).map(|it| f64::from_bits(it.1))
}

#[test]
fn nan_does_not_damage_a_closed_bucket() {
    for (aggregators, start, write) in [
        ("sum avg first last twa count min max range", "d=7 30=1", "19=nan"),
        ("sum avg first last twa count min max range", "r=15 10=5 30=1", "19=nan"),
        ("sum avg last twa count", "r=15 10=5 18=3 30=1", "19=nan"),
        ("sum first", "r=15 10=5 18=nan 30=1", "19=3"),
        ("avg first var.p twa", "r=15 10=5 16=nan 18=5 30=5", "17=3"),
        ("countnan", "r=15 10=nan 30=1", "19=3"),
        ("twa", "r=20 5=1000 15=10 17=nan 18=10 30=10", "16=10"),
        ("twa", "18=nan 19=1 30=1 d=7", "19=nan"),
        ("sum", "d=145 30=1", "15=nan 16=3"),
        ("sum count", "16=nan 17=2 18=nan 19=nan 22=1 30=1 d=7", "18-18 19-25"),
    ] {
        for aggregator in aggregators.split(' ') {
            let expected = Some(bucket_after(aggregator, start).unwrap());
            assert_eq!(bucket_after(aggregator, &format!("{start} {write}")), expected, "{aggregator} {start}");
        }
    }
}

#[test]
fn a_write_corrects_a_closed_bucket_that_has_nan() {
    for (aggregators, steps, expected) in [
        ("sum", "10=5 18=nan 30=1 19=3", Some(8.0)),
        ("sum", "r=15 5=1 18=nan 30=1 19=3", Some(3.0)),
        ("sum", "r=15 10=nan 18=nan 30=1 19=3", Some(3.0)),
        ("sum", "r=15 10=nan 17=5 18=nan 30=1 19=3", Some(8.0)),
        ("sum count", "d=nan 18=nan 30=1 19=1", Some(1.0)),
        ("last max", "r=15 10=2 18=nan 30=1 19=3", Some(3.0)),
        ("count", "r=15 10=5 18=nan 30=1 19=3", Some(2.0)),
        ("count", "10=5 11=5 18=nan 30=1 d=1 19=3", Some(3.0)),
        ("countnan", "r=15 10=5 18=nan 30=1 19=3", Some(1.0)),
        ("avg", "r=15 5=1 16=2 18=nan 30=1 19=4", Some(3.0)),
        ("sum avg last twa count max", "30=1 19=nan", None),
        ("sum", "6=nan 7=2 9=nan 12=1 30=1 9-15", None),
        ("min max range", "12=1 18=nan 30=1 d=7 10-12", None),
        ("countnan", "19=nan 30=1 19=3", None),
        ("sum count max twa", "16=nan 17=2 30=1 17-17", None),
        ("twa", "5=nan 17=2 30=1 d=7 17-17", None),
    ] {
        for aggregator in aggregators.split(' ') {
            assert_eq!(bucket_after(aggregator, steps), expected, "{aggregator} {steps}");
        }
    }
}

/// Returns the buckets that a rule writes after a load. Samples are written as `12=6`.
/// Before the load, `as_in_redis` replaces the fields of the rule from its flag on. Its doubles must not look like
/// integers. If it begins with `closed`, the rule has no open bucket. With `early`, the open bucket is the one at 0.
fn buckets_after_load(aggregator: &str, retention_ms: u64, before: &str, as_in_redis: &str, after: &str) -> String {
    let add_all = |series: &mut Series, samples: &str| {
        let pairs = samples.split_whitespace().map(|sample| sample.split_once('=').unwrap());
        Vec::from_iter(pairs.flat_map(|(time, value)| add(series, time.parse().unwrap(), value.parse().unwrap())))
    };
    let mut source = Series::new(Settings { retention_ms, ..Settings::default() }).unwrap();
    source.add_rule(b"d", Aggregator::from_name(aggregator.as_bytes()).unwrap(), Buckets::new(10, 0).unwrap()).unwrap();
    add_all(&mut source, before);
    let mut fields = fields_of(&source, b"key");
    let flag = 5 + fields.iter().position(|field| *field == Stored::Text(b"d".into())).unwrap();
    let mut words = as_in_redis.split_whitespace().peekable();
    if let Some(start) = words.next_if(|word| ["closed", "early"].contains(word)) {
        fields[flag - 1] = Stored::Integer(if start == "closed" { u64::MAX } else { 0 });
    }
    for (field, word) in fields[flag..].iter_mut().zip(words) {
        *field = word.parse().map_or(Stored::Double(word.parse::<f64>().unwrap().to_bits()), Stored::Integer);
    }

    let (mut loaded, mut destination) = (load(&fields, RDB_VERSION).unwrap(), series_of([]));
    add_all(&mut loaded, after).iter().for_each(|change| apply(&mut destination, change));
    Vec::from_iter(all_bits(&destination).iter().map(|it| format!("{}={}", it.0, f64::from_bits(it.1)))).join(" ")
}

#[test]
fn an_open_bucket_with_contradicting_fields_is_repaired_at_the_load() {
    for (aggregator, retention_ms, before, as_in_redis, expected) in [
        // The flag is missing, and the numbers include skipped samples.
        ("avg", 0, "19=nan 10=6", "0 nan 2.0", "10=6"),
        ("avg", 3, "19=nan 18=6", "0 nan 2.0", "10=6"),
        ("avg", 3, "12=nan 11=6 19=nan", "0 nan 2.0", "10=6"),
        ("var.p", 3, "12=nan 10=2 11=6 19=nan 19=nan", "0 nan nan 1", "10=4"),
        ("countnan", 0, "12=1 10=nan", "0 2.0", "10=1"),
        ("countnan", 0, "19=1", "0 1.0", ""),
        ("countnan", 3, "19=1 18=1", "0 2.0", ""),
        ("count", 3, "19=nan 18=nan 17=1", "0 3.0", "10=1"),
        ("countnan", 3, "10=nan 11=nan 19=1 17=nan", "0 2.0", "10=3"),
        // The numbers are from an earlier bucket.
        ("sum", 0, "18=nan", "0 6.0", ""),
        // Only the flag is missing. The numbers stay, with or without the expired sample.
        ("sum", 3, "12=nan 12=6 19=nan", "0 6.0", "10=6"),
        ("sum", 3, "12=nan 12=6 19=nan 19=1", "0 1.0", "10=1"),
        ("count", 3, "12=nan 12=6 19=nan 19=1", "0 1.0", "10=1"),
        ("count", 3, "12=nan 12=6 19=nan", "0 1.0", "10=1"),
        ("sum", 0, "12=nan 12=0", "0 0.0", "10=0"),
        ("last", 0, "12=nan 12=6", "0 6.0", "10=6"),
        // A delete has left the flag set.
        ("avg", 0, "18=nan", "1", ""),
        ("var.p", 0, "18=nan", "1", ""),
        ("var.p", 0, "18=nan", "1 nan nan 1", ""),
        ("first", 0, "18=nan", "1", ""),
        ("max", 0, "18=nan", "1", ""),
        // After a delete, the area is invalid. In the second row, a sample was added after the delete.
        ("twa", 0, "12=2 14=2", "1 3e19 14 2.0 10 0 12 0", "10=2"),
        ("twa", 0, "12=2 14=2", "1 3e19 14 2.0 10 0 12 14", "10=2"),
        ("twa", 0, "12=2 14=2", "1 99.0 14 2.0 10 20 12 20", "10=2"),
        ("twa", 0, "12=2 14=2", "closed 0 99.0 0 0.0 0 10 0 10 1 0", "10=2"),
        // The area is from a later bucket.
        ("twa", 0, "12=2 14=2", "1 99.0 22 5.0 20 30 20 22", "10=2"),
        // A delete has opened an earlier bucket, and the state is that of the newest one.
        ("sum", 0, "8=5 12=7", "early 0 7.0", "0=5"),
        ("min", 0, "8=5 19=nan", "early 1", "0=5"),
        // The first write after the creation of the rule was late.
        ("sum", 0, "14=1 12=5", "closed 0 6.0", "10=6"),
        ("avg", 0, "14=nan 12=5", "closed 0 nan 2.0", "10=5"),
    ] {
        let buckets = buckets_after_load(aggregator, retention_ms, before, as_in_redis, "25=2");
        assert_eq!(buckets, expected, "{aggregator} {before}");
    }
}

#[test]
fn an_open_bucket_that_shows_only_nan_keeps_its_expired_numbers() {
    for aggregator in "sum avg min max range count first last var.p twa".split(' ') {
        for after in ["25=2", "18=5 25=2"] {
            let expected = bucket_after(aggregator, &format!("r=3 5=1 10=2 11=9 17=nan {after}")).unwrap();
            let found = bucket_after(aggregator, &format!("r=3 5=1 10=2 11=9 17=nan 16=nan {after}"));
            assert_eq!(found, Some(expected), "{aggregator} {after}");
        }
    }
    // After these writes, Redis stores an empty state.
    let as_in_redis = format!("1 {:e} {:e}", f64::MIN, f64::MAX);
    for (aggregator, expected) in [("min", "10=2"), ("max", "10=9"), ("range", "10=7")] {
        assert_eq!(buckets_after_load(aggregator, 3, "10=2 11=9 17=nan 16=nan", &as_in_redis, "18=5 25=2"), expected);
    }
}

#[test]
fn a_repeated_sample_does_not_change_a_time_weighted_average() {
    let mut random = Random::new();
    for _ in 0..300 {
        let (mut source, mut destination) = (series_of([]), series_of([]));
        source.add_rule(b"d", Aggregator::TimeWeightedAverage, Buckets::new(10, 0).unwrap()).unwrap();
        let (mut samples, mut time) = (Vec::new(), 0);
        for _ in 0..12 {
            time += random.pick(&[1, 4, 11, 25]);
            samples.push((time, random.pick(&[1.0, 7.0, f64::NAN])));
            for (timestamp, value) in [samples[samples.len() - 1], random.pick(&samples)] {
                add(&mut source, timestamp, value).iter().for_each(|change| apply(&mut destination, change));
            }
        }
        let query = aggregated(&[Aggregator::TimeWeightedAverage], source.rules()[0].buckets(), false);
        let mut expected = bits_of(&source, &query);
        expected.pop_if(|last| last.0 + 10 > time);
        assert_eq!(all_bits(&destination), expected, "{samples:?}");
    }
}

#[test]
fn a_count_that_the_load_cannot_judge_keeps_its_bucket() {
    let before = "10=nan 10=1 14=nan 14=1 18=nan";
    assert_eq!(buckets_after_load("count", 3, before, "0 1.0", "25=2"), "10=2");
    assert_eq!(buckets_after_load("count", 3, before, "0 1.0", "19=1 25=2"), "10=2");
}

#[test]
fn the_load_gives_an_empty_curve_no_late_neighbor() {
    assert_eq!(buckets_after_load("twa", 0, "12=nan 9=50", "1", "14=2 25=2"), "10=2");
}

#[test]
fn a_loaded_curve_passes_through_the_samples_after_its_open_bucket() {
    let garbled = "early 1 99.0";
    assert_eq!(buckets_after_load("twa", 0, "8=4 12=nan", garbled, "25=2 35=2"), "0=4 20=2");
    assert_eq!(buckets_after_load("twa", 0, "8=4 10=2", garbled, "25=2 35=2"), "0=3 20=2");
    assert_eq!(buckets_after_load("twa", 0, "8=4 10=6", garbled, "15=2 25=2"), "0=5 10=3");
}

#[test]
fn extremes_that_only_look_empty_survive_the_load() {
    let as_in_redis = format!("1 {:e} {:e}", f64::MIN, f64::MAX);
    for (aggregator, value) in [("min", f64::MAX), ("max", f64::MIN)] {
        let buckets = buckets_after_load(aggregator, 3, &format!("10={value} 17=nan"), &as_in_redis, "25=2");
        assert_eq!(buckets, format!("10={value}"));
    }
    // A longer retention has made the sample visible again.
    assert_eq!(buckets_after_load("min", 0, "10=2 17=nan", &as_in_redis, "25=2"), "10=2");
}

#[test]
fn an_open_bucket_with_agreeing_fields_goes_on_as_in_redis() {
    // The count includes dropped samples.
    assert_eq!(buckets_after_load("count", 0, "18=1", "1 500.0", "25=2"), "10=500");
    // There was no write after the rule was created. Old versions of Redis then store 0.
    assert_eq!(buckets_after_load("last", 0, "12=5", "closed 0 0.0", "25=2"), "");
    // The rule was created after the first sample.
    assert_eq!(buckets_after_load("sum", 0, "12=5 18=nan", "0 0.0", "19=1 25=2"), "10=1");
    // The stored NaN does not affect the next bucket.
    assert_eq!(buckets_after_load("twa", 0, "14=6 17=nan", "1 nan 17 nan 10 20 14 17", "22=2 70=2"), "10=NaN 20=2");
}

#[test]
fn the_load_repairs_no_rule_that_cairn_has_stored() {
    let mut random = Random::new();
    for _ in 0..3000 {
        let mut series = Series::new(Settings { retention_ms: random.pick(&[0, 4]), ..Settings::default() }).unwrap();
        let (mut time, first_step_with_rule) = (10, random.below(4));
        for step in 0..8 {
            if step == first_step_with_rule {
                series.add_rule(b"d", random.pick(&Aggregator::ALL), Buckets::new(10, 0).unwrap()).unwrap();
            }
            time += random.below(4);
            let timestamp = time - random.pick(&[0, 0, 2, 5]);
            let value = random.pick(&[0.0, 1.0, 5.0, f64::NAN, f64::NAN, f64::MAX, f64::MIN, f64::INFINITY]);
            // The series refuses the writes that are too old.
            match random.below(6) {
                0 => _ = series.delete(timestamp, time),
                _ => _ = series.add(Sample { timestamp, value }, DuplicatePolicy::Last),
            }
            let fields = fields_of(&series, b"key");
            assert_eq!(fields_of(&load(&fields, RDB_VERSION).unwrap(), b"key"), fields);
        }
    }
}

#[test]
fn a_closed_bucket_survives_a_computed_nan() {
    let mut destination = series_of([(10, 5.0)]);
    destination.apply(&Edit::Upsert(Sample { timestamp: 10, value: f64::NAN })).unwrap();
    assert_eq!(destination.newest().unwrap().value, 5.0);
}

#[test]
fn a_direct_write_after_a_newer_correction_may_differ_in_redis() {
    let mut series = series_of([(100, 4.0)]);
    series.apply(&Edit::Upsert(Sample { timestamp: 130, value: 6.0 })).unwrap();
    for (timestamp, may_differ) in [(100, false), (120, true), (140, true), (150, false)] {
        let added = series.add(Sample { timestamp, value: 1.0 }, DuplicatePolicy::Last);
        assert!(matches!(added, Ok(Added::Stored(it)) if it.may_differ_in_redis == may_differ), "{timestamp}");
    }
}

#[test]
fn samples_that_redis_has_twice_or_out_of_order_are_sorted() {
    let mut random = Random::new();
    let empty = Series::new(Settings { encoding: Encoding::Uncompressed, ..Settings::default() }).unwrap();
    let load_samples = |samples: &[(u64, u64)]| {
        let mut fields = fields_of(&empty, b"key");
        let bytes = Vec::from_iter(samples.iter().flat_map(|it| [it.0, it.1]).flat_map(u64::to_le_bytes));
        fields.truncate(fields.len() - 3);
        fields.extend([
            Stored::Integer(samples.len() as u64),
            Stored::Integer(bytes.len() as u64),
            Stored::Text(bytes),
        ]);
        load(&fields, RDB_VERSION)
    };
    for count in [3, 40, 9000] {
        let samples = Vec::from_iter((0..count).map(|step| (step + random.below(5), step)));
        assert_eq!(all_bits(&load_samples(&samples).unwrap()), Vec::from_iter(BTreeMap::from_iter(samples)));
    }
    assert!(load_samples(&Vec::from_iter((0..100_002).rev().map(|step| (step, 0)))).is_err());
}

#[test]
fn a_head_with_samples_out_of_order_is_refused() {
    let mut head = series_of([(5, 1.0), (6, 1.0)]).head();
    let last_timestamp = head.len() - 9;
    for timestamp in [4, 5, 6] {
        head[last_timestamp] = timestamp;
        assert_eq!(Series::from_head(&head).is_ok(), timestamp == 6);
    }
}

#[test]
fn late_samples_do_not_prevent_drops() {
    for stride in [2, 4, 8] {
        let mut series = Series::new(Settings { retention_ms: 20, chunk_bytes: 48, ..Settings::default() }).unwrap();
        (0..40_000).for_each(|step| _ = add(&mut series, step ^ (stride - 1), 1.0));
        assert!(without_retention(&series).sample_count() < 1000 * stride as usize);
    }
}

#[test]
fn a_rule_tells_if_redis_can_get_another_value() {
    use Aggregator::{CountAll, CountNan, First, Last, Max, Sum, TimeWeightedAverage};
    for (aggregator, differing) in [
        (Sum, &[12][..]),
        (First, &[12]),
        (Last, &[]),
        (CountAll, &[]),
        (Max, &[]),
        (CountNan, &[2, 12, 22, 32, 40]),
        (TimeWeightedAverage, &[2, 12, 22]),
    ] {
        let mut series = series_of([]);
        series.add_rule(b"other", aggregator, Buckets::new(10, 0).unwrap()).unwrap();
        for (timestamp, value) in [(1, 1.0), (11, f64::NAN), (21, 1.0), (31, 1.0), (41, 1.0)] {
            add(&mut series, timestamp, value);
        }
        for timestamp in [2, 12, 22, 32, 40, 55] {
            let added = series.clone().add(Sample { timestamp, value: 1.0 }, DuplicatePolicy::Block);
            let Ok(Added::Stored(results)) = added else { panic!("{added:?}") };
            assert_eq!(results.may_differ_in_redis, differing.contains(&timestamp), "{aggregator:?} {timestamp}");
        }
    }
}

#[test]
fn a_late_nan_in_an_expired_bucket_may_differ_in_redis() {
    for aggregator in Aggregator::ALL {
        let mut series = series_of([(10, 5.0), (30, 1.0)]);
        series.alter(Settings { retention_ms: 15, ..Settings::default() }).unwrap();
        series.add_rule(b"other", aggregator, Buckets::new(10, 0).unwrap()).unwrap();
        let added = series.add(Sample { timestamp: 19, value: f64::NAN }, DuplicatePolicy::Block);
        let skips_nan = !matches!(aggregator, Aggregator::CountNan | Aggregator::CountAll);
        assert!(matches!(added, Ok(Added::Stored(it)) if it.may_differ_in_redis == skips_nan), "{aggregator:?}");
    }
}

#[test]
fn equal_series_drop_at_different_times_and_not_for_late_samples() {
    let mut series = series_of((0..3000).map(|step| (2 * step, 1.0)));
    series.alter(Settings { retention_ms: 3000, encoding: Encoding::Uncompressed, ..Settings::default() }).unwrap();
    (1500..2999).for_each(|step| _ = add(&mut series, 2 * step + 1, 1.0));
    assert_eq!(without_retention(&series).sample_count(), 4499);
    let times = BTreeSet::from_iter((0..20).map(|key| add_until_drop(&mut series.clone(), &[key], || 1.0)));
    assert!(times.len() > 17, "{times:?}");
    add_until_drop(&mut series, b"key", || 1.0);
    assert!(without_retention(&series).sample_count() - series.sample_count() <= 2 * 256 + 1);
}

#[test]
fn expired_samples_do_not_count_for_the_limit_of_buckets() {
    let mut series = series_of([(1, 1.0), (1 << 40, 1.0), ((1 << 40) + 2, 1.0)]);
    series.alter(Settings { retention_ms: 1 << 39, ..Settings::default() }).unwrap();
    assert_eq!(bits_of(&series, &aggregated(&[Aggregator::Sum], Buckets::new(1, 0).unwrap(), true)).len(), 3);
}

#[test]
fn a_series_keeps_two_chunks_of_expired_samples() {
    let mut random = Random::new();
    // In Redis, a repeated value needs 2 bits, and a random one needs about 67.
    for (kind, chunk_bytes, counts) in [(0, 4096, 32_768..32_800), (7, 4096, 980..1050), (7, 1 << 16, 15_600..16_400)] {
        let mut series = Series::new(Settings { retention_ms: 9, chunk_bytes, ..Settings::default() }).unwrap();
        (0..50_000).for_each(|timestamp| _ = add(&mut series, timestamp, random.value(kind)));
        let mut trimmed = series.clone();
        add_until_drop(&mut trimmed, b"key", || random.value(kind));
        assert!(counts.contains(&without_retention(&trimmed).sample_count()), "{kind} {chunk_bytes}");
        assert!(series.memory_bytes() < 9 * chunk_bytes as usize / 2, "{}", series.memory_bytes());

        series.apply(&Edit::Upsert(Sample { timestamp: 49_900, value: 0.5 })).unwrap();
        assert_eq!(series.delete(49_901, TIMESTAMP_MAX).unwrap().sample_count, 99);
        assert_eq!(series.newest(), Some(Sample { timestamp: 49_900, value: 0.5 }));
    }
}

#[test]
fn samples_in_the_far_future_can_be_undone_until_they_fill_a_chunk() {
    let mut random = Random::new();
    let mut series = Series::new(Settings { retention_ms: 40_000, ..Settings::default() }).unwrap();
    (0..60_000).for_each(|timestamp| _ = add(&mut series, timestamp, random.value(7)));
    let expected = all_bits(&series);
    (0..480).for_each(|step| _ = add(&mut series, (1 << 50) + step, random.value(7)));
    assert_eq!(series.sample_count(), 480);

    let mut undone = series.clone();
    assert_eq!(undone.delete(1 << 50, TIMESTAMP_MAX).unwrap().sample_count, 480);
    assert_eq!(all_bits(&undone), expected);
    (480..1100).for_each(|step| _ = add(&mut series, (1 << 50) + step, random.value(7)));
    assert!(series.memory_bytes() < 25_000, "{}", series.memory_bytes());
    assert!(without_retention(&series).sample_count() - series.sample_count() < 520);
}

#[test]
fn a_loaded_series_goes_on_like_its_original() {
    let mut original = full_series(&mut Random::new(), Encoding::Compressed);
    let mut from_rdb = load(&fields_of(&original, b"key"), RDB_VERSION).unwrap();
    let mut from_parts = rebuild(&original.head(), &parts_of(&original)).unwrap();
    for timestamp in (2400..3000).step_by(3) {
        let changes = add(&mut original, timestamp, 2.5);
        assert_eq!(add(&mut from_rdb, timestamp, 2.5), changes);
        assert_eq!(add(&mut from_parts, timestamp, 2.5), changes);
    }
    assert_eq!((from_parts.head(), parts_of(&from_parts)), (original.head(), parts_of(&original)));
}

/// Adds samples up to the timestamp -1.
fn add_negative(series: &mut Series, count: i64, random: &mut Random) {
    (-count..0).for_each(|timestamp| assert_eq!(add(series, timestamp.cast_unsigned(), random.value(3)), []));
}

#[test]
fn samples_with_negative_timestamps_are_stored_but_no_range_shows_them() {
    let mut random = Random::new();
    for (encoding, count) in [(Encoding::Compressed, 1), (Encoding::Compressed, 9000), (Encoding::Uncompressed, 40)] {
        let mut series = full_series(&mut random, encoding);
        let shown = all_bits(&series);
        add_negative(&mut series, count, &mut random);
        series.add_rule(b"new", Aggregator::Sum, Buckets::new(100, 0).unwrap()).unwrap();
        let (fields, last) = (fields_of(&series, b"key"), series.newest_with_negative().unwrap());
        assert_eq!(series.incremented(TIMESTAMP_MAX, 1.0), Err(Error::LateIncrement));
        for mut copy in [load(&fields, RDB_VERSION).unwrap(), rebuild(&series.head(), &parts_of(&series)).unwrap()] {
            assert_eq!((all_bits(&copy), fields_of(&copy, b"key")), (shown.clone(), fields.clone()));
            assert_eq!(add(&mut copy, 3000, 1.0), add(&mut series.clone(), 3000, 1.0));
            let _ = copy.delete(0, TIMESTAMP_MAX).unwrap();
            assert_eq!(
                (copy.count_with_negative(), copy.oldest_with_negative().unwrap().timestamp.cast_signed()),
                (count as usize, -count)
            );
            assert_eq!(
                (last.timestamp, copy.newest_with_negative().unwrap().value.to_bits()),
                (u64::MAX, last.value.to_bits())
            );
        }
        // Field 4 is the newest timestamp. It must be negative if a sample has a negative timestamp.
        let mut damaged = fields.clone();
        damaged[4] = Stored::Integer(7);
        assert!(load(&damaged, RDB_VERSION).is_err());
    }
}

#[test]
fn the_retention_drops_samples_with_negative_timestamps() {
    let mut series = Series::new(Settings { retention_ms: 100, chunk_bytes: 128, ..Settings::default() }).unwrap();
    add_negative(&mut series, 9000, &mut Random::new());
    let mut copy = load(&fields_of(&series, b"key"), RDB_VERSION).unwrap();
    assert_eq!((series.count_with_negative(), copy.count_with_negative()), (101, 101));
    copy.alter(Settings::default()).unwrap();
    assert!((102..2000).contains(&copy.count_with_negative()));
}

#[test]
fn older_versions_of_the_rdb_form_have_the_same_content() {
    let mut series = series_of([]);
    series.add_rule(b"sums", Aggregator::Sum, Buckets::new(10, 0).unwrap()).unwrap();
    add(&mut series, 5, 1.5);
    let newest = fields_of(&series, b"key");
    let version_8 = [&newest[..18], &newest[19..]].concat();
    let version_7 = [&version_8[..9], &version_8[11..]].concat();
    let version_6 = [&version_7[..17], &[Stored::Integer(0)], &version_7[17..]].concat();
    for (version, fields) in [(8, version_8), (7, version_7), (6, version_6)] {
        assert_eq!(fields_of(&load(&fields, version).unwrap(), b"key"), newest);
    }
    assert!(load(&newest, 5).is_err() && load(&newest, 10).is_err());
}

#[test]
fn a_large_series_is_stored_in_bounded_steps_and_a_clone_stays_unchanged() {
    let mut random = Random::new();
    let mut series = series_of((0..20_000).map(|step| ((step << 48) + random.below(1 << 48), random.value(7))));
    let (snapshot, expected) = (series.clone(), all_bits(&series));
    assert_eq!(series.delete(1 << 50, 1 << 62).unwrap().sample_count, 16_380);
    assert_eq!(all_bits(&snapshot), expected);

    let parts = parts_of(&snapshot);
    assert!(parts.iter().all(|part| part.len() < 17_000) && snapshot.head().len() < 1000);
    assert!(rebuild(&snapshot.head(), &[parts[1].clone(), parts[0].clone()]).is_err());
    assert!(rebuild(&series_of([]).head(), &parts).is_err());

    let mut writer = RdbWriter::start(snapshot, b"key", &mut |_| {});
    assert_eq!(std::iter::from_fn(|| writer.step(&mut |_| {}).then_some(())).count(), 4);
}

#[test]
fn memory_follows_the_content() {
    let mut random = Random::new();
    assert!(series_of((0..100).map(|step| (1000 * step, random.value(3)))).memory_bytes() < 1100);
    let mut counter = series_of((0..50_000).map(|step| (1000 * step, (50 * step + random.below(8)) as f64)));
    assert!((25_000..40_000).contains(&counter.memory_bytes()), "{}", counter.memory_bytes());
    counter.alter(Settings { retention_ms: 1000, ..Settings::default() }).unwrap();
    (50_000..50_512).for_each(|step| _ = add(&mut counter, 1000 * step, (50 * step + random.below(8)) as f64));
    assert!(counter.memory_bytes() < 6000, "{}", counter.memory_bytes());
}

#[test]
fn too_many_buckets_are_refused_and_the_highest_numbers_work() {
    let series = series_of([(0, 1.0), (TIMESTAMP_MAX, 2.0)]);
    let query = aggregated(&[Aggregator::Sum], Buckets::new(1, 0).unwrap(), true);
    assert_eq!(series.range(&Query { to: BUCKETS_MAX, ..query.clone() }, None), Err(Error::TooManyBuckets));
    assert_eq!(series.range(&Query { count: 3, ..query }, None).unwrap().len(), 3);
    for (alignment, direction) in
        [0, 1, TIMESTAMP_MAX].into_iter().zip([Direction::Reverse, Direction::Forward].repeat(2))
    {
        let query = aggregated(&Aggregator::ALL, Buckets::new(TIMESTAMP_MAX, alignment).unwrap(), true);
        assert_eq!(series.range(&Query { direction, ..query }, None).unwrap().len(), 2);
    }
    let query = aggregated(&[Aggregator::Average], Buckets::new(10, 0).unwrap(), false);
    assert_eq!(bits_of(&series_of([(1, 1e308), (2, 1e308)]), &query), [(0, 1e308_f64.to_bits())]);
}

#[test]
fn a_rule_follows_its_renamed_destination() {
    let (mut series, buckets) = (series_of([]), Buckets::new(10, 0).unwrap());
    series.add_rule(b"a", Aggregator::Sum, buckets).unwrap();
    series.add_rule(b"b", Aggregator::Max, buckets).unwrap();
    assert_eq!(series.add_rule(b"a", Aggregator::Min, buckets), Err(Error::RuleExists));
    assert!(series.rename_destination(b"a", b"b") && !series.rename_destination(b"a", b"b"));
    assert_eq!((series.rules().len(), series.rule(b"b").unwrap().aggregator()), (1, Aggregator::Sum));
    assert!(series.remove_rule(b"b") && !series.remove_rule(b"b"));
}

#[test]
fn a_policy_names_its_destinations() {
    let [plain, aligned] = CompactionPolicy::parse(b"std.p:10s:0m;TWA:2M:3d:1s").unwrap().rules[..] else { panic!() };
    assert_eq!(plain.destination_key(b"k"), b"k_STD.P_10000");
    assert_eq!((aligned.destination_key(b"k"), aligned.retention_ms), (b"k_TWA_120000_1000".to_vec(), 259_200_000));
    let labels = |words: &[&str]| Labels::new(words.chunks(2).map(|pair| (pair[0].as_bytes(), pair[1].as_bytes())));
    let expected = labels(&["a", "b", "aggregation", "TWA", "time_bucket", "120000"]);
    assert_eq!(aligned.destination_labels(&labels(&["a", "b"]).unwrap()), expected.unwrap());
    assert!([["a", ""], ["", "b"], ["a", "b,c"], ["a", "(b"]].iter().all(|words| labels(words).is_err()));
    assert_eq!(CompactionPolicy::parse(b"max:99999999999999999d:1h"), Err(Error::Invalid));
}

fn damage(bytes: &mut Vec<u8>, random: &mut Random) {
    let at = random.below(bytes.len() as u64) as usize;
    match random.below(8) {
        0 => bytes.truncate(at),
        1 => bytes.insert(at, 0xff),
        2 => bytes[at] = random.next() as u8,
        _ => bytes[at] ^= 1 << random.below(8),
    }
}

#[test]
fn damaged_stored_forms_give_an_error_or_a_working_series() {
    let mut random = Random::new();
    for (encoding, negative_count) in
        [(Encoding::Compressed, 0), (Encoding::Uncompressed, 0), (Encoding::Compressed, 40)]
    {
        let mut series = full_series(&mut random, encoding);
        add_negative(&mut series, negative_count, &mut random);
        series.alter(Settings { retention_ms: 1500, ..series.settings().clone() }).unwrap();
        let whole = fields_of(&series, b"key");
        assert!((0..whole.len()).all(|length| load(&whole[..length], RDB_VERSION).is_err()));
        for round in 0..1500 {
            let (mut head, mut parts, mut fields) = (series.head(), parts_of(&series), whole.clone());
            let part = if negative_count == 0 { 0 } else { parts.len() - 1 };
            damage(if round % 2 == 0 { &mut head } else { &mut parts[part] }, &mut random);
            match &mut fields[random.below(whole.len() as u64) as usize] {
                Stored::Text(text) => damage(text, &mut random),
                Stored::Integer(bits) | Stored::Double(bits) => {
                    *bits = random.pick(&[0, 1, *bits ^ 1, 1 << 40, TIMESTAMP_MAX, 1 << 63, u64::MAX]);
                }
            }
            [rebuild(&head, &parts), load(&fields, RDB_VERSION)].into_iter().flatten().for_each(exercise);
        }
    }
}

#[test]
fn damaged_texts_give_an_error_or_a_result() {
    let mut random = Random::new();
    for _ in 0..5000 {
        let mut text = random.pick(&["a=b", "a!=(b,c)", "a=()", "a!=", "avg:1s:20d:5M;min:1m:0h"]).as_bytes().to_vec();
        damage(&mut text, &mut random);
        text.insert(random.below(text.len() as u64 + 1) as usize, random.pick(b"=!(),:;9"));
        if let Ok(filter) = Filter::parse([&b"x=y"[..], &text]) {
            assert!(!filter.matches(&Labels::default()));
        }
        if let Ok(policy) = CompactionPolicy::parse(&text) {
            assert_eq!(CompactionPolicy::parse(policy.to_string().as_bytes()), Ok(policy));
        }
    }
}
