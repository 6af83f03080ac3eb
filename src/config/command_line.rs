//! The command line of the server: an optional file, `-` for standard input, then `--directive value ...`.
//!
//! The directives become lines of configuration text. They override the file and standard input.
//!
//! - A directive takes all arguments up to the next `--name`.
//! - Its first argument is a value even if it starts with `--`, as in `--requirepass --secret`.
//! - `--save` is the exception: before another `--name` or at the end, it means `save ""`.
//! - Name and value may also be one argument, as in `"--port 6380"`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use crate::base::quoting::{quote, split_arguments};

/// The parsed command line.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CommandLine {
    pub file: Option<PathBuf>,
    pub from_stdin: bool,
    /// Configuration text with one line for each directive.
    pub directives: Vec<u8>,
}

/// Parses the arguments after the program name. The caller must first remove `--version`, `--help` and
/// `--check-config`.
pub fn parse_command_line(arguments: &[OsString]) -> CommandLine {
    let mut parsed = CommandLine::default();
    let last = arguments.len().saturating_sub(1);
    // The last directive has no argument yet.
    let mut wants_value = false;
    for (index, argument) in arguments.iter().enumerate() {
        let bytes = argument.as_bytes();
        if index == 0 && !bytes.starts_with(b"-") {
            parsed.file = Some(PathBuf::from(argument));
        } else if bytes == b"-" && (index == 0 || index == last) {
            parsed.from_stdin = true;
        } else if !wants_value && bytes.starts_with(b"--") {
            if !parsed.directives.is_empty() {
                parsed.directives.push(b'\n');
            }
            parsed.directives.extend_from_slice(&bytes[2..]);
            parsed.directives.push(b' ');
            wants_value = split_arguments(bytes).is_some_and(|words| words.len() == 1);
            let next = arguments.get(index + 1);
            if wants_value
                && bytes.eq_ignore_ascii_case(b"--save")
                && next.is_none_or(|next| next.as_bytes().starts_with(b"--"))
            {
                parsed.directives.extend_from_slice(b"\"\"");
                wants_value = false;
            }
        } else {
            parsed.directives.extend_from_slice(quote(bytes).as_bytes());
            parsed.directives.push(b' ');
            wants_value = false;
        }
    }
    parsed
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(arguments: &[&str]) -> CommandLine {
        let arguments: Vec<OsString> = arguments.iter().map(OsString::from).collect();
        parse_command_line(&arguments)
    }

    fn directives(arguments: &[&str]) -> String {
        String::from_utf8(parse(arguments).directives).unwrap()
    }

    #[test]
    fn file_and_standard_input() {
        assert_eq!(parse(&[]), CommandLine::default());
        let parsed = parse(&["/etc/cairn.conf", "--port", "1", "-"]);
        assert_eq!(parsed.file, Some(PathBuf::from("/etc/cairn.conf")));
        assert!(parsed.from_stdin);
        assert_eq!(parsed.directives, b"port \"1\" ");
        assert!(parse(&["-", "--port", "1"]).from_stdin);
        assert!(parse(&["-", "--port", "1"]).file.is_none());
    }

    #[test]
    fn directives_become_lines() {
        assert_eq!(directives(&["--port", "6379", "--port", "6380"]), "port \"6379\" \nport \"6380\" ");
        assert_eq!(directives(&["--save", "900", "1", "--port", "1"]), "save \"900\" \"1\" \nport \"1\" ");
        assert_eq!(directives(&["--port 6380", "--hz", "5"]), "port 6380 \nhz \"5\" ");
        assert_eq!(directives(&["--requirepass", "--x", "--hz", "5"]), "requirepass \"--x\" \nhz \"5\" ");
        assert_eq!(directives(&["--requirepass", "\"quoted\""]), "requirepass \"\\\"quoted\\\"\" ");
        assert_eq!(directives(&["-x"]), "\"-x\" ");
    }

    #[test]
    fn save_without_arguments_is_empty() {
        assert_eq!(directives(&["--save", "--port", "1"]), "save \"\"\nport \"1\" ");
        assert_eq!(directives(&["--save"]), "save \"\"");
        assert_eq!(directives(&["--save", ""]), "save \"\" ");
    }
}
