//! The changes that commands make. Each finds and checks all its targets first, so an error changes nothing.
//!
//! Deeper targets change first, so a change never moves a later target. A merge uses the opposite order. If a path
//! selects a value twice, the value changes twice.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use smallvec::SmallVec;

use crate::edit::{Edit, edit_document};
use crate::packed::{self, FALSE, TRUE};
use crate::path::from_end;
use crate::skipped_targets::{can_skip, step_text};
use crate::values::Values;
use crate::{
    Container, Dialect, Document, Error, FloatWidth, Limits, Location, Number, Operator, OwnedDocument, Parsed, Path,
    Value, View,
};

/// One result for each selected value. It is `None` if the value has the wrong type.
pub type Results<T> = SmallVec<[Option<T>; 1]>;

fn value_at<'d>(root: Value<'d>, location: &[u32]) -> Value<'d> {
    let child = |value: Value<'d>, index: &u32| value.as_container()?.get(*index as usize);
    location.iter().try_fold(root, child).expect("the location exists")
}

fn container_at<'d>(root: Value<'d>, location: &[u32]) -> Container<'d> {
    value_at(root, location).as_container().expect("the value is a container")
}

/// The selected values that have the right type, each with what the change needs of its old state.
struct Targets<F> {
    /// With the position among all selected values.
    found: SmallVec<[(usize, Location, F); 1]>,
    selected_count: usize,
}

impl<F> Targets<F> {
    #[inline]
    fn find(
        root: Value<'_>,
        path: &Path<'_>,
        limits: &Limits,
        old_state: impl Fn(Value<'_>) -> Option<F>,
    ) -> Result<Self, Error> {
        let mut targets = Targets { found: SmallVec::new(), selected_count: 0 };
        path.for_each(root, limits, &mut |value, location| {
            if let Some(old_state) = old_state(value) {
                targets.found.push((targets.selected_count, Location::from_slice(location), old_state));
            }
            targets.selected_count += 1;
        })?;
        if targets.found.len() > 1 {
            if !limits.dialect.has_same_paths() && targets.overlap() {
                return Err(Error::OtherMeaning);
            }
            targets.found.sort_by_key(|(_, location, _)| Reverse(location.len()));
        }
        Ok(targets)
    }

    /// Returns the locations in the order of the document.
    fn sorted(&self) -> Vec<Location> {
        let mut locations: Vec<Location> = self.found.iter().map(|(_, location, _)| location.clone()).collect();
        locations.sort_unstable();
        locations
    }

    /// Returns true if a target is selected twice, or is inside another one.
    fn overlap(&self) -> bool {
        self.sorted().windows(2).any(|pair| pair[1].starts_with(&pair[0]))
    }

    /// Returns the locations in the order of the document, without duplicates and without those inside another one.
    fn outermost(&self) -> Vec<Location> {
        let mut locations = self.sorted();
        locations.dedup_by(|location, earlier| location.starts_with(earlier));
        locations
    }

    /// Fails if the document cannot take `bytes` and `depth` more at each target.
    #[inline]
    fn check_room(&self, root: Value<'_>, bytes: usize, depth: usize, limits: &Limits) -> Result<(), Error> {
        let new_depth = self.found.first().map_or(0, |(_, deepest, _)| deepest.len() + depth);
        if new_depth > limits.depth {
            return Err(Error::TooDeep);
        } else if new_depth > Limits::CLIENT.depth && limits.dialect.can_be_redis_8() {
            // Redis 8 can skip such a write, and still send it to its replicas.
            return Err(Error::OtherMeaning);
        }
        let total = bytes.saturating_mul(self.found.len()).saturating_add(root.memory_bytes());
        if total > limits.bytes { Err(Error::TooLarge) } else { Ok(()) }
    }

    /// Calls `change` for each target. Its last argument is true if no target has changed yet.
    #[inline]
    fn change<T>(&self, mut change: impl FnMut(&[u32], &F, bool) -> T) -> Results<T> {
        let mut results: Results<T> = (0..self.selected_count).map(|_| None).collect();
        for (number, (position, location, old_state)) in self.found.iter().enumerate() {
            results[*position] = Some(change(location, old_state, number == 0));
        }
        results
    }
}

impl Targets<usize> {
    /// Finds arrays with their lengths.
    fn arrays(root: Value<'_>, path: &Path<'_>, limits: &Limits) -> Result<Self, Error> {
        Targets::find(root, path, limits, |value| value.as_array().map(Container::len))
    }

