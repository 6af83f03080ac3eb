//! Rows of the stream commands.

use crate::commands::stream;
use crate::execution::Handler;
use crate::execution::keys::*;
use crate::execution::spec::*;
use category::STREAM;

const fn row(name: &'static str, arity: i16, flags: Flags, handler: Handler) -> CommandSpec {
    CommandSpec::new(CommandGroup::Stream, name, arity, flags, STREAM, handler)
}

const fn container(name: &'static str) -> CommandSpec {
    CommandSpec::container(CommandGroup::Stream, name)
}

/// Key positions of XREAD and XREADGROUP: the first half of the arguments after STREAMS.
const fn streams_keys(start_from: i16) -> KeySpec {
    KeySpec {
        flags: RO | ACCESS,
        begin: BeginSearch::Keyword { word: "STREAMS", start_from },
        find: FindKeys::Range { last: -1, step: 1, limit: 2 },
        notes: None,
    }
}

const COUNT: ArgSpec = integer("count").token("COUNT").optional();
const STREAMS: ArgSpec = block("streams", &[key("key", 0).multiple(), string("id").multiple()]).token("STREAMS");
const TRIM: ArgSpec = block(
    "trim",
    &[
        one_of("strategy", &[word("maxlen", "MAXLEN"), word("minid", "MINID").since("6.2.0")]),
        one_of("operator", &[word("equal", "="), word("approximately", "~")]).optional(),
        string("threshold"),
        integer("count").token("LIMIT").since("6.2.0").optional(),
    ],
);
const REFERENCES: ArgSpec =
    one_of("condition", &[word("keepref", "KEEPREF"), word("delref", "DELREF"), word("acked", "ACKED")]).optional();
const IDS: ArgSpec = block("ids", &[integer("numids"), string("id").multiple()]).token("IDS");
const GROUP_ID: ArgSpec = one_of("id-selector", &[string("id"), word("new-id", "$")]);
const NONDETERMINISTIC: &[&str] = &["nondeterministic_output"];

