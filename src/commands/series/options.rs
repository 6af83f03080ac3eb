//! Parses the arguments of the commands for time series. As in Redis, unknown words are ignored: clients send some.

use cairn_series::{
    AGGREGATORS_MAX, Aggregation, Aggregator, BucketTimestamp, Buckets, Direction, DuplicatePolicy, Encoding, Ignore,
    Labels, Query, Settings, TIMESTAMP_MAX,
};

use super::labels::{Split, WriteWords, selected_count};
use super::wrong_arity;
use crate::base::double::{parse_bound, parse_double};
use crate::base::number::parse_i64;
use crate::commands::arguments::{is_word, words_after};
use crate::resp::ReplyError;

/// The options that [`parse_settings`] reads.
pub(super) const SETTING_OPTIONS: [&str; 7] =
    ["LABELS", "RETENTION", "CHUNK_SIZE", "ENCODING", "UNCOMPRESSED", "DUPLICATE_POLICY", "IGNORE"];

const SELECTED_LABELS_MAX: usize = 1000;

pub(super) fn error(text: &str) -> ReplyError {
    ReplyError::Text(format!("ERR TSDB: {text}").into())
}

fn parse_time(text: &[u8]) -> Option<u64> {
    parse_i64(text)?.try_into().ok()
}

#[inline]
pub(super) fn parse_timestamp(text: &[u8], now_ms: u64) -> Result<u64, ReplyError> {
    match parse_i64(text) {
        Some(timestamp @ 0..) => Ok(timestamp as u64),
        Some(_) => Err(error("invalid timestamp, must be a nonnegative integer")),
        None if text == b"*" => Ok(now_ms),
        None => Err(error("invalid timestamp")),
    }
}

/// Accepts what a replica with Redis accepts: NaN, and finite numbers in the syntax of JSON.
#[inline]
pub(super) fn parse_value(text: &[u8]) -> Option<f64> {
    let unsigned = text.strip_prefix(b"-").unwrap_or(text);
    let (whole, rest) = unsigned.split_at(unsigned.iter().take_while(|byte| byte.is_ascii_digit()).count());
    match (whole, rest) {
        ([], _) => is_word(text.strip_prefix(b"+").unwrap_or(unsigned), "nan").then_some(f64::NAN),
        ([b'0', _, ..], _) => None,
        (_, [] | [b'.', b'0'..=b'9', ..] | [b'e' | b'E', ..]) => {
            parse_double(text).or_else(|| parse_bound(text)).filter(|value| value.is_finite())
        }
        _ => None,
    }
}

pub(super) fn parse_span(from: &[u8], to: &[u8]) -> Result<(u64, u64), ReplyError> {
    let from = if from == b"-" { 0 } else { parse_time(from).ok_or_else(|| error("wrong fromTimestamp"))? };
    Ok((from, if to == b"+" { TIMESTAMP_MAX } else { parse_time(to).ok_or_else(|| error("wrong toTimestamp"))? }))
}

pub(super) fn parse_policy(name: Option<&[u8]>) -> Result<DuplicatePolicy, ReplyError> {
    let name = name.ok_or_else(|| error("Couldn't parse DUPLICATE_POLICY"))?;
    DuplicatePolicy::from_name(name).ok_or_else(|| error("Unknown DUPLICATE_POLICY"))
}