    /// Calls `change` with the location and the present length of each array.
    #[inline]
    fn change_arrays<T>(
        &self,
        document: &mut dyn Document,
        change: impl Fn(&mut dyn Document, &[u32], usize) -> T,
    ) -> Results<T> {
        self.change(|location, len, is_first| {
            let len = if is_first { *len } else { container_at(document.root(), location).len() };
            change(document, location, len)
        })
    }
}

fn remove_items(document: &mut dyn Document, location: &[u32], range: std::ops::Range<usize>) {
    if !range.is_empty() {
        edit_document(document, location, &Edit::Splice { range, items: &Values::default(), count: 0 });
    }
}

/// Appends a member, and returns its index.
fn add_member(document: &mut dyn Document, object: &[u32], name: &[u8], value: Value<'_>) -> usize {
    let len = container_at(document.root(), object).len();
    edit_document(document, object, &Edit::Splice { range: len..len, items: &Values::member(name, value), count: 1 });
    len
}

/// The last member takes the place of the removed one, as in Redis.
fn remove_member(document: &mut dyn Document, location: &[u32], name: &[u8]) {
    let object = container_at(document.root(), location);
    let Some((index, _)) = object.find(name) else { return };
    let last = object.len() - 1;
    let moved = (index < last).then(|| object.sequence_from(last).next_member()).flatten();
    let moved = moved.map(|(name, value)| Values::member(name, value));
    remove_items(document, location, last..last + 1);
    if let Some(items) = &moved {
        edit_document(document, location, &Edit::Splice { range: index..index + 1, items, count: 1 });
    }
}

/// The options NX and XX.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    Always,
    IfMissing,
    IfPresent,
}

/// The places that get a new value. It is valid until the document changes.
pub struct Assignment<'a> {
    /// The values to replace, or the object that gets `new_name`.
    targets: Targets<()>,
    new_name: Option<&'a [u8]>,
    value: Value<'a>,
}

impl<'a> Assignment<'a> {
    /// Returns `None` if there is no such place. Only a path of names and indexes can create a member.
    #[inline]
    pub fn find(
        root: Value<'_>,
        path: &'a Path<'_>,
        new: &'a Parsed,
        condition: Condition,
        limits: &Limits,
    ) -> Result<Option<Self>, Error> {
        let (mut targets, mut new_name) = (Targets::find(root, path, limits, |_| Some(()))?, None);
        // Valkey adds the member to each object that lacks it.
        if limits.dialect.can_be_valkey() && !path.is_static() && path.misses_member(root)? {
            return Err(Error::OtherMeaning);
        }
        let exists = !targets.found.is_empty();
        match condition {
            Condition::IfPresent if !exists => return Ok(None),
            Condition::Always | Condition::IfPresent if exists => {}
            _ if !path.is_static() && limits.allows_empty_selection => return Ok(None),
            _ if !path.is_static() => return Err(Error::PathIsNotStatic),
            _ if exists => return Ok(None),
            _ => {
                new_name = Some(path.last_name().ok_or(Error::NoSuchElement)?);
                let Some((_, parent)) = path.parent(root).filter(|(parent, _)| parent.as_object().is_some()) else {
                    return Ok(None);
                };
                targets.found.push((0, parent, ()));
            }
        }
        let value = new.value();
        if !path.is_root() {
            targets.check_room(root, value.memory_bytes(), new.depth + usize::from(new_name.is_some()), limits)?;
        }
        Ok(Some(Assignment { targets, new_name, value }))
    }

