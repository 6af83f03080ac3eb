//! A *plan* is a query whose terms were looked up in each segment.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, Range};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{Context, SegmentView};
use crate::definition::FieldSet;
use crate::error::QueryError;
use crate::place::Circle;
use crate::query::{Closeness, DocumentList, Kind, Node, PatternLimits};
use crate::segment::{Postings, Terms};
use crate::shape::{Relation, Shape};
use crate::text::Pattern;

/// Limit for the terms of a query, with stems and the words of patterns.
const TERMS_MAX: usize = 400_000;
/// Limit for the lists of all terms in all segments. Each needs 56 bytes.
const LISTS_MAX: usize = 4 << 20;
/// Limit for ANDs with a slop or an order inside each other, with a union between them. Each such level doubles the work.
const CLOSE_LEVELS_MAX: usize = 8;

pub struct Step<'s> {
    pub kind: StepKind<'s>,
    pub weight: f64,
}

pub enum StepKind<'s> {
    All,
    Terms(TermsStep<'s>),
    Range {
        field: usize,
        low: Bound<f64>,
        high: Bound<f64>,
    },
    Circle {
        field: usize,
        circle: Circle,
    },
    Shape {
        field: usize,
        relation: Relation,
        shape: Arc<Shape>,
    },
    Missing {
        field: usize,
    },
    /// For each segment, its documents in ascending order.
    Listed(Vec<Vec<u32>>),
    And(Vec<Step<'s>>, Closeness),
    Or(Vec<Step<'s>>),
    Not(Box<Step<'s>>),
    Optional(Box<Step<'s>>),
}

/// Matches the documents that have any of some terms.
#[derive(Default)]
pub struct TermsStep<'s> {
    pub terms: Vec<Term>,
    /// Sorted by segment.
    lists: Vec<List<'s>>,
    /// True for the terms of one pattern. Only the best one counts for the score.
    pub is_expansion: bool,
    /// True for whole tags.
    has_tags: bool,
}

pub struct Term {
    /// [`FieldSet::MAX`] for a tag.
    pub fields: FieldSet,
    pub weight: f64,
    /// The number of documents that have the term, in any field. 0 if the search needs no scores.
    pub document_count: usize,
}

/// The postings of a term in one segment.
pub struct List<'s> {
    segment: usize,
    /// An index into [`TermsStep::terms`].
    pub term: usize,
    pub text: &'s [u8],
    pub postings: Postings<'s>,
}

impl<'s> TermsStep<'s> {
    pub fn lists(&self, segment: usize) -> &[List<'s>] {
        let start = self.lists.partition_point(|list| list.segment < segment);
        &self.lists[start..start + self.lists[start..].partition_point(|list| list.segment == segment)]
    }
}

impl Step<'_> {
    /// Returns how many ANDs that compare positions are inside each other, with a union between them.
    fn close_levels(&self, is_in_union: bool) -> usize {
        let deepest = |children: &[Step<'_>], is_in_union| children.iter().map(|it| it.close_levels(is_in_union)).max();
        match &self.kind {
            StepKind::And(children, closeness) if *closeness != Closeness::default() => {
                usize::from(is_in_union) + deepest(children, false).unwrap_or(0)
            }
            StepKind::And(children, _) => deepest(children, is_in_union).unwrap_or(0),
            StepKind::Or(children) => deepest(children, true).unwrap_or(0),
            StepKind::Optional(child) | StepKind::Not(child) => child.close_levels(true),
            _ => 0,
        }
    }

    /// Returns true if the BM25 score of a match depends only on its length. Then a shorter match has a higher score.
    /// This holds for single tags, because each match has them exactly once.
    pub fn prefers_short_documents(&self) -> bool {
        self.weight == 1.0
            && match &self.kind {
                StepKind::All => true,
                StepKind::Terms(terms) => terms.has_tags && terms.terms.len() == 1,
                StepKind::And(children, _) => {
                    children.iter().all(|it| !it.has_scores() || it.prefers_short_documents())
                }
                _ => false,
            }
    }

    /// Returns false if each document gets the score 0.
    pub fn has_scores(&self) -> bool {
        match &self.kind {
            StepKind::All | StepKind::Terms(_) => true,
            StepKind::And(children, _) | StepKind::Or(children) => children.iter().any(Step::has_scores),
            StepKind::Optional(child) => child.has_scores(),
            StepKind::Range { .. }
            | StepKind::Circle { .. }
            | StepKind::Shape { .. }
            | StepKind::Missing { .. }
            | StepKind::Listed(_)
            | StepKind::Not(_) => false,
        }
    }
}

pub struct Planner<'c, 's> {
    context: &'c Context<'c, 's>,
    needs_scores: bool,
    lists: &'c [DocumentList],
    limits: PatternLimits,
    term_count: usize,
    list_count: usize,
}

impl<'c, 's> Planner<'c, 's> {
    pub fn new(
        context: &'c Context<'c, 's>,
        needs_scores: bool,
        lists: &'c [DocumentList],
        limits: PatternLimits,
    ) -> Planner<'c, 's> {
        Planner { context, needs_scores, lists, limits, term_count: 0, list_count: 0 }
    }

    /// With `nearest`, only the documents of this list match.
    pub fn plan_root(&mut self, root: &Node, nearest: Option<usize>) -> Result<Step<'s>, QueryError> {
        let step = match (nearest.map(|list| self.plan(&Kind::Vector(list).into())).transpose()?, &root.kind) {
            (None, _) => self.plan(root)?,
            (Some(listed), Kind::All) => listed,
            // The documents are known to match the root. It only gives them their scores.
            (Some(listed), _) if !self.needs_scores => listed,
            (Some(listed), _) => {
                Step { kind: StepKind::And(vec![listed, self.plan(root)?], Closeness::default()), weight: 1.0 }
            }
        };
        let too_deep = QueryError::TooMany(CLOSE_LEVELS_MAX, "levels of unions under SLOP or INORDER");
        Some(step).filter(|step| step.close_levels(true) <= CLOSE_LEVELS_MAX).ok_or(too_deep)
    }

    fn listed(&self, list: usize) -> Result<StepKind<'s>, QueryError> {
        let mut segments = vec![Vec::new(); self.context.segments.len()];
        for &(id, slot, _) in self.lists.get(list).into_iter().flat_map(|list| &list.values) {
            self.context.meter.spend(64)?;
            let (index, document) = self.context.snapshot.locate(id, slot).expect("the list is from this snapshot");
            segments[index].push(document);
        }
        Ok(StepKind::Listed(segments))
    }

    fn plan(&mut self, node: &Node) -> Result<Step<'s>, QueryError> {
        let mut weight = node.weight;
        let kind = match &node.kind {
            Kind::All => StepKind::All,
            Kind::Nothing => StepKind::Or(Vec::new()),
            // As in Redis, the weight of a word does not apply to its stems.
            Kind::Word { word, fields, stems, stem_fields, sound } => {
                let mut step = TermsStep::default();
                self.add_exact(&mut step, None, word, *fields, std::mem::replace(&mut weight, 1.0))?;
                stems.iter().try_for_each(|stem| self.add_exact(&mut step, None, stem, *stem_fields, 1.0))?;
                sound.iter().try_for_each(|sound| self.add_exact(&mut step, None, sound, *fields, 1.0))?;
                self.finish(step)?
            }
            Kind::Words { pattern, fields } => self.expand(None, pattern, *fields)?,
            Kind::Tags { field, patterns } => {
                let (mut exact, mut children) = (TermsStep { has_tags: true, ..TermsStep::default() }, Vec::new());
                for pattern in patterns {
                    match pattern {
                        Pattern::Exact(tag) => self.add_exact(&mut exact, Some(*field), tag, FieldSet::MAX, 1.0)?,
                        _ => children.push(self.expand(Some(*field), pattern, FieldSet::MAX)?),
                    }
                }
                children.push(self.finish(exact)?);
                match children.len() {
                    1 => children.remove(0),
                    _ => StepKind::Or(children.into_iter().map(|kind| Step { kind, weight: 1.0 }).collect()),
                }
            }
            &Kind::Range { field, low, high } => StepKind::Range { field, low, high },
            &Kind::Circle { field, circle } => StepKind::Circle { field, circle },
            &Kind::Shape { field, relation, ref shape } => StepKind::Shape { field, relation, shape: shape.clone() },
            &Kind::Missing { field } => StepKind::Missing { field },
            Kind::Vector(list) => self.listed(*list)?,
            Kind::And { children, closeness, .. } => StepKind::And(self.plan_all(children)?, *closeness),
            Kind::Or(children) => StepKind::Or(self.plan_all(children)?),
            Kind::Not(child) => StepKind::Not(Box::new(self.plan(child)?)),
            Kind::Optional(child) => StepKind::Optional(Box::new(self.plan(child)?)),
        };
        Ok(Step { kind, weight })
    }

    fn plan_all(&mut self, nodes: &[Node]) -> Result<Vec<Step<'s>>, QueryError> {
        nodes.iter().map(|node| self.plan(node)).collect()
    }

    /// Iterates over the segments with their tags of a field, or their words for `None`.
    fn dictionaries(&self, tag_field: Option<usize>) -> impl Iterator<Item = (usize, &'s Terms)> + use<'c, 's> {
        let all = self.context.segments.iter().map(|segment| segment.inverted);
        all.map(move |inverted| tag_field.map_or(&inverted.words, |field| &inverted.fields[field].tags)).enumerate()
    }

    fn add_term(&mut self, step: &mut TermsStep<'s>, fields: FieldSet, weight: f64) -> Result<usize, QueryError> {
        self.term_count += 1;
        if self.term_count > TERMS_MAX {
            return Err(QueryError::TooMany(TERMS_MAX, "matching words and tags. Make its patterns longer"));
        }
        step.terms.push(Term { fields, weight, document_count: 0 });
        Ok(step.terms.len() - 1)
    }

    fn add_list(&mut self, step: &mut TermsStep<'s>, list: List<'s>) -> Result<(), QueryError> {
        self.list_count += 1;
        step.lists.push(list);
        if self.list_count > LISTS_MAX {
            Err(QueryError::TooMany(LISTS_MAX, "lists of documents to read"))
        } else {
            Ok(())
        }
    }

    fn add_exact(
        &mut self,
        step: &mut TermsStep<'s>,
        tag_field: Option<usize>,
        text: &[u8],
        fields: FieldSet,
        weight: f64,
    ) -> Result<(), QueryError> {
        self.context.meter.spend(64 * self.context.segments.len())?;
        let term = self.add_term(step, fields, weight)?;
        for (segment, dictionary) in self.dictionaries(tag_field) {
            if let Some(index) = dictionary.find(text) {
                self.add_list(
                    step,
                    List { segment, term, text: dictionary.term(index), postings: dictionary.postings(index) },
                )?;
            }
        }
        Ok(())
    }

    fn expand(
        &mut self,
        tag_field: Option<usize>,
        pattern: &Pattern,
        fields: FieldSet,
    ) -> Result<StepKind<'s>, QueryError> {
        let (mut step, limits) = (TermsStep { is_expansion: true, ..TermsStep::default() }, self.limits);
        if pattern.is_shorter_affix(limits.affix_bytes_min) {
            return self.finish(step);
        }
        let end = limits
            .terms_max
            .map(|count| self.first_term_after(count, tag_field, pattern, fields))
            .transpose()?
            .flatten();
        if end.is_some() {
            self.context.snapshot.has_truncated_pattern.store(true, Ordering::Relaxed);
        }
        let (mut numbers, prefix) = (BTreeMap::new(), pattern.prefix());
        for (segment, dictionary) in self.dictionaries(tag_field) {
            for index in self.candidates(dictionary, tag_field, &prefix)? {
                let text = dictionary.term(index);
                if end.is_some_and(|end| text >= end) {
                    break;
                } else if !text.is_empty() && pattern.matches(text, &self.context.meter)? {
                    let term =
                        numbers.get(text).map_or_else(|| self.add_term(&mut step, fields, 1.0), |term| Ok(*term))?;
                    numbers.insert(text, term);
                    self.add_list(&mut step, List { segment, term, text, postings: dictionary.postings(index) })?;
                }
            }
        }
        self.finish(step)
    }

    /// Returns the indexes of the words or tags that begin with `prefix`.
    fn candidates(
        &self,
        dictionary: &Terms,
        tag_field: Option<usize>,
        prefix: &[u8],
    ) -> Result<Range<usize>, QueryError> {
        self.context.meter.spend(64)?;
        let Range { start, end } = dictionary.with_prefix(prefix);
        Ok(if tag_field.is_none() { start.max(dictionary.first_word())..end } else { start..end })
    }

    /// Returns the first matching term beyond the limit `count`, or `None` if all terms fit. A term counts only if a
    /// present document has it in one of `fields`. So the result does not depend on the time of merges.
    fn first_term_after(
        &self,
        count: usize,
        tag_field: Option<usize>,
        pattern: &Pattern,
        fields: FieldSet,
    ) -> Result<Option<&'s [u8]>, QueryError> {
        // A query has at most `TERMS_MAX` terms. This limits the memory of `first`.
        let count = count.min(TERMS_MAX + 1);
        let (mut first, prefix) = (BTreeSet::new(), pattern.prefix());
        for (segment, dictionary) in self.dictionaries(tag_field) {
            for index in self.candidates(dictionary, tag_field, &prefix)? {
                let text = dictionary.term(index);
                if first.len() > count && first.last().is_some_and(|last| text >= *last) {
                    break;
                }
                let is_match = !text.is_empty() && pattern.matches(text, &self.context.meter)?;
                if is_match && self.live_count(segment, dictionary.postings(index), fields)? > 0 {
                    first.insert(text);
                }
                if first.len() > count + 1 {
                    first.pop_last();
                }
            }
        }
        Ok(first.into_iter().nth(count))
    }

    /// Returns the number of postings that are in one of `fields`, and whose documents are not removed.
    fn live_count(&self, segment: usize, postings: Postings<'_>, fields: FieldSet) -> Result<usize, QueryError> {
        let SegmentView { part, inverted } = self.context.segments[segment];
        let mut count = postings.len();
        if part.removed.count > 0 || fields != FieldSet::MAX {
            self.context.meter.spend(count)?;
            postings.for_each(|posting| {
                let is_in_fields =
                    fields == FieldSet::MAX || inverted.field_sets[posting.field_set() as usize] & fields != 0;
                count -= usize::from(!is_in_fields || part.removed.documents.contains(posting.document()));
            });
        }
        Ok(count)
    }

    /// Counts only documents that are not removed. So scores do not depend on the time of merges.
    fn finish(&self, mut step: TermsStep<'s>) -> Result<StepKind<'s>, QueryError> {
        step.lists.sort_by_key(|list| list.segment);
        for list in step.lists.iter().filter(|_| self.needs_scores) {
            step.terms[list.term].document_count += self.live_count(list.segment, list.postings, FieldSet::MAX)?;
        }
        Ok(StepKind::Terms(step))
    }
}
