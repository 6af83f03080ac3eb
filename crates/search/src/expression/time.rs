//! Times in expressions. They are Unix seconds, and dates are in UTC. Formats are those of `strftime` in C.

use std::fmt::Write;

use chrono::format::{Parsed, StrftimeItems, parse_and_remainder};
use chrono::{DateTime, NaiveDate, Utc};

use super::Scalar;

fn to_time(value: &Scalar<'_>) -> Option<DateTime<Utc>> {
    DateTime::from_timestamp(value.to_f64().filter(|seconds| !seconds.is_nan())? as i64, 0)
}

/// Applies `function` to the first value as a time. The result is null if the value is not a time, or is before 1970.
pub fn with_time(values: &[Scalar<'_>], function: fn(DateTime<Utc>) -> i64) -> Option<Scalar<'static>> {
    let time = to_time(&values[0]).filter(|_| values[0].to_f64() >= Some(0.0));
    Some(time.map_or(Scalar::Null, |time| (function(time) as f64).into()))
}

pub fn format_time(value: &Scalar<'_>, format: &[u8]) -> Option<Vec<u8>> {
    let (mut text, items) = (String::new(), StrftimeItems::new_lenient(str::from_utf8(format).ok()?));
    write!(text, "{}", to_time(value)?.format_with_items(items)).ok()?;
    (!text.is_empty()).then(|| text.into_bytes())
}

/// Ignores the text after the format. Missing parts of the date and time come from 1970-01-01 00:00:00.
pub fn parse_time(text: &[u8], format: &[u8]) -> Option<f64> {
    let mut parts = Parsed::new();
    parse_and_remainder(&mut parts, str::from_utf8(text).ok()?, StrftimeItems::new(str::from_utf8(format).ok()?))
        .ok()?;
    if let Some(seconds) = parts.timestamp() {
        return Some(seconds as f64);
    }
    let in_part =
        || NaiveDate::from_ymd_opt(parts.year().unwrap_or(1970), parts.month().unwrap_or(1), parts.day().unwrap_or(1));
    let hour = 12 * parts.hour_div_12().unwrap_or(0) + parts.hour_mod_12().unwrap_or(0);
    let seconds = 3600 * hour + 60 * parts.minute().unwrap_or(0) + parts.second().unwrap_or(0);
    let midnight = parts.to_naive_date().ok().or_else(in_part)?.and_hms_opt(0, 0, 0)?.and_utc().timestamp();
    Some((midnight + i64::from(seconds) - i64::from(parts.offset().unwrap_or(0))) as f64)
}
