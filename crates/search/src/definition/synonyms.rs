//! Groups of words with the same meaning. A query looks for all words of a group, so the index needs no change.

use std::collections::{BTreeMap, BTreeSet};

use crate::text::{lower_letters, simplified};

type Texts = BTreeSet<Vec<u8>>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Synonyms {
    words_by_group: BTreeMap<Vec<u8>, Texts>,
    groups_by_word: BTreeMap<Vec<u8>, Texts>,
    /// The words by the form in which a query compares them. It lacks the words that have this form themselves.
    spellings: BTreeMap<Vec<u8>, Texts>,
}

impl Synonyms {
    pub fn add(&mut self, group: &[u8], word: &[u8]) {
        let word = lower_letters(word);
        if let Some(form) = Some(simplified(&word)).filter(|form| *form != word) {
            self.spellings.entry(form).or_default().insert(word.clone());
        }
        self.words_by_group.entry(group.to_vec()).or_default().insert(word.clone());
        self.groups_by_word.entry(word).or_default().insert(group.to_vec());
    }

    /// `word` must be in lower case.
    pub(super) fn remove(&mut self, group: &[u8], word: &[u8]) {
        let remove = |sets: &mut BTreeMap<Vec<u8>, Texts>, key: &[u8], member: &[u8]| {
            if sets.get_mut(key).is_some_and(|set| set.remove(member) && set.is_empty()) {
                sets.remove(key);
            }
        };
        remove(&mut self.words_by_group, group, word);
        remove(&mut self.groups_by_word, word, group);
        if !self.groups_by_word.contains_key(word) {
            remove(&mut self.spellings, &simplified(word), word);
        }
    }

    /// Iterates over the pairs of a group and a word that `other` lacks.
    pub(super) fn difference<'a>(&'a self, other: &'a Synonyms) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        static NO_WORDS: Texts = Texts::new();
        self.groups().flat_map(|(group, words)| {
            let others = other.words_by_group.get(group).unwrap_or(&NO_WORDS);
            words.difference(others).map(|word| (&group[..], &word[..]))
        })
    }

    /// Iterates over the groups with their words.
    pub fn groups(&self) -> impl Iterator<Item = (&Vec<u8>, &Texts)> {
        self.words_by_group.iter()
    }

    /// Iterates over the words with their groups.
    pub fn words(&self) -> impl ExactSizeIterator<Item = (&Vec<u8>, &Texts)> {
        self.groups_by_word.iter()
    }

    /// Iterates over the other words in each group of a folded word.
    pub(crate) fn of(&self, word: &[u8]) -> impl Iterator<Item = &[u8]> {
        let form = if self.groups_by_word.is_empty() { Vec::new() } else { simplified(word) };
        let of_spellings = self.spellings.get(&form).into_iter().flatten().map(|it| &self.groups_by_word[it]);
        let groups = self.groups_by_word.get(&form).into_iter().chain(of_spellings).flatten();
        groups.flat_map(|group| &self.words_by_group[group]).map(Vec::as_slice).filter(move |other| *other != word)
    }
}
