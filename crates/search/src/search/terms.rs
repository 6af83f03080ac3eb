//! Finds the terms of a query that a document has. Phrases, EXPLAINSCORE and the function `matched_terms` need them.

use super::Scorer;
use super::plan::{Step, StepKind, Term};
use super::select::Selector;
use crate::error::{Excerpt, QueryError};
use crate::index::Snapshot;
use crate::query::Query;
use crate::segment::PostingRef;
use crate::stack::descend;
use crate::text::shown_term;

/// Limit for the terms of all matches in one segment.
const LISTED_TERMS_MAX: usize = 1 << 24;
/// Limit for the terms in the explanation of one score.
const EXPLAINED_TERMS_MAX: usize = 100;

/// Visits the postings of `step` in documents that match it, each with its term and the text of this term. Leaves out
/// the parts of the query that a document does not match.
pub fn for_each_posting<'s>(
    selector: Selector<'_, 's>,
    step: &Step<'s>,
    documents: &[u32],
    visit: &mut impl FnMut(PostingRef<'_, 's>, &Term, &'s [u8]),
) -> Result<(), QueryError> {
    let children = match &step.kind {
        StepKind::Terms(terms) => {
            for list in terms.lists(selector.index) {
                selector.context.meter.spend(list.postings.len())?;
                let is_in_fields = selector.field_test(terms, &list);
                list.postings.for_each_of(documents, |_, posting| {
                    if is_in_fields(posting.field_set()) {
                        visit(posting, &terms.terms[list.term], list.text());
                    }
                });
            }
            return Ok(());
        }
        StepKind::And(children, _) => {
            return children
                .iter()
                .try_for_each(|child| descend(|| for_each_posting(selector, child, documents, visit)));
        }
        StepKind::Or(children) => children,
        StepKind::Optional(child) => std::slice::from_ref(&**child),
        StepKind::All
        | StepKind::Range { .. }
        | StepKind::Circle { .. }
        | StepKind::Shape { .. }
        | StepKind::Missing { .. }
        | StepKind::Listed(_)
        | StepKind::Not(_) => return Ok(()),
    };
    children.iter().try_for_each(|child| {
        descend(|| for_each_posting(selector, child, &selector.select_of(child, documents)?, visit))
    })
}

/// Returns pairs of a document and a term that it has, sorted by the document.
pub fn of_documents<'s>(
    selector: Selector<'_, 's>,
    root: &Step<'s>,
    documents: &[u32],
) -> Result<Vec<(u32, &'s [u8])>, QueryError> {
    let mut terms = Vec::new();
    for_each_posting(selector, root, documents, &mut |posting, _, text| {
        terms.extend((terms.len() <= LISTED_TERMS_MAX).then_some((posting.document(), text)));
    })?;
    if terms.len() > LISTED_TERMS_MAX {
        return Err(QueryError::TooMany(LISTED_TERMS_MAX, "matched terms"));
    }
    terms.sort_by_key(|(document, _)| *document);
    Ok(terms)
}

impl Snapshot {
    /// Describes the inputs of the score of a hit with this id: one line about the document, and one for each term.
    pub fn explain_score(
        &self,
        query: &Query,
        scorer: Scorer,
        id: u64,
        must_stop: &dyn Fn() -> bool,
    ) -> Result<Vec<String>, QueryError> {
        let find = |index: usize| Some((index, self.parts[index].segment.find(id)?));
        let (index, document) = (0..self.parts.len()).find_map(find).expect("the hit is from this snapshot");
        let context = &self.context(must_stop)?;
        let (root, selector) = (context.plan(query, Some(scorer))?, Selector { context, index });
        let mut lines = vec![format!("The document has the score {:.2}", self.parts[index].segment.score(document))];
        let Some(scoring) = context.scoring(query, &root, Some(scorer)).filter(|_| scorer.uses_query()) else {
            return Ok(lines);
        };
        let (length, average) = (selector.segment().inverted.length(document), scoring.formula.average_length);
        lines[0] += &format!(" and the length {length}. The average length is {average:.2}");
        for_each_posting(selector, &root, &[document], &mut |posting, term, text| {
            if lines.len() <= EXPLAINED_TERMS_MAX {
                let (text, count) = (Excerpt::from(&shown_term(text)[..]), term.document_count);
                let (frequency, rarity) = (posting.frequency(), scoring.formula.rarity(count));
                lines.push(format!("{text}: frequency {frequency}, in {count} documents, IDF {rarity:.2}"));
            }
        })?;
        Ok(lines)
    }
}
