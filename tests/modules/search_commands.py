#!/usr/bin/env python3
"""Compares the replies of queries and FT.INFO with Redis 8.8. Moves indexes from it and from Redis Stack 7, and back.

    tests/modules/search_commands.py SERVER MODULES

MODULES is a folder with rejson.so and redisearch.so, and with rejson-2.so and redisearch-2.so for Redis Stack.
`search_hits.py` compares the query language and the scores.
"""

import shlex
import shutil
import sys
from functools import partial

from servers import (
    Client,
    Server,
    export_file,
    follow,
    redis_stack_with_search,
    redis_with_search,
    wait_until,
)

DATA = """
FT.CREATE gone SCHEMA a TEXT
FT.CREATE h PREFIX 2 d: e: PAYLOAD_FIELD p SCORE_FIELD sc NOHL STOPWORDS 1 red SCHEMA t TEXT WEIGHT 2 WITHSUFFIXTRIE \
  SORTABLE n NUMERIC SORTABLE u TEXT NOSTEM NOINDEX SORTABLE g AS tag TAG SEPARATOR ; CASESENSITIVE INDEXMISSING
FT.ALTER h SCHEMA ADD l GEO body TEXT INDEXEMPTY
FT.CREATE j ON JSON FILTER @n>0 LANGUAGE german SCORE 0.5 NOFREQS SCHEMA $.n AS n NUMERIC $.t[*] AS t TAG \
  $.s AS s TEXT SORTABLE
FT.CREATE m PREFIX 1 d: SCHEMA t TEXT WEIGHT 2 body TEXT n NUMERIC
FT.CREATE w PREFIX 1 w: SCHEMA t TEXT SORTABLE weight NUMERIC g TAG
FT.ALTER w SCHEMA ADD separator TEXT
FT.ALTER w SCHEMA ADD noindex TAG
FT.CREATE o PREFIX 1 o: TEMPORARY 3600 PAYLOAD_FIELD p SCHEMA t TEXT PHONETIC dm:en f GEOSHAPE FLAT s GEOSHAPE
FT.CREATE z PREFIX 1 z: LANGUAGE chinese SCHEMA t TEXT
FT.CREATE v PREFIX 1 v: SCHEMA t TEXT n NUMERIC c TAG f VECTOR FLAT 6 TYPE FLOAT16 DIM 2 DISTANCE_METRIC IP \
  INDEXMISSING g VECTOR HNSW 12 TYPE BFLOAT16 DIM 2 DISTANCE_METRIC L2 M 7 EF_CONSTRUCTION 50 EF_RUNTIME 30
HSET v:1 c a t 'red shoe' n 1 f '\x01<\x01<' g '\x01@\x01@'
HSET v:2 t 'red red hat' n 2 f '\x01@\x01<' g '\x01A\x01@'
HSET v:3 t blue n 3 g '\x01A\x01A'
FT.ALIASADD a j
FT.ALIASADD b j
FT.ALIASUPDATE a h
FT.ALIASDEL b
FT.SYNUPDATE h pets Dogs hounds
FT.DICTADD extra Hallo jello gone
FT.DICTDEL extra gone
HSET d:1 t 'Hello World' other x n 1.50 g A;b p pay sc 0.25 l 1,2 body 'running dogs'
HSET d:2 t 'hello red' n 7 g B u zed
HSET e:3 t Zed n -3
HSET w:1 t box weight 5 g a separator dash noindex yes
JSON.SET j1 $ '{"n":1.5,"t":["a","b"],"s":"Häuser","o":{"x":true},"b":true,"z":null}'
JSON.SET j2 $ '{"n":2,"t":["b"],"s":"Boot"}'
JSON.SET j3 $ '{"n":0}'
HSET o:1 t 'Jon Smith' p abcd f 'POLYGON((0 0,9 0,9 9,0 9,0 0),(4 4,4 6,6 6,6 4,4 4))' s 'POINT(5 10.02)'
HSET o:2 t 'John Smyth' p abce f 'POINT(5 5)' s 'POLYGON((0 0,0 10,10 10,10 0,0 0))'
HSET z:1 t 数据可以同步
FT.SUGADD words 'Hello World' 1 PAYLOAD p
FT.SUGADD words hello 2
FT.SUGADD words hello 1.5 INCR
FT.SUGADD words Ärger 0.1
FT.SUGADD words gone 1
FT.SUGDEL words gone
FT.DROPINDEX gone
"""
QUERIES = """
h * SORTBY n WITHSORTKEYS WITHPAYLOADS
h hello SORTBY t DESC WITHSORTKEYS
a * SORTBY n DESC LIMIT 1 1 RETURN 9 t n AS x other nope tag g p
h * SORTBY tag WITHSORTKEYS RETURN 1 n
h * SORTBY u WITHSORTKEYS NOCONTENT LIMIT 0 1
h @body:run
h '@t:*orl* | @tag:{B}' SORTBY n NOCONTENT DIALECT 2
h ismissing(@tag) DIALECT 2
h * FILTER n 0 (7 GEOFILTER l 1 2 5 km RETURN 0
h * INKEYS 2 d:2 none WITHSCORES SCORER DOCSCORE
h '@n:[$a $b]' PARAMS 4 a 0 b 2 DIALECT 2 RETURN 1 nope
h hello INFIELDS 1 body
h * LIMIT 0 0
h hounds NOCONTENT
w '@weight:[5 5] @separator:dash @noindex:{yes}' NOCONTENT
m 'hello run' HIGHLIGHT TAGS [ ] RETURN 2 t body
h * LIMIT 5 5
o john WITHSCORES NOCONTENT
o smith HIGHLIGHT RETURN 1 t
o * SCORER HAMMING PAYLOAD abce WITHSCORES NOCONTENT
o '@f:[WITHIN $p]' PARAMS 2 p 'POLYGON((-1 -1,9 0,9 9,0 9,-1 -1))' DIALECT 2 NOCONTENT SORTBY t
o '@f:[DISJOINT $p]' PARAMS 2 p 'POINT(9 9)' DIALECT 2 NOCONTENT
o '@s:[CONTAINS $p]' PARAMS 2 p 'POINT(4 10.02)' DIALECT 2 NOCONTENT
o '@s:[INTERSECTS $p]' PARAMS 2 p 'POLYGON((4 10.01,4 11,6 11,6 10.01,4 10.01))' DIALECT 2 NOCONTENT SORTBY t
z 同步 HIGHLIGHT
v '*=>[KNN 1 @g $v]' PARAMS 2 v '\x01A\x01A' DIALECT 2
v 'red=>[KNN 9 @g $v AS d]' PARAMS 2 v '\x01A\x01A' DIALECT 2 SORTBY d RETURN 2 n d WITHSORTKEYS
v '*=>[KNN 2 @g $v AS d]' PARAMS 2 v '\x01A\x01A' DIALECT 2 SORTBY n DESC LIMIT 0 1
v '*=>[KNN 1 @f $v]=>{$YIELD_DISTANCE_AS: d}' PARAMS 2 v '\x01<\x01@' DIALECT 2 NOCONTENT
v '@g:[VECTOR_RANGE 40 $v]=>{$YIELD_DISTANCE_AS: d} ismissing(@f)' PARAMS 2 v '\x01A\x01@' DIALECT 2 RETURN 1 d
j haus
j @t:{b} SORTBY s
j * SORTBY n DESC RETURN 7 n t s $.o $.b $.z $.t
j * SORTBY n RETURN 7 n t s $.o $.b $.z $..x DIALECT 3
j @t:{a} DIALECT 4
"""
PIPELINES = """
h * LOAD 7 @__key n AS x tag other l SORTBY 1 @x
h * LOAD * SORTBY 2 @n DESC MAX 1 APPLY 1/3 AS third
h * APPLY upper(@t) AS loud SORTBY 4 @loud DESC @n ASC LIMIT 1 5
h * GROUPBY 1 @tag REDUCE SUM 1 @n REDUCE COUNT 0 AS c SORTBY 1 @tag
h * GROUPBY 0 REDUCE AVG 1 @n REDUCE STDDEV 1 @n REDUCE MIN 1 n REDUCE MAX 1 n REDUCE QUANTILE 2 @n 0.5
h * GROUPBY 0 REDUCE COUNT_DISTINCT 1 @u REDUCE FIRST_VALUE 4 @t BY @n DESC REDUCE TOLIST 1 @u
h * APPLY "split(@t, ' ')" AS word GROUPBY 1 @word REDUCE COUNT 0 AS c FILTER @c>1 SORTBY 1 @word
h hello SCORER DOCSCORE ADDSCORES SORTBY 1 @__score
m 'hello dogs' SCORER TFIDF ADDSCORES SORTBY 1 @n
m 'hello @n:[0 9]' SCORER TFIDF.DOCNORM ADDSCORES SORTBY 1 @n
m hello|dogs SCORER BM25 ADDSCORES SORTBY 1 @n
m hello|dogs SCORER DISMAX ADDSCORES SORTBY 1 @n
h * SORTBY 1 @n WITHCURSOR COUNT 9
h nothing GROUPBY 0 REDUCE COUNT 0
j * LOAD 6 n t $.o $.b $.z $.none SORTBY 1 @n
j * LOAD 3 n t $.b SORTBY 1 @n DIALECT 3
j @t:{a} LOAD *
v '*=>[KNN 2 @g $v AS d]' PARAMS 2 v '\x01A\x01A' DIALECT 2 GROUPBY 0 REDUCE SUM 1 @d AS sum
"""
# Redis Stack lacks FT.HYBRID.
HYBRIDS = """
VSIM @g $v
YIELD_SCORE_AS text VSIM @g $v KNN 2 K 2 YIELD_SCORE_AS near COMBINE LINEAR 6 ALPHA 0.2 BETA 0.8 YIELD_SCORE_AS both
VSIM @g $v KNN 2 K 1 FILTER '@n:[1 2]' LOAD 1 @n
VSIM @g $v RANGE 2 RADIUS 40 COMBINE RRF 4 CONSTANT 10 WINDOW 2 LOAD 2 @n @__key
VSIM @g $v LOAD 1 @n APPLY @n*2 AS m SORTBY 2 @m DESC LIMIT 0 2
VSIM @g $v GROUPBY 1 @n REDUCE COUNT 0 AS c SORTBY 1 @n
"""


