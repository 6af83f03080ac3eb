//! Handlers of XADD, XTRIM, XDEL and XSETID.

use super::parse;
use super::producers::Token;
use super::remove::{References, Removal};
use crate::base::number::DecimalText;
use crate::commands::arguments::parse_integer;
use crate::engine::messages::notify;
use crate::execution::{CommandResult, Cx};
use crate::resp::ReplyError;
use crate::store::stream::{
    NewId, Stream, StreamAppendError, StreamEntries, StreamId, TrimOptions, TrimStrategy, token_of_content,
};
use crate::store::{CollectionValue, ValueType};

/// Highest default LIMIT of approximate trimming.
const TRIM_LIMIT_MAX: u64 = 1_000_000;
/// Default LIMIT if the blocks have no maximum number of entries.
const TRIM_LIMIT_UNLIMITED_BLOCKS: u64 = 10_000;
/// The default LIMIT is the number of entries in this many full blocks.
const TRIM_LIMIT_BLOCKS: u64 = 100;

const MAXLEN_AND_MINID: ReplyError =
    ReplyError::new("ERR syntax error, MAXLEN and MINID options at the same time are not compatible");
const LIMIT_WITHOUT_TILDE: ReplyError =
    ReplyError::new("ERR syntax error, LIMIT cannot be used without the special ~ option");

/// Parsed options of XADD and XTRIM.
struct XaddOptions<'a> {
    trim: Option<TrimOptions>,
    references: Option<References>,
    no_mkstream: bool,
    /// The name of an idempotent producer, and its token. With IDMPAUTO, there is no token.
    producer: Option<(&'a [u8], Option<&'a [u8]>)>,
    id: NewId,
    /// Index of the ID. The fields follow it.
    id_index: usize,
}

impl<'a> XaddOptions<'a> {
    fn parse(cx: &Cx<'_>, args: &[&'a [u8]], is_xadd: bool) -> Result<XaddOptions<'a>, ReplyError> {
        let mut options = XaddOptions {
            trim: None,
            references: None,
            no_mkstream: false,
            producer: None,
            id: NewId::Auto,
            id_index: args.len(),
        };
        let (mut limit, mut at) = (None, 2);
        while at < args.len() {
            let (word, more) = (args[at], args.len() - 1 - at);
            let is = |name: &str| word.eq_ignore_ascii_case(name.as_bytes());
            if is_xadd && word == b"*" {
                options.id_index = at;
                break;
            } else if more > 0 && (is("MAXLEN") || is("MINID")) {
                if options.trim.is_some() {
                    return Err(MAXLEN_AND_MINID);
                }
                let whole_blocks = more >= 2 && args[at + 1] == b"~";
                at += 1 + usize::from(whole_blocks || more >= 2 && args[at + 1] == b"=");
                let keep = if is("MAXLEN") {
                    TrimStrategy::MaxLen(parse_max_len(args[at])?)
                } else {
                    TrimStrategy::MinId(parse::id(args[at])?)
                };
                options.trim = Some(TrimOptions { strategy: keep, whole_blocks, removed_max: 0 });
            } else if more > 0 && is("LIMIT") {
                at += 1;
                let given = parse_integer(args[at])?;
                let given =
                    u64::try_from(given).map_err(|_| ReplyError::new("ERR The LIMIT argument must be >= 0."))?;
                limit = Some(given);
            } else if let Some(given) = References::of_option(word).filter(|_| options.references.is_none()) {
                options.references = Some(given);
            } else if is_xadd && is("NOMKSTREAM") {
                options.no_mkstream = true;
            } else if is_xadd && more > 0 && is("IDMPAUTO") {
                options.set_producer("IDMPAUTO", args[at + 1], None)?;
                at += 1;
            } else if is_xadd && more > 1 && is("IDMP") {
                options.set_producer("IDMP", args[at + 1], Some(args[at + 2]))?;
                at += 2;
            } else if is_xadd {
                options.id = parse::new_id(word)?;
                if options.producer.is_some() && !cx.keyspace.is_replay() {
                    return Err(ReplyError::new(
                        "ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs",
                    ));
                }
                options.id_index = at;
                break;
            } else {
                return Err(ReplyError::Syntax);
            }
            at += 1;
        }
        options.set_limit(cx, limit, is_xadd)?;
        Ok(options)
    }

    fn set_producer(&mut self, option: &str, name: &'a [u8], token: Option<&'a [u8]>) -> Result<(), ReplyError> {
        let problem = match self.producer.replace((name, token)) {
            Some(_) => "IDMP/IDMPAUTO specified multiple times".into(),
            None if name.is_empty() => format!("{option} requires a non-empty producer ID"),
            None if token.is_some_and(<[u8]>::is_empty) => format!("{option} requires a non-empty idempotent ID"),
            None => return Ok(()),
        };
        Err(ReplyError::Text(format!("ERR syntax error, {problem}").into()))
    }

    /// Removes the trim from the options if it depends on the consumer groups.
    fn take_group_trim(&mut self) -> Option<(TrimOptions, References)> {
        let references = self.references.filter(|references| *references != References::Keep)?;
        Some((self.trim.take()?, references))
    }

    /// Returns true if the effect must have other options than the call. Replicas with Redis 7 do not know KEEPREF.
    fn needs_other_options(&self) -> bool {
        self.references.is_some() || self.producer.is_some() || self.trim.is_some_and(|trim| trim.whole_blocks)
    }

    fn set_limit(&mut self, cx: &Cx<'_>, limit: Option<u64>, is_xadd: bool) -> Result<(), ReplyError> {
        let Some(trim) = &mut self.trim else {
            return match limit {
                Some(1..) => Err(ReplyError::new(
                    "ERR syntax error, LIMIT cannot be used without specifying a trimming strategy",
                )),
                _ if !is_xadd => {
                    Err(ReplyError::new("ERR syntax error, XTRIM must be called with a trimming strategy"))
                }
                // The logs of earlier releases can have LIMIT 0.
                Some(0) if !cx.keyspace.is_replay() => Err(LIMIT_WITHOUT_TILDE),
                _ => Ok(()),
            };
        };
        match limit {
            // The effect has the exact result of the trimming, so a replay needs no limit.
            _ if cx.keyspace.is_replay() => {}
            Some(_) if !trim.whole_blocks => return Err(LIMIT_WITHOUT_TILDE),
            Some(limit) => trim.removed_max = limit,
            None if trim.whole_blocks => {
                trim.removed_max = match parse::block_limits(cx).entries_max {
                    0 => TRIM_LIMIT_UNLIMITED_BLOCKS,
                    entries_max => entries_max.saturating_mul(TRIM_LIMIT_BLOCKS).min(TRIM_LIMIT_MAX),
                }
            }
            None => {}
        }
        Ok(())
    }
}

