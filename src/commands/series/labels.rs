//! Separates the labels of a command from its options.
//!
//! Redis finds an option anywhere in a command, so it takes the label `retention` for the option. Here, the words after
//! LABELS are labels. But client libraries put some options behind them. So a word is still an option if it has capital
//! letters only, and stands in the place of a name.
//!
//! The log, the stream and imported files follow the rule of Redis. So an effect has each option before LABELS.

use smallvec::SmallVec;

use crate::commands::arguments::{is_word, words_after};
use crate::execution::Cx;

/// The name of an option, and the number of its arguments.
type Signature = (&'static str, usize);

pub(super) const ON_DUPLICATE: Signature = ("ON_DUPLICATE", 1);
pub(super) const TIMESTAMP: Signature = ("TIMESTAMP", 1);
const SETTINGS: [Signature; 7] = [
    ("RETENTION", 1),
    ("CHUNK_SIZE", 1),
    ("ENCODING", 1),
    ("COMPRESSED", 0),
    ("UNCOMPRESSED", 0),
    ("DUPLICATE_POLICY", 1),
    ("IGNORE", 2),
];

/// The words after the fixed arguments of a write.
#[derive(Clone, Copy)]
pub(super) struct WriteWords<'w> {
    words: &'w [&'w [u8]],
    /// The option that the command has beside the settings.
    own_option: Option<Signature>,
    is_replay: bool,
}

/// The result of [`WriteWords::split`].
pub(super) struct Split<'w> {
    pub options: SmallVec<[&'w [u8]; 16]>,
    /// Names and values in turn. `None` without the word LABELS.
    pub labels: Option<SmallVec<[&'w [u8]; 16]>>,
}

impl<'w> WriteWords<'w> {
    #[inline]
    pub fn new(cx: &Cx<'_>, words: &'w [&'w [u8]], own_option: Option<Signature>) -> WriteWords<'w> {
        WriteWords { words, own_option, is_replay: cx.keyspace.is_replay() || cx.session.must_obey() }
    }

    fn signatures(self) -> impl Iterator<Item = Signature> {
        SETTINGS.into_iter().chain(self.own_option)
    }

    /// Returns true if Redis would read other options or labels.
    pub fn is_misread_by_redis(self) -> bool {
        let is_like_option = |word: &&[u8]| self.signatures().any(|(name, _)| is_word(word, name));
        !self.is_replay && words_after(self.words, "LABELS").is_some_and(|labels| labels.iter().any(is_like_option))
    }

    /// Returns true if the name of the command's own option occurs anywhere.
    #[inline]
    pub fn mentions_own_option(self) -> bool {
        self.own_option.is_some_and(|(name, _)| words_after(self.words, name).is_some())
    }

    /// Returns the argument of the command's own option. The inner value is `None` if the argument is missing.
    #[inline]
    pub fn own_argument(self) -> Option<Option<&'w [u8]>> {
        let (name, _) = self.own_option.filter(|_| self.mentions_own_option())?;
        words_after(&self.split().options, name).map(|rest| rest.first().copied())
    }

    pub fn split(self) -> Split<'w> {
        let after = words_after(self.words, "LABELS");
        let Some(mut rest) = after.filter(|_| !self.is_replay) else {
            return Split { options: self.words.into(), labels: after.map(SmallVec::from) };
        };
        let (mut options, mut labels) =
            (SmallVec::from(&self.words[..self.words.len() - rest.len() - 1]), SmallVec::new());
        while let Some(word) = rest.first() {
            let (target, count) = match self.signatures().find(|(name, _)| *word == name.as_bytes()) {
                Some((_, argument_count)) => (&mut options, 1 + argument_count),
                None => (&mut labels, 2),
            };
            target.extend_from_slice(rest.split_off(..count.min(rest.len())).expect("the words exist"));
        }
        Split { options, labels: Some(labels) }
    }
}

/// Returns the number of names at the start of `words`, which follow SELECTED_LABELS. `keyword` is this word as the
/// client has written it.
///
/// A word such as `count` is a label, unless it is in capital letters or the arguments of that option follow it.
pub(super) fn selected_count(keyword: &[u8], words: &[&[u8]]) -> usize {
    let is_number = |word: &[u8]| word.iter().all(u8::is_ascii_digit);
    let is_option = |at: &usize| {
        let (word, name) = (words[*at], words[*at].to_ascii_uppercase());
        let has_arguments = match (&name[..], &words[at + 1..]) {
            (b"FILTER_BY_TS" | b"FILTER_BY_VALUE" | b"WITHLABELS", _) => true,
            (b"LATEST", _) => *at > 0 && keyword != b"SELECTED_LABELS",
            (b"COUNT", [number, ..]) | (b"AGGREGATION", [_, number, ..]) => is_number(number),
            (b"ALIGN", [time, ..]) => is_number(time) || ["-", "+", "start", "end"].iter().any(|it| is_word(time, it)),
            (b"GROUPBY", [_, word, ..]) => is_word(word, "REDUCE"),
            (b"COUNT" | b"AGGREGATION" | b"ALIGN" | b"GROUPBY", _) => false,
            _ => return false,
        };
        has_arguments || word == name
    };
    (0..words.len()).find(is_option).unwrap_or(words.len())
}

/// Returns the words after FILTER. A selected label with this name is followed by no condition.
pub(super) fn words_after_filter<'w, 'a>(words: &'w [&'a [u8]]) -> Option<&'w [&'a [u8]]> {
    let at = words.windows(2).position(|pair| is_word(pair[0], "FILTER") && pair[1].contains(&b'='));
    at.map(|at| &words[at + 1..]).or_else(|| words_after(words, "FILTER"))
}
