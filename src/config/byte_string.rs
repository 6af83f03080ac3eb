//! The value of a directive that can have any bytes: a password, a file name, or a name that users choose.

use std::ffi::OsStr;
use std::fmt;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use super::directive::{Directive, ParseState, RewriteAction};
use super::value::{DirectiveValue, as_bytes, check_text, single_argument, text_rewrite_action};
use crate::base::quoting::escape;

/// Empty if the directive is not set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ByteString(Vec<u8>);

impl ByteString {
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub fn as_path(&self) -> &Path {
        Path::new(OsStr::from_bytes(&self.0))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl From<&str> for ByteString {
    fn from(text: &str) -> ByteString {
        ByteString(text.into())
    }
}

impl AsRef<Path> for ByteString {
    fn as_ref(&self) -> &Path {
        self.as_path()
    }
}

/// A value that is not UTF-8 is shown with escapes.
impl fmt::Display for ByteString {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&str::from_utf8(&self.0).map_or_else(|_| escape(&self.0, &[]), Into::into))
    }
}

impl DirectiveValue for ByteString {
    fn assign(&mut self, directive: &Directive, arguments: &[&str], state: &mut ParseState) -> Result<(), String> {
        self.assign_bytes(directive, &as_bytes(arguments), state)
    }

    fn assign_bytes(
        &mut self,
        directive: &Directive,
        arguments: &[&[u8]],
        state: &mut ParseState,
    ) -> Result<(), String> {
        let argument = single_argument(arguments)?;
        // The checks treat each byte that is not UTF-8 as one ordinary character.
        let parts = argument.utf8_chunks().map(|chunk| chunk.valid().to_owned() + &"_".repeat(chunk.invalid().len()));
        check_text(directive, &parts.collect::<String>(), state)?;
        self.0 = argument.to_vec();
        Ok(())
    }

    fn to_text(&self, _: &Directive) -> String {
        self.to_string()
    }

    fn to_bytes(&self, _: &Directive) -> Vec<u8> {
        self.0.clone()
    }

    fn rewrite_action(&self, default: &Self, directive: &Directive) -> RewriteAction {
        text_rewrite_action(directive, &self.0, self != default)
    }
}