def fill(client):
    for line in DATA.strip().splitlines():
        client(*shlex.split(line))


def replies(server):
    """Returns the reply to each query in both protocols, and the definitions as FT.INFO shows them."""
    found = {}
    for name in "hjmovwz":
        wait_until(
            "the index is complete",
            lambda name=name: b"+indexing\r\n:0" in server.client.raw("FT.INFO", name),
        )
    for protocol in (2, 3):
        client = Client(server.port, protocol)
        for query in QUERIES.strip().splitlines():
            found[protocol, query] = client.raw("FT.SEARCH", *shlex.split(query))
        for pipeline in PIPELINES.strip().splitlines():
            found[protocol, pipeline] = client.raw(
                "FT.AGGREGATE", *shlex.split(pipeline)
            )
        for prefix in ("", "hel", "HELLO", "är", "hal FUZZY"):
            words = (
                "FT.SUGGET",
                "words",
                *prefix.split(" "),
                "WITHSCORES",
                "WITHPAYLOADS",
            )
            found[protocol, words] = client.raw(*words)
        for name in "hjov":
            info = client.raw("FT.INFO", name)
            found[protocol, name] = info[
                info.index(b"\n") : info.index(b"\r\n", info.index(b"+num_docs") + 11)
            ]
    for command in (("FT.SYNDUMP", "h"), ("FT.DICTDUMP", "extra")):
        found[command] = sorted(server.client.raw(*command).split())
    found["list"] = sorted(server.client.raw("FT._LIST").split())
    return found


