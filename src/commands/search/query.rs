//! FT.SEARCH. It begins on the worker. If it is not done soon, it begins again in the pool.
//!
//! The search reads a snapshot of the index, without locks. Then the slot of each hit is locked to read its content. If
//! the document has changed meanwhile, it is tested again. So each hit in a reply matches the query.

use std::cell::Cell;
use std::sync::Arc;

use cairn_search::{FieldKind, Hit, Order, Query, QueryError, SearchOptions, Snapshot, SortValue, Sorting};

use super::content::{REPLY_BYTES_MAX, Source, write_fields};
use super::matches::{self, Stop};
use super::request::{Content, Request};
use super::{find_live, require_indexed_keys};
use crate::acl::selector::READ;
use crate::base::key_slot::SlotId;
use crate::base::number::format_double;
use crate::base::{clock, random};
use crate::config::Config;
use crate::engine::Engine;
use crate::engine::search::rows::read_row;
use crate::engine::search::{LiveIndex, SlotAccess};
use crate::execution::acl_check::AllowedKeys;
use crate::execution::{CommandResult, Cx};
use crate::resp::{Protocol, ReplyError, ReplyWriter};
use crate::store::{DbRef, EntryRef};

/// Limits for a query on its worker: its time, and the size of a request, of a value or of new documents to invert.
/// Parsing, copying and inverting cannot stop in the middle.
const WORKER_NANOS_MAX: u64 = 500_000;
const WORKER_BYTES_MAX: usize = 32 << 10;

/// FT.SEARCH index query [option ...]
pub fn search(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    require_indexed_keys(cx)?;
    let call = Call {
        config: cx.config().clone(),
        allowed: AllowedKeys::of_call(cx.session, cx.command, args, READ),
        reply_bytes_max: cx.reply_bytes_max().min(REPLY_BYTES_MAX),
    };
    let (engine, start) = (cx.engine(), cx.reply.len());
    if !cx.can_use_pool() || cx.keyspace.slots.has_any_locked() {
        matches::index_own_writes(cx);
        let outcome =
            call.run(engine, args, &mut SlotAccess::Command(&mut cx.keyspace.slots), &|| false, &mut cx.reply);
        // After a busy slot, the command runs again with all slots.
        return if cx.keyspace.slots.skipped_busy_slot { Ok(()) } else { outcome.map_err(into_error) };
    }
    if args.iter().map(|argument| argument.len()).sum::<usize>() <= WORKER_BYTES_MAX {
        let started = clock::raw_ticks();
        let is_late = &|| clock::raw_ticks().nanos_since(started) > WORKER_NANOS_MAX;
        match call.run(engine, args, &mut SlotAccess::Until(&engine.keyspace, is_late), is_late, &mut cx.reply) {
            Err(Stop::Interrupted) => cx.reply.truncate(start),
            outcome => return outcome.map_err(into_error),
        }
    }
    let (engine, client) = (cx.worker.engine.clone(), cx.session.handle.clone());
    cx.reply_from_pool(args, move |reply, args| {
        call.run(&engine, args, &mut SlotAccess::Waiting(&engine.keyspace), &|| client.is_killed(), reply)
            .map_err(into_error)
    });
    Ok(())
}

fn into_error(stop: Stop) -> ReplyError {
    match stop {
        Stop::Failed(error) => error,
        Stop::Interrupted | Stop::Outdated => QueryError::Stopped.into(),
    }
}

/// The settings and permissions that a query gets from its client.
struct Call {
    config: Arc<Config>,
    /// `None` allows all keys.
    allowed: Option<AllowedKeys>,
    reply_bytes_max: usize,
}

impl Call {
    /// The time for which the query waits for a new index does not count for its timeout.
    fn run(
        &self,
        engine: &Engine,
        args: &[&[u8]],
        access: &mut SlotAccess<'_, '_>,
        is_cancelled: &dyn Fn() -> bool,
        reply: &mut ReplyWriter<'_>,
    ) -> Result<(), Stop> {
        let (request, start, deadline_ms) = (Request::parse(args, &self.config)?, reply.len(), Cell::new(None));
        let must_stop = &|| is_cancelled() || deadline_ms.get().is_some_and(|end_ms| clock::steady_ms() > end_ms);
        loop {
            let live = find_live(engine, args[1])?;
            let query = request.query(live.definition())?;
            let stale_mark_count = live.stale_mark_count();
            let outcome = matches::wait_until_complete(engine, &live, access, is_cancelled).and_then(|()| {
                let from_now = request.timeout_ms.map(|timeout_ms| clock::steady_ms().saturating_add(timeout_ms));
                deadline_ms.set(deadline_ms.get().or(from_now));
                let snapshot = matches::snapshot(engine, &live, access, must_stop)?;
                Search { call: self, engine, live: &live, request: &request, query, must_stop }
                    .reply(&snapshot, access, reply)
            });
            match outcome {
                Err(Stop::Outdated) => reply.truncate(start),
                Ok(()) if live.is_closed() || live.stale_mark_count() != stale_mark_count => reply.truncate(start),
                outcome => return outcome,
            }
        }
    }
}

