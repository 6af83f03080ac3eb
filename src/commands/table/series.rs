//! Rows of the commands for time series.

use crate::commands::search;
use crate::commands::series::{self, define, delete, links, read, write};
use crate::execution::Handler;
use crate::execution::keys::*;
use crate::execution::spec::category::TIMESERIES;
use crate::execution::spec::*;

const READS: &[KeySpec] = &[key_at(1, RO | ACCESS)];
const UPDATES: &[KeySpec] = &[key_at(1, RW | UPDATE)];
const INSERTS: &[KeySpec] = &[key_at(1, RW | INSERT)];
const LINKS: &[KeySpec] = &[key_at(1, RW | UPDATE), key_at(2, RW | UPDATE)];

const GROWS: Flags = WRITE | DENYOOM;
const SELECTS: Flags = READONLY | SCANS_SLOTS;
const QUICK: Categories = TIMESERIES | category::FAST;

const fn row(name: &'static str, arity: i16, flags: Flags, categories: Categories, handler: Handler) -> CommandSpec {
    CommandSpec::new(CommandGroup::TimeSeries, name, arity, flags | MODULE, categories, handler)
}

const KEY: ArgSpec = key("key", 0);
const SOURCE: ArgSpec = key("source", 0);
const DESTINATION: ArgSpec = key("destination", 1);
const FROM: ArgSpec = string("from");
const TO: ArgSpec = string("to");
const TIMESTAMP: ArgSpec = string("timestamp");
const VALUE: ArgSpec = double("value");
const RETENTION: ArgSpec = integer("milliseconds").token("RETENTION").optional();
const ENCODING: ArgSpec = one_of("encoding", &[word("compressed", "COMPRESSED"), word("uncompressed", "UNCOMPRESSED")])
    .token("ENCODING")
    .optional();
const CHUNK_SIZE: ArgSpec = integer("bytes").token("CHUNK_SIZE").optional();
const POLICIES: &[ArgSpec] = &[
    word("block", "BLOCK"),
    word("first", "FIRST"),
    word("last", "LAST"),
    word("min", "MIN"),
    word("max", "MAX"),
    word("sum", "SUM"),
];
const POLICY: ArgSpec = one_of("policy", POLICIES).token("DUPLICATE_POLICY").optional();
const IGNORE: ArgSpec = block("ignore", &[integer("milliseconds"), double("difference")]).token("IGNORE").optional();
const LABELS: ArgSpec = block("labels", &[string("label"), string("value")]).token("LABELS").multiple().optional();
const INCREMENT: &[ArgSpec] = &[
    KEY,
    double("amount"),
    TIMESTAMP.token("TIMESTAMP").optional(),
    RETENTION,
    ENCODING,
    CHUNK_SIZE,
    POLICY,
    IGNORE,
    LABELS,
];

const LATEST: ArgSpec = word("latest", "LATEST").optional();
const BY_TIME: ArgSpec = integer("timestamp").token("FILTER_BY_TS").multiple().optional();
const BY_VALUE: ArgSpec = block("values", &[double("min"), double("max")]).token("FILTER_BY_VALUE").optional();
const COUNT: ArgSpec = integer("count").token("COUNT").optional();
const AGGREGATION: ArgSpec = block(
    "aggregation",
    &[
        string("alignment").token("ALIGN").optional(),
        string("aggregators").token("AGGREGATION"),
        integer("duration"),
        one_of("position", &[word("start", "START"), word("mid", "MID"), word("end", "END")])
            .token("BUCKETTIMESTAMP")
            .optional(),
        word("empty", "EMPTY").optional(),
    ],
)
.optional();
const SHOWN_LABELS: ArgSpec =
    one_of("labels", &[word("withlabels", "WITHLABELS"), string("label").token("SELECTED_LABELS").multiple()])
        .optional();
const CONDITIONS: ArgSpec = string("condition").multiple();
const GROUPBY: ArgSpec =
    block("group", &[string("label").token("GROUPBY"), string("reducer").token("REDUCE")]).optional();
const RANGE: &[ArgSpec] = &[KEY, FROM, TO, LATEST, BY_TIME, BY_VALUE, COUNT, AGGREGATION];
const RANGES: &[ArgSpec] =
    &[FROM, TO, LATEST, BY_TIME, BY_VALUE, SHOWN_LABELS, COUNT, AGGREGATION, CONDITIONS.token("FILTER"), GROUPBY];

const OF_RULES: &str = "O(R), R: rules";
const OF_SAMPLES: &str = "O(N), N: samples in the range";
const OF_SERIES: &str = "O(N), N: series with the rarest label of the filter";

