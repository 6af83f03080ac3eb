//! The options of FT.SEARCH.

use std::collections::BTreeSet;

use cairn_search::{Definition, Dialect, Language, Query, QueryOptions, Scorer};

use crate::base::number::{parse_i64, parse_u64};
use crate::config::Config;
use crate::resp::ReplyError;

/// From this dialect on, a JSON path returns all its values, as an array.
const DIALECT_WITH_ARRAYS: usize = 3;
const DEFAULT_TANH_FACTOR: f64 = 4.0;

pub(super) struct Request<'a> {
    text: &'a [u8],
    query_options: QueryOptions<'a>,
    /// The options FILTER and GEOFILTER, as queries.
    filters: Vec<Vec<u8>>,
    /// INKEYS, sorted.
    pub keys: Option<Vec<&'a [u8]>>,
    pub offset: usize,
    pub count: usize,
    pub sort: Option<Sort<'a>>,
    pub scorer: Scorer,
    /// `None` means no limit.
    pub timeout_ms: Option<u64>,
    pub content: Content<'a>,
    pub returns_arrays: bool,
    pub with_scores: bool,
    pub with_payloads: bool,
    pub with_sort_keys: bool,
}

#[derive(Clone, Copy)]
pub(super) struct Sort<'a> {
    pub field: &'a [u8],
    pub is_descending: bool,
}

/// The fields of each document that the reply contains.
pub(super) enum Content<'a> {
    Nothing,
    Whole,
    Fields(Vec<Returned<'a>>),
}

pub(super) struct Returned<'a> {
    /// The name of a field of the index or of the hash, or a JSON path.
    pub source: &'a [u8],
    pub name: &'a [u8],
}

fn error(text: String) -> ReplyError {
    ReplyError::Text(text.into())
}

/// The arguments that are not parsed yet, and the option to which the next ones belong.
struct Arguments<'a> {
    rest: &'a [&'a [u8]],
    option: String,
}

impl<'a> Arguments<'a> {
    fn take(&mut self, count: usize) -> Result<&'a [&'a [u8]], ReplyError> {
        self.rest.split_off(..count).ok_or_else(|| error(format!("Bad arguments for {}: too few", self.option)))
    }

    fn parse<T>(&mut self, expected: &str, parse: impl FnOnce(&'a [u8]) -> Option<T>) -> Result<T, ReplyError> {
        parse(self.take(1)?[0]).ok_or_else(|| error(format!("Bad arguments for {}: expected {expected}", self.option)))
    }

    fn count(&mut self) -> Result<usize, ReplyError> {
        self.parse("an integer that is not negative", |text| parse_u64(text)?.try_into().ok())
    }

    fn list(&mut self) -> Result<&'a [&'a [u8]], ReplyError> {
        self.count().and_then(|count| self.take(count))
    }

    fn skip(&mut self, word: &str) -> bool {
        self.rest.first().is_some_and(|first| first.eq_ignore_ascii_case(word.as_bytes())) && self.take(1).is_ok()
    }

    /// Returns the query `@field:[value ...]`.
    fn filter(&mut self, value_count: usize) -> Result<Vec<u8>, ReplyError> {
        let mut query = b"@".to_vec();
        for byte in self.take(1)?[0] {
            query.extend((byte.is_ascii_punctuation() || *byte == b' ').then_some(b'\\'));
            query.push(*byte);
        }
        Ok([&query[..], b":[", &self.take(value_count)?.join(&b' '), b"]"].concat())
    }
}

