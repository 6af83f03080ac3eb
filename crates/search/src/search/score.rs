//! Scores the matches of one segment. A term adds to the score only if its part of the query matches.

use super::Scorer;
use super::documents::Documents;
use super::plan::{Step, StepKind, TermsStep};
use super::select::Selector;
use crate::error::QueryError;
use crate::stack::descend;

/// How fast further occurrences of a term lose their effect. Redis has this constant as a 32-bit float.
const K1: f64 = 1.2_f32 as f64;
/// How much the length of a document counts.
const B: f64 = 0.75;

#[derive(Clone, Copy)]
pub struct Formula {
    scorer: Scorer,
    document_count: f64,
    pub average_length: f64,
    /// `K1 * B`, divided by the average length of a document.
    length_factor: f64,
}

impl Formula {
    pub fn new(scorer: Scorer, document_count: usize, total_length: u64) -> Formula {
        let (document_count, total_length) = (document_count as f64, total_length.max(1) as f64);
        let (average_length, length_factor) = (total_length / document_count, K1 * B * document_count / total_length);
        Formula { scorer, document_count, average_length, length_factor }
    }

    /// Returns the inverse document frequency.
    pub fn rarity(self, document_count: usize) -> f64 {
        match self.scorer {
            Scorer::DisMax => 1.0,
            _ if self.scorer.is_old() => {
                (1.0 + (self.document_count + 1.0) / document_count.max(1) as f64).log2().floor()
            }
            _ => (1.0 + (self.document_count - document_count as f64 + 0.5) / (document_count as f64 + 0.5)).ln(),
        }
    }

    /// Returns the effect of a term that occurs so often in a document of this length.
    #[inline(always)]
    fn saturate(self, frequency: u32, length: u64) -> f64 {
        let frequency = f64::from(frequency);
        match self.scorer {
            Scorer::TfIdf | Scorer::TfIdfByLength | Scorer::DisMax => frequency,
            Scorer::OldBm25 => frequency / (frequency + K1 * (0.5 + 0.5 * self.average_length)),
            _ => frequency * (K1 + 1.0) / (frequency + K1 * (1.0 - B) + self.length_factor * length as i64 as f64),
        }
    }

    /// Adds `factor` times the score of `step` to the score of each document. Each document must match `step`.
    pub fn add(
        self,
        selector: Selector<'_, '_>,
        step: &Step<'_>,
        factor: f64,
        documents: &Documents<'_>,
        scores: &mut [f64],
    ) -> Result<(), QueryError> {
        selector.context.meter.spend(documents.len())?;
        let factor = factor * step.weight;
        let children = match &step.kind {
            StepKind::All => {
                let length = |document: &u32| selector.segment().inverted.length(*document);
                documents
                    .iter()
                    .zip(scores)
                    .for_each(|(document, score)| *score += factor * self.saturate(1, length(document)));
                return Ok(());
            }
            StepKind::Terms(terms) if terms.is_expansion || self.scorer == Scorer::DisMax => {
                let mut best = vec![0.0; documents.len()];
                self.for_each_term(selector, terms, documents, |index, score| best[index] = score.max(best[index]))?;
                scores.iter_mut().zip(best).for_each(|(score, best)| *score += factor * best);
                return Ok(());
            }
            StepKind::Terms(terms) => {
                return self.for_each_term(selector, terms, documents, |index, score| scores[index] += factor * score);
            }
            StepKind::And(children, _) => {
                return children
                    .iter()
                    .try_for_each(|child| descend(|| self.add(selector, child, factor, documents, scores)));
            }
            StepKind::Or(children) => children,
            StepKind::Optional(child) => std::slice::from_ref(&**child),
            StepKind::Range { .. } | StepKind::Circle { .. } | StepKind::Shape { .. } | StepKind::Missing { .. }
                if self.scorer.is_old() =>
            {
                scores.iter_mut().for_each(|score| *score += factor * self.saturate(1, 0));
                return Ok(());
            }
            StepKind::Range { .. }
            | StepKind::Circle { .. }
            | StepKind::Shape { .. }
            | StepKind::Missing { .. }
            | StepKind::Listed(_)
            | StepKind::Not(_) => {
                return Ok(());
            }
        };
        // DISMAX takes only the best child.
        let mut best = vec![0.0; if self.scorer == Scorer::DisMax { documents.len() } else { 0 }];
        for child in children.iter().filter(|child| self.scorer.is_old() || child.has_scores()) {
            // Terms add nothing to the documents that lack them.
            if matches!(child.kind, StepKind::Terms(_)) && best.is_empty() {
                self.add(selector, child, factor, documents, scores)?;
                continue;
            }
            let matches = selector.select_of(child, documents)?;
            let (mut added, mut index) = (vec![0.0; matches.len()], 0);
            descend(|| self.add(selector, child, factor, &Documents::new(&matches), &mut added))?;
            for (document, added) in matches.iter().zip(added) {
                index += documents[index..].partition_point(|earlier| earlier < document);
                match best.get_mut(index) {
                    Some(best) => *best = added.max(*best),
                    None => scores[index] += added,
                }
            }
        }
        scores.iter_mut().zip(best).for_each(|(score, best)| *score += best);
        Ok(())
    }

    /// Visits the score of each term in each document, with the index of the document.
    #[inline]
    fn for_each_term(
        self,
        selector: Selector<'_, '_>,
        step: &TermsStep<'_>,
        documents: &Documents<'_>,
        mut visit: impl FnMut(usize, f64),
    ) -> Result<(), QueryError> {
        let (inverted, mut found) = (selector.segment().inverted, Vec::new());
        for list in step.lists(selector.index) {
            selector.context.meter.spend(list.postings.len())?;
            let (term, is_in_fields) = (&step.terms[list.term], selector.field_test(step, &list));
            let factor = term.weight * self.rarity(term.document_count);
            // The lengths are far apart in memory. A separate loop lets the processor load many in parallel.
            found.clear();
            found.reserve(list.postings.len().min(documents.len()));
            documents.for_each_posting(
                list.postings,
                #[inline(always)]
                |index, posting| {
                    if is_in_fields(posting.field_set()) {
                        found.push((index as u32, posting.frequency()));
                    }
                },
            );
            for &(index, frequency) in &found {
                visit(index as usize, factor * self.saturate(frequency, inverted.length(documents[index as usize])));
            }
        }
        Ok(())
    }
}

/// Returns the score of [`Scorer::Hamming`].
pub fn hamming(of_query: &[u8], of_document: Option<&[u8]>) -> f64 {
    let Some(other) = of_document.filter(|other| other.len() == of_query.len() && !other.is_empty()) else {
        return 0.0;
    };
    let distance: u64 = of_query.iter().zip(other).map(|(one, other)| u64::from((one ^ other).count_ones())).sum();
    1.0 / (distance + 1) as f64
}
