//! Finds and writes the hits of FT.SEARCH.

use cairn_search::{
    Cell, Decoder, Encoder, Field, Hit, Marker, Order, QueryError, Scalar, SearchOptions, SortValue, Warnings,
};
use smallvec::SmallVec;

use super::content::{Document, Mark, number_text, write_fields};
use super::matches::Stop;
use super::request::{Content, Request, Sort};
use super::scan::{Extent, ReadAhead, Scan};
use crate::commands::REPLY_BYTES_MAX;
use crate::engine::search::SlotAccess;
use crate::resp::{Protocol, ReplyError, ReplyWriter};

pub(super) const REPLY_TOO_LARGE: ReplyError =
    ReplyError::new("ERR the reply is too large. Ask for fewer hits or fields");

/// After a timeout, a partial result still sorts this many keys.
const LATE_SORTED_KEYS: usize = 1000;

/// The requested hits, in the protocol of the client.
#[derive(Default)]
pub(super) struct Page {
    total: u64,
    count: usize,
    bytes: Vec<u8>,
    pub warnings: Warnings,
}

/// The matches in the order of the reply. The list ends at some point after the requested page.
struct Ranking<'s> {
    total: usize,
    /// A hit has its sort value here if the field is not SORTABLE.
    hits: Vec<(Hit<'s>, Option<Vec<u8>>)>,
}

/// A hit in the part of a shard.
struct SentHit<'p> {
    score: f64,
    sort_value: Cell<'p>,
    /// The distance from the vector of the KNN clause, or 0 without such a clause.
    distance: f64,
    key: &'p [u8],
    bytes: &'p [u8],
}

pub(super) fn page(scan: &Scan<'_>, request: &Request<'_>, access: &mut SlotAccess<'_, '_>) -> Result<Page, Stop> {
    collect(scan, request, (request.offset, request.count), access, |_, _| {})
}

/// Returns the total, and the hits of this shard that can be on the requested page or before it.
pub(super) fn part(scan: &Scan<'_>, request: &Request<'_>, access: &mut SlotAccess<'_, '_>) -> Result<Vec<u8>, Stop> {
    let (nearest, mut hits) = (scan.query.nearest(), Encoder::default());
    let count = match nearest {
        _ if request.count == 0 => 0,
        // Only the coordinator knows which hits are among the nearest of all shards.
        Some((list, count))
            if distance_order(scan, request) != Some(Order::Distance { list, is_descending: false }) =>
        {
            count
        }
        _ => request.offset + request.count,
    };
    let page = collect(scan, request, (0, count), access, |hit, bytes| {
        hits.float(hit.score);
        hits.float(nearest.and_then(|(list, _)| scan.query.distance(list, hit.id)).unwrap_or(0.0));
        hits.cell(
            match hit.sort_value {
                SortValue::Number(number) => Some(Scalar::Number(number)),
                SortValue::Text(text) => Some(Scalar::Text(text.into())),
                SortValue::Missing => None,
            }
            .as_ref(),
        );
        hits.bytes(hit.key);
        hits.bytes(bytes);
    })?;
    let mut head = Encoder::default();
    head.number(page.total);
    head.number(nearest.map_or(u64::MAX, |(_, count)| count as u64));
    head.number(page.count as u64);
    drop(page);
    let hits = hits.finish();
    scan.require_memory(hits.len())?;
    Ok([head.finish(), hits].concat())
}

