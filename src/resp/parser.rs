//! The request parser. It parses RESP arrays of bulk strings without copying them, and inline commands.
//!
//! [`parse`] always starts at the beginning of a request. [`resume_parse`] remembers its position, so it does not parse
//! earlier parts of a large request again. Both return the same result, wherever the request is split. For an
//! incomplete request, they return [`Parsed::Incomplete`] with the minimum number of bytes needed.
//!
//! Source: the Redis serialization protocol specification. Limits and error texts are those of Redis 7.2.

use crate::base::number::parse_i64;
use crate::base::quoting::split_arguments;

/// Maximum number of arguments in a request.
pub const ARGUMENTS_MAX: i64 = i32::MAX as i64;
/// Maximum length of an inline request, and of a header line such as `*3` or `$5`, in bytes.
pub const INLINE_BYTES_MAX: usize = 64 * 1024;
/// Limits for clients that are not authenticated: number of arguments, and bytes of one argument.
pub const UNAUTHENTICATED_ARGUMENTS_MAX: i64 = 10;
pub const UNAUTHENTICATED_BULK_BYTES_MAX: i64 = 16 * 1024;

/// Limits for the requests of a client.
#[derive(Clone, Copy, Debug)]
pub struct RequestLimits {
    /// Maximum length of an argument in bytes (`proto-max-bulk-len`).
    pub bulk_bytes_max: i64,
    /// If false, the stricter `UNAUTHENTICATED_*` limits also apply.
    pub authenticated: bool,
}

/// The result of parsing one request.
#[derive(Debug, PartialEq, Eq)]
pub enum Parsed {
    /// A complete request of `consumed` bytes. Its arguments were appended. An empty request has none.
    Complete { consumed: usize },
    /// A complete inline request. Its arguments are copies, because quotes and escapes are removed.
    Inline { consumed: usize, arguments: Vec<Vec<u8>> },
    /// The request needs at least `needed` bytes in total. `argument_at` is the start of the incomplete argument, or 0
    /// if it is not known.
    Incomplete { needed: usize, argument_at: usize },
    /// The bytes are not a valid request. The client gets the error, and the connection is closed.
    Malformed(ProtocolError),
}

/// Why a request is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProtocolError {
    InlineTooBig,
    UnbalancedQuotes,
    MultibulkHeaderTooBig,
    MultibulkLength,
    MultibulkLengthUnauthenticated,
    BulkHeaderTooBig,
    /// A bulk string starts with this byte instead of `$`.
    ExpectedDollar(u8),
    BulkLength,
    BulkLengthUnauthenticated,
}

impl ProtocolError {
    /// Returns the text that follows `-ERR Protocol error: `.
    pub fn text(self) -> Vec<u8> {
        let text: &[u8] = match self {
            ProtocolError::InlineTooBig => b"too big inline request",
            ProtocolError::UnbalancedQuotes => b"unbalanced quotes in request",
            ProtocolError::MultibulkHeaderTooBig => b"too big mbulk count string",
            ProtocolError::MultibulkLength => b"invalid multibulk length",
            ProtocolError::MultibulkLengthUnauthenticated => b"unauthenticated multibulk length",
            ProtocolError::BulkHeaderTooBig => b"too big bulk count string",
            ProtocolError::ExpectedDollar(byte) => return [b"expected '$', got '".as_slice(), &[byte], b"'"].concat(),
            ProtocolError::BulkLength => b"invalid bulk length",
            ProtocolError::BulkLengthUnauthenticated => b"unauthenticated bulk length",
        };
        text.to_vec()
    }
}

/// Parses one request at the start of `input` and appends its arguments to `arguments`. If the result is not
/// [`Parsed::Complete`], some arguments may already be appended; the caller must remove them.
#[inline]
pub fn parse<'a>(input: &'a [u8], limits: RequestLimits, arguments: &mut Vec<&'a [u8]>) -> Parsed {
    match input.first() {
        None => Parsed::Incomplete { needed: 1, argument_at: 0 },
        Some(b'*') => parse_multibulk(input, limits, arguments),
        Some(_) => parse_inline(input),
    }
}