    /// Like [`Assignment::find`], for JSON.SET and JSON.MSET. Redis can skip some of their places.
    #[inline]
    pub fn find_for_set(
        root: Value<'_>,
        path: &'a Path<'_>,
        new: &'a Parsed,
        condition: Condition,
        limits: &Limits,
    ) -> Result<Option<Self>, Error> {
        let found = Assignment::find(root, path, new, condition, limits)?;
        if !path.is_static()
            && found.as_ref().is_some_and(|it| can_skip(root, || it.targets.outermost(), limits.dialect))
        {
            return Err(Error::OtherMeaning);
        }
        Ok(found)
    }

    #[inline]
    pub fn set(&self, document: &mut dyn Document) {
        for (_, location, ()) in &self.targets.found {
            match self.new_name {
                Some(name) => drop(add_member(document, location, name, self.value)),
                None => edit_document(document, location, &Edit::Replace(self.value)),
            }
        }
    }

    /// Like [`Assignment::set`], for a document that has changed since the places were found in `old`. Skips the places
    /// that are gone, and a new member that exists by now. Returns the number of values that it has set.
    fn set_again(&self, old: Value<'_>, document: &mut dyn Document) -> usize {
        let mut count = 0;
        for (_, location, ()) in &self.targets.found {
            let Some(location) = find_again(old, location, document.root()) else { continue };
            let lacks =
                |name| value_at(document.root(), &location).as_object().is_some_and(|it| it.find(name).is_none());
            match self.new_name {
                Some(name) if lacks(name) => drop(add_member(document, &location, name, self.value)),
                Some(_) => continue,
                None => edit_document(document, &location, &Edit::Replace(self.value)),
            }
            count += 1;
        }
        count
    }

    /// Applies the value as a merge patch (RFC 7396). A new member gets the patch as it is.
    ///
    /// As in Redis, outer targets change first. This can move the inner targets. So they are found again by their names,
    /// and skipped if they are gone. Fails if there are too many targets for a patch with this number of members.
    pub fn merge(&self, document: &mut dyn Document, limits: &Limits) -> Result<(), Error> {
        match &self.targets.found[..] {
            _ if self.new_name.is_some() => self.set(document),
            [(_, location, ())] => merge(document, &mut location.clone(), self.value),
            found => {
                let work = (member_count(self.value) * WORK_PER_MEMBER).saturating_mul(found.len() - 1);
                if work > limits.work(document.root()) {
                    return Err(Error::TooMuchWork);
                }
                let old = OwnedDocument::new(document.root());
                for (_, location, ()) in found.iter().rev() {
                    if let Some(mut location) = find_again(old.root(), location, document.root()) {
                        merge(document, &mut location, self.value);
                    }
                }
            }
        }
        Ok(())
    }
}

/// The result of [`set_all`].
pub struct Combined {
    pub document: OwnedDocument,
    /// The number of writes that have set at least one value.
    pub applied_count: usize,
}

/// Returns true if these writes of JSON.MSET can run one after the other: then none of them fails, and the result is
/// that of [`set_all`].
pub fn are_independent(root: Value<'_>, writes: &[(&Path<'_>, &Parsed)], limits: &Limits) -> bool {
    let (mut places, mut bytes) = (Vec::with_capacity(writes.len()), root.memory_bytes());
    for (path, new) in writes {
        let find = || Assignment::find(root, path, new, Condition::Always, limits).ok().flatten();
        let Some(Assignment { mut targets, new_name, value }) = path.is_static().then(find).flatten() else {
            return false;
        };
        bytes += value.memory_bytes() + new_name.map_or(0, <[u8]>::len);
        places.push((targets.found.remove(0).1, new_name));
    }
    places.sort_unstable();
    let conflicts = |pair: &[(Location, Option<&[u8]>)]| {
        pair[0] == pair[1] || pair[0].1.is_none() && pair[1].0.starts_with(&pair[0].0)
    };
    // The memory of a document can grow by more than its new values, so only half of the limit is allowed.
    bytes <= limits.bytes / 2 && !places.windows(2).any(conflicts)
}

