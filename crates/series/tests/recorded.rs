//! Repeats the commands that `tests/modules/series_values.py` has recorded from RedisTimeSeries.
//! CAIRN_SERIES_VALUES names another file of this kind.

mod support;

use std::collections::BTreeMap;
use std::fmt::Debug;

use cairn_series::{
    Added, Aggregation, Aggregator, BucketTimestamp, Buckets, Change, CompactionPolicy, Direction, DuplicatePolicy,
    Encoding, Error, Filter, Groups, Ignore, Labels, Member, Query, RDB_VERSION, Rows, Sample, Series, Settings,
};
use support::{Stored, apply, bits_of, fields_of, load};

fn number<N: std::str::FromStr<Err: Debug>>(word: &str) -> N {
    word.parse().unwrap()
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).unwrap()
}

/// Returns the words after a keyword.
fn after<'a>(words: &'a [&'a str], keyword: &str) -> Option<&'a [&'a str]> {
    words.iter().position(|word| *word == keyword).map(|at| &words[at + 1..])
}

/// Another order of the operations changes the last digits of a time-weighted average.
fn is_near(one: f64, other: f64) -> bool {
    one == other || one.is_nan() && other.is_nan() || (one - other).abs() <= 1e-12
}

fn aggregator(name: &str) -> Aggregator {
    Aggregator::from_name(name.as_bytes()).unwrap()
}

fn policy(words: &[&str], keyword: &str) -> Option<DuplicatePolicy> {
    after(words, keyword).map(|rest| DuplicatePolicy::from_name(rest[0].as_bytes()).unwrap())
}

fn settings(words: &[&str], old: Settings) -> Settings {
    let labels = |rest: &[&str]| Labels::new(rest.chunks(2).map(|pair| (pair[0].as_bytes(), pair[1].as_bytes())));
    Settings {
        retention_ms: after(words, "RETENTION").map_or(old.retention_ms, |rest| number(rest[0])),
        chunk_bytes: after(words, "CHUNK_SIZE").map_or(old.chunk_bytes, |rest| number(rest[0])),
        encoding: after(words, "ENCODING").map_or(old.encoding, |it| Encoding::from_name(it[0].as_bytes()).unwrap()),
        duplicate_policy: policy(words, "DUPLICATE_POLICY").or(old.duplicate_policy),
        ignore: after(words, "IGNORE").map_or(old.ignore, |it| Ignore { time_ms: number(it[0]), value: number(it[1]) }),
        labels: after(words, "LABELS").map_or(old.labels, |rest| labels(rest).unwrap()),
    }
}

fn query(name: &str, words: &[&str]) -> Query {
    let aggregation = after(words, "AGGREGATION").map(|rest| Aggregation {
        aggregators: rest[0].split(',').map(aggregator).collect(),
        buckets: Buckets::new(number(rest[1]), after(words, "ALIGN").map_or(0, |rest| number(rest[0]))).unwrap(),
        timestamp: match after(words, "BUCKETTIMESTAMP") {
            Some(["mid", ..]) => BucketTimestamp::Middle,
            Some(["end", ..]) => BucketTimestamp::End,
            _ => BucketTimestamp::Start,
        },
        reports_empty: words.contains(&"EMPTY"),
    });
    Query {
        from: number(words[0]),
        to: number(words[1]),
        direction: if name.contains("REV") { Direction::Reverse } else { Direction::Forward },
        timestamps: after(words, "FILTER_BY_TS").map(|rest| rest.iter().map_while(|word| word.parse().ok()).collect()),
        values: after(words, "FILTER_BY_VALUE").map(|rest| number(rest[0])..=number(rest[1])),
        count: after(words, "COUNT").map_or(usize::MAX, |rest| number(rest[0])),
        aggregation,
    }
}

fn words_of(rows: &Rows) -> Vec<String> {
    let row = |(timestamp, values): (u64, &[f64])| {
        [timestamp.to_string()].into_iter().chain(values.iter().map(f64::to_string)).collect::<Vec<_>>()
    };
    rows.iter().flat_map(row).collect()
}

/// Changes the `rows` of a query in reverse to those of Redis, which takes `first` and `last` in the order of its scan.
fn exchange_first_and_last(series: &Series, mut query: Query, latest: Option<Sample>, rows: &mut [String]) {
    let is_affected = |it: &Aggregator| matches!(it, Aggregator::First | Aggregator::Last);
    let Some(aggregation) = query.aggregation.as_mut().filter(|it| it.aggregators.iter().any(is_affected)) else {
        return;
    };
    let (wanted, width) = (aggregation.aggregators.clone(), aggregation.aggregators.len());
    let exchanged = |it: &Aggregator| match it {
        Aggregator::First => Aggregator::Last,
        Aggregator::Last => Aggregator::First,
        other => *other,
    };
    aggregation.aggregators = wanted.iter().map(exchanged).chain([Aggregator::First]).collect();
    let mut carried = f64::NAN;
    for (row, (_, values)) in rows.chunks_mut(1 + width).zip(series.range(&query, latest).unwrap().iter()) {
        let has_number = !values[width].is_nan();
        carried = if has_number { values[width] } else { carried };
        for (column, aggregator) in wanted.iter().enumerate() {
            match aggregator {
                Aggregator::First => row[1 + column] = if has_number { values[column] } else { f64::NAN }.to_string(),
                Aggregator::Last => row[1 + column] = carried.to_string(),
                _ => {}
            }
        }
    }
}

/// Returns the series that Redis has stored. The two programs divide the samples into different chunks.
fn check_fields(series: &Series, expected: &[&str], line_number: u32) -> Series {
    let from_hex =
        |text: &str| (0..text.len() / 2).map(|at| u8::from_str_radix(&text[2 * at..][..2], 16).unwrap()).collect();
    let field = |word: &&str| match word.split_at(1) {
        ("i", integer) => Stored::Integer(number(integer)),
        ("d", double) => Stored::Double(number::<f64>(double).to_bits()),
        (_, text) => Stored::Text(from_hex(text)),
    };
    let loaded = load(&expected.iter().map(field).collect::<Vec<_>>(), RDB_VERSION).unwrap();
    let is_near_bits = |one: u64, other: u64| is_near(f64::from_bits(one), f64::from_bits(other));

    let [found, wanted] = [series, &loaded].map(|series| bits_of(series, &Query::default()));
    let is_same = found.iter().zip(&wanted).all(|(one, other)| one.0 == other.0 && is_near_bits(one.1, other.1));
    assert!(is_same && found.len() == wanted.len(), "line {line_number}:\n{found:?}\n{wanted:?}");

    assert_eq!((series.settings(), series.source()), (loaded.settings(), loaded.source()), "line {line_number}");
    if !series.rules().is_empty() {
        let [found, wanted] = [series, &loaded].map(|series| fields_of(&without_expired(series), b"key"));
        let is_same = found.iter().zip(&wanted).all(|pair| match pair {
            (Stored::Double(one), Stored::Double(other)) => is_near_bits(*one, *other),
            (one, other) => one == other,
        });
        assert!(is_same && found.len() == wanted.len(), "line {line_number}:\n{found:?}\n{wanted:?}");
    }
    loaded
}

/// Which expired samples Redis still has depends on its chunks.
fn without_expired(series: &Series) -> Series {
    let mut copy = series.clone();
    copy.alter(Settings { retention_ms: 0, ..series.settings().clone() }).unwrap();
    if let Some(last) = series.oldest().and_then(|oldest| oldest.timestamp.checked_sub(1)) {
        copy.apply(&cairn_series::Edit::Delete(0..=last)).unwrap();
    }
    copy
}

#[derive(Default)]
struct Keys(BTreeMap<String, Series>);

impl Keys {
    fn get(&mut self, key: &str) -> &mut Series {
        self.0.get_mut(key).unwrap()
    }

    fn apply(&mut self, changes: &[Change]) {
        changes.iter().for_each(|change| apply(self.get(&text(&change.destination)), change));
    }

    fn reply_to_add(&mut self, added: Added, timestamp: &str) -> Vec<String> {
        match added {
            Added::Ignored { newest_timestamp } => vec![newest_timestamp.to_string()],
            Added::Stored(results) => {
                self.apply(&results.changes);
                vec![timestamp.to_owned()]
            }
        }
    }

    fn latest(&self, key: &str, options: &[&str]) -> Option<Sample> {
        let source = self.0[key].source().filter(|_| options.contains(&"LATEST"))?;
        self.0[&text(source)].rule(key.as_bytes())?.latest()
    }

    fn groups(&self, query: &Query, label: &str, reducer: &str) -> Result<Vec<String>, Error> {
        let mut members = self.0.iter().filter_map(|(key, series)| {
            let label_value = series.settings().labels.get(label.as_bytes())?.to_vec();
            Some(Member { key: key.clone().into(), label_value, rows: series.range_for_group(query, None).unwrap() })
        });
        let mut groups = Groups::new(aggregator(reducer), query)?;
        members.try_for_each(|member| groups.add(member))?;
        let words = groups.finish().map(|it| [vec![format!("{label}={}", text(&it.label_value))], words_of(&it.rows)]);
        Ok(words.flatten().flatten().collect())
    }

    fn run(&mut self, command: &[&str]) -> Result<Vec<String>, Error> {
        match *command {
            ["FLUSHALL"] => self.0.clear(),
            ["CREATE", key, ..] => _ = self.0.insert(key.into(), Series::new(settings(command, Settings::default()))?),
            ["ALTER", key, ..] => {
                let old = self.get(key).settings().clone();
                self.get(key).alter(settings(command, old))?;
            }
            ["CREATERULE", source, destination, _, name, duration, alignment] => {
                let buckets = Buckets::new(number(duration), number(alignment))?;
                self.get(source).add_rule(destination.as_bytes(), aggregator(name), buckets)?;
                self.get(destination).set_source(Some(source.as_bytes()));
            }
            ["ADD", key, timestamp, value, ..] => {
                let policy = policy(command, "ON_DUPLICATE").or(self.get(key).settings().duplicate_policy).unwrap();
                let added = self.get(key).add(Sample { timestamp: number(timestamp), value: number(value) }, policy)?;
                return Ok(self.reply_to_add(added, timestamp));
            }
            ["INCRBY", key, amount, _, timestamp] => {
                let sample = self.get(key).incremented(number(timestamp), number(amount))?;
                let added = self.get(key).add(sample, DuplicatePolicy::Last)?;
                return Ok(self.reply_to_add(added, timestamp));
            }
            ["DEL", key, from, to] => {
                let deleted = self.get(key).delete(number(from), number(to))?;
                self.apply(&deleted.rules.changes);
                return Ok(vec![deleted.sample_count.to_string()]);
            }
            _ => return self.read(command),
        }
        Ok(vec!["OK".into()])
    }

    fn read(&self, command: &[&str]) -> Result<Vec<String>, Error> {
        Ok(match *command {
            ["INFO", key] => {
                let series = &self.0[key];
                let [first, last] = [series.oldest(), series.newest()].map(|it| it.map_or(0, |it| it.timestamp));
                [series.sample_count() as u64, first, last].iter().map(u64::to_string).collect()
            }
            ["GET", key, ..] => {
                let sample = self.latest(key, command).or(self.0[key].newest());
                sample.iter().flat_map(|it| [it.timestamp.to_string(), it.value.to_string()]).collect()
            }
            [name @ ("RANGE" | "REVRANGE"), key, ref options @ ..] => {
                let (query, latest) = (query(name, options), self.latest(key, options));
                let mut rows = words_of(&self.0[key].range(&query, latest)?);
                if query.direction == Direction::Reverse {
                    exchange_first_and_last(&self.0[key], query, latest, &mut rows);
                }
                rows
            }
            [name, ref options @ .., "GROUPBY", label, "REDUCE", reducer] => {
                self.groups(&query(name, options), label, reducer)?
            }
            ["QUERYINDEX", ref texts @ ..] => {
                let filter = Filter::parse(texts.iter().map(|text| text.as_bytes()))?;
                self.0.keys().filter(|key| filter.matches(&self.0[*key].settings().labels)).cloned().collect()
            }
            ["POLICY", text] => vec![CompactionPolicy::parse(text.as_bytes())?.to_string()],
            _ => panic!("unknown command {command:?}"),
        })
    }
}

/// Returns true if Redis takes a character of the value for a separator, or takes the value for a missing name.
fn is_cut_by_redis(condition: &str) -> bool {
    condition.split_once('=').is_some_and(|(name, value)| {
        matches!(name, "" | "!") && !value.is_empty()
            || value.contains('=')
            || name.ends_with('!') && value.contains('!')
    })
}

#[test]
fn the_value_of_a_filter_is_the_whole_text_after_its_name() {
    let values = ["/list?page=2", "/list?page", "YQ==", "YQ", "=1", "1", "a!=b", "hi!", "hi"];
    let matches = |condition: String, value: &str| {
        let labels = Labels::new([(&b"all"[..], &b"1"[..]), (b"x!y", value.as_bytes())]).unwrap();
        Filter::parse([b"all=1", condition.as_bytes()]).unwrap().matches(&labels)
    };
    for (wanted, value) in values.iter().flat_map(|wanted| values.map(|value| (*wanted, value))) {
        for text in [wanted.to_owned(), format!("(no=no,{wanted})")] {
            assert_eq!(matches(format!("x!y={text}"), value), wanted == value, "{text} {value}");
            assert_eq!(matches(format!("x!y!={text}"), value), wanted != value, "{text} {value}");
        }
    }
    assert_eq!(Filter::parse([&b"a=1"[..], b"=a"]), Err(Error::Invalid));
}

#[test]
fn replies_and_stored_values_equal_those_of_redis() {
    let path = std::env::var("CAIRN_SERIES_VALUES").unwrap_or("tests/redis-8.8-values.txt".into());
    let (recording, mut keys) = (std::fs::read_to_string(path).unwrap(), Keys::default());
    for (line_number, line) in (1..).zip(recording.lines()) {
        let (command, reply) = line.split_once(" =>").unwrap();
        let [command, expected] = [command, reply].map(|text| text.split_whitespace().collect::<Vec<_>>());
        if let ["SAVE", key] = command[..] {
            *keys.get(key) = check_fields(keys.get(key), &expected, line_number);
            continue;
        }
        if let ["QUERYINDEX", .., condition] = command[..]
            && is_cut_by_redis(condition)
        {
            continue;
        }
        let found = keys.run(&command).unwrap_or_else(|error| vec![format!("{error:?}")]);
        let is_same = found.iter().zip(&expected).all(|(one, other)| {
            one == other || one.parse().is_ok_and(|one| other.parse().is_ok_and(|other| is_near(one, other)))
        });
        assert!(is_same && found.len() == expected.len(), "line {line_number}: {line}\n{found:?}");
    }
    assert!(recording.lines().count() >= 1000);
}
