//! One line of a configuration file: writes it and splits it into words.
//!
//! CONFIG REWRITE can only write a [`ConfigLine`], and each constructor quotes its arguments. So the parser reads the
//! same arguments again, whatever bytes they have.

use super::directive::{Directive, MULTI_ARG};
use crate::base::quoting::{quote, quote_if_needed, split_arguments};

/// A directive with its arguments, without a line end.
pub struct ConfigLine(String);

impl ConfigLine {
    /// Creates a line with one argument, which is always in quotes, as Redis writes texts.
    pub fn text(directive: &Directive, text: &[u8]) -> ConfigLine {
        ConfigLine(format!("{} {}", directive.name, quote(text)))
    }

    /// Creates a line with these arguments. An empty list is written as `""`.
    pub fn words(directive: &Directive, words: impl IntoIterator<Item = impl AsRef<[u8]>>) -> ConfigLine {
        let words: Vec<String> = words.into_iter().map(|word| quote_if_needed(word.as_ref()).into_owned()).collect();
        let arguments = match &words[..] {
            [] => quote(b""),
            // The parser splits the only argument of such a directive a second time.
            [only] if directive.has_flag(MULTI_ARG) => quote_if_needed(only.as_bytes()).into_owned(),
            _ => words.join(" "),
        };
        ConfigLine(format!("{} {arguments}", directive.name))
    }

    pub fn into_text(self) -> String {
        self.0
    }
}

/// Splits a line into the name of the directive and its arguments. Returns `None` if its quotes are unbalanced.
pub fn split_line(line: &[u8]) -> Option<Vec<Vec<u8>>> {
    split_arguments(line).or_else(|| split_unquoted_user(line))
}

/// Splits a `user` line in the form in which earlier versions of CONFIG REWRITE wrote it: quotes are part of the words.
/// Returns `None` for a line of another form.
fn split_unquoted_user(line: &[u8]) -> Option<Vec<Vec<u8>>> {
    let words: Vec<&[u8]> = line.split(|byte| *byte == b' ').collect();
    let [b"user", _name, b"on" | b"off", rules @ ..] = &words[..] else { return None };
    let rules = rules.strip_prefix(&[&b"nopass"[..]]).unwrap_or(rules);
    let has_flag = matches!(rules, [b"sanitize-payload" | b"skip-sanitize-payload", ..]);
    // CONFIG REWRITE writes only hashes of passwords. A missing quote must not shorten a password that a person wrote.
    let has_password = rules.iter().any(|rule| matches!(rule, [b'>' | b'"' | b'\'', ..]));
    (has_flag && !has_password).then(|| words.iter().map(|word| word.to_vec()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{find_directive, load_text};

    #[test]
    fn a_single_address_survives_the_second_split() {
        let (bind, _) = find_directive("bind").unwrap();
        for addresses in [&["a"][..], &["o'b"], &["a\nport 1"], &["a b", "\""], &[]] {
            let ConfigLine(line) = ConfigLine::words(bind, addresses);
            assert_eq!(load_text(&line).unwrap().bind, addresses, "{line}");
        }
    }

    #[test]
    fn users_that_earlier_versions_wrote_without_quotes_are_read() {
        let line = br#"user o'brien on nopass sanitize-payload ~{"tenant":1}* resetchannels -@all"#;
        assert_eq!(split_line(line).unwrap().join(&b' '), line);
        for wrong in ["user a on ~o'brien", "user a on sanitize-payload >\"b c", "requirepass o'brien"] {
            assert_eq!(split_line(wrong.as_bytes()), None, "{wrong}");
        }
    }
}