/// Returns `settings` with the changes that the options make.
pub(super) fn parse_settings(
    args: &[&[u8]],
    words: WriteWords<'_>,
    mut settings: Settings,
) -> Result<Settings, ReplyError> {
    let integer = |words: &[&[u8]]| parse_i64(words.first()?);
    let Split { options, labels } = &words.split();
    if let Some(words) = labels {
        let pairs = words.as_chunks().0.iter().map(|[name, value]| (*name, *value));
        settings.labels = Labels::new(pairs).map_err(|_| error("Couldn't parse LABELS"))?;
    }
    if let Some(words) = words_after(options, "RETENTION") {
        let retention_ms = integer(words).ok_or_else(|| error("Couldn't parse RETENTION"))?;
        settings.retention_ms =
            retention_ms.try_into().map_err(|_| ReplyError::new("TSDB: Couldn't parse RETENTION"))?;
    }
    if let Some(words) = words_after(options, "CHUNK_SIZE") {
        let bytes = u32::try_from(integer(words).ok_or_else(|| error("Couldn't parse CHUNK_SIZE"))?).ok();
        settings.chunk_bytes =
            bytes
                .filter(|bytes| Settings::CHUNK_BYTES.contains(bytes) && bytes.is_multiple_of(8))
                .ok_or_else(|| error("CHUNK_SIZE value must be a multiple of 8 in the range [48 .. 1048576]"))?;
    }
    if let Some(words) = words_after(options, "ENCODING") {
        let name = words.first().ok_or_else(|| wrong_arity(args))?;
        settings.encoding = Encoding::from_name(name).ok_or_else(|| error("unknown ENCODING parameter"))?;
    } else if words_after(options, "UNCOMPRESSED").is_some() {
        settings.encoding = Encoding::Uncompressed;
    }
    if let Some(words) = words_after(options, "DUPLICATE_POLICY") {
        settings.duplicate_policy = Some(parse_policy(words.first().copied())?);
    }
    if let Some(words) = words_after(options, "IGNORE") {
        let limits = integer(words).zip(words.get(1).and_then(|text| parse_double(text)));
        settings.ignore = match limits.ok_or_else(|| error("Couldn't parse IGNORE"))? {
            (time_ms @ 0.., value) if value >= 0.0 => Ignore { time_ms: time_ms as u64, value },
            _ => return Err(error("IGNORE arguments cannot be negative")),
        };
    }
    Ok(settings)
}

/// Parses the two words after AGGREGATION. Returns the aggregators and the duration of a bucket.
fn parse_aggregation(words: &[&[u8]]) -> Result<(Vec<Aggregator>, u64), ReplyError> {
    let duration_ms =
        words.get(1).and_then(|text| parse_i64(text)).ok_or_else(|| error("Couldn't parse AGGREGATION"))?;
    let parse = |(number, name): (usize, &[u8])| match Aggregator::from_name(name) {
        _ if number == AGGREGATORS_MAX => Err(error("Too many aggregation types")),
        None if name.is_empty() => Err(error("Empty aggregation type in list")),
        aggregator => aggregator.ok_or_else(|| error("Unknown aggregation type")),
    };
    let aggregators = words[0].split(|byte| *byte == b',').enumerate().map(parse).collect::<Result<_, _>>()?;
    if duration_ms > 0 {
        Ok((aggregators, duration_ms as u64))
    } else {
        Err(error("bucketDuration must be greater than zero"))
    }
}

/// `args` is the whole TS.CREATERULE.
pub(super) fn parse_rule(args: &[&[u8]]) -> Result<(Aggregator, Buckets), ReplyError> {
    if !(6..=7).contains(&args.len()) || !is_word(args[3], "AGGREGATION") {
        return Err(wrong_arity(args));
    }
    let (aggregators, duration_ms) = parse_aggregation(&args[4..])?;
    let [aggregator] = aggregators[..] else { return Err(error("CREATERULE requires exactly one aggregation type")) };
    let alignment = args.get(6).map_or(Some(0), |text| parse_time(text));
    Ok((aggregator, Buckets::new(duration_ms, alignment.ok_or_else(|| error("Couldn't parse alignTimestamp"))?)?))
}

/// The labels in a reply.
#[derive(Clone, Copy, Default)]
pub(super) enum ShownLabels<'a> {
    #[default]
    None,
    All,
    Selected(&'a [&'a [u8]]),
}

/// The options of a read.
#[derive(Default)]
pub(super) struct ReadOptions<'a> {
    pub query: Query,
    pub is_latest: bool,
    pub labels: ShownLabels<'a>,
}

