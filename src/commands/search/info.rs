//! FT.INFO and FT._LIST. Client libraries read some parts of FT.INFO by their position, so the order is that of Redis.

use cairn_search::{Definition, Field, FieldKind, Language, Sorting};

use super::{IN_CLUSTER, find_live};
use crate::acl::selector::READ;
use crate::engine::search::LiveIndex;
use crate::execution::acl_check::AllowedKeys;
use crate::execution::{CommandResult, Cx};
use crate::resp::{Protocol, ReplyWriter};

const BYTES_PER_MB: f64 = (1 << 20) as f64;

/// FT._LIST
pub fn list(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    let catalog = cx.engine().catalog.current();
    cx.reply.set(catalog.indexes().len());
    catalog.indexes().for_each(|index| write_text(&mut cx.reply, &index.name));
    Ok(())
}

/// Writes a status, as Redis does, unless a status cannot hold the text.
fn write_text(reply: &mut ReplyWriter<'_>, text: &[u8]) {
    if text.iter().any(u8::is_ascii_control) { reply.bulk(text) } else { reply.simple_bytes(text) }
}

fn write_list<'t>(reply: &mut ReplyWriter<'_>, texts: impl IntoIterator<Item = &'t [u8]>) {
    let start = reply.len();
    let count = texts.into_iter().inspect(|text| write_text(reply, text)).count();
    reply.wrap_in_array(start, count);
}

/// Writes a map whose size is not known at its start.
struct Map<'w, 'r> {
    reply: &'w mut ReplyWriter<'r>,
    count: usize,
}

impl<'r> Map<'_, 'r> {
    fn write(reply: &mut ReplyWriter<'r>, fill: impl FnOnce(&mut Map<'_, 'r>)) {
        let (start, mut map) = (reply.len(), Map { reply, count: 0 });
        fill(&mut map);
        map.reply.wrap_in_map(start, map.count);
    }

    /// The caller must write one value.
    fn entry(&mut self, name: &str) -> &mut ReplyWriter<'r> {
        self.count += 1;
        self.reply.simple(name);
        self.reply
    }

    fn text(&mut self, name: &str, text: impl AsRef<[u8]>) {
        write_text(self.entry(name), text.as_ref());
    }
}

/// FT.INFO index
pub fn info(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    if cx.config().cluster_enabled {
        return Err(IN_CLUSTER);
    }
    let (live, allowed) = (find_live(cx.engine(), args[1])?, AllowedKeys::of_call(cx.session, cx.command, args, READ));
    let definition = live.definition();
    Map::write(&mut cx.reply, |map| {
        map.text("index_name", &live.name);
        write_list(map.entry("index_options"), index_options(definition).map(str::as_bytes));
        Map::write(map.entry("index_definition"), |map| write_rule(map, definition));
        let attributes = map.entry("attributes");
        attributes.array(definition.fields.len());
        definition.fields.iter().for_each(|field| write_field(attributes, field));
        write_state(map, &live, allowed.as_ref());
        if let Some(words) = &definition.stop_words {
            write_list(map.entry("stopwords_list"), words.iter().map(Vec::as_slice));
        }
    });
    Ok(())
}

fn given<const N: usize>(words: [(bool, &'static str); N]) -> impl Iterator<Item = &'static str> {
    words.into_iter().filter(|(is_given, _)| *is_given).map(|(_, word)| word)
}

fn index_options(definition: &Definition) -> impl Iterator<Item = &'static str> {
    let has_hint = |hint: &str| definition.hints.contains(hint);
    given([
        (has_hint("NOFREQS"), "NOFREQS"),
        (!definition.tells_fields_apart, "NOFIELDS"),
        (!definition.has_positions, "NOOFFSETS"),
        (!definition.has_positions || has_hint("NOHL"), "NOHL"),
        (has_hint("MAXTEXTFIELDS"), "MAXTEXTFIELDS"),
    ])
}

fn write_rule(map: &mut Map<'_, '_>, definition: &Definition) {
    let optional =
        |map: &mut Map<'_, '_>, name, text: &Option<Vec<u8>>| text.iter().for_each(|text| map.text(name, text));
    map.text("key_type", definition.key_type.name());
    write_list(map.entry("prefixes"), definition.prefixes.iter().map(Vec::as_slice));
    definition.filter.iter().for_each(|filter| map.text("filter", filter.text()));
    if definition.language != Language::default() {
        map.text("default_language", definition.language.name());
    }
    optional(map, "language_field", &definition.language_field);
    map.entry("default_score").double(definition.score.into());
    optional(map, "score_field", &definition.score_field);
    optional(map, "payload_field", &definition.payload_field);
    map.text("indexes_all", "false");
}

/// In RESP2, the flags follow the pairs in one flat list.
fn write_field(reply: &mut ReplyWriter<'_>, field: &Field) {
    let (start, mut map) = (reply.len(), Map { reply, count: 0 });
    map.text("identifier", &field.identifier);
    map.text("attribute", &field.name);
    map.text("type", field.kind.name());
    match &field.kind {
        FieldKind::Text(options) => map.entry("WEIGHT").double(options.weight),
        FieldKind::Tag(options) => map.text("SEPARATOR", options.separator.as_slice()),
        FieldKind::Numeric | FieldKind::Geo => {}
    }
    let flags = given([
        (matches!(&field.kind, FieldKind::Tag(options) if options.is_case_sensitive), "CASESENSITIVE"),
        (field.sorting != Sorting::None, "SORTABLE"),
        (field.sorting == Sorting::Unchanged, "UNF"),
        (matches!(&field.kind, FieldKind::Text(options) if !options.stems), "NOSTEM"),
        (!field.is_indexed, "NOINDEX"),
        (field.has_suffix_hint, "WITHSUFFIXTRIE"),
        (field.indexes_empty, "INDEXEMPTY"),
        (field.indexes_missing, "INDEXMISSING"),
    ]);
    if map.reply.protocol == Protocol::Resp3 {
        write_list(map.entry("flags"), flags.map(str::as_bytes));
        map.reply.wrap_in_map(start, map.count);
    } else {
        let flag_count = flags.inspect(|flag| map.reply.simple(flag)).count();
        map.reply.wrap_in_array(start, 2 * map.count + flag_count);
    }
}

fn write_state(map: &mut Map<'_, '_>, live: &LiveIndex, allowed: Option<&AllowedKeys>) {
    // Read the progress before the counts. Then a progress of 1 means that the counts include all documents.
    let (progress, statistics, failures) = (live.progress(), live.statistics(), live.failures());
    map.entry("num_docs").unsigned(statistics.documents as u64);
    map.entry("total_index_memory_sz_mb").double(statistics.memory_bytes as f64 / BYTES_PER_MB);
    map.entry("hash_indexing_failures").unsigned(failures.count);
    map.entry("indexing").integer((progress < 1.0).into());
    map.entry("percent_indexed").double(progress);
    // The error quotes a part of the value, so only users who may read the key get it.
    let last = failures.last.filter(|(key, _)| allowed.is_none_or(|allowed| allowed.contains(key, READ)));
    Map::write(map.entry("Index Errors"), |map| {
        map.entry("indexing failures").unsigned(failures.count);
        let (key, reason) = last.map_or((b"N/A".to_vec(), "N/A".into()), |(key, error)| {
            (key, format!("{error} in the field {}", live.definition().fields[error.field()].name.escape_ascii()))
        });
        map.text("last indexing error", reason);
        map.entry("last indexing error key").bulk(&key);
    });
}
