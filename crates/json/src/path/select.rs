//! Finds the values that a path selects, in the order of Redis.
//!
//! A budget limits the *work* of a path. One unit of work is about the visit of one value.

use std::cmp::Ordering;

use smallvec::SmallVec;

use super::other_dialects::has_same_meaning;
use super::pattern::{COMPILE_WORK_MIN, Pattern};
use super::{Filter, List, Location, Operand, Path, Relation, Step, is_static};
use crate::{Dialect, Error, Limits, Number, Value, View};

/// Memory for the result of a selected value, without its location.
const MATCH_BYTES: usize = 64;
/// Limit for the work to compile all cached patterns. It admits eight of the largest, or 300 usual ones.
const CACHED_PATTERN_WORK_MAX: usize = 1650 << 10;
/// Each test of the filters after the first one allows this much further work for each byte of the document.
const TEST_WORK_PER_BYTE: usize = 4;
/// Limit for this further work. It takes about a second.
const TEST_WORK_MAX: usize = 1 << 28;
/// Limit for the recursion of a search. It needs less than half of a stack of 2 MB.
const NESTING_MAX: usize = 1024;

type Visit<'v, 'd> = dyn FnMut(Value<'d>, &[u32]) + 'v;
/// The values of an operand. A literal has no [`Value`].
type OperandValues<'a> = SmallVec<[(View<'a>, Option<Value<'a>>); 1]>;

impl Path<'_> {
    /// Passes each selected value and its location to `visit`.
    #[inline]
    pub(crate) fn for_each<'d>(
        &self,
        root: Value<'d>,
        limits: &Limits,
        visit: &mut Visit<'_, 'd>,
    ) -> Result<(), Error> {
        if self.is_static() && !limits.dialect.can_be_valkey() {
            self.locate(&self.steps, root).inspect(|(value, location)| visit(*value, location));
            return Ok(());
        }
        Search::new(self, root, limits).walk(&self.steps, root, &mut Location::new(), visit)
    }

    /// Returns the selected values. Fails if they are too large for a reply.
    #[inline]
    pub fn select<'d>(&self, root: Value<'d>, limits: &Limits) -> Result<SmallVec<[Value<'d>; 4]>, Error> {
        let (mut values, mut bytes) = (SmallVec::new(), 0_usize);
        self.for_each(root, limits, &mut |value, _| {
            bytes = bytes.saturating_add(value.memory_bytes());
            values.push(value);
        })?;
        if values.len() > 1 && bytes > limits.bytes { Err(Error::TooLarge) } else { Ok(values) }
    }

    /// Returns true if the last step is a name, and the other steps select an object without such a member.
    pub(crate) fn misses_member(&self, root: Value<'_>) -> Result<bool, Error> {
        let Some((Step::Name(name), steps)) = self.steps.split_last() else { return Ok(false) };
        if let Some(Step::Descendants) = steps.last() {
            return Ok(false);
        }
        let mut is_missing = false;
        Search::new(self, root, &Limits::ACCEPTED).walk(steps, root, &mut Location::new(), &mut |value, _| {
            is_missing |= value.as_object().is_some_and(|object| object.find(name).is_none());
        })?;
        Ok(is_missing)
    }

    /// Returns the value before the last step of a static path, with its location.
    pub(crate) fn parent<'d>(&self, root: Value<'d>) -> Option<(Value<'d>, Location)> {
        self.locate(self.steps.split_last()?.1, root)
    }

    #[inline]
    pub(super) fn locate<'d>(&self, static_steps: &[Step<'_>], mut value: Value<'d>) -> Option<(Value<'d>, Location)> {
        let mut location = Location::new();
        for step in static_steps {
            let index;
            (index, value) = self.child(step, value)?;
            location.push(index as u32);
        }
        Some((value, location))
    }

    /// Returns the item that a name or an index selects, with its index.
    #[inline(always)]
    fn child<'d>(&self, step: &Step<'_>, value: Value<'d>) -> Option<(usize, Value<'d>)> {
        match *step {
            Step::Name(ref name) => value.as_object()?.find(name),
            Step::Index(index) => {
                let array = value.as_array()?;
                // Redis takes an index before the start for the first element.
                if index < -(array.len() as i64) && !array.is_empty() && self.corrects_redis() {
                    return None;
                }
                let index = from_end(index, array.len());
                Some((index, array.get(index)?))
            }
            _ => unreachable!("the step is a name or an index"),
        }
    }

    #[inline(always)]
    fn compare_numbers(&self, left: Number, right: Number) -> Option<Ordering> {
        let rounded = left.compare(right);
        match left.wide_pair(right).map(|(left, right)| left.cmp(&right)) {
            Some(exact) if Some(exact) != rounded && self.corrects_redis() => Some(exact),
            _ => rounded,
        }
    }
}

