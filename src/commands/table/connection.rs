//! Rows of the commands for connections and clients.

use crate::commands::connection;
use crate::commands::connection::{client, tracking};
use crate::execution::Handler;
use crate::execution::spec::*;
use category::CONNECTION;

const fn row(name: &'static str, arity: i16, flags: Flags, categories: Categories, handler: Handler) -> CommandSpec {
    CommandSpec::new(CommandGroup::Connection, name, arity, flags, categories, handler)
}

const CLIENT_TYPES: &[ArgSpec] = &[
    word("normal", "NORMAL"),
    word("master", "MASTER").since("3.2.0"),
    word("primary", "PRIMARY").since("8.0.0"),
    word("slave", "SLAVE"),
    word("replica", "REPLICA").since("5.0.0"),
    word("pubsub", "PUBSUB"),
];

/// The filters of CLIENT KILL and CLIENT LIST.
const CLIENT_FILTERS: &[ArgSpec] = &[
    integer("client-id").token("ID").since("2.8.12").optional().multiple(),
    one_of("client-type", CLIENT_TYPES).token("TYPE").since("2.8.12").optional(),
    string("username").token("USER").optional(),
    string("addr").token("ADDR").display("ip:port").optional(),
    string("laddr").token("LADDR").display("ip:port").since("6.2.0").optional(),
    one_of("skipme", &[word("yes", "YES"), word("no", "NO")]).token("SKIPME").optional(),
    integer("maxage").token("MAXAGE").since("7.4.0").optional(),
    integer("idle").token("IDLE").since("9.0.0").optional(),
    string("name").token("NAME").since("9.0.0").optional(),
    string("flags").token("FLAGS").since("9.0.0").optional(),
    string("lib-name").token("LIB-NAME").since("9.0.0").optional(),
    string("lib-ver").token("LIB-VER").since("9.0.0").optional(),
    integer("db").token("DB").since("9.0.0").optional(),
    string("capa").token("CAPA").since("9.0.0").optional(),
    string("ip").token("IP").since("9.0.0").optional(),
    string("not-username").token("NOT-USER").since("9.0.0").optional(),
    string("not-addr").token("NOT-ADDR").since("9.0.0").optional(),
    string("not-laddr").token("NOT-LADDR").since("9.0.0").optional(),
    string("not-name").token("NOT-NAME").since("9.0.0").optional(),
    string("not-flags").token("NOT-FLAGS").since("9.0.0").optional(),
    string("not-lib-name").token("NOT-LIB-NAME").since("9.0.0").optional(),
    string("not-lib-ver").token("NOT-LIB-VER").since("9.0.0").optional(),
    integer("not-db").token("NOT-DB").since("9.0.0").optional(),
    string("not-capa").token("NOT-CAPA").since("9.0.0").optional(),
    string("not-ip").token("NOT-IP").since("9.0.0").optional(),
    integer("not-client-id").token("NOT-ID").since("9.0.0").optional().multiple(),
    one_of("not-client-type", CLIENT_TYPES).token("NOT-TYPE").since("9.0.0").optional(),
];

const CLIENT: CommandSpec =
    CommandSpec { flags: KEEPS_CACHING, ..CommandSpec::container(CommandGroup::Connection, "client") };

