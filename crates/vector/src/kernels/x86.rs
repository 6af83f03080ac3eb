//! The kernels for AVX2 and AVX-512.

use std::arch::x86_64::*;
use std::mem::transmute;

use super::{Kernel, plain};

pub(super) fn supported() -> impl Iterator<Item = &'static Kernel> {
    let has_avx2 = is_x86_feature_detected!("avx2")
        && is_x86_feature_detected!("fma")
        && is_x86_feature_detected!("f16c")
        && is_x86_feature_detected!("popcnt");
    let has_avx512 = has_avx2 && is_x86_feature_detected!("avx512f") && is_x86_feature_detected!("avx512bw");
    let has_vnni = has_avx512 && is_x86_feature_detected!("avx512vnni");
    let kernels = [(has_vnni, &avx512::VNNI_KERNEL), (has_avx512, &avx512::KERNEL), (has_avx2, &avx2::KERNEL)];
    kernels.into_iter().filter_map(|(is_supported, kernel)| is_supported.then_some(kernel))
}

#[target_feature(enable = "popcnt")]
fn hamming(one: &[u8], other: &[u8]) -> u32 {
    plain::hamming(one, other)
}

#[inline(always)]
fn load_64(bytes: &[u8; 8]) -> __m128i {
    load_128(&u128::from(u64::from_le_bytes(*bytes)).to_le_bytes())
}

#[inline(always)]
fn load_128(bytes: &[u8; 16]) -> __m128i {
    // SAFETY: the sizes are equal, and a register can have any bits.
    unsafe { transmute(*bytes) }
}

#[inline]
#[target_feature(enable = "avx")]
fn load_256(bytes: &[u8; 32]) -> __m256i {
    // SAFETY: the sizes are equal, and a register can have any bits.
    unsafe { transmute(*bytes) }
}

#[inline]
#[target_feature(enable = "avx512f")]
fn load_512(bytes: &[u8; 64]) -> __m512i {
    // SAFETY: the sizes are equal, and a register can have any bits.
    unsafe { transmute(*bytes) }
}

mod avx2 {
    use super::*;
    use crate::kernels::{all_sums, code_sums, float_sums, fold};

    pub(super) static KERNEL: Kernel = Kernel { name: "avx2", sums: all_sums!(), code_dot, code_dots, hamming };

    float_sums! {
        "avx2,fma,f16c", _mm256_setzero_ps(), _mm256_add_ps, _mm256_sub_ps, _mm256_fmadd_ps, total_32;
        float32: |block| _mm256_castsi256_ps(load_256(block)),
        bfloat16: |block| _mm256_castsi256_ps(_mm256_slli_epi32::<16>(_mm256_cvtepu16_epi32(load_128(block)))),
        float16: |block| _mm256_cvtph_ps(load_128(block)),
        int8: |block| _mm256_cvtepi32_ps(_mm256_cvtepi8_epi32(load_64(block))),
        uint8: |block| _mm256_cvtepi32_ps(_mm256_cvtepu8_epi32(load_64(block))),
    }

    float_sums! {
        "avx2,fma", _mm256_setzero_pd(), _mm256_add_pd, _mm256_sub_pd, _mm256_fmadd_pd, total_64;
        float64: |block| _mm256_castsi256_pd(load_256(block)),
    }

    #[inline]
    #[target_feature(enable = "avx2")]
    fn total_32(sums: __m256) -> f32 {
        let sums = _mm_add_ps(_mm256_castps256_ps128(sums), _mm256_extractf128_ps::<1>(sums));
        let sums = _mm_add_ps(sums, _mm_movehl_ps(sums, sums));
        _mm_cvtss_f32(_mm_add_ss(sums, _mm_movehdup_ps(sums)))
    }

    #[inline]
    #[target_feature(enable = "avx2")]
    fn total_64(sums: __m256d) -> f64 {
        let sums = _mm_add_pd(_mm256_castpd256_pd128(sums), _mm256_extractf128_pd::<1>(sums));
        _mm_cvtsd_f64(_mm_add_sd(sums, _mm_unpackhi_pd(sums, sums)))
    }