def assert_same(what, expected, server):
    found = replies(server)
    different = [
        f"{key}\n  {expected[key]}\n  {found[key]}"
        for key in expected
        if found[key] != expected[key]
    ]
    assert not different, "\n".join([what, *different])
    assert "CRITICAL" not in server.log(), server.log()
    print(f"ok  {what}", flush=True)


def hybrid_replies(start):
    """The order of the fields in a row is not defined."""
    with start() as server:
        fill(server.client)
        searches = [f"red {options}" for options in HYBRIDS.strip().splitlines()]
        searches += [
            f"'{text}' YIELD_SCORE_AS text VSIM @g $v"
            for text in ("red @c:{a}", "red ~@c:{a}")
        ]
        lines = [f"v SEARCH {search} PARAMS 2 v '\x01A\x01A'" for search in searches]
        found = [
            server.client.raw("FT.HYBRID", *shlex.split(line)).partition(
                b"+execution_time"
            )[0]
            for line in lines
        ]
        return [[sorted(row.split()) for row in reply.split(b"\n*")] for reply in found]


def flush_other_database(primary):
    client = Client(primary.port)
    client("SELECT", 1)
    client("FLUSHDB")
    assert client("WAIT", 2, 0) == b"2"


def replies_after_fill(start):
    with start() as server:
        fill(server.client)
        return replies(server)


