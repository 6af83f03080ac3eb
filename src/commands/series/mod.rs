//! Handlers of the commands for time series. The texts of their errors are those of Redis.
//!
//! A rule writes a key that the command does not name. Replicas get the command and run the rule themselves, as in Redis.
//! The log gets one effect for each key instead, which runs no rule (`operation.rs`).

mod copies;
pub mod define;
pub mod delete;
mod labels;
pub mod links;
mod operation;
mod options;
pub mod read;
pub mod selection;
pub mod write;

use cairn_series::{BUCKETS_MAX, Error, Series};

pub use self::operation::{edit, load};
use crate::commands::arguments::wrong_arity;
use crate::execution::Cx;
use crate::resp::ReplyError;
use crate::store::ValueType;
use crate::store::series::series_of;

const MISSING: ReplyError = ReplyError::new("ERR TSDB: the key does not exist");
const WRONG_TYPE: ReplyError = ReplyError::new("ERR WRONGTYPE Operation against a key holding the wrong kind of value");

impl From<Error> for ReplyError {
    fn from(error: Error) -> ReplyError {
        ReplyError::new(match error {
            Error::Invalid => "ERR TSDB: invalid data",
            Error::Expired => "ERR TSDB: Timestamp is older than retention",
            Error::Duplicate => {
                "ERR TSDB: Error at upsert, update is not supported when DUPLICATE_POLICY is set to BLOCK mode, or \
                 either current or new value is NaN and DUPLICATE_POLICY is MAX/MIN/SUM"
            }
            Error::LateIncrement => "TSDB: timestamp must be equal to or higher than the maximum existing timestamp",
            Error::NanIncrement => "ERR TSDB: cannot increment/decrement NaN value",
            Error::ExpiredBucket => {
                "ERR TSDB: When a series has compactions, deleting samples or compaction buckets beyond the series \
                 retention period is not possible"
            }
            Error::RuleExists => "ERR TSDB: the destination key already has a src rule",
            Error::NoMatcher => "ERR TSDB: please provide at least one matcher",
            Error::TooManyBuckets => {
                let text = format!("ERR TSDB: EMPTY can give at most {BUCKETS_MAX} buckets. Use larger ones, or COUNT");
                return ReplyError::Text(text.into());
            }
        })
    }
}

/// Returns the series of a key that a write needs.
fn find<'k>(cx: &'k mut Cx<'_>, key: &[u8]) -> Result<&'k Series, ReplyError> {
    let entry = cx
        .keyspace
        .collection_for_change(key, ValueType::TimeSeries)
        .map_err(|error| error.if_wrong_type(WRONG_TYPE))?;
    entry.map(series_of).ok_or(MISSING)
}

/// Returns `None` if the key is missing or has another type. Counts no hit or miss.
fn peek<'k>(cx: &'k mut Cx<'_>, key: &[u8]) -> Result<Option<&'k Series>, ReplyError> {
    let entry = cx.keyspace.peek(key).filter(|entry| entry.has_type(ValueType::TimeSeries));
    entry.map(|entry| Ok(series_of(entry.load()?))).transpose()
}
