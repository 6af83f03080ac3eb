//! Scores the matches of one segment with BM25. A term adds to the score only if its part of the query matches.

use super::plan::{Step, StepKind, TermsStep};
use super::select::Selector;
use crate::error::QueryError;

/// How fast further occurrences of a term lose their effect. Redis has this constant as a 32-bit float.
const K1: f64 = 1.2_f32 as f64;
/// How much the length of a document counts.
const B: f64 = 0.75;

#[derive(Clone, Copy)]
pub struct Bm25 {
    document_count: f64,
    /// `K1 * B`, divided by the average length of a document.
    length_factor: f64,
}

impl Bm25 {
    pub fn new(document_count: usize, total_length: u64) -> Bm25 {
        let document_count = document_count as f64;
        Bm25 { document_count, length_factor: K1 * B * document_count / total_length.max(1) as f64 }
    }

    /// Returns the inverse document frequency.
    fn rarity(self, document_count: usize) -> f64 {
        (1.0 + (self.document_count - document_count as f64 + 0.5) / (document_count as f64 + 0.5)).ln()
    }

    #[inline(always)]
    fn saturate(self, frequency: u32, length: u64) -> f64 {
        f64::from(frequency) * (K1 + 1.0)
            / (f64::from(frequency) + K1 * (1.0 - B) + self.length_factor * length as i64 as f64)
    }

    /// Adds `factor` times the score of `step` to the score of each document. Each document must match `step`.
    pub fn add(
        self,
        selector: Selector<'_, '_>,
        step: &Step<'_>,
        factor: f64,
        documents: &[u32],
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
            StepKind::Terms(terms) if terms.is_expansion => {
                let mut best = vec![0.0; documents.len()];
                self.for_each_term(selector, terms, documents, |index, score| best[index] = score.max(best[index]))?;
                scores.iter_mut().zip(best).for_each(|(score, best)| *score += factor * best);
                return Ok(());
            }
            StepKind::Terms(terms) => {
                return self.for_each_term(selector, terms, documents, |index, score| scores[index] += factor * score);
            }
            StepKind::And(children, _) => {
                return children.iter().try_for_each(|child| self.add(selector, child, factor, documents, scores));
            }
            StepKind::Or(children) => children,
            StepKind::Optional(child) => std::slice::from_ref(&**child),
            StepKind::Range { .. } | StepKind::Circle { .. } | StepKind::Missing { .. } | StepKind::Not(_) => {
                return Ok(());
            }
        };
        for child in children.iter().filter(|child| child.has_scores()) {
            // Terms add nothing to the documents that lack them.
            if let StepKind::Terms(_) = child.kind {
                self.add(selector, child, factor, documents, scores)?;
                continue;
            }
            let matches = selector.select_of(child, documents)?;
            let (mut added, mut index) = (vec![0.0; matches.len()], 0);
            self.add(selector, child, factor, &matches, &mut added)?;
            for (document, added) in matches.iter().zip(added) {
                index += documents[index..].partition_point(|earlier| earlier < document);
                scores[index] += added;
            }
        }
        Ok(())
    }

    /// Visits the score of each term in each document, with the index of the document.
    #[inline]
    fn for_each_term(
        self,
        selector: Selector<'_, '_>,
        step: &TermsStep<'_>,
        documents: &[u32],
        mut visit: impl FnMut(usize, f64),
    ) -> Result<(), QueryError> {
        let inverted = selector.segment().inverted;
        for list in step.lists(selector.index) {
            selector.context.meter.spend(list.postings.len())?;
            let (term, is_in_fields) = (&step.terms[list.term], selector.field_test(step, list));
            let factor = term.weight * self.rarity(term.document_count);
            list.postings.for_each_of(documents, |index, posting| {
                if is_in_fields(posting.field_set()) {
                    visit(index, factor * self.saturate(posting.frequency(), inverted.length(documents[index])));
                }
            });
        }
        Ok(())
    }
}