/// Parses a header line such as `*3`. Returns the number and the length of the line, or `Ok(None)` if the line is
/// incomplete.
#[inline(always)]
fn read_header(
    input: &[u8],
    too_big: ProtocolError,
    invalid: ProtocolError,
) -> Result<Option<(i64, usize)>, ProtocolError> {
    if let Some((number, used)) = read_short_header(input, input.first().copied().unwrap_or_default()) {
        return Ok(Some((number as i64, used)));
    }
    read_long_header(input, too_big, invalid)
}

/// Parses a header line with one to three digits, the common case. Returns the number and the length of the line. It
/// reads eight bytes at once, so it returns `None` near the end of the buffer.
#[inline(always)]
fn read_short_header(input: &[u8], kind: u8) -> Option<(usize, usize)> {
    const ONE_DIGIT: u64 = u64::from_le_bytes(*b"\0\0\r\n\0\0\0\0");
    const ONE_DIGIT_MASK: u64 = u64::from_le_bytes(*b"\xff\0\xff\xff\0\0\0\0");
    const TWO_DIGITS: u64 = u64::from_le_bytes(*b"\0\0\0\r\n\0\0\0");
    const TWO_DIGITS_MASK: u64 = u64::from_le_bytes(*b"\xff\0\0\xff\xff\0\0\0");
    const THREE_DIGITS: u64 = u64::from_le_bytes(*b"\0\0\0\0\r\n\0\0");
    const THREE_DIGITS_MASK: u64 = u64::from_le_bytes(*b"\xff\0\0\0\xff\xff\0\0");
    let word = u64::from_le_bytes(*input.first_chunk()?);
    let [first, second, third] = [8, 16, 24].map(|shift| usize::from(((word >> shift) as u8).wrapping_sub(b'0')));
    if word & ONE_DIGIT_MASK == ONE_DIGIT | u64::from(kind) && first < 10 {
        return Some((first, 4));
    }
    let start = (first.wrapping_sub(1) < 9 && second < 10).then_some(first * 10 + second)?;
    if word & TWO_DIGITS_MASK == TWO_DIGITS | u64::from(kind) {
        return Some((start, 5));
    }
    (word & THREE_DIGITS_MASK == THREE_DIGITS | u64::from(kind) && third < 10).then_some((start * 10 + third, 6))
}

/// Parses any header line.
fn read_long_header(
    input: &[u8],
    too_big: ProtocolError,
    invalid: ProtocolError,
) -> Result<Option<(i64, usize)>, ProtocolError> {
    let Some(end) = header_end(input, too_big)? else { return Ok(None) };
    match parse_i64(&input[1..end]) {
        Some(value) => Ok(Some((value, end + 2))),
        None => Err(invalid),
    }
}

/// Returns the position of the `\r` that ends a header line, or `Ok(None)` if the line is incomplete.
#[inline]
fn header_end(input: &[u8], too_big: ProtocolError) -> Result<Option<usize>, ProtocolError> {
    let searched = &input[..input.len().min(INLINE_BYTES_MAX + 1)];
    let Some(end) = memchr::memchr(b'\r', searched) else {
        return if input.len() > INLINE_BYTES_MAX { Err(too_big) } else { Ok(None) };
    };
    // Wait for the byte after `\r`. Like Redis, do not check that it is `\n`.
    Ok((end + 2 <= input.len()).then_some(end))
}