    code_sums!("avx2", code_dot, code_dots, |one: &[u8], other: &[u8]| {
        // The instruction multiplies unsigned bytes by signed bytes. So the second factor gets both signs.
        let step = |sum, x: &_, y: &_| {
            let (x, y) = (load_256(x), load_256(y));
            let pairs = _mm256_maddubs_epi16(_mm256_abs_epi8(x), _mm256_sign_epi8(y, x));
            _mm256_add_epi32(sum, _mm256_madd_epi16(pairs, _mm256_set1_epi16(1)))
        };
        let sums = fold((one, other), _mm256_setzero_si256(), step, |x, y| _mm256_add_epi32(x, y));
        let sums = _mm_add_epi32(_mm256_castsi256_si128(sums), _mm256_extracti128_si256::<1>(sums));
        let sums = _mm_add_epi32(sums, _mm_unpackhi_epi64(sums, sums));
        _mm_cvtsi128_si32(_mm_add_epi32(sums, _mm_shuffle_epi32::<1>(sums)))
    });
}

mod avx512 {
    use super::*;
    use crate::kernels::{all_sums, code_sums, float_sums, fold};

    pub(super) static KERNEL: Kernel = Kernel { name: "avx512", sums: all_sums!(), code_dot, code_dots, hamming };
    pub(super) static VNNI_KERNEL: Kernel =
        Kernel { name: "avx512-vnni", code_dot: vnni_code_dot, code_dots: vnni_code_dots, ..KERNEL };

    float_sums! {
        "avx512f", _mm512_setzero_ps(), _mm512_add_ps, _mm512_sub_ps, _mm512_fmadd_ps, _mm512_reduce_add_ps;
        float32: |block| _mm512_castsi512_ps(load_512(block)),
        bfloat16: |block| _mm512_castsi512_ps(_mm512_slli_epi32::<16>(_mm512_cvtepu16_epi32(load_256(block)))),
        float16: |block| _mm512_cvtph_ps(load_256(block)),
        int8: |block| _mm512_cvtepi32_ps(_mm512_cvtepi8_epi32(load_128(block))),
        uint8: |block| _mm512_cvtepi32_ps(_mm512_cvtepu8_epi32(load_128(block))),
    }

    float_sums! {
        "avx512f", _mm512_setzero_pd(), _mm512_add_pd, _mm512_sub_pd, _mm512_fmadd_pd, _mm512_reduce_add_pd;
        float64: |block| _mm512_castsi512_pd(load_512(block)),
    }

    /// Returns unsigned bytes and signed bytes that have the same products as the two blocks.
    #[inline]
    #[target_feature(enable = "avx512bw")]
    fn factors(x: &[u8; 64], y: &[u8; 64]) -> (__m512i, __m512i) {
        let (x, y) = (load_512(x), load_512(y));
        (_mm512_abs_epi8(x), _mm512_mask_sub_epi8(y, _mm512_movepi8_mask(x), _mm512_setzero_si512(), y))
    }

    code_sums!("avx512bw", code_dot, code_dots, |one: &[u8], other: &[u8]| {
        let step = |sum, x: &_, y: &_| {
            let (x, y) = factors(x, y);
            _mm512_add_epi32(sum, _mm512_madd_epi16(_mm512_maddubs_epi16(x, y), _mm512_set1_epi16(1)))
        };
        _mm512_reduce_add_epi32(fold((one, other), _mm512_setzero_si512(), step, |x, y| _mm512_add_epi32(x, y)))
    });

    code_sums!("avx512bw,avx512vnni", vnni_code_dot, vnni_code_dots, |one: &[u8], other: &[u8]| {
        let step = |sum, x: &_, y: &_| {
            let (x, y) = factors(x, y);
            _mm512_dpbusd_epi32(sum, x, y)
        };
        _mm512_reduce_add_epi32(fold((one, other), _mm512_setzero_si512(), step, |x, y| _mm512_add_epi32(x, y)))
    });
}
