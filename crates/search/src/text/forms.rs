//! The forms in which texts are compared and shown. Bytes that are no UTF-8 stay as they are.
//!
//! | form | two texts are equal if they differ only in | used for |
//! |---|---|---|
//! | *composed* (NFC) | how their accents are encoded | tags with CASESENSITIVE, expressions |
//! | *folded* (NFKC_Casefold) | also case, width, ligatures, invisible characters | words, tags, suggestions |

use std::borrow::Cow;

use icu_casemap::CaseMapper;
use icu_normalizer::{ComposingNormalizer, DecomposingNormalizer};
use icu_properties::CodePointSetData;
use icu_properties::props::{ChangesWhenNfkcCasefolded, DefaultIgnorableCodePoint};

const BYTE_ORDER_MARK: char = '\u{feff}';
/// These invisible characters tell the flags of regions apart.
const FLAG_LETTERS: std::ops::RangeInclusive<char> = '\u{e0020}'..='\u{e007f}';

/// Appends the text, and applies `convert` to each part that is UTF-8.
fn convert_into(text: &[u8], out: &mut Vec<u8>, convert: impl Fn(&str) -> Cow<'_, str>) {
    for chunk in text.utf8_chunks() {
        out.extend_from_slice(convert(chunk.valid()).as_bytes());
        out.extend_from_slice(chunk.invalid());
    }
}

fn converted(text: &[u8], convert: impl Fn(&str) -> Cow<'_, str>) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len());
    convert_into(text, &mut out, convert);
    out
}

pub fn composed(text: &[u8]) -> Cow<'_, [u8]> {
    let form = ComposingNormalizer::new_nfc();
    if text.is_ascii() || text.utf8_chunks().all(|chunk| form.is_normalized(chunk.valid())) {
        return text.into();
    }
    converted(text, |text| form.normalize(text)).into()
}

fn fold_unicode(text: &str) -> Cow<'_, str> {
    let changing = CodePointSetData::new::<ChangesWhenNfkcCasefolded>();
    let changes = |it: char| if it.is_ascii() { it.is_ascii_uppercase() } else { changing.contains(it) };
    let mut folded = Cow::from(text);
    if text.contains(changes) {
        let invisible = CodePointSetData::new::<DefaultIgnorableCodePoint>();
        let visible = text.chars().filter(|it| it.is_ascii() || !invisible.contains(*it) || FLAG_LETTERS.contains(it));
        let decomposed: String = DecomposingNormalizer::new_nfkd().normalize_iter(visible).collect();
        folded = CaseMapper::new().fold_string(&decomposed).into_owned().into();
    }
    // The Turkish `İ` folds to an `i` with a second dot, which nobody types.
    while folded.contains("i\u{307}") {
        let mut previous = ' ';
        folded.to_mut().retain(|it| {
            (previous, it) != ('i', '\u{307}') && {
                previous = it;
                true
            }
        });
    }
    match ComposingNormalizer::new_nfkc().normalize(&folded) {
        Cow::Owned(changed) => changed.into(),
        Cow::Borrowed(_) => folded,
    }
}

/// Returns the folded text, in `buffer` if it differs.
#[inline]
pub fn fold<'a>(text: &'a [u8], buffer: &'a mut Vec<u8>) -> &'a [u8] {
    if !text.iter().any(|byte| byte.is_ascii_uppercase() || !byte.is_ascii()) {
        return text;
    }
    buffer.clear();
    if text.is_ascii() {
        buffer.extend(text.iter().map(u8::to_ascii_lowercase));
    } else {
        convert_into(text, buffer, fold_unicode);
    }
    buffer
}

pub fn folded(text: &[u8]) -> Vec<u8> {
    if text.is_ascii() { text.to_ascii_lowercase() } else { converted(text, fold_unicode) }
}

/// Returns each character in lower case, whatever its neighbours are. Synonyms and stop words are stored like this.
pub fn lower_letters(text: &[u8]) -> Vec<u8> {
    converted(text, |text| text.chars().flat_map(char::to_lowercase).collect())
}

/// Returns the composed text in lower case, in `buffer`. Unlike the folded text, it keeps its spelling for a reply.
pub fn lower_case<'a>(text: &'a [u8], buffer: &'a mut Vec<u8>) -> &'a [u8] {
    if text.is_ascii() {
        return fold(text, buffer);
    }
    *buffer = composed(&converted(text, |text| text.to_lowercase().into())).into_owned();
    buffer
}

/// Returns the composed text in upper case.
pub fn upper_case(text: &[u8]) -> Vec<u8> {
    composed(&converted(text, |text| text.to_uppercase().into())).into_owned()
}

/// Returns the character at the start of `text`, or `None` if it is no UTF-8.
#[inline]
pub fn first_character(text: &[u8]) -> Option<char> {
    let length = text.first()?.leading_ones().max(1) as usize;
    str::from_utf8(text.get(..length)?).ok()?.chars().next()
}

/// Iterates over the bytes of each character. A byte that is no UTF-8 counts as one character.
pub fn characters(mut text: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || text.split_off(..first_character(text).map_or(1, char::len_utf8)))
}

/// Removes white space and byte order marks from both ends.
#[inline]
pub fn trim(text: &[u8]) -> &[u8] {
    let text = text.trim_ascii();
    if text.first().is_none_or(u8::is_ascii) && text.last().is_none_or(u8::is_ascii) {
        return text;
    }
    let is_space = |it: char| it.is_whitespace() || it == BYTE_ORDER_MARK;
    str::from_utf8(text).map_or(text, |text| text.trim_matches(is_space).as_bytes())
}

/// Returns the form in which an index stores a tag.
#[inline]
pub fn tag_form<'a>(tag: &'a [u8], is_case_sensitive: bool, buffer: &'a mut Vec<u8>) -> &'a [u8] {
    if !is_case_sensitive {
        return fold(tag, buffer);
    }
    let Cow::Owned(changed) = composed(tag) else { return tag };
    *buffer = changed;
    buffer
}
