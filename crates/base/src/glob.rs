//! Glob patterns over bytes, for KEYS, SCAN, PSUBSCRIBE, ACL rules and CONFIG GET.
//!
//! `*` matches any bytes, `?` one byte, `[abc]`, `[a-z]` and `[^a]` one byte of a class, `\x` the byte x. After a
//! mismatch, the search continues at the last `*`, never at an earlier one. So the time is at most proportional to
//! pattern length times text length, and there is no recursion.
//!
//! Two special cases are the same as in Redis: an empty text matches only an empty pattern, not `*`. A pattern with
//! more than [`STARS_MAX`] groups of `*` does not match.

/// Maximum number of `*` groups in a matching pattern. A `*` at the end does not count.
const STARS_MAX: usize = 1000;

/// Returns true if the whole `text` matches `pattern`. With `ignore_case`, ASCII letters match either case.
pub fn matches(pattern: &[u8], text: &[u8], ignore_case: bool) -> bool {
    if text.is_empty() {
        return pattern.is_empty();
    }
    let (mut at_pattern, mut at_text) = (0, 0);
    // Backtracking point for a mismatch: the pattern position after the last `*`, and the matching text position.
    let mut retry: Option<(usize, usize)> = None;
    let mut stars = 0;
    while at_text < text.len() {
        if pattern.get(at_pattern) == Some(&b'*') {
            while pattern.get(at_pattern) == Some(&b'*') {
                at_pattern += 1;
            }
            if at_pattern == pattern.len() {
                return true;
            }
            stars += 1;
            if stars > STARS_MAX {
                return false;
            }
            retry = Some((at_pattern, at_text));
            continue;
        }
        if let Some(next) = match_element(pattern, at_pattern, text[at_text], ignore_case) {
            at_pattern = next;
            at_text += 1;
            continue;
        }
        let Some((pattern_after_star, eaten_to)) = retry else {
            return false;
        };
        retry = Some((pattern_after_star, eaten_to + 1));
        at_pattern = pattern_after_star;
        at_text = eaten_to + 1;
    }
    pattern[at_pattern..].iter().all(|byte| *byte == b'*')
}

/// Returns true if the pattern matches `prefix` and each text that begins with it. The empty text does not count.
pub fn matches_all_with(pattern: &[u8], prefix: &[u8]) -> bool {
    // An escaped `*`, or one in a class, is a part of another element.
    let (mut at, mut ends_with_star) = (0, false);
    while at < pattern.len() {
        ends_with_star = pattern[at] == b'*';
        let Some(next) = (0..=u8::MAX).find_map(|byte| match_element(pattern, at, byte, false)) else { return false };
        at = next;
    }
    ends_with_star && (matches(pattern, prefix, false) || pattern.iter().all(|byte| *byte == b'*'))
}

/// Returns the pattern that matches only `text`.
pub fn escape(text: &[u8]) -> Vec<u8> {
    text.iter().flat_map(|byte| b"*?[\\".contains(byte).then_some(b'\\').into_iter().chain([*byte])).collect()
}

/// Returns true if the pattern contains `*`, `?` or `[`.
pub fn has_wildcards(pattern: &[u8]) -> bool {
    pattern.iter().any(|byte| matches!(byte, b'*' | b'?' | b'['))
}

/// Returns the unescaped bytes of `pattern` before its first wildcard. The flag is true if the pattern has no wildcard.
pub fn literal_prefix(pattern: &[u8]) -> (Vec<u8>, bool) {
    let mut prefix = Vec::new();
    let mut rest = pattern;
    loop {
        rest = match rest {
            [] => return (prefix, true),
            [b'*' | b'?' | b'[', ..] => return (prefix, false),
            [b'\\', escaped, rest @ ..] => {
                prefix.push(*escaped);
                rest
            }
            [literal, rest @ ..] => {
                prefix.push(*literal);
                rest
            }
        };
    }
}

/// Matches one byte against the pattern element at `at`. Returns the position after the element, or `None`.
fn match_element(pattern: &[u8], at: usize, byte: u8, ignore_case: bool) -> Option<usize> {
    match *pattern.get(at)? {
        b'?' => Some(at + 1),
        b'[' => match_class(pattern, at + 1, byte, ignore_case),
        b'\\' if at + 1 < pattern.len() => equal_bytes(pattern[at + 1], byte, ignore_case).then_some(at + 2),
        literal => equal_bytes(literal, byte, ignore_case).then_some(at + 1),
    }
}

/// Matches one byte against the class whose first element is at `at`. A class without `]` ends with the pattern.
fn match_class(pattern: &[u8], mut at: usize, byte: u8, ignore_case: bool) -> Option<usize> {
    let negated = pattern.get(at) == Some(&b'^');
    if negated {
        at += 1;
    }
    let mut found = false;
    loop {
        match pattern.get(at..) {
            None | Some([]) => break,
            Some([b'\\', escaped, ..]) => {
                found |= *escaped == byte;
                at += 2;
            }
            Some([b']', ..]) => {
                at += 1;
                break;
            }
            Some([first, b'-', last, ..]) => {
                found |= in_range(*first, *last, byte, ignore_case);
                at += 3;
            }
            Some([literal, ..]) => {
                found |= equal_bytes(*literal, byte, ignore_case);
                at += 1;
            }
        }
    }
    (found != negated).then_some(at)
}

