//! The longest common subsequence of two strings, and its position in both strings.
//!
//! There may be several subsequences of the maximum length. The table is filled and read in the same order as in Redis,
//! so the result is the same.

/// A range of bytes that occurs in both strings: its first and last position in each string.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LcsMatch {
    pub first: (u32, u32),
    pub second: (u32, u32),
}

impl LcsMatch {
    pub fn byte_count(&self) -> u32 {
        self.first.1 - self.first.0 + 1
    }
}

/// Dynamic programming table. Cell (i, j) is the length of the longest common subsequence of `first[..i]` and
/// `second[..j]`.
pub struct LcsTable<'a> {
    first: &'a [u8],
    second: &'a [u8],
    /// One row per prefix of `first`, one column per prefix of `second`.
    lengths: Vec<u32>,
}

/// Returns the size of the table in bytes for strings of these lengths, or `None` if the size does not fit into a
/// `usize`.
pub fn table_bytes(first: usize, second: usize) -> Option<usize> {
    (first + 1).checked_mul(second + 1)?.checked_mul(size_of::<u32>())
}

impl<'a> LcsTable<'a> {
    /// Fills the table. Returns `None` if there is not enough memory. The strings must be shorter than 2^32 - 1 bytes.
    pub fn new(first: &'a [u8], second: &'a [u8]) -> Option<LcsTable<'a>> {
        let columns = second.len() + 1;
        let cells = columns.checked_mul(first.len() + 1)?;
        let mut lengths = Vec::new();
        lengths.try_reserve_exact(cells).ok()?;
        lengths.resize(cells, 0u32);
        let mut above = 0;
        for &byte in first {
            let (done, current) = lengths.split_at_mut(above + columns);
            let (above_row, row) = (&done[above..], &mut current[..columns]);
            let mut left = 0;
            for (at, &other) in second.iter().enumerate() {
                left = if byte == other { above_row[at] + 1 } else { above_row[at + 1].max(left) };
                row[at + 1] = left;
            }
            above += columns;
        }
        Some(LcsTable { first, second, lengths })
    }

    fn length_at(&self, first: usize, second: usize) -> u32 {
        self.lengths[first * (self.second.len() + 1) + second]
    }

    /// Returns the length of the subsequence.
    pub fn length(&self) -> u32 {
        self.length_at(self.first.len(), self.second.len())
    }

    /// Calls `visit` with the positions of each byte of the subsequence, the last one first.
    fn backtrack(&self, mut visit: impl FnMut(usize, usize)) {
        let (mut i, mut j) = (self.first.len(), self.second.len());
        while i > 0 && j > 0 {
            if self.first[i - 1] == self.second[j - 1] {
                i -= 1;
                j -= 1;
                visit(i, j);
            } else if self.length_at(i - 1, j) > self.length_at(i, j - 1) {
                i -= 1;
            } else {
                j -= 1;
            }
        }
    }

    /// Returns the subsequence.
    pub fn subsequence(&self) -> Vec<u8> {
        let mut text = Vec::with_capacity(self.length() as usize);
        self.backtrack(|i, _| text.push(self.first[i]));
        text.reverse();
        text
    }

    /// Returns the ranges of the subsequence in both strings, the last one first.
    pub fn matches(&self) -> Vec<LcsMatch> {
        let mut matches: Vec<LcsMatch> = Vec::new();
        self.backtrack(|i, j| {
            let (i, j) = (i as u32, j as u32);
            match matches.last_mut() {
                Some(last) if last.first.0 == i + 1 && last.second.0 == j + 1 => {
                    (last.first.0, last.second.0) = (i, j);
                }
                _ => matches.push(LcsMatch { first: (i, i), second: (j, j) }),
            }
        });
        matches
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_documented_example() {
        let table = LcsTable::new(b"ohmytext", b"mynewtext").unwrap();
        assert_eq!((table.length(), &table.subsequence()[..]), (6, &b"mytext"[..]));
        let expected = [LcsMatch { first: (4, 7), second: (5, 8) }, LcsMatch { first: (2, 3), second: (0, 1) }];
        assert_eq!(table.matches(), expected);
    }

    #[test]
    fn strings_without_common_bytes() {
        for (first, second) in [("", ""), ("a", ""), ("", "a"), ("a", "b")] {
            let table = LcsTable::new(first.as_bytes(), second.as_bytes()).unwrap();
            assert_eq!((table.length(), table.subsequence(), table.matches()), (0, vec![], vec![]));
        }
        assert_eq!(table_bytes(2, 3), Some(48));
        assert_eq!(table_bytes(usize::MAX - 1, 3), None);
    }

    #[test]
    fn matches_are_in_both_strings() {
        let mut rng = crate::base::random::Rng::from_seed(3);
        for _ in 0..300 {
            let mut string = || -> Vec<u8> { (0..rng.below(12)).map(|_| b'a' + rng.below(3) as u8).collect() };
            let (first, second) = (string(), string());
            let table = LcsTable::new(&first, &second).unwrap();
            let text = table.subsequence();
            assert_eq!(text.len(), table.length() as usize);
            let mut joined = Vec::new();
            for found in table.matches().iter().rev() {
                let part = &first[found.first.0 as usize..=found.first.1 as usize];
                assert_eq!(part, &second[found.second.0 as usize..=found.second.1 as usize]);
                assert_eq!(part.len(), found.byte_count() as usize);
                joined.extend_from_slice(part);
            }
            assert_eq!(joined, text);
        }
    }
}
