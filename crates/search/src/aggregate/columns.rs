//! GROUPBY straight from the columns of the index, without rows.
//!
//! In a segment, equal values have the same rank. So the group of each combination of ranks is looked up only once.

use smallvec::SmallVec;

use super::group::Groups;
use super::pipeline::{Input, Pipeline};
use super::reducers::Reducer;
use crate::error::AggregateError as Error;
use crate::expression::Scalar;
use crate::meter::Meter;
use crate::search::{Match, SegmentMatches};
use crate::segment::{Inverted, Numbers, Texts};

const UNKNOWN: u32 = u32::MAX;
/// The table of the combinations can have this many entries for each match.
const COMBINATIONS_PER_MATCH: usize = 4;
/// The work for each value, in the unit of [`Meter`].
const WORK_PER_VALUE: usize = 2;
/// The reducers take this many matches at a time.
const MATCHES_PER_ROUND: usize = 1024;

#[derive(Clone, Copy)]
enum Column<'s> {
    Numbers(&'s Numbers),
    Texts(&'s Texts),
    /// The input of a reducer without a property.
    None,
}

impl<'s> Column<'s> {
    /// Returns `None` if the values of this column of the rows are not in the index.
    fn of(pipeline: &Pipeline, column: Option<usize>, inverted: &'s Inverted) -> Option<Column<'s>> {
        let Some(column) = column else { return Some(Column::None) };
        match pipeline.inputs.iter().find(|(_, known)| *known == column)?.0 {
            Input::Number(field) => Some(Column::Numbers(&inverted.fields[field].numbers)),
            Input::Text(field) => Some(Column::Texts(&inverted.fields[field].texts)),
            Input::Key | Input::Score | Input::Terms | Input::Listed(_) => None,
        }
    }

    /// Returns a number above each rank.
    fn rank_end(self) -> usize {
        match self {
            Column::Numbers(numbers) => numbers.all_ranks().end,
            Column::Texts(texts) => texts.values().len() + 1,
            Column::None => 1,
        }
    }

    #[inline(always)]
    fn rank(self, document: u32) -> usize {
        match self {
            Column::Numbers(numbers) => numbers.rank(document),
            Column::Texts(texts) => texts.rank(document),
            Column::None => 0,
        }
    }

    #[inline(always)]
    fn value(self, document: u32) -> Scalar<'s> {
        match self {
            Column::Numbers(numbers) => numbers.value(numbers.rank(document)).map_or(Scalar::Null, Scalar::Number),
            Column::Texts(texts) => {
                texts.value(texts.rank(document)).map_or(Scalar::Null, |it| Scalar::Text(it.into()))
            }
            Column::None => Scalar::Null,
        }
    }
}

/// Adds the matches of a segment to their groups. The pipeline must have neither sources nor steps before its GROUPBY.
/// Returns `None` and adds nothing if the index lacks a value, or if the keys have too many combinations.
pub(super) fn add_segment(
    groups: &mut Groups<'_>,
    pipeline: &Pipeline,
    part: &SegmentMatches<'_>,
    meter: &Meter<'_>,
) -> Option<Result<(), Error>> {
    let column = |column: Option<usize>| Column::of(pipeline, column, part.inverted);
    let keys: Vec<_> = groups.grouping.keys.iter().map(|[input, _]| column(Some(*input))).collect::<Option<_>>()?;
    let inputs = groups.grouping.reductions.iter().map(|it| Some([column(it.inputs[0])?, column(it.inputs[1])?]));
    let inputs: Vec<_> = inputs.collect::<Option<_>>()?;
    let count = keys.iter().try_fold(1_usize, |count, key| count.checked_mul(key.rank_end()))?;
    let mut known = (count <= COMBINATIONS_PER_MATCH * part.documents.len()).then(|| vec![UNKNOWN; count])?;
    let (mut combinations, mut numbers, mut values) = (Vec::new(), Vec::new(), Vec::new());
    Some(part.documents.chunks(MATCHES_PER_ROUND).try_for_each(|documents| {
        // After a stop, all reducers must have the same matches.
        meter.spend(WORK_PER_VALUE * documents.len() * (keys.len() + inputs.len()))?;
        combinations.clear();
        combinations.resize(documents.len(), 0);
        for key in &keys {
            let rank_end = key.rank_end();
            combinations
                .iter_mut()
                .zip(documents)
                .for_each(|(it, document)| *it = *it * rank_end + key.rank(*document));
        }
        numbers.clear();
        for (&combination, &document) in combinations.iter().zip(documents) {
            if known[combination] == UNKNOWN {
                let values: SmallVec<[_; 4]> = keys.iter().map(|key| key.value(document)).collect();
                let key: SmallVec<[_; 4]> = values.iter().collect();
                known[combination] = groups.find_or_add(&key)? as u32;
            }
            numbers.push(known[combination] as usize);
        }
        for (number, [value, order]) in inputs.iter().enumerate() {
            let reducer = groups.grouping.reductions[number].reducer;
            if reducer == Reducer::Count {
                groups.count(number, &numbers);
                continue;
            } else if let (Column::Numbers(column), true) = (value, reducer.folds_numbers()) {
                // Read all values first, so that their cache misses overlap.
                values.clear();
                let value_of =
                    |(group, document): (&usize, &u32)| Some((*group, column.value(column.rank(*document))?));
                values.extend(numbers.iter().zip(documents).filter_map(value_of));
                groups.fold_numbers(number, &values);
                continue;
            }
            let needs_age = reducer.needs_age();
            for (&group, &document) in numbers.iter().zip(documents) {
                let age = if needs_age { Match::age_of(part.segment, document) } else { (0, 0) };
                groups.reduce(group, number, [&value.value(document), &order.value(document)], age)?;
            }
        }
        Ok(())
    }))
}
