//! Puts users' text into formats that consist of lines, so that it never becomes another line, word or field.
//!
//! | format | function | read back by |
//! |---|---|---|
//! | configuration files, selectors of ACL rules, manifests, MONITOR | [`quote`], [`quote_if_needed`] | [`split_arguments`] |
//! | the server log, INFO, CLIENT LIST, messages of the tool | [`escape`] | people and monitoring tools |
//!
//! The quoting rules are those of Redis, which also apply to inline requests:
//!
//! - `"..."` allows the escapes `\n \r \t \b \a \xHH`. A backslash before any other byte stands for that byte.
//! - `'...'` allows only `\'`.
//! - White space or the end of the line must follow a closing quote.

use std::borrow::Cow;
use std::fmt::Write;
use std::io;

/// Returns `bytes` in double quotes, as printable ASCII. [`split_arguments`] reads the result as one argument.
pub fn quote(bytes: &[u8]) -> String {
    let mut quoted = String::with_capacity(bytes.len() + 2);
    push_quoted(&mut quoted, bytes);
    quoted
}

/// Appends what [`quote`] returns.
pub fn push_quoted(line: &mut String, bytes: &[u8]) {
    line.push('"');
    for &byte in bytes {
        match byte {
            b'\\' | b'"' => line.extend(['\\', char::from(byte)]),
            b' '..=b'~' => line.push(char::from(byte)),
            _ => push_escaped_byte(line, byte),
        }
    }
    line.push('"');
}

/// Like [`quote`], but returns a plain word unchanged.
pub fn quote_if_needed(bytes: &[u8]) -> Cow<'_, str> {
    match str::from_utf8(bytes) {
        Ok(word) if !word.is_empty() && is_one_word(word) && !word.contains(['"', '\'']) => word.into(),
        _ => quote(bytes).into(),
    }
}

/// Returns true if `text` has no white space and no control characters.
pub fn is_one_word(text: &str) -> bool {
    !text.contains(|character: char| character.is_whitespace() || character.is_control())
}

/// Returns true for the bytes of IP addresses and host names. No format needs quotes for them.
pub fn is_address_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b".:-_%".contains(&byte)
}

/// Returns `bytes` as text for a part of one line. Replaces line ends, other control characters, invalid UTF-8 and the
/// `separators` of the format by escapes: `\n`, `\x2c`, `\u2028`. A space in `separators` stands for all white space.
///
/// Backslashes stay, so that quoted text stays readable. A valid line of JSON stays valid and keeps its meaning.
pub fn escape<'t>(bytes: &'t [u8], separators: &[char]) -> Cow<'t, str> {
    let is_special = |character: char| {
        // Python and JavaScript also end a line at the line separator and the paragraph separator of Unicode.
        character.is_control()
            || matches!(character, '\u{2028}' | '\u{2029}')
            || separators.contains(&if character.is_whitespace() { ' ' } else { character })
    };
    // Most text is printable ASCII, which is faster to check.
    let is_plain_ascii = separators.is_empty() && bytes.iter().all(|byte| matches!(byte, b' '..=b'~'));
    if let Some(plain) = str::from_utf8(bytes).ok().filter(|text| is_plain_ascii || !text.contains(is_special)) {
        return plain.into();
    }
    let mut text = String::with_capacity(bytes.len() + 8);
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                _ if !is_special(character) => text.push(character),
                '\0'..='~' => push_escaped_byte(&mut text, character as u8),
                // JSON allows these characters in a string, and has only this escape for them.
                _ => drop(write!(text, "\\u{:04x}", u32::from(character))),
            }
        }
        chunk.invalid().iter().for_each(|byte| push_escaped_byte(&mut text, *byte));
    }
    text.into()
}

/// Returns `text` as one line: [`escape`] for a format without separators.
pub fn one_line(text: &str) -> Cow<'_, str> {
    escape(text.as_bytes(), &[])
}

/// A writer for log messages, which arrive as one whole message in each call. Writes each message as exactly one line.
pub struct OneLineWriter<W>(pub W);