def load_append_only_files(what, expected, source, start_target):
    files = source.folder / "appendonlydir"
    with start_target(
        prepare=lambda folder: shutil.copytree(files, folder / files.name)
    ) as target:
        assert_same(what, expected, target)


def move(what, start_source, start_target, expected=None):
    """Each target must give the `expected` replies. By default, these are the replies of the source."""
    with start_source() as source, start_target() as early, start_target() as late:
        follow(early, source)
        fill(source.client)
        expected = expected or replies(source)
        assert source.client("WAIT", 1, 0) == b"1"
        assert_same(f"{what}: stream", expected, early)
        follow(late, source)
        assert_same(f"{what}: full sync", expected, late)
        source.client("SAVE")
        with start_target(
            prepare=lambda folder: shutil.copy(source.folder / "dump.rdb", folder)
        ) as target:
            assert_same(f"{what}: snapshot", expected, target)
        if (source.folder / "appendonlydir").exists():
            load_append_only_files(
                f"{what}: append-only files", expected, source, start_target
            )
            source.client("BGREWRITEAOF")
            for field in ("aof_rewrite_scheduled", "aof_rewrite_in_progress"):
                wait_until(
                    "the files are rewritten",
                    lambda field=field: source.client.info(field) == "0",
                )
            assert source.client.info("aof_last_bgrewrite_status") == "ok"
            load_append_only_files(
                f"{what}: rewritten append-only files", expected, source, start_target
            )
        # Redis drops its indexes here, and Cairn keeps them. Each replica must do the same as its primary.
        if "Cairn to" in what:
            flush_other_database(source)
            assert_same(f"{what}: flush of another database", expected, early)
        source.client("FT.DROPINDEX", "m")
        source.client("DEL", "words")
        for name in "hovwz":
            source.client("FT.DROPINDEX", name, "DD")
        assert source.client("WAIT", 2, 0) == b"2"
        assert (early.client("DBSIZE"), early.client.raw("FT._LIST")) == (
            b"3",
            b"*1\r\n+j\r\n",
        )
        flush_other_database(source)
        assert early.client.raw("FT._LIST") == source.client.raw("FT._LIST")


