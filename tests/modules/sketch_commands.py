#!/usr/bin/env python3
"""Compares the replies to commands for sketches with those of RedisBloom, and moves sketches from Redis and back.

    tests/modules/sketch_commands.py SERVER MODULES      MODULES is a folder with redisbloom.so
"""

import re
import shutil
import subprocess
import sys
from functools import partial
from math import isclose
from pathlib import Path
from random import Random

from servers import Client, Server, export_file, follow, redis_with_sketches
from sketch_values import bloom, count_min, cuckoo, t_digest, top_k

# The key `s` is a string.
EDGES = """
BF.RESERVE b x 1; BF.RESERVE b 0.1 x; BF.RESERVE b 0.1 0; BF.RESERVE b 0.1 1 EXPANSION; BF.RESERVE b 0.1 1 EXPANSION x
BF.RESERVE b 0.1 1 EXPANSION 2 NONSCALING; BF.RESERVE b 0.1 1 EXPANSION 0 NONSCALING; BF.RESERVE b 0.1 1
BF.RESERVE b1 0.1 1 foo; BF.RESERVE b2 0.1 1 a b c d; BF.RESERVE s 0.1 1; BF.ADD s x; BF.ADD b x; BF.MADD b x y z
BF.ADD b q; BF.EXISTS s x; BF.MEXISTS s x y; BF.EXISTS no x; BF.CARD no; BF.CARD s; BF.INFO no; BF.INFO s; BF.INFO b x
BF.INFO b items; BF.INFO b expansion; BF.INFO b a b; BF.DEBUG no; BF.INSERT no NOCREATE ITEMS a
BF.INSERT i CAPACITY 0 ITEMS a; BF.INSERT i CAPACITY x ITEMS a; BF.INSERT i ERROR 1 ITEMS a
BF.INSERT i EXPANSION -1 ITEMS a; BF.INSERT i x y; BF.INSERT i CAPACITY 5; BF.INSERT i NOCREATE ITEMS
BF.INSERT i NOCREATE CAPACITY; BF.INSERT i EXPANSION 3 NONSCALING CAPACITY 1 ITEMS a b c
BF.INSERT i CAPACITY 7 NOCREATE ITEMS a; BF.SCANDUMP no 0; BF.SCANDUMP b x; BF.SCANDUMP b -1; BF.SCANDUMP b 999
BF.INSERT i2 CAP 500 ER 0.1 E 4 I a; BF.INFO i2 capacity; BF.INFO i2 expansion; BF.INSERT i3 NOC I a; BF.INSERT i3 N I a
BF.INFO i3 expansion; CF.INSERT i4 N I a; CF.INSERT i4 C 50 I a
BF.LOADCHUNK l x y; BF.LOADCHUNK l 1 y; BF.LOADCHUNK l 2 y; BF.LOADCHUNK b 999 y
CF.RESERVE c x; CF.RESERVE c 10 BUCKETSIZE x; CF.RESERVE c 10 MAXITERATIONS x; CF.RESERVE c 10 EXPANSION x
CF.RESERVE c 10 EXPANSION; CF.RESERVE c 4 foo bar; CF.RESERVE c 4; CF.RESERVE s 4; CF.ADD s a; CF.ADDNX c a
CF.ADDNX c a; CF.INSERTNX c ITEMS a b; CF.INSERT c ITEMS a a; CF.RESERVE f 4 EXPANSION 0; CF.INSERT f ITEMS a a a
CF.INSERTNX f ITEMS a b c d e f; CF.INSERT no NOCREATE ITEMS a; CF.INSERT ci CAPACITY 1 ITEMS a
CF.INSERT ci CAPACITY x ITEMS a; CF.INSERT c CAPACITY 1 ITEMS a; CF.INSERT ci x y; CF.INSERT ci CAPACITY 9
CF.EXISTS s a; CF.MEXISTS no a; CF.COUNT s a; CF.COUNT c a; CF.DEL no a; CF.DEL s a; CF.DEL c zz; CF.COMPACT no
CF.COMPACT s; CF.COMPACT c; CF.COMPACT c x; CF.INFO no; CF.INFO s; CF.SCANDUMP c x; CF.SCANDUMP c -1; CF.SCANDUMP no 0
CF.LOADCHUNK c 1 y; CF.LOADCHUNK l 1 y; CF.LOADCHUNK l 0 y; CF.LOADCHUNK l 2 y; CF.LOADCHUNK c 99 y
CMS.INITBYDIM m 0 1; CMS.INITBYDIM m 1 x; CMS.INITBYDIM s 0 1; CMS.INITBYPROB m 1 0.1; CMS.INITBYPROB m 0.1 0
CMS.INITBYDIM m 9 2; CMS.INITBYDIM m2 8 2; CMS.INCRBY no a 1; CMS.INCRBY s a 1; CMS.INCRBY m a x; CMS.INCRBY m a -1
CMS.INCRBY m a 1 b; CMS.QUERY no a; CMS.INFO m; CMS.MERGE no 1 m; CMS.MERGE m x m; CMS.MERGE m 0 m; CMS.MERGE m 2 m
CMS.MERGE m 1 m m; CMS.MERGE m 1 m WEIGHTS; CMS.MERGE m 1 m WEIGHTS x; CMS.MERGE m 1 m2; CMS.MERGE m 1 no
CMS.MERGE m 1 s
TOPK.RESERVE t 0; TOPK.RESERVE t 1 2; TOPK.RESERVE t 1 0 1 0.5; TOPK.RESERVE t 1 1 0 0.5; TOPK.RESERVE t 1 1 1 2
TOPK.RESERVE s 1; TOPK.RESERVE t 2; TOPK.ADD no a; TOPK.ADD s a; TOPK.INCRBY t a 1; TOPK.INCRBY t a 1 b
TOPK.QUERY t a c; TOPK.COUNT t a; TOPK.LIST t x; TOPK.LIST t WITHCOUNT x; TOPK.LIST t withcount; TOPK.INFO t
TDIGEST.CREATE s; TDIGEST.CREATE d x; TDIGEST.CREATE d x 1; TDIGEST.CREATE d COMPRESSION x
TDIGEST.CREATE d COMPRESSION 0; TDIGEST.CREATE d; TDIGEST.CREATE d; TDIGEST.MIN d; TDIGEST.QUANTILE d 0.5
TDIGEST.CDF d 1; TDIGEST.RANK d 1; TDIGEST.REVRANK d 1; TDIGEST.BYRANK d 0; TDIGEST.BYREVRANK d 0
TDIGEST.TRIMMED_MEAN d 0 1; TDIGEST.ADD no 1; TDIGEST.ADD s 1; TDIGEST.ADD d 1 x; TDIGEST.ADD d nan
TDIGEST.ADD d 1 2 3; TDIGEST.MAX d; TDIGEST.QUANTILE d x; TDIGEST.QUANTILE d 2; TDIGEST.CDF d x
TDIGEST.CDF d inf -inf; TDIGEST.RANK d x; TDIGEST.RANK d 2; TDIGEST.BYRANK d x; TDIGEST.BYRANK d -1
TDIGEST.TRIMMED_MEAN d x 1; TDIGEST.TRIMMED_MEAN d 0 x; TDIGEST.TRIMMED_MEAN d 0 2; TDIGEST.TRIMMED_MEAN d 0.5 0.5
TDIGEST.MERGE e x d; TDIGEST.MERGE e 0 d; TDIGEST.MERGE e 2 d; TDIGEST.MERGE e 1 no; TDIGEST.MERGE e 1 s
TDIGEST.MERGE s 1 d; TDIGEST.MERGE e 1 d x; TDIGEST.MERGE e 1 d COMPRESSION; TDIGEST.MERGE e 1 d COMPRESSION x
TDIGEST.MERGE e 1 d COMPRESSION 7; TDIGEST.MERGE e 2 d e; TDIGEST.INFO e; EXPIRE e 1000
TDIGEST.MERGE e 1 d COMPRESSION 8 COMPRESSION 20; TDIGEST.INFO e
TDIGEST.MERGE e 1 d COMPRESSION 9; TTL e; TDIGEST.INFO e; TDIGEST.MERGE e 1 d OVERRIDE; TDIGEST.INFO e
TDIGEST.RESET e; TDIGEST.INFO e; TYPE b
BF.DEBUG i
CF.DEBUG c; CF.INFO c
CF.RESERVE twice 8 EXPANSION 2 EXPANSION x BUCKETSIZE 3 BUCKETSIZE 4 MAXITERATIONS 5 MAXITERATIONS 6; CF.INFO twice
CF.RESERVE no 8 EXPANSION x BUCKETSIZE x MAXITERATIONS x; CF.RESERVE no 8 EXPANSION x BUCKETSIZE x
BF.INFO i; BF.SCANDUMP i 1
CF.SCANDUMP c 0; CF.SCANDUMP c 1
"""
MEMORY_FIELDS = re.compile(rb"(\+Size|\+Memory usage)\r\n:\d+")
DOUBLE = re.compile(rb"\$\d+\r\n(-?[\d.]+(?:e-?\d+)?)\r")
WRITES = re.compile(r"\w+\.(RESERVE|INITBY\w+|CREATE|ADD|DEL|INCRBY)")


