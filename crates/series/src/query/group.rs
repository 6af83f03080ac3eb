//! GROUPBY and REDUCE.

use crate::accumulator::Accumulator;
use crate::{Aggregator, Direction, Error, Query, Rows, check};

/// A series that has the label of GROUPBY.
#[derive(Clone, Debug, PartialEq)]
pub struct Member {
    pub key: Vec<u8>,
    pub label_value: Vec<u8>,
    /// Result of [`crate::Series::range_for_group`].
    pub rows: Rows,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Group {
    pub label_value: Vec<u8>,
    /// Keys of the members, in ascending order.
    pub keys: Vec<Vec<u8>>,
    pub rows: Rows,
}

/// Returns a group for each label value, in ascending order. The order of the members does not affect the result.
/// Fails if `reducer` is no reducer, or if the rows of a member do not fit the query.
pub fn group(mut members: Vec<Member>, reducer: Aggregator, query: &Query) -> Result<Vec<Group>, Error> {
    check(reducer.is_reducer())?;
    for Member { rows, .. } in &mut members {
        check(rows.width == 1)?;
        if query.direction == Direction::Reverse {
            rows.reverse();
        }
        check(rows.timestamps.is_sorted_by(|one, next| one < next))?;
    }
    members.sort_unstable_by(|one, other| (&one.label_value, &one.key).cmp(&(&other.label_value, &other.key)));
    let groups = members.chunk_by(|one, other| one.label_value == other.label_value).map(|members| {
        let mut rows = reduce(members, reducer);
        if query.direction == Direction::Reverse {
            rows.reverse();
        }
        rows.truncate(query.count);
        let keys = members.iter().map(|member| member.key.clone()).collect();
        Group { label_value: members[0].label_value.clone(), keys, rows }
    });
    Ok(groups.collect())
}

/// Returns a row for each timestamp that a member has. All timestamps ascend.
fn reduce(members: &[Member], reducer: Aggregator) -> Rows {
    let mut timestamps = Vec::new();
    // With an aggregation, most members have the same timestamps.
    for equals in members.chunk_by(|one, other| one.rows.timestamps == other.rows.timestamps) {
        timestamps.extend_from_slice(&equals[0].rows.timestamps);
    }
    timestamps.sort();
    timestamps.dedup();

    let mut accumulators = vec![Accumulator::new(reducer); timestamps.len()];
    for Member { rows, .. } in members {
        let mut index = 0;
        for (timestamp, value) in rows.iter() {
            if timestamps[index] != timestamp {
                index += timestamps[index..].partition_point(|other| *other < timestamp);
            }
            accumulators[index].add(timestamp, &[timestamp], value);
            index += 1;
        }
    }
    // Unlike an empty bucket, a sum of only NaN is NaN.
    let value =
        |it: &Accumulator| if reducer == Aggregator::Sum && !it.has_samples { f64::NAN } else { it.value(0, None) };
    Rows { width: 1, timestamps, values: accumulators.iter().map(value).collect() }
}
