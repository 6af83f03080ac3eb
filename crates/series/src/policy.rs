//! The directive `ts-compaction-policy`: rules for each series that TS.ADD, TS.INCRBY or TS.DECRBY creates.
//!
//! ```text
//! policy  rules, separated by `;`
//! rule    aggregator:duration:retention[:alignment]
//! time    digits and a unit: m (milliseconds), s, M (minutes), h or d; or 0
//! ```

use std::fmt;

use crate::{Aggregator, Buckets, Error, Labels, TIMESTAMP_MAX, check};

/// The largest unit comes first.
const UNITS: [(u8, u64); 5] = [(b'd', 86_400_000), (b'h', 3_600_000), (b'M', 60_000), (b's', 1000), (b'm', 1)];

/// Its `Display` gives the text of CONFIG GET.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CompactionPolicy {
    pub rules: Vec<PolicyRule>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PolicyRule {
    pub aggregator: Aggregator,
    pub buckets: Buckets,
    /// Retention of the destination. 0 means no limit.
    pub retention_ms: u64,
}

impl CompactionPolicy {
    pub fn parse(text: &[u8]) -> Result<Self, Error> {
        Ok(Self { rules: words(text, b';').map(PolicyRule::parse).collect::<Result<_, _>>()? })
    }
}

impl PolicyRule {
    /// Returns a key such as `source_MAX_60000`. An alignment other than 0 follows after another `_`.
    pub fn destination_key(&self, source: &[u8]) -> Vec<u8> {
        let mut suffix = format!("_{}_{}", self.aggregator.name().to_ascii_uppercase(), self.buckets.duration_ms());
        if self.buckets.alignment() != 0 {
            suffix += &format!("_{}", self.buckets.alignment());
        }
        [source, suffix.as_bytes()].concat()
    }

    /// Returns the labels of the source, followed by `aggregation` and `time_bucket`.
    pub fn destination_labels(&self, source: &Labels) -> Labels {
        let (name, duration) = (self.aggregator.name().to_ascii_uppercase(), self.buckets.duration_ms().to_string());
        let added = [(&b"aggregation"[..], name.as_bytes()), (b"time_bucket", duration.as_bytes())];
        Labels::unchecked(source.iter().chain(added))
    }

    fn parse(text: &[u8]) -> Result<Self, Error> {
        let (name, duration, retention, alignment) = match words(text, b':').take(5).collect::<Vec<_>>()[..] {
            [name, duration, retention] => (name, duration, retention, 0),
            [name, duration, retention, alignment] => (name, duration, retention, parse_time(alignment)?),
            _ => return Err(Error::Invalid),
        };
        Ok(Self {
            aggregator: Aggregator::from_name(name).ok_or(Error::Invalid)?,
            buckets: Buckets::new(parse_time(duration)?, alignment)?,
            retention_ms: parse_time(retention)?,
        })
    }
}

impl fmt::Display for CompactionPolicy {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, rule) in self.rules.iter().enumerate() {
            write!(out, "{}{}", if index == 0 { "" } else { ";" }, rule.aggregator.name())?;
            let alignment = Some(rule.buckets.alignment()).filter(|alignment| *alignment != 0);
            for time_ms in [rule.buckets.duration_ms(), rule.retention_ms].into_iter().chain(alignment) {
                let (unit, unit_ms) = UNITS.into_iter().find(|unit| time_ms % unit.1 == 0).expect("1 divides all");
                write!(out, ":{}{}", time_ms / unit_ms, char::from(unit))?;
            }
        }
        Ok(())
    }
}

fn words(text: &[u8], separator: u8) -> impl Iterator<Item = &[u8]> {
    text.split(move |byte| *byte == separator).filter(|word| !word.is_empty())
}

/// Returns milliseconds.
fn parse_time(text: &[u8]) -> Result<u64, Error> {
    if text == b"0" {
        return Ok(0);
    }
    let (unit, digits) = text.split_last().ok_or(Error::Invalid)?;
    check(!digits.is_empty() && digits.iter().all(u8::is_ascii_digit))?;
    let (_, unit_ms) = UNITS.into_iter().find(|known| known.0 == *unit).ok_or(Error::Invalid)?;
    let number =
        digits.iter().try_fold(0_u64, |number, digit| number.checked_mul(10)?.checked_add((digit - b'0').into()));
    number
        .and_then(|number| number.checked_mul(unit_ms))
        .filter(|time_ms| *time_ms <= TIMESTAMP_MAX)
        .ok_or(Error::Invalid)
}
