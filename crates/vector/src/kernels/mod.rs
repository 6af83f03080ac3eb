//! Sums over two vectors. A *kernel* has these functions for one kind of processor, and is chosen at run time.
//!
//! A [`Kernel`] is reachable only through [`Kernel::supported`]. So its instructions exist on this processor.

#![allow(unsafe_code)]

#[cfg(target_arch = "aarch64")]
mod neon;
mod plain;
#[cfg(target_arch = "x86_64")]
mod x86;

use std::sync::LazyLock;

use crate::number_type::NumberType;

/// A function of two vectors of the same length.
///
/// # Safety
/// The processor must have the features of its kernel.
type Sum<R> = unsafe fn(&[u8], &[u8]) -> R;

/// A function of a vector and of rows, with one result for each row.
///
/// # Safety
/// The processor must have the features of its kernel.
type RowSums = unsafe fn(&[u8], &[u8], &mut [f32]);

pub struct Kernel {
    name: &'static str,
    /// For each of [`NumberType::ALL`], the dot product and the square of the distance.
    sums: [[Sum<f64>; 2]; NumberType::ALL.len()],
    code_dot: Sum<i32>,
    code_dots: RowSums,
    hamming: Sum<u32>,
}

impl Kernel {
    /// Returns the kernels that this processor can run, with the fastest one first.
    pub fn supported() -> impl Iterator<Item = &'static Kernel> {
        #[cfg(target_arch = "x86_64")]
        let special = x86::supported();
        #[cfg(target_arch = "aarch64")]
        let special = neon::supported();
        #[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
        let special = std::iter::empty();
        special.chain([&plain::KERNEL])
    }

    pub fn fastest() -> &'static Kernel {
        static FASTEST: LazyLock<&Kernel> = LazyLock::new(|| Kernel::supported().next().expect("plain code runs"));
        &FASTEST
    }

    pub fn name(&self) -> &'static str {
        self.name
    }

    #[inline]
    pub fn dot(&self, number_type: NumberType, one: &[u8], other: &[u8]) -> f64 {
        call(self.sums[number_type as usize][0], one, other)
    }

    /// Returns the square of the Euclidean distance.
    #[inline]
    pub fn square_distance(&self, number_type: NumberType, one: &[u8], other: &[u8]) -> f64 {
        call(self.sums[number_type as usize][1], one, other)
    }

    /// Returns the dot product of up to 131,072 signed bytes. No byte may be -128.
    #[inline]
    pub fn code_dot(&self, one: &[u8], other: &[u8]) -> i32 {
        call(self.code_dot, one, other)
    }

    /// Divides `rows` into one row for each place of `out`. Stores the [`Kernel::code_dot`] of the query and the end of
    /// each row.
    pub fn code_dots(&self, query: &[u8], rows: &[u8], out: &mut [f32]) {
        // SAFETY: as in `call`.
        unsafe { (self.code_dots)(query, rows, out) }
    }

    /// Returns the number of different bits.
    #[inline]
    pub fn hamming(&self, one: &[u8], other: &[u8]) -> u32 {
        call(self.hamming, one, other)
    }
}

#[inline(always)]
fn call<R>(sum: Sum<R>, one: &[u8], other: &[u8]) -> R {
    assert_eq!(one.len(), other.len(), "the vectors have the same length");
    // SAFETY: the function needs only its instructions, and `Kernel::supported` has checked them.
    unsafe { sum(one, other) }
}

/// Limit for one [`prefetch`], so that several of them fit into the queue of the processor.
const PREFETCH_BYTES_MAX: usize = 512;

/// Asks the processor to load the bytes that [`prefetch`] leaves out. Call it shortly before their use.
#[inline(always)]
pub(crate) fn prefetch_rest(bytes: &[u8]) {
    // The processor loads later bytes automatically.
    bytes.chunks(PREFETCH_BYTES_MAX).skip(1).take(3).for_each(prefetch);
}

/// Asks the processor to load the start of this memory into its cache.
#[inline(always)]
pub(crate) fn prefetch<E>(memory: &[E]) {
    const LINE_BYTES: usize = 64;
    let (start, bytes) = (memory.as_ptr().cast::<i8>(), size_of_val(memory).min(PREFETCH_BYTES_MAX));
    let (mut line, end) = (start.wrapping_sub(start.addr() % LINE_BYTES), start.wrapping_add(bytes));
    while line < end {
        #[cfg(target_arch = "x86_64")]
        // SAFETY: each x86-64 processor has this instruction, and it accepts any address.
        unsafe {
            std::arch::x86_64::_mm_prefetch::<{ std::arch::x86_64::_MM_HINT_T0 }>(line);
        }
        #[cfg(target_arch = "aarch64")]
        // SAFETY: the instruction accepts any address, and changes nothing.
        unsafe {
            std::arch::asm!("prfm pldl1keep, [{}]", in(reg) line, options(nostack, readonly, preserves_flags));
        }
        line = line.wrapping_add(LINE_BYTES);
    }
}

