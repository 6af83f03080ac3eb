//! Compares with Redis 8.8 which keys each command uses, for LRU, LFU and LRM.

use std::collections::BTreeMap;

use crate::support::{Client, DataDirectory, Program, Reply, Server, encode_command};

/// Creates the keys that [`CALLS`] use. The key `new` does not exist.
const DATA: &str = "
    SET s 10; SET t 20; SET u 30; PFADD p a b; PFADD q c; HSET h a 1 b 2; RPUSH l 1 2 3; RPUSH m 1 2 3; SADD e 1 2 3;
    SADD f 2 4; ZADD z 1 a 2 b 3 c; ZADD y 1 a 2 d; GEOADD g 1 1 a 2 2 b; ARSET r 0 1 2 3; XADD x 1-1 k v;
    XADD x 1-2 k v; XGROUP CREATE x group 0; XREADGROUP GROUP group amy COUNT 1 STREAMS x >";
const KEYS: [&str; 16] = ["s", "t", "u", "p", "q", "h", "l", "m", "e", "f", "z", "y", "g", "r", "x", "new"];
const EXPIRING_KEY: &str = "t";

/// Each command with keys must be here or in [`NOT_COMPARED`]. Each call also runs with a first key of another type.
const CALLS: &str = r#"
    APPEND s v; APPEND new v; DECR s; DECRBY s 2; INCR s; INCRBY s 2; INCRBYFLOAT s 1.5; INCREX s;
    INCREX s BYINT 5 UBOUND 11; DELEX s; DELEX s IFEQ no; DELEX s IFEQ 10; DIGEST s; GET s; GETDEL s; GETEX s;
    GETEX s EX 500; GETEX t PERSIST; GETEX s PERSIST; GETRANGE s 0 1; SUBSTR s 0 1; GETSET s 1; LCS s t;
    MGET s t new; MSET s 1 t 2 new 3; MSETNX new 1 s 2; MSETNX new 1; MSETEX 2 s 1 t 2 EX 500; MSETEX 2 s 1 t 2 XX;
    MSETEX 2 s 1 t 2 NX; PSETEX s 500000 1; SETEX s 500 1; SETNX s 1; SET s 1; SET new 1; SET s 1 NX; SET s 1 XX;
    SET s 1 GET; SET s 1 NX GET; SET t 1 KEEPTTL; SET s 1 IFEQ 10; SET s 1 IFEQ no; SETRANGE s 1 v; SETRANGE s 1 "";
    STRLEN s; BITCOUNT s; BITPOS s 1; GETBIT s 1; SETBIT s 1 1; SETBIT s 0 0; BITOP AND s t u; BITOP NOT new s;
    BITFIELD_RO s GET u8 0; BITFIELD s GET u8 0; BITFIELD s INCRBY u8 0 1; BITFIELD s INCRBY u8 0 0; PFADD p v;
    PFADD p a; PFCOUNT p; PFCOUNT p q; PFMERGE p q; PFMERGE new p q; PFDEBUG ENCODING p; PFDEBUG TODENSE p;
    COPY s new; COPY s t; COPY s t REPLACE; DEL s; UNLINK s; DUMP s; EXISTS s; TYPE s; TOUCH s t; MOVE s 1; WATCH s;
    EXPIRE s 500; EXPIRE s 500 XX; PEXPIRE s 500000; EXPIREAT s 4000000000; PEXPIREAT s 4000000000000; PERSIST s;
    PERSIST t; TTL t; PTTL t; EXPIRETIME t; PEXPIRETIME t; OBJECT ENCODING s; OBJECT REFCOUNT s; OBJECT FREQ s;
    OBJECT IDLETIME s; MEMORY USAGE s; RENAME s new; RENAME s t; RENAME s s; RENAMENX s t; RENAMENX s new;
    RESTORE s 0 bad; RESTORE s 0 bad REPLACE; SORT l; SORT_RO l; SORT l STORE m; SORT l STORE new; KEYS s;
    SCAN 0 MATCH s TYPE string; HDEL h a; HDEL h no; HEXISTS h a; HGET h a; HGETALL h; HINCRBY h a 1;
    HINCRBYFLOAT h a 1; HKEYS h; HLEN h; HMGET h a; HMSET h a 1; HRANDFIELD h; HRANDFIELD h 2; HSCAN h 0; HSET h a 1;
    HSETNX h a 1; HSETNX h n 1; HSTRLEN h a; HVALS h; HEXPIRE h 500 FIELDS 1 a; HEXPIRE h 500 FIELDS 1 no;
    HPEXPIRE h 500000 FIELDS 1 a; HEXPIREAT h 4000000000 FIELDS 1 a; HPEXPIREAT h 4000000000000 FIELDS 1 a;
    HEXPIRETIME h FIELDS 1 a; HPEXPIRETIME h FIELDS 1 a; HTTL h FIELDS 1 a; HPTTL h FIELDS 1 a;
    HPERSIST h FIELDS 1 a; HGETDEL h FIELDS 1 a; HGETDEL h FIELDS 1 no; HGETEX h FIELDS 1 a;
    HGETEX h EX 500 FIELDS 1 a; HSETEX h FIELDS 1 a 1; HSETEX h FNX FIELDS 1 a 1; LINDEX l 0; LINSERT l BEFORE 1 0;
    LINSERT l BEFORE no 0; LLEN l; LPOP l; LPOP l 0; RPOP l 2; LPOS l 1; LPUSH l 1; RPUSH l 1; LPUSHX l 1;
    RPUSHX l 1; LRANGE l 0 1; LREM l 0 1; LREM l 0 no; LSET l 0 1; LSET l 9 1; LTRIM l 0 1; LTRIM l 0 -1;
    LMOVE l m LEFT LEFT; LMOVE l l LEFT RIGHT; LMOVE new l LEFT LEFT; RPOPLPUSH l m; BLMOVE l m LEFT LEFT 1;
    BRPOPLPUSH l m 1; BLPOP l m 1; BRPOP l m 1; LMPOP 2 l m LEFT; BLMPOP 1 2 l m LEFT; SADD e 9; SADD e 1; SCARD e;
    SISMEMBER e 1; SMISMEMBER e 1; SMEMBERS e; SPOP e; SPOP e 2; SPOP e 0; SRANDMEMBER e; SRANDMEMBER e 2; SREM e 1;
    SREM e no; SSCAN e 0; SMOVE e f 1; SMOVE e f no; SDIFF e f; SINTER e f; SUNION e f; SINTERCARD 2 e f;
    SINTER new e; SDIFFSTORE s e f; SINTERSTORE s e f; SUNIONSTORE s e f; SUNIONSTORE new e f; SUNIONSTORE e e f;
    ZADD z 9 n; ZADD z 1 a; ZINCRBY z 1 a; ZCARD z; ZCOUNT z 0 9; ZLEXCOUNT z - +; ZSCORE z a; ZMSCORE z a;
    ZRANK z a; ZREVRANK z a; ZRANDMEMBER z; ZRANDMEMBER z 2; ZSCAN z 0; ZRANGE z 0 1; ZREVRANGE z 0 1;
    ZRANGEBYSCORE z 0 1; ZREVRANGEBYSCORE z 1 0; ZRANGEBYLEX z - +; ZREVRANGEBYLEX z + -; ZRANGESTORE y z 0 1;
    ZREM z a; ZREM z no; ZREMRANGEBYRANK z 0 0; ZREMRANGEBYRANK z 8 9; ZREMRANGEBYSCORE z 0 1;
    ZREMRANGEBYLEX z [a [a; ZPOPMIN z; ZPOPMAX z 2; ZPOPMAX z 0; BZPOPMIN z y 1; BZPOPMAX z y 1; ZMPOP 2 z y MIN;
    BZMPOP 1 2 z y MIN; ZDIFF 2 z y; ZINTER 2 z y; ZUNION 2 z e; ZINTERCARD 2 z y; ZDIFFSTORE s 2 z y;
    ZINTERSTORE s 2 z y; ZUNIONSTORE s 2 z y; GEOADD g 3 3 n; GEOADD g 1 1 a; GEODIST g a b; GEOHASH g a; GEOPOS g a;
    GEORADIUS g 1 1 9 km; GEORADIUS g 1 1 9 km STORE z; GEORADIUS_RO g 1 1 9 km; GEORADIUSBYMEMBER g a 9 km;
    GEORADIUSBYMEMBER_RO g a 9 km; GEOSEARCH g FROMMEMBER a BYRADIUS 9 km;
    GEOSEARCHSTORE z g FROMMEMBER a BYRADIUS 9 km; XADD x * k v; XADD x 1-1 k v; XLEN x; XRANGE x - +;
    XREVRANGE x + -; XREAD STREAMS x 0; XREAD STREAMS x $; XDEL x 1-1; XDEL x 9-9; XTRIM x MAXLEN 1;
    XTRIM x MAXLEN 9; XSETID x 9-9; XINFO STREAM x; XINFO GROUPS x; XINFO CONSUMERS x group; XPENDING x group;
    XGROUP CREATE x other 0; XGROUP SETID x group 0; XGROUP DESTROY x group; XGROUP CREATECONSUMER x group bob;
    XGROUP DELCONSUMER x group amy; XREADGROUP GROUP group amy STREAMS x >; XREADGROUP GROUP group amy STREAMS x 0;
    XACK x group 1-1; XACK x group 9-9; XCLAIM x group bob 0 1-1; XCLAIM x group amy 0 9-9;
    XAUTOCLAIM x group bob 0 0; XDELEX x IDS 1 1-1; XACKDEL x group IDS 1 1-1; XNACK x group FAIL IDS 1 1-1;
    XCFGSET x IDMP-MAXSIZE 5; XIDMPRECORD x producer id 1-1; ARSET r 0 v; ARMSET r 0 v; ARINSERT r v; ARRING r 5 v;
    ARSEEK r 1; ARDEL r 0; ARDEL r 99; ARDELRANGE r 0 0; ARGET r 0; ARMGET r 0; ARGETRANGE r 0 1; ARSCAN r 0 1;
    ARLEN r; ARCOUNT r; ARNEXT r; ARLASTITEMS r 1; AROP r 0 1 SUM; ARGREP r 0 1 EXACT 1; ARINFO r;
    EVAL return(1) 1 s; EVAL return(redis.call('get',KEYS[1])) 1 s; EVAL return(redis.call('touch',KEYS[1])) 1 s;
    EVAL_RO return(1) 1 s;"#;

/// The oracle runs without the modules. So these calls have tests of their own.
const JSON_WRITES: &str = r#"
    JSON.SET j $ 1; JSON.SET j n 2; JSON.MSET j n 2; JSON.MERGE j n 2; JSON.DEL j n; JSON.FORGET j n; JSON.CLEAR j;
    JSON.NUMINCRBY j n 1; JSON.NUMMULTBY j n 2; JSON.NUMPOWBY j n 2; JSON.TOGGLE j b; JSON.STRAPPEND j t "\x22x\x22";
    JSON.ARRAPPEND j a 1; JSON.ARRINSERT j a 0 1; JSON.ARRPOP j a; JSON.ARRTRIM j a 0 0"#;
const JSON_READS: &str = "
    JSON.GET j; JSON.MGET j n; JSON.RESP j; JSON.TYPE j; JSON.DEBUG MEMORY j; JSON.STRLEN j t; JSON.ARRINDEX j a 1;
    JSON.ARRLEN j a; JSON.OBJKEYS j; JSON.OBJLEN j";
const SUGGESTION_WRITES: &str = "FT.SUGADD j c 1; FT.SUGDEL j a";
const SUGGESTION_READS: &str = "FT.SUGGET j a; FT.SUGLEN j";
const VECTOR_SET_WRITES: &str = "VADD j VALUES 1 1 new; VREM j 1; VSETATTR j 1 {}";
const VECTOR_SET_READS: &str = "
    VCARD j; VDIM j; VEMB j 1; VGETATTR j 1; VINFO j; VISMEMBER j 1; VLINKS j 1; VRANDMEMBER j; VRANGE j - +;
    VSIM j ELE 1";

/// For time series and each sketch: the command that creates it, its writes, and its reads.
const MODULE_TYPES: [[&str; 3]; 6] = [
    [
        "TS.CREATE j",
        "TS.ADD j 1 1; TS.ALTER j RETENTION 1; TS.CREATERULE j other AGGREGATION avg 1; TS.DECRBY j 1; TS.DEL j 1 2;
         TS.INCRBY j 1; TS.MADD j 1 1",
        "TS.GET j; TS.INFO j; TS.RANGE j - +; TS.REVRANGE j - +",
    ],
    [
        "BF.ADD j a",
        "BF.ADD j b; BF.MADD j b; BF.INSERT j ITEMS b; BF.LOADCHUNK j 2 x",
        "BF.CARD j; BF.DEBUG j; BF.EXISTS j a; BF.INFO j; BF.MEXISTS j a; BF.SCANDUMP j 0",
    ],
    [
        "CF.ADD j a",
        "CF.ADD j b; CF.ADDNX j b; CF.COMPACT j; CF.DEL j a; CF.INSERT j ITEMS b; CF.INSERTNX j ITEMS b; CF.LOADCHUNK j 2 x",
        "CF.COUNT j a; CF.DEBUG j; CF.EXISTS j a; CF.INFO j; CF.MEXISTS j a; CF.SCANDUMP j 0",
    ],
    ["CMS.INITBYDIM j 9 2", "CMS.INCRBY j a 1; CMS.MERGE j 1 other", "CMS.INFO j; CMS.QUERY j a"],
    ["TOPK.RESERVE j 3", "TOPK.ADD j a; TOPK.INCRBY j a 2", "TOPK.COUNT j a; TOPK.INFO j; TOPK.LIST j; TOPK.QUERY j a"],
    [
        "TDIGEST.CREATE j",
        "TDIGEST.ADD j 1; TDIGEST.MERGE j 1 other; TDIGEST.RESET j",
        "TDIGEST.BYRANK j 0; TDIGEST.BYREVRANK j 0; TDIGEST.CDF j 0; TDIGEST.INFO j; TDIGEST.MAX j; TDIGEST.MIN j;
         TDIGEST.QUANTILE j 0; TDIGEST.RANK j 0; TDIGEST.REVRANK j 0; TDIGEST.TRIMMED_MEAN j 0 1",
    ],
];

const NOT_COMPARED: &[(&str, &str)] = &[
    ("lmovem", "Redis 8.8 lacks it"),
    ("bf.reserve", "fails for an existing key"),
    ("cf.reserve", "fails for an existing key"),
    ("cms.initbyprob", "fails for an existing key"),
    ("cluster|txsignal", "only other shards send it"),
    ("sketch._load", "only logs and moves have it"),
    ("ft.add", "finds keys as HSET does"),
    ("ft.del", "removes its key"),
    ("ft.get", "finds keys as HGETALL does"),
    ("ft.mget", "finds keys as HGETALL does"),
    ("ft.safeadd", "finds keys as HSET does"),
    ("ts._edit", "only logs have it"),
    ("ts._load", "only logs and moves have it"),
    ("ts.deleterule", "finds keys as TS.CREATERULE does"),
    ("clusterscan", "its key is a cursor"),
    ("delifeq", "only Valkey has it"),
    ("evalsha", "finds keys as EVAL does"),
    ("evalsha_ro", "finds keys as EVAL does"),
    ("fcall", "finds keys as EVAL does"),
    ("fcall_ro", "finds keys as EVAL does"),
    ("migrate", "needs a second server"),
    ("restore-asking", "has the handler of RESTORE"),
    ("spublish", "its key is a channel"),
    ("ssubscribe", "its key is a channel"),
    ("sunsubscribe", "its key is a channel"),
    ("vset._load", "only logs and moves have it"),
];

/// Calls that are a use for LRM in only one of the servers. Cairn counts a call if it changes the key.
const OTHER_LRM: &str = "
    ZREMRANGEBYRANK z 0 0; ZREMRANGEBYSCORE z 0 1; ZREMRANGEBYLEX z [a [a; PFDEBUG TODENSE p; LTRIM l 0 -1";

const OLD_COUNTER: i64 = 20;
const OLD_IDLE_SECONDS: i64 = 100_000;

fn calls(text: &str) -> impl Iterator<Item = &str> {
    text.split(';').map(str::trim).filter(|call| !call.is_empty())
}

/// What a call has left in the access clock of a key.
#[derive(Debug, PartialEq)]
enum Clock {
    NoKey,
    Unchanged,
    Used,
    /// The LFU counter has begun again with this value.
    New(i64),
}

struct Subject {
    control: Client,
    caller: Client,
    payloads: BTreeMap<&'static str, Vec<u8>>,
    is_cairn: bool,
    _server: (Server, DataDirectory),
}

impl Subject {
    fn start(program: Program, policy: &str) -> Subject {
        // With these settings, each use increments the counter.
        let arguments = ["--maxmemory-policy", policy, "--lfu-log-factor", "0", "--lfu-decay-time", "0"];
        let directory = DataDirectory::new();
        let server = Server::start_program_on(program, &directory, &arguments);
        let (mut control, caller) = (server.client(), server.client());
        calls(DATA).for_each(|line| assert!(!control.run(line).is_error(), "{line}"));
        let existing = KEYS.into_iter().filter(|key| *key != "new");
        let payloads = existing.map(|key| (key, control.command(&["DUMP", key]).bytes().to_vec())).collect();
        Subject { control, caller, payloads, is_cairn: matches!(program, Program::Cairn), _server: (server, directory) }
    }

    /// Gives the keys of a call old access clocks, runs the call, and returns the clocks.
    fn clocks_after(&mut self, call: &str, is_lfu: bool, has_wrong_type: bool) -> Vec<Clock> {
        let mut keys: Vec<&str> = call.split(' ').filter(|word| KEYS.contains(word)).collect();
        keys.dedup();
        let (field, old) = if is_lfu { ("FREQ", OLD_COUNTER) } else { ("IDLETIME", OLD_IDLE_SECONDS) };
        let (mut requests, mut count, old) =
            (b"SELECT 1\r\nDEL s\r\nSELECT 0\r\nDEL new\r\n".to_vec(), 4, old.to_string());
        for key in keys.iter().copied().filter(|key| *key != "new") {
            let other = if key == "h" { "s" } else { "h" };
            let payload = &self.payloads[if has_wrong_type && key == keys[0] { other } else { key }];
            let ttl = if key == EXPIRING_KEY { "1000000" } else { "0" };
            let [key, ttl, field, old] = [key, ttl, field, old.as_str()].map(str::as_bytes);
            requests.extend(encode_command(&[&b"RESTORE"[..], key, ttl, payload, b"REPLACE", field, old]));
            count += 1;
        }
        self.control.send(&requests);
        (0..count).for_each(|_| assert!(!self.control.reply().is_error()));
        self.caller.run(call);
        if call.starts_with("WATCH") {
            self.caller.send(b"MULTI\r\nEXEC\r\n");
            assert_eq!((self.caller.reply(), self.caller.reply()), (Reply::ok(), Reply::Array(Vec::new())));
        }
        let clock = |key: &&str| match self.control.command(&["OBJECT", field, *key]) {
            Reply::Null => Clock::NoKey,
            reply if !is_lfu && reply.integer() >= OLD_IDLE_SECONDS => Clock::Unchanged,
            _ if !is_lfu => Clock::Used,
            reply => match reply.integer() - OLD_COUNTER {
                ..0 => Clock::New(reply.integer()),
                0 => Clock::Unchanged,
                uses => {
                    // Redis looks the keys of some commands up twice, and counts both.
                    assert!(uses == 1 || !self.is_cairn, "{call} counts {uses} uses");
                    Clock::Used
                }
            },
        };
        keys.iter().map(clock).collect()
    }
}

fn compare(policy: &str) {
    let mut subjects = [Program::Cairn, Program::Redis8].map(|program| Subject::start(program, policy));
    let mut differences = Vec::new();
    for (no_touch, has_wrong_type) in [("OFF", false), ("OFF", true), ("ON", false)] {
        for subject in &mut subjects {
            assert_eq!(subject.caller.command(&["CLIENT", "NO-TOUCH", no_touch]), Reply::ok());
        }
        for call in calls(CALLS) {
            let [found, expected] =
                subjects.each_mut().map(|subject| subject.clocks_after(call, policy.ends_with("lfu"), has_wrong_type));
            let must_differ = policy.ends_with("lrm") && !has_wrong_type && calls(OTHER_LRM).any(|other| other == call);
            if (found != expected) != must_differ {
                differences.push(format!(
                    "{call} (NO-TOUCH {no_touch}, wrong type: {has_wrong_type}): {found:?}, in Redis {expected:?}"
                ));
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn commands_use_the_same_keys_for_lru_as_in_redis_8_beside_valkey() {
    compare("allkeys-lru");
}

#[test]
fn commands_use_the_same_keys_for_lfu_as_in_redis_8_beside_valkey() {
    compare("allkeys-lfu");
}

#[test]
fn commands_use_the_same_keys_for_lrm_as_in_redis_8_beside_valkey() {
    compare("allkeys-lrm");
}

#[test]
fn each_json_command_is_one_use_and_only_writes_count_for_lrm() {
    assert_one_use(&["JSON.SET", "j", "$", r#"{"n":3,"b":true,"t":"","a":[1,2]}"#], JSON_WRITES, JSON_READS);
}

#[test]
fn each_command_for_suggestions_is_one_use_and_only_writes_count_for_lrm() {
    let create = "redis.call('FT.SUGADD', 'j', 'a', 1) redis.call('FT.SUGADD', 'j', 'b', 1)";
    assert_one_use(&["EVAL", create, "0"], SUGGESTION_WRITES, SUGGESTION_READS);
}

#[test]
fn each_command_for_vector_sets_is_one_use_and_only_writes_count_for_lrm() {
    let create = "for i = 1, 100 do redis.call('VADD', 'j', 'VALUES', 1, i, i) end";
    assert_one_use(&["EVAL", create, "0"], VECTOR_SET_WRITES, VECTOR_SET_READS);
}

#[test]
fn each_command_for_series_and_sketches_is_one_use_and_only_writes_count_for_lrm() {
    for [create, writes, reads] in MODULE_TYPES {
        assert_one_use(&create.split(' ').collect::<Vec<_>>(), writes, reads);
    }
}

/// The command `create` makes the key `j`. The key `other` is its copy.
fn assert_one_use(create: &[&str], writes: &'static str, reads: &'static str) {
    let server = Server::start_with(&["--lfu-log-factor", "0", "--lfu-decay-time", "0"]);
    let mut client = server.client();
    client.command(create);
    client.run("COPY j other");
    let payload = client.run("DUMP j");
    let mut clock_after = |call: &str, policy: &str, field: &str| {
        assert_eq!(client.command(&["CONFIG", "SET", "maxmemory-policy", policy]), Reply::ok());
        let restore = [&b"RESTORE"[..], b"j", b"0", payload.bytes(), b"REPLACE", field.as_bytes(), b"200"];
        assert_eq!(client.command(&restore), Reply::ok());
        assert!(!client.run(call).is_error(), "{call}");
        client.command(&["OBJECT", field, "j"]).integer()
    };
    for (is_write, list) in [(true, writes), (false, reads)] {
        for call in calls(list) {
            assert_eq!(clock_after(call, "allkeys-lfu", "FREQ"), 201, "{call}");
            assert_eq!(clock_after(call, "allkeys-lrm", "IDLETIME") < 200, is_write, "{call}");
        }
    }
}

/// Appends the names of the commands and subcommands that have keys. `commands` has the format of COMMAND INFO.
fn collect_commands_with_keys(commands: &Reply, names: &mut Vec<String>) {
    for command in commands.items() {
        let [name, .., key_specs, subcommands] = command.items() else { panic!("{command:?}") };
        names.extend((!key_specs.items().is_empty()).then(|| name.text().to_string()));
        collect_commands_with_keys(subcommands, names);
    }
}

#[test]
fn each_command_with_keys_is_compared() {
    let (server, mut names) = (Server::start(), Vec::new());
    collect_commands_with_keys(&server.client().run("COMMAND"), &mut names);
    assert!(names.len() > 200, "{names:?}");
    names.retain(|name| {
        let start = format!("{} ", name.to_uppercase().replace('|', " "));
        let has_call =
            [CALLS, JSON_WRITES, JSON_READS, SUGGESTION_WRITES, SUGGESTION_READS, VECTOR_SET_WRITES, VECTOR_SET_READS]
                .into_iter()
                .chain(MODULE_TYPES.into_iter().flatten())
                .flat_map(calls)
                .any(|call| call.starts_with(&start));
        has_call == NOT_COMPARED.iter().any(|(other, _)| other == name)
    });
    assert!(names.is_empty(), "these commands must be either in CALLS or in NOT_COMPARED: {names:?}");
}
