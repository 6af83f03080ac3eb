//! Compares each kernel that this processor has with plain arithmetic, at every length.

mod support;

use cairn_vector::{Kernel, NumberType};
use support::Random;

fn lengths() -> impl Iterator<Item = usize> {
    (0..=600).chain([1536, 4099, 65_536])
}

#[test]
fn sums_of_all_number_types() {
    let random = &mut Random::all(1).next().unwrap();
    for (numbers, length) in NumberType::ALL.into_iter().flat_map(|numbers| lengths().map(move |it| (numbers, it))) {
        // The first byte makes the vectors unaligned.
        let [one, other] = [(); 2].map(|()| {
            let mut bytes = vec![0];
            random.vector(length).iter().for_each(|value| numbers.write(f64::from(*value) * 300.0, &mut bytes));
            bytes
        });
        let (one, other) = (&one[1..], &other[1..]);
        let pairs = one.chunks(numbers.bytes()).zip(other.chunks(numbers.bytes()));
        let pairs: Vec<(f64, f64)> = pairs.map(|(x, y)| (numbers.read(x), numbers.read(y))).collect();
        let sum = |term: fn(f64, f64) -> f64| pairs.iter().map(|(x, y)| term(*x, *y)).sum::<f64>();
        // Each addition rounds, and a kernel has at least 8 sums.
        let epsilon = if numbers == NumberType::Float64 { 16.0 * f64::EPSILON } else { f32::EPSILON.into() };
        let tolerance = sum(|x, y| x * x + y * y) * epsilon * (4 + length / 8) as f64;
        for kernel in Kernel::supported() {
            let dot = kernel.dot(numbers, one, other) - sum(|x, y| x * y);
            let distance = kernel.square_distance(numbers, one, other) - sum(|x, y| (x - y) * (x - y));
            assert!(dot.abs() <= tolerance && distance.abs() <= tolerance, "{} {numbers:?} {length}", kernel.name());
        }
    }
}

#[test]
fn sums_of_codes_are_exact() {
    let random = &mut Random::all(1).next().unwrap();
    for (length, choices) in lengths().flat_map(|length| [(length, 255), (length, 2), (length, 1)]) {
        // With few choices, all bytes have the largest size.
        let mut byte = || (random.below(choices) * if choices == 2 { 254 } else { 1 }) as i32 - 127;
        let pairs: Vec<(i32, i32)> = (0..length).map(|_| (byte(), byte())).collect();
        let (one, other): (Vec<u8>, Vec<u8>) = pairs.iter().map(|(x, y)| (*x as u8, *y as u8)).unzip();
        let bits = one.iter().zip(&other).map(|(x, y)| (x ^ y).count_ones()).sum();
        for kernel in Kernel::supported() {
            let found = (kernel.code_dot(&one, &other), kernel.hamming(&one, &other));
            let mut dots = [f32::NAN; 2];
            kernel.code_dots(&one, &[&[1, 2][..], &other, &[3, 4], &one].concat(), &mut dots);
            assert_eq!(dots, [found.0 as f32, kernel.code_dot(&one, &one) as f32]);
            assert_eq!(found, (pairs.iter().map(|(x, y)| x * y).sum(), bits), "{} {length}", kernel.name());
        }
    }
    println!("kernels: {:?}", Kernel::supported().map(Kernel::name).collect::<Vec<_>>());
}