impl<'a> Request<'a> {
    /// `args` is the whole command.
    pub fn parse(args: &'a [&'a [u8]], config: &Config) -> Result<Request<'a>, ReplyError> {
        let mut request = Request {
            text: args[2],
            query_options: QueryOptions::default(),
            filters: Vec::new(),
            keys: None,
            offset: 0,
            count: 10.min(config.search_max_search_results),
            sort: None,
            scorer: Scorer::Bm25,
            timeout_ms: Some(config.search_timeout),
            content: Content::Whole,
            returns_arrays: false,
            with_scores: false,
            with_payloads: false,
            with_sort_keys: false,
        };
        let (mut dialect, mut tanh_factor, mut has_content) =
            (config.search_default_dialect, DEFAULT_TANH_FACTOR, true);
        let mut arguments = Arguments { rest: &args[3..], option: String::new() };
        while let Some(option) = arguments.rest.split_off_first() {
            arguments.option = option[..option.len().min(64)].escape_ascii().to_string().to_uppercase();
            match arguments.option.as_str() {
                "NOCONTENT" => has_content = false,
                "BM25STD_TANH_FACTOR" => {
                    tanh_factor =
                        arguments.parse("an integer above 0", |text| parse_u64(text).filter(|it| *it > 0))? as f64;
                }
                "DIALECT" => {
                    dialect = arguments
                        .parse("1, 2, 3 or 4", |text| parse_u64(text).filter(|it| (1..=4).contains(it)))?
                        as usize;
                }
                _ => request.parse_option(&mut arguments)?,
            }
        }
        if request.offset.saturating_add(request.count) > config.search_max_search_results {
            return Err(error(format!("LIMIT exceeds maximum of {}", config.search_max_search_results)));
        }
        if let Scorer::Tangent(factor) = &mut request.scorer {
            *factor = tanh_factor;
        }
        if !has_content {
            request.content = Content::Nothing;
        }
        request.query_options.dialect = if dialect == 1 { Dialect::First } else { Dialect::Second };
        request.returns_arrays = dialect >= DIALECT_WITH_ARRAYS;
        request.timeout_ms = request.timeout_ms.filter(|timeout_ms| *timeout_ms > 0);
        Ok(request)
    }

    fn parse_option(&mut self, arguments: &mut Arguments<'a>) -> Result<(), ReplyError> {
        let query = &mut self.query_options;
        match arguments.option.as_str() {
            "VERBATIM" => query.is_verbatim = true,
            "NOSTOPWORDS" => query.keeps_stop_words = true,
            "INORDER" => query.is_in_order = true,
            "WITHSCORES" => self.with_scores = true,
            "WITHPAYLOADS" => self.with_payloads = true,
            "WITHSORTKEYS" => self.with_sort_keys = true,
            // The total is always exact.
            "WITHCOUNT" | "WITHOUTCOUNT" => {}
            // A negative number means no limit.
            "SLOP" => query.slop = arguments.parse("an integer", parse_i64)?.try_into().ok(),
            "LANGUAGE" => query.language = Some(arguments.parse("a supported language", Language::parse)?),
            "INFIELDS" => query.text_fields = arguments.list()?,
            "PARAMS" => {
                let (pairs, []) = arguments.list()?.as_chunks() else {
                    return Err(ReplyError::new("Parameters must be specified in PARAM VALUE pairs"));
                };
                query.parameters = pairs;
            }
            "FILTER" => self.filters.push(arguments.filter(2)?),
            "GEOFILTER" => self.filters.push(arguments.filter(4)?),
            "INKEYS" => self.keys.insert(arguments.list()?.to_vec()).sort_unstable(),
            "RETURN" => self.content = parse_returned(arguments.list()?)?,
            "LIMIT" => (self.offset, self.count) = (arguments.count()?, arguments.count()?),
            "TIMEOUT" => self.timeout_ms = Some(arguments.count()? as u64),
            "SORTBY" => {
                let field = arguments.take(1)?[0];
                self.sort = Some(Sort { field, is_descending: !arguments.skip("ASC") && arguments.skip("DESC") });
            }
            "SCORER" => {
                let scorer = |name: &[u8]| match &name.to_ascii_uppercase()[..] {
                    b"BM25STD" => Some(Scorer::Bm25),
                    b"BM25STD.NORM" => Some(Scorer::Normalized),
                    b"BM25STD.TANH" => Some(Scorer::Tangent(DEFAULT_TANH_FACTOR)),
                    b"DOCSCORE" => Some(Scorer::Document),
                    _ => None,
                };
                self.scorer = arguments.parse("BM25STD, BM25STD.NORM, BM25STD.TANH or DOCSCORE", scorer)?;
            }
            option @ ("HIGHLIGHT" | "SUMMARIZE" | "EXPLAINSCORE" | "EXPANDER" | "PAYLOAD" | "FORMAT") => {
                return Err(error(format!("{option} is not supported")));
            }
            option => return Err(error(format!("Unknown argument `{option}`"))),
        }
        Ok(())
    }

    pub fn query(&self, definition: &Definition) -> Result<Query, ReplyError> {
        let main = Query::parse(self.text, definition, &self.query_options);
        let filters = self.filters.iter().map(|text| Query::parse(text, definition, &self.query_options));
        Ok(Query::all_of([main].into_iter().chain(filters).collect::<Result<_, _>>()?))
    }
}

/// Parses the list of RETURN. Of several fields with one name, only the first counts.
fn parse_returned<'a>(mut list: &'a [&'a [u8]]) -> Result<Content<'a>, ReplyError> {
    let (mut fields, mut names) = (Vec::new(), BTreeSet::new());
    while let Some(&source) = list.split_off_first() {
        let mut name = source;
        if list.first().is_some_and(|word| word.eq_ignore_ascii_case(b"AS")) {
            name =
                list.split_off(..2).ok_or(ReplyError::new("RETURN path AS name - must be accompanied with NAME"))?[1];
        }
        fields.extend(names.insert(name).then_some(Returned { source, name }));
    }
    Ok(if fields.is_empty() { Content::Nothing } else { Content::Fields(fields) })
}