/// Converts a bound that may count from the end. A bound before the start becomes 0.
#[inline]
pub(crate) fn from_end(index: i64, len: usize) -> usize {
    if index < 0 { len.saturating_sub(index.unsigned_abs() as usize) } else { index as usize }
}

/// Returns true if the steps of an operand can end at an element of an array.
fn can_be_element(steps: &[Step<'_>]) -> bool {
    !matches!(steps.last(), Some(Step::Name(_)))
}

/// Returns the work to find one item of a value. Finding skips the items before it, but only within one chunk.
#[inline(always)]
fn work_to_find(value: Value<'_>) -> usize {
    match value {
        Value::Packed(_) => 1 + value.as_container().map_or(0, |container| container.len() / 4),
        Value::Large(_) => 64,
    }
}

#[inline(always)]
pub(super) fn spend(work_left: &mut usize, work: usize) -> Result<(), Error> {
    *work_left = work_left.checked_sub(work).ok_or(Error::TooMuchWork)?;
    Ok(())
}

struct CachedPattern {
    text: Vec<u8>,
    /// `None` if the text is invalid.
    pattern: Option<Pattern>,
    compile_work: usize,
}

struct Search<'s, 'p, 'd> {
    path: &'s Path<'p>,
    root: Value<'d>,
    work_left: usize,
    /// Memory that further results can use.
    bytes_left: usize,
    nesting: usize,
    dialect: Dialect,
    /// The latest regular expressions.
    patterns: Vec<CachedPattern>,
}

impl<'s, 'p, 'd> Search<'s, 'p, 'd> {
    fn new(path: &'s Path<'p>, root: Value<'d>, limits: &Limits) -> Self {
        let test_work = path.test_count.saturating_sub(1).saturating_mul(TEST_WORK_PER_BYTE * root.memory_bytes());
        let work_left = limits.work(root).saturating_add(test_work.min(TEST_WORK_MAX));
        let (bytes_left, dialect) = (limits.bytes, limits.dialect);
        Search { path, root, work_left, bytes_left, nesting: 0, dialect, patterns: Vec::new() }
    }

    #[inline(always)]
    fn spend(&mut self, work: usize) -> Result<(), Error> {
        spend(&mut self.work_left, work)
    }

