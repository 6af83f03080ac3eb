//! Expressions such as `@price * 2 > 10 && startswith(@name, "a")`. FT.CREATE and FT.AGGREGATE use them.

mod functions;
mod parse;
mod scalar;
mod time;

use std::cell::Cell;
use std::cmp::Ordering;

use smallvec::SmallVec;

use self::functions::Function;
pub use self::scalar::Scalar;
use crate::error::ExpressionError as Error;
use crate::number::Number;
use crate::stack::descend;

/// Limit for all texts that one evaluation reads or makes. The work of each function is linear in them.
const BYTES_MAX: usize = 128 << 20;

/// The function `matched_terms` reads a property with this name.
pub(crate) const MATCHED_TERMS: &[u8] = b"matched_terms()";

#[derive(Clone, Debug, PartialEq)]
pub struct Expression {
    root: Term,
    properties: Vec<Vec<u8>>,
    text: Vec<u8>,
}

#[derive(Clone, Debug, PartialEq)]
enum Term {
    Literal(Scalar<'static>),
    /// An index into the properties.
    Property(usize),
    Not(Box<Term>),
    /// The first operand, and each further one with its operator. They apply from left to right.
    Chain(Box<Term>, Vec<(Operator, Term)>),
    Exists(Box<Term>),
    /// A condition, and the values if it is true and if it is false.
    Case(Box<[Term; 3]>),
    /// The first items of a list, and their number.
    First(Box<Term>, usize),
    Call(Function, Vec<Term>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operator {
    Or,
    And,
    /// A comparison: `Is(Less)` is `<`, and `IsNot(Less)` is `>=`.
    Is(Ordering),
    IsNot(Ordering),
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
    Power,
}

impl Expression {
    /// Returns the text from which it was parsed.
    pub fn text(&self) -> &[u8] {
        &self.text
    }

    /// Returns the names after `@`, each once.
    pub fn properties(&self) -> &[Vec<u8>] {
        &self.properties
    }

    /// `values` has the value of each property, or `None` if it is missing. Using a missing one is an error.
    pub fn evaluate<'a>(&'a self, values: &'a [Option<Scalar<'_>>]) -> Result<Scalar<'a>, Error> {
        Evaluation { expression: self, values, is_lenient: false, bytes: &Cell::new(0) }.value(&self.root)
    }

    /// Evaluates the expression as a condition. A comparison with a missing property is false.
    pub fn test(&self, values: &[Option<Scalar<'_>>]) -> Result<bool, Error> {
        Evaluation { expression: self, values, is_lenient: true, bytes: &Cell::new(0) }.truth(&self.root)
    }
}

#[derive(Clone, Copy)]
struct Evaluation<'a, 'v, 'b> {
    expression: &'a Expression,
    values: &'a [Option<Scalar<'v>>],
    is_lenient: bool,
    /// The length of all texts so far.
    bytes: &'b Cell<usize>,
}

impl<'a> Evaluation<'a, '_, '_> {
    fn truth(self, term: &'a Term) -> Result<bool, Error> {
        match self.value(term) {
            Err(Error::MissingProperty(_)) if self.is_lenient => Ok(false),
            value => Ok(value?.is_true()),
        }
    }

    fn value(self, term: &'a Term) -> Result<Scalar<'a>, Error> {
        let value = match term {
            Term::Literal(_) | Term::Property(_) => self.calculate(term)?,
            _ => descend(|| self.calculate(term))?,
        };
        self.bytes.set(self.bytes.get() + value.text_bytes());
        if self.bytes.get() > BYTES_MAX { Err(Error::TooMany(BYTES_MAX, "bytes in all its values")) } else { Ok(value) }
    }

    fn calculate(self, term: &'a Term) -> Result<Scalar<'a>, Error> {
        Ok(match term {
            Term::Literal(value) => value.borrowed(),
            Term::Property(index) => match &self.values[*index] {
                Some(value) => value.borrowed(),
                None => return Err(Error::MissingProperty(self.expression.properties[*index][..].into())),
            },
            Term::Not(inner) => (!self.truth(inner)?).into(),
            Term::Chain(first, rest) if let logic @ (Operator::Or | Operator::And) = rest[0].0 => {
                let deciding = logic == Operator::Or;
                for operand in [&**first].into_iter().chain(rest.iter().map(|(_, operand)| operand)) {
                    if self.truth(operand)? == deciding {
                        return Ok(deciding.into());
                    }
                }
                (!deciding).into()
            }
            Term::Chain(first, rest) => rest
                .iter()
                .try_fold(self.value(first)?, |left, (operator, right)| operator.apply(&left, &self.value(right)?))?,
            Term::Exists(inner) => match self.value(inner) {
                Err(Error::MissingProperty(_)) => false.into(),
                value => value.map(|_| true)?.into(),
            },
            Term::Case(parts) => self.value(&parts[if self.truth(&parts[0])? { 1 } else { 2 }])?,
            Term::First(list, count) => match self.value(list)? {
                Scalar::List(items) => Scalar::List(items.into_iter().take(*count).collect()),
                other => other,
            },
            Term::Call(function, arguments) => {
                let arguments: SmallVec<[_; 4]> =
                    arguments.iter().map(|argument| self.value(argument)).collect::<Result<_, _>>()?;
                function.call(&arguments)?
            }
        })
    }
}

impl Operator {
    fn apply(self, left: &Scalar<'_>, right: &Scalar<'_>) -> Result<Scalar<'static>, Error> {
        let number =
            |value: &Scalar<'_>| value.to_number().ok_or_else(|| Error::NotANumber(value.to_text()[..].into()));
        let calculate =
            |calculate: fn(Number, Number) -> Number| Ok(Scalar::Number(calculate(number(left)?, number(right)?)));
        match self {
            Operator::Or | Operator::And => unreachable!("they need not evaluate their right side"),
            Operator::Is(order) | Operator::IsNot(order) => match (left.compare(right), order) {
                (found @ Some(_), _) | (found, Ordering::Equal) => {
                    Ok(((found == Some(order)) == (self == Operator::Is(order))).into())
                }
                (None, _) => number(left).and(number(right)).map(|_| false.into()),
            },
            Operator::Add => calculate(|left, right| left + right),
            Operator::Subtract => calculate(|left, right| left - right),
            Operator::Multiply => calculate(|left, right| left * right),
            Operator::Divide => calculate(|left, right| left / right),
            Operator::Remainder => calculate(|left, right| left % right),
            Operator::Power => calculate(|left, right| left.to_f64().powf(right.to_f64()).into()),
        }
    }
}
