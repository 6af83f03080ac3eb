//! Rows of the cluster commands.

use crate::commands::cluster;
use crate::commands::replication::valkey_stream;
use crate::execution::Handler;
use crate::execution::across::{participant, records, signal};
use crate::execution::keys::{NOT_KEY, RO, key_at, keys_from};
use crate::execution::spec::*;
use category::{CONNECTION, DANGEROUS, KEYSPACE};

/// The flags of a subcommand that only other nodes send.
const LINK: Flags = ADMIN | NOSCRIPT | NO_MULTI | LOADING | SKIP_SLOWLOG;
/// CLUSTER PART comes between the requests of a client. It needs none of its rights, and changes nothing for the next one.
const PART: Flags = LINK | NO_AUTH | SKIP_MONITOR | ALLOW_BUSY | ASKS | KEEPS_CACHING;

/// The messages of a transaction across shards use keys, so they need a node that has loaded them and is not busy.
const MESSAGE: Flags = PART & !(LOADING | ALLOW_BUSY);

const fn message_row(name: &'static str, flags: Flags) -> CommandSpec {
    row(name, -4, MESSAGE | USES_HOLD | flags, participant::answer).doc(
        "8.8.0",
        ACROSS_SHARDS,
        "Depends on the transaction",
    )
}

const ACROSS_SHARDS: &str = "Used between nodes, for a transaction across shards.";

const fn connection_row(name: &'static str, flags: Flags, handler: Handler) -> CommandSpec {
    CommandSpec::new(CommandGroup::Cluster, name, 1, flags, CONNECTION, handler)
}

const fn row(name: &'static str, arity: i16, flags: Flags, handler: Handler) -> CommandSpec {
    CommandSpec::new(CommandGroup::Cluster, name, arity, flags | STALE, 0, handler)
}

/// Row of a subcommand that changes the node or its view of the cluster.
const fn admin_row(name: &'static str, arity: i16, handler: Handler) -> CommandSpec {
    row(name, arity, ADMIN | NO_ASYNC_LOADING, handler)
}

/// Row of a subcommand that changes the rules, and moves their keys.
const fn rule_row(name: &'static str, arity: i16, flags: Flags, handler: Handler) -> CommandSpec {
    let flags = flags | WRITE | ADMIN | NOSCRIPT | NO_ASYNC_LOADING | ALL_SLOTS;
    CommandSpec::new(CommandGroup::Cluster, name, arity, flags, KEYSPACE, handler).databases(Databases::All)
}

const NONDETERMINISTIC: &[&str] = &["nondeterministic_output"];
const NODE_ID: &[ArgSpec] = &[string("node-id")];
const SLOTS: &[ArgSpec] = &[integer("slot").multiple()];
const SLOT_RANGES: &[ArgSpec] = &[block("range", SLOT_RANGE).multiple()];
const SLOT_RANGE: &[ArgSpec] = &[integer("start-slot"), integer("end-slot")];
const TRIMMED_RANGES: &[ArgSpec] = &[integer("numranges").token("RANGES"), block("range", SLOT_RANGE).multiple()];
const MOVE: &[ArgSpec] = &[block("range", SLOT_RANGE).token("SLOTSRANGE").multiple(), string("node-id").token("NODE")];
const MOVES: &[ArgSpec] = &[block("move", MOVE).multiple()];
const MOVE_CHOICE: &[ArgSpec] = &[string("id").token("ID"), word("all", "ALL")];
const MIGRATION: &[ArgSpec] = &[one_of(
    "subcommand",
    &[
        block("import", SLOT_RANGE).token("IMPORT").multiple(),
        one_of("cancel", MOVE_CHOICE).token("CANCEL"),
        one_of("status", MOVE_CHOICE).token("STATUS"),
    ],
)];