/// Applies several writes of JSON.MSET to a copy. As in Redis, each path selects its targets in the old document.
/// If a static path sets nothing in this way, it selects again after the earlier writes. Redis drops such a write.
pub fn set_all(old: Value<'_>, writes: &[(&Path<'_>, &Parsed)], limits: &Limits) -> Result<Combined, Error> {
    let (mut document, mut applied_count) = (OwnedDocument::new(old), 0);
    for (path, new) in writes {
        // An earlier write can turn the parent of a new member into an object.
        let in_any_parent = || {
            let new_name = Some(path.last_name().filter(|_| path.is_static())?);
            let (_, parent) = path.parent(old)?;
            let targets = Targets { found: [(0, parent, ())].into(), selected_count: 1 };
            Some(Assignment { targets, new_name, value: new.value() })
        };
        let mut count = 0;
        if let Some(assignment) = Assignment::find(old, path, new, Condition::Always, limits)?.or_else(in_any_parent) {
            assignment.targets.check_room(old, 0, new.depth + usize::from(assignment.new_name.is_some()), limits)?;
            count = assignment.set_again(old, &mut document);
        }
        if count == 0
            && path.is_static()
            && let Ok(Some(assignment)) = Assignment::find(document.root(), path, new, Condition::Always, limits)
            && path.corrects_redis()
        {
            assignment.set(&mut document);
            count = 1;
        }
        applied_count += usize::from(count > 0);
        if document.root().memory_bytes() > limits.bytes {
            return Err(Error::TooLarge);
        }
    }
    // Valkey selects the targets of each path after the earlier writes.
    if limits.dialect.can_be_valkey() {
        let mut other = OwnedDocument::new(old);
        for (path, new) in writes {
            if let Some(assignment) = Assignment::find(other.root(), path, new, Condition::Always, limits)? {
                assignment.set(&mut other);
            }
        }
        if !other.root().equals(document.root()) {
            return Err(Error::OtherMeaning);
        }
    }
    Ok(Combined { document, applied_count })
}

/// Work to merge one member of a patch. One unit is the visit of one value by a path.
const WORK_PER_MEMBER: usize = 4;

/// Counts the members that a merge visits.
fn member_count(patch: Value<'_>) -> usize {
    patch.as_object().map_or(0, |object| object.values().map(|value| 1 + member_count(value)).sum())
}

fn as_index(name: &[u8]) -> Option<usize> {
    str::from_utf8(name).ok()?.parse().ok()
}

/// Returns the location in `new` with the same names and indexes as `location` in `old`. As in Redis, the index 2 and
/// the name `2` are the same step.
fn find_again(mut old: Value<'_>, location: &[u32], mut new: Value<'_>) -> Option<Location> {
    let step = |&index: &u32| {
        let (before, now, mut digits) = (old.as_container()?, new.as_container()?, itoa::Buffer::new());
        let (text, item) = (step_text(before, index as usize, &mut digits), before.get(index as usize)?);
        let found = match now.is_object() {
            true => now.find(text)?,
            false => as_index(text).and_then(|index| Some((index, now.get(index)?)))?,
        };
        (old, new) = (item, found.1);
        Some(found.0 as u32)
    };
    location.iter().map(step).collect()
}

fn merge(document: &mut dyn Document, location: &mut Location, patch: Value<'_>) {
    let Some(patch) = patch.as_object() else { return edit_document(document, location, &Edit::Replace(patch)) };
    if value_at(document.root(), location).as_object().is_none() {
        edit_document(document, location, &Edit::Replace(Value::EMPTY_OBJECT));
    }
    for (name, value) in patch.members() {
        if let View::Null = value.view() {
            remove_member(document, location, name);
            continue;
        }
        let found = container_at(document.root(), location).find(name).map(|(index, _)| index);
        if found.is_none() && !value.removes_member() {
            add_member(document, location, name, value);
            continue;
        }
        let index = found.unwrap_or_else(|| add_member(document, location, name, Value::EMPTY_OBJECT));
        location.push(index as u32);
        merge(document, location, value);
        location.pop();
    }
}