fn parse_max_len(text: &[u8]) -> Result<u64, ReplyError> {
    u64::try_from(parse_integer(text)?).map_err(|_| ReplyError::new("ERR The MAXLEN argument must be >= 0."))
}

fn append_error(error: StreamAppendError) -> ReplyError {
    match error {
        StreamAppendError::IdTooSmall => {
            ReplyError::new("ERR The ID specified in XADD is equal or smaller than the target stream top item")
        }
        StreamAppendError::IdsExhausted => {
            ReplyError::new("ERR The stream has exhausted the last possible ID, unable to add more items")
        }
        StreamAppendError::TooLarge => ReplyError::new("ERR Elements are too large to be stored"),
    }
}

/// Result of XADD.
struct XaddResult {
    id: StreamId,
    removed: u64,
    /// Exact MAXLEN or MINID that reproduces the trimming on replicas and in a replay.
    trimmed_to: Option<TrimStrategy>,
}

/// Trims the entries. Returns the number of removed entries, and an exact MAXLEN or MINID that gives replicas the same
/// entries.
fn trim_entries(entries: &mut StreamEntries, trim: TrimOptions) -> (u64, TrimStrategy) {
    let removed = entries.trim(trim);
    let kept = match trim.strategy {
        keep if !trim.whole_blocks => keep,
        TrimStrategy::MinId(_) if !entries.is_empty() => TrimStrategy::MinId(entries.first_id()),
        _ => TrimStrategy::MaxLen(entries.len()),
    };
    (removed, kept)
}

/// Trims with DELREF or ACKED, and adds the effects. Returns the number of removed entries.
fn trim_by_groups(
    cx: &mut Cx<'_>,
    key: &[u8],
    (trim, references): (TrimOptions, References),
) -> Result<u64, ReplyError> {
    let removal = cx.keyspace.edit(key, ValueType::Stream, |entry| {
        let removal = Removal::trim(entry.downcast_large_mut::<Stream>(), trim, references);
        (removal.change_count(), removal)
    })?;
    let removal = removal.unwrap_or_default();
    removal.add_effects(cx, key);
    if removal.entry_count() > 0 {
        cx.keyspace.notify(notify::STREAM, "xtrim", key);
    }
    Ok(removal.entry_count())
}

