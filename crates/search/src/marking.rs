//! Shows where the words of a query are in a text, for HIGHLIGHT and SUMMARIZE. This needs nothing from the index.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Range;

use crate::definition::{Field, FieldKind};
use crate::error::QueryError;
use crate::meter::Meter;
use crate::query::{Kind, Query};
use crate::text::{Language, Pattern, Role, Stemmer, TextSettings, for_each_token, indexed_sound};

/// Limit for a marked text. The tags can be long.
const BYTES_MAX: usize = 1 << 30;

#[derive(Clone, Copy, Debug)]
pub struct Summary<'a> {
    pub fragment_count: usize,
    /// The number of words around the matches of a fragment.
    pub context_words: usize,
    /// Follows each fragment.
    pub separator: &'a [u8],
}

/// The words, stems and patterns that a query wants to find.
pub struct Marker<'q> {
    terms: BTreeSet<&'q [u8]>,
    patterns: Vec<&'q Pattern>,
    stemmer: Stemmer,
    settings: TextSettings,
}

struct Token {
    place: Range<usize>,
    is_match: bool,
}

impl<'q> Marker<'q> {
    pub fn new(query: &'q Query, language: Language, settings: TextSettings) -> Marker<'q> {
        let mut marker =
            Marker { terms: BTreeSet::new(), patterns: Vec::new(), stemmer: Stemmer::new(language), settings };
        query.root.visit(&mut |kind| {
            match kind {
                Kind::Word { word, stems, sound, .. } => {
                    marker.terms.extend(stems.iter().chain(sound).chain([word]).map(Vec::as_slice));
                }
                Kind::Words { pattern, .. } if !pattern.is_shorter_affix(query.pattern_limits.affix_bytes_min) => {
                    marker.patterns.push(pattern)
                }
                _ => {}
            }
            !matches!(kind, Kind::Not(_))
        });
        marker
    }

    fn matches(&self, word: &[u8], has_sounds: bool, meter: &Meter<'_>) -> Result<bool, QueryError> {
        meter.spend(64)?;
        let has = |term: Option<Vec<u8>>| term.is_some_and(|term| self.terms.contains(&term[..]));
        let is_term = self.terms.contains(word)
            || has(self.stemmer.indexed_stem(word, self.settings))
            || has_sounds && has(indexed_sound(word, self.settings));
        self.patterns.iter().try_fold(is_term, |is_match, pattern| Ok(is_match || pattern.matches(word, meter)?))
    }

    /// Returns the text, or its summary. Puts `tags` before and after each matching word.
    pub fn mark(
        &self,
        field: &Field,
        text: &[u8],
        tags: [&[u8]; 2],
        summary: Option<Summary<'_>>,
        must_stop: &dyn Fn() -> bool,
    ) -> Result<Vec<u8>, QueryError> {
        let has_sounds = matches!(&field.kind, FieldKind::Text(options) if options.has_sounds);
        let (meter, mut tokens, mut outcome) = (Meter::new(must_stop), Vec::new(), Ok(()));
        // The places to mark. They ascend, and do not overlap.
        let mut marks = Vec::<Range<usize>>::new();
        for_each_token(text, self.stemmer.language(), &mut Vec::new(), |crate::text::Token { term, place, role }| {
            let is_match = match role {
                _ if outcome.is_err() => return,
                Role::Part => self.terms.contains(term),
                Role::Word | Role::Symbol => {
                    tokens.push(Token { place: place.clone(), is_match: false });
                    self.matches(term, has_sounds, &meter).map_err(|error| outcome = Err(error)) == Ok(true)
                }
            };
            if is_match {
                tokens.last_mut().expect("a part follows its word").is_match = true;
                match marks.last_mut().filter(|last| place.start < last.end) {
                    Some(last) => last.end = last.end.max(place.end),
                    None => marks.push(place),
                }
            }
        });
        outcome?;
        let mut out = Vec::new();
        let mut copy = |marks: &[Range<usize>], Range { start, end }, after: &[u8]| {
            let (later, mut at) = (&marks[marks.partition_point(|mark| mark.end <= start)..], start);
            for mark in later.iter().take_while(|mark| mark.start < end) {
                let place = mark.start.max(start)..mark.end.min(end);
                meter.spend(tags[0].len() + tags[1].len() + after.len())?;
                [&text[at..place.start], tags[0], &text[place.clone()], tags[1]].iter().for_each(|it| out.extend(*it));
                at = place.end;
                if out.len() > BYTES_MAX {
                    return Err(QueryError::TooMany(BYTES_MAX, "bytes in a marked text"));
                }
            }
            out.extend(text[at..end].iter().chain(after));
            Ok(())
        };
        let span =
            |tokens: &[Token]| tokens.first().zip(tokens.last()).map_or(0..0, |(a, z)| a.place.start..z.place.end);
        match summary.map(|summary| (summary, summary.fragments(&tokens))) {
            None => copy(&marks, 0..text.len(), b"")?,
            Some((summary, fragments)) if fragments.is_empty() => {
                let next = tokens.get(summary.fragment_count.saturating_mul(summary.context_words));
                copy(&[], 0..next.map_or(text.len(), |next| text[..next.place.start].trim_ascii_end().len()), b"")?;
            }
            Some((summary, fragments)) => {
                fragments.into_iter().try_for_each(|it| copy(&marks, span(&tokens[it]), summary.separator))?;
            }
        }
        Ok(out)
    }
}

impl Summary<'_> {
    /// Returns the ranges of tokens with the most matches, in the order of the text. They do not overlap.
    fn fragments(self, tokens: &[Token]) -> Vec<Range<usize>> {
        let (margin, mut all) = (self.context_words.div_ceil(2), Vec::<(usize, Range<usize>)>::new());
        let mut first_match = 0;
        for at in (0..tokens.len()).filter(|at| tokens[*at].is_match) {
            let end = (at + 1).saturating_add(margin).min(tokens.len());
            match all.last_mut() {
                Some((count, last)) if at - first_match <= self.context_words => (*count, last.end) = (*count + 1, end),
                last => {
                    let start = last.map_or(0, |(_, last)| {
                        last.end = last.end.min(at);
                        last.end
                    });
                    all.push((1, start.max(at.saturating_sub(margin))..end));
                    first_match = at;
                }
            }
        }
        all.sort_by_key(|(count, _)| Reverse(*count));
        all.truncate(self.fragment_count);
        all.sort_by_key(|(_, fragment)| fragment.start);
        all.into_iter().map(|(_, fragment)| fragment).collect()
    }
}
