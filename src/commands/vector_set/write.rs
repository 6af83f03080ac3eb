//! The commands that change a vector set. Replicas get the command. The log gets the changed links, so that a replay
//! compares no vectors.

use std::sync::Arc;

use cairn_vector::{Changes, Coding, Insertion, ParsedChanges, Projection, Settings, VectorSet};

use super::{EF_MAX, INVALID_EF, INVALID_VECTOR, is_word, parse_positive, project, take_vector, wrong_dimension};
use crate::engine::propagation::effect::{Effect, EffectCommand};
use crate::execution::{CommandResult, Cx};
use crate::resp::ReplyError;
use crate::store::vector_set::{StoredVectorSet, vector_set_of};
use crate::store::{Entry, ValueType, lazyfree};
use crate::types::features::Feature;
use crate::types::vector_set::LOAD_COMMAND;

const DEFAULT_EF: usize = 200;
const DEFAULT_M: usize = 16;
/// In a smaller set, VADD finds the neighbors while it holds the slot.
const UNLOCKED_ELEMENTS_MIN: usize = 64;

/// The arguments of VADD.
struct Addition<'a> {
    name: &'a [u8],
    values: Vec<f32>,
    /// The value of REDUCE.
    outputs: Option<usize>,
    coding: Coding,
    m: usize,
    ef: usize,
    attributes: Option<&'a [u8]>,
}

impl<'a> Addition<'a> {
    fn parse(args: &'a [&'a [u8]]) -> Result<Addition<'a>, ReplyError> {
        let (mut rest, mut outputs) = (&args[2..], None);
        if is_word(rest[0], "REDUCE") {
            outputs = Some(parse_positive(rest[1], usize::MAX).ok_or(INVALID_VECTOR)?);
            rest = &rest[2..];
        }
        let values =
            Some(take_vector(&mut rest)?).filter(|values| outputs <= Some(values.len())).ok_or(INVALID_VECTOR)?;
        let name = rest.split_off_first().ok_or(ReplyError::new("ERR wrong number of arguments for 'VADD' command"))?;
        let mut addition =
            Addition { name, values, outputs, coding: Coding::Bytes, m: DEFAULT_M, ef: DEFAULT_EF, attributes: None };
        while let Some(option) = rest.split_off_first() {
            match &option.to_ascii_uppercase()[..] {
                // In Redis, this option lets another thread find the neighbors.
                b"CAS" => {}
                b"NOQUANT" => addition.coding = Coding::Floats,
                b"Q8" => addition.coding = Coding::Bytes,
                b"BIN" => addition.coding = Coding::Bits,
                b"EF" if let Some(ef) = rest.split_off_first() => {
                    addition.ef = parse_positive(ef, EF_MAX).ok_or(INVALID_EF)?;
                }
                b"M" if let Some(m) = rest.split_off_first() => {
                    let m = parse_positive(m, usize::MAX).filter(|m| Settings::M.contains(m));
                    addition.m = m.ok_or(ReplyError::new("ERR invalid M"))?;
                }
                b"SETATTR" if let Some(attributes) = rest.split_off_first() => addition.attributes = Some(attributes),
                _ => return Err(ReplyError::new("ERR invalid option after element")),
            }
        }
        Ok(addition)
    }

    fn new_set(&self) -> Result<VectorSet, ReplyError> {
        const TOO_LARGE: ReplyError = ReplyError::new("ERR REDUCE times the dimension must be at most 16777216");
        let standard = |outputs| Projection::standard(self.values.len(), outputs).map(Arc::new).ok_or(TOO_LARGE);
        let (dimension, projection) =
            (self.outputs.unwrap_or(self.values.len()), self.outputs.map(standard).transpose()?);
        Ok(VectorSet::new(Settings { dimension, coding: self.coding, m: self.m, projection }))
    }

    /// Fails if the arguments do not fit the set.
    fn begin(&self, set: &VectorSet) -> Result<Insertion, ReplyError> {
        let settings = set.settings();
        let dimension = if settings.projection.is_some() { self.outputs } else { Some(self.values.len()) };
        let values = match &settings.projection {
            _ if settings.coding != self.coding => {
                Err(ReplyError::new("ERR asked quantization mismatch with existing vector set"))
            }
            _ if settings.m != self.m => Err(ReplyError::new("ERR asked M value mismatch with existing vector set")),
            _ if dimension != Some(settings.dimension) => Err(wrong_dimension(self.values.len(), settings)),
            Some(projection) => project(projection, &self.values),
            None if self.outputs.is_some() => {
                Err(ReplyError::new("ERR cannot add projection to existing set without projection"))
            }
            None => Ok(self.values.clone()),
        };
        Ok(set.begin_insertion(self.name, settings.encode(values?), self.ef))
    }
}

