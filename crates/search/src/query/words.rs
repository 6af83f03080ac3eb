//! Turns the words, phrases and patterns of a query into nodes. They are split and folded as the texts of an index are.

use std::collections::BTreeSet;
use std::ops::Range;

use super::parser::{Parsed, Parser};
use super::{AndForm, Closeness, Expander, Kind, Node, text_fields};
use crate::definition::FieldSet;
use crate::error::QueryError;
use crate::text::{
    Language, Pattern, Role, Token, escape, folded, for_each_token, has_unspaced, marked_sound, simplified,
};

/// A word of a query.
struct Piece {
    word: Vec<u8>,
    place: Range<usize>,
    /// For a Chinese word, the parts that begin in it, each with its place. A character comes before its pair.
    parts: Vec<(Vec<u8>, Range<usize>)>,
}

impl Piece {
    fn pairs(&self) -> impl Iterator<Item = &(Vec<u8>, Range<usize>)> {
        self.parts.iter().skip(1).step_by(2)
    }

    /// Returns the parts that a text has if it has this word inside another one. A single character is too common, so
    /// it needs its neighbour in the query.
    fn needed_parts<'p>(&'p self, previous: Option<&'p Piece>) -> Vec<&'p [u8]> {
        let inner: Vec<_> = self.pairs().filter(|(_, place)| place.end <= self.place.end).map(|it| &it.0[..]).collect();
        if !inner.is_empty() {
            return inner;
        }
        let before = previous.and_then(|it| it.pairs().last()).filter(|(_, place)| place.end == self.place.end);
        before.or(self.pairs().next()).or(self.parts.first()).map(|(part, _)| &part[..]).into_iter().collect()
    }
}

fn joined(mut nodes: Vec<Node>, join: impl FnOnce(Vec<Node>) -> Kind) -> Option<Node> {
    if nodes.len() > 1 { Some(join(nodes).into()) } else { nodes.pop() }
}

fn all_of(nodes: Vec<Node>) -> Option<Node> {
    joined(nodes, |children| Kind::And { children, closeness: Closeness::default(), form: AndForm::Sealed })
}

fn any_of(nodes: impl IntoIterator<Item = Node>) -> Option<Node> {
    joined(nodes.into_iter().collect(), Kind::Or)
}

