//! The kernel for NEON, the vector instructions of 64-bit ARM.

use std::arch::aarch64::*;

use super::{Kernel, all_sums, code_sums, float_sums, fold, plain};

static KERNEL: Kernel = Kernel { name: "neon", sums: all_sums!(), code_dot, code_dots, hamming };

pub(super) fn supported() -> impl Iterator<Item = &'static Kernel> {
    std::arch::is_aarch64_feature_detected!("neon").then_some(&KERNEL).into_iter()
}

float_sums! {
    "neon", vdupq_n_f32(0.0), vaddq_f32, vsubq_f32, |x, y, sum| vfmaq_f32(sum, x, y), vaddvq_f32;
    float32: |block| vreinterpretq_f32_s8(load_128(block)),
    bfloat16: |block: &_| vreinterpretq_f32_u32(vshll_n_u16::<16>(vcreate_u16(u64::from_le_bytes(*block)))),
    float16: |block: &_| vcvt_f32_f16(vcreate_f16(u64::from_le_bytes(*block))),
    int8: |block| vcvtq_f32_s32(vmovl_s16(vget_low_s16(vmovl_s8(vcreate_s8(load_32(block)))))),
    uint8: |block| vcvtq_f32_u32(vmovl_u16(vget_low_u16(vmovl_u8(vcreate_u8(load_32(block)))))),
}

float_sums! {
    "neon", vdupq_n_f64(0.0), vaddq_f64, vsubq_f64, |x, y, sum| vfmaq_f64(sum, x, y), vaddvq_f64;
    float64: |block| vreinterpretq_f64_s8(load_128(block)),
}

#[inline(always)]
fn load_32(bytes: &[u8; 4]) -> u64 {
    u32::from_le_bytes(*bytes).into()
}

#[inline(always)]
fn load_128(bytes: &[u8; 16]) -> int8x16_t {
    // SAFETY: the sizes are equal, and a register can have any bits.
    unsafe { std::mem::transmute(*bytes) }
}

code_sums!("neon", code_dot, code_dots, |one: &[u8], other: &[u8]| {
    // Without the byte -128, the sum of two products fits into 16 bits.
    let step = |sum, x: &_, y: &_| {
        let (x, y) = (load_128(x), load_128(y));
        vpadalq_s16(sum, vmlal_high_s8(vmull_s8(vget_low_s8(x), vget_low_s8(y)), x, y))
    };
    vaddvq_s32(fold((one, other), vdupq_n_s32(0), step, |x, y| vaddq_s32(x, y)))
});

#[target_feature(enable = "neon")]
fn hamming(one: &[u8], other: &[u8]) -> u32 {
    plain::hamming(one, other)
}
