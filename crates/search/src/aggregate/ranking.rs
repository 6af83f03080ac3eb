//! The first stage of a query whose matches depend on those of the other shards. Each shard sends its best rows, and
//! this stage keeps the best ones of all.

use cairn_vector::Metric;

use super::arrange::Row;
use crate::expression::Scalar;

/// How FT.HYBRID combines the score of a text and the distance of a vector.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Fusion {
    /// Reciprocal rank fusion. Each list adds `1 / (constant + rank)` to the score.
    Ranks { constant: f64 },
    /// A weighted sum of the score of the text and the similarity of the vector.
    Linear { weights: [f64; 2] },
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Hybrid<'a> {
    pub fusion: Fusion,
    /// The number of hits that count from the text, and from the vector.
    pub counts: [usize; 2],
    pub metric: Metric,
    /// The names of the score of the text, of the similarity, and of the combined score.
    pub names: [Option<&'a [u8]>; 3],
}

/// The rule for the best rows. `distance`, `scores` and `combined` are the numbers of columns.
pub(super) enum Ranking {
    Nearest { count: usize, distance: usize },
    Hybrid { fusion: Fusion, counts: [usize; 2], metric: Metric, scores: [usize; 2], combined: usize },
}

fn number(row: &Row, column: usize) -> Option<f64> {
    if let Some(Scalar::Number(number)) = row[column] { Some(number.to_f64()) } else { None }
}

/// Returns the places of the rows that have a number in this column, in its order. NaN comes last.
fn ranked(rows: &[Row], column: usize, sign: f64) -> Vec<(usize, f64)> {
    let mut all: Vec<_> = rows.iter().enumerate().filter_map(|(at, row)| Some((at, number(row, column)?))).collect();
    all.sort_by(|(_, one), (_, other)| Scalar::from(sign * one).total_order(&Scalar::from(sign * other)));
    all
}

fn in_order(rows: Vec<Row>, order: impl Iterator<Item = (usize, f64)>) -> Vec<Row> {
    let mut rows: Vec<Option<Row>> = rows.into_iter().map(Some).collect();
    order.filter_map(|(at, _)| rows[at].take()).collect()
}

impl Ranking {
    /// Returns the best rows in their order. Among equal ones, the order stays.
    pub fn apply(&self, mut rows: Vec<Row>) -> Vec<Row> {
        let (fusion, counts, metric, scores, combined) = match *self {
            Ranking::Hybrid { fusion, counts, metric, scores, combined } => (fusion, counts, metric, scores, combined),
            Ranking::Nearest { count, distance } => {
                let order = ranked(&rows, distance, 1.0);
                return in_order(rows, order.into_iter().take(count));
            }
        };
        let similarity =
            |distance: f64| if metric == Metric::Euclidean { 1.0 / (1.0 + distance) } else { 1.0 - distance / 2.0 };
        for (list, sign) in [(0, -1.0), (1, 1.0)] {
            for (rank, (at, value)) in ranked(&rows, scores[list], sign).into_iter().enumerate() {
                let (row, score) = (&mut rows[at], if list == 0 { value } else { similarity(value) });
                row[scores[list]] = (rank < counts[list]).then_some(Scalar::from(score));
                let share = match fusion {
                    Fusion::Ranks { constant } => 1.0 / (constant + (rank + 1) as f64),
                    Fusion::Linear { weights } => weights[list] * score,
                };
                if rank < counts[list] {
                    row[combined] = Some(Scalar::from(number(row, combined).unwrap_or(0.0) + share));
                }
            }
        }
        let order = ranked(&rows, combined, -1.0);
        in_order(rows, order.into_iter())
    }
}
