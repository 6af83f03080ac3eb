//! Large strings that are parts of replies, but are not copied to the output. A reply shares such a string with its key
//! until the socket has taken it. So many slow readers of one value need no additional memory.

use std::ops::Range;

use crate::store::shared_string::SharedString;

/// Length of the shortest string that a reply shares, as in Redis.
pub const ATTACHED_BYTES_MIN: usize = 16 << 10;

/// The strings of one output, each with the position at which it belongs. The positions ascend. A string always follows
/// its header, so a string at the position `n` belongs to the first `n` bytes of the output.
#[derive(Default)]
pub struct Attachments {
    strings: Vec<(usize, SharedString)>,
    bytes: usize,
}

impl Attachments {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.strings.is_empty()
    }

    /// Returns the length of all strings together.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn push(&mut self, at: usize, string: SharedString) {
        assert!(self.strings.last().map_or(0, |(last, _)| *last) < at, "a string follows its header");
        self.bytes += string.len();
        self.strings.push((at, string));
    }

    /// Must be called when the output is cut to `len` bytes.
    #[inline]
    pub fn truncate(&mut self, len: usize) {
        if !self.is_empty() {
            self.split_off(len);
        }
    }

    /// Removes the strings of the output after its first `len` bytes. Returns them with their positions in that rest.
    pub fn split_off(&mut self, len: usize) -> Attachments {
        let (mut rest, first) = (Attachments::default(), self.strings.partition_point(|(at, _)| *at <= len));
        self.strings.drain(first..).for_each(|(at, string)| rest.push(at - len, string));
        self.bytes -= rest.bytes;
        rest
    }

    /// Adds the strings of another output, which now begins at the position `start`.
    pub fn append(&mut self, start: usize, other: Attachments) {
        other.strings.into_iter().for_each(|(at, string)| self.push(start + at, string));
    }

    /// Must be called when a range of the output is replaced by `new_len` other bytes.
    pub fn replace_range(&mut self, range: Range<usize>, new_len: usize) {
        let rest = self.split_off(range.end);
        self.truncate(range.start);
        self.append(range.start + new_len, rest);
    }

    /// Returns each string with the bytes of `output` before it, and then the remaining bytes of `output`.
    pub fn split<'a>(&'a self, output: &'a [u8]) -> (impl Iterator<Item = (&'a [u8], &'a SharedString)>, &'a [u8]) {
        let starts = std::iter::once(0).chain(self.strings.iter().map(|(at, _)| *at));
        let pairs = starts.zip(&self.strings).map(move |(start, (at, string))| (&output[start..*at], string));
        (pairs, &output[self.strings.last().map_or(0, |(at, _)| *at)..])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn joined(attachments: &Attachments, output: &str) -> String {
        let (pairs, rest) = attachments.split(output.as_bytes());
        let parts: Vec<&[u8]> = pairs.flat_map(|(before, string)| [before, &string[..]]).chain([rest]).collect();
        assert_eq!(parts.concat().len(), output.len() + attachments.bytes());
        String::from_utf8(parts.concat()).unwrap()
    }

    #[test]
    fn strings_stay_with_their_replies() {
        let mut attachments = Attachments::default();
        for (at, text) in [(1, "one"), (3, "two"), (5, "three")] {
            attachments.push(at, text.as_bytes().to_vec().into());
        }
        assert_eq!(joined(&attachments, "()[]<>"), "(one)[two]<three>");
        attachments.replace_range(2..4, 5);
        assert_eq!(joined(&attachments, "()error<>"), "(one)error<three>");
        assert_eq!(joined(&attachments.split_off(7), "<>"), "<three>");
        attachments.truncate(2);
        assert_eq!(joined(&attachments, "()"), "(one)");
        attachments.truncate(0);
        assert_eq!(joined(&attachments, ""), "");
    }
}
