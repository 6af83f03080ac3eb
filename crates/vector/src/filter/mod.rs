//! The FILTER of VSIM: an expression over the members of a JSON object, such as `.year > 1990 and "drama" in .tags`.

mod json;
mod parse;

use std::borrow::Cow;

use smallvec::{SmallVec, smallvec};

use self::json::Scanner;
use crate::Stopped;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FilterError {
    Syntax { offset: usize },
    TooLong { bytes_max: usize },
    TooManyNames { count_max: usize },
}

#[derive(Clone, Debug)]
pub struct Filter {
    /// The members that the expression reads.
    names: Vec<Box<[u8]>>,
    /// Each step takes its operands from a stack, and pushes its result.
    steps: Vec<Step>,
    text_bytes: usize,
}

#[derive(Clone, Debug)]
enum Step {
    Constant(Constant),
    List(Vec<Constant>),
    /// An index into [`Filter::names`].
    Member(usize),
    Not,
    Apply(Operator),
}

#[derive(Clone, Debug)]
enum Constant {
    Null,
    Number(f64),
    Text(Box<[u8]>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operator {
    Or,
    And,
    Above,
    AtLeast,
    Below,
    AtMost,
    Equal,
    Different,
    In,
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
    Power,
}

#[derive(Clone, Copy)]
enum Value<'v> {
    Null,
    /// True is 1, and false is 0.
    Number(f64),
    Text(&'v [u8]),
    /// The content of a JSON string with backslashes.
    EscapedText(&'v [u8]),
    /// The text of a JSON array.
    Array(&'v [u8]),
    List(&'v [Constant]),
}

impl Filter {
    /// Returns true if the expression is true. It is false if any of its members is missing, or is an object.
    pub fn accepts(&self, attributes: &[u8]) -> bool {
        self.evaluate(attributes, |_| Ok(())) == Ok(true)
    }

    /// Like [`Filter::accepts`]. Calls `spend` with the bytes that it may read next.
    #[inline]
    pub(crate) fn evaluate(
        &self,
        attributes: &[u8],
        mut spend: impl FnMut(usize) -> Result<(), Stopped>,
    ) -> Result<bool, Stopped> {
        spend(self.text_bytes + attributes.len())?;
        let mut members: SmallVec<[Option<Value<'_>>; 4]> = smallvec![None; self.names.len()];
        if !self.names.is_empty() && self.read_members(attributes, &mut members).is_none() {
            return Ok(false);
        }
        let (mut stack, mut top) = (SmallVec::<[Value<'_>; 8]>::new(), Value::Null);
        for step in &self.steps {
            let mut push = |value| {
                stack.push(top);
                value
            };
            top = match step {
                Step::Constant(constant) => push(constant.value()),
                Step::List(items) => push(Value::List(items)),
                Step::Member(at) => push(members[*at].expect("all members were found")),
                Step::Not => Value::Number((!top.is_true()).into()),
                Step::Apply(operator) => {
                    spend(attributes.len())?;
                    Value::Number(operator.apply(stack.pop().expect("the parser counts"), top))
                }
            };
        }
        Ok(top.is_true())
    }

    /// Reads the first value for each name. Returns `None` if one is missing.
    #[inline]
    fn read_members<'j>(&self, attributes: &'j [u8], members: &mut [Option<Value<'j>>]) -> Option<()> {
        let (mut scanner, mut missing) = (Scanner::of_object(attributes)?, members.len());
        while missing > 0 {
            let (name, text) = scanner.next_member()?;
            if let Some(at) = self.names.iter().position(|known| **known == *name).filter(|at| members[*at].is_none()) {
                members[at] = Some(json::value_of(text)?);
                missing -= 1;
            }
        }
        Some(())
    }
}

impl Constant {
    fn value(&self) -> Value<'_> {
        match self {
            Constant::Null => Value::Null,
            Constant::Number(number) => Value::Number(*number),
            Constant::Text(text) => Value::Text(text),
        }
    }
}

impl Operator {
    #[inline]
    fn apply(self, left: Value<'_>, right: Value<'_>) -> f64 {
        match self {
            Operator::Or => (left.is_true() || right.is_true()).into(),
            Operator::And => (left.is_true() && right.is_true()).into(),
            Operator::Above => (left.number() > right.number()).into(),
            Operator::AtLeast => (left.number() >= right.number()).into(),
            Operator::Below => (left.number() < right.number()).into(),
            Operator::AtMost => (left.number() <= right.number()).into(),
            Operator::Equal => left.equals(right).into(),
            Operator::Different => (!left.equals(right)).into(),
            Operator::In => right.contains(left).into(),
            Operator::Add => left.number() + right.number(),
            Operator::Subtract => left.number() - right.number(),
            Operator::Multiply => left.number() * right.number(),
            Operator::Divide => left.number() / right.number(),
            Operator::Remainder => left.number() % right.number(),
            Operator::Power => left.number().powf(right.number()),
        }
    }
}

impl<'v> Value<'v> {
    fn text(self) -> Option<Cow<'v, [u8]>> {
        match self {
            Value::Text(text) => Some(text.into()),
            Value::EscapedText(text) => Some(json::unescape(text)),
            Value::Null | Value::Number(_) | Value::Array(_) | Value::List(_) => None,
        }
    }

    /// Returns 0 for a value that is no number, and no text with a number.
    #[inline]
    fn number(self) -> f64 {
        match self {
            Value::Number(number) => number,
            _ => self.text().and_then(|text| json::parse_number(text.trim_ascii_start())).unwrap_or(0.0),
        }
    }

    #[inline]
    fn is_true(self) -> bool {
        !matches!(self, Value::Null | Value::Number(0.0) | Value::Text([]))
    }

    fn equals(self, other: Value<'_>) -> bool {
        match (self, other) {
            (Value::Null, Value::Null) => true,
            (Value::Null, _) | (_, Value::Null) => false,
            (Value::Text(_) | Value::EscapedText(_), Value::Text(_) | Value::EscapedText(_)) => {
                self.text() == other.text()
            }
            _ => self.number() == other.number(),
        }
    }

    /// Returns true for an item of this list, or a part of this text.
    fn contains(self, part: Value<'_>) -> bool {
        // An array inside an array is not checked, so that the depth needs no limit.
        let item_of =
            |text: &'v [u8]| if text.starts_with(b"[") { Some(Value::Array(text)) } else { json::value_of(text) };
        match self {
            Value::List(items) => items.iter().any(|item| part.equals(item.value())),
            Value::Array(text) => json::items(text).filter_map(item_of).any(|item| part.equals(item)),
            _ => self.text().zip(part.text()).is_some_and(|(text, part)| memchr::memmem::find(&text, &part).is_some()),
        }
    }
}
