//! The graph without a server, for `benches/vectors.py`.
//!
//! The arguments are a file of 32-bit floats, their dimension, and the number of vectors to add. The other vectors of the
//! file are the queries. Each line of the input is a task. Its answer is one line of numbers.
//!
//! | task | answer |
//! |---|---|
//! | `fill SHIFT` gives document `n` the vector `n + SHIFT` | the bytes of the field |
//! | `search EF` | the ten nearest vectors of each query |
//! | `scan` | the nanoseconds of an exact search, and of a plain read of as many bytes as the codes have |

use std::hint::black_box;
use std::time::Instant;

use cairn_vector::{
    FieldQuery, FieldSettings, FieldVectors, GraphSettings, Metric, NumberType, Probe, Shortlist, WalkLimits,
};

const COUNT: usize = 10;
const SCAN_ROUNDS: usize = 20;

struct Bench<'a> {
    settings: FieldSettings,
    field: FieldVectors,
    vectors: Vec<&'a [u8]>,
    queries: Vec<&'a [u8]>,
    /// The vector of each document.
    owned: Vec<usize>,
}

impl Bench<'_> {
    fn fill(&mut self, shift: usize) -> Vec<usize> {
        for document in 0..self.vectors.len() {
            self.owned[document] = (document + shift) % self.vectors.len();
            self.field.remove(document as u64);
            while self.field.remove_orphan() {}
            self.field.add(document as u64, 0, self.vectors[self.owned[document]]);
            while let Some(mut linking) = self.field.begin_linking() {
                linking.find_neighbors();
                self.field.end_linking(linking);
            }
        }
        vec![self.field.memory_bytes()]
    }

    fn nearest(&self, query: &[u8], ef: Option<usize>) -> impl Iterator<Item = usize> {
        let (probe, view) = (Probe::new(self.settings, query).expect("the size fits"), self.field.view());
        let (query, mut list) =
            (FieldQuery { probe: &probe, filter: None, must_stop: &|| false }, Shortlist::for_nearest(COUNT));
        let limits =
            |ef| WalkLimits { count: COUNT, ef, match_count: self.vectors.len(), exact_cost: self.vectors.len() / 2 };
        if !ef.is_some_and(|ef| view.walk(query, limits(ef), &mut list) == Ok(true)) {
            view.scan(query, &mut list).expect("nothing stops it");
        }
        let mut best: Vec<(f64, usize)> = Vec::new();
        for candidate in list.finish().0 {
            if best.get(COUNT - 1).is_some_and(|(last, _)| f64::from(candidate.low) > *last) {
                break;
            }
            let number = self.owned[candidate.document as usize];
            let distance = probe.distance(self.vectors[number]).expect("the size fits");
            best.insert(best.partition_point(|(other, _)| *other <= distance), (distance, number));
        }
        best.into_iter().take(COUNT).map(|(_, number)| number)
    }

    fn scan(&self) -> Vec<usize> {
        let plain = vec![1_u64; self.vectors.len() * self.settings.dimension / 8];
        let nanos = |work: &dyn Fn(&[u8])| {
            let started = Instant::now();
            self.queries[..SCAN_ROUNDS].iter().for_each(|query| work(query));
            started.elapsed().as_nanos() as usize / SCAN_ROUNDS
        };
        let read = |_: &[u8]| _ = black_box(black_box(&plain).iter().fold(0, |all, word| all ^ word));
        vec![nanos(&|query| _ = black_box(self.nearest(query, None).count())), nanos(&read)]
    }
}

fn main() {
    let arguments: Vec<String> = std::env::args().collect();
    let number = |text: &str| text.parse::<usize>().expect("it is a number");
    let (bytes, graph) =
        (std::fs::read(&arguments[1]).expect("the file exists"), Some(GraphSettings { m: 16, ef: 200 }));
    let settings =
        FieldSettings { numbers: NumberType::Float32, dimension: number(&arguments[2]), metric: Metric::Cosine, graph };
    let mut vectors: Vec<&[u8]> = bytes.chunks(settings.vector_bytes()).collect();
    let queries = vectors.split_off(number(&arguments[3]));
    let mut bench =
        Bench { settings, field: FieldVectors::new(settings), owned: vec![0; vectors.len()], vectors, queries };
    for line in std::io::stdin().lines().map_while(Result::ok) {
        let numbers = match line.split_once(' ') {
            Some(("fill", shift)) => bench.fill(number(shift)),
            Some(("search", ef)) => {
                bench.queries.iter().flat_map(|query| bench.nearest(query, Some(number(ef)))).collect()
            }
            _ => bench.scan(),
        };
        println!("{}", numbers.iter().map(usize::to_string).collect::<Vec<_>>().join(" "));
    }
}
