//! Parses the arguments of FT.CREATE. The options of a field can have any order. The definition keeps its arguments in
//! a form that each release of Redis accepts, because replicas get them.
//!
//! FT.ALTER can add a field whose name would be an option of the field before it, such as `weight` after a TEXT field.
//! In the stored form, the words [`ALTERATION`] stand before such a field.

use std::collections::BTreeSet;

use cairn_json::{Limits, Path};

use super::{
    ArgumentPlaces, Definition, Field, FieldKind, FieldSet, KeyType, Sorting, TagOptions, TextOptions, VectorOptions,
};
use crate::error::DefinitionError as Error;
use crate::expression::Expression;
use crate::number::{parse_count, parse_number};
use crate::shape::Coordinates;
use crate::text::{Language, lower_letters};

const FIELDS_MAX: usize = 1024;
const TEXT_FIELDS_MAX: usize = FieldSet::BITS as usize;
const STOP_WORDS_MAX: usize = 65_536;
/// A longer time of TEMPORARY counts as this one, which is 136 years.
const IDLE_SECONDS_MAX: i64 = u32::MAX as i64;
const HINTS: [&str; 3] = ["MAXTEXTFIELDS", "NOHL", "NOFREQS"];
const SKIP_OPTION: &str = "SKIPINITIALSCAN";
/// As in Redis, all of them mean the algorithm Double Metaphone.
const MATCHERS: [&str; 4] = ["dm:en", "dm:es", "dm:fr", "dm:pt"];

/// No field can begin with these words, because ADD is no type.
const ALTERATION: [&[u8]; 2] = [b"SCHEMA", b"ADD"];
/// Redis needs these options last, in this order.
const LAST_OPTIONS: [&str; 2] = ["SORTABLE", "NOINDEX"];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Grammar {
    /// After one of the [`LAST_OPTIONS`], any other word is the name of the next field.
    Redis,
    AnyOrder,
    /// Like `Redis`, and with [`ALTERATION`].
    Stored,
}

/// The arguments that are not parsed yet.
struct Arguments<'a>(&'a [Vec<u8>]);

