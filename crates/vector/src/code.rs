//! A *code* is the form of a vector in a table or a graph.
//!
//! ```text
//! code    its range and its length, as floats of 32 bits; its body
//! range   with `Coding::Bytes`, the number that the byte 127 stands for. Otherwise 0
//! length  with `Metric::Cosine`, the length of the vector before it was scaled to 1. Otherwise that of the body
//! ```
//! Encoding uses no kernel, so each processor makes the same code. For `Metric::Cosine`, it rounds exactly like Redis.

use crate::kernels::Kernel;
use crate::number_type::NumberType;

const HEAD_BYTES: usize = 8;
const BYTE_MAX: f32 = 127.0;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Metric {
    /// The square of the Euclidean distance.
    Euclidean,
    /// 1 minus the dot product.
    InnerProduct,
    /// 1 minus the cosine of the angle, from 0 to 2.
    Cosine,
}

impl Metric {
    pub const ALL: [Metric; 3] = [Metric::Euclidean, Metric::InnerProduct, Metric::Cosine];
}

/// The form of each number in the body of a code. The values are stored in files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Coding {
    Floats = 0,
    /// A signed byte, from -127 to 127.
    Bytes = 1,
    /// One bit, which is set for a positive number. The body is a multiple of 8 bytes. Only for [`Metric::Cosine`].
    Bits = 2,
}

impl Coding {
    pub fn from_number(number: u8) -> Option<Coding> {
        [Coding::Floats, Coding::Bytes, Coding::Bits].get(usize::from(number)).copied()
    }
}

/// The parts of a code.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct CodeParts<'c> {
    pub range: f32,
    pub length: f32,
    pub body: &'c [u8],
}

impl<'c> CodeParts<'c> {
    #[inline(always)]
    pub fn of(code: &'c [u8]) -> CodeParts<'c> {
        let (&[a, b, c, d, e, f, g, h], body) = code.split_first_chunk().expect("a code has a head");
        CodeParts { range: f32::from_le_bytes([a, b, c, d]), length: f32::from_le_bytes([e, f, g, h]), body }
    }

    pub fn join(self) -> Vec<u8> {
        [&self.range.to_le_bytes(), &self.length.to_le_bytes(), self.body].concat()
    }
}

/// Makes and compares the codes of one table.
#[derive(Clone, Copy)]
pub(crate) struct Codec {
    pub dimension: usize,
    pub coding: Coding,
    pub metric: Metric,
    kernel: &'static Kernel,
}

impl Codec {
    pub fn new(dimension: usize, coding: Coding, metric: Metric) -> Codec {
        assert!(coding != Coding::Bits || metric == Metric::Cosine, "bits keep only the direction");
        Codec { dimension, coding, metric, kernel: Kernel::fastest() }
    }

    pub fn code_bytes(&self) -> usize {
        HEAD_BYTES
            + match self.coding {
                Coding::Floats => 4 * self.dimension,
                Coding::Bytes => self.dimension,
                Coding::Bits => 8 * self.dimension.div_ceil(64),
            }
    }

    pub fn is_valid(&self, code: &[u8]) -> bool {
        code.len() == self.code_bytes()
            && (self.coding != Coding::Bytes || !CodeParts::of(code).body.contains(&i8::MIN.cast_unsigned()))
    }

    /// With [`Metric::Cosine`], scales `values` to the length 1.
    pub fn encode(&self, values: &mut [f32]) -> Vec<u8> {
        assert_eq!(values.len(), self.dimension);
        let mut length = if self.metric == Metric::Cosine { normalize(values) } else { 0.0 };
        let (mut code, mut range) = (vec![0; self.code_bytes()], 0.0);
        let (head, body) = code.split_at_mut(HEAD_BYTES);
        match self.coding {
            Coding::Floats => {
                body.as_chunks_mut().0.iter_mut().zip(&*values).for_each(|(bytes, x)| *bytes = x.to_le_bytes());
            }
            Coding::Bytes => range = quantize(values, body),
            Coding::Bits => (0..values.len()).for_each(|at| body[at / 8] |= u8::from(values[at] > 0.0) << (at % 8)),
        }
        if self.metric != Metric::Cosine {
            length = match self.coding {
                Coding::Bytes => (self.kernel.code_dot(body, body) as f32).sqrt() * (range / BYTE_MAX),
                _ => length_of(values),
            };
        }
        head.copy_from_slice([range, length].map(f32::to_le_bytes).as_flattened());
        code
    }

