//! The value of a directive that is a password. It can have any bytes.

use super::directive::{Directive, ParseState, RewriteAction};
use super::line::ConfigLine;
use super::value::{DirectiveValue, as_bytes, one_line, single_argument};

/// Empty if the directive is not set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Password(Vec<u8>);

impl Password {
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl From<&str> for Password {
    fn from(text: &str) -> Password {
        Password(text.into())
    }
}

impl DirectiveValue for Password {
    fn assign(&mut self, directive: &Directive, arguments: &[&str], state: &mut ParseState) -> Result<(), String> {
        self.assign_bytes(directive, &as_bytes(arguments), state)
    }

    fn assign_bytes(&mut self, _: &Directive, arguments: &[&[u8]], _: &mut ParseState) -> Result<(), String> {
        self.0 = single_argument(arguments)?.to_vec();
        Ok(())
    }

    /// A password that is not UTF-8 is shown with escapes.
    fn to_text(&self, _: &Directive) -> String {
        String::from_utf8(self.0.clone()).unwrap_or_else(|_| self.0.escape_ascii().to_string())
    }

    fn rewrite_action(&self, _: &Self, directive: &Directive) -> RewriteAction {
        if self.is_empty() { RewriteAction::Remove } else { one_line(ConfigLine::text(directive, &self.0), true) }
    }
}