pub static ROWS: &[CommandSpec] = &[
    row("auth", -2, NOSCRIPT | LOADING | STALE | FAST | NO_AUTH | ALLOW_BUSY, CONNECTION, connection::auth)
        .doc("1.0.0", "Logs the connection in.", "O(N), N: passwords of the user")
        .history(&[("6.0.0", "A username can be given (ACL).")])
        .args(&[string("username").since("6.0.0").optional(), string("password")]),
    CLIENT.doc("2.4.0", "Commands about client connections.", "Depends on the subcommand").subcommands(&[
        row("caching", 3, NOSCRIPT | LOADING | STALE, CONNECTION, tracking::caching)
            .doc("6.0.0", "Sets whether the keys of the next command are tracked.", "O(1)")
            .args(&[one_of("mode", &[word("yes", "YES"), word("no", "NO")])]),
        row("capa", -3, NOSCRIPT | LOADING | STALE | ALLOW_BUSY, CONNECTION, client::capa)
            .doc("8.0.0", "Tells the server what the client can handle.", "O(1)")
            .args(&[string("capability").multiple()]),
        row("getname", 2, NOSCRIPT | LOADING | STALE, CONNECTION, client::getname).spread(Spread::Anywhere).doc(
            "2.6.9",
            "Returns the name of the connection.",
            "O(1)",
        ),
        row("getredir", 2, NOSCRIPT | LOADING | STALE, CONNECTION, tracking::getredir).doc(
            "6.0.0",
            "Returns the client that receives the invalidation messages.",
            "O(1)",
        ),
        row("help", 2, LOADING | STALE, CONNECTION, client::help).doc("5.0.0", "Lists the subcommands.", "O(1)"),
        row("id", 2, NOSCRIPT | LOADING | STALE, CONNECTION, client::id).spread(Spread::Anywhere).doc(
            "5.0.0",
            "Returns the ID of the connection.",
            "O(1)",
        ),
        row("import-source", 3, NOSCRIPT | LOADING | STALE, CONNECTION, client::import_source)
            .doc("8.1.0", "Lets this client use expired keys in import mode.", "O(1)")
            .args(&[one_of("enabled", &[word("on", "ON"), word("off", "OFF")])]),
        row("info", 2, NOSCRIPT | LOADING | STALE, CONNECTION, client::info)
            .spread(Spread::Anywhere)
            .doc("6.2.0", "Describes this connection.", "O(1)")
            .tips(&["nondeterministic_output"]),
        row("kill", -3, ADMIN | NOSCRIPT | LOADING | STALE, CONNECTION, client::kill)
            .spread(Spread::Nodes(Merge::Sum))
            .doc("2.4.0", "Closes the connections that match.", "O(N), N: connections")
            .history(&[
                ("2.8.12", "Filters, in addition to the plain address."),
                ("2.8.12", "Filter by `ID`."),
                ("3.2.0", "`TYPE` knows `master`."),
                ("5.0.0", "`TYPE` knows `replica`, with `slave` as its older name."),
                ("6.2.0", "Filter by `LADDR`."),
            ])
            .args(&[one_of(
                "filter",
                &[
                    string("old-format").display("ip:port").deprecated("2.8.12"),
                    one_of("new-format", CLIENT_FILTERS).multiple(),
                ],
            )]),
        row("list", -2, ADMIN | NOSCRIPT | LOADING | STALE, CONNECTION, client::list)
            .spread(Spread::Nodes(Merge::Lines))
            .doc("2.4.0", "Describes the open connections.", "O(N), N: connections")
            .history(&[
                ("2.8.12", "Field `id`."),
                ("5.0.0", "Filter by `TYPE`."),
                ("6.0.0", "Field `user`."),
                ("6.2.0", "Fields `argv-mem`, `tot-mem`, `laddr`, `redir`; filter by `ID`."),
                ("7.0.0", "Fields `resp`, `multi-mem`, `rbs`, `rbp`."),
                ("7.0.3", "Field `ssub`."),
            ])
            .tips(&["nondeterministic_output"])
            .args(CLIENT_FILTERS),
        row("no-evict", 3, ADMIN | NOSCRIPT | LOADING | STALE, CONNECTION, client::no_evict)
            .doc("7.0.0", "Protects the connection from client eviction, or stops this.", "O(1)")
            .args(&[one_of("enabled", &[word("on", "ON"), word("off", "OFF")])]),
        row("no-touch", 3, NOSCRIPT | LOADING | STALE, CONNECTION, client::no_touch)
            .doc("7.2.0", "Sets whether the connection updates the access times of keys.", "O(1)")
            .args(&[one_of("enabled", &[word("on", "ON"), word("off", "OFF")])]),
        row("pause", -3, ADMIN | NOSCRIPT | LOADING | STALE, CONNECTION, client::pause)
            .spread(Spread::Shards(Merge::First))
            .doc("3.0.0", "Delays the commands of all clients for some time.", "O(1)")
            .history(&[("6.2.0", "A mode can be given: `WRITE` pauses only writes.")])
            .args(&[
                integer("timeout"),
                one_of("mode", &[word("write", "WRITE"), word("all", "ALL")]).since("6.2.0").optional(),
            ]),
        row("reply", 3, NOSCRIPT | LOADING | STALE | CAUSES_OUTPUT, CONNECTION, client::reply)
            .doc("3.2.0", "Turns replies to this connection on, off, or off for one command.", "O(1)")
            .args(&[one_of("action", &[word("on", "ON"), word("off", "OFF"), word("skip", "SKIP")])]),
        row("setinfo", 4, NOSCRIPT | LOADING | STALE, CONNECTION, client::setinfo)
            .doc("7.2.0", "Sets the name or the version of the client library.", "O(1)")
            .tips(&["request_policy:all_nodes", "response_policy:all_succeeded"])
            .args(&[one_of("attr", &[string("libname").token("LIB-NAME"), string("libver").token("LIB-VER")])]),
        row("setname", 3, NOSCRIPT | LOADING | STALE, CONNECTION, client::setname)
            .doc("2.6.9", "Sets the name of the connection.", "O(1)")
            .tips(&["request_policy:all_nodes", "response_policy:all_succeeded"])
            .args(&[string("connection-name")]),
        row("tracking", -3, NOSCRIPT | LOADING | STALE | CAUSES_OUTPUT, CONNECTION, tracking::tracking)
            .spread(Spread::Listens)
            .doc("6.0.0", "Turns invalidation messages for keys on or off.", "O(1), some options cost more")
            .args(&[
                one_of("status", &[word("on", "ON"), word("off", "OFF")]),
                integer("client-id").token("REDIRECT").optional(),
                string("prefix").token("PREFIX").optional().multiple_token(),
                word("bcast", "BCAST").optional(),
                word("optin", "OPTIN").optional(),
                word("optout", "OPTOUT").optional(),
                word("noloop", "NOLOOP").optional(),
            ]),
        row("trackinginfo", 2, NOSCRIPT | LOADING | STALE, CONNECTION, tracking::trackinginfo).doc(
            "6.2.0",
            "Returns how this connection tracks keys.",
            "O(1)",
        ),
        row("unblock", -3, ADMIN | NOSCRIPT | LOADING | STALE, CONNECTION, client::unblock)
            .spread(Spread::Nodes(Merge::Sum))
            .doc("5.0.0", "Unblocks a client that waits in a blocking command.", "O(log N), N: connections")
            .args(&[
                integer("client-id"),
                one_of("unblock-type", &[word("timeout", "TIMEOUT"), word("error", "ERROR")]).optional(),
            ]),
        row("unpause", 2, ADMIN | NOSCRIPT | LOADING | STALE, CONNECTION, client::unpause)
            .spread(Spread::Shards(Merge::First))
            .doc("6.2.0", "Ends the pause of clients.", "O(N), N: paused clients"),
    ]),
    row("echo", 2, LOADING | STALE | FAST, CONNECTION, connection::echo)
        .spread(Spread::Anywhere)
        .doc("1.0.0", "Returns the argument.", "O(1)")
        .args(&[string("message")]),
    row("hello", -1, NOSCRIPT | LOADING | STALE | FAST | NO_AUTH | ALLOW_BUSY, CONNECTION, connection::hello)
        .doc("6.0.0", "Sets the protocol version. Can also log in and set the name.", "O(1)")
        .history(&[("6.2.0", "Without a version it only describes the connection.")])
        .args(&[block(
            "arguments",
            &[
                integer("protover"),
                block("auth", &[string("username"), string("password")]).token("AUTH").optional(),
                string("clientname").token("SETNAME").optional(),
            ],
        )
        .optional()]),
    row("ping", -1, FAST | ALLOWED_IN_PUBSUB | ALLOWED_IN_MOVE | CHECKS_LINK, CONNECTION, connection::ping)
        .spread(Spread::Anywhere)
        .doc("1.0.0", "Replies, so that a client can test the connection.", "O(1)")
        .tips(&["request_policy:all_shards", "response_policy:all_succeeded"])
        .args(&[string("message").optional()]),
    row(
        "quit",
        -1,
        ALLOW_BUSY | NOSCRIPT | LOADING | STALE | FAST | NO_AUTH | NEVER_QUEUED | ALLOWED_IN_PUBSUB,
        CONNECTION,
        connection::quit,
    )
    .doc("1.0.0", "Closes the connection.", "O(1)")
    .deprecated("7.2.0", "just closing the connection"),
    row(
        "reset",
        1,
        NOSCRIPT | LOADING | STALE | FAST | NO_AUTH | ALLOW_BUSY | NEVER_QUEUED | ALLOWED_IN_PUBSUB | CAUSES_OUTPUT,
        CONNECTION,
        connection::reset,
    )
    .doc("6.2.0", "Restores the initial state of the connection.", "O(1)"),
    row("select", 2, LOADING | STALE | FAST | ALLOWED_IN_MOVE, CONNECTION, connection::select)
        .databases(Databases::Selects)
        .doc("1.0.0", "Changes the connection's database.", "O(1)")
        .args(&[integer("index")]),
];
