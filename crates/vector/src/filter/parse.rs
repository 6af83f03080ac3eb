//! Turns the text of a filter into steps for a stack. It uses no recursion, so only the length has a limit.

use super::json::{parse_number, string_length, unescape};
use super::{Constant, Filter, FilterError, Operator, Step};

const TEXT_BYTES_MAX: usize = 1 << 20;
/// Each member of the attributes is compared with all names.
const NAMES_MAX: usize = 256;

/// A longer sign comes before the signs that it begins with.
const OPERATORS: [(&str, Operator); 17] = [
    ("**", Operator::Power),
    ("*", Operator::Multiply),
    ("/", Operator::Divide),
    ("%", Operator::Remainder),
    ("+", Operator::Add),
    ("-", Operator::Subtract),
    (">=", Operator::AtLeast),
    (">", Operator::Above),
    ("<=", Operator::AtMost),
    ("<", Operator::Below),
    ("==", Operator::Equal),
    ("!=", Operator::Different),
    ("in", Operator::In),
    ("and", Operator::And),
    ("&&", Operator::And),
    ("or", Operator::Or),
    ("||", Operator::Or),
];

/// Something that waits for its right operand.
#[derive(Clone, Copy, PartialEq)]
enum Open {
    Parenthesis,
    Not,
    Operator(Operator),
}

impl Operator {
    fn precedence(self) -> u8 {
        match self {
            Operator::Or => 0,
            Operator::And => 1,
            Operator::Above | Operator::AtLeast | Operator::Below | Operator::AtMost => 2,
            Operator::Equal | Operator::Different | Operator::In => 2,
            Operator::Add | Operator::Subtract => 3,
            Operator::Multiply | Operator::Divide | Operator::Remainder => 4,
            Operator::Power => 5,
        }
    }
}

struct Parser<'t> {
    rest: &'t [u8],
    open: Vec<Open>,
    filter: Filter,
}

impl Filter {
    pub fn parse(text: &[u8]) -> Result<Filter, FilterError> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(FilterError::TooLong { bytes_max: TEXT_BYTES_MAX });
        }
        let filter = Filter { names: Vec::new(), steps: Vec::new(), text_bytes: text.len() };
        let mut parser = Parser { rest: text.trim_ascii_start(), open: Vec::new(), filter };
        match parser.expression() {
            _ if parser.filter.names.len() > NAMES_MAX => Err(FilterError::TooManyNames { count_max: NAMES_MAX }),
            Some(()) => Ok(parser.filter),
            None => Err(FilterError::Syntax { offset: text.len() - parser.rest.len() }),
        }
    }
}

impl Parser<'_> {
    fn skip(&mut self, count: usize) {
        self.rest = self.rest[count..].trim_ascii_start();
    }

    fn take(&mut self, sign: &str) -> bool {
        let is_next = self.rest.starts_with(sign.as_bytes());
        self.skip(if is_next { sign.len() } else { 0 });
        is_next
    }

    /// Reads the whole text. Returns `None` at the place of an error.
    fn expression(&mut self) -> Option<()> {
        loop {
            if self.take("(") {
                self.open.push(Open::Parenthesis);
                continue;
            } else if self.take("!") || self.take("not") {
                self.open.push(Open::Not);
                continue;
            }
            self.operand()?;
            while self.rest.starts_with(b")") {
                self.close(0);
                self.open.pop()?;
                self.skip(1);
            }
            if self.rest.is_empty() {
                self.close(0);
                return self.open.is_empty().then_some(());
            }
            let (_, operator) = OPERATORS.into_iter().find(|(sign, _)| self.take(sign))?;
            // Only powers are calculated from right to left.
            self.close(operator.precedence() + u8::from(operator == Operator::Power));
            self.open.push(Open::Operator(operator));
        }
    }

    /// Turns the waiting operators into steps, if they have at least this precedence.
    fn close(&mut self, precedence: u8) {
        loop {
            self.filter.steps.push(match self.open.last() {
                Some(Open::Not) => Step::Not,
                Some(Open::Operator(operator)) if operator.precedence() >= precedence => Step::Apply(*operator),
                _ => return,
            });
            self.open.pop();
        }
    }

    fn operand(&mut self) -> Option<()> {
        let step = if let Some(name) = self.rest.strip_prefix(b".") {
            let name = &name[..name.iter().take_while(|it| it.is_ascii_alphanumeric() || b"_-".contains(it)).count()];
            let names = &mut self.filter.names;
            let at = names.iter().position(|known| **known == *name).unwrap_or(names.len());
            names.extend((at == names.len()).then(|| name.into()));
            if name.is_empty() || names.len() > NAMES_MAX {
                return None;
            }
            self.skip(1 + name.len());
            Step::Member(at)
        } else if self.take("[") {
            let mut items = Vec::new();
            while !self.take("]") {
                items.push(self.constant()?);
                (self.take(",") || self.rest.starts_with(b"]")).then_some(())?;
            }
            Step::List(items)
        } else {
            Step::Constant(self.constant()?)
        };
        self.filter.steps.push(step);
        Some(())
    }

    fn constant(&mut self) -> Option<Constant> {
        let (length, constant) = match self.rest {
            [b'"' | b'\'', ..] => {
                let length = string_length(self.rest)?;
                (length, Constant::Text(unescape(&self.rest[1..length - 1]).into()))
            }
            [b'0'..=b'9', ..] | [b'-', b'0'..=b'9' | b'.', ..] => {
                let is_part =
                    |pair: &&[u8]| matches!(pair, [_, b'0'..=b'9' | b'.' | b'e' | b'E'] | [b'e' | b'E', b'+' | b'-']);
                let length = 1 + self.rest.windows(2).take_while(is_part).count();
                (length, Constant::Number(parse_number(&self.rest[..length])?))
            }
            _ => {
                let words =
                    [("null", Constant::Null), ("true", Constant::Number(1.0)), ("false", Constant::Number(0.0))];
                return words.into_iter().find(|(word, _)| self.take(word)).map(|(_, constant)| constant);
            }
        };
        self.skip(length);
        Some(constant)
    }
}