pub static ROWS: &[CommandSpec] = &[
    row("timeseries.refreshcluster", 1, READONLY, TIMESERIES, search::shards_refresh)
        .only_denied_by(TIMESERIES | category::READ)
        .doc("1.6.0", "Does nothing, because each node knows the shards.", "O(1)"),
    row("ts._edit", -3, GROWS, category::DANGEROUS, series::edit).only_denied_by(TIMESERIES).keys(UPDATES).doc(
        "1.0.0",
        "Changes a time series, but not its destinations. The log uses this command.",
        OF_SAMPLES,
    ),
    row("ts._load", 4, GROWS, category::DANGEROUS, series::load).only_denied_by(TIMESERIES).keys(UPDATES).doc(
        "1.0.0",
        "Stores a part of a time series. The log and the moves of slots use this command.",
        "O(N), N: bytes",
    ),
    row("ts.add", -4, GROWS | FOLLOWS_LINKS, TIMESERIES, write::add)
        .keys(INSERTS)
        .doc("1.0.0", "Adds a sample. Creates a missing time series.", OF_RULES)
        .args(&[
            KEY,
            TIMESTAMP,
            VALUE,
            RETENTION,
            ENCODING,
            CHUNK_SIZE,
            POLICY,
            one_of("override", POLICIES).token("ON_DUPLICATE").optional(),
            IGNORE,
            LABELS,
        ]),
    row("ts.alter", -2, GROWS, TIMESERIES, define::alter)
        .keys(UPDATES)
        .doc("1.0.0", "Changes the settings or the labels of a time series.", "O(N), N: labels")
        .args(&[KEY, RETENTION, CHUNK_SIZE, POLICY, IGNORE, LABELS]),
    row("ts.create", -2, GROWS, QUICK, define::create)
        .keys(INSERTS)
        .doc("1.0.0", "Creates a time series.", "O(N), N: labels")
        .args(&[KEY, RETENTION, ENCODING, CHUNK_SIZE, POLICY, IGNORE, LABELS]),
    row("ts.createrule", -5, WRITE | FOLLOWS_LINKS, TIMESERIES, links::create_rule)
        .keys(LINKS)
        .doc("1.0.0", "Lets a time series write one sample for each bucket of time to another one.", OF_RULES)
        .args(&[
            SOURCE,
            DESTINATION,
            string("aggregator").token("AGGREGATION"),
            integer("duration"),
            integer("alignment").optional(),
        ]),
    row("ts.decrby", -3, GROWS | FOLLOWS_LINKS, TIMESERIES, write::decrby)
        .keys(UPDATES)
        .doc("1.0.0", "Adds a sample whose value is the newest value minus an amount.", OF_RULES)
        .args(INCREMENT),
    row("ts.del", 4, WRITE | FOLLOWS_LINKS, TIMESERIES, delete::del)
        .keys(UPDATES)
        .doc("1.6.0", "Deletes the samples of a range of time.", OF_SAMPLES)
        .args(&[KEY, FROM, TO]),
    row("ts.deleterule", 3, WRITE, QUICK, links::delete_rule)
        .keys(LINKS)
        .doc("1.0.0", "Removes a rule. The destination keeps its samples.", OF_RULES)
        .args(&[SOURCE, DESTINATION]),
    row("ts.get", -2, READONLY | FOLLOWS_LINKS, QUICK, read::get)
        .keys(READS)
        .doc("1.0.0", "Returns the newest sample.", "O(1)")
        .args(&[KEY, LATEST]),
    row("ts.incrby", -3, GROWS | FOLLOWS_LINKS, TIMESERIES, write::incrby)
        .keys(UPDATES)
        .doc("1.0.0", "Adds a sample whose value is the newest value plus an amount.", OF_RULES)
        .args(INCREMENT),
    row("ts.info", -2, READONLY | FOLLOWS_LINKS, QUICK, read::info)
        .keys(READS)
        .doc("1.0.0", "Returns the settings, the rules and the counts of a time series.", "O(N), N: chunks")
        .args(&[KEY, word("debug", "DEBUG").optional()]),
    row("ts.madd", -4, GROWS | FOLLOWS_LINKS, TIMESERIES, write::madd)
        .spread(Spread::Split(Merge::ByKey))
        .keys(&[keys_from(1, 3, RW | INSERT)])
        .doc("1.0.0", "Adds samples to time series that exist.", "O(N), N: samples")
        .args(&[block("samples", &[KEY, TIMESTAMP, VALUE]).multiple()]),
    row("ts.mget", -3, SELECTS, TIMESERIES, search::series_newest)
        .doc("1.0.0", "Returns the newest sample of each time series with some labels.", OF_SERIES)
        .args(&[LATEST, SHOWN_LABELS, CONDITIONS.token("FILTER")]),
    row("ts.mrange", -4, SELECTS, TIMESERIES, search::series_range)
        .doc("1.0.0", "Returns a range of each time series with some labels, or of groups of them.", OF_SAMPLES)
        .args(RANGES),
    row("ts.mrevrange", -4, SELECTS, TIMESERIES, search::series_reverse_range)
        .doc("1.4.0", "Like TS.MRANGE, with the newest sample first.", OF_SAMPLES)
        .args(RANGES),
    row("ts.queryindex", -2, SELECTS, TIMESERIES, search::series_keys)
        .doc("1.0.0", "Returns the keys of the time series with some labels.", OF_SERIES)
        .args(&[CONDITIONS]),
    row("ts.range", -4, READONLY | FOLLOWS_LINKS, TIMESERIES, read::range)
        .keys(READS)
        .doc("1.0.0", "Returns the samples of a range of time, or one value for each bucket.", OF_SAMPLES)
        .args(RANGE),
    row("ts.revrange", -4, READONLY | FOLLOWS_LINKS, TIMESERIES, read::revrange)
        .keys(READS)
        .doc("1.4.0", "Like TS.RANGE, with the newest sample first.", OF_SAMPLES)
        .args(RANGE),
];
