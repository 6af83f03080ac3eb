//! Handlers of HSCAN and HRANDFIELD.

use std::collections::HashSet;

use super::reply_element;
use crate::base::random;
use crate::commands::arguments::parse_signed_count;
use crate::commands::generic::scan_options::{ExtraOption, ScanOptions, parse_cursor, reply_scan};
use crate::engine::Intent;
use crate::execution::context::{CommandResult, Cx};
use crate::resp::{Protocol, ReplyError, ReplyWriter};
use crate::store::ValueType;
use crate::store::hash::{HashField, HashRef};

/// Maximum number of expired fields that HRANDFIELD removes before it selects fields.
const EXPIRED_FIELDS_MAX: usize = 1000;
/// Number of random tries to find a field that has not expired. If all tries fail, all fields are read.
const SAMPLE_TRIES_MAX: usize = 100;
/// If `count * SPARSE_FACTOR` is below the size of a large hash, HRANDFIELD picks distinct fields by random sampling.
/// Otherwise it walks all fields.
const SPARSE_FACTOR: usize = 3;

/// HSCAN key cursor [MATCH pattern] [COUNT count] [NOVALUES]
pub fn hscan(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let cursor = parse_cursor(args[2])?;
    let (now_ms, protocol) = (cx.keyspace.now_ms(), cx.reply.protocol);
    let Some(entry) = cx.keyspace.read_collection(args[1], ValueType::Hash)? else {
        reply_scan(&mut cx.reply, 0, 0, b"");
        return Ok(());
    };
    let options = ScanOptions::parse(&args[3..], ExtraOption::NoValues)?;
    let (mut len, mut buffer) = (0, Vec::new());
    let mut page = ReplyWriter::new(&mut buffer, protocol);
    let next = HashRef::new(entry).scan(cursor, options.count, |field| {
        if field.is_expired(now_ms) || !options.matches(&field.name.text()) {
            return;
        }
        reply_element(&mut page, field.name);
        len += 1;
        if !options.names_only {
            reply_element(&mut page, field.value);
            len += 1;
        }
    });
    reply_scan(&mut cx.reply, next, len, &buffer);
    Ok(())
}

/// HRANDFIELD key [count [WITHVALUES]]
pub fn hrandfield(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let Some(count) = args.get(2) else { return reply_random_field(cx, args[1]) };
    let count = parse_signed_count(count)?;
    let values = match args.get(3) {
        None => false,
        Some(word) if word.eq_ignore_ascii_case(b"WITHVALUES") && args.len() == 4 => true,
        Some(_) => return Err(ReplyError::Syntax),
    };
    let (repeated, reply_bytes_max) = (count < 0, cx.reply_bytes_max());
    if values && count.unsigned_abs() > i64::MAX as u64 / 2 {
        return Err(ReplyError::OutOfRange);
    }
    if repeated {
        cx.check_random_count(count.unsigned_abs())?;
    }
    let (now_ms, key) = (cx.keyspace.now_ms(), args[1]);
    remove_expired_fields(cx, key)?;
    let Some(entry) = cx.keyspace.read_collection(key, ValueType::Hash)? else {
        cx.reply.array(0);
        return Ok(());
    };
    let sampler = FieldSampler { hash: HashRef::new(entry), now_ms, with_values: values };
    match usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX) {
        count if repeated => sampler.reply_with_repeats(&mut cx.reply, count, reply_bytes_max),
        count => sampler.reply_distinct(&mut cx.reply, count),
    }
    Ok(())
}

fn reply_random_field(cx: &mut Cx<'_>, key: &[u8]) -> CommandResult {
    remove_expired_fields(cx, key)?;
    let now_ms = cx.keyspace.now_ms();
    let hash = cx.keyspace.read_collection(key, ValueType::Hash)?.map(HashRef::new);
    match hash.and_then(|hash| FieldSampler { hash, now_ms, with_values: false }.sample()) {
        Some(field) => reply_element(&mut cx.reply, field.name),
        None => cx.reply.null(),
    }
    Ok(())
}

/// Removes up to `EXPIRED_FIELDS_MAX` expired fields of a hash.
fn remove_expired_fields(cx: &mut Cx<'_>, key: &[u8]) -> CommandResult {
    let now_ms = cx.keyspace.now_ms();
    let entry = cx.keyspace.collection_for_change(key, ValueType::Hash)?;
    let expired = entry.map_or(Vec::new(), |entry| HashRef::new(entry).expired_fields(now_ms, EXPIRED_FIELDS_MAX));
    if !expired.is_empty() {
        cx.keyspace.expire_fields(Intent::Read, key, &expired);
    }
    Ok(())
}

/// Selects random fields that have not expired.
#[derive(Clone, Copy)]
struct FieldSampler<'a> {
    hash: HashRef<'a>,
    now_ms: u64,
    with_values: bool,
}

impl<'a> FieldSampler<'a> {
    fn sample(self) -> Option<HashField<'a>> {
        for _ in 0..SAMPLE_TRIES_MAX {
            let field = self.hash.sample(random::below(u64::MAX))?;
            if !field.is_expired(self.now_ms) {
                return Some(field);
            }
        }
        let mut first = None;
        self.hash.for_each(|field| {
            if first.is_none() && !field.is_expired(self.now_ms) {
                first = Some(field);
            }
        });
        first
    }

    /// Writes the header of an array of `count` fields, with or without values.
    fn write_array_header(self, reply: &mut ReplyWriter<'_>, count: usize) {
        reply.array(if self.with_values && reply.protocol == Protocol::Resp2 { 2 * count } else { count });
    }

    fn write_field(self, reply: &mut ReplyWriter<'_>, field: HashField<'_>) {
        if self.with_values && reply.protocol == Protocol::Resp3 {
            reply.array(2);
        }
        reply_element(reply, field.name);
        if self.with_values {
            reply_element(reply, field.value);
        }
    }

    /// Replies with `count` random fields, which may repeat. Stops when the reply exceeds `reply_bytes_max`.
    fn reply_with_repeats(self, reply: &mut ReplyWriter<'_>, count: usize, reply_bytes_max: usize) {
        let count = if self.sample().is_none() { 0 } else { count };
        self.write_array_header(reply, count);
        for field in (0..count).filter_map(|_| self.sample()) {
            self.write_field(reply, field);
            if reply.must_stop(reply_bytes_max) {
                break;
            }
        }
    }

    /// Replies with `count` distinct random fields, or with all fields if the hash has fewer.
    fn reply_distinct(self, reply: &mut ReplyWriter<'_>, count: usize) {
        let len = self.hash.unexpired_len(self.now_ms);
        let mut needed = count.min(len);
        self.write_array_header(reply, needed);
        if let HashRef::Large(large) = self.hash
            && needed.saturating_mul(SPARSE_FACTOR) < len
        {
            let mut seen = HashSet::new();
            while needed > 0 {
                let Some(stored) = large.sample(random::below(u64::MAX)) else { break };
                let field = HashField::from(stored);
                if !field.is_expired(self.now_ms) && seen.insert(stored.name.as_ptr()) {
                    self.write_field(reply, field);
                    needed -= 1;
                }
            }
            return;
        }
        let mut left = len as u64;
        self.hash.for_each(|field| {
            if !field.is_expired(self.now_ms) {
                // Select this field with probability `needed / left`. This gives all fields the same chance.
                if needed > 0 && random::below(left) < needed as u64 {
                    self.write_field(reply, field);
                    needed -= 1;
                }
                left -= 1;
            }
        });
    }
}
