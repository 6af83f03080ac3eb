//! Gives each value of a pipeline its own column, and divides the steps into stages. All rows have the same columns.

use std::ops::Range;

use super::ranking::{Hybrid, Ranking};
use super::reducers::Reducer;
use super::steps::{Kind, ReducerCall, SortKey, Step};
use crate::definition::{Definition, FieldKind, KeyType, Sorting};
use crate::error::AggregateError as Error;
use crate::expression::{Expression, MATCHED_TERMS};
use crate::query::Query;

const STEPS_MAX: usize = 1024;
const COLUMNS_MAX: usize = 4096;
/// The number of rows after a SORTBY without MAX and LIMIT.
const SORTED_ROWS: usize = 10;

#[derive(Clone, Copy, Default)]
pub struct PipelineOptions<'a> {
    /// ADDSCORES: the rows have the property `__score`.
    pub adds_scores: bool,
    /// A loaded JSON path shows all its values, as an array. The steps still use its first value.
    pub shows_arrays: bool,
    /// The query, if the index has VECTOR fields. Each distance that has a name becomes a property of the rows.
    pub query: Option<&'a Query>,
    /// For FT.HYBRID. Its matches are those of [`Snapshot::unite_best`](crate::Snapshot::unite_best).
    pub hybrid: Option<Hybrid<'a>>,
    /// A larger LIMIT is an error. SORTBY keeps at most this many rows, and so does a result without a cursor.
    pub rows_max: Option<usize>,
    pub has_cursor: bool,
}

/// A value that the index lacks, so the caller must read it from the key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// All fields of a hash, or the text of a document: a list in which names and values alternate.
    Whole,
    /// The value of a hash field, or the first value of a path.
    First(Vec<u8>),
    /// The text of an array with all values of a path.
    All(Vec<u8>),
}

/// A value that the index has.
#[derive(Clone, Copy)]
pub(super) enum Input {
    Key,
    Score,
    Terms,
    /// The distance or the score that this list of the query has for the document.
    Listed(usize),
    /// The first value of the field with this number.
    Number(usize),
    Text(usize),
}

/// An expression, with the column of each of its properties.
pub(super) struct Formula {
    pub expression: Expression,
    pub columns: Vec<usize>,
}

pub(super) enum RowStep {
    /// Writes this column.
    Apply(Formula, usize),
    Filter(Formula),
}

pub(super) struct Grouping {
    /// For each key, the column in the input and that in the output.
    pub keys: Vec<[usize; 2]>,
    pub reductions: Vec<Reduction>,
}

pub(super) struct Reduction {
    pub reducer: Reducer,
    pub inputs: [Option<usize>; 2],
    pub output: usize,
}

/// Sorts the rows, and keeps some of them. Equal rows have the order of the keys of their documents.
pub(super) struct Arrangement {
    pub keys: Vec<SortKey<usize>>,
    pub offset: usize,
    /// `None` if neither LIMIT nor MAX was given.
    count: Option<usize>,
}

impl Arrangement {
    const ALL_ROWS: Arrangement = Arrangement { keys: Vec::new(), offset: 0, count: None };

    /// Returns the number of rows in the result, or `None` if it has no limit.
    fn row_count(&self) -> Option<usize> {
        self.count.or((!self.keys.is_empty()).then_some(SORTED_ROWS))
    }

    /// Returns the offset plus the number of rows in the result.
    pub fn end(&self) -> usize {
        self.offset.saturating_add(self.row_count().unwrap_or(usize::MAX))
    }
}

pub(super) enum Collection {
    Groups(Grouping),
    Rows(Arrangement),
}

pub(super) struct Stage {
    pub steps: Vec<RowStep>,
    pub collection: Collection,
}

pub(super) struct Property {
    pub name: Vec<u8>,
    /// The column that steps read, and the one in the reply.
    read: usize,
    pub shown: usize,
    /// True if a step has used this field of the index without a LOAD.
    is_implicit: bool,
}

