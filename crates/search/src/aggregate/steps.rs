//! Parses the steps of FT.AGGREGATE. `pipeline.rs` then finds the columns for their names.

use super::reducers::Reducer;
use crate::error::AggregateError as Error;
use crate::expression::Expression;
use crate::number::{parse_count, parse_number};

const SAMPLE_MAX: usize = 1000;

pub struct Step<'a>(pub(super) Kind<'a>);

pub(super) enum Kind<'a> {
    LoadAll,
    /// Sources with their names.
    Load(Vec<[&'a [u8]; 2]>),
    Apply(Expression, &'a [u8]),
    Filter(Expression),
    Group(Vec<&'a [u8]>, Vec<ReducerCall<'a>>),
    /// The keys, and the value of MAX.
    Sort(Vec<SortKey<&'a [u8]>>, Option<usize>),
    Limit {
        offset: usize,
        count: usize,
    },
}

/// `P` is the name of a property, or its column.
#[derive(Clone, Copy)]
pub(super) struct SortKey<P> {
    pub property: P,
    pub is_descending: bool,
}

pub(super) struct ReducerCall<'a> {
    pub reducer: Reducer,
    /// The property to reduce, and for FIRST_VALUE the one to sort by.
    pub inputs: [Option<&'a [u8]>; 2],
    pub name: Vec<u8>,
}

/// The arguments that are not parsed yet, and the step to which they belong.
struct Arguments<'a> {
    rest: &'a [&'a [u8]],
    step: &'static str,
}

impl<'a> Arguments<'a> {
    fn expected(&self, what: &'static str) -> Error {
        Error::Arguments { step: self.step, expected: what }
    }

    fn next(&mut self) -> Result<&'a [u8], Error> {
        self.rest.split_off_first().copied().ok_or_else(|| self.expected("another argument"))
    }

    fn skip(&mut self, word: &str) -> bool {
        self.rest.first().is_some_and(|first| first.eq_ignore_ascii_case(word.as_bytes())) && self.next().is_ok()
    }

    fn count(&mut self) -> Result<usize, Error> {
        parse_count(self.next()?).ok_or_else(|| self.expected("an integer that is not negative"))
    }

    /// Takes a count and as many arguments.
    fn list(&mut self) -> Result<Arguments<'a>, Error> {
        let count = self.count()?;
        let rest = self.rest.split_off(..count).ok_or_else(|| self.expected("as many arguments as its count"))?;
        Ok(Arguments { rest, step: self.step })
    }

    /// Takes a list, and calls `parse` until it has taken all arguments of the list.
    fn items<T>(&mut self, parse: impl Fn(&mut Arguments<'a>) -> Result<T, Error>) -> Result<Vec<T>, Error> {
        let mut list = self.list()?;
        std::iter::from_fn(|| (!list.rest.is_empty()).then(|| parse(&mut list))).collect()
    }

    fn property(&mut self) -> Result<&'a [u8], Error> {
        self.next()?.strip_prefix(b"@").ok_or_else(|| self.expected("a property that begins with @"))
    }

    fn name(&mut self) -> Result<Option<&'a [u8]>, Error> {
        self.skip("AS").then(|| self.next()).transpose()
    }

    fn is_descending(&mut self) -> bool {
        !self.skip("ASC") && self.skip("DESC")
    }
}

fn without_at(word: &[u8]) -> &[u8] {
    word.strip_prefix(b"@").unwrap_or(word)
}

impl<'a> Step<'a> {
    /// Takes a step from the start of `words`. Returns `None` if the first word begins no step.
    pub fn parse(words: &mut &'a [&'a [u8]]) -> Result<Option<Step<'a>>, Error> {
        let mut arguments = Arguments { rest: words, step: "" };
        let names = ["LOAD", "APPLY", "FILTER", "GROUPBY", "SORTBY", "LIMIT"];
        let Some(step) = names.into_iter().find(|name| arguments.skip(name)) else { return Ok(None) };
        arguments.step = step;
        let kind = match step {
            "LOAD" if arguments.skip("*") => Kind::LoadAll,
            "LOAD" => Kind::Load(arguments.items(|list| {
                let source = without_at(list.next()?);
                Ok([source, list.name()?.unwrap_or(source)])
            })?),
            "APPLY" => {
                let text = arguments.next()?;
                Kind::Apply(Expression::parse(text)?, arguments.name()?.unwrap_or(text))
            }
            "FILTER" => Kind::Filter(Expression::parse(arguments.next()?)?),
            "GROUPBY" => {
                let keys = arguments.items(Arguments::property)?;
                let calls = std::iter::from_fn(|| arguments.skip("REDUCE").then(|| parse_reducer(&mut arguments)));
                Kind::Group(keys, calls.collect::<Result<_, _>>()?)
            }
            "SORTBY" => {
                let key = |list: &mut Arguments<'a>| {
                    Ok(SortKey { property: list.property()?, is_descending: list.is_descending() })
                };
                let keys = arguments.items(key)?;
                Kind::Sort(keys, arguments.skip("MAX").then(|| arguments.count()).transpose()?)
            }
            _ => Kind::Limit { offset: arguments.count()?, count: arguments.count()? },
        };
        *words = arguments.rest;
        Ok(Some(Step(kind)))
    }
}

fn parse_reducer<'a>(arguments: &mut Arguments<'a>) -> Result<ReducerCall<'a>, Error> {
    let (function, mut list) = (arguments.next()?, Arguments { step: "REDUCE", ..arguments.list()? });
    let words: Vec<&[u8]> = list.rest.iter().map(|word| without_at(word)).collect();
    let generated = || [b"__generated_alias", function, &words.join(&b',')].concat().to_ascii_lowercase();
    let name = arguments.name()?.map_or_else(generated, <[u8]>::to_vec);
    let mut inputs = [list.next().ok().map(without_at), None];
    let reducer = match &function.to_ascii_uppercase()[..] {
        b"COUNT" => Reducer::Count,
        b"SUM" => Reducer::Sum,
        b"AVG" => Reducer::Average,
        b"MIN" => Reducer::Minimum,
        b"MAX" => Reducer::Maximum,
        b"STDDEV" => Reducer::Deviation,
        b"COUNT_DISTINCT" | b"COUNT_DISTINCTISH" => Reducer::CountDistinct,
        b"TOLIST" => Reducer::List,
        b"QUANTILE" => {
            let share = parse_number(list.next()?).filter(|share| (0.0..=1.0).contains(share));
            // A further argument sets the precision in Redis. Here the result is exact.
            list.rest.split_off_first();
            Reducer::Quantile(share.ok_or_else(|| list.expected("a quantile from 0 to 1"))?)
        }
        b"RANDOM_SAMPLE" => match list.count()? {
            count @ ..=SAMPLE_MAX => Reducer::Sample(count),
            _ => return Err(Error::TooMany(SAMPLE_MAX, "values in a sample")),
        },
        b"FIRST_VALUE" => {
            inputs[1] = list.skip("BY").then(|| list.next().map(without_at)).transpose()?;
            Reducer::First { is_descending: list.is_descending() }
        }
        _ => return Err(Error::UnknownReducer(function.into())),
    };
    match (reducer == Reducer::Count, inputs[0]) {
        (false, None) => Err(list.expected("a property")),
        (true, None) | (false, Some(_)) if list.rest.is_empty() => Ok(ReducerCall { reducer, inputs, name }),
        _ => Err(list.expected("fewer arguments")),
    }
}