def compare_known_differences(redis, cairn):
    """Uses the keys that EDGES has made."""
    expected, found = (client.raw("BF.SCANDUMP", "i", 0).split(b"\r\n", 3)[3] for client in (redis, cairn))
    # A filter that never grows has an unused growth. Another logarithm changes the last bit of the bits per item.
    assert (expected[:16], expected[20:52], expected[60:]) == (found[:16], found[20:52], found[60:])
    assert (expected[16:20], found[16:20]) == (b"\3\0\0\0", b"\2\0\0\0")
    assert abs(int.from_bytes(expected[52:60], "little") - int.from_bytes(found[52:60], "little")) <= 1
    for arguments, in_redis, in_cairn in (
        ((1, "y"), b"-ERR invalid offset", b"-ERR item exists"),
        ((10, "y" * 9), b"-ERR invalid chunk", b"-ERR invalid offset"),
    ):
        assert redis.raw("BF.LOADCHUNK", "b", *arguments).startswith(in_redis)
        assert cairn.raw("BF.LOADCHUNK", "b", *arguments).startswith(in_cairn)


def compare_edges(start_redis, start_cairn):
    lines = ["FLUSHALL", "SET s x", *re.split("; |\n", EDGES.strip())]
    with start_redis() as redis, start_cairn() as cairn:
        different = []
        for protocol in (2, 3):
            clients = [Client(server.port, protocol) for server in (redis, cairn)]
            for line in lines:
                expected, found = (MEMORY_FIELDS.sub(rb"\1", client.raw(*line.split())) for client in clients)
                different += [f"{line}\n  {expected}\n  {found}"] * (expected != found)
        assert not different, "\n".join(different)
        compare_known_differences(redis.client, cairn.client)
    print(f"ok  {len(lines)} commands in both protocols", flush=True)


