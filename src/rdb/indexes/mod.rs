//! The definitions of indexes in RDB files: the data `ft_index0` of the module RediSearch.
//!
//! ```text
//! data   1, which means "before the keys"; a count; indexes
//! index  name; flags; a count; fields; rule; with STOP_WORDS a count and words; timeout; a count; aliases
//! field  name; 1 and its path, or 0; type; options; its place among the sortable fields, or -1;
//!        for TEXT its number and its weight; for TAG its flags and its separator
//! rule   HASH or JSON; a count; prefixes; for each of filter, language field, score field and payload field 1 and its
//!        text, or 0; score; language; from version 25 on INDEXALL
//! ```
//! All texts except stop words and separators end with a zero byte.

mod read;
#[cfg(test)]
mod tests;
mod write;

use std::ops::RangeInclusive;

pub(super) use self::read::read;
pub(super) use self::write::write;

const NAME: &[u8; 9] = b"ft_index0";
/// RediSearch 2.8 and all later releases read this version.
const WRITTEN_VERSION: u8 = 23;
const READ_VERSIONS: RangeInclusive<u8> = 18..=26;
const VERSION_WITH_INDEX_ALL: u8 = 25;
const BEFORE_KEYS: u64 = 1;
/// The timeout of an index without TEMPORARY.
const NO_TIMEOUT: u64 = -1000_i64 as u64;

/// Returns true for the id of the data, in any version.
pub(super) fn has_id(id: u64) -> bool {
    id >> 10 == const { crate::types::rdb::module_data::id(NAME, 0) >> 10 }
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
    pub const SKIPS_SCAN: u64 = 1 << 12;
    pub const FIELD_ALIAS: u64 = 1 << 14;
    pub const SUFFIXES: u64 = 1 << 16;
}

mod field_type {
    pub const TEXT: u64 = 1;
    pub const NUMERIC: u64 = 2;
    pub const GEO: u64 = 4;
    pub const TAG: u64 = 8;
}

mod field_option {
    pub const SORTABLE: u64 = 1 << 0;
    pub const NO_STEM: u64 = 1 << 1;
    pub const NO_INDEX: u64 = 1 << 2;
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
    armenian serbian yiddish";