/// Returns `None` if a part is damaged.
pub(super) fn join(request: &Request<'_>, parts: &[Vec<u8>]) -> Option<Page> {
    let (mut page, mut hits, mut total_max) = (Page::default(), Vec::new(), u64::MAX);
    for part in parts {
        Decoder::read_all(part, |decoder| {
            page.total = page.total.saturating_add(decoder.number()?);
            total_max = decoder.number()?;
            decoder.list::<(), ()>(|decoder| {
                let (score, distance, sort_value) = (decoder.float()?, decoder.float()?, decoder.cell()?);
                hits.push(SentHit { score, sort_value, distance, key: decoder.bytes()?, bytes: decoder.bytes()? });
                Some(())
            })
        })?;
    }
    if page.total > total_max {
        let distance = |hit: &SentHit<'_>| Scalar::from(hit.distance);
        hits.sort_by(|one, other| distance(one).total_order(&distance(other)).then(one.key.cmp(other.key)));
        hits.truncate(total_max as usize);
        page.total = total_max;
    }
    // This is the order of `Order::Score` and of `Order::Field`.
    hits.sort_by(|one, other| {
        let Some(sort) = request.sort else { return other.score.total_cmp(&one.score).then(one.key.cmp(other.key)) };
        let values = one.sort_value.as_ref().zip(other.sort_value.as_ref());
        let ascending =
            values.map_or(std::cmp::Ordering::Equal, |(a, b)| a.total_order(b)).then(one.key.cmp(other.key));
        let missing_last = one.sort_value.is_none().cmp(&other.sort_value.is_none());
        missing_last.then(if sort.is_descending { ascending.reverse() } else { ascending })
    });
    for hit in hits.iter().skip(request.offset).take(request.count) {
        page.count += 1;
        page.bytes.extend_from_slice(hit.bytes);
    }
    Some(page)
}

/// Writes `count` hits after the first `offset` ones. Calls `on_hit` with each and with its bytes.
fn collect(
    scan: &Scan<'_>,
    request: &Request<'_>,
    (offset, count): (usize, usize),
    access: &mut SlotAccess<'_, '_>,
    mut on_hit: impl FnMut(&Hit<'_>, &[u8]),
) -> Result<Page, Stop> {
    let (mut bytes, mut written_count) = (Vec::new(), 0);
    let mut out = ReplyWriter::new(&mut bytes, scan.call.protocol);
    let language = request.selection.query_options.language.unwrap_or(scan.definition().language);
    let marker = (request.highlight.is_some() || request.summary.is_some())
        .then(|| Marker::new(&scan.query, language, scan.snapshot.text_settings));
    let extent = if matches!(request.content, Content::Whole) { Extent::Whole } else { Extent::Fields };
    let ranking = rank(scan, request, access, if count == 0 { 0 } else { offset + count })?;
    if !ranking.hits.is_empty() {
        scan.extend_if_late()?;
    }
    let hits = ranking.hits.iter().skip(offset).take(count);
    let mut read_ahead = ReadAhead::new(hits.clone().map(|(hit, _)| *hit));
    for (hit, sort_key) in hits {
        let (hit, start) =
            (Hit { sort_value: sort_key.as_deref().map_or(hit.sort_value, SortValue::Text), ..*hit }, out.len());
        let explain = || scan.snapshot.explain_score(&scan.query, request.selection.scorer(), hit.id, scan.must_stop);
        let Some(lines) = scan.unless_late(request.explains_scores.then(explain).transpose().map_err(Stop::from))?
        else {
            break;
        };
        let mut write = |document: Option<Document<'_>>| {
            write_hit(&mut out, scan, request, (&hit, lines.as_deref()), document, marker.as_ref())
        };
        let written = match request.shows_values() {
            true => (read_ahead.before(scan, &hit, access))
                .and_then(|()| scan.read_document(&hit, access, extent, |document| write(Some(document)))),
            false => scan.touch(hit.slot, hit.key, access).map(|()| write(None)),
        };
        if scan.unless_late(written.and_then(|outcome| Ok(outcome?)))?.is_none() {
            out.truncate(start);
            break;
        }
        written_count += 1;
        scan.require_memory(0)?;
        on_hit(&hit, out.bytes_after(start));
        if out.len() > scan.call.reply_bytes_max {
            return Err(REPLY_TOO_LARGE.into());
        }
    }
    bytes.shrink_to_fit();
    Ok(Page { total: ranking.total as u64, count: written_count, bytes, warnings: Warnings::default() })
}

/// Returns the order if SORTBY names a distance.
fn distance_order(scan: &Scan<'_>, request: &Request<'_>) -> Option<Order> {
    let Sort { field, is_descending } = request.sort?;
    scan.query
        .distance_names()
        .find(|(_, name)| *name == field)
        .map(|(list, _)| Order::Distance { list, is_descending })
}