#[derive(Default)]
pub struct Pipeline {
    pub(super) width: usize,
    /// Each with its column.
    pub(super) inputs: Vec<(Input, usize)>,
    pub(super) sources: Vec<Source>,
    pub(super) source_columns: Vec<usize>,
    /// There is at least one.
    pub(super) stages: Vec<Stage>,
    /// With a ranking, the first stage only collects rows. The ranking then keeps the best ones.
    pub(super) ranking: Option<Ranking>,
    /// In the order of the reply.
    pub(super) properties: Vec<Property>,
    /// The column of [`Source::Whole`], if the reply shows it.
    pub(super) whole: Option<usize>,
    /// After [`Pipeline::defer_rows`], the places of the later rows among all rows.
    pub(super) later_rows: Option<Range<usize>>,
}

struct Builder<'d> {
    pipeline: Pipeline,
    definition: &'d Definition,
    options: PipelineOptions<'d>,
    /// Names with their columns. Like the fields of the index, they are in the reply only if a step uses them.
    hidden: Vec<(&'static [u8], usize)>,
    /// The steps of the next stage.
    steps: Vec<RowStep>,
    has_groups: bool,
}

impl Pipeline {
    pub fn new(steps: Vec<Step<'_>>, definition: &Definition, options: PipelineOptions<'_>) -> Result<Pipeline, Error> {
        if steps.len() > STEPS_MAX {
            return Err(Error::TooMany(STEPS_MAX, "steps"));
        }
        let mut builder = Builder {
            pipeline: Pipeline::default(),
            definition,
            options,
            hidden: Vec::new(),
            steps: Vec::new(),
            has_groups: false,
        };
        if options.adds_scores {
            let column = builder.input(Input::Score)?;
            builder.define(b"__score", [column; 2], false);
        }
        let has_step = |is_match: fn(&Kind<'_>) -> bool| steps.iter().any(|step| is_match(&step.0));
        let needs_limit = options.hybrid.is_some() && !has_step(|step| matches!(step, Kind::Limit { .. }));
        match options.hybrid {
            Some(hybrid) => {
                builder.add_hybrid(hybrid, has_step(|step| matches!(step, Kind::Load(_) | Kind::LoadAll)))?
            }
            None => options.query.into_iter().try_for_each(|query| builder.add_distances(query))?,
        }
        steps.into_iter().try_for_each(|step| builder.add(step.0))?;
        if needs_limit {
            builder.arrangement().count.get_or_insert(SORTED_ROWS);
        }
        if let Some(rows_max) = options.rows_max {
            builder.limit_rows(rows_max);
        }
        if builder.pipeline.stages.is_empty() || !builder.steps.is_empty() {
            builder.end_stage(Collection::Rows(Arrangement::ALL_ROWS));
        }
        Ok(builder.pipeline)
    }

    /// Returns the LIMIT of a pipeline in which each row depends only on its own document.
    fn only_limit(&mut self) -> Option<&mut Arrangement> {
        let (first, later) = self.stages.split_first_mut().filter(|_| self.ranking.is_none())?;
        let keeps_all = |stage: &Stage| {
            matches!(&stage.collection, Collection::Rows(rows) if rows.offset == 0 && rows.row_count().is_none())
                && stage.steps.iter().all(|step| matches!(step, RowStep::Apply(..)))
        };
        match &mut first.collection {
            Collection::Rows(rows) if rows.keys.is_empty() && later.iter().all(keeps_all) => Some(rows),
            Collection::Rows(_) | Collection::Groups(_) => None,
        }
    }

    /// If the pipeline neither sorts nor groups, lets it produce only `count` rows, and the keys of the later ones.
    pub fn defer_rows(&mut self, count: usize) {
        self.later_rows = self.only_limit().map(|limit| {
            let end = limit.end();
            limit.count = Some(limit.count.map_or(count, |all| all.min(count)));
            limit.end()..end
        });
    }

    /// Lets a pipeline produce a row for each match. A query for the keys of [`Pipeline::defer_rows`] needs this.
    pub fn remove_limit(&mut self) {
        self.only_limit().into_iter().for_each(|limit| *limit = Arrangement::ALL_ROWS);
    }

    /// Returns true if the query must have `lists_terms`.
    pub fn needs_terms(&self) -> bool {
        self.inputs.iter().any(|(input, _)| matches!(input, Input::Terms))
    }

    pub fn sources(&self) -> &[Source] {
        &self.sources
    }
}

impl Builder<'_> {
    fn add_distances(&mut self, query: &Query) -> Result<(), Error> {
        for (list, name) in query.distance_names() {
            let distance = self.input(Input::Listed(list))?;
            self.define(name, [distance; 2], false);
            if let Some((_, count)) = query.nearest().filter(|(nearest, _)| *nearest == list) {
                self.begin_with(Ranking::Nearest { count, distance });
            }
        }
        Ok(())
    }

