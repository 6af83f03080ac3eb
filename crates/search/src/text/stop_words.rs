//! Compares words with the stop words of an index. The definition has them as the user has spelled them.

use std::collections::BTreeSet;

use super::{folded, simplified};
use crate::definition::Definition;

pub struct StopWords<'d> {
    definition: &'d Definition,
    /// The folded stop words, if they differ from their spelling in the definition.
    other_forms: BTreeSet<Vec<u8>>,
}

impl<'d> StopWords<'d> {
    pub fn of(definition: &'d Definition) -> StopWords<'d> {
        let words = definition.stop_words.iter().flatten().filter(|word| !word.is_ascii());
        let form = if definition.language == super::Language::CHINESE { simplified } else { folded };
        let other_forms = words.filter_map(|word| Some(form(word)).filter(|it| it != word && !it.is_empty())).collect();
        StopWords { definition, other_forms }
    }

    /// The word must be folded.
    pub fn contains(&self, word: &[u8]) -> bool {
        self.definition.is_stop_word(word) || self.other_forms.contains(word)
    }
}
