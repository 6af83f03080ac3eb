//! Random numbers and vectors.
#![allow(dead_code, reason = "each test program uses a part")]

use cairn_vector::{Changes, Coding, Settings, VectorSet};

pub struct Random(u64);

impl Random {
    /// CAIRN_TEST_SEED sets the first seed.
    pub fn all(count: u64) -> impl Iterator<Item = Random> {
        let first = std::env::var("CAIRN_TEST_SEED").map_or(0, |seed| seed.parse().unwrap());
        (0..count)
            .map(move |number| u64::wrapping_add(first, number))
            .inspect(|seed| println!("seed {seed}"))
            .map(Random)
    }

    pub fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let product = u128::from(self.0) * u128::from(self.0 ^ 0xbf58_476d_1ce4_e5b9);
        ((product >> 64) as u64 ^ product as u64) as usize % bound
    }

    pub fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }

    /// Returns numbers from -1 to 1.
    pub fn vector(&mut self, dimension: usize) -> Vec<f32> {
        (0..dimension).map(|_| self.below(20_001) as f32 / 10_000.0 - 1.0).collect()
    }

    /// Returns a vector near one of 20 fixed points.
    pub fn clustered(&mut self, dimension: usize) -> Vec<f32> {
        let center = Random(self.below(20) as u64).vector(dimension);
        center.iter().zip(self.vector(dimension)).map(|(center, offset)| center + offset / 2.0).collect()
    }
}

pub fn new_set(dimension: usize, coding: Coding, m: usize) -> VectorSet {
    VectorSet::new(Settings { dimension, coding, m, projection: None })
}

pub fn add(set: &mut VectorSet, number: usize, values: Vec<f32>, changes: &mut Changes) -> bool {
    let (name, attributes) = (format!("e{number}"), format!(r#"{{"n":{number}}}"#));
    let insertion = set.begin_insertion(name.as_bytes(), set.settings().encode(values), 64);
    set.add(name.as_bytes(), Some(attributes.as_bytes()), insertion, changes)
}