    /// Without LOAD, the reply has the key and the combined score.
    fn add_hybrid(
        &mut self,
        Hybrid { fusion, counts, metric, names }: Hybrid<'_>,
        has_load: bool,
    ) -> Result<(), Error> {
        let (scores, combined) = ([self.input(Input::Listed(0))?, self.input(Input::Listed(1))?], self.new_column()?);
        self.hidden = vec![(b"__key", self.input(Input::Key)?), (b"__score", combined)];
        for (name, column) in
            self.hidden.clone().into_iter().take(if has_load { 0 } else { 1 + usize::from(names[2].is_none()) })
        {
            self.define(name, [column; 2], false);
        }
        for (name, column) in names.into_iter().zip([scores[0], scores[1], combined]) {
            name.inspect(|name| self.define(name, [column; 2], false));
        }
        self.begin_with(Ranking::Hybrid { fusion, counts, metric, scores, combined });
        Ok(())
    }

    fn begin_with(&mut self, ranking: Ranking) {
        self.pipeline.ranking = Some(ranking);
        self.end_stage(Collection::Rows(Arrangement::ALL_ROWS));
    }

    fn hidden_column(&self, name: &[u8]) -> Option<usize> {
        self.hidden.iter().find(|(known, _)| *known == name && !self.has_groups).map(|(_, column)| *column)
    }

    fn add(&mut self, step: Kind<'_>) -> Result<(), Error> {
        match step {
            Kind::LoadAll | Kind::Load(_) if self.has_groups => return Err(Error::LoadAfterGroups),
            Kind::LoadAll if self.pipeline.whole.is_some() => {}
            Kind::LoadAll => self.pipeline.whole = Some(self.source(Source::Whole)?),
            Kind::Load(fields) => fields.into_iter().try_for_each(|[source, name]| self.load(source, name))?,
            Kind::Apply(expression, name) => {
                let (formula, column) = (self.formula(expression)?, self.new_column()?);
                self.define(name, [column; 2], false);
                self.steps.push(RowStep::Apply(formula, column));
            }
            Kind::Filter(expression) => {
                let formula = self.formula(expression)?;
                self.steps.push(RowStep::Filter(formula));
            }
            Kind::Group(keys, calls) => self.group(&keys, calls)?,
            Kind::Sort(keys, count) => self.sort(&keys, count)?,
            Kind::Limit { offset, count } => {
                if let Some(rows_max) = self.options.rows_max.filter(|rows_max| count > *rows_max) {
                    return Err(Error::LargeLimit(rows_max));
                }
                let arrangement = self.arrangement();
                (arrangement.offset, arrangement.count) = (offset, Some(count));
            }
        }
        Ok(())
    }

