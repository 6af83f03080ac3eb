//! Runs the regular expressions of filters, and counts their work against the limit of the path.
//!
//! A *position* is a character or a class in a pattern. In the worst case, a search tracks all positions for each byte
//! of the text. Most patterns need far less. So a long pattern first runs as a lazy DFA, here called the *automaton*.
//! This costs one unit of work for each byte of the text, and for each byte of new DFA states. If the cache of the DFA
//! is full, the search uses the `regex` crate and counts the work of the worst case.

use memchr::memmem::Finder;
use regex::bytes::{Regex, RegexBuilder};
use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::nfa::thompson;
use regex_automata::util::syntax;
use regex_automata::{Input, MatchErrorKind};
use regex_syntax::ParserBuilder;
use regex_syntax::hir::{Hir, HirKind};

use super::select::spend;
use crate::Error;

/// The work to compile a small regular expression.
pub(super) const COMPILE_WORK_MIN: usize = 4 << 10;
/// The size limits with which a regular expression is compiled, in this order, and the work of each attempt. The last
/// limit is that of Redis.
const COMPILATIONS: [(usize, usize); 2] = [(32 << 10, COMPILE_WORK_MIN), (10 << 20, 200 << 10)];
/// In the worst case, each 16 positions add one unit for each byte of the text.
const POSITIONS_PER_WORK: usize = 16;
/// Redis may fail to compile a longer pattern, which then matches nothing. So Cairn must try to compile it, too.
const PLAIN_BYTES_MAX: usize = 256 << 10;
const AUTOMATON_BYTES_MAX: usize = 512 << 10;

pub(super) enum Pattern {
    /// A pattern without special characters needs no compilation, and its search is linear at any length.
    Plain(Box<Finder<'static>>),
    Compiled(Compiled),
}

pub(super) struct Compiled {
    regex: Regex,
    /// The result of [`position_count`], or 0 if the pattern is too short to need extra work.
    positions: usize,
    automaton: Option<Box<(DFA, Cache)>>,
}

impl Pattern {
    /// Returns `None` for an invalid pattern.
    pub fn compile(pattern: &[u8], work_left: &mut usize) -> Result<Option<Pattern>, Error> {
        let Ok(pattern) = str::from_utf8(pattern) else { return Ok(None) };
        if pattern.len() <= PLAIN_BYTES_MAX && !pattern.contains(regex_syntax::is_meta_character) {
            spend(work_left, pattern.len())?;
            return Ok(Some(Pattern::Plain(Box::new(Finder::new(pattern).into_owned()))));
        }
        for (bytes_max, work) in COMPILATIONS {
            spend(work_left, work + 64 * pattern.len())?;
            match RegexBuilder::new(pattern).size_limit(bytes_max).build() {
                Err(regex::Error::CompiledTooBig(_)) => {}
                outcome => return Ok(outcome.ok().map(Compiled::new).map(Pattern::Compiled)),
            }
        }
        Ok(None)
    }

    pub fn is_match(&mut self, text: &[u8], work_left: &mut usize) -> Result<bool, Error> {
        spend(work_left, text.len())?;
        match self {
            Pattern::Plain(finder) => Ok(finder.find(text).is_some()),
            Pattern::Compiled(compiled) => compiled.is_match(text, work_left),
        }
    }
}

impl Compiled {
    fn new(regex: Regex) -> Compiled {
        let text = regex.as_str();
        let can_be_long = text.len() >= POSITIONS_PER_WORK || text.contains('{');
        let tree = can_be_long.then(|| ParserBuilder::new().utf8(false).build().parse(text).ok()).flatten();
        let positions = tree.as_ref().map_or(0, position_count);
        Compiled { positions, automaton: (positions >= POSITIONS_PER_WORK).then(|| automaton(text)).flatten(), regex }
    }

    fn is_match(&mut self, text: &[u8], work_left: &mut usize) -> Result<bool, Error> {
        if let Some((automaton, cache)) = self.automaton.as_deref_mut() {
            let before = cache.memory_usage();
            let found = automaton.try_search_fwd(cache, &Input::new(text).earliest(true));
            spend(work_left, cache.memory_usage().saturating_sub(before))?;
            match found {
                Ok(found) => return Ok(found.is_some()),
                // The automaton cannot test `\b` in a text that is not ASCII. It still works for other texts.
                Err(error) if matches!(error.kind(), MatchErrorKind::Quit { .. }) => {}
                Err(_) => self.automaton = None,
            }
        }
        // A short text reaches only the first positions.
        spend(work_left, text.len().saturating_mul(self.positions.min(text.len()) / POSITIONS_PER_WORK))?;
        Ok(self.regex.is_match(text))
    }
}

/// Returns an automaton whose searches fail when its memory is full. Returns `None` if the pattern is too large.
fn automaton(pattern: &str) -> Option<Box<(DFA, Cache)>> {
    let config = DFA::config().cache_capacity(AUTOMATON_BYTES_MAX).minimum_cache_clear_count(Some(0));
    let automaton = DFA::builder()
        .configure(config.unicode_word_boundary(true))
        .syntax(syntax::Config::new().utf8(false))
        .thompson(thompson::Config::new().utf8(false))
        .build(pattern)
        .ok()?;
    let cache = automaton.create_cache();
    Some(Box::new((automaton, cache)))
}

/// Counts the literal bytes and the classes of a pattern. `x{5}` counts as five. In an alternation of literals, only
/// the longest one counts.
fn position_count(tree: &Hir) -> usize {
    let inner = tree.kind().subs().iter().map(position_count);
    match tree.kind() {
        HirKind::Literal(literal) => literal.0.len(),
        HirKind::Class(_) => 1,
        HirKind::Alternation(_) if tree.properties().is_alternation_literal() => inner.max().unwrap_or(0),
        HirKind::Repetition(repeat) => {
            inner.fold(repeat.max.unwrap_or(repeat.min).max(1) as usize, usize::saturating_mul)
        }
        HirKind::Empty | HirKind::Look(_) | HirKind::Alternation(_) | HirKind::Capture(_) | HirKind::Concat(_) => {
            inner.fold(0, usize::saturating_add)
        }
    }
}
