//! The commands that show definitions. Client libraries read some parts of FT.INFO by their position, so the order is that of Redis.

use cairn_search::{Algorithm, Decoder, Definition, Encoder, Field, FieldKind, Language, Sorting, VectorOptions};

use super::NO_INDEX;
use super::call::{Call, Runner, run_on_worker_or_pool};
use super::cluster::known_definitions;
use super::matches::Stop;
use super::sizes::{Figure, Sizes};
use crate::engine::Engine;
use crate::engine::search::exchange;
use crate::engine::search::rows::RowFailure;
use crate::engine::search::shards::DAMAGED_MESSAGE;
use crate::execution::{CommandResult, Cx};
use crate::resp::{Protocol, ReplyError, ReplyWriter};

/// A pool writes longer lists.
const WORKER_WORDS_MAX: usize = 1000;
const BYTES_PER_MB: f64 = (1 << 20) as f64;

/// FT._LIST
pub fn list(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    run_on_worker_or_pool(cx, args, |runner, _, reply| {
        let catalog = runner.engine.catalog.current();
        let known = known_definitions(runner, &catalog.indexes, None)?;
        reply.set(known.iter().count());
        known.iter().for_each(|index| write_text(reply, &index.name));
        Ok(())
    })
}

/// FT.SYNDUMP index
pub fn synonyms_dump(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    run_on_worker_or_pool(cx, args, |runner, args, reply| {
        let catalog = runner.engine.catalog.current();
        let known = known_definitions(runner, &catalog.indexes, Some(args[1]))?;
        let words = known.find(args[1]).ok_or(NO_INDEX)?.synonyms.words();
        runner.leave_worker_if(words.len() > WORKER_WORDS_MAX)?;
        reply.map(words.len());
        for (word, groups) in words {
            reply.bulk(word);
            reply.array(groups.len());
            groups.iter().for_each(|group| reply.bulk(group));
        }
        Ok(())
    })
}

/// FT.DICTDUMP dictionary
pub fn dictionary_dump(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    run_on_worker_or_pool(cx, args, |runner, args, reply| {
        let catalog = runner.engine.catalog.current();
        let known = known_definitions(runner, &catalog.indexes, None)?;
        let words = known.dictionary(args[1]).map(|dictionary| &dictionary.words);
        let count = words.map_or(0, |words| words.len());
        runner.leave_worker_if(count > WORKER_WORDS_MAX)?;
        reply.set(count);
        words.into_iter().flat_map(|words| words.iter()).for_each(|word| reply.bulk(word));
        Ok(())
    })
}

/// The figures of an index on one shard, or on all shards.
#[derive(Default)]
pub(super) struct State {
    documents: u64,
    memory_bytes: u64,
    failure_count: u64,
    /// The number of changes that the graphs of VECTOR fields still lack.
    graph_backlog: u64,
    /// From 0 to 1. For several shards, the lowest.
    progress: f64,
    /// The time since the last use of a temporary index. For several shards, the lowest.
    pub idle_ms: u64,
    /// A key, and the reason.
    last_failure: Option<[Vec<u8>; 2]>,
    /// True if queries fail, because the index or one of its documents does not fit into the memory.
    lacks_memory: bool,
}

impl State {
    /// If this node lacks the index, its progress is 0.
    pub fn of(engine: &Engine, name: &[u8]) -> State {
        let Some(live) = engine.indexes.find(name) else { return State::default() };
        // Read the progress before the counts. Then a progress of 1 means that the counts include all documents.
        let (progress, statistics, failures) = (live.progress(), live.statistics(), live.failures());
        let last_failure = failures.last.map(|(key, failure)| {
            let text = match failure {
                RowFailure::Unreadable(error) => error.to_string(),
                RowFailure::Invalid(error) => {
                    format!("{error} in the field {}", live.definition().fields[error.field()].name.escape_ascii())
                }
            };
            [key, text.into_bytes()]
        });
        let too_large = live.too_large().map(|(key, bytes)| {
            [key, format!("The document needs at least {} MB of free memory", bytes.div_ceil(1 << 20)).into_bytes()]
        });
        let of_previous = live.previous().map(|previous| previous.statistics().documents);
        let (documents, memory_bytes) =
            (of_previous.unwrap_or(statistics.documents) as u64, statistics.memory_bytes as u64);
        State {
            documents,
            memory_bytes,
            failure_count: failures.count + u64::from(too_large.is_some()),
            graph_backlog: statistics.vector_backlog as u64,
            progress,
            idle_ms: live.idle_ms(),
            lacks_memory: live.lacks_room() || too_large.is_some(),
            last_failure: too_large.or(last_failure),
        }
    }

