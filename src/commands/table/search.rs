//! Rows of the commands for indexes. The versions are those of the module RediSearch.

use crate::commands::search;
use crate::execution::Handler;
use crate::execution::keys::{ACCESS, DELETE, KeySpec, RO, RW, UPDATE, key_at, keys_from};
use crate::execution::spec::*;

const fn row(name: &'static str, arity: i16, flags: Flags, handler: Handler) -> CommandSpec {
    CommandSpec::new(CommandGroup::Search, name, arity, flags | MODULE, category::SEARCH, handler)
}

const fn dropping(name: &'static str, handler: Handler) -> CommandSpec {
    in_categories(RISKY, row(name, -2, CHANGES, handler))
}

const fn in_categories(added: Categories, command: CommandSpec) -> CommandSpec {
    CommandSpec { categories: command.categories | added, ..command }
}

/// A command that Redis has in neither @read nor @write.
const fn only_search(name: &'static str, arity: i16, flags: Flags, handler: Handler) -> CommandSpec {
    row(name, arity, flags, handler).only_denied_by(if flags & WRITE == 0 { category::READ } else { category::WRITE })
}

/// A write that no client of Redis can send.
const fn internal(command: CommandSpec) -> CommandSpec {
    command.only_denied_by(category::SEARCH | category::WRITE | category::ADMIN | RISKY)
}

/// A command that Redis sends to its replicas, and writes to its append-only files.
const fn of_stream(command: CommandSpec) -> CommandSpec {
    command.doc("2.0.0", "Repeats a change of an index on a replica.", "O(1)").system()
}

const fn adding(name: &'static str) -> CommandSpec {
    row(name, -5, WRITE | DENYOOM, search::document_add)
        .keys(DOCUMENT)
        .doc("1.0.0", "Writes the hash of a document.", "O(N), N: fields")
        .deprecated("2.0.0", "`HSET`")
}

/// A subcommand with which the nodes of a cluster ask each other.
const fn of_shard(name: &'static str, arity: i16, flags: Flags, handler: Handler) -> CommandSpec {
    CommandSpec { categories: 0, ..row(name, arity, flags | ADMIN | NOSCRIPT, handler) }.system()
}

const fn container(name: &'static str, flags: Flags, categories: Categories) -> CommandSpec {
    CommandSpec { flags: flags | MODULE, categories, ..CommandSpec::container(CommandGroup::Search, name) }
}

const RISKY: Categories = category::DANGEROUS | category::SLOW;

const CHANGES: Flags = WRITE | ALL_SLOTS;
const ADDS: Flags = CHANGES | DENYOOM;

const DOCUMENT: &[KeySpec] = &[key_at(2, RW | ACCESS | UPDATE)];

const INDEX: ArgSpec = string("index");
const KEY: ArgSpec = key("key", 0);
const ALIAS: ArgSpec = string("alias");
const FIELD: ArgSpec = block(
    "field",
    &[
        string("identifier"),
        string("name").token("AS").optional(),
        one_of(
            "type",
            &[
                word("text", "TEXT"),
                word("tag", "TAG"),
                word("numeric", "NUMERIC"),
                word("geo", "GEO"),
                word("geoshape", "GEOSHAPE"),
                word("vector", "VECTOR"),
            ],
        ),
        string("option").optional().multiple(),
    ],
);
const QUERY: &[ArgSpec] = &[INDEX, string("query"), string("option").optional().multiple()];
const WORDS: &[ArgSpec] = &[string("dictionary"), string("word").multiple()];
const CURSOR: ArgSpec = integer("cursor");
const PARAMS: ArgSpec =
    block("params", &[integer("count"), string("name-or-value").multiple()]).token("PARAMS").optional();
const TIMEOUT: ArgSpec = integer("milliseconds").token("TIMEOUT").optional();
const DIALECT: ArgSpec = integer("dialect").token("DIALECT").optional();
const FILLS: &str = "O(1). A background job then reads all keys";

