//! Compares a query with the original vectors, and bounds these distances from codes alone.
//!
//! The *error* of a code is an upper bound for its Euclidean distance from its vector. For the cosine, the codes are
//! those of the vectors with the length 1. Half the square of their distance is then the distance of the field.

use super::{FieldSettings, Owner};
use crate::code::{CodeParts, Codec, Coding, Metric, length_of};
use crate::kernels::Kernel;
use crate::number_type::NumberType;

/// Shorter vectors stay floats. Bytes would save little memory, and lose much precision.
const QUANTIZED_DIMENSION_MIN: usize = 33;
/// The error includes these shares of the length. They cover the rounding in a distance of floats, and of bytes.
const FLOATS_SLACK: f32 = 4e-6;
const BYTES_SLACK: f32 = 1e-3;
/// The squares of smaller numbers can be lost.
const ERROR_MIN: f32 = 1e-18;

impl FieldSettings {
    pub(super) fn codec(&self) -> Codec {
        let coding = if self.dimension < QUANTIZED_DIMENSION_MIN { Coding::Floats } else { Coding::Bytes };
        Codec::new(self.dimension, coding, if self.metric == Metric::Cosine { Metric::Euclidean } else { self.metric })
    }

    /// Returns the code and its error. Returns `None` if each distance from the vector is NaN or infinite.
    pub(super) fn encode(&self, vector: &[u8]) -> Option<(Vec<u8>, f32)> {
        assert_eq!(vector.len(), self.vector_bytes());
        let mut values = self.numbers.to_floats(vector);
        if !values.iter().fold(true, |all, value| all & value.is_finite()) {
            return None;
        }
        if self.metric == Metric::Cosine {
            let length = values.iter().map(|value| f64::from(*value).powi(2)).sum::<f64>().sqrt();
            let factor = Some(1.0 / length).filter(|factor| factor.is_finite())?;
            values.iter_mut().for_each(|value| *value = (f64::from(*value) * factor) as f32);
        }
        let codec = self.codec();
        let code = codec.encode(&mut values);
        values.iter_mut().zip(codec.decode(&code)).for_each(|(value, decoded)| *value -= decoded);
        let slack = if codec.coding == Coding::Floats { FLOATS_SLACK } else { BYTES_SLACK };
        let (length, error) = (CodeParts::of(&code).length, length_of(&values));
        // With a larger length, the distance of two codes could overflow.
        let error = if length < 1e18 && error < 1e18 { error + slack * length + ERROR_MIN } else { f32::INFINITY };
        Some((code, error))
    }
}

/// A vector that may be a result, with bounds for its distance.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Candidate {
    pub document: u64,
    pub slot: u16,
    pub low: f32,
    pub high: f32,
}

impl Candidate {
    /// Returns a candidate whose distance is unknown.
    pub fn unbounded(document: u64, slot: u16) -> Candidate {
        Candidate { document, slot, low: f32::NEG_INFINITY, high: f32::INFINITY }
    }
}

/// The vector of a query.
#[derive(Clone, Debug)]
pub struct Probe {
    settings: FieldSettings,
    vector: Vec<u8>,
    square_length: f64,
    /// Empty if the probe is not valid.
    pub(super) code: Vec<u8>,
    error: f32,
}

impl Probe {
    /// Returns `None` if the vector has the wrong size.
    pub fn new(settings: FieldSettings, vector: &[u8]) -> Option<Probe> {
        (vector.len() == settings.vector_bytes()).then(|| {
            let (code, error) = settings.encode(vector).unwrap_or_default();
            let square_length = Kernel::fastest().dot(settings.numbers, vector, vector);
            Probe { settings, vector: vector.to_vec(), square_length, code, error }
        })
    }

    /// Returns false if the vector has NaN or infinity, or is zero under the cosine. A search needs a valid probe.
    pub fn is_valid(&self) -> bool {
        !self.code.is_empty()
    }

    /// Returns a lower bound for the distance of each vector that is as long as this code.
    pub(super) fn distance_min(&self, code: &[u8]) -> f32 {
        match self.settings.metric {
            Metric::InnerProduct => 1.0 - CodeParts::of(&self.code).length * CodeParts::of(code).length,
            Metric::Euclidean | Metric::Cosine => 0.0,
        }
    }

    /// Returns the exact distance of the nearest of some vectors. It can be NaN. Returns `None` if there is no vector.
    pub fn distance(&self, vectors: &[u8]) -> Option<f64> {
        let (kernel, numbers) = (Kernel::fastest(), self.settings.numbers);
        let distance = |other| match self.settings.metric {
            Metric::Euclidean => kernel.square_distance(numbers, &self.vector, other),
            Metric::InnerProduct => 1.0 - kernel.dot(numbers, &self.vector, other),
            Metric::Cosine => {
                let lengths = (self.square_length * kernel.dot(numbers, other, other)).sqrt();
                (1.0 - kernel.dot(numbers, &self.vector, other) / lengths).clamp(0.0, 2.0)
            }
        };
        // A vector with infinity must not be the nearest one under IP.
        let comparable = |distance: f64| if distance == f64::NEG_INFINITY { f64::NAN } else { distance };
        let nearest = vectors.chunks_exact(self.vector.len()).map(distance).map(comparable).reduce(f64::min)?;
        Some(if numbers == NumberType::Float64 { nearest } else { f64::from(nearest as f32) })
    }

    /// `estimate` is the distance of the two codes. With a `share` below 1, the bounds are only likely.
    #[inline(always)]
    pub(super) fn candidate(&self, estimate: f32, code: &[u8], owner: &Owner, share: f32) -> Candidate {
        // Margin for the rounding error of `Probe::distance`.
        const ROUNDING: f32 = 1e-6;
        let (low, high) = if self.settings.metric == Metric::InnerProduct {
            let (own_length, length) = (CodeParts::of(&self.code).length, CodeParts::of(code).length);
            let error = (own_length * owner.error + self.error * (length + owner.error)) * share + ROUNDING;
            (estimate - error, estimate + error)
        } else {
            let (root, error) = (estimate.sqrt(), (self.error + owner.error) * share);
            let (low, high) = ((root - error).max(0.0).powi(2), (root + error).powi(2));
            if self.settings.metric == Metric::Cosine {
                (low / 2.0 - ROUNDING, high / 2.0 + ROUNDING)
            } else {
                (low, high)
            }
        };
        // An infinite error can give NaN.
        let (low, high) = (low.max(f32::NEG_INFINITY), high.min(f32::INFINITY));
        Candidate { document: owner.document, slot: owner.slot, low, high }
    }

    /// Returns the factor from the worst error to the likely error. Rounding errors are rarely parallel to the line
    /// between two vectors.
    pub(super) fn likely_share(&self) -> f32 {
        (4.0 / (self.settings.dimension as f32).sqrt()).min(1.0)
    }
}