def random_commands(random):
    """Returns writes, and queries. A query changes a t-digest in Redis, so it must come after the writes."""
    writes, queries = [], []
    for number, make in enumerate(20 * [bloom, cuckoo, count_min, top_k, t_digest]):
        for name, *rest in map(str.split, make(random)):
            if name not in ("DUMP", "CF.COMPACT") and not name.endswith("SCANDUMP"):
                (writes if WRITES.fullmatch(name) else queries).append([name, f"k{number}", *rest])
    items = [f"i{number}" for number in range(20_000)]
    for family in ("BF", "CF"):
        writes.append([f"{family}.INSERT", family, "CAPACITY", 3_000_000, "ITEMS", *items[::2]])
        queries.append([f"{family}.MEXISTS", family, *items])
    return writes, queries


def answers(server, queries):
    return [server.client.raw(*query) for query in queries]


def is_same(one, other):
    """Another order of the operations changes the last digits of a double."""
    ours, theirs = (DOUBLE.split(reply) for reply in (one, other))
    pairs = zip(ours[1::2], theirs[1::2], strict=True)
    return ours[::2] == theirs[::2] and all(isclose(float(a), float(b), rel_tol=1e-11, abs_tol=1e-11) for a, b in pairs)


def copy_by_chunks(source, target, family):
    target.client("DEL", family)
    iterator = 0
    while True:
        _, number, _, chunk = source.client.raw(f"{family}.SCANDUMP", family, iterator).split(b"\r\n", 3)
        if not (iterator := int(number[1:])):
            return
        target.client(f"{family}.LOADCHUNK", family, iterator, chunk[:-2])