    /// Walks the `steps` from an item of the value at `location`.
    #[inline]
    fn enter(
        &mut self,
        steps: &[Step<'_>],
        (index, item): (usize, Value<'d>),
        location: &mut Location,
        visit: &mut Visit<'_, 'd>,
    ) -> Result<(), Error> {
        self.spend(1)?;
        if self.nesting == NESTING_MAX {
            return Err(Error::TooMuchWork);
        }
        self.nesting += 1;
        location.push(index as u32);
        self.walk(steps, item, location, visit)?;
        location.pop();
        self.nesting -= 1;
        Ok(())
    }

    fn walk(
        &mut self,
        steps: &[Step<'_>],
        value: Value<'d>,
        location: &mut Location,
        visit: &mut Visit<'_, 'd>,
    ) -> Result<(), Error> {
        let Some((step, rest)) = steps.split_first() else {
            let bytes = MATCH_BYTES + size_of_val(&location[..]);
            self.bytes_left = self.bytes_left.checked_sub(bytes).ok_or(Error::TooMuchWork)?;
            visit(value, location);
            return self.spend(bytes / 16);
        };
        if !self.dialect.has_same_paths() && !has_same_meaning(self.path, steps, value, self.dialect) {
            return Err(Error::OtherMeaning);
        }
        let Some(container) = value.as_container() else { return Ok(()) };
        let mut items = container.values().enumerate();
        match step {
            Step::Name(_) | Step::Index(_) | Step::Union(_) => {
                let choices = if let Step::Union(choices) = step { choices } else { &steps[..1] };
                self.spend(choices.len() * work_to_find(value))?;
                let path = self.path;
                let mut found = choices.iter().filter_map(|choice| path.child(choice, value));
                found.try_for_each(|item| self.enter(rest, item, location, visit))
            }
            Step::Slice { .. } if container.is_object() => Ok(()),
            Step::Slice { start, end, stride } => {
                let [start, end] = [start, end].map(|index| from_end(*index, container.len()).min(container.len()));
                self.spend(work_to_find(value) + end.saturating_sub(start))?;
                let mut found = (start..end).zip(container.values_from(start)).step_by(*stride);
                found.try_for_each(|item| self.enter(rest, item, location, visit))
            }
            Step::All => items.try_for_each(|item| self.enter(rest, item, location, visit)),
            Step::Filter(filter) => items.try_for_each(|item| match self.holds(filter, item.1)? {
                true => self.enter(rest, item, location, visit),
                false => Ok(()),
            }),
            Step::Descendants => {
                self.walk(rest, value, location, visit)?;
                items.try_for_each(|item| self.enter(steps, item, location, visit))
            }
        }
    }

    fn holds(&mut self, filter: &Filter<'_>, current: Value<'d>) -> Result<bool, Error> {
        self.spend(1)?;
        match filter {
            Filter::Or(parts) | Filter::And(parts) => {
                let deciding = matches!(filter, Filter::Or(_));
                for part in parts {
                    if self.holds(part, current)? == deciding {
                        return Ok(deciding);
                    }
                }
                Ok(!deciding)
            }
            Filter::Exists(operand) => Ok(!self.values(operand, current)?.is_empty()),
            Filter::Compare(left, relation, right) => self.compare(left, *relation, right, current),
            Filter::NotEqual(left, right) => Ok(!self.compare(left, Relation::Equal, right, current)?),
            Filter::OneOf(list) => self.is_listed(list, current),
            Filter::NoneOf(list) => Ok(!self.is_listed(list, current)?),
        }
    }

    fn is_listed(&mut self, list: &List<'_>, current: Value<'d>) -> Result<bool, Error> {
        let Some(value) = self.follow(&list.steps, current)? else { return Ok(false) };
        self.spend(list.search_work())?;
        for literal in list.candidates(value.view()) {
            if self.relate(value.view(), Relation::Equal, literal)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the value that static steps select.
    #[inline(always)]
    fn follow(&mut self, steps: &[Step<'_>], mut value: Value<'d>) -> Result<Option<Value<'d>>, Error> {
        for step in steps {
            self.spend(work_to_find(value))?;
            let Some((_, item)) = self.path.child(step, value) else { return Ok(None) };
            value = item;
        }
        Ok(Some(value))
    }

    fn values<'a>(&mut self, operand: &'a Operand<'_>, current: Value<'d>) -> Result<OperandValues<'a>, Error>
    where
        'd: 'a,
    {
        let (mut values, bytes_left) = (OperandValues::new(), self.bytes_left);
        let mut add = |value: Value<'d>, _: &[u32]| values.push((value.view(), Some(value)));
        match operand {
            Operand::Current(steps) => self.walk(steps, current, &mut Location::new(), &mut add)?,
            Operand::Root(steps) => self.walk(steps, self.root, &mut Location::new(), &mut add)?,
            literal => values.extend(literal.literal().map(|view| (view, None))),
        }
        // The caller frees these values soon.
        self.bytes_left = bytes_left;
        Ok(values)
    }

    #[inline]
    fn compare(
        &mut self,
        left: &Operand<'_>,
        relation: Relation,
        right: &Operand<'_>,
        current: Value<'d>,
    ) -> Result<bool, Error> {
        // Most filters compare one member with a literal.
        let (Operand::Current(steps), Some(literal)) = (left, right.literal()) else {
            return self.compare_all(left, relation, right, current);
        };
        if !is_static(steps) {
            return self.compare_all(left, relation, right, current);
        }
        let Some(value) = self.follow(steps, current)? else { return Ok(false) };
        self.relate(value.view(), relation, literal)
    }

    #[inline(never)]
    fn compare_all(
        &mut self,
        left: &Operand<'_>,
        relation: Relation,
        right: &Operand<'_>,
        current: Value<'d>,
    ) -> Result<bool, Error> {
        let (lefts, rights) = (self.values(left, current)?, self.values(right, current)?);
        // In Redis 8, an element of an array of numbers can be unequal to the same number from another path.
        let can_differ_in_redis_8 = self.dialect.can_be_redis_8()
            && relation == Relation::Equal
            && matches!((left.path(), right.path()), (Some(one), Some(other)) if can_be_element(one) || can_be_element(other));
        for (left, left_value) in lefts {
            for (right, right_value) in &rights {
                let is_related =
                    match (left_value.filter(|value| value.as_container().is_some()), relation, right_value) {
                        (Some(container), Relation::Equal, Some(other)) => {
                            self.spend(container.memory_bytes().min(other.memory_bytes()))?;
                            container.equals(*other)
                        }
                        _ => self.relate(left, relation, *right)?,
                    };
                if is_related && can_differ_in_redis_8 && matches!(left, View::Number(_)) {
                    return Err(Error::OtherMeaning);
                } else if is_related {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Compares two values. Values of different types, and containers, have no relation here.
    #[inline(always)]
    fn relate(&mut self, left: View<'_>, relation: Relation, right: View<'_>) -> Result<bool, Error> {
        self.spend(1)?;
        let order = match (left, right) {
            (View::Number(left), View::Number(right)) => self.path.compare_numbers(left, right),
            (View::String(text), View::String(pattern)) if relation == Relation::Matches => {
                return self.is_match(text, pattern);
            }
            (View::String(left), View::String(right)) => {
                self.spend(left.len().min(right.len()) / 64)?;
                Some(left.cmp(right))
            }
            (View::Bool(left), View::Bool(right)) => Some(left.cmp(&right)),
            (View::Null, View::Null) => Some(Ordering::Equal),
            _ => None,
        };
        Ok(order.is_some_and(|order| match relation {
            Relation::Equal => order.is_eq(),
            Relation::Less => order.is_lt(),
            Relation::LessOrEqual => order.is_le(),
            Relation::Greater => order.is_gt(),
            Relation::GreaterOrEqual => order.is_ge(),
            Relation::Matches => false,
        }))
    }

    /// An invalid pattern matches nothing.
    #[inline(never)]
    fn is_match(&mut self, text: &[u8], pattern: &[u8]) -> Result<bool, Error> {
        let cached = self.patterns.iter().position(|known| known.text == pattern);
        self.spend(pattern.len() / 64 + cached.unwrap_or(0) / 2)?;
        if cached.is_none() {
            let work_before = self.work_left;
            let compiled = Pattern::compile(pattern, &mut self.work_left)?;
            let compile_work = (work_before - self.work_left).max(COMPILE_WORK_MIN);
            let mut total = compile_work;
            self.patterns.retain(|known| {
                total += known.compile_work;
                total <= CACHED_PATTERN_WORK_MAX
            });
            self.patterns.insert(0, CachedPattern { text: pattern.to_vec(), pattern: compiled, compile_work });
        }
        match &mut self.patterns[cached.unwrap_or(0)].pattern {
            Some(pattern) => pattern.is_match(text, &mut self.work_left),
            None => Ok(false),
        }
    }
}
