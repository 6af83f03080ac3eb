//! Decodes the escapes of JSON strings, for values and for paths.

/// Returns the character for the letter after a backslash. `u` needs [`unicode`] instead.
pub(crate) fn short(letter: u8) -> Option<char> {
    Some(match letter {
        b'"' | b'\\' | b'/' => letter.into(),
        b'b' => '\x08',
        b'f' => '\x0c',
        b'n' => '\n',
        b'r' => '\r',
        b't' => '\t',
        _ => return None,
    })
}

/// Decodes `\uXXXX` at the start of `text`, or a surrogate pair of such escapes. Returns the character and the number
/// of bytes. Half a pair has no character: JavaScript leaves it when it cuts a string inside an emoji.
pub(crate) fn unicode(text: &[u8]) -> Option<(Option<char>, usize)> {
    const ESCAPE_BYTES: usize = 6;
    let unit = |text: &[u8]| {
        let digits = text.strip_prefix(b"\\u")?.first_chunk::<4>()?;
        digits.iter().try_fold(0, |unit, digit| Some(unit << 4 | char::from(*digit).to_digit(16)? as u16))
    };
    let first = unit(text)?;
    let second = std::iter::once_with(|| unit(&text[ESCAPE_BYTES..])).flatten();
    let character = char::decode_utf16([first].into_iter().chain(second)).next()?.ok();
    Some((character, ESCAPE_BYTES * character.map_or(1, char::len_utf16)))
}