/// Returns true if `byte` is in the range. As in Redis, bytes compare as signed numbers and the limits may be reversed.
fn in_range(first: u8, last: u8, byte: u8, ignore_case: bool) -> bool {
    let (mut low, mut high) = (first as i8, last as i8);
    let mut value = byte as i8;
    if low > high {
        std::mem::swap(&mut low, &mut high);
    }
    if ignore_case {
        low = (low as u8).to_ascii_lowercase() as i8;
        high = (high as u8).to_ascii_lowercase() as i8;
        value = (value as u8).to_ascii_lowercase() as i8;
    }
    low <= value && value <= high
}

fn equal_bytes(left: u8, right: u8, ignore_case: bool) -> bool {
    if ignore_case { left.eq_ignore_ascii_case(&right) } else { left == right }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fits(pattern: &str, text: &str) -> bool {
        matches(pattern.as_bytes(), text.as_bytes(), false)
    }

    #[test]
    fn literals_and_stars() {
        assert!(fits("abc", "abc"));
        assert!(!fits("abc", "abcd"));
        assert!(!fits("abcd", "abc"));
        assert!(fits("*", "x"));
        assert!(fits("a*", "a"));
        assert!(fits("a***", "a"));
        assert!(fits("*a*b*", "xxaxxbxx"));
        assert!(!fits("*a*b*", "xxbxxaxx"));
        assert!(fits("a*a", "aba"));
        assert!(!fits("a*a", "a"));
        assert!(fits("h?llo", "hello"));
        assert!(!fits("h?llo", "hllo"));
        assert!(fits("*?", "x"));
    }

    #[test]
    fn a_pattern_with_too_many_stars_does_not_match() {
        let pattern = |stars: usize| "*a".repeat(stars);
        assert!(fits(&pattern(1000), &"ba".repeat(1000)));
        assert!(fits(&(pattern(1000) + "*"), &"ba".repeat(1001)));
        assert!(!fits(&pattern(1001), &"ba".repeat(1001)));
    }

    #[test]
    fn the_empty_text_matches_only_the_empty_pattern() {
        assert!(fits("", ""));
        assert!(!fits("*", ""));
        assert!(!fits("", "a"));
    }

    #[test]
    fn classes() {
        assert!(fits("h[ae]llo", "hallo"));
        assert!(!fits("h[ae]llo", "hillo"));
        assert!(fits("h[^e]llo", "hallo"));
        assert!(!fits("h[^e]llo", "hello"));
        assert!(fits("[a-c]x", "bx"));
        assert!(fits("[c-a]x", "bx"));
        assert!(fits("[\\]]", "]"));
        assert!(fits("[a\\-z]", "-"));
        assert!(!fits("[a\\-z]", "b"));
        assert!(fits("a[bc", "ab"));
        assert!(!fits("a[bc", "ad"));
        assert!(!fits("[]", "a"));
        assert!(fits("[^]", "a"));
        assert!(!fits("[", "["));
        assert!(fits("x[^", "xy"));
    }

    #[test]
    fn escapes() {
        assert!(fits("\\*", "*"));
        assert!(!fits("\\*", "a"));
        assert!(fits("a\\", "a\\"));
        assert!(fits("\\?\\[", "?["));
    }

    #[test]
    fn case_and_bytes() {
        assert!(matches(b"HeL*", b"hello", true));
        assert!(matches(b"[a-z]", b"Q", true));
        assert!(!matches(b"[a-z]", b"Q", false));
        assert!(matches(b"\xff?\x00", b"\xff\x80\x00", false));
        assert!(matches(b"[\x80-\xff]", b"\x90", false));
    }

    #[test]
    fn costly_patterns_stay_fast() {
        let text = "a".repeat(5000);
        assert!(!fits(&("a*".repeat(STARS_MAX) + "b"), &text));
        assert!(fits(&"*a".repeat(STARS_MAX), &text));
    }

    #[test]
    fn only_a_last_star_matches_all_texts_with_a_prefix() {
        let covers = |(pattern, prefix): (&str, &str)| matches_all_with(pattern.as_bytes(), prefix.as_bytes());
        assert!([("a:*", "a:"), ("a*", "a:b"), ("[ab]?*", "bc"), ("**", ""), ("*:*", "a:")].into_iter().all(covers));
        let others = [("a:*", "a"), ("a*", ""), ("*t", "rest"), ("a\\*", "a*"), ("*[^*", "a"), ("a", "a"), ("", "")];
        assert!(!others.into_iter().any(covers));
    }

    #[test]
    fn literal_prefixes() {
        let prefix = |pattern: &str| literal_prefix(pattern.as_bytes());
        assert_eq!(prefix("abc"), (b"abc".to_vec(), true));
        assert_eq!(prefix("a\\*b\\"), (b"a*b\\".to_vec(), true));
        assert_eq!(prefix("{u}:*x"), (b"{u}:".to_vec(), false));
        assert_eq!(prefix("?"), (vec![], false));
        assert_eq!(prefix("a[b]"), (b"a".to_vec(), false));
        assert_eq!(prefix(""), (vec![], true));
    }

    #[test]
    fn wildcards_are_recognized() {
        assert!(has_wildcards(b"max*"));
        assert!(has_wildcards(b"[m]ax"));
        assert!(!has_wildcards(b"maxmemory"));
        assert!(!has_wildcards(b"a\\b"));
    }
}