/// The body of [`Kernel::code_dots`].
#[inline(always)]
fn each_row(query: &[u8], rows: &[u8], out: &mut [f32], code_dot: impl Fn(&[u8], &[u8]) -> i32) {
    /// Without a request this far ahead, the processor waits at the start of each memory page.
    const AHEAD_BYTES: usize = 2 << 10;
    let Some(row_bytes) = rows.len().checked_div(out.len()) else { return };
    for (number, (row, out)) in rows.chunks_exact(row_bytes).zip(out).enumerate() {
        rows.get(number * row_bytes + AHEAD_BYTES..)
            .and_then(|later| later.get(..row_bytes))
            .inspect(|it| prefetch(it));
        *out = code_dot(query, &row[row_bytes - query.len()..]) as f32;
    }
}

/// Defines the functions for [`Kernel::code_dot`] and [`Kernel::code_dots`]. Each gets its own copy of the closure,
/// because the compiler would not inline a shared one.
#[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
macro_rules! code_sums {
    ($features:literal, $single:ident, $many:ident, $code_dot:expr) => {
        #[target_feature(enable = $features)]
        fn $single(one: &[u8], other: &[u8]) -> i32 {
            ($code_dot)(one, other)
        }

        #[target_feature(enable = $features)]
        fn $many(query: &[u8], rows: &[u8], out: &mut [f32]) {
            $crate::kernels::each_row(query, rows, out, $code_dot);
        }
    };
}
#[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
use code_sums;

/// Adds up blocks of `BYTES` bytes with `step`. Keeps four sums, so that the processor can work on several at once.
/// Zero bytes fill the last block.
#[inline(always)]
fn fold<const BYTES: usize, V: Copy>(
    (one, other): (&[u8], &[u8]),
    zero: V,
    step: impl Fn(V, &[u8; BYTES], &[u8; BYTES]) -> V,
    add: impl Fn(V, V) -> V,
) -> V {
    let ((one_blocks, rest), (other_blocks, _)) = (one.as_chunks::<BYTES>(), other.as_chunks::<BYTES>());
    let ((one_groups, one_blocks), (other_groups, other_blocks)) =
        (one_blocks.as_chunks::<4>(), other_blocks.as_chunks::<4>());
    let [mut a, mut b, mut c, mut d] = [zero; 4];
    for (x, y) in one_groups.iter().zip(other_groups) {
        (a, b, c, d) = (step(a, &x[0], &y[0]), step(b, &x[1], &y[1]), step(c, &x[2], &y[2]), step(d, &x[3], &y[3]));
    }
    for (x, y) in one_blocks.iter().zip(other_blocks) {
        a = step(a, x, y);
    }
    if !rest.is_empty() {
        b = step(b, &last_block(one, rest.len()), &last_block(other, rest.len()));
    }
    add(add(a, b), add(c, d))
}

/// Returns a block with the last `count` bytes of the vector at its end, and with zeros before them.
#[inline(always)]
fn last_block<const BYTES: usize>(vector: &[u8], count: usize) -> [u8; BYTES] {
    const MASKS: [[u8; 64]; 2] = [[0; 64], [0xff; 64]];
    let mut block = [0; BYTES];
    match vector.last_chunk::<BYTES>() {
        Some(last) => {
            let mask = &MASKS.as_flattened()[64 - BYTES + count..][..BYTES];
            (0..BYTES).for_each(|at| block[at] = last[at] & mask[at]);
        }
        None => block[BYTES - count..].copy_from_slice(vector),
    }
    block
}

/// Defines `$name::<false>` as the dot product, and `$name::<true>` as the square of the distance. `$load` converts a
/// block to a register of floats. The other arguments are the operations on such registers.
#[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
macro_rules! float_sums {
    ($features:literal, $zero:expr, $add:expr, $subtract:expr, $multiply_add:expr, $total:expr;
     $($name:ident: $load:expr,)*) => {$(
        #[target_feature(enable = $features)]
        fn $name<const IS_DISTANCE: bool>(one: &[u8], other: &[u8]) -> f64 {
            let step = |sum, x: &_, y: &_| {
                let (x, y) = ($load(x), $load(y));
                if IS_DISTANCE { $multiply_add($subtract(x, y), $subtract(x, y), sum) } else { $multiply_add(x, y, sum) }
            };
            $total($crate::kernels::fold((one, other), $zero, step, |x, y| $add(x, y))).into()
        }
    )*};
}
#[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
use float_sums;

/// The value of [`Kernel::sums`], from the functions of the current module.
macro_rules! all_sums {
    () => {
        [
            [float32::<false>, float32::<true>],
            [float64::<false>, float64::<true>],
            [bfloat16::<false>, bfloat16::<true>],
            [float16::<false>, float16::<true>],
            [int8::<false>, int8::<true>],
            [uint8::<false>, uint8::<true>],
        ]
    };
}
use all_sums;
