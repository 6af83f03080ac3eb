//! The ACL file (`aclfile`): lines of `user name rule ...`, and comments. ACL SAVE does not keep the comments.

use std::fmt::Write;

use super::rule::{RuleContext, RuleError, has_spaces, join_selectors};
use super::user::User;
use crate::base::quoting::{ONLY_CR_LINE_ENDS, has_only_cr_line_ends};
use crate::base::spelling;

/// Parses the text of an ACL file. `file` is the name of the file for error messages. If any line is invalid, returns
/// the errors of all lines, joined in one line of text.
pub fn parse(
    text: &[u8],
    file: &str,
    context: RuleContext<'_>,
    mut next_id: impl FnMut() -> u64,
) -> Result<Vec<User>, String> {
    if has_only_cr_line_ends(text) {
        return Err(format!("{file}: {ONLY_CR_LINE_ENDS}"));
    }
    let mut users: Vec<User> = Vec::new();
    let mut errors = String::new();
    for (index, line) in text.split(|byte| *byte == b'\n').enumerate() {
        let (line, number) = (line.trim_ascii(), index + 1);
        if line.is_empty() || line.starts_with(b"#") {
            continue;
        }
        let words: Vec<&[u8]> = line.split(|byte| *byte == b' ').collect();
        // Writing to the string `errors` cannot fail, so the result of `write!` is ignored.
        let _ = match &words[..] {
            [b"user", name, rest @ ..] => {
                let shown = String::from_utf8_lossy(name);
                if has_spaces(name) {
                    write!(errors, "'{file}:{number}: username '{shown}' contains invalid characters. ")
                } else if users.iter().any(|user| *user.name == **name) {
                    write!(errors, "WARNING: Duplicate user '{shown}' found on line {number}. ")
                } else {
                    let mut user = User::new(name, next_id(), context);
                    apply_rules(&mut user, rest, &format!("{file}:{number}"), context, &mut errors);
                    users.push(user);
                    Ok(())
                }
            }
            _ => write!(errors, "{file}:{number} should start with user keyword followed by the username. "),
        };
    }
    if errors.is_empty() {
        return Ok(users);
    }
    errors.push_str("WARNING: ACL errors detected, no change to the previously active ACL rules was performed");
    Err(errors)
}

/// Applies rules to a new user and appends error messages to `errors`.
///
/// - Each unknown command or category is reported with its rule.
/// - For other errors, only the first is reported. Its rule is shown only if it cannot be a password.
fn apply_rules(user: &mut User, words: &[&[u8]], location: &str, context: RuleContext<'_>, errors: &mut String) {
    let joined = match join_selectors(words) {
        Ok(joined) => joined,
        Err(_) => return errors.push_str(&format!("{location}: Unmatched parenthesis in selector definition.")),
    };
    let mut has_reported = false;
    for (rule, number) in joined.iter().zip(1..) {
        match user.apply(rule.trim_ascii(), context) {
            Ok(()) => {}
            Err(error @ RuleError::UnknownCommandOrCategory) => {
                let shown = String::from_utf8_lossy(rule);
                errors.push_str(&format!("{location}: Error in applying operation '{shown}': {}. ", error.text()));
            }
            Err(error) if !has_reported => {
                errors.push_str(&format!("{location}: {}. {} ", error.text(), describe(rule, number)));
                has_reported = true;
            }
            Err(_) => {}
        }
    }
}

/// Names a rule for an error. `number` is 1 for the first rule after the name of the user.
fn describe(rule: &[u8], number: usize) -> String {
    const COMMON_WORDS: [&str; 9] = [
        "nopass",
        "resetpass",
        "reset",
        "allkeys",
        "resetkeys",
        "allchannels",
        "resetchannels",
        "allcommands",
        "nocommands",
    ];
    let shown = String::from_utf8_lossy(rule);
    match spelling::nearest(&shown, COMMON_WORDS) {
        _ if shown.starts_with(['+', '-', '~', '%', '&']) => format!("See the rule '{shown}'."),
        // A misspelled keyword has only letters. Any other word may be a password that lacks its `>`.
        Some(meant) if rule.iter().all(u8::is_ascii_lowercase) => {
            format!("See the rule '{shown}'. Did you mean '{meant}'?")
        }
        Some(meant) => format!("See rule {number} after the name. Did you mean '{meant}'?"),
        None => format!("See rule {number} after the name."),
    }
}

/// Returns the text of an ACL file with these users.
pub fn format<'u>(users: impl Iterator<Item = &'u User>) -> Vec<u8> {
    users.flat_map(|user| [b"user ", &user.describe()[..], b"\n"].concat()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::acl::catalogue;

    fn read_text(text: &str) -> Result<Vec<User>, String> {
        let catalogue = catalogue::test_catalogue();
        parse(text.as_bytes(), "u.acl", RuleContext { catalogue: &catalogue, all_channels: false }, || 1)
    }

    #[test]
    fn files() {
        let text =
            "user alice on nopass ~* &* +@all\n\n  user bob off resetchannels -@all (~a* resetchannels -@all +get)\r\n";
        let users = read_text(text).unwrap();
        assert_eq!(users.len(), 2);
        assert_eq!(read_text(&String::from_utf8(format(users.iter())).unwrap()).unwrap(), users);
    }

    #[test]
    fn errors_include_the_line() {
        let end = "WARNING: ACL errors detected, no change to the previously active ACL rules was performed";
        for (text, expected) in [
            ("user a on\nuser a off", "WARNING: Duplicate user 'a' found on line 2. "),
            ("# a comment\nno", "u.acl:2 should start with user keyword followed by the username. "),
            ("user", "u.acl:1 should start with user keyword followed by the username. "),
            (
                "user a +nosuch",
                "u.acl:1: Error in applying operation '+nosuch': Unknown command or category name in ACL. ",
            ),
            ("\nuser a secret #1", "u.acl:2: Syntax error. See rule 1 after the name. "),
            ("user a on >secret alkeys", "u.acl:1: Syntax error. See the rule 'alkeys'. Did you mean 'allkeys'? "),
            ("user a on allkeys7", "u.acl:1: Syntax error. See rule 2 after the name. Did you mean 'allkeys'? "),
            ("user a on %X~k", "u.acl:1: Syntax error. See the rule '%X~k'. "),
            ("user a (+get", "u.acl:1: Unmatched parenthesis in selector definition."),
        ] {
            assert_eq!(read_text(text), Err(format!("{expected}{end}")), "{text}");
        }
    }
}
