//! The definitions of indexes in RDB files: the data `ft_index0` and `scdtype00` of the module RediSearch.
//!
//! ```text
//! data   1, which means "before the keys"; a count; indexes
//! index  name; flags; a count; fields; rule; with STOP_WORDS a count and words; with SYNONYMS a count and words,
//!        each with a count and groups; timeout in milliseconds; a count; aliases
//! field  name; 1 and its path, or 0; type; options; its place among the sortable fields, or -1;
//!        for TEXT its number and its weight; for TAG its flags and its separator;
//!        for GEOSHAPE 0 if it is flat, or 1; for VECTOR the bytes of a vector, and a vector index
//! vector index  FLAT; space; before version 25 a capacity and a block size. Or TIERED; HNSW or SVS; a threshold; space;
//!        for HNSW a capacity before version 25, M and EF_CONSTRUCTION; for SVS a compression, the degree, the window of
//!        the construction, and a reduced dimension; the breadth of a query; from version 25 on EPSILON
//! space  the type of the numbers; the dimension; the metric; 1 if a document can have several vectors, or 0
//! rule   HASH or JSON; a count; prefixes; for each of filter, language field, score field and payload field 1 and its
//!        text, or 0; score; language; from version 24 on INDEXALL
//! scdtype00  2, which means "after the keys"; a count; for each dictionary its name, a count, and words, each with 1.0
//! ```
//! All texts except stop words and separators end with a zero byte.

mod read;
#[cfg(test)]
mod tests;
mod write;

use std::ops::RangeInclusive;

pub(super) use self::read::read;
pub(super) use self::write::write;
use crate::types::rdb::module_data;

/// The AUX field with the stored form of the versions.
pub(super) const VERSIONS_FIELD: &[u8] = b"cairn-index-versions";
const NAME: &[u8; 9] = b"ft_index0";
/// RediSearch 2.8 and all later releases read this version.
const WRITTEN_VERSION: u8 = 23;
const READ_VERSIONS: RangeInclusive<u8> = 18..=26;
const VERSION_WITH_INDEX_ALL: u8 = 24;
/// Also the first version with EPSILON, and without capacities.
const VERSION_WITH_SVS: u8 = 25;
const DICTIONARIES_NAME: &[u8; 9] = b"scdtype00";
const DICTIONARIES_VERSION: u8 = 1;
const BEFORE_KEYS: u64 = 1;
const AFTER_KEYS: u64 = 2;
/// The timeout of an index without TEMPORARY.
const NO_TIMEOUT: u64 = -1000_i64 as u64;

const DICTIONARIES_ID: u64 = module_data::id(DICTIONARIES_NAME, DICTIONARIES_VERSION);

/// Returns true for the id of the dictionaries, and for that of the indexes in any version.
pub(super) fn has_id(id: u64) -> bool {
    id == DICTIONARIES_ID || id >> 10 == const { module_data::id(NAME, 0) >> 10 }
}

mod index_flag {
    pub const POSITIONS: u64 = 1 << 0;
    pub const FIELD_SETS: u64 = 1 << 1;
    pub const STOP_WORDS: u64 = 1 << 3;
    pub const FREQUENCIES: u64 = 1 << 4;
    pub const BYTE_OFFSETS: u64 = 1 << 6;
    pub const MANY_TEXT_FIELDS: u64 = 1 << 7;
    pub const SYNONYMS: u64 = 1 << 8;
    pub const TEMPORARY: u64 = 1 << 9;
    pub const SOUNDS: u64 = 1 << 10;
    pub const SKIPS_SCAN: u64 = 1 << 12;
    pub const FIELD_ALIAS: u64 = 1 << 14;
    pub const VECTORS: u64 = 1 << 15;
    pub const SUFFIXES: u64 = 1 << 16;
    pub const SHAPES: u64 = 1 << 18;
}

mod field_type {
    pub const TEXT: u64 = 1;
    pub const NUMERIC: u64 = 2;
    pub const GEO: u64 = 4;
    pub const TAG: u64 = 8;
    pub const VECTOR: u64 = 16;
    pub const SHAPE: u64 = 32;
}

mod algorithm {
    pub const FLAT: u64 = 0;
    pub const HNSW: u64 = 1;
    pub const TIERED: u64 = 2;
    pub const SVS: u64 = 3;
}

mod field_option {
    pub const SORTABLE: u64 = 1 << 0;
    pub const NO_STEM: u64 = 1 << 1;
    pub const NO_INDEX: u64 = 1 << 2;
    pub const SOUNDS: u64 = 1 << 3;
    pub const UNF: u64 = 1 << 5;
    pub const SUFFIXES: u64 = 1 << 6;
    /// Redis sets it for a JSON field whose order it does not know.
    pub const UNORDERED: u64 = 1 << 7;
    pub const EMPTY: u64 = 1 << 8;
    pub const MISSING: u64 = 1 << 9;

    /// In the order in which FT.CREATE takes them.
    pub const WORDS: [(u64, &str); 7] = [
        (NO_STEM, "NOSTEM"),
        (SUFFIXES, "WITHSUFFIXTRIE"),
        (EMPTY, "INDEXEMPTY"),
        (MISSING, "INDEXMISSING"),
        (SORTABLE, "SORTABLE"),
        (UNF, "UNF"),
        (NO_INDEX, "NOINDEX"),
    ];
}

mod tag_flag {
    pub const CASE_SENSITIVE: u64 = 1;
    /// The flags that Redis sets for each TAG field.
    pub const DEFAULT: u64 = 6;
}

/// In the order of their numbers.
const LANGUAGES: &str = "english arabic basque catalan chinese danish dutch finnish french german greek hindi hungarian \
    italian indonesian irish lithuanian nepali norwegian portuguese romanian russian spanish swedish tamil turkish \
    armenian serbian yiddish tagalog";