impl Parser<'_> {
    /// Returns a function that gives a text the form of the words in the index, but does not split it.
    pub fn word_form(&self) -> fn(&[u8]) -> Vec<u8> {
        if self.stemmer.language() == Language::CHINESE { simplified } else { folded }
    }

    /// Splits a text whose escapes are not removed yet.
    fn pieces(&mut self, text: &[u8], language: Language) -> Result<Vec<Piece>, QueryError> {
        let (mut pieces, mut counted) = (Vec::<Piece>::new(), Ok(()));
        for_each_token(text, language, &mut Vec::new(), |Token { term, place, role }| {
            counted = counted.clone().and_then(|()| self.count_operand(term.len()));
            match pieces.last_mut() {
                _ if counted.is_err() => {}
                Some(last) if role == Role::Part => last.parts.push((term.to_vec(), place)),
                _ => pieces.push(Piece { word: term.to_vec(), place, parts: Vec::new() }),
            }
        });
        counted.map(|()| pieces)
    }

    /// Splits an unescaped term. Its ASCII punctuation is a part of its words, unless it is Chinese.
    fn pieces_of_term(&mut self, term: &[u8], language: Language) -> Result<Vec<Piece>, QueryError> {
        if term.is_ascii() {
            return Ok(vec![Piece { word: folded(term), place: 0..term.len(), parts: Vec::new() }]);
        }
        let is_chinese = language == Language::CHINESE && has_unspaced(term);
        self.pieces(&if is_chinese { term.to_vec() } else { escape(term) }, language)
    }

    /// Returns the node for an unescaped term. If it has several words, a document needs all of them. A parameter can be a
    /// stop word.
    pub fn term(&mut self, term: &[u8], is_parameter: bool) -> Parsed {
        let language = self.stemmer.language();
        let node = self.term_in(term, language, is_parameter)?;
        // A document can name Chinese as its own language.
        if !term.is_ascii() && language != Language::CHINESE && self.has_chinese_documents() && has_unspaced(term) {
            return Ok(any_of(node.into_iter().chain(self.term_in(term, Language::CHINESE, is_parameter)?)));
        }
        Ok(node)
    }

    fn has_chinese_documents(&self) -> bool {
        self.definition.language == Language::CHINESE || self.definition.language_field.is_some()
    }

    fn term_in(&mut self, term: &[u8], language: Language, is_parameter: bool) -> Parsed {
        let (pieces, mut all) = (self.pieces_of_term(term, language)?, None);
        let keeps_stop_words = self.options.keeps_stop_words || is_parameter && pieces.len() == 1;
        // A stop word such as `qu’il` has several words.
        if pieces.len() > 1 && !keeps_stop_words && self.stop_words.contains(&folded(term)) {
            return Ok(None);
        }
        for (at, piece) in pieces.iter().enumerate() {
            if keeps_stop_words || !self.stop_words.contains(&piece.word) {
                let parts = self.all_parts(piece.needed_parts(pieces[..at].last()));
                let synonyms = self.synonyms(&piece.word)?;
                let node = any_of([self.word_with_stems(piece.word.clone())].into_iter().chain(parts).chain(synonyms));
                all = self.both(all, node);
            }
        }
        if pieces.len() > 1 {
            all = any_of(all.into_iter().chain(self.synonyms(&folded(term))?));
        }
        Ok(all)
    }

    fn all_parts<'p>(&self, parts: impl IntoIterator<Item = &'p [u8]>) -> Option<Node> {
        let nodes = parts.into_iter().map(|part| self.exact_word(part.to_vec())).collect();
        joined(nodes, |children| Kind::And { children, closeness: Closeness::CHAIN, form: AndForm::Phrase })
    }

    fn synonyms(&mut self, word: &[u8]) -> Result<Vec<Node>, QueryError> {
        let known = self.options.synonyms.filter(|_| self.options.expands(Expander::Synonyms));
        let (mut synonyms, mut nodes) = (BTreeSet::new(), Vec::new());
        for synonym in known.into_iter().flat_map(|known| known.of(word)) {
            self.count_operand(synonym.len())?;
            synonyms.insert(self.word_form()(synonym));
        }
        for synonym in synonyms.into_iter().filter(|synonym| synonym != word) {
            match &self.pieces_of_term(&synonym, self.stemmer.language())?[..] {
                [only] if only.parts.is_empty() => nodes.push(self.exact_word(only.word.clone())),
                pieces => nodes.push(self.phrase_of(pieces)),
            }
        }
        Ok(nodes)
    }

    pub fn exact_word(&self, word: Vec<u8>) -> Node {
        Kind::Word { word, fields: self.fields, stems: Vec::new(), stem_fields: 0, sound: None }.into()
    }

    /// A word also stands for the words with its stem, for the stem itself, and for the words with its sound.
    fn word_with_stems(&self, word: Vec<u8>) -> Node {
        let stem_fields = match self.fields {
            _ if !self.options.expands(Expander::Stems) => 0,
            FieldSet::MAX => FieldSet::MAX,
            fields => fields & text_fields(self.definition, |_, options| options.stems),
        };
        let marked = (stem_fields != 0).then(|| self.stemmer.marked_stem(&word)).flatten();
        let plain = marked.as_ref().map(|marked| marked[1..].to_vec()).filter(|stem| *stem != word);
        let has_sound = self.fields & self.sound_fields != 0 && self.options.expands(Expander::Sounds);
        let (stems, sound) =
            (marked.into_iter().chain(plain).collect(), has_sound.then(|| marked_sound(&word)).flatten());
        Kind::Word { word, fields: self.fields, stems, stem_fields, sound }.into()
    }

    /// Returns the node for the text between two quotes.
    pub fn phrase(&mut self, text: &[u8]) -> Result<Node, QueryError> {
        self.pieces(text, self.stemmer.language()).map(|pieces| self.phrase_of(&pieces))
    }

    /// Leaves out stop words, as the index does. Chinese characters without a gap also match inside other words.
    fn phrase_of(&self, pieces: &[Piece]) -> Node {
        let words = pieces.iter().filter(|piece| !self.stop_words.contains(&piece.word));
        let children: Vec<Node> = words.map(|piece| self.exact_word(piece.word.clone())).collect();
        if children.is_empty() {
            return Kind::Nothing.into();
        }
        let phrase = Kind::And { children, closeness: Closeness::PHRASE, form: AndForm::Phrase }.into();
        let is_joined = |[one, next]: &[Piece; 2]| one.pairs().any(|(_, place)| place.end > next.place.start);
        let parts = match pieces {
            [only] => self.all_parts(only.needed_parts(None)),
            _ if !pieces.array_windows().all(is_joined) => None,
            _ => self.all_parts(pieces.iter().flat_map(Piece::pairs).map(|(part, _)| &part[..])),
        };
        any_of([phrase].into_iter().chain(parts)).expect("it has the phrase")
    }

    /// Returns the node for a term with `*` or `%`. `pattern` gets each word, and whether it is the first and the last.
    pub fn patterns(
        &mut self,
        term: &[u8],
        pattern: impl Fn(Vec<u8>, [bool; 2]) -> Pattern,
    ) -> Result<Node, QueryError> {
        self.pieces_of_term(term, self.stemmer.language()).map(|pieces| self.patterns_of(&pieces, pattern))
    }

    /// Returns the node for a term with a `*` before it, after it, or on both sides.
    pub fn affix(&mut self, term: &[u8], is_open_at_start: bool, is_open_at_end: bool) -> Result<Node, QueryError> {
        self.patterns(term, |word, [is_first, is_last]| {
            Pattern::affix(word, is_open_at_start && is_first, is_open_at_end && is_last)
        })
    }

    /// Returns the node for the text of `w'…'`. Its signs `*` and `?` count as letters of the word beside them.
    pub fn wildcard(&mut self, text: &[u8]) -> Result<Node, QueryError> {
        let after_star = text.strip_prefix(b"*");
        let before_star = after_star.unwrap_or(text).strip_suffix(b"*");
        let literal = before_star.or(after_star).unwrap_or(text);
        // The dictionary can split only a text without `*`, `?` and backslashes.
        if self.stemmer.language() == Language::CHINESE
            && has_unspaced(literal)
            && !literal.iter().any(|it| b"*?\\".contains(it))
        {
            return self.affix(literal, after_star.is_some(), before_star.is_some());
        }
        let (mut pieces, form) = (self.pieces_of_term(text, Language::default())?, self.word_form());
        if pieces.len() > 1 {
            pieces.retain(|piece| piece.word != b"*");
        }
        Ok(self.patterns_of(&pieces, |word, place| {
            match place == [true; 2] && text.is_ascii() || word.iter().any(|it| b"*?".contains(it)) {
                true => Pattern::wildcard(&word, form),
                false => Pattern::Exact(form(&word)),
            }
        }))
    }

    fn patterns_of(&self, pieces: &[Piece], pattern: impl Fn(Vec<u8>, [bool; 2]) -> Pattern) -> Node {
        let node = |(at, piece): (usize, &Piece)| {
            let parts = || self.all_parts(piece.needed_parts(pieces[..at].last()));
            let words = |pattern| Node::from(Kind::Words { pattern, fields: self.fields });
            match pattern(piece.word.clone(), [at == 0, at + 1 == pieces.len()]) {
                Pattern::Exact(word) if self.stop_words.contains(&word) => None,
                Pattern::Exact(word) => any_of([self.exact_word(word)].into_iter().chain(parts())),
                pattern @ Pattern::Fuzzy(..) => Some(words(pattern)),
                pattern => any_of([words(pattern)].into_iter().chain(parts())),
            }
        };
        all_of(pieces.iter().enumerate().filter_map(node).collect()).unwrap_or(Kind::Nothing.into())
    }
}
