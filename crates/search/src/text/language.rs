//! Languages, and the stems and sounds of their words.

use frostem::Algorithm;
use rphonetic::{DoubleMetaphone, Encoder};

/// The first byte of a stem in the dictionary. It keeps stems apart from words. Chinese has no stems, so its parts of
/// words use this mark.
pub const STEM_MARK: u8 = 0;
/// The first byte of a *sound*: a code that is equal for words that sound alike.
pub const SOUND_MARK: u8 = 1;
/// No language has longer words, and a stemmer can be slow on them.
const STEMMED_BYTES_MAX: usize = 256;

/// The settings of a server that decide how an index stores the words of a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TextSettings {
    /// Shorter words are indexed without a stem.
    pub stemmed_bytes_min: usize,
    /// Shorter words are indexed without a sound.
    pub sound_bytes_min: usize,
    /// Distance between the positions of two strings of a JSON array. So a phrase does not span them.
    pub array_position_gap: u32,
}

impl Default for TextSettings {
    fn default() -> TextSettings {
        TextSettings { stemmed_bytes_min: 4, sound_bytes_min: 3, array_position_gap: 100 }
    }
}

/// The default is the first.
const LANGUAGES: [(&str, Algorithm); 28] = [
    ("english", Algorithm::English),
    ("arabic", Algorithm::Arabic),
    ("armenian", Algorithm::Armenian),
    ("basque", Algorithm::Basque),
    ("catalan", Algorithm::Catalan),
    ("danish", Algorithm::Danish),
    ("dutch", Algorithm::Dutch),
    ("finnish", Algorithm::Finnish),
    ("french", Algorithm::French),
    ("german", Algorithm::German),
    ("greek", Algorithm::Greek),
    ("hindi", Algorithm::Hindi),
    ("hungarian", Algorithm::Hungarian),
    ("indonesian", Algorithm::Indonesian),
    ("irish", Algorithm::Irish),
    ("italian", Algorithm::Italian),
    ("lithuanian", Algorithm::Lithuanian),
    ("nepali", Algorithm::Nepali),
    ("norwegian", Algorithm::Norwegian),
    ("portuguese", Algorithm::Portuguese),
    ("romanian", Algorithm::Romanian),
    ("russian", Algorithm::Russian),
    ("serbian", Algorithm::Serbian),
    ("spanish", Algorithm::Spanish),
    ("swedish", Algorithm::Swedish),
    ("tamil", Algorithm::Tamil),
    ("turkish", Algorithm::Turkish),
    ("yiddish", Algorithm::Yiddish),
];

/// Their numbers follow those of [`LANGUAGES`].
const WITHOUT_STEMS: [&str; 2] = ["chinese", "tagalog"];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Language(pub(crate) u8);

impl Language {
    pub(crate) const CHINESE: Language = Language(LANGUAGES.len() as u8);

    fn names() -> impl Iterator<Item = &'static str> {
        LANGUAGES.iter().map(|(name, _)| *name).chain(WITHOUT_STEMS)
    }

    pub fn parse(name: &[u8]) -> Option<Language> {
        Language::names().position(|known| name.eq_ignore_ascii_case(known.as_bytes())).map(|at| Language(at as u8))
    }

    pub fn name(self) -> &'static str {
        Language::names().nth(self.0.into()).expect("each language has a name")
    }
}

/// Returns [`SOUND_MARK`] followed by the Double Metaphone code of the ASCII characters of a word, if they have one.
pub fn marked_sound(word: &[u8]) -> Option<Vec<u8>> {
    let ascii = word.iter().filter(|byte| byte.is_ascii_alphanumeric()).take(STEMMED_BYTES_MAX);
    let code = DoubleMetaphone::default().encode(&ascii.map(|byte| char::from(*byte)).collect::<String>());
    (!code.is_empty()).then(|| [&[SOUND_MARK], code.as_bytes()].concat())
}

pub fn indexed_sound(word: &[u8], settings: TextSettings) -> Option<Vec<u8>> {
    (word.len() >= settings.sound_bytes_min).then(|| marked_sound(word))?
}

/// Returns a term for a reply. As in Redis, a stem begins with `+`, and a sound with `<`.
pub fn shown_term(term: &[u8]) -> Vec<u8> {
    match term {
        [STEM_MARK, stem @ ..] => [b"+", stem].concat(),
        [SOUND_MARK, sound @ ..] => [b"<", sound].concat(),
        word => word.to_vec(),
    }
}

pub struct Stemmer {
    language: Language,
    stemmer: Option<frostem::Stemmer>,
}

impl Stemmer {
    pub fn new(language: Language) -> Stemmer {
        let stemmer = LANGUAGES.get(usize::from(language.0)).map(|(_, algorithm)| frostem::Stemmer::new(*algorithm));
        Stemmer { language, stemmer }
    }

    pub fn language(&self) -> Language {
        self.language
    }

    /// Returns [`STEM_MARK`] followed by the stem of a folded word. Returns `None` if the word is too long or not
    /// UTF-8, or if the language has no stems.
    pub fn marked_stem(&self, word: &[u8]) -> Option<Vec<u8>> {
        let word = str::from_utf8(word).ok().filter(|word| word.len() <= STEMMED_BYTES_MAX)?;
        Some([&[STEM_MARK], self.stemmer.as_ref()?.stem(word).as_bytes()].concat())
    }

    /// Returns the marked stem to index, or `None` if the word is short or is its own stem. Such a stem needs no entry,
    /// because a query also looks up each stem as a plain word.
    pub fn indexed_stem(&self, word: &[u8], settings: TextSettings) -> Option<Vec<u8>> {
        (word.len() >= settings.stemmed_bytes_min).then(|| self.marked_stem(word))?.filter(|stem| stem[1..] != *word)
    }
}
