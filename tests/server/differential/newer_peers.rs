//! Compares the commands and options that Redis 7 lacks, with Redis 8.8 and Valkey 9.1.

use super::commands::{expand, fill_template};
use super::{CONNECTIONS, SEQUENCE, Step, compare_sequences, seconds};
use crate::support::{Program, Random};

/// Commands that create the data for the others.
const DATA: &[&str] = &[
    "SET <key> <value>",
    "SET <key> <integer>",
    "DEL <key> <hash> <stream>",
    "HSET <hash> a|b|c <member>",
    "ZADD <zset> 1|2|3 a|b|c|d",
    "SADD <set> a|b|c|d",
];

const REDIS: &[&str] = &[
    "INCREX <key> [BYINT <integer>] [LBOUND <integer>] [UBOUND <integer>] [SATURATE] [PXAT <time>] [ENX]",
    "INCREX <key> BYFLOAT <float> [LBOUND <float>] [UBOUND <float>] [SATURATE] [PERSIST]",
    "INCREX <key> {SATURATE|PERSIST|ENX} {BYINT|BYFLOAT|LBOUND|UBOUND <integer>} {EXAT|PXAT <time>}",
    "BITOP DIFF|DIFF1|ANDOR|ONE <key> <key> {<key>}",
    "ZUNION|ZINTER 2 <zset> <zset>|<set> [WEIGHTS 2 3] AGGREGATE COUNT WITHSCORES",
    "ZUNIONSTORE|ZINTERSTORE <zset> 2 <zset> <set> AGGREGATE COUNT",
    "HPEXPIREAT <hash> 4000000000000|4000000000001|1 [NX|GT] FIELDS 1|2 a|b [c] [XX|LT]",
    "HGETEX <hash> [PERSIST] FIELDS 1|2 a|b [c] [PXAT 4000000000000|1]",
    "HSETEX <hash> [FNX|KEEPTTL] FIELDS 1|2 a|b x [c y] [FXX] [PXAT 4000000000000|1]",
    "HPEXPIRETIME <hash> FIELDS 3 a b c",
    "XADD <stream> 1-* a b",
    "XADD <stream> 1-* a b",
    "XADD <stream> 1-* a b",
    "XADD <stream> KEEPREF|DELREF|ACKED [MAXLEN 2|5] 1-* a b",
    "XTRIM <stream> MAXLEN 0|2|5 {KEEPREF|DELREF|ACKED}",
    "XTRIM <stream> KEEPREF|DELREF|ACKED MINID 1-2|1-5",
    "XGROUP CREATE <stream> g1|g2 0|$ MKSTREAM",
    "XREADGROUP GROUP g1|g2 alice COUNT 1|3 STREAMS <stream> >",
    "XACK <stream> g1|g2 1-0|1-1|1-2|1-3",
    "XPENDING <stream> g1|g2",
    "XDELEX <stream> {KEEPREF|DELREF|ACKED} IDS 1|2 1-0|1-1|1-2 [1-3|1-4|x]",
    "XACKDEL <stream> g1|g2 [KEEPREF|DELREF|ACKED] IDS 1|2 1-0|1-1|1-2 [1-3|1-4|x]",
];

const VALKEY: &[&str] = &[
    "DELIFEQ <key> <integer>",
    "BITCOUNT <key> <index>",
    "ZSCAN <zset> 0 [MATCH a|b] NOSCORES",
    "HSETEX <hash> NX|XX [FNX|FXX] [PXAT 4000000000000] FIELDS 1 a|b x",
    "GEOADD geo 0.5|2.5|4.5|9.5 0.25|3.25|7.25 a|b|c|d",
    "GEOSEARCH geo BYPOLYGON 3 0|1 0|1 5|10 0|2 3|8 6|10 ASC|DESC [WITHHASH]",
    "GEOSEARCH geo BYPOLYGON 4 0 0 5|10 0 3|10 5|10 0 4|10 ASC [WITHDIST]",
    "GEOSEARCHSTORE found geo BYPOLYGON 4 0 0 5|10 0 3|10 5|10 0 4|10",
];

/// Returns a command of Redis 8. Some have a wrong argument.
fn redis_command(random: &mut Random) -> Vec<Vec<u8>> {
    fill_template(random.pick(&[DATA, REDIS].concat()), random, false)
}

/// Returns a command of Valkey with the right syntax. For wrong syntax, Cairn has the errors of Redis.
fn valkey_command(random: &mut Random) -> Vec<Vec<u8>> {
    let mut command = Vec::new();
    expand(random.pick(&[DATA, VALKEY].concat()), random, &mut command);
    command
}

/// Returns a random command of either peer.
pub fn newer_command(random: &mut Random) -> Vec<Vec<u8>> {
    if random.chance(75) { redis_command(random) } else { valkey_command(random) }
}

fn compare(oracle: Program, command: fn(&mut Random) -> Vec<Vec<u8>>) {
    compare_sequences(oracle, seconds(60) / 20, |random| {
        let step = |_| Step { connection: random.below(CONNECTIONS), command: command(random) };
        ((0..SEQUENCE).map(step).collect(), false)
    });
}

#[test]
fn the_commands_of_redis_8_and_valkey_have_the_same_replies() {
    compare(Program::Redis8, redis_command);
    compare(Program::Valkey, valkey_command);
}
