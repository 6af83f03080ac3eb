//! Random numbers and short ways to use an index.

use std::sync::Arc;

use cairn_search::{Definition, Dialect, Index, Order, Query, QueryError, QueryOptions, Row, Scorer, SearchOptions};

pub const BY_SCORE: SearchOptions<'static> =
    SearchOptions { order: Order::Score, count: 10, scorer: Some(Scorer::Bm25), filter: None, must_stop: &|| false };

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
}

pub fn arguments(line: &str) -> Vec<Vec<u8>> {
    line.split_whitespace().map(|word| word.as_bytes().to_vec()).collect()
}

pub fn new_index(definition: &str, partition_count: usize) -> Index {
    Index::new(Arc::new(Definition::parse(arguments(definition)).unwrap()), partition_count, 7)
}

pub fn row(index: &Index, fields: &[(&str, &str)]) -> Row {
    let mut row = Row::default();
    let get = |name: &[u8]| fields.iter().find(|(known, _)| known.as_bytes() == name).map(|(_, value)| value);
    row.read_hash(index.definition(), get).unwrap();
    row
}

pub fn parse(index: &Index, text: &str) -> Result<Query, QueryError> {
    Query::parse(
        text.as_bytes(),
        index.definition(),
        &QueryOptions { dialect: Dialect::Second, ..QueryOptions::default() },
    )
}