/// Returns true if one of the `outermost` targets is an element of an array, and is selected twice. JSON.DEL of Redis
/// then removes the next element too.
fn repeats_element(root: Value<'_>, targets: &Targets<()>, outermost: &[Location]) -> bool {
    if targets.found.len() == outermost.len() {
        return false;
    }
    let all = targets.sorted();
    let mut repeated = all.windows(2).filter(|pair| pair[0] == pair[1]).map(|pair| &pair[0]);
    repeated.any(|location| {
        outermost.binary_search(location).is_ok() && !container_at(root, &location[..location.len() - 1]).is_object()
    })
}

/// Removes the selected values, and returns their number. The path must not be the root.
pub fn delete(document: &mut dyn Document, path: &Path<'_>, limits: &Limits) -> Result<usize, Error> {
    assert!(!path.is_root(), "the owner of a document removes it");
    let targets = Targets::find(document.root(), path, limits, |_| Some(()))?;
    let mut locations = targets.outermost();
    if can_skip(document.root(), || locations.clone(), limits.dialect)
        || limits.dialect == Dialect::Redis8 && repeats_element(document.root(), &targets, &locations)
    {
        return Err(Error::OtherMeaning);
    }
    let count_in_root = || locations.iter().filter(|location| location.len() == 1).count();
    // Only Redis 8 removes the key together with the last item of its root.
    if limits.dialect == Dialect::Unknown
        && document.root().as_container().is_some_and(|root| !root.is_empty() && root.len() == count_in_root())
    {
        return Err(Error::OtherMeaning);
    }
    locations.sort_by_key(|location| Reverse(location.len()));
    let parent_of = |location: &Location| Location::from_slice(&location[..location.len() - 1]);
    for siblings in locations.chunk_by(|one, other| parent_of(one) == parent_of(other)) {
        let (parent, index_of) = (parent_of(&siblings[0]), |location: &Location| location[location.len() - 1] as usize);
        let container = container_at(document.root(), &parent);
        if container.is_object() {
            let name_of =
                |location| container.sequence_from(index_of(location)).next_member().map(|(name, _)| name.to_vec());
            let mut names: Vec<Vec<u8>> = siblings.iter().filter_map(name_of).collect();
            // The order of the removals decides the order of the other members. In Redis, names that look like indexes
            // come last, in descending order.
            names.sort_unstable();
            names.sort_by_key(|name| as_index(name).map(Reverse));
            names.iter().for_each(|name| remove_member(document, &parent, name));
        } else {
            remove_elements(document, &parent, &siblings.iter().map(index_of).collect::<Vec<_>>());
        }
    }
    Ok(locations.len())
}

/// `indexes` must ascend.
fn remove_elements(document: &mut dyn Document, array: &[u32], indexes: &[usize]) {
    /// Each edit of a large array renumbers its chunks. With more edits, it is faster to copy the other elements.
    const EDITS_MAX: usize = 256;
    let runs = indexes.chunk_by(|one, next| one + 1 == *next);
    if runs.clone().count() <= EDITS_MAX {
        return runs.rev().for_each(|run| remove_items(document, array, run[0]..run[0] + run.len()));
    }
    let (range, mut kept, mut removed) =
        (indexes[0]..indexes[indexes.len() - 1] + 1, Values::default(), indexes.iter().peekable());
    let elements = range.clone().zip(container_at(document.root(), array).values_from(range.start));
    elements.filter(|(index, _)| removed.next_if_eq(&index).is_none()).for_each(|(_, element)| kept.push(element));
    edit_document(document, array, &Edit::Splice { count: range.len() - indexes.len(), range, items: &kept });
}

fn replace_number(document: &mut dyn Document, location: &[u32], number: Number) {
    let bytes = packed::encode_number(number);
    edit_document(document, location, &Edit::Replace(Value::Packed(&bytes[..packed::length(&bytes)])));
}

