//! Languages, and the stems of their words.

use frostem::Algorithm;

/// The first byte of a stem in the dictionary. It keeps stems apart from words.
pub const STEM_MARK: u8 = 0;
/// Shorter words are indexed without a stem. The length is in bytes.
const STEMMED_BYTES_MIN: usize = 4;
/// No language has longer words, and a stemmer can be slow on them.
const STEMMED_BYTES_MAX: usize = 256;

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

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Language(pub(crate) u8);

impl Language {
    pub fn parse(name: &[u8]) -> Option<Language> {
        let index = LANGUAGES.iter().position(|(known, _)| name.eq_ignore_ascii_case(known.as_bytes()))?;
        Some(Language(index as u8))
    }

    pub fn name(self) -> &'static str {
        LANGUAGES[usize::from(self.0)].0
    }
}

pub struct Stemmer {
    language: Language,
    stemmer: frostem::Stemmer,
}

impl Stemmer {
    pub fn new(language: Language) -> Stemmer {
        Stemmer { language, stemmer: frostem::Stemmer::new(LANGUAGES[usize::from(language.0)].1) }
    }

    pub fn language(&self) -> Language {
        self.language
    }

    /// Returns [`STEM_MARK`] followed by the stem of a lower-case word. Returns `None` if the word is too long or not
    /// UTF-8.
    pub fn marked_stem(&self, word: &[u8]) -> Option<Vec<u8>> {
        let word = str::from_utf8(word).ok().filter(|word| word.len() <= STEMMED_BYTES_MAX)?;
        Some([&[STEM_MARK], self.stemmer.stem(word).as_bytes()].concat())
    }

    /// Returns the marked stem to index, or `None` if the word is short or is its own stem. Such a stem needs no entry,
    /// because a query also looks up each stem as a plain word.
    pub fn indexed_stem(&self, word: &[u8]) -> Option<Vec<u8>> {
        (word.len() >= STEMMED_BYTES_MIN).then(|| self.marked_stem(word))?.filter(|stem| stem[1..] != *word)
    }
}