pub static ROWS: &[CommandSpec] = &[
    connection_row("asking", FAST | ASKS, cluster::asking).doc(
        "3.0.0",
        "Allows the next command to use a slot that is being imported.",
        "O(1)",
    ),
    CommandSpec::container(CommandGroup::Cluster, "cluster")
        .doc("3.0.0", "Commands about a cluster and its nodes.", "Depends on the subcommand")
        .subcommands(&[
            rule_row("addrule", 5, ALLOWED_IN_MOVE, cluster::addrule)
                .spread(Spread::Shards(Merge::First))
                .across(Across::Rule)
                .doc("8.8.0", "Keeps the keys with a prefix in one slot.", "O(N), N: keys in the database")
                .args(&[integer("db"), string("prefix"), integer("slot")]),
            admin_row("addslots", -3, cluster::addslots)
                .doc("3.0.0", "Gives slots to this node.", "O(N), N: slots")
                .args(SLOTS),
            admin_row("addslotsrange", -4, cluster::addslotsrange)
                .doc("7.0.0", "Gives ranges of slots to this node.", "O(N), N: slots in the ranges")
                .args(SLOT_RANGES),
            admin_row("bumpepoch", 2, cluster::bumpepoch)
                .doc("3.0.0", "Raises the configuration epoch.", "O(1)")
                .tips(NONDETERMINISTIC),
            admin_row("cancelslotmigrations", 2, cluster::cancelslotmigrations).databases(Databases::All).doc(
                "9.0.0",
                "Cancels the moves of slots from this node.",
                "O(N), N: moves",
            ),
            row("count-failure-reports", 3, ADMIN | LOADING, cluster::count_failure_reports)
                .doc("3.0.0", "Counts the failure reports for a node.", "O(N), N: reports")
                .tips(NONDETERMINISTIC)
                .args(NODE_ID),
            row("countkeysinslot", 3, SCANS_SLOTS, cluster::countkeysinslot)
                .databases(Databases::Selected)
                .doc("3.0.0", "Counts the keys in a slot.", "O(1)")
                .args(&[integer("slot")]),
            rule_row("delrule", 4, 0, cluster::delrule)
                .doc("8.8.0", "Removes a rule that keeps keys in one slot.", "O(N), N: keys in the database")
                .args(&[integer("db"), string("prefix")]),
            admin_row("delslots", -3, cluster::delslots)
                .doc("3.0.0", "Removes slots from their owners.", "O(N), N: slots")
                .args(SLOTS),
            admin_row("delslotsrange", -4, cluster::delslotsrange)
                .doc("7.0.0", "Removes ranges of slots from their owners.", "O(N), N: slots in the ranges")
                .args(SLOT_RANGES),
            admin_row("failover", -2, valkey_stream::failover)
                .doc("3.0.0", "Makes a replica the primary.", "O(1)")
                .args(&[one_of("options", &[word("force", "FORCE"), word("takeover", "TAKEOVER")]).optional()]),
            CommandSpec::new(
                CommandGroup::Cluster,
                "flushslot",
                -3,
                WRITE | ADMIN | NO_ASYNC_LOADING | ALL_SLOTS | NAMES_SLOT,
                KEYSPACE,
                cluster::flushslot,
            )
            .databases(Databases::All)
            .doc("9.1.0", "Deletes every key in a slot.", "O(N), N: keys in the slot")
            .args(&[integer("slot"), one_of("flush-type", &[word("async", "ASYNC"), word("sync", "SYNC")]).optional()]),
            row("flushslots", 2, ADMIN | NO_ASYNC_LOADING | ALL_SLOTS, cluster::flushslots).doc(
                "3.0.0",
                "Removes all slots of this node.",
                "O(1)",
            ),
            row(
                "follow",
                -4,
                ADMIN | NOSCRIPT | NO_MULTI | NO_ASYNC_LOADING | ALL_SLOTS | SKIP_SLOWLOG,
                cluster::follow,
            )
            .doc("8.8.0", "Lets the primary of a group take the data of another server.", "O(1)")
            .args(&[
                string("host"),
                string("port"),
                string("username").optional(),
                string("password").optional(),
            ]),
            admin_row("forget", 3, cluster::forget)
                .doc("3.0.0", "Removes a node from the list of known nodes.", "O(1)")
                .args(NODE_ID),
            row("forward", 3, LINK | ALLOW_BUSY, cluster::forward).doc(
                "8.8.0",
                "Used between nodes that forward requests.",
                "O(1)",
            ),
            row("getkeysinslot", 4, SCANS_SLOTS, cluster::getkeysinslot)
                .databases(Databases::Selected)
                .doc("3.0.0", "Lists keys in a slot.", "O(N), N: keys asked for")
                .tips(NONDETERMINISTIC)
                .args(&[integer("slot"), integer("count")]),
            admin_row("getslotmigrations", 2, cluster::getslotmigrations)
                .doc("9.0.0", "Lists the running and the recent moves of slots.", "O(N), N: moves")
                .tips(NONDETERMINISTIC),
            row("help", 2, LOADING, cluster::help).doc("5.0.0", "Lists the subcommands.", "O(1)"),
            row("info", 2, LOADING | SHOWS_OWNERS, cluster::info)
                .doc("3.0.0", "Returns the state of the cluster.", "O(1)")
                .tips(NONDETERMINISTIC),
            row("keyslot", 3, LOADING, cluster::keyslot)
                .doc("3.0.0", "Returns the slot of a key.", "O(N), N: bytes of the key")
                .args(&[string("key")]),
            row("links", 2, LOADING, cluster::links)
                .doc("7.0.0", "Lists the connections to other nodes.", "O(N), N: nodes")
                .tips(NONDETERMINISTIC),
            admin_row("meet", -4, cluster::meet).doc("3.0.0", "Introduces a node to this one.", "O(1)").args(&[
                string("ip"),
                integer("port"),
                integer("cluster-bus-port").since("4.0.0").optional(),
            ]),
            admin_row("migrateslots", -4, cluster::migrateslots)
                .databases(Databases::All)
                .doc("9.0.0", "Moves slots of this node to other nodes.", "O(N), N: slots")
                .args(MOVES),
            admin_row("migration", -4, cluster::migration)
                .databases(Databases::All)
                .doc("8.4.0", "Moves slots to this node, or shows or cancels moves.", "O(N), N: slots or moves")
                .args(MIGRATION),
            row("myid", 2, LOADING, cluster::myid).doc("3.0.0", "Returns the ID of this node.", "O(1)"),
            row("myshardid", 2, LOADING, cluster::myshardid)
                .doc("7.2.0", "Returns the ID of this node's shard.", "O(1)")
                .tips(NONDETERMINISTIC),
            row("nodes", 2, LOADING | SHOWS_OWNERS, cluster::nodes)
                .doc("3.0.0", "Lists the nodes as this one sees them.", "O(N), N: nodes")
                .tips(NONDETERMINISTIC),
            row("part", -3, PART, cluster::part).doc("8.8.0", "Used between a router and a shard.", "O(1)"),
            row("replicas", 3, ADMIN | LOADING | SHOWS_OWNERS, cluster::replicas)
                .doc("5.0.0", "Lists the replicas of a node.", "O(N), N: replicas")
                .tips(NONDETERMINISTIC)
                .args(NODE_ID),
            row("replicate", -3, ADMIN | NO_ASYNC_LOADING | ALL_SLOTS, cluster::replicate)
                .doc("3.0.0", "Makes this node a replica of another, or an empty primary.", "O(1)")
                .history(&[("9.0.0", "Option `NO ONE`.")])
                .args(&[one_of(
                    "args",
                    &[string("node-id"), block("no-one", &[word("no", "NO"), word("one", "ONE")])],
                )]),
            row("reset", -2, ADMIN | NOSCRIPT | ALL_SLOTS, cluster::reset)
                .doc("3.0.0", "Removes this node from the cluster. A replica also deletes its keys.", "O(N), N: nodes")
                .args(&[one_of("reset-type", &[word("hard", "HARD"), word("soft", "SOFT")]).optional()]),
            row("rules", 2, 0, cluster::rules).doc(
                "8.8.0",
                "Lists the rules that keep keys in one slot.",
                "O(N), N: rules",
            ),
            admin_row("saveconfig", 2, cluster::saveconfig).doc(
                "3.0.0",
                "Writes the state of the cluster to the disk.",
                "O(1)",
            ),
            admin_row("set-config-epoch", 3, cluster::set_config_epoch)
                .doc("3.0.0", "Sets the configuration epoch of a new node.", "O(1)")
                .args(&[integer("config-epoch")]),
            row("setslot", -4, ADMIN | NO_ASYNC_LOADING | MAY_REPLICATE | SCANS_SLOTS, valkey_stream::setslot)
                .doc("3.0.0", "Sets the owner or the migration of a slot.", "O(1)")
                .args(&[
                    integer("slot"),
                    one_of(
                        "subcommand",
                        &[
                            string("importing").token("IMPORTING").display("node-id"),
                            string("migrating").token("MIGRATING").display("node-id"),
                            string("node").token("NODE").display("node-id"),
                            word("stable", "STABLE"),
                        ],
                    ),
                    integer("timeout").token("TIMEOUT").since("8.0.0").optional(),
                ]),
            row("shards", 2, LOADING | SHOWS_OWNERS, cluster::shards)
                .doc("7.0.0", "Lists the shards with their slots and nodes.", "O(N), N: nodes")
                .tips(NONDETERMINISTIC),
            row("share", -5, LINK, cluster::share).doc(
                "8.8.0",
                "Used between nodes that share settings, users and scripts.",
                "O(N) for N shared values",
            ),
            row("slaves", 3, ADMIN | LOADING | SHOWS_OWNERS, cluster::replicas)
                .doc("3.0.0", "Lists the replicas of a node.", "O(N), N: replicas")
                .deprecated("5.0.0", "`CLUSTER REPLICAS`")
                .tips(NONDETERMINISTIC)
                .args(NODE_ID),
            row("slot-stats", -4, LOADING | SCANS_SLOTS, cluster::slot_stats)
                .doc("8.0.0", "Reports the use of the slots of this shard.", "O(N), N: slots. O(N*log(N)) with ORDERBY")
                .tips(&["nondeterministic_output", "request_policy:all_shards"])
                .args(&[one_of(
                    "filter",
                    &[
                        block("slotsrange", &[integer("start-slot"), integer("end-slot")]).token("SLOTSRANGE"),
                        block(
                            "orderby",
                            &[
                                string("metric"),
                                integer("limit").token("LIMIT").optional(),
                                one_of("order", &[word("asc", "ASC"), word("desc", "DESC")]).optional(),
                                block("range", &[integer("start-slot"), integer("end-slot")])
                                    .token("SLOTSRANGE")
                                    .optional(),
                                integer("count").token("SAMPLES").optional(),
                            ],
                        )
                        .token("ORDERBY"),
                    ],
                )]),
            row("slots", 2, LOADING | SHOWS_OWNERS, cluster::slots)
                .doc("3.0.0", "Lists ranges of slots with their nodes.", "O(N), N: nodes")
                .deprecated("7.0.0", "`CLUSTER SHARDS`")
                .tips(NONDETERMINISTIC),
            row("syncslots", -3, ADMIN | NO_ASYNC_LOADING | ALLOWED_IN_MOVE, valkey_stream::syncslots)
                .databases(Databases::All)
                .doc("9.0.0", "Used between nodes that move slots.", "O(1)"),
            message_row("txend", MAY_REPLICATE),
            row("txhold", 6, MESSAGE | MAY_REPLICATE, participant::hold).doc("8.8.0", ACROSS_SHARDS, "O(N), N: slots"),
            message_row("txread", 0),
            row("txrecord", -4, ADMIN | NOSCRIPT | LOADING | MAY_REPLICATE | STORES_RECORDS, records::follow_primary)
                .doc("8.8.0", ACROSS_SHARDS, "O(N), N: bytes of the records"),
            message_row("txremove", WRITE | REMOVES),
            row("txsignal", -5, MESSAGE | READONLY | BLOCKING, signal::wait)
                .doc("8.8.0", ACROSS_SHARDS, "O(N), N: keys")
                .keys(&[keys_from(3, 2, RO)]),
            message_row("txwrite", WRITE),
        ]),
    CommandSpec::new(
        CommandGroup::Cluster,
        "clusterscan",
        -2,
        READONLY | SCANS_SLOTS,
        category::KEYSPACE,
        cluster::clusterscan,
    )
    .doc("9.1.0", "Iterates over the keys of all nodes.", "O(N), N: keys visited")
    .tips(&["nondeterministic_output", "request_policy:special", "response_policy:special"])
    .keys(&[key_at(1, NOT_KEY)])
    .args(&[
        string("cursor"),
        pattern("match-pattern").token("MATCH").optional(),
        integer("count").token("COUNT").optional(),
        string("type").token("TYPE").optional(),
        integer("slot").token("SLOT").optional(),
    ]),
    connection_row("readonly", LOADING | STALE | FAST, cluster::readonly).doc(
        "3.0.0",
        "Allows reads from a replica, which can be outdated.",
        "O(1)",
    ),
    connection_row("readwrite", LOADING | STALE | FAST, cluster::readwrite).doc("3.0.0", "Reverts READONLY.", "O(1)"),
    CommandSpec::new(
        CommandGroup::Cluster,
        "trimslots",
        -5,
        WRITE | REMOVES | ALL_SLOTS,
        KEYSPACE | DANGEROUS,
        cluster::trimslots,
    )
    .databases(Databases::All)
    .doc("8.4.0", "Deletes the keys in slots of other shards.", "O(N), N: keys in the slots")
    .args(TRIMMED_RANGES),
];
