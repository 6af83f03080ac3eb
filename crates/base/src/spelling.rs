//! Finds the word that a user has probably meant.

/// Returns the known word that needs the fewest edits, if it needs few. Ignores the case of ASCII letters.
pub fn nearest<'k>(word: &str, known: impl IntoIterator<Item = &'k str>) -> Option<&'k str> {
    let edits_max = (word.len() / 4).min(3);
    let candidates = known.into_iter().filter(|other| other.len().abs_diff(word.len()) <= edits_max);
    let ranked = candidates.map(|other| (strsim::osa_distance(&word.to_ascii_lowercase(), other), other));
    ranked.min().filter(|(edits, _)| *edits <= edits_max).map(|(_, other)| other)
}
