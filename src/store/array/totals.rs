//! The sum, the minimum and the maximum of array elements that are short decimal numbers.

use crate::base::fixed_point::FixedPoint;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Totals {
    pub sum: FixedPoint,
    pub min: FixedPoint,
    pub max: FixedPoint,
}

impl Totals {
    /// The totals of no elements.
    pub(super) const EMPTY: Totals = Totals { sum: FixedPoint::ZERO, min: FixedPoint::MAX, max: FixedPoint::MIN };

    /// Returns `None` if a value is not a [`FixedPoint`], or if the sum overflows.
    pub(super) fn of<'a>(mut values: impl Iterator<Item = &'a [u8]>) -> Option<Totals> {
        values.try_fold(Totals::EMPTY, |totals, value| {
            let number = FixedPoint::parse(value)?;
            totals.merge(Totals { sum: number, min: number, max: number })
        })
    }

    #[inline]
    pub(super) fn merge(self, other: Totals) -> Option<Totals> {
        Some(Totals {
            sum: self.sum.checked_add(other.sum)?,
            min: self.min.min(other.min),
            max: self.max.max(other.max),
        })
    }
}
