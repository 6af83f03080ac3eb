//! Finds the ends of RESP2 and RESP3 replies without decoding them, so that a router can copy their bytes.

use crate::base::number::parse_i64;

/// A line with a number has at most this length.
const NUMBER_LINE_BYTES_MAX: usize = 24;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scanned {
    /// A reply ends after this many bytes.
    Complete(usize),
    /// This many bytes belong to a reply that goes on. The next call must get the other bytes again.
    Partial(usize),
    Invalid,
}

/// The position inside of a reply that arrives in pieces.
#[derive(Debug, Default)]
pub struct ReplyScanner {
    /// Number of values that have not begun yet.
    missing_values: u64,
    /// The rest of a string, with its line end.
    missing_bytes: u64,
    is_in_line: bool,
}

impl ReplyScanner {
    /// Returns true between two replies.
    #[inline]
    pub fn is_at_start(&self) -> bool {
        self.missing_values == 0 && self.missing_bytes == 0 && !self.is_in_line
    }

    #[inline]
    pub fn scan(&mut self, bytes: &[u8]) -> Scanned {
        let (mut at, mut has_begun) = (0, !self.is_at_start());
        loop {
            let rest = &bytes[at..];
            if self.missing_bytes > 0 {
                let count = self.missing_bytes.min(rest.len() as u64);
                self.missing_bytes -= count;
                at += count as usize;
            } else if self.is_in_line {
                let end = memchr::memchr(b'\n', rest);
                self.is_in_line = end.is_none();
                at += end.map_or(rest.len(), |end| end + 1);
            }
            if self.missing_bytes > 0 || self.is_in_line {
                return Scanned::Partial(at);
            } else if has_begun && self.missing_values == 0 {
                return Scanned::Complete(at);
            }
            let Some(kind) = bytes.get(at) else { return Scanned::Partial(at) };
            let mut values = 0;
            match kind {
                b'+' | b'-' | b':' | b'_' | b'#' | b',' | b'(' => self.is_in_line = true,
                b'$' | b'=' | b'!' | b'*' | b'~' | b'>' | b'%' | b'|' => {
                    let Some((number, length)) = number_line(&bytes[at..]) else {
                        let is_short = bytes.len() - at < NUMBER_LINE_BYTES_MAX && !bytes[at..].contains(&b'\n');
                        return if is_short { Scanned::Partial(at) } else { Scanned::Invalid };
                    };
                    at += length;
                    match (kind, u64::try_from(number)) {
                        (_, Err(_)) => {}
                        (b'$' | b'=' | b'!', Ok(count)) => self.missing_bytes = count + 2,
                        (b'%', Ok(count)) => values = 2 * count,
                        // An attribute comes before its value.
                        (b'|', Ok(count)) => values = 2 * count + 1,
                        (_, Ok(count)) => values = count,
                    }
                }
                _ => return Scanned::Invalid,
            }
            (self.missing_values, has_begun) = (self.missing_values.saturating_sub(1).saturating_add(values), true);
        }
    }
}

/// Returns the number after the first byte, and the length of its line.
#[inline]
fn number_line(bytes: &[u8]) -> Option<(i64, usize)> {
    let end = bytes.iter().take(NUMBER_LINE_BYTES_MAX).position(|byte| *byte == b'\n')?;
    Some((parse_i64(bytes.get(1..end.checked_sub(1)?)?)?, end + 1))
}

/// Returns the complete replies at the start of `bytes`.
pub fn replies(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> + Clone {
    std::iter::from_fn(move || match ReplyScanner::default().scan(bytes) {
        Scanned::Complete(length) => bytes.split_off(..length),
        Scanned::Partial(_) | Scanned::Invalid => None,
    })
}

/// Returns the items of an array, a set or a push message, or the names and values of a map. Other replies have none.
pub fn items(reply: &[u8]) -> impl Iterator<Item = &[u8]> + Clone {
    let head = number_line(reply).filter(|_| b"*~>%".contains(&reply[0]));
    replies(head.map_or(&[][..], |(_, length)| &reply[length..]))
}

pub fn integer(reply: &[u8]) -> Option<i64> {
    number_line(reply).filter(|_| reply[0] == b':').map(|(number, _)| number)
}

/// Returns the bytes of a bulk string, or of a verbatim string without its format.
pub fn text(reply: &[u8]) -> Option<&[u8]> {
    let (count, length) = number_line(reply)?;
    let text = reply[length..].get(..usize::try_from(count).ok()?)?;
    match reply[0] {
        b'$' => Some(text),
        b'=' => text.get("txt:".len()..),
        _ => None,
    }
}

pub fn is_null(reply: &[u8]) -> bool {
    matches!(reply, b"_\r\n" | b"$-1\r\n" | b"*-1\r\n")
}

pub fn is_error(reply: &[u8]) -> bool {
    matches!(reply.first(), Some(b'-' | b'!'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Rng;

    fn random_reply(rng: &mut Rng, depth: u64) -> String {
        let count = rng.below(4) as usize;
        let mut values = |count: usize| (0..count).map(|_| random_reply(rng, depth - 1)).collect::<String>();
        match (depth, count) {
            (0, _) => {
                let kinds =
                    ["+OK", "-ERR a\rb", ":-1", "_", "$-1", "*-1", "$3\r\n\r\n*", "=5\r\ntxt:a", ",1.5", "$0\r\n"];
                format!("{}\r\n", kinds[rng.below(kinds.len() as u64) as usize])
            }
            (1, 1) => format!("|1\r\n{}", values(3)),
            (2, _) => format!("%{count}\r\n{}", values(2 * count)),
            _ => format!("*{count}\r\n{}", values(count)),
        }
    }

    #[test]
    fn replies_end_at_the_same_bytes_wherever_they_are_cut() {
        let mut rng = Rng::from_seed(1);
        for round in 0..2000 {
            let wanted: Vec<String> = (0..3).map(|_| random_reply(&mut rng, round % 4)).collect();
            let (all, mut scanner) = (wanted.concat().into_bytes(), ReplyScanner::default());
            let (mut found, mut start, mut at, mut end) = (Vec::new(), 0, 0, 0);
            while at < all.len() {
                end = all.len().min(end + rng.below(6) as usize);
                match scanner.scan(&all[at..end]) {
                    Scanned::Complete(length) => {
                        found.push(String::from_utf8(all[start..at + length].to_vec()).unwrap());
                        (start, at) = (at + length, at + length);
                    }
                    Scanned::Partial(length) => at += length,
                    Scanned::Invalid => panic!("{wanted:?}"),
                }
            }
            assert_eq!(found, wanted);
        }
    }

    #[test]
    fn values_are_read_and_other_bytes_are_refused() {
        let found: Vec<&[u8]> = items(b"*3\r\n:-7\r\n=6\r\ntxt:ab\r\n$-1\r\n").collect();
        assert_eq!((integer(found[0]), text(found[1]), text(found[2])), (Some(-7), Some(&b"ab"[..]), None));
        for bytes in ["?", "$x\r\n", "*\n", "$11111111111111111111111111111"] {
            assert_eq!(ReplyScanner::default().scan(bytes.as_bytes()), Scanned::Invalid, "{bytes}");
        }
    }
}
