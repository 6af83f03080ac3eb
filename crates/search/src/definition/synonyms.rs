//! Groups of words with the same meaning. A query looks for all words of a group, so the index needs no change.

use super::{SharedMap, TextSet};
use crate::text::{lower_letters, simplified};

type Sets = SharedMap<Vec<u8>, TextSet>;

/// A clone shares the words.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Synonyms {
    words_by_group: Sets,
    groups_by_word: Sets,
    /// The words by the form in which a query compares them. It lacks the words that have this form themselves.
    spellings: Sets,
    pair_count: usize,
}

/// Changes the set of a key, and returns the result of `change`. Keeps no empty set.
fn change_set(sets: &mut Sets, key: &[u8], change: impl FnOnce(&mut TextSet) -> bool) -> bool {
    let mut set = sets.remove(key).unwrap_or_default();
    let result = change(&mut set);
    if !set.is_empty() {
        sets.insert(key.to_vec(), set);
    }
    result
}

impl Synonyms {
    pub fn add(&mut self, group: &[u8], word: &[u8]) {
        let word = lower_letters(word);
        if let Some(form) = Some(simplified(&word)).filter(|form| *form != word) {
            change_set(&mut self.spellings, &form, |words| words.insert(&word));
        }
        self.pair_count += usize::from(change_set(&mut self.words_by_group, group, |words| words.insert(&word)));
        change_set(&mut self.groups_by_word, &word, |groups| groups.insert(group));
    }

    /// `word` must be in lower case.
    pub(super) fn remove(&mut self, group: &[u8], word: &[u8]) {
        self.pair_count -= usize::from(change_set(&mut self.words_by_group, group, |words| words.remove(word)));
        change_set(&mut self.groups_by_word, word, |groups| groups.remove(group));
        if self.groups_by_word.get(word).is_none() {
            change_set(&mut self.spellings, &simplified(word), |words| words.remove(word));
        }
    }

    /// Returns the sum of the sizes of all groups.
    pub fn pair_count(&self) -> usize {
        self.pair_count
    }

    /// Iterates over the pairs of a group and a word that `other` lacks.
    pub fn difference<'a>(&'a self, other: &'a Synonyms) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        let groups = self.words_by_group.unshared(&other.words_by_group);
        groups.flat_map(|(group, words, others)| words.difference(others).map(|word| (&group[..], &word[..])))
    }

    /// Iterates over the groups with their words.
    pub fn groups(&self) -> impl Iterator<Item = (&Vec<u8>, &TextSet)> {
        self.words_by_group.iter()
    }

    /// Iterates over the words with their groups.
    pub fn words(&self) -> impl ExactSizeIterator<Item = (&Vec<u8>, &TextSet)> {
        self.groups_by_word.iter()
    }

    /// Iterates over the other words in each group of a folded word.
    pub(crate) fn of(&self, word: &[u8]) -> impl Iterator<Item = &[u8]> {
        let form = if self.groups_by_word.is_empty() { Vec::new() } else { simplified(word) };
        let spellings = self.spellings.get(&form).into_iter().flat_map(TextSet::iter);
        let of_spellings = spellings.filter_map(|spelling| self.groups_by_word.get(spelling));
        let groups = self.groups_by_word.get(&form).into_iter().chain(of_spellings).flat_map(TextSet::iter);
        let words = groups.filter_map(|group| self.words_by_group.get(group)).flat_map(TextSet::iter);
        words.map(Vec::as_slice).filter(move |other| *other != word)
    }
}