#[inline(always)]
fn parse_multibulk<'a>(input: &'a [u8], limits: RequestLimits, arguments: &mut Vec<&'a [u8]>) -> Parsed {
    let (count, at) = match read_short_header(input, b'*') {
        Some((count, at)) if count <= UNAUTHENTICATED_ARGUMENTS_MAX as usize => (count as i64, at),
        _ => match read_count(input, limits) {
            Ok(count) => count,
            Err(outcome) => return outcome,
        },
    };
    let mut rest = &input[at..];
    for _ in 0..count {
        let argument;
        (argument, rest) = match read_short_bulk(rest, limits) {
            Some(parts) => parts,
            None => match read_bulk(input, input.len() - rest.len(), limits) {
                Ok((start, end)) => (&input[start..end], &input[end + 2..]),
                Err(outcome) => return outcome,
            },
        };
        arguments.push(argument);
    }
    Parsed::Complete { consumed: input.len() - rest.len() }
}

/// The state of a request that has arrived in part. On the next call, `input` must start with the same bytes.
#[derive(Debug, Default)]
pub struct PartialRequest {
    /// Position of the next argument.
    position: usize,
    /// Number of arguments that are not parsed yet.
    arguments_left: i64,
    /// Start and end of each parsed argument.
    argument_ranges: Vec<(usize, usize)>,
}

/// Like [`parse`], but continues where the last call with the same `partial` ended.
pub fn resume_parse<'a>(
    input: &'a [u8],
    limits: RequestLimits,
    partial: &mut PartialRequest,
    arguments: &mut Vec<&'a [u8]>,
) -> Parsed {
    if partial.arguments_left == 0 {
        if input.first() != Some(&b'*') {
            return parse(input, limits, arguments);
        }
        match read_count(input, limits) {
            Ok((count, at)) => {
                *partial = PartialRequest { position: at, arguments_left: count.max(0), argument_ranges: Vec::new() }
            }
            Err(outcome) => return outcome,
        }
    }
    while partial.arguments_left > 0 {
        match read_bulk(input, partial.position, limits) {
            Ok((start, end)) => {
                partial.argument_ranges.push((start, end));
                partial.position = end + 2;
                partial.arguments_left -= 1;
            }
            Err(outcome) => return outcome,
        }
    }
    let done = std::mem::take(partial);
    arguments.extend(done.argument_ranges.iter().map(|(start, end)| &input[*start..*end]));
    Parsed::Complete { consumed: done.position }
}

/// Returns the number of arguments of a request, and the position of the first one.
fn read_count(input: &[u8], limits: RequestLimits) -> Result<(i64, usize), Parsed> {
    let (count, at) = match read_header(input, ProtocolError::MultibulkHeaderTooBig, ProtocolError::MultibulkLength) {
        Ok(Some(header)) => header,
        Ok(None) => return Err(Parsed::Incomplete { needed: input.len() + 1, argument_at: 0 }),
        Err(error) => return Err(Parsed::Malformed(error)),
    };
    if count > ARGUMENTS_MAX {
        return Err(Parsed::Malformed(ProtocolError::MultibulkLength));
    }
    if count > UNAUTHENTICATED_ARGUMENTS_MAX && !limits.authenticated {
        return Err(Parsed::Malformed(ProtocolError::MultibulkLengthUnauthenticated));
    }
    Ok((count, at))
}

/// Returns the bulk string at the start of `input`, and the bytes after it. Returns `None` unless the string is complete
/// and has less than 1,000 bytes.
#[inline(always)]
fn read_short_bulk(input: &[u8], limits: RequestLimits) -> Option<(&[u8], &[u8])> {
    let (length, used) = read_short_header(input, b'$')?;
    let (bulk, rest) = input.split_at_checked(used + length + 2)?;
    (length as i64 <= limits.bulk_bytes_max).then(|| (&bulk[used..used + length], rest))
}