def move(what, start_source, start_target, export=None):
    seed = Random().randrange(1 << 32)
    writes, queries = random_commands(Random(seed))

    def check(way, server):
        for query, wanted, found in zip(queries, expected, answers(server, queries), strict=True):
            assert is_same(wanted, found), (what, way, seed, query[:20], wanted[:300], found[:300])
        assert "CRITICAL" not in server.log(), server.log()
        print(f"ok  {what}: {way}", flush=True)

    with start_source() as source, start_target() as early, start_target() as late, start_target() as empty:
        follow(early, source)
        for write in writes:
            source.client.raw(*write)
        assert source.client("WAIT", 1, 0) == b"1"
        expected = answers(source, queries)
        check("stream", early)
        follow(late, source)
        check("full sync", late)
        for key in {query[1] for query in queries}:
            empty.client("RESTORE", key, 0, source.client("DUMP", key))
        check("DUMP", empty)
        for family in ("BF", "CF"):
            copy_by_chunks(source, empty, family)
        check("SCANDUMP", empty)
        source.client("SAVE")
        with start_target(prepare=lambda folder: shutil.copy(source.folder / "dump.rdb", folder)) as target:
            check("snapshot", target)
        if export:
            tool, backup = Path(source.process.args[0]).with_name("cairn"), source.folder / "backup"
            empty.client("CONFIG", "RESETSTAT")
            follow(late, empty)
            for words, server in ((["backup"], source), (["restore", "--replace"], empty)):
                subprocess.run([tool, *words, backup, "--server", f"127.0.0.1:{server.port}"], check=True)
            assert b"cmdstat_bf.loadchunk" in empty.client("INFO", "commandstats").lower()
            check("cairn restore", empty)
            assert empty.client("WAIT", 1, 0) == b"1"
            check("cairn restore, on a replica", late)
            source.process.terminate()
            source.process.wait()
            with start_target(prepare=partial(export, source.folder, "redis8")) as target:
                check("cairn export", target)
        else:
            files = source.folder / "appendonlydir"
            with start_target(prepare=lambda folder: shutil.copytree(files, folder / files.name)) as target:
                check("append-only files", target)


def follow_unusual_writes(redis, cairn):
    """Cairn refuses these writes of a client, but takes them from Redis: in a full sync, and in the stream."""
    with redis() as primary, cairn() as replica:
        primary.client("TDIGEST.CREATE", "a", "COMPRESSION", 200_000)
        primary.client("TDIGEST.ADD", "a", 7)
        follow(replica, primary)
        primary.client("TDIGEST.MERGE", "b", 1, "a", "COMPRESSION", 300_000, "OVERRIDE", "unknown")
        assert primary.client("WAIT", 1, 10_000) == b"1", replica.log()
        replica.client("REPLICAOF", "NO", "ONE")
        replica.client("TDIGEST.MERGE", "c", 2, "a", "b")
        assert [replica.client("TDIGEST.MAX", key) for key in "abc"] == 3 * [b"7"]


def follow_failed_writes(redis, cairn):
    """Redis replicates some writes that have failed in part. Each word of each edge case is made invalid in turn."""
    with redis() as primary, cairn() as replica:
        follow(replica, primary)
        for words in map(str.split, ["SET s x", *re.split("; |\n", EDGES.strip())]):
            primary.client.raw(*words)
            for place in range(2, len(words)):
                primary.client.raw(*words[:place], "-x", *words[place + 1 :])
        assert primary.client("WAIT", 1, 10_000) == b"1", replica.log()
        assert primary.client.info("sync_full") == "1", replica.log()


def main():
    binary, modules = sys.argv[1:]
    no_delay = ("--repl-diskless-sync-delay", 0)
    cairn, redis = partial(Server, binary, *no_delay), partial(redis_with_sketches, modules, *no_delay)
    compare_edges(redis, cairn)
    follow_unusual_writes(redis, cairn)
    follow_failed_writes(redis, cairn)
    move("Redis to Cairn", partial(redis, "--appendonly", "yes"), cairn)
    move("Cairn to Redis", cairn, redis, partial(export_file, binary))
    print("5 passed, 0 failed")


if __name__ == "__main__":
    main()