impl<'a> ReadOptions<'a> {
    /// `span` has the texts of the first and the last timestamp.
    pub fn parse(
        args: &[&[u8]],
        span: [&[u8]; 2],
        mut words: &'a [&'a [u8]],
        direction: Direction,
    ) -> Result<Self, ReplyError> {
        let (from, to) = parse_span(span[0], span[1])?;
        let mut options = ReadOptions { query: Query { from, to, direction, ..Query::default() }, ..Self::default() };
        let (mut aggregation, mut alignment, mut timestamp, mut reports_empty) = (None, None, None, false);
        while let Some((word, rest)) = words.split_first() {
            let next = || rest.first().copied().ok_or_else(|| wrong_arity(args));
            let mut used_count = 1;
            match &word.to_ascii_uppercase()[..] {
                b"AGGREGATION" => (aggregation, used_count) = (Some(parse_aggregation(rest)?), 2),
                b"ALIGN" => alignment = Some(next()?),
                b"BUCKETTIMESTAMP" => timestamp = Some(next()?),
                b"EMPTY" => (reports_empty, used_count) = (true, 0),
                option => used_count = options.parse_option(option, word, rest)?,
            }
            words = &rest[used_count..];
        }
        let Some((aggregators, duration_ms)) = aggregation else {
            let needs_aggregation = |_| Err(error("ALIGN parameter can only be used with AGGREGATION"));
            return alignment.map_or(Ok(options), needs_aggregation);
        };
        let alignment = match &alignment.unwrap_or(b"0").to_ascii_lowercase()[..] {
            b"-" | b"start" if span[0] == b"-" => Err("start alignment can only be used with explicit start timestamp"),
            b"+" | b"end" if span[1] == b"+" => Err("end alignment can only be used with explicit end timestamp"),
            b"-" | b"start" => Ok(from),
            b"+" | b"end" => Ok(to),
            text => parse_time(text).ok_or("unknown ALIGN parameter"),
        };
        let timestamp = match &timestamp.unwrap_or(b"-").to_ascii_lowercase()[..] {
            b"-" | b"start" | b"low" => BucketTimestamp::Start,
            b"~" | b"mid" => BucketTimestamp::Middle,
            b"+" | b"end" | b"high" => BucketTimestamp::End,
            _ => return Err(error("unknown BUCKETTIMESTAMP parameter")),
        };
        let buckets = Buckets::new(duration_ms, alignment.map_err(error)?)?;
        options.query.aggregation = Some(Aggregation { aggregators, buckets, timestamp, reports_empty });
        Ok(options)
    }

    /// Returns the number of words in `rest` that belong to the option. `option` is `word` in capital letters.
    fn parse_option(&mut self, option: &[u8], word: &[u8], rest: &'a [&'a [u8]]) -> Result<usize, ReplyError> {
        let both = || Err(error("cannot accept WITHLABELS and SELECT_LABELS together"));
        match (option, self.labels) {
            (b"LATEST", _) => self.is_latest = true,
            (b"COUNT", _) => {
                let text = rest.first().ok_or_else(|| error("COUNT argument is missing"))?;
                let count = parse_i64(text).ok_or_else(|| error("Couldn't parse COUNT"))?;
                self.query.count = if count > 0 { count as usize } else { return Err(error("Invalid COUNT value")) };
                return Ok(1);
            }
            (b"FILTER_BY_TS", _) => {
                let timestamps = self.query.timestamps.insert(rest.iter().map_while(|it| parse_time(it)).collect());
                let missing = || error("FILTER_BY_TS one or more arguments are missing");
                return Some(timestamps.len()).filter(|count| *count > 0).ok_or_else(missing);
            }
            (b"FILTER_BY_VALUE", _) => {
                let [min, max, ..] = rest else {
                    return Err(error("FILTER_BY_VALUE one or more arguments are missing"));
                };
                let min = parse_double(min).ok_or_else(|| error("Couldn't parse MIN"))?;
                self.query.values = Some(min..=parse_double(max).ok_or_else(|| error("Couldn't parse MAX"))?);
                return Ok(2);
            }
            (b"WITHLABELS", ShownLabels::Selected(_)) | (b"SELECTED_LABELS", ShownLabels::All) => return both(),
            (b"WITHLABELS", _) => self.labels = ShownLabels::All,
            (b"SELECTED_LABELS", _) => {
                let count = selected_count(word, rest);
                self.labels = ShownLabels::Selected(&rest[..count]);
                return match count {
                    0 => Err(error("SELECT_LABELS should have at least 1 parameter")),
                    1..=SELECTED_LABELS_MAX => Ok(count),
                    _ => Err(error("reached max size for SELECT_LABELS")),
                };
            }
            _ => {}
        }
        Ok(0)
    }
}