    /// Applies [`PipelineOptions::rows_max`] after the last step.
    fn limit_rows(&mut self, rows_max: usize) {
        if !self.options.has_cursor && self.arrangement().keys.is_empty() {
            self.arrangement().count.get_or_insert(rows_max);
        }
        for stage in &mut self.pipeline.stages {
            if let Collection::Rows(arrangement) = &mut stage.collection {
                let sorted_offset = if arrangement.keys.is_empty() { 0 } else { arrangement.offset };
                let count_max = rows_max.saturating_sub(sorted_offset);
                arrangement.count = arrangement.row_count().map(|count| count.min(count_max));
            }
        }
    }

    fn end_stage(&mut self, collection: Collection) {
        self.pipeline.stages.push(Stage { steps: std::mem::take(&mut self.steps), collection });
    }

    /// As in Redis, all SORTBY and LIMIT steps between two GROUPBY steps act at the place of the first one.
    fn arrangement(&mut self) -> &mut Arrangement {
        let last = self.pipeline.stages[self.pipeline.ranking.is_some().into()..].last();
        if !matches!(last, Some(Stage { collection: Collection::Rows(_), .. })) {
            self.end_stage(Collection::Rows(Arrangement::ALL_ROWS));
        }
        match self.pipeline.stages.last_mut() {
            Some(Stage { collection: Collection::Rows(arrangement), .. }) => arrangement,
            _ => unreachable!("the last stage collects rows"),
        }
    }

    fn sort(&mut self, keys: &[SortKey<&[u8]>], count: Option<usize>) -> Result<(), Error> {
        if !self.arrangement().keys.is_empty() {
            return Err(Error::SecondSort);
        } else if keys.len() > COLUMNS_MAX {
            return Err(Error::TooMany(COLUMNS_MAX, "properties"));
        }
        for &SortKey { property, is_descending } in keys {
            let property = self.column(property)?;
            // If a step after an earlier LIMIT calculates the key, the steps must run before the sort.
            if self.steps.iter().any(|step| matches!(step, RowStep::Apply(_, column) if *column == property)) {
                self.pipeline.stages.last_mut().expect("there is an arrangement").steps.append(&mut self.steps);
            }
            self.arrangement().keys.push(SortKey { property, is_descending });
        }
        let arrangement = self.arrangement();
        arrangement.count = count.filter(|count| *count > 0).or(arrangement.count);
        Ok(())
    }

    fn group(&mut self, names: &[&[u8]], calls: Vec<ReducerCall<'_>>) -> Result<(), Error> {
        let mut grouping = Grouping { keys: Vec::new(), reductions: Vec::new() };
        let mut outputs = Vec::new();
        for name in names {
            let [input, output] = [self.column(name)?, self.new_column()?];
            grouping.keys.push([input, output]);
            outputs.push((name.to_vec(), output));
        }
        for ReducerCall { reducer, inputs: [value, order], name } in calls {
            let mut column = |name: Option<&[u8]>| name.map(|name| self.column(name)).transpose();
            let (inputs, output) = ([column(value)?, column(order)?], self.new_column()?);
            grouping.reductions.push(Reduction { reducer, inputs, output });
            outputs.push((name, output));
        }
        (self.pipeline.properties, self.pipeline.whole, self.has_groups) = (Vec::new(), None, true);
        for (name, column) in outputs {
            if self.property(&name).is_some() {
                return Err(Error::DuplicateProperty(name[..].into()));
            }
            self.define(&name, [column; 2], false);
        }
        self.end_stage(Collection::Groups(grouping));
        Ok(())
    }

    // ---- columns --------------------------------------------------------------------------------------------------

    fn new_column(&mut self) -> Result<usize, Error> {
        if self.pipeline.width == COLUMNS_MAX {
            return Err(Error::TooMany(COLUMNS_MAX, "properties"));
        }
        self.pipeline.width += 1;
        Ok(self.pipeline.width - 1)
    }

    fn input(&mut self, input: Input) -> Result<usize, Error> {
        self.new_column().inspect(|column| self.pipeline.inputs.push((input, *column)))
    }