impl<W: io::Write> io::Write for OneLineWriter<W> {
    fn write(&mut self, message: &[u8]) -> io::Result<usize> {
        let line = escape(message.strip_suffix(b"\n").unwrap_or(message), &[]) + "\n";
        self.0.write_all(line.as_bytes())?;
        Ok(message.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

fn push_escaped_byte(text: &mut String, byte: u8) {
    match byte {
        b'\n' => text.push_str("\\n"),
        b'\r' => text.push_str("\\r"),
        b'\t' => text.push_str("\\t"),
        7 => text.push_str("\\a"),
        8 => text.push_str("\\b"),
        // Writing to a string cannot fail.
        _ => drop(write!(text, "\\x{byte:02x}")),
    }
}

/// Splits `line` into arguments. Returns `None` if a quote is not closed, or if text follows a closing quote.
pub fn split_arguments(line: &[u8]) -> Option<Vec<Vec<u8>>> {
    let mut arguments = Vec::new();
    let mut rest = line;
    loop {
        let start = rest.iter().position(|byte| !is_space(*byte)).unwrap_or(rest.len());
        rest = &rest[start..];
        if rest.is_empty() || rest[0] == 0 {
            return Some(arguments);
        }
        let (argument, used) = parse_argument(rest)?;
        arguments.push(argument);
        rest = &rest[used..];
    }
}

fn parse_argument(text: &[u8]) -> Option<(Vec<u8>, usize)> {
    let mut argument = Vec::new();
    let mut at = 0;
    while let Some(&byte) = text.get(at) {
        match byte {
            b' ' | b'\n' | b'\r' | b'\t' | 0 => break,
            b'"' | b'\'' => {
                at = parse_quoted(text, at + 1, byte, &mut argument)?;
                return match text.get(at) {
                    Some(after) if !is_space(*after) => None,
                    _ => Some((argument, at)),
                };
            }
            _ => argument.push(byte),
        }
        at += 1;
    }
    Some((argument, at))
}

/// Appends the text up to the closing `quote` to `argument`. Returns the position after that quote.
fn parse_quoted(text: &[u8], mut at: usize, quote: u8, argument: &mut Vec<u8>) -> Option<usize> {
    loop {
        let byte = *text.get(at)?;
        if byte == quote {
            return Some(at + 1);
        }
        let escaped = text.get(at + 1).copied();
        match (byte, escaped) {
            (b'\\', Some(b'\'')) if quote == b'\'' => {
                argument.push(b'\'');
                at += 2;
            }
            (b'\\', Some(b'x')) if quote == b'"' && hex_pair(&text[at + 2..]).is_some() => {
                argument.extend(hex_pair(&text[at + 2..]));
                at += 4;
            }
            (b'\\', Some(escaped)) if quote == b'"' => {
                argument.push(match escaped {
                    b'n' => b'\n',
                    b'r' => b'\r',
                    b't' => b'\t',
                    b'b' => 8,
                    b'a' => 7,
                    other => other,
                });
                at += 2;
            }
            _ => {
                argument.push(byte);
                at += 1;
            }
        }
    }
}

/// Returns true for the bytes that C's `isspace` accepts. Rust's `is_ascii_whitespace` lacks the vertical tab.
fn is_space(byte: u8) -> bool {
    byte.is_ascii_whitespace() || byte == 0x0b
}

fn hex_pair(text: &[u8]) -> Option<u8> {
    let digit = |byte: u8| char::from(byte).to_digit(16);
    Some((digit(*text.first()?)? * 16 + digit(*text.get(1)?)?) as u8)
}

/// The error for a file for which [`has_only_cr_line_ends`] is true.
pub const ONLY_CR_LINE_ENDS: &str = "The lines end with CR instead of LF, so the first comment would hide all of them";

/// Returns true if a file begins with a comment, and has CR but no LF. A parser would read all of it as one comment.
pub fn has_only_cr_line_ends(content: &[u8]) -> bool {
    let content = content.trim_ascii();
    content.starts_with(b"#") && content.contains(&b'\r') && !content.contains(&b'\n')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(line: &str) -> Option<Vec<String>> {
        Some(
            split_arguments(line.as_bytes())?
                .into_iter()
                .map(|argument| String::from_utf8(argument).unwrap())
                .collect(),
        )
    }

    #[test]
    fn quotes_and_escapes() {
        assert_eq!(split("  a  b\t c ").unwrap(), ["a", "b", "c"]);
        assert_eq!(split(r#""a b" 'c d' "\x41\n\q" '\''"#).unwrap(), ["a b", "c d", "A\nq", "'"]);
        assert_eq!(split(r#""""#).unwrap(), [""]);
        assert_eq!(split("\x0b\x0ca \x0bb\x0bc").unwrap(), ["a", "b\x0bc"]);
        assert_eq!(split(""), Some(vec![]));
        for unbalanced in [r#""a"#, "'a", r#""a"b"#, r#""a\""#] {
            assert_eq!(split(unbalanced), None, "{unbalanced}");
        }
    }

    #[test]
    fn all_texts_of_two_bytes_are_read_back_equal() {
        for bytes in (0..=u16::MAX).map(u16::to_be_bytes) {
            let words = [&bytes[..], &bytes[1..], b""];
            for line in [words.map(quote).join(" "), words.map(quote_if_needed).join(" ")] {
                assert_eq!(split_arguments(line.as_bytes()).unwrap(), words, "{line}");
                assert_eq!(one_line(&line), line);
            }
        }
        assert_eq!(quote_if_needed(r"~é\*".as_bytes()), r"~é\*");
    }

    #[test]
    fn escapes_replace_only_what_the_format_cannot_hold() {
        assert_eq!(one_line("a\r\nb\x1b\x7f\u{85}\u{2028}"), r"a\r\nb\x1b\u007f\u0085\u2028");
        assert_eq!(one_line(r#"é "a\n" b=c,d"#), r#"é "a\n" b=c,d"#);
        assert_eq!(escape(b"a,b=c d\xff", &[',', '=']), r"a\x2cb\x3dc d\xff");
        assert_eq!(escape("a b\u{a0}".as_bytes(), &[' ']), r"a\x20b\u00a0");
    }
}
