//! Finds the values that a path selects, in the order of Redis.
//!
//! A budget limits the *work* of a path. One unit of work is about the visit of one value.

use std::borrow::Cow;
use std::cmp::Ordering;

use smallvec::SmallVec;

use super::other_dialects::has_same_meaning;
use super::pattern::Pattern;
use super::{Filter, Location, Operand, Path, Relation, Step, is_static};
use crate::{Dialect, Error, Limits, Value, View};

/// Memory for the result of a selected value, without its location.
const MATCH_BYTES: usize = 64;
const CACHED_PATTERNS_MAX: usize = 8;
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
            locate(&self.steps, root).inspect(|(value, location)| visit(*value, location));
            return Ok(());
        }
        Search::new(root, limits).walk(&self.steps, root, &mut Location::new(), visit)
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
        Search::new(root, &Limits::ACCEPTED).walk(steps, root, &mut Location::new(), &mut |value, _| {
            is_missing |= value.as_object().is_some_and(|object| object.find(name).is_none());
        })?;
        Ok(is_missing)
    }

    /// Returns the value before the last step of a static path, with its location.
    pub(crate) fn parent<'d>(&self, root: Value<'d>) -> Option<(Value<'d>, Location)> {
        locate(self.steps.split_last()?.1, root)
    }
}

#[inline]
pub(super) fn locate<'d>(static_steps: &[Step<'_>], mut value: Value<'d>) -> Option<(Value<'d>, Location)> {
    let mut location = Location::new();
    for step in static_steps {
        let index;
        (index, value) = child(step, value)?;
        location.push(index as u32);
    }
    Some((value, location))
}

/// Converts an index that may count from the end. As in Redis, an index before the start means the first element.
#[inline]
pub(crate) fn from_end(index: i64, len: usize) -> usize {
    if index < 0 { len.saturating_sub(index.unsigned_abs() as usize) } else { index as usize }
}

/// Returns the item that a name or an index selects, with its index.
#[inline(always)]
fn child<'d>(step: &Step<'_>, value: Value<'d>) -> Option<(usize, Value<'d>)> {
    match step {
        Step::Name(name) => value.as_object()?.find(name),
        Step::Index(index) => {
            let array = value.as_array()?;
            let index = from_end(*index, array.len());
            Some((index, array.get(index)?))
        }
        _ => unreachable!("the step is a name or an index"),
    }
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

struct Search<'d> {
    root: Value<'d>,
    work_left: usize,
    /// Memory that further results can use.
    bytes_left: usize,
    nesting: usize,
    dialect: Dialect,
    /// The latest regular expressions by their text. `None` is an invalid one.
    patterns: Vec<(Vec<u8>, Option<Pattern>)>,
}

impl<'d> Search<'d> {
    fn new(root: Value<'d>, limits: &Limits) -> Search<'d> {
        let (work_left, dialect) = (limits.work(root), limits.dialect);
        Search { root, work_left, bytes_left: limits.bytes, nesting: 0, dialect, patterns: Vec::new() }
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
        if !self.dialect.has_same_paths() && !has_same_meaning(steps, value, self.dialect) {
            return Err(Error::OtherMeaning);
        }
        let Some(container) = value.as_container() else { return Ok(()) };
        let mut items = container.values().enumerate();
        match step {
            Step::Name(_) | Step::Index(_) | Step::Union(_) => {
                let choices = if let Step::Union(choices) = step { choices } else { &steps[..1] };
                self.spend(choices.len() * work_to_find(value))?;
                let mut found = choices.iter().filter_map(|choice| child(choice, value));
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
        }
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
        let has_escape = |operand: &Operand<'_>| matches!(operand, Operand::String(Cow::Owned(_)));
        // In Redis, a literal with a backslash or a quotation mark never matches. A replica must agree.
        if relation == Relation::Matches && (has_escape(left) || has_escape(right)) {
            return Ok(false);
        }
        // Most filters compare one member with a literal.
        let (Operand::Current(steps), Some(literal)) = (left, right.literal()) else {
            return self.compare_all(left, relation, right, current);
        };
        if !is_static(steps) {
            return self.compare_all(left, relation, right, current);
        }
        let mut value = current;
        for step in steps {
            self.spend(work_to_find(value))?;
            let Some((_, item)) = child(step, value) else { return Ok(false) };
            value = item;
        }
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
            (View::Number(left), View::Number(right)) => left.compare(right),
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
        self.spend(pattern.len() / 64)?;
        let cached = self.patterns.iter().position(|(known, _)| known == pattern);
        if cached.is_none() {
            let compiled = Pattern::compile(pattern, &mut self.work_left)?;
            self.patterns.truncate(CACHED_PATTERNS_MAX - 1);
            self.patterns.insert(0, (pattern.to_vec(), compiled));
        }
        match &mut self.patterns[cached.unwrap_or(0)].1 {
            Some(pattern) => pattern.is_match(text, &mut self.work_left),
            None => Ok(false),
        }
    }
}