struct Search<'a> {
    call: &'a Call,
    engine: &'a Engine,
    live: &'a Arc<LiveIndex>,
    request: &'a Request<'a>,
    query: Query,
    must_stop: &'a dyn Fn() -> bool,
}

/// The matches in the order of the reply. The list ends at some point after the requested page.
struct Ranking<'s> {
    total: usize,
    /// A hit has its sort value here if the field is not SORTABLE.
    hits: Vec<(Hit<'s>, Option<Vec<u8>>)>,
}

impl Search<'_> {
    fn reply(
        &self,
        snapshot: &Snapshot,
        access: &mut SlotAccess<'_, '_>,
        reply: &mut ReplyWriter<'_>,
    ) -> Result<(), Stop> {
        if matches!(access, SlotAccess::Until(..)) && snapshot.raw_bytes() > WORKER_BYTES_MAX {
            return Err(Stop::Interrupted);
        }
        let (Request { offset, count, .. }, mut bytes) = (self.request, Vec::new());
        let mut hits = ReplyWriter::new(&mut bytes, reply.protocol);
        let (mut written_count, mut dropped_count) = (0, 0);
        // Later matches take the place of the hits that no longer match.
        let total = loop {
            let ranking =
                self.rank(snapshot, access, if *count == 0 { 0 } else { offset + count + 2 * dropped_count })?;
            for (hit, sort_key) in ranking.hits.iter().skip(offset + written_count + dropped_count) {
                if written_count == *count {
                    break;
                }
                match self.write_hit(hit, sort_key.as_deref(), access, &mut hits)? {
                    true => written_count += 1,
                    false => dropped_count += 1,
                }
                if hits.len() > self.call.reply_bytes_max {
                    return Err(ReplyError::new("ERR the reply is too large. Ask for fewer hits or fields").into());
                }
            }
            if written_count == *count || ranking.hits.len() == ranking.total {
                break ranking.total - dropped_count;
            }
        };
        self.write_reply(reply, total, written_count, &bytes);
        Ok(())
    }

    /// Returns at least the first `count` matches, if there are so many.
    fn rank<'s>(
        &self,
        snapshot: &'s Snapshot,
        access: &mut SlotAccess<'_, '_>,
        count: usize,
    ) -> Result<Ranking<'s>, Stop> {
        let (request, definition) = (self.request, self.live.definition());
        let is_allowed = |_: u16, key: &[u8]| {
            self.call.allowed.as_ref().is_none_or(|allowed| allowed.contains(key, READ))
                && request.keys.as_ref().is_none_or(|keys| keys.binary_search(&key).is_ok())
        };
        let mut options = SearchOptions {
            order: Order::Score,
            count: count.min(snapshot.document_count()),
            scorer: Some(request.scorer).filter(|_| request.with_scores || request.sort.is_none()),
            filter: (self.call.allowed.is_some() || request.keys.is_some()).then_some(&is_allowed),
            must_stop: self.must_stop,
        };
        let mut sort_by_key = None;
        if let Some(sort) = request.sort {
            let unknown = || ReplyError::with_quoted_bytes("Property `", sort.field, "` not loaded nor in schema");
            let at = definition.find_field(sort.field).ok_or_else(unknown)?;
            let field = &definition.fields[at];
            if field.kind == FieldKind::Numeric || field.sorting != Sorting::None && field.kind != FieldKind::Geo {
                options.order = Order::Field { field: at, is_descending: sort.is_descending };
            } else if count > 0 {
                (options.order, options.count) = (Order::Age, snapshot.document_count());
                sort_by_key = Some((&field.identifier, sort.is_descending));
            }
        }
        let found = snapshot.search(&self.query, &options)?;
        let mut ranking = Ranking { total: found.total, hits: found.hits.into_iter().map(|hit| (hit, None)).collect() };
        if let Some((identifier, is_descending)) = sort_by_key {
            self.sort_by_values_of_keys(&mut ranking, identifier, is_descending, access)?;
        }
        Ok(ranking)
    }

    /// For a field without SORTABLE. The order is that of [`Order::Field`].
    fn sort_by_values_of_keys(
        &self,
        ranking: &mut Ranking<'_>,
        identifier: &[u8],
        is_descending: bool,
        access: &mut SlotAccess<'_, '_>,
    ) -> Result<(), Stop> {
        let mut bytes = 0;
        for (hit, sort_key) in &mut ranking.hits {
            let read = |entry: EntryRef<'_>| Source::of(entry, clock::unix_ms())?.first(identifier)?;
            *sort_key = self.read_key(hit, access, |entry| Ok(read(entry)))?;
            bytes += sort_key.as_ref().map_or(0, Vec::len);
            if bytes > REPLY_BYTES_MAX {
                return Err(ReplyError::new("ERR the values to sort are too large. Make the field SORTABLE").into());
            }
        }
        ranking.hits.sort_unstable_by(|(one, one_key), (other, other_key)| {
            let ascending = one_key.cmp(other_key).then(one.id.cmp(&other.id));
            one_key.is_none().cmp(&other_key.is_none()).then(if is_descending {
                ascending.reverse()
            } else {
                ascending
            })
        });
        Ok(())
    }

    /// Calls `read` with the entry of a hit, while its slot is locked. Returns `None` if the key is gone.
    fn read_key<R>(
        &self,
        hit: &Hit<'_>,
        access: &mut SlotAccess<'_, '_>,
        read: impl FnOnce(EntryRef<'_>) -> Result<Option<R>, Stop>,
    ) -> Result<Option<R>, Stop> {
        if (self.must_stop)() {
            return Err(Stop::Interrupted);
        }
        let (hash, is_on_worker) =
            (self.engine.keyspace.hasher().hash(hit.key), matches!(access, SlotAccess::Until(..)));
        access.read(slot_of(hit), |db: DbRef<'_>| match db.find(hash, hit.key).map(|at| db.entry(at)) {
            Some(entry) if is_on_worker && entry.memory_bytes() > WORKER_BYTES_MAX => Err(Stop::Interrupted),
            entry => entry.map_or(Ok(None), read),
        })?
    }

    /// Returns false and writes nothing if the key no longer matches.
    fn write_hit(
        &self,
        hit: &Hit<'_>,
        sort_key: Option<&[u8]>,
        access: &mut SlotAccess<'_, '_>,
        reply: &mut ReplyWriter<'_>,
    ) -> Result<bool, Stop> {
        let (definition, start) = (self.live.definition(), reply.len());
        let found = self.read_key(hit, access, |entry| {
            let now_ms = clock::unix_ms();
            let Some(source) = Source::of(entry, now_ms) else { return Ok(None) };
            let is_unchanged = self.live.has_document(slot_of(hit), hit.key, hit.id);
            let new_row = if is_unchanged { None } else { read_row(definition, entry, now_ms).ok().flatten() };
            if !is_unchanged && new_row.is_none() {
                return Ok(None);
            }
            let copy = source.cheap_copy();
            if copy.is_none() {
                self.write_hit_from(reply, hit, sort_key, source);
            }
            Ok(Some((new_row, copy)))
        })?;
        let Some((new_row, copy)) = found else { return Ok(false) };
        if let Some(row) = new_row
            && !self.query.matches(definition, &row, random::below(u64::MAX), self.must_stop)?
        {
            reply.truncate(start);
            return Ok(false);
        }
        copy.inspect(|copy| self.write_hit_from(reply, hit, sort_key, Source::of_copy(copy)));
        Ok(true)
    }

    /// Returns the number of reply elements for one hit, without its key.
    fn part_count(&self) -> usize {
        let Request { with_scores, with_payloads, with_sort_keys, content, .. } = self.request;
        [*with_scores, *with_payloads, *with_sort_keys, !matches!(content, Content::Nothing)]
            .into_iter()
            .filter(|it| *it)
            .count()
    }

    fn write_hit_from(&self, reply: &mut ReplyWriter<'_>, hit: &Hit<'_>, sort_key: Option<&[u8]>, source: Source<'_>) {
        let (request, definition, has_names) =
            (self.request, self.live.definition(), reply.protocol == Protocol::Resp3);
        let name = |reply: &mut ReplyWriter<'_>, name: &str| {
            if has_names {
                reply.simple(name);
            }
        };
        if has_names {
            reply.map(self.part_count() + 2);
        }
        name(reply, "id");
        reply.bulk(hit.key);
        if request.with_scores {
            name(reply, "score");
            reply.double(hit.score);
        }
        if request.with_payloads {
            name(reply, "payload");
            reply.bulk_or_null(definition.payload_field.as_ref().and_then(|field| source.first(field)?).as_deref());
        }
        if request.with_sort_keys {
            name(reply, "sortkey");
            match sort_key.map_or(hit.sort_value, SortValue::Text) {
                SortValue::Number(number) => reply.bulk_text(&format!("#{}", format_double(number))),
                SortValue::Text(text) => reply.bulk(&[b"$", text].concat()),
                SortValue::Missing => reply.null(),
            }
        }
        if !matches!(request.content, Content::Nothing) {
            name(reply, "extra_attributes");
            write_fields(reply, source, definition, request);
        }
        if has_names {
            reply.simple("values");
            reply.array(0);
        }
    }

    fn write_reply(&self, reply: &mut ReplyWriter<'_>, total: usize, hit_count: usize, hits: &[u8]) {
        if reply.protocol == Protocol::Resp2 {
            reply.array(1 + hit_count * (1 + self.part_count()));
            reply.unsigned(total as u64);
            return reply.raw(hits);
        }
        reply.map(5);
        reply.simple("attributes");
        reply.array(0);
        ["format", "STRING", "results"].iter().for_each(|word| reply.simple(word));
        reply.array(hit_count);
        reply.raw(hits);
        reply.simple("total_results");
        reply.unsigned(total as u64);
        reply.simple("warning");
        reply.array(0);
    }
}

fn slot_of(hit: &Hit<'_>) -> SlotId {
    SlotId::new(hit.slot).expect("the index got the number of a slot")
}