pub static ROWS: &[CommandSpec] = &[
    row("xack", -4, WRITE | FAST, stream::xack)
        .doc("5.0.0", "Acknowledges pending entries of a group.", "O(1) for each id")
        .keys(&[key_at(1, RW | UPDATE)])
        .args(&[key("key", 0), string("group"), string("id").multiple()]),
    row("xackdel", -6, WRITE | FAST, stream::xackdel)
        .doc("8.2.0", "Acknowledges pending entries of a group, and deletes them.", "O(G) for each id, G: groups")
        .keys(&[key_at(1, RW | UPDATE | DELETE)])
        .args(&[key("key", 0), string("group"), REFERENCES, IDS]),
    row("xadd", -5, WRITE | DENYOOM | FAST, stream::xadd)
        .doc(
            "5.0.0",
            "Appends an entry to a stream, which is created if there is none.",
            "O(1); O(N) when trimming, N: entries removed",
        )
        .tips(NONDETERMINISTIC)
        .history(&[("6.2.0", "Options `NOMKSTREAM`, `MINID`, `LIMIT`."), ("7.0.0", "Ids of the form `<ms>-*`.")])
        .keys(&[key_at(1, RW | UPDATE).notes("An update, not an insertion, because it may trim")])
        .args(&[
            key("key", 0),
            word("nomkstream", "NOMKSTREAM").since("6.2.0").optional(),
            REFERENCES.since("8.2.0"),
            one_of(
                "idmp",
                &[string("pid").token("IDMPAUTO"), block("idmp", &[string("pid"), string("iid")]).token("IDMP")],
            )
            .since("8.6.0")
            .optional(),
            TRIM.optional(),
            one_of("id-selector", &[word("auto-id", "*"), string("id")]),
            block("data", &[string("field"), string("value")]).multiple(),
        ]),
    row("xautoclaim", -6, WRITE | FAST, stream::xautoclaim)
        .doc("6.2.0", "Assigns entries that are pending for long to another consumer.", "O(1), for a small `COUNT`")
        .tips(NONDETERMINISTIC)
        .history(&[("7.0.0", "Replies with the ids of deleted entries that were pending.")])
        .keys(&[key_at(1, RW | DELETE)])
        .args(&[
            key("key", 0),
            string("group"),
            string("consumer"),
            string("min-idle-time"),
            string("start"),
            COUNT,
            word("justid", "JUSTID").optional(),
        ]),
    row("xcfgset", -2, WRITE | FAST, stream::xcfgset)
        .doc("8.6.0", "Sets how long and how many tokens of producers a stream remembers.", "O(1)")
        .keys(&[key_at(1, RW | UPDATE)])
        .args(&[
            key("key", 0),
            integer("idmp-duration").token("IDMP-DURATION").optional(),
            integer("idmp-maxsize").token("IDMP-MAXSIZE").optional(),
        ]),
    row("xclaim", -6, WRITE | FAST, stream::xclaim)
        .doc("5.0.0", "Assigns pending entries to another consumer.", "O(log N), N: entries that the group has pending")
        .tips(NONDETERMINISTIC)
        .keys(&[key_at(1, RW | UPDATE)])
        .args(&[
            key("key", 0),
            string("group"),
            string("consumer"),
            string("min-idle-time"),
            string("id").multiple(),
            integer("ms").token("IDLE").optional(),
            unix_time("unix-time-milliseconds").token("TIME").optional(),
            integer("count").token("RETRYCOUNT").optional(),
            word("force", "FORCE").optional(),
            word("justid", "JUSTID").optional(),
            string("lastid").token("LASTID").optional(),
        ]),
    row("xdel", -3, WRITE | FAST, stream::xdel)
        .doc("5.0.0", "Deletes entries of a stream.", "O(1) for each id")
        .keys(&[key_at(1, RW | DELETE)])
        .args(&[key("key", 0), string("id").multiple()]),
    row("xdelex", -5, WRITE | FAST, stream::xdelex)
        .doc(
            "8.2.0",
            "Deletes entries, with a choice of what happens if groups need them.",
            "O(G) for each id, G: groups",
        )
        .keys(&[key_at(1, RW | DELETE)])
        .args(&[key("key", 0), REFERENCES, IDS]),
    container("xgroup").doc("5.0.0", "Commands on consumer groups.", "Depends on the subcommand").subcommands(&[
        row("create", -5, WRITE | DENYOOM, stream::create)
            .doc("5.0.0", "Creates a consumer group.", "O(1)")
            .history(&[("7.0.0", "Option `ENTRIESREAD`.")])
            .keys(&[key_at(2, RW | INSERT)])
            .args(&[
                key("key", 0),
                string("group"),
                GROUP_ID,
                word("mkstream", "MKSTREAM").optional(),
                integer("entriesread").display("entries-read").token("ENTRIESREAD").optional(),
            ]),
        row("createconsumer", 5, WRITE | DENYOOM, stream::create_consumer)
            .doc("6.2.0", "Creates a consumer.", "O(1)")
            .keys(&[key_at(2, RW | INSERT)])
            .args(&[key("key", 0), string("group"), string("consumer")]),
        row("delconsumer", 5, WRITE, stream::delete_consumer)
            .doc("5.0.0", "Removes a consumer.", "O(1)")
            .keys(&[key_at(2, RW | DELETE)])
            .args(&[key("key", 0), string("group"), string("consumer")]),
        row("destroy", 4, WRITE, stream::destroy)
            .doc("5.0.0", "Removes a consumer group.", "O(N), N: entries that the group has pending")
            .keys(&[key_at(2, RW | DELETE)])
            .args(&[key("key", 0), string("group")]),
        row("help", 2, LOADING | STALE, stream::xgroup_help).doc("5.0.0", "Lists the subcommands.", "O(1)"),
        row("setid", -5, WRITE, stream::set_id)
            .doc("5.0.0", "Sets the ID up to which a group has read.", "O(1)")
            .history(&[("7.0.0", "Option `ENTRIESREAD`.")])
            .keys(&[key_at(2, RW | UPDATE)])
            .args(&[
                key("key", 0),
                string("group"),
                GROUP_ID,
                integer("entriesread").display("entries-read").token("ENTRIESREAD").optional(),
            ]),
    ]),
    row("xidmprecord", 5, WRITE | DENYOOM | FAST, stream::xidmprecord)
        .doc("8.6.2", "Remembers the token of a producer for an entry. For internal use.", "O(1)")
        .keys(&[key_at(1, RW | UPDATE)])
        .args(&[key("key", 0), string("pid"), string("iid"), string("stream-id")]),
    container("xinfo").doc("5.0.0", "Commands that describe streams.", "Depends on the subcommand").subcommands(&[
        row("consumers", 4, READONLY, stream::consumers)
            .doc("5.0.0", "Describes the consumers of a group.", "O(1)")
            .tips(NONDETERMINISTIC)
            .history(&[("7.2.0", "Field `inactive`; `idle` counts attempts, too.")])
            .keys(&[key_at(2, RO | ACCESS)])
            .args(&[key("key", 0), string("group")]),
        row("groups", 3, READONLY, stream::groups)
            .doc("5.0.0", "Describes the groups of a stream.", "O(1)")
            .history(&[("7.0.0", "Fields `entries-read` and `lag`.")])
            .keys(&[key_at(2, RO | ACCESS)])
            .args(&[key("key", 0)]),
        row("help", 2, LOADING | STALE, stream::xinfo_help).doc("5.0.0", "Lists the subcommands.", "O(1)"),
        row("stream", -3, READONLY, stream::stream)
            .doc("5.0.0", "Describes a stream.", "O(1)")
            .history(&[
                ("6.0.0", "Option `FULL`."),
                (
                    "7.0.0",
                    "Fields `max-deleted-entry-id`, `entries-added`, `recorded-first-entry-id`, `entries-read`, `lag`.",
                ),
                ("7.2.0", "Field `active-time`; `seen-time` counts attempts, too."),
            ])
            .keys(&[key_at(2, RO | ACCESS)])
            .args(&[key("key", 0), block("full-block", &[word("full", "FULL"), COUNT]).optional()]),
    ]),
    row("xlen", 2, READONLY | FAST, stream::xlen)
        .doc("5.0.0", "Counts the entries of a stream.", "O(1)")
        .keys(&[key_at(1, RO)])
        .args(&[key("key", 0)]),
    row("xnack", -7, WRITE | FAST, stream::xnack)
        .doc("8.8.0", "Releases pending entries, so that any consumer can claim them at once.", "O(1) for each id")
        .keys(&[key_at(1, RW | UPDATE)])
        .args(&[
            key("key", 0),
            string("group"),
            one_of("mode", &[word("silent", "SILENT"), word("fail", "FAIL"), word("fatal", "FATAL")]),
            IDS,
            integer("count").token("RETRYCOUNT").optional(),
            word("force", "FORCE").optional(),
        ]),
    row("xpending", -3, READONLY, stream::xpending)
        .doc(
            "5.0.0",
            "Lists the pending entries of a group.",
            "O(N), N: entries returned; O(M) without a range, M: consumers",
        )
        .tips(NONDETERMINISTIC)
        .history(&[("6.2.0", "Option `IDLE`, and intervals without their ends.")])
        .keys(&[key_at(1, RO | ACCESS)])
        .args(&[
            key("key", 0),
            string("group"),
            block(
                "filters",
                &[
                    integer("min-idle-time").token("IDLE").since("6.2.0").optional(),
                    string("start"),
                    string("end"),
                    integer("count"),
                    string("consumer").optional(),
                ],
            )
            .optional(),
        ]),
    row("xrange", -4, READONLY, stream::xrange)
        .doc("5.0.0", "Reads the entries in a range of ids.", "O(N), N: entries returned")
        .history(&[("6.2.0", "Exclusive bounds.")])
        .keys(&[key_at(1, RO | ACCESS)])
        .args(&[key("key", 0), string("start"), string("end"), COUNT]),
    row("xread", -4, READONLY | BLOCKING, stream::xread)
        .across(Across::Streams)
        .doc("5.0.0", "Reads the entries after an ID in each of several streams, or waits for new ones.", "")
        .keys(&[streams_keys(1)])
        .find_keys_with(stream::find_xread_keys)
        .args(&[COUNT, integer("milliseconds").token("BLOCK").optional(), STREAMS]),
    row("xreadgroup", -7, WRITE | BLOCKING, stream::xreadgroup)
        .across(Across::Streams)
        .doc(
            "5.0.0",
            "Reads new or pending entries of streams for a consumer of a group.",
            "O(M) for each stream, M: entries returned",
        )
        .keys(&[streams_keys(4)])
        .find_keys_with(stream::find_xread_keys)
        .args(&[
            block("group-block", &[string("group"), string("consumer")]).token("GROUP"),
            COUNT,
            integer("milliseconds").token("BLOCK").optional(),
            integer("min-idle-time").token("CLAIM").since("8.4.0").optional(),
            word("noack", "NOACK").optional(),
            STREAMS,
        ]),
    row("xrevrange", -4, READONLY, stream::xrevrange)
        .doc("5.0.0", "Reads the entries in a range of ids, in reverse order.", "O(N), N: entries returned")
        .history(&[("6.2.0", "Exclusive bounds.")])
        .keys(&[key_at(1, RO | ACCESS)])
        .args(&[key("key", 0), string("end"), string("start"), COUNT]),
    row("xsetid", -3, WRITE | DENYOOM | FAST, stream::xsetid)
        .doc("5.0.0", "Sets the last ID and the counters of a stream. For internal use.", "O(1)")
        .history(&[("7.0.0", "Options `ENTRIESADDED` and `MAXDELETEDID`.")])
        .keys(&[key_at(1, RW | UPDATE)])
        .args(&[
            key("key", 0),
            string("last-id"),
            integer("entries-added").token("ENTRIESADDED").since("7.0.0").optional(),
            string("max-deleted-id").token("MAXDELETEDID").since("7.0.0").optional(),
        ]),
    row("xtrim", -4, WRITE, stream::xtrim)
        .doc("5.0.0", "Removes the first entries of a stream.", "O(N), N: entries removed")
        .tips(NONDETERMINISTIC)
        .history(&[("6.2.0", "Options `MINID` and `LIMIT`.")])
        .keys(&[key_at(1, RW | DELETE)])
        .args(&[key("key", 0), TRIM, REFERENCES.since("8.2.0")]),
];
