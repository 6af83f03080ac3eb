//! Filters for labels, as in TS.MRANGE, TS.MGET and TS.QUERYINDEX.
//!
//! | text | the series has |
//! |---|---|
//! | `a=b`, `a=(b,c)` | the label `a` with one of the values |
//! | `a!=b`, `a!=(b,c)` | no label `a` with one of the values |
//! | `a=` | no label `a` |
//! | `a!=` | the label `a` |
//!
//! As in Redis 8.8, quotes and spaces are ordinary characters, and a name ends at the first `=` or `!=`. The whole
//! rest is the value. Redis would cut it at the next `=` or `!`.

use crate::{Error, Labels, check};

/// Conditions that must all be true. At least one of them is a [`Condition::OneOf`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Filter {
    conditions: Vec<Condition>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Condition {
    OneOf { name: Vec<u8>, values: Vec<Vec<u8>> },
    NoneOf { name: Vec<u8>, values: Vec<Vec<u8>> },
    Absent { name: Vec<u8> },
    Present { name: Vec<u8> },
}

impl Filter {
    /// Fails with [`Error::Invalid`] or [`Error::NoMatcher`].
    pub fn parse<'a>(texts: impl IntoIterator<Item = &'a [u8]>) -> Result<Self, Error> {
        let conditions: Vec<_> = texts.into_iter().map(Condition::parse).collect::<Result<_, _>>()?;
        let has_matcher = conditions.iter().any(|condition| matches!(condition, Condition::OneOf { .. }));
        if has_matcher { Ok(Self { conditions }) } else { Err(Error::NoMatcher) }
    }

    /// Returns the conditions, so that an index of labels can select the candidates.
    pub fn conditions(&self) -> &[Condition] {
        &self.conditions
    }

    pub fn matches(&self, labels: &Labels) -> bool {
        self.conditions.iter().all(|condition| condition.matches(labels))
    }
}

impl Condition {
    fn parse(text: &[u8]) -> Result<Self, Error> {
        let equals_sign = text.iter().position(|byte| *byte == b'=').ok_or(Error::Invalid)?;
        let (before, value) = (&text[..equals_sign], &text[equals_sign + 1..]);
        let negation = before.strip_suffix(b"!");
        let name = negation.unwrap_or(before).to_vec();
        check(!name.is_empty())?;
        let values = match value {
            [] => None,
            [b'(', ..] => Some(parse_list(value)?),
            _ => Some(vec![value.to_vec()]),
        };
        Ok(match (values, negation) {
            (Some(values), None) => Self::OneOf { name, values },
            (Some(values), Some(_)) => Self::NoneOf { name, values },
            (None, None) => Self::Absent { name },
            (None, Some(_)) => Self::Present { name },
        })
    }

    fn matches(&self, labels: &Labels) -> bool {
        let has_one_of = |name: &[u8], values: &[Vec<u8>]| {
            labels.iter().any(|label| label.0 == name && values.iter().any(|value| value == label.1))
        };
        match self {
            Self::OneOf { name, values } => has_one_of(name, values),
            Self::NoneOf { name, values } => !has_one_of(name, values),
            Self::Absent { name } => labels.get(name).is_none(),
            Self::Present { name } => labels.get(name).is_some(),
        }
    }
}

fn parse_list(word: &[u8]) -> Result<Vec<Vec<u8>>, Error> {
    match word {
        b"()" => Ok(Vec::new()),
        [b'(', list @ .., b')'] => {
            let values: Vec<_> = list.split(|byte| *byte == b',').map(<[u8]>::to_vec).collect();
            check(values.iter().all(|value| !value.is_empty() && !value.contains(&b'('))).map(|()| values)
        }
        _ => Err(Error::Invalid),
    }
}
