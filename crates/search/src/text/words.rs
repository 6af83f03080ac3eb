//! Splits a text into folded words.
//!
//! ASCII has the rules of Redis: all punctuation except `_` separates words, unless a backslash is before it. The other
//! characters follow their properties in Unicode. So `’` separates words as `'` does.

use std::ops::Range;

use icu_properties::CodePointMapData;
use icu_properties::props::{GeneralCategory, GeneralCategoryGroup, Script, WordBreak};

use super::forms::{first_character, fold, lower_case};
use super::{Language, chinese, is_separator, unescape};

const ZERO_WIDTH_JOINER: char = '\u{200d}';

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// A word with the next position.
    Word,
    /// An emoji or another symbol. It has no position, so a phrase matches across it.
    Symbol,
    /// One or two Chinese characters that begin in the word before. See `chinese.rs`.
    Part,
}

pub struct Token<'w> {
    pub term: &'w [u8],
    /// The place in the text.
    pub place: Range<usize>,
    pub role: Role,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Class {
    Separator,
    /// A letter or a digit. Bytes that are no UTF-8 count as letters.
    Letter,
    /// A letter of a script that has no spaces between its words.
    Unspaced,
    Symbol,
    /// One of the two characters of a flag.
    Region,
    /// An accent or an invisible character. It belongs to the character before it.
    Attached,
}

pub(super) fn class_of(character: char) -> Class {
    const UNSPACED: [Script; 7] =
        [Script::Han, Script::Hiragana, Script::Katakana, Script::Thai, Script::Lao, Script::Khmer, Script::Myanmar];
    let category = CodePointMapData::<GeneralCategory>::new().get(character);
    let is_in = |group: GeneralCategoryGroup| group.contains(category);
    match CodePointMapData::<WordBreak>::new().get(character) {
        _ if is_in(GeneralCategoryGroup::Separator) => Class::Separator,
        WordBreak::Extend | WordBreak::Format | WordBreak::ZWJ => Class::Attached,
        WordBreak::RegionalIndicator => Class::Region,
        WordBreak::ExtendNumLet => Class::Letter,
        _ if is_in(GeneralCategoryGroup::Punctuation) => Class::Separator,
        _ if matches!(
            category,
            GeneralCategory::Control | GeneralCategory::Format | GeneralCategory::ModifierSymbol
        ) =>
        {
            Class::Separator
        }
        WordBreak::Katakana => Class::Unspaced,
        WordBreak::ALetter if is_in(GeneralCategoryGroup::Symbol) => Class::Letter,
        _ if is_in(GeneralCategoryGroup::Symbol) || category == GeneralCategory::Unassigned => Class::Symbol,
        _ if UNSPACED.contains(&CodePointMapData::<Script>::new().get(character)) => Class::Unspaced,
        _ => Class::Letter,
    }
}

/// Visits the words of a text, without the backslashes of escapes. Their places begin in ascending order.
#[inline]
pub fn for_each_token(text: &[u8], language: Language, buffer: &mut Vec<u8>, mut visit: impl FnMut(Token<'_>)) {
    let mut start = 0;
    while start < text.len() {
        let (mut end, mut has_escape, mut all_bits) = (start, false, 0);
        while let Some(byte) = text.get(end).filter(|byte| !is_separator(**byte) || **byte == b'\\') {
            (has_escape, all_bits) = (has_escape | (*byte == b'\\'), all_bits | byte);
            end += if *byte == b'\\' { 2 } else { 1 };
        }
        let place = start..end.min(text.len());
        let word = &text[place.clone()];
        if !all_bits.is_ascii() || has_escape {
            split(text, place, language, buffer, &mut visit);
        } else if !word.is_empty() {
            visit(Token { term: fold(word, buffer), place, role: Role::Word });
        }
        start = end + 1;
    }
}

/// Visits the words at a place of the text. Each ASCII separator at this place is escaped.
fn split(text: &[u8], place: Range<usize>, language: Language, buffer: &mut Vec<u8>, visit: &mut dyn FnMut(Token<'_>)) {
    let (text, mut end) = (&text[..place.end], place.start);
    while end < text.len() {
        let (class, length) = first_word(&text[end..]);
        let place = end..end + length;
        end = place.end;
        let role = match class {
            Class::Separator | Class::Attached => continue,
            Class::Unspaced if language == Language::CHINESE => {
                chinese::split(text, place, visit);
                continue;
            }
            Class::Letter | Class::Unspaced => Role::Word,
            Class::Symbol | Class::Region => Role::Symbol,
        };
        let word = &text[place.clone()];
        let unescaped = word.contains(&b'\\').then(|| unescape(word, |_| true));
        let term = fold(unescaped.as_deref().unwrap_or(word), buffer);
        if !term.is_empty() {
            visit(Token { term, place, role });
        }
    }
}

/// Returns the class and the length of the word at the start of `text`, or those of a character that begins no word.
fn first_word(text: &[u8]) -> (Class, usize) {
    let (mut word, mut end) = (None, 0);
    // An escaped separator joins letters of all scripts. The joiner of emojis joins symbols.
    let (mut is_after_escape, mut is_after_joiner) = (false, false);
    while end < text.len() {
        let at = end + usize::from(text[end] == b'\\');
        let character = first_character(&text[at..]);
        let class = character.filter(|it| !it.is_ascii()).map_or(Class::Letter, class_of);
        let is_escape = at > end && text.get(at).is_none_or(|byte| is_separator(*byte));
        let next_end = text.len().min(at + character.map_or(1, char::len_utf8));
        word = Some(match (word, class) {
            (None, Class::Separator | Class::Attached) => return (class, next_end),
            (None, _) => class,
            (Some(word), Class::Attached) => word,
            (Some(word @ (Class::Letter | Class::Unspaced)), Class::Letter | Class::Unspaced)
                if word == class || is_escape || is_after_escape =>
            {
                if class == Class::Unspaced {
                    class
                } else {
                    word
                }
            }
            (Some(Class::Region), Class::Region) => Class::Symbol,
            (Some(Class::Symbol), Class::Symbol) if is_after_joiner => Class::Symbol,
            (Some(_), _) => break,
        });
        (end, is_after_escape, is_after_joiner) = (next_end, is_escape, character == Some(ZERO_WIDTH_JOINER));
    }
    (word.expect("the text is not empty"), end)
}

/// Returns a folded word as a text spells it, in lower case. For example, `grösse` can be `größe`.
pub fn spelling_in(text: &[u8], word: &[u8], language: Language) -> Option<Vec<u8>> {
    let mut found = None;
    for_each_token(text, language, &mut Vec::new(), |token| {
        if found.is_none() && token.term == word {
            found = Some(lower_case(&unescape(&text[token.place], |_| true), &mut Vec::new()).to_vec());
        }
    });
    found
}

/// Returns false if no text can spell the folded word differently, apart from its case.
pub fn may_have_other_spelling(word: &[u8]) -> bool {
    memchr::memmem::find(word, b"ss").is_some() || !word.is_ascii()
}

/// Returns a text in which each ASCII separator is a part of its word.
pub fn escape(text: &[u8]) -> Vec<u8> {
    text.iter().flat_map(|byte| is_separator(*byte).then_some(b'\\').into_iter().chain([*byte])).collect()
}