/// XADD key [NOMKSTREAM] [KEEPREF | DELREF | ACKED] [IDMPAUTO producer | IDMP producer token]
/// [MAXLEN | MINID [= | ~] threshold [LIMIT count]] * | id field value [field value ...]
pub fn xadd(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let mut options = XaddOptions::parse(cx, args, true)?;
    let key = args[1];
    let pairs = args.get(options.id_index + 1..).unwrap_or_default();
    if pairs.len() < 2 || pairs.len() % 2 == 1 {
        return Err(ReplyError::wrong_arity(&cx.command.full_name));
    }
    if options.id == NewId::Explicit(StreamId::MIN) {
        return Err(ReplyError::new("ERR The ID specified in XADD must be greater than 0-0"));
    }
    if options.no_mkstream && cx.keyspace.collection_for_change(key, ValueType::Stream)?.is_none() {
        cx.reply.null();
        return Ok(());
    }
    let mut content_token = None;
    let token = options.producer.map(|(producer, given)| {
        let computed = &mut content_token;
        Token { producer, token: given.unwrap_or_else(move || computed.insert(token_of_content(pairs))) }
    });
    if let Some(token) = token
        && token.reply_if_repeated(cx, key, options.id != NewId::Auto)?
    {
        return Ok(());
    }
    // An entry that is too large must not create a stream, so its size is checked first.
    StreamEntries::check_size(pairs).map_err(append_error)?;
    let group_trim = options.take_group_trim();
    let (limits, now_ms) = (parse::block_limits(cx), cx.keyspace.wall_ms);
    let add = |entries: &mut StreamEntries| {
        let id = entries.next_id(options.id, now_ms)?;
        entries.append(id, pairs, limits)?;
        let (removed, trimmed_to) = options.trim.map(|trim_options| trim_entries(entries, trim_options)).unzip();
        Ok(XaddResult { id, removed: removed.unwrap_or(0), trimmed_to })
    };
    let make = || CollectionValue::Large(Box::<Stream>::default());
    let added = cx.keyspace.edit_or_insert(key, ValueType::Stream, make, |entry| {
        let added = add(&mut entry.downcast_large_mut::<Stream>().entries);
        (u64::from(added.is_ok()), added)
    })?;
    let added = added.map_err(append_error)?;
    let id = added.id.to_text();
    cx.reply.bulk(id.as_bytes());
    cx.keyspace.notify(notify::STREAM, "xadd", key);
    if added.removed > 0 {
        cx.keyspace.notify(notify::STREAM, "xtrim", key);
    }
    match token {
        Some(token) if token.record(cx, key, added.id, 0)? => {
            set_xadd_effect(cx, args, &options, added.trimmed_to, None, id.as_bytes());
            token.add_first_effects(cx, key, added.id);
        }
        _ => set_xadd_effect(cx, args, &options, added.trimmed_to, token, id.as_bytes()),
    }
    group_trim.map_or(Ok(()), |trim| trim_by_groups(cx, key, trim).map(drop))
}

/// Sets the effect of XADD: with the new ID, and with exact instead of approximate trimming.
fn set_xadd_effect(
    cx: &mut Cx<'_>,
    args: &[&[u8]],
    options: &XaddOptions<'_>,
    trimmed_to: Option<TrimStrategy>,
    token: Option<Token<'_>>,
    id: &[u8],
) {
    let needs_other_options = options.needs_other_options();
    if !cx.keyspace.pending_effects.are_needed() || matches!(options.id, NewId::Explicit(_)) && !needs_other_options {
        return;
    }
    if !needs_other_options {
        cx.keyspace.effect.replace_argument(options.id_index, id);
        return;
    }
    let kept = trimmed_to.map(trim_arguments);
    let mut effect = vec![&b"XADD"[..], args[1]];
    if let Some(Token { producer, token }) = token {
        effect.extend([b"IDMP", producer, token]);
    }
    if let Some((strategy, text)) = &kept {
        effect.extend([strategy, &b"="[..], text]);
    }
    effect.push(id);
    effect.extend(&args[options.id_index + 1..]);
    cx.keyspace.effect.set(cx.keyspace.db, &effect);
}

/// Returns the arguments for exact trimming.
fn trim_arguments(trimmed_to: TrimStrategy) -> (&'static [u8], Vec<u8>) {
    match trimmed_to {
        TrimStrategy::MaxLen(count) => (b"MAXLEN", DecimalText::new(count as i64).as_bytes().to_vec()),
        TrimStrategy::MinId(id) => (b"MINID", id.to_text().as_bytes().to_vec()),
    }
}

