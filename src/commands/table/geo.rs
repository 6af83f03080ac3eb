//! Rows of the geo commands.

use crate::commands::zset::geo;
use crate::execution::Handler;
use crate::execution::keys::*;
use crate::execution::spec::*;
use category::GEO;

const PER_SEARCH: &str = "O(N+log(M)), N: members in the cells that cover the area, M: members of the set";

const fn row(name: &'static str, arity: i16, flags: Flags, handler: Handler) -> CommandSpec {
    CommandSpec::new(CommandGroup::Geo, name, arity, flags, GEO, handler)
}

/// Key position of a destination that follows `word`.
const fn destination_after(word: &'static str, start_from: i16) -> KeySpec {
    KeySpec { begin: BeginSearch::Keyword { word, start_from }, ..key_at(0, OW | UPDATE) }
}

const UNITS: &[ArgSpec] = &[word("m", "m"), word("km", "km"), word("ft", "ft"), word("mi", "mi")];
const UNIT: ArgSpec = one_of("unit", UNITS);
const WITH_COORDINATES: ArgSpec = word("withcoord", "WITHCOORD").optional();
const WITH_DISTANCE: ArgSpec = word("withdist", "WITHDIST").optional();
const WITH_SCORE: ArgSpec = word("withhash", "WITHHASH").optional();
const ORDER: ArgSpec = one_of("order", &[word("asc", "ASC"), word("desc", "DESC")]).optional();
const COUNT: ArgSpec =
    block("count-block", &[integer("count").token("COUNT"), word("any", "ANY").optional()]).optional();
const COUNT_OF_RADIUS: ArgSpec =
    block("count-block", &[integer("count").token("COUNT"), word("any", "ANY").since("6.2.0").optional()]).optional();
const STORE: ArgSpec = one_of(
    "store",
    &[key("storekey", 1).display("key").token("STORE"), key("storedistkey", 2).display("key").token("STOREDIST")],
)
.optional();
const FROM: ArgSpec = one_of(
    "from",
    &[
        string("member").token("FROMMEMBER"),
        block("fromlonlat", &[double("longitude"), double("latitude")]).token("FROMLONLAT"),
    ],
)
.optional();
const BY: ArgSpec = one_of(
    "by",
    &[
        block("circle", &[double("radius").token("BYRADIUS"), UNIT]),
        block("box", &[double("width").token("BYBOX"), double("height"), UNIT]),
        block(
            "polygon",
            &[
                integer("num-vertices").token("BYPOLYGON"),
                block("vertices", &[double("longitude"), double("latitude")]).multiple(),
            ],
        )
        .since("9.0.0"),
    ],
);

const RADIUS_HISTORY: &[(&str, &str)] =
    &[("6.2.0", "Accepts `ANY` with `COUNT`."), ("7.0.0", "Accepts unit names in upper case.")];
const SEARCH_HISTORY: &[(&str, &str)] = &[("7.0.0", "Accepts unit names in upper case.")];

const GEORADIUS_ARGS: &[ArgSpec] = &[
    key("key", 0),
    double("longitude"),
    double("latitude"),
    double("radius"),
    UNIT,
    WITH_COORDINATES,
    WITH_DISTANCE,
    WITH_SCORE,
    COUNT_OF_RADIUS,
    ORDER,
    STORE,
];
const GEORADIUSBYMEMBER_ARGS: &[ArgSpec] = &[
    key("key", 0),
    string("member"),
    double("radius"),
    UNIT,
    WITH_COORDINATES,
    WITH_DISTANCE,
    WITH_SCORE,
    COUNT_OF_RADIUS,
    ORDER,
    STORE,
];