/// Returns the start and the end of the bulk string whose header begins at `at`.
#[inline(never)]
fn read_bulk(input: &[u8], at: usize, limits: RequestLimits) -> Result<(usize, usize), Parsed> {
    let rest = &input[at..];
    match rest.first() {
        None => return Err(Parsed::Incomplete { needed: at + 1, argument_at: 0 }),
        Some(b'$') => {}
        Some(&other) => {
            // Like Redis, find the end of the line before checking the first byte.
            return Err(match header_end(rest, ProtocolError::BulkHeaderTooBig) {
                Ok(Some(_)) => Parsed::Malformed(ProtocolError::ExpectedDollar(other)),
                Ok(None) => Parsed::Incomplete { needed: input.len() + 1, argument_at: 0 },
                Err(error) => Parsed::Malformed(error),
            });
        }
    }
    let (length, used) = match read_header(rest, ProtocolError::BulkHeaderTooBig, ProtocolError::BulkLength) {
        Ok(Some(header)) => header,
        Ok(None) => return Err(Parsed::Incomplete { needed: input.len() + 1, argument_at: 0 }),
        Err(error) => return Err(Parsed::Malformed(error)),
    };
    if length < 0 || length > limits.bulk_bytes_max {
        return Err(Parsed::Malformed(ProtocolError::BulkLength));
    }
    if length > UNAUTHENTICATED_BULK_BYTES_MAX && !limits.authenticated {
        return Err(Parsed::Malformed(ProtocolError::BulkLengthUnauthenticated));
    }
    let start = at + used;
    let end = start + length as usize;
    if end + 2 > input.len() {
        return Err(Parsed::Incomplete { needed: end + 2, argument_at: start });
    }
    Ok((start, end))
}

fn parse_inline(input: &[u8]) -> Parsed {
    let searched = &input[..input.len().min(INLINE_BYTES_MAX + 1)];
    let Some(newline) = memchr::memchr(b'\n', searched) else {
        return if input.len() > INLINE_BYTES_MAX {
            Parsed::Malformed(ProtocolError::InlineTooBig)
        } else {
            Parsed::Incomplete { needed: input.len() + 1, argument_at: 0 }
        };
    };
    let line = &input[..newline];
    let line = line.strip_suffix(b"\r").unwrap_or(line);
    match split_arguments(line) {
        Some(arguments) => Parsed::Inline { consumed: newline + 1, arguments },
        None => Parsed::Malformed(ProtocolError::UnbalancedQuotes),
    }
}