    /// In a transaction or a script, fails if the cluster has other shards.
    pub fn of_all_shards(runner: &Runner<'_, '_>, name: &[u8]) -> Result<State, Stop> {
        let (engine, own) = (runner.engine, State::of(runner.engine, name));
        let Some(layout) = engine.layout().filter(|layout| !layout.is_alone()) else { return Ok(own) };
        runner.require_pool()?;
        let mut sum = if layout.shards.contains_key(&layout.myself) {
            own
        } else {
            State { progress: 1.0, idle_ms: u64::MAX, ..State::default() }
        };
        let others = layout.shards.keys().filter(|node| **node != layout.myself);
        for reply in exchange::ask_all(engine, others.map(|node| (*node, vec![b"INFO", name]))).into_values() {
            let state = State::decode(&reply.map_err(ReplyError::from)?).ok_or(DAMAGED_MESSAGE)?;
            sum.documents += state.documents;
            sum.memory_bytes += state.memory_bytes;
            sum.failure_count += state.failure_count;
            sum.graph_backlog += state.graph_backlog;
            sum.progress = sum.progress.min(state.progress);
            sum.idle_ms = sum.idle_ms.min(state.idle_ms);
            sum.lacks_memory |= state.lacks_memory;
            sum.last_failure = sum.last_failure.or(state.last_failure);
        }
        Ok(sum)
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut encoder = Encoder::default();
        [self.documents, self.memory_bytes, self.failure_count, self.graph_backlog, self.idle_ms]
            .into_iter()
            .for_each(|number| encoder.number(number));
        encoder.float(self.progress);
        encoder.list(self.last_failure.iter().flatten(), |encoder, text| encoder.bytes(text));
        // Only this case has a further number, so a node of an earlier release can read all other messages.
        if self.lacks_memory {
            encoder.number(1);
        }
        encoder.finish()
    }

    pub fn decode(message: &[u8]) -> Option<State> {
        Decoder::read_all(message, |decoder| {
            Some(State {
                documents: decoder.number()?,
                memory_bytes: decoder.number()?,
                failure_count: decoder.number()?,
                graph_backlog: decoder.number()?,
                idle_ms: decoder.number()?,
                progress: decoder.float()?,
                last_failure: decoder.list::<_, Vec<_>>(|it| it.bytes().map(<[u8]>::to_vec))?.try_into().ok(),
                lacks_memory: decoder.number().is_some(),
            })
        })
    }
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

    /// Writes no exponent, because some tools cut the number after a few characters.
    fn megabytes(&mut self, name: &str, bytes: u64) {
        self.entry(name).double_text(&(bytes as f64 / BYTES_PER_MB).to_string());
    }

    fn text(&mut self, name: &str, text: impl AsRef<[u8]>) {
        write_text(self.entry(name), text.as_ref());
    }
}

/// FT.INFO index
pub fn info(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let call = Call::new(cx, args);
    run_on_worker_or_pool(cx, args, move |runner, args, reply| {
        let catalog = runner.engine.catalog.current();
        let known = known_definitions(runner, &catalog.indexes, Some(args[1]))?;
        let index = known.find(args[1]).ok_or(NO_INDEX)?;
        runner.engine.indexes.find(&index.name).inspect(|live| live.note_use());
        let mut state = State::of_all_shards(runner, &index.name)?;
        // The error quotes a part of the value, so only users who may read the key get it.
        state.last_failure.take_if(|[key, _]| !call.may_read(key));
        let sizes = Sizes::of_all_shards(runner, &index.name)?;
        write_info(reply, &index.name, &index.definition, (state, &sizes), call.settings.cursors_max);
        Ok(())
    })
}

