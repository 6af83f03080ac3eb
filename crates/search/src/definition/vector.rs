//! The options of a VECTOR field.

use cairn_vector::{DIMENSION_MAX, EF_MAX, FieldSettings, GraphSettings, M_MAX, Metric, NumberType};

use crate::error::DefinitionError as Error;
use crate::number::{parse_count, parse_number};

const DEFAULT_EPSILON: f64 = 0.01;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Algorithm {
    Flat,
    Hnsw,
    /// SVS-VAMANA. It has the same graph as HNSW, and other names for its options.
    Vamana,
}

#[derive(Clone, Debug, PartialEq)]
pub struct VectorOptions {
    pub algorithm: Algorithm,
    pub numbers: NumberType,
    pub dimension: usize,
    pub metric: Metric,
    /// M. For SVS-VAMANA, this is GRAPH_MAX_DEGREE, which stands for 2 × M.
    pub degree: usize,
    pub ef_construction: usize,
    pub ef_runtime: usize,
    pub epsilon: f64,
}

impl Algorithm {
    pub fn name(self) -> &'static str {
        match self {
            Algorithm::Flat => "FLAT",
            Algorithm::Hnsw => "HNSW",
            Algorithm::Vamana => "SVS-VAMANA",
        }
    }

    /// Returns the names of the options for the degree, and for the breadth of an insertion and of a query.
    pub fn graph_options(self) -> Option<[&'static str; 3]> {
        match self {
            Algorithm::Flat => None,
            Algorithm::Hnsw => Some(["M", "EF_CONSTRUCTION", "EF_RUNTIME"]),
            Algorithm::Vamana => Some(["GRAPH_MAX_DEGREE", "CONSTRUCTION_WINDOW_SIZE", "SEARCH_WINDOW_SIZE"]),
        }
    }

    /// Returns the options that only change the memory in Redis.
    fn ignored_options(self) -> &'static [&'static str] {
        match self {
            Algorithm::Flat => &["INITIAL_CAP", "BLOCK_SIZE"],
            Algorithm::Hnsw => &["INITIAL_CAP"],
            Algorithm::Vamana => &["COMPRESSION", "TRAINING_THRESHOLD", "REDUCE"],
        }
    }
}

/// Returns the place of a word in a list of names.
fn position(names: &[&str], word: &[u8]) -> Option<usize> {
    names.iter().position(|name| word.eq_ignore_ascii_case(name.as_bytes()))
}

/// The names and values of the options that are not parsed yet.
struct Pairs<'a>(Vec<&'a [Vec<u8>; 2]>);

impl Pairs<'_> {
    /// If an option is given several times, the last value counts.
    fn take<T>(&mut self, option: &'static str, parse: impl Fn(&[u8]) -> Option<T>) -> Result<Option<T>, Error> {
        let last = self.0.extract_if(.., |[name, _]| name.eq_ignore_ascii_case(option.as_bytes())).last();
        last.map(|[_, value]| parse(value).ok_or_else(|| Error::InvalidValue(option, value[..].into()))).transpose()
    }

    fn take_count(&mut self, option: &'static str, max: usize) -> Result<Option<usize>, Error> {
        let count = self.take(option, |text| parse_count(text).filter(|count| (1..=max).contains(count)));
        count.map_err(|_| Error::OutOfRange(option, max))
    }

    fn require<T>(&mut self, option: &'static str, parse: impl Fn(&[u8]) -> Option<T>) -> Result<T, Error> {
        self.take(option, parse)?.ok_or(Error::MissingOption(option))
    }
}

impl VectorOptions {
    /// In the order of [`NumberType::ALL`]. RDB files have the same order.
    pub const TYPE_NAMES: [&str; 6] = ["FLOAT32", "FLOAT64", "BFLOAT16", "FLOAT16", "INT8", "UINT8"];
    /// In the order of [`Metric::ALL`]. RDB files have the same order.
    pub const METRIC_NAMES: [&str; 3] = ["L2", "IP", "COSINE"];

    /// `pairs` has the names and values of the options.
    pub(super) fn parse(algorithm: &[u8], pairs: &[Vec<u8>]) -> Result<VectorOptions, Error> {
        let all = [Algorithm::Flat, Algorithm::Hnsw, Algorithm::Vamana];
        let known = position(&all.map(Algorithm::name), algorithm);
        let algorithm = all[known.ok_or_else(|| Error::InvalidValue("the algorithm of VECTOR", algorithm.into()))?];
        let (pairs, []) = pairs.as_chunks() else { return Err(Error::MissingValue("Each option of VECTOR")) };
        let mut pairs = Pairs(pairs.iter().collect());
        let mut options = VectorOptions {
            algorithm,
            numbers: NumberType::ALL[pairs.require("TYPE", |name| position(&VectorOptions::TYPE_NAMES, name))?],
            dimension: pairs.take_count("DIM", DIMENSION_MAX)?.ok_or(Error::MissingOption("DIM"))?,
            metric: Metric::ALL
                [pairs.require("DISTANCE_METRIC", |name| position(&VectorOptions::METRIC_NAMES, name))?],
            degree: if algorithm == Algorithm::Vamana { 32 } else { 16 },
            ef_construction: 200,
            ef_runtime: 10,
            epsilon: DEFAULT_EPSILON,
        };
        if let Some(names) = algorithm.graph_options() {
            let values = [&mut options.degree, &mut options.ef_construction, &mut options.ef_runtime];
            for ((name, value), max) in names.into_iter().zip(values).zip([M_MAX, EF_MAX, EF_MAX]) {
                *value = pairs.take_count(name, max)?.unwrap_or(*value);
            }
            let epsilon = pairs.take("EPSILON", |text| parse_number(text).filter(|number| *number > 0.0))?;
            options.epsilon = epsilon.unwrap_or(options.epsilon);
        }
        match pairs.0.iter().find(|[name, _]| position(algorithm.ignored_options(), name).is_none()) {
            Some([name, _]) => Err(Error::UnknownArgument(name[..].into())),
            None => Ok(options),
        }
    }

    pub fn type_name(&self) -> &'static str {
        VectorOptions::TYPE_NAMES[self.numbers as usize]
    }

    pub fn metric_name(&self) -> &'static str {
        VectorOptions::METRIC_NAMES[self.metric as usize]
    }

    pub fn settings(&self) -> FieldSettings {
        let m = if self.algorithm == Algorithm::Vamana { self.degree.div_ceil(2) } else { self.degree };
        let graph = (self.algorithm != Algorithm::Flat).then_some(GraphSettings { m, ef: self.ef_construction });
        FieldSettings { numbers: self.numbers, dimension: self.dimension, metric: self.metric, graph }
    }

    /// Returns true if the RDB files of Redis Stack have no place for some option.
    pub fn needs_newer_form(&self) -> bool {
        self.algorithm == Algorithm::Vamana || self.epsilon != DEFAULT_EPSILON
    }

    pub(super) fn needs_redis_8(&self) -> bool {
        self.needs_newer_form() || self.numbers.bytes() == 1
    }
}
