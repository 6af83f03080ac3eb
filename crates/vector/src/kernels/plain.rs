//! The kernel for any processor.

use super::{Kernel, all_sums, fold};
use crate::number_type::NumberType;

pub(super) static KERNEL: Kernel = Kernel { name: "plain", sums: all_sums!(), code_dot, code_dots, hamming };

macro_rules! sums {
    ($($name:ident: $variant:ident,)*) => {$(
        fn $name<const IS_DISTANCE: bool>(one: &[u8], other: &[u8]) -> f64 {
            let numbers = NumberType::$variant;
            let pairs = one.chunks_exact(numbers.bytes()).zip(other.chunks_exact(numbers.bytes()));
            let pairs = pairs.map(|(x, y)| (numbers.read(x), numbers.read(y)));
            pairs.map(|(x, y)| if IS_DISTANCE { (x - y) * (x - y) } else { x * y }).sum()
        }
    )*};
}

sums! { float32: Float32, float64: Float64, bfloat16: Bfloat16, float16: Float16, int8: Int8, uint8: Uint8, }

fn code_dot(one: &[u8], other: &[u8]) -> i32 {
    one.iter().zip(other).map(|(x, y)| i32::from(x.cast_signed()) * i32::from(y.cast_signed())).sum()
}

/// The other kernels compile this function with their instructions.
#[inline(always)]
pub(super) fn hamming(one: &[u8], other: &[u8]) -> u32 {
    let step = |sum, x: &_, y: &_| sum + (u64::from_le_bytes(*x) ^ u64::from_le_bytes(*y)).count_ones();
    fold((one, other), 0, step, |x, y| x + y)
}

fn code_dots(query: &[u8], rows: &[u8], out: &mut [f32]) {
    super::each_row(query, rows, out, code_dot);
}
