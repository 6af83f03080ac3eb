//! The rows for the directives of the built-in modules. `table.rs` expands this macro, so the rows use the imports and
//! constants of that file.

use super::directive::Support::{self, NoEffect};

pub(super) const OWN_SEARCH_THREADS: Support = NoEffect("Queries and indexes start threads as they need them.");
pub(super) const NO_SEARCH_GC: Support = NoEffect("Background merges free the memory of removed documents.");
pub(super) const OWN_INDEXES: Support = NoEffect("Cairn builds and reads its indexes in another way.");
pub(super) const NO_TRIM_DELAY: Support = NoEffect("A query asks the new owner of a slot that has moved.");
pub(super) const OWN_SHARD_LINKS: Support =
    NoEffect("A node connects to a shard when a query needs it. search-timeout limits the wait.");

/// Creates the table from the given sections, followed by the sections of the modules.
macro_rules! with_module_sections { ($($sections:tt)*) => { directives! {

$($sections)*

section "Indexes" {
    /// The dialect of queries without the option DIALECT.
    search_default_dialect: usize = 1, "search-default-dialect", Integer(1, 4), [MUTABLE], Supported;
    /// The scorer of queries without the option SCORER.
    search_default_scorer: ScorerName = ScorerName::Bm25, "search-default-scorer", Enum(ScorerName::NAMES), [MUTABLE],
        Supported;
    /// The factor of the scorer BM25STD.TANH, for queries without the option BM25STD_TANH_FACTOR.
    search_bm25std_tanh_factor: u64 = 4, "search-bm25std-tanh-factor", Integer(1, 10_000), [MUTABLE], Supported;
    /// Milliseconds without a read after which a cursor of FT.AGGREGATE ends. MAXIDLE can only lower this time.
    search_cursor_max_idle: u64 = 300_000, "search-cursor-max-idle", Integer(1, LONG_MAX), [MUTABLE], Supported;
    /// Limit for the cursors of one index on this node.
    search_index_cursor_limit: usize = 128, "search-index-cursor-limit", Integer(0, LONG_MAX), [MUTABLE], Supported;
    /// Limit for the offset plus the count of LIMIT in FT.SEARCH.
    search_max_search_results: usize = 1_000_000, "search-max-search-results", Integer(0, LONG_MAX), [MUTABLE],
        Supported;
    /// Maximum number of rows in FT.AGGREGATE. A larger LIMIT is an error. SORTBY keeps at most this many rows, and so
    /// does a reply without a cursor.
    search_max_aggregate_results: usize = NO_LIMIT, "search-max-aggregate-results", Integer(0, LONG_MAX), [MUTABLE],
        Supported;
    /// A prefix, suffix or infix with fewer bytes matches nothing. Redis has 2.
    search_min_prefix: usize = 1, "search-min-prefix", Integer(1, LONG_MAX), [MUTABLE], Supported;
    /// Maximum number of words that a pattern or a fuzzy word matches on each shard. The first words in byte order are
    /// used. Only RESP3 has a warning for this. Redis has 200.
    search_max_prefix_expansions: usize = NO_LIMIT, "search-max-prefix-expansions", Integer(1, LONG_MAX), [MUTABLE],
        Supported;
    /// A word with fewer bytes is indexed without its stem. A change affects an index only after FT.CREATE, FT.ALTER or
    /// a load of the data set.
    search_min_stem_len: usize = 4, "search-min-stem-len", Integer(2, UINT_MAX),
        [MUTABLE], Supported;
    /// A word with fewer bytes is indexed without its phonetic code. A change affects an index only after FT.CREATE,
    /// FT.ALTER or a load of the data set.
    search_min_phonetic_term_len: usize = 3, "search-min-phonetic-term-len",
        Integer(1, LONG_MAX), [MUTABLE], Supported;
    /// The distance between two strings of a JSON array, in words. A query matches across two strings only if its SLOP
    /// is about this distance or more.
    search_multi_text_slop: u32 = 100, "search-multi-text-slop",
        Integer(1, UINT_MAX), [], Supported;
    /// With `fail`, FT.SEARCH, FT.AGGREGATE and FT.HYBRID get an error while memory is above maxmemory. With the other
    /// values, they run as usual.
    search_on_oom: OnFullMemory = OnFullMemory::Return, "search-on-oom", Enum(OnFullMemory::NAMES), [MUTABLE],
        Supported;
    /// With `return`, FT.SEARCH and FT.AGGREGATE reply with a part of their results after the timeout, or if a shard
    /// does not answer. Only RESP3 has a warning for this. The default of Redis is `return`.
    /// `return-strict` is the same as `return`.
    search_on_timeout: OnTimeout = OnTimeout::Fail, "search-on-timeout", Enum(OnTimeout::NAMES), [MUTABLE], Supported;
    /// Milliseconds after which a query without the option TIMEOUT ends. 0 means never. Redis has 500.
    search_timeout: u64 = 10_000, "search-timeout", Integer(0, LONG_MAX), [MUTABLE], Supported;
    /// Threads for queries and for vector indexes.
    search_workers: u64 = 0, "search-workers", Integer(0, LONG_MAX), [MUTABLE], OWN_SEARCH_THREADS;
    /// Threads that index a data set while it is loaded.
    search_min_operation_workers: u64 = 4, "search-min-operation-workers", Integer(0, LONG_MAX), [MUTABLE],
        OWN_SEARCH_THREADS;
    /// Threads that prefer queries to other work.
    search_workers_priority_bias_threshold: u64 = 1, "search-workers-priority-bias-threshold", Integer(0, LONG_MAX), [],
        OWN_SEARCH_THREADS;
    /// Threads that join the answers of shards.
    search_threads: u64 = 20, "search-threads", Integer(1, LONG_MAX), [], OWN_SEARCH_THREADS;
    /// Threads for the connections to other shards.
    search_io_threads: u64 = 1, "search-io-threads", Integer(1, LONG_MAX), [], OWN_SEARCH_THREADS;
    /// Connections to each shard.
    search_conn_per_shard: u64 = 0, "search-conn-per-shard", Integer(0, LONG_MAX), [MUTABLE], OWN_SHARD_LINKS;
    /// Milliseconds to wait for a connection to a shard.
    search_connect_timeout: u64 = 10_000, "search-connect-timeout", Integer(0, LONG_MAX), [MUTABLE], OWN_SHARD_LINKS;
    /// Milliseconds to wait for all shards after a change of the cluster.
    search_topology_validation_timeout: u64 = 30_000, "search-topology-validation-timeout", Integer(0, LONG_MAX),
        [MUTABLE], OWN_SHARD_LINKS;
    /// A cursor asks the shards for more rows when this many replies are left.
    search_cursor_reply_threshold: u64 = 1, "search-cursor-reply-threshold", Integer(1, LONG_MAX), [MUTABLE],
        NoEffect("A cursor asks the shards at each read.");
    /// Never free the memory of removed documents.
    search_no_gc: bool = false, "search-no-gc", Bool, [], NO_SEARCH_GC;
    /// Size of one step of the garbage collector.
    search_gc_scan_size: u64 = 100, "search-gc-scan-size", Integer(1, LONG_MAX), [], NO_SEARCH_GC;
    /// Number of removed documents that starts the garbage collector.
    search_fork_gc_clean_threshold: u64 = 100, "search-fork-gc-clean-threshold", Integer(0, LONG_MAX), [MUTABLE],
        NO_SEARCH_GC;
    /// Seconds between two runs of the garbage collector.
    search_fork_gc_run_interval: u64 = 30, "search-fork-gc-run-interval", Integer(1, LONG_MAX), [MUTABLE], NO_SEARCH_GC;
    /// Seconds until the garbage collector tries again.
    search_fork_gc_retry_interval: u64 = 5, "search-fork-gc-retry-interval", Integer(1, LONG_MAX), [MUTABLE],
        NO_SEARCH_GC;
    /// Seconds for which the garbage collector waits at its end.
    search_fork_gc_sleep_before_exit: u64 = 0, "search-fork-gc-sleep-before-exit", Integer(0, LONG_MAX), [MUTABLE],
        NO_SEARCH_GC;
    /// Steps of a background scan between two pauses.
    search_bg_index_sleep_gap: u64 = 100, "search-bg-index-sleep-gap", Integer(1, UINT_MAX), [], OWN_INDEXES;
    /// Length of each pause of a background scan, in microseconds.
    search_bg_index_sleep_duration_us: u64 = 1, "search-bg-index-sleep-duration-us", Integer(1, 999_999), [MUTABLE],
        OWN_INDEXES;
    /// Indexed values between two pauses while a data set is loaded.
    search_indexer_yield_every_ops: u64 = 1000, "search-indexer-yield-every-ops", Integer(1, UINT_MAX), [MUTABLE],
        OWN_INDEXES;
    /// Size of the table of documents.
    search_max_doctablesize: u64 = 1_000_000, "search-max-doctablesize", Integer(1, LONG_MAX), [], OWN_INDEXES;
    /// Use no memory pools.
    search_no_mem_pools: bool = false, "search-no-mem-pools", Bool, [], OWN_INDEXES;
    /// Store the ids of documents without compression.
    search_raw_docid_encoding: bool = false, "search-raw-docid-encoding", Bool, [], OWN_INDEXES;
    /// A union with at least this many parts uses a heap.
    search_union_iterator_heap: u64 = 20, "search-union-iterator-heap", Integer(1, LONG_MAX), [MUTABLE], OWN_INDEXES;
    /// Maximum number of vectors that wait for insertion into an HNSW graph.
    search_tiered_hnsw_buffer_limit: u64 = 1024, "search-tiered-hnsw-buffer-limit", Integer(0, LONG_MAX), [],
        OWN_INDEXES;
    /// Limit for one growth step of a vector index, in bytes.
    search_vss_max_resize: u64 = 0, "search-vss-max-resize", Integer(0, UINT_MAX), [MUTABLE], OWN_INDEXES;
    /// Share of the memory for the buffers of indexes on disk.
    search_disk_buffer_percentage: u64 = 20, "search-disk-buffer-percentage", Integer(0, 100), [MUTABLE], OWN_INDEXES;
    /// Index a hash again only if one of its indexed fields has changed.
    search_partial_indexed_docs: bool = false, "search-partial-indexed-docs", Bool, [],
        NoEffect("Cairn always works in this way.");
    /// Leave expired keys and fields out of the results.
    search_monitor_expiration: bool = true, "search-monitor-expiration", Bool, [MUTABLE],
        NoEffect("Cairn always leaves them out.");
    /// Allow the features of RediSearch that are still in development.
    search_enable_unstable_features: bool = false, "search-enable-unstable-features", Bool, [MUTABLE],
        NoEffect("Cairn does not have them.");
    /// Library with further scorers and expanders.
    search_ext_load: ByteString = unset(), "search-ext-load", Text(TextFormat::Any), [EMPTY_IS_UNSET],
        NoEffect("Cairn loads no libraries.");
    /// File that names a dictionary for Chinese.
    search_friso_ini: ByteString = unset(), "search-friso-ini", Text(TextFormat::Any), [EMPTY_IS_UNSET],
        NoEffect("Cairn has its own dictionary.");
    /// Store numbers with fewer digits.
    search_numeric_compress: bool = false, "search-_numeric-compress", Bool, [MUTABLE HIDDEN], OWN_INDEXES;
    /// Levels of a numeric index that keep their ranges.
    search_numeric_ranges_parents: u64 = 0, "search-_numeric-ranges-parents", Integer(0, 2), [MUTABLE HIDDEN],
        OWN_INDEXES;
    /// Free a removed index in the background.
    search_free_resource_on_thread: bool = true, "search-_free-resource-on-thread", Bool, [MUTABLE HIDDEN], OWN_INDEXES;
    /// Show times in FT.PROFILE.
    search_print_profile_clock: bool = true, "search-_print-profile-clock", Bool, [MUTABLE HIDDEN],
        NoEffect("Cairn always shows them.");
    /// Read the unions of an intersection last.
    search_prioritize_intersect_union_children: bool = false, "search-_prioritize-intersect-union-children", Bool,
        [MUTABLE HIDDEN], OWN_INDEXES;
    /// The share of maxmemory, in percent, at which the build of an index stops.
    search_bg_index_mem_pct_thr: u64 = 100, "search-_bg-index-mem-pct-thr", Integer(0, 100), [MUTABLE HIDDEN],
        OWN_INDEXES;
    /// Seconds for which such a build waits for memory.
    search_bg_index_oom_pause_time: u64 = 0, "search-_bg-index-oom-pause-time", Integer(0, UINT_MAX), [MUTABLE HIDDEN],
        OWN_INDEXES;
    /// The shortest time in milliseconds for which the keys of a moved slot stay for running queries.
    search_min_trim_delay_ms: u64 = 2000, "search-_min-trim-delay-ms", Integer(1, UINT_MAX), [MUTABLE HIDDEN],
        NO_TRIM_DELAY;
    /// The longest such time.
    search_max_trim_delay_ms: u64 = 5000, "search-_max-trim-delay-ms", Integer(1, UINT_MAX), [MUTABLE HIDDEN],
        NO_TRIM_DELAY;
    /// Milliseconds between two checks for such queries.
    search_trimming_state_check_delay_ms: u64 = 100, "search-_trimming-state-check-delay-ms", Integer(1, UINT_MAX),
        [MUTABLE HIDDEN], NO_TRIM_DELAY;
    /// Run a query on the main thread if its client cannot wait.
    search_fallback_to_main_thread: bool = true, "search-_fallback-to-main-thread-when-block-client-unavailable", Bool,
        [MUTABLE HIDDEN], OWN_SEARCH_THREADS;
    /// Show all search fields in INFO, also without an index.
    search_info_on_zero_indexes: bool = false, "search-_info-on-zero-indexes", Bool, [MUTABLE HIDDEN],
        NoEffect("The fields of INFO do not depend on the number of indexes.");
    /// Check commands as Redis Enterprise does for indexes on disk.
    search_simulate_in_flex: bool = false, "search-_simulate-in-flex", Bool, [HIDDEN], OWN_INDEXES;
}

section "Filters" {
    /// Share of false positives of a new Bloom filter, if the command gives no error rate. Filters use at most 0.25.
    bf_error_rate: String = "0.01".into(), "bf-error-rate", Text(TextFormat::Share),
        [MUTABLE WRITE_DEFAULT], Supported;
    /// Number of items after which a new Bloom filter grows, if the command gives no capacity.
    bf_initial_size: u64 = 100, "bf-initial-size", Integer(1, 1 << 30),
        [MUTABLE WRITE_DEFAULT], Supported;
    /// Factor by which a new Bloom filter grows. With 0, a full filter refuses new items, even with EXPANSION.
    bf_expansion_factor: u64 = 2, "bf-expansion-factor", Integer(0, 32_768),
        [MUTABLE WRITE_DEFAULT], Supported;
    /// Capacity of a new cuckoo filter, if the command gives none.
    cf_initial_size: u64 = 1024, "cf-initial-size", Integer(2, 1 << 30),
        [MUTABLE WRITE_DEFAULT], Supported;
    /// Items in each bucket of a new cuckoo filter. Larger buckets fill better, and give more false positives.
    cf_bucket_size: u64 = 2, "cf-bucket-size", Integer(1, 255),
        [MUTABLE WRITE_DEFAULT], Supported;
    /// Number of items that a new cuckoo filter moves to find a free place, before it grows.
    cf_max_iterations: u64 = 20, "cf-max-iterations", Integer(1, 65_535),
        [MUTABLE WRITE_DEFAULT], Supported;
    /// Factor by which a new cuckoo filter grows. 0 means that a full filter refuses new items.
    cf_expansion_factor: u64 = 1, "cf-expansion-factor", Integer(0, 32_768),
        [MUTABLE WRITE_DEFAULT], Supported;
    /// A cuckoo filter with this many tables refuses new items.
    cf_max_expansions: u64 = 32, "cf-max-expansions", Integer(1, 65_536), [MUTABLE], Supported;
}

section "Time series" {
    /// Milliseconds for which a new time series keeps its samples, unless it has the option RETENTION. 0 means forever.
    ts_retention_policy: u64 = 0, "ts-retention-policy", Integer(0, LONG_MAX),
        [MUTABLE WRITE_DEFAULT], Supported;
    /// The DUPLICATE_POLICY of a time series that is created without this option.
    ts_duplicate_policy: SeriesPolicy = SeriesPolicy::Block, "ts-duplicate-policy", Enum(SeriesPolicy::NAMES),
        [MUTABLE WRITE_DEFAULT], Supported;
    /// The limit for the time in IGNORE, for a time series that is created without this option.
    ts_ignore_max_time_diff: u64 = 0, "ts-ignore-max-time-diff", Integer(0, LONG_MAX),
        [MUTABLE WRITE_DEFAULT], Supported;
    /// The limit for the value in IGNORE, for such a time series.
    ts_ignore_max_val_diff: String = "0".into(), "ts-ignore-max-val-diff", Text(TextFormat::Distance),
        [MUTABLE WRITE_DEFAULT], Supported;
    /// Rules for each time series that TS.ADD, TS.INCRBY or TS.DECRBY creates. A rule is
    /// `aggregator:duration:retention[:alignment]`. The units are m (milliseconds), s, M (minutes), h and d.
    ts_compaction_policy: String = String::new(), "ts-compaction-policy", Text(TextFormat::CompactionPolicy),
        [MUTABLE WRITE_DEFAULT], Supported;
    /// The ENCODING of series that ts-compaction-policy creates. It affects RDB data and the number of expired samples.
    ts_encoding: SeriesEncoding = SeriesEncoding::Compressed, "ts-encoding", Enum(SeriesEncoding::NAMES),
        [MUTABLE WRITE_DEFAULT], Supported;
    /// The default CHUNK_SIZE of a new time series. It affects RDB data and the number of expired samples.
    ts_chunk_size_bytes: u64 = 4096, "ts-chunk-size-bytes", Integer(48, 1 << 20),
        [MUTABLE WRITE_DEFAULT], Supported;
    /// Threads for the queries of a cluster.
    ts_num_threads: u64 = 3, "ts-num-threads", Integer(1, 16), [MUTABLE],
        NoEffect("Long queries start threads as they need them.");
    /// The protocol of these queries.
    ts_libmr_protocol: String = "INTERNAL".into(), "ts-libmr-protocol", Text(TextFormat::Short), [MUTABLE],
        NoEffect("The nodes ask each other as they do for indexes.");
}

} }; }
pub(super) use with_module_sections;