    /// Returns the numbers that the body stands for.
    pub fn decode(&self, code: &[u8]) -> Vec<f32> {
        let CodeParts { range, body, .. } = CodeParts::of(code);
        match self.coding {
            Coding::Floats => NumberType::Float32.to_floats(body),
            Coding::Bytes => body.iter().map(|byte| f32::from(byte.cast_signed()) * range / BYTE_MAX).collect(),
            Coding::Bits => {
                (0..self.dimension).map(|at| if body[at / 8] >> (at % 8) & 1 == 1 { 1.0 } else { -1.0 }).collect()
            }
        }
    }

    /// Returns the distance between two codes. It is never NaN: the largest distance takes its place.
    #[inline(always)]
    pub fn distance(&self, one: &[u8], other: &[u8]) -> f32 {
        let (one, other) = (CodeParts::of(one), CodeParts::of(other));
        let dot = match self.coding {
            Coding::Bytes => scaled(self.kernel.code_dot(one.body, other.body) as f32, one, other),
            Coding::Floats if self.metric == Metric::Euclidean => {
                return at_most(
                    self.kernel.square_distance(NumberType::Float32, one.body, other.body) as f32,
                    f32::MAX,
                );
            }
            Coding::Floats => self.kernel.dot(NumberType::Float32, one.body, other.body) as f32,
            Coding::Bits => return self.kernel.hamming(one.body, other.body) as f32 * 2.0 / self.dimension as f32,
        };
        self.distance_for(dot, one, other)
    }

    /// Sets `out` to the [`Codec::distance`] of each of the codes, which follow each other.
    pub fn distances(&self, query: &[u8], codes: &[u8], out: &mut Vec<f32>) {
        let each = codes.chunks_exact(query.len());
        out.resize(each.len(), 0.0);
        if self.coding == Coding::Bytes {
            let query = CodeParts::of(query);
            self.kernel.code_dots(query.body, codes, out);
            for (out, code) in out.iter_mut().zip(each.map(CodeParts::of)) {
                *out = self.distance_for(scaled(*out, query, code), query, code);
            }
        } else {
            out.iter_mut().zip(each).for_each(|(out, code)| *out = self.distance(query, code));
        }
    }

    #[inline(always)]
    fn distance_for(&self, dot: f32, one: CodeParts<'_>, other: CodeParts<'_>) -> f32 {
        match self.metric {
            Metric::Cosine => at_most(1.0 - dot, 2.0).max(0.0),
            Metric::InnerProduct => at_most(1.0 - dot, f32::MAX),
            Metric::Euclidean => {
                at_most(one.length * one.length + other.length * other.length - 2.0 * dot, f32::MAX).max(0.0)
            }
        }
    }
}

/// Turns the dot product of two bodies with bytes into that of their numbers.
#[inline(always)]
fn scaled(dot: f32, one: CodeParts<'_>, other: CodeParts<'_>) -> f32 {
    dot * ((one.range / BYTE_MAX) * (other.range / BYTE_MAX))
}

/// Returns `limit` for NaN.
#[inline(always)]
fn at_most(number: f32, limit: f32) -> f32 {
    if number < limit { number } else { limit }
}

pub(crate) fn length_of(values: &[f32]) -> f32 {
    let (groups, rest) = values.as_chunks();
    let sum = groups.iter().fold(0.0, |sum, [a, b, c, d]| sum + (a * a + b * b + c * c + d * d));
    rest.iter().fold(sum, |sum: f32, x| sum + x * x).sqrt()
}

/// Scales the vector to the length 1, and returns its old length. Returns 1 for the zero vector.
fn normalize(values: &mut [f32]) -> f32 {
    let length = Some(length_of(values)).filter(|length| *length != 0.0).unwrap_or(1.0);
    values.iter_mut().for_each(|value| *value /= length);
    length
}

/// Writes a byte for each value, and returns the range.
fn quantize(values: &[f32], body: &mut [u8]) -> f32 {
    // Positive floats have the order of their bits. The processor compares many integers at once.
    let bits = values.iter().map(|value| if value.is_nan() { 0 } else { value.abs().to_bits() });
    let range = f32::from_bits(bits.max().unwrap_or(0));
    let scale = BYTE_MAX / range;
    for (byte, value) in body.iter_mut().zip(values) {
        // This rounds like `f32::round`, which is a call of a library on x86-64.
        let scaled = value * scale;
        *byte = ((scaled + 0.5_f32.next_down().copysign(scaled)).clamp(-BYTE_MAX, BYTE_MAX) as i8).cast_unsigned();
    }
    range
}