/// Returns the arguments without the last one, which is STORE.
const fn without_store(args: &'static [ArgSpec]) -> &'static [ArgSpec] {
    args.split_at(args.len() - 1).0
}

pub static ROWS: &[CommandSpec] = &[
    row("geoadd", -5, WRITE | DENYOOM, geo::geoadd)
        .doc("3.2.0", "Adds members with their coordinates.", "O(log(N)) for each member, N: members of the set")
        .keys(&[key_at(1, RW | UPDATE)])
        .history(&[("6.2.0", "Accepts the `CH`, `NX` and `XX` options.")])
        .args(&[
            key("key", 0),
            one_of("condition", &[word("nx", "NX"), word("xx", "XX")]).since("6.2.0").optional(),
            word("change", "CH").since("6.2.0").optional(),
            block("data", &[double("longitude"), double("latitude"), string("member")]).multiple(),
        ]),
    row("geodist", -4, READONLY, geo::geodist)
        .doc("3.2.0", "Returns the distance between two members.", "O(1)")
        .keys(&[key_at(1, RO | ACCESS)])
        .args(&[key("key", 0), string("member1"), string("member2"), UNIT.optional()]),
    row("geohash", -2, READONLY, geo::geohash)
        .doc("3.2.0", "Returns the geohashes of members.", "O(1) for each member")
        .keys(&[key_at(1, RO | ACCESS)])
        .args(&[key("key", 0), string("member").optional().multiple()]),
    row("geopos", -2, READONLY, geo::geopos)
        .doc("3.2.0", "Returns the longitudes and latitudes of members.", "O(1) for each member")
        .keys(&[key_at(1, RO | ACCESS)])
        .args(&[key("key", 0), string("member").optional().multiple()]),
    row("georadius", -6, WRITE | DENYOOM, geo::georadius)
        .doc("3.2.0", "Finds the members around a position, and can store them.", PER_SEARCH)
        .deprecated("6.2.0", "`GEOSEARCH` and `GEOSEARCHSTORE` with the `BYRADIUS` argument")
        .keys(&[key_at(1, RO | ACCESS), destination_after("STORE", 6), destination_after("STOREDIST", 6)])
        .find_keys_with(geo::find_georadius_keys)
        .history(RADIUS_HISTORY)
        .args(GEORADIUS_ARGS),
    row("georadius_ro", -6, READONLY, geo::georadius_ro)
        .doc("3.2.10", "Finds the members around a position.", PER_SEARCH)
        .deprecated("6.2.0", "`GEOSEARCH` with the `BYRADIUS` argument")
        .keys(&[key_at(1, RO | ACCESS)])
        .history(RADIUS_HISTORY)
        .args(without_store(GEORADIUS_ARGS)),
    row("georadiusbymember", -5, WRITE | DENYOOM, geo::georadiusbymember)
        .doc("3.2.0", "Finds the members around a member, and can store them.", PER_SEARCH)
        .deprecated("6.2.0", "`GEOSEARCH` and `GEOSEARCHSTORE` with the `BYRADIUS` and `FROMMEMBER` arguments")
        .keys(&[key_at(1, RO | ACCESS), destination_after("STORE", 5), destination_after("STOREDIST", 5)])
        .find_keys_with(geo::find_georadiusbymember_keys)
        .history(RADIUS_HISTORY)
        .args(GEORADIUSBYMEMBER_ARGS),
    row("georadiusbymember_ro", -5, READONLY, geo::georadiusbymember_ro)
        .doc("3.2.10", "Finds the members around a member.", PER_SEARCH)
        .deprecated("6.2.0", "`GEOSEARCH` with the `BYRADIUS` and `FROMMEMBER` arguments")
        .keys(&[key_at(1, RO | ACCESS)])
        .history(RADIUS_HISTORY)
        .args(without_store(GEORADIUSBYMEMBER_ARGS)),
    row("geosearch", -7, READONLY, geo::geosearch)
        .doc("6.2.0", "Finds the members inside a circle or a box.", PER_SEARCH)
        .keys(&[key_at(1, RO | ACCESS)])
        .history(SEARCH_HISTORY)
        .args(&[key("key", 0), FROM, BY, ORDER, COUNT, WITH_COORDINATES, WITH_DISTANCE, WITH_SCORE]),
    row("geosearchstore", -8, WRITE | DENYOOM, geo::geosearchstore)
        .doc("6.2.0", "Finds the members inside a circle or a box and stores them.", PER_SEARCH)
        .keys(&[key_at(1, OW | UPDATE), key_at(2, RO | ACCESS)])
        .history(SEARCH_HISTORY)
        .args(&[
            key("destination", 0),
            key("source", 1),
            FROM,
            BY,
            ORDER,
            COUNT,
            word("storedist", "STOREDIST").optional(),
        ]),
];