fn write_info(
    reply: &mut ReplyWriter<'_>,
    name: &[u8],
    definition: &Definition,
    (state, sizes): (State, &Sizes),
    cursors_max: usize,
) {
    Map::write(reply, |map| {
        map.text("index_name", name);
        write_list(map.entry("index_options"), index_options(definition).map(str::as_bytes));
        Map::write(map.entry("index_definition"), |map| write_rule(map, definition));
        let attributes = map.entry("attributes");
        attributes.array(definition.fields.len());
        definition.fields.iter().for_each(|field| write_field(attributes, field));
        write_sizes(map, &state, sizes);
        write_state(map, state, sizes, cursors_max);
        if let Some(words) = &definition.stop_words {
            write_list(map.entry("stopwords_list"), words.iter().map(Vec::as_slice));
        }
    });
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
        FieldKind::Shape(coordinates) => map.text("coord_system", coordinates.name()),
        FieldKind::Vector(options) => write_vector_options(&mut map, options),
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

fn write_vector_options(map: &mut Map<'_, '_>, options: &VectorOptions) {
    map.text("algorithm", options.algorithm.name());
    map.text("data_type", options.type_name());
    map.entry("dim").unsigned(options.dimension as u64);
    map.text("distance_metric", options.metric_name());
    let names = match options.algorithm {
        Algorithm::Flat => return,
        Algorithm::Hnsw => ["M", "ef_construction"],
        Algorithm::Vamana => ["graph_max_degree", "construction_window_size"],
    };
    map.entry(names[0]).unsigned(options.degree as u64);
    map.entry(names[1]).unsigned(options.ef_construction as u64);
    if options.algorithm == Algorithm::Vamana {
        map.text("compression", "NO_COMPRESSION");
    }
}

fn write_sizes(map: &mut Map<'_, '_>, state: &State, sizes: &Sizes) {
    let write_megabytes = |map: &mut Map<'_, '_>, figures: &[(&str, Figure)]| {
        figures.iter().for_each(|(name, figure)| map.megabytes(name, sizes.get(*figure)));
    };
    let (records, positions) = (sizes.get(Figure::Records), sizes.get(Figure::Positions));
    map.entry("num_docs").unsigned(state.documents);
    map.entry("max_doc_id").unsigned(sizes.get(Figure::LastId));
    map.entry("num_terms").unsigned(sizes.get(Figure::Terms));
    map.entry("num_records").unsigned(records);
    write_megabytes(map, &[("inverted_sz_mb", Figure::PostingBytes), ("vector_index_sz_mb", Figure::VectorBytes)]);
    map.entry("total_inverted_index_blocks").unsigned(sizes.get(Figure::Segments));
    write_megabytes(
        map,
        &[
            ("offset_vectors_sz_mb", Figure::PositionBytes),
            ("doc_table_size_mb", Figure::DocumentBytes),
            ("sortable_values_size_mb", Figure::SortableBytes),
            ("key_table_size_mb", Figure::KeyBytes),
            ("tag_overhead_sz_mb", Figure::TagBytes),
            ("text_overhead_sz_mb", Figure::DictionaryBytes),
        ],
    );
    map.megabytes("total_index_memory_sz_mb", state.memory_bytes);
    for (name, sum, count) in [
        ("records_per_doc_avg", records, state.documents),
        ("bytes_per_record_avg", sizes.get(Figure::PostingBytes), records),
        ("offsets_per_term_avg", positions, records),
        ("offset_bits_per_record_avg", sizes.get(Figure::PositionBytes).saturating_mul(8), positions),
    ] {
        map.entry(name).double(if count == 0 { 0.0 } else { sum as f64 / count as f64 });
    }
}

fn write_state(map: &mut Map<'_, '_>, state: State, sizes: &Sizes, cursors_max: usize) {
    map.entry("hash_indexing_failures").unsigned(state.failure_count);
    map.entry("total_indexing_time").double(sizes.get(Figure::JobNanos) as f64 / 1e6);
    map.entry("indexing").integer((state.progress < 1.0 && !state.lacks_memory).into());
    map.entry("percent_indexed").double(state.progress);
    map.entry("number_of_uses").unsigned(sizes.get(Figure::Queries));
    Map::write(map.entry("cursor_stats"), |map| {
        // A cursor is not counted while a client reads it. So both numbers are equal.
        map.entry("global_idle").unsigned(sizes.get(Figure::AllCursors));
        map.entry("global_total").unsigned(sizes.get(Figure::AllCursors));
        map.entry("index_capacity").unsigned(cursors_max as u64);
        map.entry("index_total").unsigned(sizes.get(Figure::Cursors));
    });
    Map::write(map.entry("Index Errors"), |map| {
        map.entry("indexing failures").unsigned(state.failure_count);
        let [key, reason] = state.last_failure.unwrap_or_else(|| [b"N/A".to_vec(), b"N/A".to_vec()]);
        map.text("last indexing error", reason);
        map.entry("last indexing error key").bulk(&key);
        map.text("background indexing status", if state.lacks_memory { "OOM failure" } else { "OK" });
    });
    map.entry("graph_backlog").unsigned(state.graph_backlog);
}
