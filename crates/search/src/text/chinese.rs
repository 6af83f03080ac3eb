//! Splits Chinese text with the dictionary of the Unicode Consortium. Traditional characters become simplified ones.
//!
//! A dictionary finds the longest words, and can choose the wrong ones. `上海市` hides `上海`. So an index also stores each
//! character and each pair of neighbours, as *parts*. A word of a query matches a whole word, or all of its parts.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::LazyLock;

use hanconv::RawDictionary;
use icu_segmenter::WordSegmenter;

use super::forms::{characters, first_character, fold, folded};
use super::language::STEM_MARK;
use super::words::{Class, Role, Token, class_of};

/// Ignores the neighbours of a character, so that a word of a query changes as it does in each text.
static SIMPLIFIED: LazyLock<BTreeMap<char, char>> = LazyLock::new(|| {
    let pairs = RawDictionary::TSCharacters.iter();
    let table: BTreeMap<char, char> = pairs.filter_map(|(old, new)| old.chars().zip(new.chars()).next()).collect();
    // A few results are traditional characters themselves.
    table.iter().map(|(old, new)| (*old, *table.get(new).unwrap_or(new))).collect()
});

fn push_simplified(text: &[u8], out: &mut Vec<u8>) {
    for bytes in characters(text) {
        // Each Chinese character has at least three bytes.
        match first_character(bytes).filter(|_| bytes.len() >= 3).and_then(|it| SIMPLIFIED.get(&it)) {
            Some(simple) => out.extend_from_slice(simple.encode_utf8(&mut [0; 4]).as_bytes()),
            None => out.extend_from_slice(bytes),
        }
    }
}

/// Returns the folded text with simplified characters.
pub fn simplified(text: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len());
    push_simplified(&folded(text), &mut out);
    out
}

/// Returns true if the text has a letter of a script without spaces.
pub fn has_unspaced(text: &[u8]) -> bool {
    characters(text).filter_map(first_character).any(|it| class_of(it) == Class::Unspaced)
}

/// Visits the words at a place of the text. The parts that begin in a word follow it.
pub(super) fn split(text: &[u8], place: Range<usize>, visit: &mut dyn FnMut(Token<'_>)) {
    // The offsets of each character with its accents: in `text`, and in `simple`.
    let (mut starts, mut simple, mut buffer) = (Vec::new(), Vec::new(), Vec::new());
    let is_attached = |bytes: &&[u8]| first_character(bytes).is_some_and(|it| class_of(it) == Class::Attached);
    let (mut rest, mut end) = (characters(&text[place.clone()]).peekable(), place.start);
    while let Some(first) = rest.next() {
        let start = end;
        end += first.len() + std::iter::from_fn(|| rest.next_if(is_attached)).map(<[u8]>::len).sum::<usize>();
        if first != b"\\" {
            starts.push((start as u32, simple.len() as u32));
            push_simplified(fold(&text[start..end], &mut buffer), &mut simple);
        }
    }
    starts.push((place.end as u32, simple.len() as u32));
    let span = |from: usize, to: usize| {
        (&simple[starts[from].1 as usize..starts[to].1 as usize], starts[from].0 as usize..starts[to].0 as usize)
    };
    let (mut from, mut to) = (0, 0);
    for boundary in WordSegmenter::new_dictionary(Default::default()).segment_utf8(&simple) {
        while to + 1 < starts.len() && starts[to + 1].1 as usize <= boundary {
            to += 1;
        }
        let (term, place) = span(from, to);
        if String::from_utf8_lossy(term).contains(char::is_alphanumeric) {
            visit(Token { term, place, role: Role::Word });
            for (start, end) in (from..to).flat_map(|at| [(at, at + 1), (at, at + 2)]).filter(|it| it.1 < starts.len())
            {
                let (part, place) = span(start, end);
                buffer.clear();
                buffer.extend([STEM_MARK].iter().chain(part));
                visit(Token { term: &buffer, place, role: Role::Part });
            }
        }
        from = to;
    }
}