/// Empties containers and sets numbers to 0. Returns the number of values that were not empty or 0.
pub fn clear(document: &mut dyn Document, path: &Path<'_>, limits: &Limits) -> Result<usize, Error> {
    // Valkey also clears strings and booleans.
    let is_scalar = |value: &Value<'_>| matches!(value.view(), View::String(_) | View::Bool(_));
    if limits.dialect.can_be_valkey() && path.select(document.root(), limits)?.iter().any(is_scalar) {
        return Err(Error::OtherMeaning);
    }
    let has_content = |value: Value<'_>| match value.view() {
        View::Array(container) | View::Object(container) => !container.is_empty(),
        View::Number(number) => number.to_f64() != 0.0,
        View::Null | View::Bool(_) | View::String(_) => false,
    };
    let locations = Targets::find(document.root(), path, limits, |value| has_content(value).then_some(()))?.outermost();
    for location in &locations {
        match value_at(document.root(), location).as_container().map(Container::is_object) {
            Some(true) => edit_document(document, location, &Edit::Replace(Value::EMPTY_OBJECT)),
            Some(false) => edit_document(document, location, &Edit::Replace(Value::EMPTY_ARRAY)),
            None => replace_number(document, location, Number::Integer(0)),
        }
    }
    Ok(locations.len())
}

/// Negates booleans, and returns their new values.
pub fn toggle(document: &mut dyn Document, path: &Path<'_>, limits: &Limits) -> Result<Results<bool>, Error> {
    let targets =
        Targets::find(document.root(), path, limits, |value| matches!(value.view(), View::Bool(_)).then_some(()))?;
    Ok(targets.change(|location, (), _| {
        let new = matches!(value_at(document.root(), location).view(), View::Bool(false));
        edit_document(document, location, &Edit::Replace(Value::Packed(&[if new { TRUE } else { FALSE }])));
        new
    }))
}

/// Changes numbers, and returns their new values. `operand` is called only if the path selects a number.
#[inline]
pub fn calculate<E: From<Error>>(
    document: &mut dyn Document,
    path: &Path<'_>,
    operator: Operator,
    operand: impl FnOnce() -> Result<Number, E>,
    limits: &Limits,
) -> Result<Results<Number>, E> {
    let mut targets = Targets::find(document.root(), path, limits, |value| value.as_number())?;
    if targets.found.is_empty() {
        return Ok(targets.change(|_, number, _| *number));
    }
    // The other servers accept an overflow, and their results differ.
    let (operand, is_own) = (operand()?, limits.dialect == Dialect::Cairn);
    let apply = |number: Number| match number.wide_pair(operand) {
        Some(pair) if path.corrects_redis() => Number::apply_wide(pair, operator),
        _ => number.apply(operator, operand).map_err(|error| if is_own { error } else { Error::OtherMeaning }),
    };
    if let [(_, _, number)] = &mut targets.found[..] {
        *number = apply(*number)?;
    } else {
        let mut latest = BTreeMap::new();
        for (_, location, number) in &mut targets.found {
            let latest = latest.entry(&location[..]).or_insert(*number);
            *latest = apply(*latest)?;
            *number = *latest;
        }
    }
    if limits.dialect.can_be_redis_8() && can_differ_in_redis_8(document.root(), &targets, operand) {
        return Err(Error::OtherMeaning.into());
    }
    Ok(targets.change(|location, number, _| {
        replace_number(document, location, *number);
        *number
    }))
}

/// Returns true if Redis 8 can have another result for one of the `targets`, which have their new values. It stores an
/// array of numbers in the narrowest type that fits all elements, and calculates in this type.
#[cold]
fn can_differ_in_redis_8(root: Value<'_>, targets: &Targets<Number>, operand: Number) -> bool {
    let fits = |width: FloatWidth, number: Number| width.round(number.to_f64()) == number.to_f64();
    let mut widths_by_parent = BTreeMap::new();
    targets.found.iter().any(|(_, location, result)| {
        let Some((&index, parent)) = location.split_last() else { return false };
        let Some(array) = value_at(root, parent).as_array() else { return false };
        let is_array_of = |width: &FloatWidth| {
            array.values().all(|it| matches!(it.as_number(), Some(number @ Number::Float(_)) if fits(*width, number)))
        };
        let widths: &mut Vec<FloatWidth> = widths_by_parent.entry(parent).or_insert_with(|| {
            [FloatWidth::F16, FloatWidth::BF16, FloatWidth::F32].into_iter().filter(is_array_of).collect()
        });
        // With an unsigned integer, the result is a float only in Cairn.
        let inputs = [array.get(index as usize).and_then(Value::as_number), Some(operand)];
        inputs.iter().any(|input| matches!(input, Some(Number::Unsigned(_))))
            || widths.iter().any(|width| !fits(*width, operand) || !fits(*width, *result))
    })
}

