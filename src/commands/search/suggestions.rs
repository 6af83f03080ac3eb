//! Handlers of FT.SUGADD and the other commands for suggestions. These have a key, and need no index.

use std::borrow::Cow;

use cairn_search::{Completion, QueryError, Suggestion, Suggestions, parse_number};

use super::call::WORKER_NANOS_MAX;
use super::selection::{Arguments, error};
use crate::base::clock;
use crate::base::number::parse_u64;
use crate::execution::{CommandResult, Cx};
use crate::resp::{ReplyError, ReplyWriter};
use crate::store::suggestions::{StoredSuggestions, suggestions_of};
use crate::store::{CollectionValue, ValueType};
use crate::types::features::Feature;

const DEFAULT_COUNT: usize = 5;
/// TRIM leaves out the results whose score is this many times lower than the best one.
const TRIM_FACTOR: f32 = 10.0;
const INVALID_SCORE: ReplyError = ReplyError::new("ERR invalid score");

fn too_long() -> ReplyError {
    error(format!("ERR a suggestion can have at most {} characters", Suggestions::CHARACTERS_MAX))
}

/// FT.SUGADD key text score [INCR] [PAYLOAD payload]
pub fn suggestion_add(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (key, text, score) = (args[1], args[2], parse_number(args[3]).ok_or(INVALID_SCORE)? as f32);
    let (mut arguments, mut is_increment, mut payload) = (Arguments::new(&args[4..]), false, &b""[..]);
    while arguments.next_option() {
        match arguments.option.as_str() {
            "INCR" => is_increment = true,
            "PAYLOAD" => payload = arguments.take(1)?[0],
            _ => return Err(arguments.unknown()),
        }
    }
    let all = cx.keyspace.collection_for_change(key, ValueType::Suggestions)?.map(suggestions_of);
    // Redis ignores these writes, and still sends them to its replicas.
    if score == 0.0 || text.is_empty() || !Suggestions::is_short(text) {
        let count = all.map_or(0, Suggestions::len);
        cx.reply.unsigned(count as u64);
        return if Suggestions::is_short(text) || cx.keyspace.is_replay() { Ok(()) } else { Err(too_long()) };
    }
    let old = all.and_then(|all| all.get(text));
    let score = old.filter(|_| is_increment).map_or(score, |old| old.score + score);
    let payload = old.filter(|_| payload.is_empty()).map_or(payload.into(), |old| Cow::from(old.payload.to_vec()));
    if score.is_nan() {
        return Err(INVALID_SCORE);
    }
    cx.engine().begin_newer_write(Feature::Search, cx.session)?;
    let make = || CollectionValue::Large(Box::<StoredSuggestions>::default());
    let count = cx.keyspace.edit_or_insert(key, ValueType::Suggestions, make, |entry| {
        let StoredSuggestions(all) = entry.downcast_large_mut();
        all.insert(Suggestion { text, score, payload: &payload });
        (1, all.len())
    })?;
    cx.reply.unsigned(count as u64);
    Ok(())
}

/// FT.SUGDEL key text
pub fn suggestion_del(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let count = cx.keyspace.edit(args[1], ValueType::Suggestions, |entry| {
        let count = u64::from(entry.downcast_large_mut::<StoredSuggestions>().0.remove(args[2]));
        (count, count)
    })?;
    if count == Some(1) {
        cx.engine().on_newer_write(Feature::Search);
    }
    cx.reply.unsigned(count.unwrap_or(0));
    Ok(())
}

/// FT.SUGLEN key
pub fn suggestion_len(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let entry = cx.keyspace.read_collection(args[1], ValueType::Suggestions)?;
    let count = entry.map_or(0, |entry| suggestions_of(entry).len());
    cx.reply.unsigned(count as u64);
    Ok(())
}

#[derive(Clone, Copy, Default)]
struct GetOptions {
    count: usize,
    is_fuzzy: bool,
    trims: bool,
    with_scores: bool,
    with_payloads: bool,
}

/// FT.SUGGET key prefix [FUZZY] [MAX count] [TRIM] [WITHSCORES] [WITHPAYLOADS]
pub fn suggestion_get(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (mut arguments, mut options) =
        (Arguments::new(&args[3..]), GetOptions { count: DEFAULT_COUNT, ..GetOptions::default() });
    while arguments.next_option() {
        match arguments.option.as_str() {
            "FUZZY" => options.is_fuzzy = true,
            "MAX" => {
                options.count = arguments.parse("an integer above 0", |it| parse_u64(it).filter(|it| *it > 0))? as usize
            }
            "TRIM" => options.trims = true,
            "WITHSCORES" => options.with_scores = true,
            "WITHPAYLOADS" => options.with_payloads = true,
            _ => return Err(arguments.unknown()),
        }
    }
    if !Suggestions::is_short(args[2]) {
        return Err(too_long());
    }
    let (can_use_pool, started) = (cx.can_use_pool(), clock::raw_ticks());
    let Some(entry) = cx.keyspace.read_collection(args[1], ValueType::Suggestions)? else {
        cx.reply.array(0);
        return Ok(());
    };
    let (all, is_late) =
        (suggestions_of(entry), || can_use_pool && clock::raw_ticks().nanos_since(started) > WORKER_NANOS_MAX);
    if options.write(all, args[2], &is_late, &mut cx.reply).is_err() {
        let copy = all.clone();
        cx.reply_from_pool(args, move |reply, args| Ok(options.write(&copy, args[2], &|| false, reply)?));
    }
    Ok(())
}

impl GetOptions {
    /// Writes nothing if it is stopped.
    fn write(
        self,
        all: &Suggestions,
        prefix: &[u8],
        must_stop: &dyn Fn() -> bool,
        reply: &mut ReplyWriter<'_>,
    ) -> Result<(), QueryError> {
        let mut found = all.complete(Completion { prefix, is_fuzzy: self.is_fuzzy, count: self.count }, must_stop)?;
        if let Some(best) = found.first().map(|first| first.score).filter(|best| self.trims && *best > 0.0) {
            found.retain(|other| other.score >= best / TRIM_FACTOR);
        }
        reply.array(found.len() * (1 + usize::from(self.with_scores) + usize::from(self.with_payloads)));
        for Suggestion { text, score, payload } in found {
            reply.bulk(text);
            if self.with_scores {
                reply.double(score.into());
            }
            if self.with_payloads {
                reply.bulk_or_null(Some(payload).filter(|payload| !payload.is_empty()));
            }
        }
        Ok(())
    }
}
