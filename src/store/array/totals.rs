//! The sum, the minimum and the maximum of array elements that are short decimal numbers.

use crate::base::fixed_point::FixedPoint;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Totals {
    /// `None` after an overflow.
    pub sum: Option<FixedPoint>,
    pub min: FixedPoint,
    pub max: FixedPoint,
}

impl Totals {
    /// The totals of no elements.
    pub(super) const EMPTY: Totals = Totals { sum: Some(FixedPoint::ZERO), min: FixedPoint::MAX, max: FixedPoint::MIN };

    /// Returns `None` if a value is not a [`FixedPoint`].
    pub(super) fn of<'a>(mut values: impl Iterator<Item = &'a [u8]>) -> Option<Totals> {
        values.try_fold(Totals::EMPTY, |totals, value| {
            let number = FixedPoint::parse(value)?;
            Some(totals.merge(Totals { sum: Some(number), min: number, max: number }))
        })
    }

    #[inline]
    pub(super) fn merge(self, other: Totals) -> Totals {
        let sum = self.sum.zip(other.sum).and_then(|(own, others)| own.checked_add(others));
        Totals { sum, min: self.min.min(other.min), max: self.max.max(other.max) }
    }
}