fn set_for_change<'k>(cx: &'k mut Cx<'_>, key: &[u8]) -> Result<Option<&'k StoredVectorSet>, ReplyError> {
    Ok(cx.keyspace.collection_for_change(key, ValueType::VectorSet)?.map(|entry| entry.downcast_large()))
}

fn set_of(entry: &mut Entry) -> &mut VectorSet {
    &mut entry.downcast_large_mut::<StoredVectorSet>().set
}

fn begin_changes(cx: &Cx<'_>) -> Changes {
    if cx.keyspace.pending_effects.are_logged() { Changes::new() } else { Changes::default() }
}

fn log_changes(cx: &mut Cx<'_>, key: &[u8], changes: &Changes) {
    if cx.keyspace.pending_effects.are_logged() {
        let command = EffectCommand::new(cx.keyspace.db, &[LOAD_COMMAND, key, changes.bytes()]);
        cx.keyspace.effect = Effect::LogCommands(vec![command]);
    }
}

/// VADD key [REDUCE dimension] FP32 bytes | VALUES count number ... element [option ...]
pub fn vadd(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (key, addition, mut planned) = (args[1], Addition::parse(args)?, None);
    if let Some(stored) = set_for_change(cx, key)?.filter(|stored| stored.set.len() >= UNLOCKED_ELEMENTS_MIN) {
        let (id, view, mut insertion) = (stored.id, stored.set.view(), addition.begin(&stored.set)?);
        if cx.run_unlocked(key, || insertion.find_neighbors(view)).is_err() {
            // The slot is lost. The dispatcher runs the request again.
            return Ok(());
        }
        planned = Some((id, insertion));
    }
    // The key can have changed while the slot was unlocked. The plan is valid only for the same set.
    let mut new_set = None;
    let (id, set) = match set_for_change(cx, key)? {
        Some(stored) => (Some(stored.id), &stored.set),
        None => (None, &*new_set.insert(addition.new_set()?)),
    };
    let insertion = match planned {
        Some((planned_id, insertion)) if id == Some(planned_id) => insertion,
        _ => addition.begin(set)?,
    };
    let mut changes = begin_changes(cx);
    cx.engine().begin_newer_write(Feature::VectorSets, cx.session)?;
    new_set.iter().for_each(|set| changes.create(set.settings()));
    let make = || StoredVectorSet::value(new_set.expect("the key is missing"));
    let is_new = cx.keyspace.edit_or_insert(key, ValueType::VectorSet, make, |entry| {
        (1, set_of(entry).add(addition.name, addition.attributes, insertion, &mut changes))
    })?;
    log_changes(cx, key, &changes);
    cx.reply.boolean(is_new);
    Ok(())
}

/// VREM key element
pub fn vrem(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (key, name) = (args[1], args[2]);
    let exists = set_for_change(cx, key)?.is_some_and(|stored| stored.set.find(name).is_some());
    if exists {
        let mut changes = begin_changes(cx);
        cx.engine().on_newer_write(Feature::VectorSets);
        cx.keyspace.edit(key, ValueType::VectorSet, |entry| (1, set_of(entry).remove(name, &mut changes)))?;
        log_changes(cx, key, &changes);
    }
    cx.reply.boolean(exists);
    Ok(())
}

/// VSETATTR key element attributes
pub fn vsetattr(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let is_set = cx.keyspace.edit(args[1], ValueType::VectorSet, |entry| {
        let is_set = set_of(entry).set_attributes(args[2], args[3], &mut Changes::default());
        (is_set.into(), is_set)
    })? == Some(true);
    if is_set {
        cx.engine().on_newer_write(Feature::VectorSets);
    }
    cx.reply.boolean(is_set);
    Ok(())
}

/// VSET._LOAD key changes
pub fn load(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    const INVALID: ReplyError = ReplyError::new("ERR the changes are invalid, or do not fit the vector set");
    let (key, changes) = (args[1], ParsedChanges::parse(args[2]).ok_or(INVALID)?);
    let old = cx.keyspace.collection_for_change(key, ValueType::VectorSet)?.map(vector_set_of);
    if !changes
        .creation
        .as_ref()
        .or(old.map(|set| set.settings()))
        .is_some_and(|settings| changes.are_valid_for(settings))
    {
        return Err(INVALID);
    }
    cx.engine().begin_newer_write(Feature::VectorSets, cx.session)?;
    if cx.keyspace.pending_effects.are_replicated() || cx.session.is_from_primary() {
        cx.engine().on_newer_write(Feature::OwnWrites);
    }
    if let Some(old) = changes.creation.as_ref().and_then(|_| cx.keyspace.remove(key)) {
        lazyfree::free_entry(old);
    }
    let make = || StoredVectorSet::value(VectorSet::new(changes.creation.clone().expect("the key is missing")));
    cx.keyspace.edit_or_insert(key, ValueType::VectorSet, make, |entry| (1, changes.apply(set_of(entry))))?;
    cx.reply.ok();
    Ok(())
}