pub static ROWS: &[CommandSpec] = &[
    of_stream(internal(row("_ft._aliasaddifnx", 3, ADDS, search::alias_add_if_missing))),
    of_stream(internal(row("_ft._aliasdelifx", 2, CHANGES, search::alias_del_if_present))),
    of_stream(internal(row("_ft._alterifnx", -6, ADDS, search::alter_if_missing))),
    of_stream(internal(row("_ft._createifnx", -4, ADDS, search::create_if_missing))),
    of_stream(internal(dropping("_ft._dropindexifx", search::drop_index_if_present))),
    of_stream(internal(row("_ft.aliasupdate", 3, ADDS, search::alias_update))),
    of_stream(internal(row("_ft.dictadd", -3, ADDS, search::dictionary_add))),
    of_stream(internal(row("_ft.dictdel", -3, CHANGES, search::dictionary_del))),
    of_stream(internal(row("_ft.synupdate", -4, ADDS, search::synonyms_update))),
    of_stream(only_search("ft._aliasaddifnx", 3, ADDS, search::alias_add_if_missing)),
    of_stream(only_search("ft._aliasdelifx", 2, CHANGES, search::alias_del_if_present)),
    of_stream(only_search("ft._alterifnx", -6, ADDS, search::alter_if_missing)),
    of_stream(only_search("ft._createifnx", -4, ADDS, search::create_if_missing)),
    of_stream(dropping("ft._dropifx", search::drop_if_present).only_denied_by(RISKY)),
    of_stream(dropping("ft._dropindexifx", search::drop_index_if_present)),
    internal(row("ft._expire", 2, CHANGES | NOSCRIPT | NO_MULTI, search::expire))
        .doc("2.0.0", "Removes a temporary index with its keys, if it is idle.", "O(N), N: removed keys")
        .system(),
    in_categories(category::ADMIN | category::SLOW, only_search("ft._list", 1, READONLY, search::list)).doc(
        "2.0.0",
        "Returns the names of all indexes.",
        "O(N), N: indexes",
    ),
    container("ft._shard", 0, 0)
        .doc("2.0.0", "Questions between the nodes of a cluster.", "O(1)")
        .system()
        .subcommands(&[
            of_shard("commit", 4, CHANGES | NO_MULTI, search::shard_commit).doc(
                "2.0.0",
                "Takes the result of a change, if this change has the promise.",
                "O(N), N: indexes",
            ),
            of_shard("definitions", 3, NO_MULTI, search::shard_definitions).doc(
                "2.0.0",
                "Returns the definitions with their versions.",
                "O(N), N: indexes",
            ),
            of_shard("expiring", 4, NO_MULTI, search::shard_expiring).doc(
                "2.0.0",
                "Announces the removal of a temporary index.",
                "O(1)",
            ),
            of_shard("info", 3, NO_MULTI, search::shard_info).doc(
                "2.0.0",
                "Returns the figures of this shard.",
                "O(1)",
            ),
            // A replica gets this in the same transaction as a flush.
            of_shard("merge", 3, CHANGES, search::shard_merge).doc(
                "2.0.0",
                "Takes newer definitions.",
                "O(N), N: indexes",
            ),
            of_shard("prepare", 4, NO_MULTI, search::shard_prepare).doc(
                "2.0.0",
                "Gives a change a promise, and returns the definitions.",
                "O(N), N: indexes",
            ),
            of_shard("purge", 4, CHANGES | NO_MULTI, search::shard_purge).doc(
                "2.0.0",
                "Removes the keys of an index.",
                "O(N), N: keys",
            ),
            of_shard("query", -5, READONLY | SCANS_SLOTS | NO_MULTI, search::shard_query).doc(
                "2.0.0",
                "Returns the part of this shard for a query.",
                "O(N), N: matches",
            ),
            of_shard("sizes", 3, NO_MULTI, search::shard_sizes).doc(
                "2.0.0",
                "Returns the counts and sizes of an index on this shard.",
                "O(N), N: terms",
            ),
        ]),
    adding("ft.add"),
    row("ft.aggregate", -3, READONLY | SCANS_SLOTS, search::aggregate)
        .spread(Spread::FirstShard)
        .waits_for_index_if(search::aggregate_waits)
        .doc("1.1.0", "Groups, transforms and sorts the documents that match a query.", "O(N), N: matches")
        .args(&[
            INDEX,
            string("query"),
            string("step").optional().multiple(),
            block("cursor", &[integer("count").token("COUNT").optional(), integer("idle").token("MAXIDLE").optional()])
                .token("WITHCURSOR")
                .optional(),
            PARAMS,
            TIMEOUT,
            DIALECT,
        ]),
    only_search("ft.aliasadd", 3, ADDS, search::alias_add)
        .doc("1.0.0", "Gives an index another name.", "O(1)")
        .args(&[ALIAS, INDEX]),
    only_search("ft.aliasdel", 2, CHANGES, search::alias_del).doc("1.0.0", "Removes an alias.", "O(1)").args(&[ALIAS]),
    only_search("ft.aliasupdate", 3, ADDS, search::alias_update)
        .doc("1.0.0", "Adds an alias, or moves it to another index.", "O(1)")
        .args(&[ALIAS, INDEX]),
    only_search("ft.alter", -6, ADDS, search::alter).doc("1.0.0", "Adds fields to an index.", FILLS).args(&[
        INDEX,
        word("skip", "SKIPINITIALSCAN").optional(),
        word("schema", "SCHEMA"),
        word("add", "ADD"),
        FIELD.multiple(),
    ]),
    container("ft.config", ADMIN | NOSCRIPT, category::SEARCH)
        .only_denied_by(category::DANGEROUS)
        .doc("1.0.0", "Commands for the directives of the indexes.", "O(1)")
        .deprecated("8.0.0", "`CONFIG GET` and `CONFIG SET`")
        .subcommands(&[
            row("get", 3, ADMIN | NOSCRIPT, search::config_get)
                .only_denied_by(category::DANGEROUS)
                .doc("1.0.0", "Returns a directive of the indexes.", "O(1)")
                .deprecated("8.0.0", "`CONFIG GET`")
                .args(&[string("option")]),
            row("help", 3, ADMIN | NOSCRIPT, search::config_help)
                .only_denied_by(category::DANGEROUS)
                .doc("1.0.0", "Describes a directive of the indexes.", "O(1)")
                .deprecated("8.0.0", "`CONFIG GET`")
                .args(&[string("option")]),
            row("set", 4, ADMIN | NOSCRIPT, search::config_set)
                .only_denied_by(category::DANGEROUS)
                .doc("1.0.0", "Sets a directive of the indexes.", "O(1)")
                .deprecated("8.0.0", "`CONFIG SET`")
                .args(&[string("option"), string("value")]),
        ]),
    only_search("ft.create", -4, ADDS, search::create)
        .doc("1.0.0", "Creates an index of hashes or JSON documents.", FILLS)
        .args(&[
            INDEX,
            one_of("type", &[word("hash", "HASH"), word("json", "JSON")]).token("ON").optional(),
            block("prefixes", &[integer("count"), string("prefix").multiple()]).token("PREFIX").optional(),
            string("option").optional().multiple(),
            word("schema", "SCHEMA"),
            FIELD.multiple(),
        ]),
    container("ft.cursor", READONLY, category::SEARCH)
        .doc("1.1.0", "Commands for the cursors of FT.AGGREGATE.", "O(1)")
        .subcommands(&[
            row("del", 4, READONLY, search::cursor_del)
                .spread(Spread::FirstShard)
                .doc("1.1.0", "Removes a cursor.", "O(1)")
                .args(&[INDEX, CURSOR]),
            row("gc", -3, READONLY, search::cursor_gc)
                .spread(Spread::FirstShard)
                .doc("1.1.0", "Removes the idle cursors.", "O(N), N: cursors")
                .args(&[INDEX]),
            row("read", -4, READONLY | SCANS_SLOTS, search::cursor_read)
                .spread(Spread::FirstShard)
                .doc("1.1.0", "Returns the next rows of a cursor.", "O(N), N: rows")
                .args(&[INDEX, CURSOR, integer("count").token("COUNT").optional()]),
        ]),
    row("ft.del", -3, WRITE, search::document_del)
        .keys(&[key_at(2, RW | DELETE)])
        .doc("1.0.0", "Removes the key of a document.", "O(1)")
        .deprecated("2.0.0", "`DEL`"),
    only_search("ft.dictadd", -3, ADDS, search::dictionary_add)
        .doc("1.4.0", "Adds words to a dictionary.", "O(N), N: given words")
        .args(WORDS),
    only_search("ft.dictdel", -3, CHANGES, search::dictionary_del)
        .doc("1.4.0", "Removes words from a dictionary.", "O(N), N: given words")
        .args(WORDS),
    only_search("ft.dictdump", 2, READONLY, search::dictionary_dump)
        .doc("1.4.0", "Returns the words of a dictionary.", "O(N), N: words")
        .args(&[string("dictionary")]),
    dropping("ft.drop", search::drop)
        .doc("1.0.0", "Removes an index, and by default its keys.", "O(N), N: removed keys")
        .deprecated("2.0.0", "`FT.DROPINDEX`")
        .args(&[INDEX, word("keep", "KEEPDOCS").optional()]),
    dropping("ft.dropindex", search::drop_index)
        .doc("2.0.0", "Removes an index, and on request its keys.", "O(N), N: removed keys")
        .args(&[INDEX, word("delete", "DD").optional()]),
    only_search("ft.explain", -3, READONLY, search::explain)
        .doc("1.0.0", "Shows how a query is understood.", "O(N), N: words")
        .args(QUERY),
    only_search("ft.explaincli", -3, READONLY, search::explain_cli)
        .doc("1.0.0", "Like FT.EXPLAIN, with one element for each line.", "O(N), N: words")
        .args(QUERY),
    row("ft.get", 3, READONLY, search::document_get)
        .keys(&[key_at(2, RO | ACCESS)])
        .doc("1.0.0", "Returns the fields of a document.", "O(N), N: fields")
        .deprecated("2.0.0", "`HGETALL`"),
    row("ft.hybrid", -4, READONLY | SCANS_SLOTS, search::hybrid)
        .spread(Spread::FirstShard)
        .waits_for_index_if(search::hybrid_waits)
        .doc("8.4.0", "Combines the best hits of a text query with the nearest vectors.", "O(N), N: matches")
        .args(&[
            INDEX,
            string("query").token("SEARCH"),
            block("vsim", &[string("field"), string("vector")]).token("VSIM"),
            string("option-or-step").optional().multiple(),
            PARAMS,
            TIMEOUT,
        ]),
    only_search("ft.info", 2, READONLY, search::info)
        .doc("1.0.0", "Returns the definition and the state of an index.", "O(N), N: fields")
        .args(&[INDEX]),
    row("ft.mget", -3, READONLY, search::documents_get)
        .keys(&[keys_from(2, 1, RO | ACCESS)])
        .doc("1.0.0", "Returns the fields of several documents.", "O(N), N: fields")
        .deprecated("2.0.0", "`HGETALL`"),
    row("ft.profile", -5, READONLY | SCANS_SLOTS, search::profile)
        .spread(Spread::FirstShard)
        .waits_for_index_if(search::index_waits)
        .doc("2.2.0", "Runs a query, and also returns its time and its plan.", "O(N), N: matches")
        .args(&[
            INDEX,
            one_of("kind", &[word("search", "SEARCH"), word("aggregate", "AGGREGATE")]),
            word("limited", "LIMITED").optional(),
            string("query").token("QUERY"),
            string("option").optional().multiple(),
        ]),
    adding("ft.safeadd"),
    row("ft.search", -3, READONLY | SCANS_SLOTS, search::search)
        .waits_for_index_if(search::search_waits)
        .doc("1.0.0", "Counts the documents that match a query, and returns the first ones.", "O(N), N: matches")
        .args(&[
            INDEX,
            string("query"),
            word("nocontent", "NOCONTENT").optional(),
            word("withscores", "WITHSCORES").optional(),
            block("return", &[integer("count"), string("field").multiple()]).token("RETURN").optional(),
            block(
                "sortby",
                &[string("field"), one_of("order", &[word("asc", "ASC"), word("desc", "DESC")]).optional()],
            )
            .token("SORTBY")
            .optional(),
            block("limit", &[integer("offset"), integer("count")]).token("LIMIT").optional(),
            PARAMS,
            TIMEOUT,
            DIALECT,
            string("option").optional().multiple(),
        ]),
    only_search("ft.spellcheck", -3, READONLY | SCANS_SLOTS, search::spell_check)
        .waits_for_index_if(search::spell_check_waits)
        .doc("1.4.0", "Suggests words for those of a query that no document has.", "O(N), N: words of the index")
        .args(QUERY),
    row("ft.sugadd", -4, WRITE | DENYOOM, search::suggestion_add)
        .keys(&[key_at(1, RW | UPDATE)])
        .doc("1.0.0", "Adds a suggestion, or changes its score.", "O(log N), N: suggestions")
        .args(&[
            KEY,
            string("text"),
            double("score"),
            word("incr", "INCR").optional(),
            string("payload").token("PAYLOAD").optional(),
        ]),
    row("ft.sugdel", 3, WRITE, search::suggestion_del)
        .keys(&[key_at(1, RW | DELETE)])
        .doc("1.0.0", "Removes a suggestion.", "O(log N), N: suggestions")
        .args(&[KEY, string("text")]),
    row("ft.sugget", -3, READONLY, search::suggestion_get)
        .keys(&[key_at(1, RO | ACCESS)])
        .doc("1.0.0", "Returns the best suggestions that begin with a prefix.", "O(N), N: suggestions with the prefix")
        .args(&[
            KEY,
            string("prefix"),
            word("fuzzy", "FUZZY").optional(),
            integer("count").token("MAX").optional(),
            word("withscores", "WITHSCORES").optional(),
            word("withpayloads", "WITHPAYLOADS").optional(),
        ]),
    row("ft.suglen", 2, READONLY, search::suggestion_len)
        .keys(&[key_at(1, RO)])
        .doc("1.0.0", "Returns the number of suggestions.", "O(1)")
        .args(&[KEY]),
    row("ft.synadd", -1, 0, search::synonyms_add)
        .doc("1.2.0", "Gives an error, as in Redis.", "O(1)")
        .deprecated("2.0.0", "`FT.SYNUPDATE`"),
    only_search("ft.syndump", 2, READONLY, search::synonyms_dump)
        .doc("1.2.0", "Returns each synonym with its groups.", "O(N), N: words")
        .args(&[INDEX]),
    only_search("ft.synupdate", -4, ADDS, search::synonyms_update)
        .doc("1.2.0", "Adds words to a group of synonyms.", "O(N), N: given words")
        .args(&[INDEX, string("group"), word("skip", "SKIPINITIALSCAN").optional(), string("word").multiple()]),
    in_categories(RISKY, row("ft.tagvals", 3, READONLY | SCANS_SLOTS, search::tag_values))
        .waits_for_index_if(search::tag_values_waits)
        .doc("1.0.0", "Returns the different tags in a field.", "O(N), N: documents")
        .args(&[INDEX, string("field")]),
    only_search("search.clusterrefresh", -1, READONLY, search::shards_refresh).doc(
        "2.0.0",
        "Does nothing, because each node knows the shards.",
        "O(1)",
    ),
];