impl<'a> Arguments<'a> {
    fn next(&mut self) -> Option<&'a [u8]> {
        self.0.split_off_first().map(Vec::as_slice)
    }

    /// Returns the arguments that were taken since `start` was the rest.
    fn taken_since(&self, start: &'a [Vec<u8>]) -> &'a [Vec<u8>] {
        &start[..start.len() - self.0.len()]
    }

    /// Takes the next argument if it is this word.
    fn skip(&mut self, word: &str) -> bool {
        self.0.first().is_some_and(|first| first.eq_ignore_ascii_case(word.as_bytes())) && self.next().is_some()
    }

    /// If the next argument is `option`, takes it with its value. `parse` returns `None` for an invalid value.
    fn option<T>(
        &mut self,
        option: &'static str,
        parse: impl FnOnce(&'a [u8]) -> Option<T>,
    ) -> Result<Option<T>, Error> {
        if !self.skip(option) {
            return Ok(None);
        }
        let value = self.next().ok_or(Error::MissingValue(option))?;
        parse(value).map(Some).ok_or_else(|| Error::InvalidValue(option, value.into()))
    }

    /// Like [`Arguments::option`], for an option with a count and as many values.
    fn list(&mut self, option: &'static str) -> Result<Option<&'a [Vec<u8>]>, Error> {
        let count = self.option(option, parse_count)?;
        count.map(|count| self.0.split_off(..count).ok_or(Error::MissingValue(option))).transpose()
    }
}

impl Definition {
    /// `arguments` follow the name of the index.
    pub fn parse(arguments: Vec<Vec<u8>>) -> Result<Definition, Error> {
        let mut rest = Arguments(&arguments);
        let definition = Definition::parse_options(&mut rest)?.with_any_order(rest.0)?;
        if definition.places.alterations.is_empty() { Ok(definition) } else { Err(Error::FieldNamedLikeOption) }
    }

    /// Parses [`Definition::arguments`]. SCHEMA ADD can stand before any field, and ends the field before it.
    pub fn parse_stored(arguments: &[Vec<u8>]) -> Result<Definition, Error> {
        let mut rest = Arguments(arguments);
        Definition::parse_options(&mut rest)?.with_schema(&mut rest, Grammar::Stored)
    }

    /// Returns the definition after FT.ALTER. `fields` follow its word ADD. The new arguments end with them, in the
    /// order of Redis.
    pub fn with_fields(&self, fields: &[&[u8]]) -> Result<Definition, Error> {
        let definition = self.with_any_order(&fields.iter().map(|argument| argument.to_vec()).collect::<Vec<_>>())?;
        let is_one_command = definition.places.alterations.last() <= Some(&self.arguments.len());
        if is_one_command { Ok(definition) } else { Err(Error::FieldNamedLikeOption) }
    }

    /// Returns the definition without SKIPINITIALSCAN.
    pub fn without_skipping(&self) -> Definition {
        self.with_skip_options(0)
    }

    /// Returns the definition for a server that has got the keys of this index from a backup. With SKIPINITIALSCAN, a new
    /// index would leave out all these keys. So the result has the option twice, which means that they can be old or new.
    pub fn for_restored_keys(&self) -> Definition {
        self.with_skip_options(if self.skips_old_keys() { 2 } else { 0 })
    }

    fn with_skip_options(&self, count: usize) -> Definition {
        let others = self.arguments.iter().enumerate().filter(|(at, _)| !self.places.skip_options.contains(at));
        let arguments: Vec<Vec<u8>> =
            std::iter::repeat_n(SKIP_OPTION.into(), count).chain(others.map(|(_, it)| it.clone())).collect();
        Definition::parse_stored(&arguments).expect("no other argument depends on this option")
    }

    /// Adds fields. Arguments that Redis accepts mean the same as in Redis.
    fn with_any_order(&self, fields: &[Vec<u8>]) -> Result<Definition, Error> {
        let (mut as_in_redis, mut in_any_order) = (Arguments(fields), Arguments(fields));
        self.clone().with_schema(&mut as_in_redis, Grammar::Redis).or_else(|first| {
            let parsed = self.clone().with_schema(&mut in_any_order, Grammar::AnyOrder);
            // The attempt that has come further has the better error.
            parsed.map_err(|second| if as_in_redis.0.len() < in_any_order.0.len() { first } else { second })
        })
    }

    fn with_schema(mut self, rest: &mut Arguments<'_>, grammar: Grammar) -> Result<Definition, Error> {
        if rest.0.is_empty() {
            return Err(Error::NoFields);
        }
        while !rest.0.is_empty() {
            if grammar == Grammar::Stored && rest.0.iter().take(ALTERATION.len()).eq(ALTERATION) {
                rest.0 = &rest.0[ALTERATION.len()..];
            }
            self.add_field(rest, grammar)?;
        }
        self.check_paths()?;
        Ok(self)
    }

    /// Parses the arguments up to SCHEMA. The result has no fields yet.
    fn parse_options(rest: &mut Arguments<'_>) -> Result<Definition, Error> {
        let mut definition = Definition {
            arguments: Vec::new(),
            places: ArgumentPlaces::default(),
            key_type: KeyType::default(),
            prefixes: Vec::new(),
            filter: None,
            language: Language::default(),
            score: 1.0,
            language_field: None,
            score_field: None,
            payload_field: None,
            stop_words: None,
            has_positions: true,
            tells_fields_apart: true,
            hints: BTreeSet::new(),
            idle_seconds_max: None,
            fields: Vec::new(),
        };
        while !rest.skip("SCHEMA") {
            // This option has no effect here, and Redis Stack refuses it.
            if rest.option("INDEXALL", Some)?.is_none() {
                let start = rest.0;
                definition.parse_option(rest)?;
                if !start[0].eq_ignore_ascii_case(b"TEMPORARY") {
                    definition.arguments.extend_from_slice(rest.taken_since(start));
                }
            }
        }
        // A permanent index has no such option. With `TEMPORARY 0`, a promoted Redis would delete the keys at once.
        if let Some(seconds) = definition.idle_seconds_max {
            definition.arguments.extend([b"TEMPORARY".to_vec(), seconds.to_string().into()]);
        }
        definition.arguments.push(b"SCHEMA".to_vec());
        if definition.prefixes.is_empty() {
            definition.prefixes.push(Vec::new());
        }
        Ok(definition)
    }

    fn parse_option(&mut self, rest: &mut Arguments<'_>) -> Result<(), Error> {
        let key_type = |name: &[u8]| match &name.to_ascii_uppercase()[..] {
            b"HASH" => Some(KeyType::Hash),
            b"JSON" => Some(KeyType::Json),
            _ => None,
        };
        let score = |text| parse_number(text).filter(|score| (0.0..=1.0).contains(score));
        let name = |text: &[u8]| Some(text.to_vec());
        let seconds = |text| str::from_utf8(text).ok()?.parse::<i64>().ok().map(|it| it.min(IDLE_SECONDS_MAX));
        if let Some(key_type) = rest.option("ON", key_type)? {
            self.key_type = key_type;
        } else if let Some(prefixes) = rest.list("PREFIX")? {
            self.prefixes = prefixes.to_vec();
        } else if let Some(text) = rest.option("FILTER", Some)? {
            self.filter = Some(Expression::parse(text).map_err(Error::Filter)?);
        } else if let Some(language) = rest.option("LANGUAGE", Language::parse)? {
            self.language = language;
        } else if let Some(score) = rest.option("SCORE", score)? {
            self.score = score as f32;
        } else if let field @ Some(_) = rest.option("LANGUAGE_FIELD", name)? {
            self.language_field = field;
        } else if let field @ Some(_) = rest.option("SCORE_FIELD", name)? {
            self.score_field = field;
        } else if let field @ Some(_) = rest.option("PAYLOAD_FIELD", name)? {
            self.payload_field = field;
        } else if let Some(words) = rest.list("STOPWORDS")? {
            if words.len() > STOP_WORDS_MAX {
                return Err(Error::TooMany(STOP_WORDS_MAX, "stop words"));
            }
            self.stop_words = Some(words.iter().map(|word| lower_letters(word)).collect());
        } else if let Some(seconds) = rest.option("TEMPORARY", seconds)? {
            self.idle_seconds_max = (seconds > 0).then_some(seconds as u64);
        } else if rest.skip("NOOFFSETS") {
            self.has_positions = false;
        } else if rest.skip("NOFIELDS") {
            self.tells_fields_apart = false;
        } else if rest.skip(SKIP_OPTION) {
            self.places.skip_options.push(self.arguments.len());
        } else if let Some(hint) = HINTS.into_iter().find(|word| rest.skip(word)) {
            self.hints.insert(hint);
        } else if !rest.skip("ASYNC") {
            return Err(rest.next().map_or(Error::NoSchema, |word| Error::UnknownArgument(word.into())));
        }
        Ok(())
    }

    fn parse_kind(&self, name: &[u8], rest: &mut Arguments<'_>) -> Result<FieldKind, Error> {
        match &rest.next().ok_or_else(|| Error::NoType(name.into()))?.to_ascii_uppercase()[..] {
            b"TEXT" => {
                let count = self.fields.iter().filter(|field| matches!(field.kind, FieldKind::Text(_))).count();
                Ok(FieldKind::Text(TextOptions { weight: 1.0, stems: true, has_sounds: false, bit: count as u8 }))
            }
            b"TAG" => {
                let separator = (self.key_type == KeyType::Hash).then_some(b',');
                Ok(FieldKind::Tag(TagOptions { separator, is_case_sensitive: false }))
            }
            b"NUMERIC" => Ok(FieldKind::Numeric),
            b"GEO" => Ok(FieldKind::Geo),
            b"GEOSHAPE" => {
                let named = [Coordinates::Flat, Coordinates::Spherical].into_iter().find(|it| rest.skip(it.name()));
                Ok(FieldKind::Shape(named.unwrap_or(Coordinates::Spherical)))
            }
            b"VECTOR" => {
                let (algorithm, count) = (rest.next(), rest.next().and_then(parse_count));
                let found = algorithm.zip(count.and_then(|count| rest.0.split_off(..count)));
                let (algorithm, pairs) = found.ok_or(Error::MissingValue("VECTOR"))?;
                VectorOptions::parse(algorithm, pairs).map(FieldKind::Vector)
            }
            _ => Err(Error::InvalidType(name.into())),
        }
    }

    /// Returns the next field, and its arguments in the order of Redis.
    fn parse_field(&self, rest: &mut Arguments<'_>, grammar: Grammar) -> Result<(Field, Vec<Vec<u8>>), Error> {
        let start = rest.0;
        let identifier = rest.next().ok_or(Error::NoFields)?;
        let name = rest.option("AS", Some)?.unwrap_or(identifier);
        let mut field = Field {
            identifier: identifier.to_vec(),
            name: name.to_vec(),
            kind: self.parse_kind(name, rest)?,
            sorting: Sorting::None,
            is_indexed: true,
            indexes_empty: false,
            indexes_missing: false,
            has_suffix_hint: false,
        };
        let mut parts = vec![rest.taken_since(start)];
        while let start = rest.0
            && field.parse_option(rest, grammar)?
        {
            parts.push(rest.taken_since(start));
        }
        let place = |word: &[u8]| LAST_OPTIONS.iter().position(|last| word.eq_ignore_ascii_case(last.as_bytes()));
        parts[1..].sort_by_key(|option| place(&option[0]));
        Ok((field, parts.concat()))
    }

    /// Returns true if Redis takes `word` after the last field for one of its options.
    fn continues_last_field(&self, word: &[u8]) -> bool {
        let Some(start) = self.places.last_field else { return false };
        let arguments = [&self.arguments[start..], &[word.to_vec()]].concat();
        let mut rest = Arguments(&arguments);
        self.parse_field(&mut rest, Grammar::Redis).is_err() || rest.0.is_empty()
    }

    fn add_field(&mut self, rest: &mut Arguments<'_>, grammar: Grammar) -> Result<(), Error> {
        let (mut field, arguments) = self.parse_field(rest, grammar)?;
        if self.fields.len() == FIELDS_MAX {
            return Err(Error::TooMany(FIELDS_MAX, "fields"));
        } else if matches!(&field.kind, FieldKind::Text(options) if usize::from(options.bit) == TEXT_FIELDS_MAX) {
            return Err(Error::TooMany(TEXT_FIELDS_MAX, "TEXT fields"));
        } else if self.find_field(&field.name).is_some() {
            return Err(Error::DuplicateField(field.name[..].into()));
        }
        if self.continues_last_field(&field.identifier) {
            self.places.alterations.push(self.arguments.len());
            self.arguments.extend(ALTERATION.map(Vec::from));
        }
        self.places.last_field = Some(self.arguments.len());
        self.arguments.extend(arguments);
        if field.indexes_missing && !field.is_indexed {
            return Err(Error::Conflict("NOINDEX", "INDEXMISSING"));
        }
        let is_case_sensitive = matches!(field.kind, FieldKind::Tag(TagOptions { is_case_sensitive: true, .. }));
        if field.sorting != Sorting::None
            && (is_case_sensitive || field.kind == FieldKind::Numeric || self.key_type == KeyType::Json)
        {
            field.sorting = Sorting::Unchanged;
        }
        self.fields.push(field);
        Ok(())
    }

    fn check_paths(&self) -> Result<(), Error> {
        let identifiers = self.fields.iter().map(|field| &field.identifier);
        let mut paths =
            identifiers.chain(&self.language_field).chain(&self.score_field).filter(|_| self.key_type == KeyType::Json);
        paths
            .find(|path| Path::parse(path, &Limits::CLIENT).is_err())
            .map_or(Ok(()), |path| Err(Error::InvalidPath(path[..].into())))
    }
}

impl Field {
    /// Returns false if the next argument is no option of this field.
    fn parse_option(&mut self, rest: &mut Arguments<'_>, grammar: Grammar) -> Result<bool, Error> {
        if grammar != Grammar::AnyOrder && (self.sorting != Sorting::None || !self.is_indexed) {
            return Ok(self.parse_last_option(rest));
        }
        match &mut self.kind {
            FieldKind::Text(options) => {
                let is_matcher = |name: &[u8]| MATCHERS.iter().any(|known| name.eq_ignore_ascii_case(known.as_bytes()));
                if let Some(weight) = rest.option("WEIGHT", parse_number)? {
                    options.weight = weight;
                    return Ok(true);
                } else if rest.option("PHONETIC", |name| is_matcher(name).then_some(()))?.is_some() {
                    options.has_sounds = true;
                    return Ok(true);
                } else if rest.skip("NOSTEM") {
                    options.stems = false;
                    return Ok(true);
                }
            }
            FieldKind::Tag(options) => {
                if let separator @ Some(_) =
                    rest.option("SEPARATOR", |text| text.first().copied().filter(|_| text.len() == 1))?
                {
                    options.separator = separator;
                    return Ok(true);
                } else if rest.skip("CASESENSITIVE") {
                    options.is_case_sensitive = true;
                    return Ok(true);
                }
            }
            FieldKind::Numeric | FieldKind::Geo | FieldKind::Shape(_) => {}
            FieldKind::Vector(_) => {
                let is_given = rest.skip("INDEXMISSING");
                self.indexes_missing |= is_given;
                return Ok(is_given);
            }
        }
        let has_terms = matches!(self.kind, FieldKind::Text(_) | FieldKind::Tag(_));
        if rest.skip("INDEXMISSING") {
            self.indexes_missing = true;
        } else if has_terms && rest.skip("INDEXEMPTY") {
            self.indexes_empty = true;
        } else if has_terms && rest.skip("WITHSUFFIXTRIE") {
            self.has_suffix_hint = true;
        } else {
            return Ok(self.parse_last_option(rest));
        }
        Ok(true)
    }

    /// Returns false if the next argument is none of the [`LAST_OPTIONS`].
    fn parse_last_option(&mut self, rest: &mut Arguments<'_>) -> bool {
        if rest.skip("SORTABLE") {
            self.sorting = if rest.skip("UNF") { Sorting::Unchanged } else { Sorting::Normalized };
        } else if rest.skip("NOINDEX") {
            self.is_indexed = false;
        } else {
            return false;
        }
        true
    }
}