/// Returns the words of each array in `bytes`. Returns `None` unless the bytes are whole arrays of bulk strings.
pub fn parse_arrays(mut bytes: &[u8]) -> Option<Vec<Vec<&[u8]>>> {
    let (limits, mut arrays) = (RequestLimits { bulk_bytes_max: i64::MAX, authenticated: true }, Vec::new());
    while !bytes.is_empty() {
        let mut words = Vec::new();
        let Parsed::Complete { consumed } = parse(bytes, limits, &mut words) else { return None };
        arrays.push(words);
        bytes = &bytes[consumed..];
    }
    Some(arrays)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: RequestLimits = RequestLimits { bulk_bytes_max: 512 * 1024 * 1024, authenticated: true };

    fn read(input: &[u8]) -> (Parsed, Vec<&[u8]>) {
        let mut arguments = Vec::new();
        let parsed = parse(input, LIMITS, &mut arguments);
        (parsed, arguments)
    }

    #[test]
    fn incomplete_and_complete_requests() {
        let request = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$12\r\nhello\r\nworld\r\n";
        for cut in 0..request.len() {
            let (parsed, _) = read(&request[..cut]);
            let Parsed::Incomplete { needed, .. } = parsed else { panic!("cut at {cut}: {parsed:?}") };
            assert!(needed > cut && needed <= request.len());
        }
        let mut more = request.to_vec();
        more.extend_from_slice(b"*1\r\n");
        let (parsed, arguments) = read(&more);
        assert_eq!(parsed, Parsed::Complete { consumed: request.len() });
        assert_eq!(arguments, [b"SET".as_slice(), b"k", b"hello\r\nworld"]);
    }

    #[test]
    fn a_request_in_parts_is_resumed() {
        let request = b"*3\r\n$3\r\nSET\r\n$0\r\n\r\n$12\r\nhello\r\nworld\r\n*1\r\n";
        let (mut partial, end) = (PartialRequest::default(), request.len() - 4);
        for arrived in 0..end {
            let parsed = resume_parse(&request[..arrived], LIMITS, &mut partial, &mut Vec::new());
            assert!(
                matches!(parsed, Parsed::Incomplete { needed, .. } if needed > arrived && needed <= end),
                "{arrived}"
            );
        }
        let mut arguments = Vec::new();
        assert_eq!(resume_parse(request, LIMITS, &mut partial, &mut arguments), Parsed::Complete { consumed: end });
        assert_eq!(arguments, [b"SET".as_slice(), b"", b"hello\r\nworld"]);
        let parsed = resume_parse(b"*0\r\n", LIMITS, &mut partial, &mut Vec::new());
        assert_eq!(parsed, Parsed::Complete { consumed: 4 });
    }

    #[test]
    fn empty_and_negative_counts_are_requests_without_arguments() {
        assert_eq!(read(b"*0\r\n"), (Parsed::Complete { consumed: 4 }, vec![]));
        assert_eq!(read(b"*-10\r\n"), (Parsed::Complete { consumed: 6 }, vec![]));
        assert_eq!(read(b"\r\n").0, Parsed::Inline { consumed: 2, arguments: vec![] });
    }

    #[test]
    fn malformed_requests_have_their_own_errors() {
        let malformed = |input: &[u8]| match read(input).0 {
            Parsed::Malformed(error) => error,
            other => panic!("{other:?}"),
        };
        assert_eq!(malformed(b"*2147483648\r\n"), ProtocolError::MultibulkLength);
        assert_eq!(malformed(b"*x\r\n"), ProtocolError::MultibulkLength);
        assert_eq!(malformed(b"*1\r\n$-1\r\n"), ProtocolError::BulkLength);
        assert_eq!(malformed(b"*1\r\n$536870913\r\n"), ProtocolError::BulkLength);
        assert_eq!(malformed(b"*1\r\nfoo\r\n"), ProtocolError::ExpectedDollar(b'f'));
        assert_eq!(read(b"*1\r\nfoo\r").0, Parsed::Incomplete { needed: 9, argument_at: 0 });
        assert_eq!(malformed(b"GET \"k\r\n"), ProtocolError::UnbalancedQuotes);
        assert_eq!(malformed(&[b'a'; INLINE_BYTES_MAX + 1]), ProtocolError::InlineTooBig);
        let limits = RequestLimits { authenticated: false, ..LIMITS };
        assert_eq!(
            parse(b"*11\r\n", limits, &mut Vec::new()),
            Parsed::Malformed(ProtocolError::MultibulkLengthUnauthenticated)
        );
        assert_eq!(
            parse(b"*2\r\n$16385\r\n", limits, &mut Vec::new()),
            Parsed::Malformed(ProtocolError::BulkLengthUnauthenticated)
        );
    }

    #[test]
    fn a_low_limit_applies_to_complete_and_incomplete_requests() {
        let limits = RequestLimits { bulk_bytes_max: 10, authenticated: true };
        let whole = b"*2\r\n$10\r\n0123456789\r\n$11\r\n0123456789a\r\n";
        for arrived in [whole.len(), whole.len() - 1] {
            let outcome = parse(&whole[..arrived], limits, &mut Vec::new());
            assert_eq!(outcome, Parsed::Malformed(ProtocolError::BulkLength), "{arrived} bytes");
        }
    }

    #[test]
    fn quotes_in_inline_requests_are_removed() {
        let expected = vec![b"SET".to_vec(), b"k".to_vec(), b"a b\x01".to_vec()];
        assert_eq!(read(b"SET k \"a b\\x01\"\r\nPING").0, Parsed::Inline { consumed: 17, arguments: expected });
    }
}