    fn source(&mut self, source: Source) -> Result<usize, Error> {
        self.pipeline.sources.push(source);
        self.new_column().inspect(|column| self.pipeline.source_columns.push(*column))
    }

    fn property(&self, name: &[u8]) -> Option<&Property> {
        self.pipeline.properties.iter().find(|property| property.name == name)
    }

    /// A name that exists keeps its place in the reply.
    fn define(&mut self, name: &[u8], [read, shown]: [usize; 2], is_implicit: bool) {
        let (properties, new) =
            (&mut self.pipeline.properties, Property { name: name.into(), read, shown, is_implicit });
        match properties.iter_mut().find(|property| property.name == name) {
            Some(old) => *old = new,
            None => properties.push(new),
        }
    }

    fn formula(&mut self, expression: Expression) -> Result<Formula, Error> {
        let columns = expression.properties().iter().map(|name| self.column(name)).collect::<Result<_, _>>()?;
        Ok(Formula { expression, columns })
    }

    /// Returns the column of a property. Before the first GROUPBY, a field of the index needs no LOAD.
    fn column(&mut self, name: &[u8]) -> Result<usize, Error> {
        if let Some(property) = self.property(name) {
            return Ok(property.read);
        } else if name == MATCHED_TERMS && !self.has_groups {
            return self.input(Input::Terms);
        }
        let has_whole = self.pipeline.whole.is_some();
        let column = match self.definition.find_field(name).map(|at| (at, &self.definition.fields[at])) {
            None if let Some(column) = self.hidden_column(name) => column,
            Some((at, field)) if !self.has_groups => match (&field.kind, field.sorting) {
                (FieldKind::Numeric, _) => self.input(Input::Number(at))?,
                (FieldKind::Geo | FieldKind::Shape(_), _) | (_, Sorting::None) => {
                    self.source(Source::First(field.identifier.clone()))?
                }
                (_, Sorting::Normalized) if has_whole => self.source(Source::First(field.identifier.clone()))?,
                _ => self.input(Input::Text(at))?,
            },
            None if has_whole && self.definition.key_type == KeyType::Hash => {
                self.source(Source::First(name.into()))?
            }
            _ => return Err(Error::UnknownProperty(name.into())),
        };
        // After LOAD *, the reply has the stored text of a number, which can have more digits.
        let stored = self.definition.find_field(name).map(|at| &self.definition.fields[at]);
        let shown = match stored.filter(|field| has_whole && field.kind == FieldKind::Numeric) {
            Some(field) => self.source(Source::First(field.identifier.clone()))?,
            None => column,
        };
        self.define(name, [column, shown], true);
        Ok(column)
    }

    /// Of several loads with one name, only the first counts.
    fn load(&mut self, source: &[u8], name: &[u8]) -> Result<(), Error> {
        if self.property(name).is_some_and(|property| !property.is_implicit) {
            return Ok(());
        }
        let is_hash = self.definition.key_type == KeyType::Hash;
        let field = self.definition.find_field(source).map(|at| (at, &self.definition.fields[at]));
        let identifier = field.map_or(source, |(_, field)| &field.identifier).to_vec();
        let columns = match field.map(|(at, field)| (at, &field.kind, field.sorting)) {
            None if let Some(column) = self.hidden_column(source) => [column; 2],
            None if source == b"__key" => [self.input(Input::Key)?; 2],
            Some((at, FieldKind::Numeric, _)) if is_hash => [self.input(Input::Number(at))?; 2],
            Some((at, FieldKind::Text(_) | FieldKind::Tag(_), Sorting::Unchanged)) if is_hash => {
                [self.input(Input::Text(at))?; 2]
            }
            None | Some((_, _, Sorting::None)) if !is_hash && self.options.shows_arrays => {
                [self.source(Source::First(identifier.clone()))?, self.source(Source::All(identifier))?]
            }
            _ => [self.source(Source::First(identifier))?; 2],
        };
        self.define(name, columns, false);
        Ok(())
    }
}