def export(binary, name, start_target, expected):
    with Server(binary) as cairn:
        fill(cairn.client)
        cairn.process.terminate()
        cairn.process.wait()
        with start_target(
            prepare=partial(export_file, binary, cairn.folder, name)
        ) as target:
            assert_same(f"cairn export for {name}", expected, target)


def move_epsilon(start_source, start_target):
    """This option needs a newer version of the stored definition."""
    with start_source() as source:
        source.client(
            *"FT.CREATE v SCHEMA g VECTOR HNSW 8 TYPE INT8 DIM 2 DISTANCE_METRIC L2 EPSILON 0.5".split()
        )
        source.client("HSET", "k", "g", "ab")
        source.client("SAVE")
        with start_target(
            prepare=lambda folder: shutil.copy(source.folder / "dump.rdb", folder)
        ) as target:
            query = (
                "FT.SEARCH",
                "v",
                "@g:[VECTOR_RANGE 1 $v]",
                "PARAMS",
                2,
                "v",
                "ac",
                "NOCONTENT",
                "DIALECT",
                2,
            )
            wait_until(
                "the key is found", lambda: b"$1\r\nk\r\n" in target.client.raw(*query)
            )


def has_key(server, key):
    return server.client.raw("EXISTS", key) == b":1\r\n"


def drop_temporary_indexes(cairn, redis):
    """Redis deletes the keys of a temporary index with each drop. It follows Cairn directly, and through a replica."""
    with cairn() as primary, cairn() as middle, redis() as direct, redis() as chained:
        for replica, source in ((middle, primary), (direct, primary), (chained, middle)):
            follow(replica, source)
        # The keys that stay, and the number of full syncs from `middle`.
        for drop, key_count, sync_count in (("FT.DROPINDEX t", b"0", "1"), ("FT.DROP t KEEPDOCS", b"1", "2")):
            for line in ("FT.CREATE t TEMPORARY 3600 SCHEMA a TAG", "HSET key a x", drop):
                primary.client(*line.split())
            primary.client("SET", drop, "done")
            for replica in (direct, chained):
                wait_until("the replica has all writes", partial(has_key, replica, drop))
                assert replica.client("EXISTS", "key") == key_count, drop
            assert middle.client.info("sync_full") == sync_count, drop
    print("ok  temporary indexes", flush=True)


def main():
    binary, modules = sys.argv[1:]
    no_delay = ("--repl-diskless-sync-delay", 0)
    cairn = partial(Server, binary, *no_delay)
    redis = partial(redis_with_search, modules, *no_delay)
    stack = partial(redis_stack_with_search, modules, *no_delay)
    cairn_replies, stack_replies = replies_after_fill(cairn), replies_after_fill(stack)
    # In Redis Stack, this score depends on the random order in which FT.CREATE reads the existing keys.
    for protocol in (2, 3):
        del stack_replies[protocol, "m 'hello dogs' SCORER TFIDF ADDSCORES SORTBY 1 @n"]

    for expected, found in zip(
        hybrid_replies(redis), hybrid_replies(cairn), strict=True
    ):
        assert found == expected, (expected, found)
    move("Redis to Cairn", partial(redis, "--appendonly", "yes"), cairn)
    move("Cairn to Redis", cairn, redis)
    export(binary, "redis8", redis, cairn_replies)
    move_epsilon(cairn, redis)
    move_epsilon(redis, cairn)
    drop_temporary_indexes(cairn, redis)
    # Redis Stack has another default scorer, other counts in FT.AGGREGATE, and fewer fields in FT.INFO.
    # So each target must reply like a server of its own kind that got the commands from a client.
    move(
        "Redis Stack to Cairn",
        partial(stack, "--appendonly", "yes"),
        cairn,
        cairn_replies,
    )
    move("Cairn to Redis Stack", cairn, stack, stack_replies)
    export(binary, "redis-stack", stack, stack_replies)
    print("10 passed, 0 failed")


if __name__ == "__main__":
    main()