/// XTRIM key MAXLEN | MINID [= | ~] threshold [LIMIT count] [KEEPREF | DELREF | ACKED]
pub fn xtrim(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let mut options = XaddOptions::parse(cx, args, false)?;
    if let Some(trim) = options.take_group_trim() {
        let removed = trim_by_groups(cx, args[1], trim)?;
        cx.reply.integer(removed as i64);
        return Ok(());
    }
    let Some(trim_options) = options.trim else { return Err(ReplyError::Syntax) };
    let key = args[1];
    let trimmed = cx.keyspace.edit(key, ValueType::Stream, |entry| {
        let (removed, trimmed_to) = trim_entries(&mut entry.downcast_large_mut::<Stream>().entries, trim_options);
        (removed, (removed, trimmed_to))
    })?;
    let (removed, kept) = trimmed.unwrap_or((0, trim_options.strategy));
    if removed > 0 {
        cx.keyspace.notify(notify::STREAM, "xtrim", key);
        if options.needs_other_options() {
            let (strategy, text) = trim_arguments(kept);
            cx.keyspace.effect.set(cx.keyspace.db, &[b"XTRIM", key, strategy, b"=", &text]);
        }
    }
    cx.reply.integer(removed as i64);
    Ok(())
}

/// XDEL key id [id ...]
pub fn xdel(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let key = args[1];
    if cx.keyspace.collection_for_change(key, ValueType::Stream)?.is_none() {
        cx.reply.integer(0);
        return Ok(());
    }
    let ids = parse::ids(&args[2..])?;
    let deleted = cx.keyspace.edit(key, ValueType::Stream, |entry| {
        let entries = &mut entry.downcast_large_mut::<Stream>().entries;
        let deleted = ids.into_iter().filter(|id| entries.delete(*id)).count() as u64;
        (deleted, deleted)
    })?;
    let deleted = deleted.unwrap_or(0);
    if deleted > 0 {
        cx.keyspace.notify(notify::STREAM, "xdel", key);
    }
    cx.reply.integer(deleted as i64);
    Ok(())
}

/// XSETID key last-id [ENTRIESADDED entries-added] [MAXDELETEDID max-deleted-id]
pub fn xsetid(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let last_id = parse::id(args[2])?;
    let (mut added, mut max_deleted_id) = (None, StreamId::MIN);
    let mut rest = &args[3..];
    while let [word, value, more @ ..] = rest {
        if word.eq_ignore_ascii_case(b"ENTRIESADDED") {
            let given = u64::try_from(parse_integer(value)?);
            added = Some(given.map_err(|_| ReplyError::new("ERR entries_added must be positive"))?);
        } else if word.eq_ignore_ascii_case(b"MAXDELETEDID") {
            max_deleted_id = parse::id(value)?;
            if last_id < max_deleted_id && !cx.keyspace.is_replay() {
                return Err(ReplyError::new(
                    "ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id",
                ));
            }
        } else {
            break;
        }
        rest = more;
    }
    if !rest.is_empty() {
        return Err(ReplyError::Syntax);
    }
    // A replay does not check the arguments, because they were checked when the command first ran.
    let checks = !cx.keyspace.is_replay();
    let Some(entry) = cx.keyspace.collection_for_change(args[1], ValueType::Stream)? else {
        return Err(ReplyError::NoSuchKey);
    };
    let entries = &entry.downcast_large::<Stream>().entries;
    if checks && last_id < entries.max_deleted_id {
        return Err(ReplyError::new("ERR The ID specified in XSETID is smaller than current max_deleted_entry_id"));
    }
    if checks && entries.last_entry_id().is_some_and(|top| last_id < top) {
        return Err(ReplyError::new("ERR The ID specified in XSETID is smaller than the target stream top item"));
    }
    if checks && !entries.is_empty() && added.is_some_and(|added| entries.len() > added) {
        return Err(ReplyError::new(
            "ERR The entries_added specified in XSETID is smaller than the target stream length",
        ));
    }
    let lowered = cx.keyspace.edit_stream_state(args[1], |stream| {
        let entries = &mut stream.entries;
        entries.set_last_id(last_id);
        entries.entries_added = added.unwrap_or(entries.entries_added);
        if !max_deleted_id.is_zero() {
            entries.max_deleted_id = max_deleted_id;
        }
        (1, added.map(|added| (added, stream.limit_entries_read())))
    })?;
    // A replica with Redis 8.8 or older does not change its groups by itself.
    if let Some((added, groups)) = lowered.flatten().filter(|(_, groups)| !groups.is_empty()) {
        let (db, read) = (cx.keyspace.db, added.to_string());
        cx.keyspace.effect.set(db, args);
        for (name, last_id) in groups {
            let last_id = last_id.to_text();
            let effect =
                [&b"XGROUP"[..], b"SETID", args[1], &name, last_id.as_bytes(), b"ENTRIESREAD", read.as_bytes()];
            cx.keyspace.effect.add_with_key_index(db, 2, &effect);
        }
    }
    cx.keyspace.notify(notify::STREAM, "xsetid", args[1]);
    cx.reply.ok();
    Ok(())
}