/// Returns at least the first `count` matches, if there are so many.
fn rank<'s>(
    scan: &Scan<'s>,
    request: &Request<'_>,
    access: &mut SlotAccess<'_, '_>,
    count: usize,
) -> Result<Ranking<'s>, Stop> {
    let (snapshot, definition) = (scan.snapshot, scan.definition());
    let (mut order, mut count, mut sort_by_key) = (Order::Score, count.min(snapshot.document_count()), None);
    if let Some(by_distance) = distance_order(scan, request) {
        order = by_distance;
    } else if let Some(sort) = request.sort {
        let unknown = || ReplyError::with_quoted_bytes("Property `", sort.field, "` not loaded nor in schema");
        let at = definition.find_field(sort.field).ok_or_else(unknown)?;
        let field = &definition.fields[at];
        if field.has_order() {
            order = Order::Field { field: at, is_descending: sort.is_descending };
        } else if count > 0 {
            (order, count) = (Order::Age, snapshot.document_count());
            sort_by_key = Some((&field.identifier, sort.is_descending));
        }
    }
    let scorer = Some(request.selection.scorer()).filter(|_| request.with_scores || request.sort.is_none());
    let search = |options: SearchOptions<'_>| {
        snapshot.search_until_stopped(&scan.query, &SearchOptions { order, count, scorer, ..options })
    };
    let Some(found) = scan.unless_late(scan.with_options(search).map_err(Stop::from))? else {
        return Ok(Ranking { total: 0, hits: Vec::new() });
    };
    if !found.is_complete {
        scan.accept_timeout()?;
    }
    scan.require_memory(found.hits.len() * size_of::<(Hit<'_>, Option<Vec<u8>>)>())?;
    let mut ranking = Ranking { total: found.total, hits: found.hits.into_iter().map(|hit| (hit, None)).collect() };
    if let Some((identifier, is_descending)) = sort_by_key {
        sort_by_values_of_keys(scan, &mut ranking, identifier, is_descending, access)?;
    }
    Ok(ranking)
}

/// For a field without SORTABLE. The order is that of [`Order::Field`].
fn sort_by_values_of_keys(
    scan: &Scan<'_>,
    ranking: &mut Ranking<'_>,
    identifier: &[u8],
    is_descending: bool,
    access: &mut SlotAccess<'_, '_>,
) -> Result<(), Stop> {
    let (mut bytes, mut read_ahead) = (0, ReadAhead::new(ranking.hits.iter().map(|(hit, _)| *hit)));
    let mut sort_keys = Vec::new();
    for (hit, _) in &ranking.hits {
        scan.extend_if_late()?;
        let read = || {
            read_ahead.before(scan, hit, access)?;
            scan.read_document(hit, access, Extent::Fields, |document| document.first(identifier)?)
        };
        let is_wanted = sort_keys.len() < LATE_SORTED_KEYS || !scan.is_partial();
        let Some(sort_key) = is_wanted.then(read).map(|value| scan.unless_late(value)).transpose()?.flatten() else {
            ranking.total = sort_keys.len();
            break;
        };
        bytes += sort_key.as_ref().map_or(0, Vec::len);
        if bytes > REPLY_BYTES_MAX {
            return Err(ReplyError::new("ERR the values to sort are too large. Make the field SORTABLE").into());
        }
        sort_keys.push(sort_key);
    }
    ranking.hits.truncate(sort_keys.len());
    ranking.hits.iter_mut().zip(sort_keys).for_each(|((_, place), sort_key)| *place = sort_key);
    ranking.hits.sort_unstable_by(|(one, one_key), (other, other_key)| {
        let ascending = one_key.cmp(other_key).then(one.key.cmp(other.key));
        one_key.is_none().cmp(&other_key.is_none()).then(if is_descending { ascending.reverse() } else { ascending })
    });
    Ok(())
}

/// Writes one hit. With EXPLAINSCORE, `lines` has the explanation of its score. `document` is `None` unless
/// [`Request::shows_values`].
fn write_hit(
    reply: &mut ReplyWriter<'_>,
    scan: &Scan<'_>,
    request: &Request<'_>,
    (hit, lines): (&Hit<'_>, Option<&[String]>),
    document: Option<Document<'_>>,
    marker: Option<&Marker<'_>>,
) -> Result<(), QueryError> {
    let (definition, has_names) = (scan.definition(), reply.protocol == Protocol::Resp3);
    let name = |reply: &mut ReplyWriter<'_>, name: &str| {
        if has_names {
            reply.simple(name);
        }
    };
    if has_names {
        reply.map(request.part_count() + 2);
    }
    name(reply, "id");
    reply.bulk(hit.key);
    if request.with_scores {
        name(reply, "score");
        match lines.and_then(<[String]>::split_first) {
            None => reply.double(hit.score),
            Some((first, rest)) => {
                reply.array(2);
                reply.double(hit.score);
                reply.array(2);
                reply.simple(first);
                reply.array(rest.len());
                rest.iter().for_each(|line| reply.simple(line));
            }
        }
    }
    if request.with_payloads {
        name(reply, "payload");
        reply.bulk_or_null(definition.payload_field.as_ref().and_then(|field| document?.first(field)?).as_deref());
    }
    if request.with_sort_keys {
        name(reply, "sortkey");
        match hit.sort_value {
            SortValue::Number(number) => reply.bulk_text(&format!("#{}", number_text(number))),
            SortValue::Text(text) => reply.bulk(&[b"$", text].concat()),
            SortValue::Missing => reply.null(),
        }
    }
    if let Some(document) = document.filter(|_| !matches!(request.content, Content::Nothing)) {
        name(reply, "extra_attributes");
        let mut outcome = Ok(());
        let mut mark = |field: &Field, text: &[u8]| {
            let tags = request.highlight.and_then(|tags| tags.of(&field.name));
            let summary = request.summary.and_then(|summary| summary.of(&field.name));
            let marker = marker.filter(|_| tags.is_some() || summary.is_some())?;
            marker
                .mark(field, text, tags.unwrap_or_default(), summary, scan.must_stop)
                .map_err(|error| outcome = Err(error))
                .ok()
        };
        let distance = |(list, name)| Some((name, scan.query.distance(list, hit.id)?));
        let distances: SmallVec<[_; 1]> = scan.query.distance_names().filter_map(distance).collect();
        write_fields(
            reply,
            (document, &distances),
            (definition, request),
            marker.is_some().then_some::<Mark<'_>>(&mut mark),
            scan.memory,
        );
        outcome?;
    }
    if has_names {
        reply.simple("values");
        reply.array(0);
    }
    Ok(())
}

impl Page {
    pub fn reply_bytes(&self) -> usize {
        self.bytes.len()
    }

    pub fn write(&self, request: &Request<'_>, reply: &mut ReplyWriter<'_>) {
        write_head(reply, self.total, self.count, 1 + request.part_count());
        reply.raw(&self.bytes);
        write_tail(reply, self.total, self.warnings);
    }
}

/// Writes the part of a reply before its results. In RESP2, each result has `width` elements.
pub(super) fn write_head(reply: &mut ReplyWriter<'_>, total: u64, count: usize, width: usize) {
    if reply.protocol == Protocol::Resp2 {
        reply.array(1 + count * width);
        return reply.unsigned(total);
    }
    reply.map(5);
    reply.simple("attributes");
    reply.array(0);
    ["format", "STRING", "results"].iter().for_each(|word| reply.simple(word));
    reply.array(count);
}

pub(super) fn write_tail(reply: &mut ReplyWriter<'_>, total: u64, warnings: Warnings) {
    if reply.protocol == Protocol::Resp3 {
        reply.simple("total_results");
        reply.unsigned(total);
        reply.simple("warning");
        write_warnings(reply, warnings);
    }
}

pub(super) fn write_warnings(reply: &mut ReplyWriter<'_>, Warnings { is_timed_out, has_truncated_pattern }: Warnings) {
    reply.array(usize::from(is_timed_out) + usize::from(has_truncated_pattern));
    if is_timed_out {
        reply.simple(&QueryError::Stopped.to_string());
    }
    if has_truncated_pattern {
        reply.simple("Max prefix expansions limit was reached");
    }
}
