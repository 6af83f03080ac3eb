//! The types of the numbers in a vector. All numbers are little-endian.

use half::{bf16, f16};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NumberType {
    Float32,
    Float64,
    Bfloat16,
    Float16,
    Int8,
    Uint8,
}

impl NumberType {
    pub const ALL: [NumberType; 6] = [
        NumberType::Float32,
        NumberType::Float64,
        NumberType::Bfloat16,
        NumberType::Float16,
        NumberType::Int8,
        NumberType::Uint8,
    ];

    /// Returns the size of one number.
    pub fn bytes(self) -> usize {
        match self {
            NumberType::Float64 => 8,
            NumberType::Float32 => 4,
            NumberType::Bfloat16 | NumberType::Float16 => 2,
            NumberType::Int8 | NumberType::Uint8 => 1,
        }
    }

    /// Returns the number that `bytes` begins with.
    #[inline(always)]
    pub fn read(self, bytes: &[u8]) -> f64 {
        fn first<const N: usize>(bytes: &[u8]) -> [u8; N] {
            *bytes.first_chunk().expect("the number is complete")
        }
        match self {
            NumberType::Float32 => f32::from_le_bytes(first(bytes)).into(),
            NumberType::Float64 => f64::from_le_bytes(first(bytes)),
            NumberType::Bfloat16 => bf16::from_le_bytes(first(bytes)).to_f64(),
            NumberType::Float16 => f16::from_le_bytes(first(bytes)).to_f64(),
            NumberType::Int8 => bytes[0].cast_signed().into(),
            NumberType::Uint8 => bytes[0].into(),
        }
    }

    /// Appends the nearest number of this type. An integer type cuts off the fraction.
    #[inline]
    pub fn write(self, number: f64, out: &mut Vec<u8>) {
        match self {
            NumberType::Float32 => out.extend((number as f32).to_le_bytes()),
            NumberType::Float64 => out.extend(number.to_le_bytes()),
            NumberType::Bfloat16 => out.extend(bf16::from_f64(number).to_le_bytes()),
            NumberType::Float16 => out.extend(f16::from_f64(number).to_le_bytes()),
            NumberType::Int8 => out.push((number as i8).cast_unsigned()),
            NumberType::Uint8 => out.push(number as u8),
        }
    }

    /// Converts all numbers of a vector.
    pub fn to_floats(self, vector: &[u8]) -> Vec<f32> {
        match self {
            NumberType::Float32 => vector.as_chunks().0.iter().map(|bytes| f32::from_le_bytes(*bytes)).collect(),
            _ => vector.chunks_exact(self.bytes()).map(|bytes| self.read(bytes) as f32).collect(),
        }
    }
}
