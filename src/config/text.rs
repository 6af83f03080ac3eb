//! Parses and formats text in configuration files: integers, memory sizes, lists of CPUs and templates.

/// Parses a decimal integer like C's `strtoll`: leading spaces, a sign and leading zeros are allowed. Text after the
/// number is not. An empty text is 0. Numbers out of range become the nearest `i64`.
pub fn parse_lenient_integer(text: &str) -> Option<i64> {
    if text.is_empty() {
        return Some(0);
    }
    let trimmed = text.trim_start_matches([' ', '\t', '\n', '\r', '\x0b', '\x0c']);
    let (negative, digits) = match trimmed.as_bytes().first()? {
        b'-' => (true, &trimmed[1..]),
        b'+' => (false, &trimmed[1..]),
        _ => (false, trimmed),
    };
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let limit = if negative { i64::MIN } else { i64::MAX };
    let signed = if negative { format!("-{digits}") } else { digits.to_string() };
    Some(signed.parse().unwrap_or(limit))
}

/// Parses an octal number such as 700 or 0700.
pub fn parse_octal(text: &str) -> Option<i64> {
    let digits = text.trim_start_matches([' ', '\t']);
    i64::from_str_radix(digits, 8).ok()
}

/// Parses a memory size: digits and an optional unit. The units b, k, kb, m, mb, g and gb ignore case; k is 1000 and kb
/// is 1024.
pub fn parse_memory(text: &str) -> Option<u64> {
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    let unit: u64 = match text[digits..].to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "k" => 1000,
        "kb" => 1 << 10,
        "m" => 1_000_000,
        "mb" => 1 << 20,
        "g" => 1_000_000_000,
        "gb" => 1 << 30,
        _ => return None,
    };
    let amount: u64 = match &text[..digits] {
        "" => 0,
        digits => digits.parse().ok()?,
    };
    amount.checked_mul(unit)
}

/// Formats a memory size in the largest binary unit that divides it.
pub fn format_memory(bytes: u64) -> String {
    for (unit, name) in [(1u64 << 30, "gb"), (1 << 20, "mb"), (1 << 10, "kb")] {
        if bytes != 0 && bytes.is_multiple_of(unit) {
            return format!("{}{name}", bytes / unit);
        }
    }
    bytes.to_string()
}

/// Returns the CPUs of a list such as `0-3`, `0,2` or `0-10:2`, in order. Returns `None` if the list is invalid.
pub fn parse_cpu_list(text: &str) -> Option<Vec<usize>> {
    const CPUS_MAX: usize = 4096;
    let number = |text: &str| {
        let digits = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        if digits { text.parse::<usize>().ok().filter(|cpu| *cpu < CPUS_MAX) } else { None }
    };
    let mut cpus = Vec::new();
    for part in text.split(',') {
        let (range, stride) = match part.split_once(':') {
            Some((range, stride)) => (range, number(stride).filter(|stride| *stride > 0)?),
            None => (part, 1),
        };
        let (first, last) = match range.split_once('-') {
            Some((first, last)) => (number(first)?, number(last)?),
            None => (number(range)?, number(range)?),
        };
        if first > last {
            return None;
        }
        cpus.extend((first..=last).step_by(stride));
    }
    Some(cpus)
}

/// Replaces `{name}` in a template with `lookup(name)`. `{{` stands for `{`. Removes spaces at both ends. Returns
/// `None` if a name is unknown or a brace is not closed.
pub fn expand_template(template: &str, lookup: impl Fn(&str) -> Option<String>) -> Option<String> {
    let mut out = String::new();
    let mut rest = template;
    while let Some(brace) = rest.find('{') {
        out.push_str(&rest[..brace]);
        rest = &rest[brace + 1..];
        if let Some(after) = rest.strip_prefix('{') {
            out.push('{');
            rest = after;
            continue;
        }
        let end = rest.find('}')?;
        out.push_str(&lookup(&rest[..end])?);
        rest = &rest[end + 1..];
    }
    out.push_str(rest);
    Some(out.trim_matches(' ').to_string())
}

/// Returns the error text of the operating system without Rust's "(os error N)".
pub fn os_error_text(error: &std::io::Error) -> String {
    let text = error.to_string();
    match text.find(" (os error") {
        Some(end) => text[..end].to_string(),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lenient_integers() {
        assert_eq!(parse_lenient_integer("007"), Some(7));
        assert_eq!(parse_lenient_integer(" -7"), Some(-7));
        assert_eq!(parse_lenient_integer(""), Some(0));
        assert_eq!(parse_lenient_integer("7x"), None);
    }

    #[test]
    fn memory_sizes() {
        assert_eq!(parse_memory("1k"), Some(1000));
        assert_eq!(parse_memory("1KB"), Some(1024));
        assert_eq!(parse_memory("5Mb"), Some(5 << 20));
        assert_eq!(parse_memory("2g"), Some(2_000_000_000));
        assert_eq!(parse_memory("1GB"), Some(1 << 30));
        assert_eq!(parse_memory("0"), Some(0));
        for bad in ["-1", "1kk", "1.5m", "x", "99999999999999999999", "99999999999gb"] {
            assert_eq!(parse_memory(bad), None, "{bad:?}");
        }
        assert_eq!(format_memory(0), "0");
        assert_eq!(format_memory(1000), "1000");
        assert_eq!(format_memory(256 << 20), "256mb");
        assert_eq!(format_memory(3 << 30), "3gb");
    }

    #[test]
    fn cpu_lists() {
        assert_eq!(parse_cpu_list("0"), Some(vec![0]));
        assert_eq!(parse_cpu_list("0,2-4"), Some(vec![0, 2, 3, 4]));
        assert_eq!(parse_cpu_list("0-6:3,9"), Some(vec![0, 3, 6, 9]));
        for bad in ["", "a", "3-1", "0-4:0", "0,", "1-", "0-99999999"] {
            assert_eq!(parse_cpu_list(bad), None, "{bad:?}");
        }
    }

    #[test]
    fn templates() {
        let known = |name: &str| (name == "port").then(|| "7".to_string());
        assert_eq!(expand_template(" p={port} {{ ", known).unwrap(), "p=7 {");
        assert_eq!(expand_template("{nope}", known), None);
        assert_eq!(expand_template("{port", known), None);
        assert_eq!(expand_template("x{", known), None);
    }
}