/// Appends to strings, and returns their new lengths in bytes. `text` is called only if the path selects a string.
pub fn append_text<E: From<Error>>(
    document: &mut dyn Document,
    path: &Path<'_>,
    text: impl FnOnce() -> Result<Vec<u8>, E>,
    limits: &Limits,
) -> Result<Results<usize>, E> {
    let targets = Targets::find(document.root(), path, limits, |value| value.as_string().map(drop))?;
    let text = if targets.found.is_empty() { Vec::new() } else { text()? };
    targets.check_room(document.root(), text.len(), 0, limits)?;
    Ok(targets.change(|location, (), _| {
        let old = value_at(document.root(), location);
        let string = old.as_string().expect("the value is a string");
        let length = string.len() + text.len();
        if let Value::Large(_) = old {
            edit_document(document, location, &Edit::Append(&text));
        } else {
            let mut new = Values::default();
            new.push_string(&[string, &text].concat());
            edit_document(document, location, &Edit::Replace(new.iter().next().expect("there is a string")));
        }
        length
    }))
}

/// Inserts elements before `index`, or at the end for `None`. Returns the new lengths of the arrays.
#[inline]
pub fn insert(
    document: &mut dyn Document,
    path: &Path<'_>,
    index: Option<i64>,
    new: &Parsed,
    limits: &Limits,
) -> Result<Results<usize>, Error> {
    let targets = Targets::arrays(document.root(), path, limits)?;
    targets.check_room(document.root(), new.values.bytes.len() + new.values.large_bytes(), new.depth + 1, limits)?;
    if index.is_some_and(|index| targets.found.iter().any(|(_, _, len)| index.unsigned_abs() > *len as u64)) {
        return Err(Error::IndexOutOfBounds);
    }
    Ok(targets.change_arrays(document, |document, location, len| {
        let at = index.map_or(len, |index| from_end(index, len));
        edit_document(document, location, &Edit::Splice { range: at..at, items: &new.values, count: new.count });
        len + new.count
    }))
}

/// Removes the element that is nearest to `index` from each array. Returns the elements, or `None` for an empty array.
pub fn pop(
    document: &mut dyn Document,
    path: &Path<'_>,
    index: i64,
    limits: &Limits,
) -> Result<Results<Option<OwnedDocument>>, Error> {
    let targets = Targets::arrays(document.root(), path, limits)?;
    Ok(targets.change_arrays(document, |document, location, len| {
        let at = from_end(index, len).min(len.checked_sub(1)?);
        let element = container_at(document.root(), location).get(at).map(OwnedDocument::new);
        remove_items(document, location, at..at + 1);
        element
    }))
}

/// Keeps the elements from `first` to `last` in each array. Returns the new lengths.
pub fn trim(
    document: &mut dyn Document,
    path: &Path<'_>,
    first: i64,
    last: i64,
    limits: &Limits,
) -> Result<Results<usize>, Error> {
    if limits.dialect.can_be_valkey() && first.min(last) < 0 {
        return Err(Error::OtherMeaning);
    }
    Ok(Targets::arrays(document.root(), path, limits)?.change_arrays(document, |document, location, len| {
        // Redis keeps the first element, even if `last` is before it.
        let ends_before_start = last < -(len as i64) && len > 0 && from_end(first, len) == 0 && path.corrects_redis();
        let end = if ends_before_start { 0 } else { (from_end(last, len) + 1).min(len) };
        let start = from_end(first, len).min(end);
        remove_items(document, location, end..len);
        remove_items(document, location, 0..start);
        end - start
    }))
}
