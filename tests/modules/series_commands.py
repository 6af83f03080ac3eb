#!/usr/bin/env python3
"""Compares the replies to commands for time series with those of RedisTimeSeries, in both protocols.

    tests/modules/series_commands.py SERVER MODULES [SEED]      MODULES is a folder with redistimeseries.so
"""

import re
import shutil
import sys
from contextlib import suppress
from functools import partial
from itertools import cycle, product
from math import isclose, isnan
from random import Random

from series_values import AGGREGATORS, groups, returning, rule, single, until_loss
from servers import REDIS, Client, Server, follow, redis_with_series, wait_until

EDGES = """
SET s x; CREATE a LABELS x 1 y 2; CREATE a; CREATE s; ADD s 1 1; GET s; GET no; GET a; GET a foo; GET a latest x; INFO a
INFO a foo; INFO no; CREATE b RETENTION -1; CREATE b RETENTION x; CREATE b RETENTION; CREATE b CHUNK_SIZE 7
CREATE b CHUNK_SIZE x; CREATE b ENCODING x; CREATE b ENCODING; CREATE b DUPLICATE_POLICY x; CREATE b DUPLICATE_POLICY
CREATE b IGNORE 1; CREATE b IGNORE -1 1; CREATE b IGNORE 1 -1; CREATE b IGNORE 1 nan; CREATE b LABELS a b,c
CREATE c1 LABELS a; CREATE c2 RETENTION 5 LABELS a b c; INFO c2; CREATE c3 foo UNCOMPRESSED IGNORE 1 inf; INFO c3
ADD a x 1; ADD a -1 1; ADD a x x; ADD a 1 inf; ADD a 1 1e400; ADD a 1 0x10; ADD a 1 +1; ADD a 1 .5; ADD a 1 5.
ADD a 1 01; ADD a 1 1e; ADD a 1 1e-400; ADD a 1 -nan; ADD a 1 NaN ON_DUPLICATE last; ADD a 2 0.1 RETENTION x
ADD a 3 1e21 ON_DUPLICATE foo; ADD a 3 1E+21; ADD a 4 -0; ADD a 5 +nan; RANGE a - +; ADD n 1 1 ON_DUPLICATE max; INFO n
MADD a 20 1 no 1 1 s 1 1 a x 1 a 21 x a 20 1 a -1 1; MADD a 1 1 a; INCRBY a x; INCRBY a nan; INCRBY a 1 TIMESTAMP x
INCRBY a 1 TIMESTAMP 1; INCRBY a 1 TIMESTAMP; INCRBY s 1; INCRBY i x; DECRBY i 2 TIMESTAMP 4 LABELS x 1; GET i
ADD nn 1 nan; INCRBY nn 1; ADD r 100 1 RETENTION 10; ADD r 1 1; DEL a x 1; DEL a 1 x; DEL no 1 1; DEL a 3 5; ALTER no
ALTER no RETENTION x; ALTER a; ALTER a ENCODING uncompressed CHUNK_SIZE 64; INFO a; ALTER c2 LABELS; INFO c2
CREATE d LABELS x 1; CREATE e; CREATERULE a d AGGREGATION foo 10; CREATERULE a d AGGREGATION avg 0
CREATERULE a d AGGREGATION avg x; CREATERULE a d AGGREGATION avg 10 -1; CREATERULE a d AGGREGATION avg,max 10
CREATERULE a d foo avg 10; CREATERULE a a AGGREGATION avg 10; CREATERULE a no AGGREGATION avg 10
CREATERULE a s AGGREGATION avg 10; CREATERULE a d AGGREGATION std.p 10 3; CREATERULE a d AGGREGATION avg 10
CREATERULE d e AGGREGATION avg 10; CREATERULE e a AGGREGATION avg 10; DELETERULE a e; DELETERULE a no; DELETERULE no a
CREATERULE r e AGGREGATION avg 1000; DEL r 0 5; INFO a; INFO d; ADD a 22 5; GET d LATEST; MGET LATEST FILTER x=1
RANGE a x +; RANGE a - x; RANGE no x +; RANGE a - + foo; RANGE a - + COUNT; RANGE a - + COUNT x; RANGE a - + COUNT 0
RANGE a - + AGGREGATION count 5 COUNT 1; RANGE a - + AGGREGATION avg; RANGE a - + AGGREGATION avg 0
RANGE a - + AGGREGATION foo 1; RANGE a - + AGGREGATION avg, 1; RANGE a - + ALIGN 1; RANGE a - + AGGREGATION avg 5 ALIGN
RANGE a - + ALIGN -3 AGGREGATION avg 5; RANGE a - + ALIGN start AGGREGATION avg 5; RANGE a - + ALIGN + AGGREGATION avg 5
RANGE a 1 27 ALIGN END AGGREGATION avg 5; RANGE a - + EMPTY; RANGE a - + AGGREGATION avg,first,count 5 EMPTY
RANGE a - + AGGREGATION avg 5 BUCKETTIMESTAMP x; RANGE a - + AGGREGATION avg 5 BUCKETTIMESTAMP ~
RANGE a - + FILTER_BY_TS x; RANGE a - + FILTER_BY_VALUE 1; RANGE a - + FILTER_BY_VALUE x 1
RANGE a - + FILTER_BY_VALUE 1 x; RANGE a - + FILTER_BY_VALUE -inf +inf; MRANGE - + x=1 y=2; MRANGE - + WITHLABELS FILTER
MRANGE - + FILTER x; MRANGE - + FILTER x!=1; MRANGE - + FILTER x=1 WITHLABELS; MRANGE - + SELECTED_LABELS FILTER x=1
MRANGE - + WITHLABELS SELECTED_LABELS x FILTER x=1; MRANGE - + SELECTED_LABELS y z COUNT 1 FILTER x=1
MRANGE - + FILTER x=1 GROUPBY x; MRANGE - + FILTER x=1 GROUPBY x REDUCE first
MRANGE - + GROUPBY x REDUCE max FILTER x=1; MRANGE - + AGGREGATION avg,max 5 FILTER x=1 GROUPBY x REDUCE max
MRANGE - + 5 WITHLABELS AGGREGATION avg,max 10 FILTER x=1; MREVRANGE - + LATEST FILTER x=1; MRANGE - + FILTER x=9
MRANGE - + WITHLABELS AGGREGATION avg 10 FILTER x=1 GROUPBY x REDUCE std.p; MGET x=1 y=2; MGET WITHLABELS FILTER
MRANGE - + SELECTED_LABELS x y __reducer__ FILTER x=1 GROUPBY x REDUCE SUM; MGET WITHLABELS FILTER x=1
MGET SELECTED_LABELS y z FILTER x=1; QUERYINDEX x; QUERYINDEX x=; QUERYINDEX x=1
RENAME a a2; INFO d; RENAME d d2; INFO a2; ADD a2 40 1; RANGE d2 - +; COPY a2 a3; INFO a3; UNLINK d2; INFO a2; TYPE a2
"""
# The queries that Grafana's plug-in for Redis sends, and one with GROUPBY.
DASHBOARD = """
ADD t 1700000000000 21.5 LABELS room a kind t; ADD t 1700000061000 22; ADD u 1700000002000 -3 LABELS room b kind t
RANGE t 1699999000000 1700001000000; RANGE t 1699999000000 1700001000000 AGGREGATION avg 60000; GET t; INFO t
MRANGE 1699999000000 1700001000000 WITHLABELS FILTER kind=t; MGET WITHLABELS FILTER kind=t room=a; QUERYINDEX room=b
MRANGE 1699999000000 1700001000000 AGGREGATION std.p 60000 WITHLABELS FILTER kind=t room=(a,b)
MRANGE 1699999000000 1700001000000 AGGREGATION max 60000 WITHLABELS FILTER kind=t GROUPBY room REDUCE sum
"""
NO_DELAY = ("--repl-diskless-sync-delay", 0)
OTHER_COMMANDS = ("SET", "RENAME", "COPY", "UNLINK", "TYPE")
LAYOUT_FIELDS = re.compile(rb"(\+memoryUsage|\+chunkCount)\r\n:\d+")
# Redis writes 0.75 as 7.5E-1 in RESP2.
NUMBER = re.compile(rb"\n[+,](-?[\d.]+(?:[eE][-+]?\d+)?|-?nan|NaN)\r")


def is_same(one, other):
    """Another order of the operations changes the last digits of a double."""
    ours, theirs = (NUMBER.split(LAYOUT_FIELDS.sub(rb"\1", reply)) for reply in (one, other))
    pairs = zip(map(float, ours[1::2]), map(float, theirs[1::2]), strict=True)
    return ours[::2] == theirs[::2] and all(isnan(a) and isnan(b) or isclose(a, b, abs_tol=1e-6) for a, b in pairs)


def replies_to(clients, line):
    name, *arguments = line.split()
    return [client.raw(name if name in OTHER_COMMANDS else f"TS.{name}", *arguments) for client in clients]


def change_links(random, time):
    one, other = random.sample("abcde", 2)
    return random.choice(
        [
            *3 * [f"TS.ADD {one} {time} {time}", f"TS.CREATERULE {one} {other} AGGREGATION sum 3"],
            *(f"TS.DELETERULE {one} {other}", f"DEL {one}", f"TS.INFO {one}", f"TS.CREATE {one}"),
            *(f"RENAME {one} {other}", f"COPY {one} {other} REPLACE"),
        ]
    )


def skip_extra_replies(client):
    """Redis can reply twice to a write, for example if two rules have the same destination."""
    reply = client.raw("PING")
    while reply != b"+PONG\r\n":
        reply = client.read()


def compare_replica(primary, replica, random):
    """Deletes, renames and copies the keys of rules."""
    follow(replica, primary)
    for _ in range(100):
        sync_count = primary.client.info("sync_full")
        lines = ["FLUSHALL", *(change_links(random, time) for time in range(0, 400, 10))]
        for line in lines:
            primary.client.raw(*line.split())
        skip_extra_replies(primary.client)
        assert primary.client("WAIT", 1, 10_000) == b"1", (lines, replica.log())
        for key in "abcde":
            expected, found = (it.client.raw("TS.RANGE", key, "-", "+") for it in (primary, replica))
            assert is_same(expected, found), (lines, key, expected, found)
        if primary.client.info("sync_full") != sync_count:
            # Cairn doubles its pause before each further sync. A new link begins with the shortest pause.
            replica.client("REPLICAOF", "NO", "ONE")
            follow(replica, primary)
    assert "CRITICAL" not in replica.log(), replica.log()
    replica.client("REPLICAOF", "NO", "ONE")


def compare_replaced_destination(primary, replica):
    """RENAME replaces a destination. Only Redis keeps its rule, so the replica needs a full sync."""
    follow(replica, primary)
    lines = """FLUSHALL; TS.CREATE s; TS.CREATE a; TS.CREATE b; TS.CREATERULE s a AGGREGATION sum 3; TS.ADD s 110 1
        TS.CREATERULE s b AGGREGATION max 7; RENAME b a; TS.ADD s 180 2; RENAME a b; TS.ADD s 200 3"""
    for line in re.split("[;\n]", lines):
        primary.client(*line.split())
        assert primary.client("WAIT", 1, 30_000) == b"1", (line, replica.log())
    assert is_same(*(it.client.raw("TS.RANGE", "b", "-", "+") for it in (primary, replica)))
    replica.client("REPLICAOF", "NO", "ONE")


def compare_deletes_on_replica(primary, replica, random):
    """Deletes the newest samples of series with rules. If Redis would get another result, it needs a full sync."""
    follow(replica, primary)
    for aggregator in AGGREGATORS:
        lines = ["FLUSHALL", f"TS.CREATE s RETENTION {random.choice([0, 25])}", "TS.CREATE d", "TS.ADD s 1 1"]
        lines.append(f"TS.CREATERULE s d AGGREGATION {aggregator} 10")
        for start in range(10, 400, 40):
            lines += [f"TS.ADD s {start + time} {time}" for time in sorted(random.sample(range(40), 4))]
            lines += [f"TS.DEL s {start + random.randrange(20, 40)} +"] * random.randrange(2)
        lines += [f"TS.DEL s {random.randrange(300)} {random.randrange(300, 360)}", "TS.ADD s 420 1"]
        for line in lines:
            primary.client.raw(*line.split())
        assert primary.client("WAIT", 1, 10_000) == b"1", (lines, replica.log())
        for key in "sd":
            expected, found = (it.client.raw("TS.RANGE", key, "-", "+", "LATEST") for it in (primary, replica))
            assert is_same(expected, found), (lines, key, expected, found)
    replica.client("REPLICAOF", "NO", "ONE")


def compare_corrections_on_replica(primary, replica):
    """If Redis computes a bucket again, it does not skip NaN. So the replica needs a full sync."""
    follow(replica, primary)
    for aggregator, change in (
        ("max", "TS.ADD s 12 1"),
        ("last", "TS.ADD s 14 1"),
        ("first", "TS.ADD s 20 1"),
        ("sum", "TS.ADD s 22 1"),
        ("count", "TS.DEL s 13 13"),
        ("twa", "TS.MADD s 2 5"),
    ):
        lines = ["FLUSHALL", "TS.CREATE s", "TS.CREATE d", f"TS.CREATERULE s d AGGREGATION {aggregator} 10"]
        for line in [*lines, "TS.MADD s 1 1 s 11 nan s 13 2 s 21 3 s 25 nan", change, "TS.ADD s 31 1"]:
            primary.client.raw(*line.split())
            assert primary.client("WAIT", 1, 30_000) == b"1", (aggregator, replica.log())
        assert is_same(*(it.client.raw("TS.RANGE", "d", "-", "+") for it in (primary, replica))), (aggregator, change)
    replica.client("REPLICAOF", "NO", "ONE")


def compare_keys_like_options(primary, replica):
    """Redis takes such a key for an option. So the replica needs a full sync."""
    for key, lines in (
        ("retention", "ADD {} 1000 1; ADD {} 9000 2"),
        ("encoding", "ADD {} 1 1"),
        ("timestamp", "CREATE {}; INCRBY {} 1 TIMESTAMP 5000"),
        ("on_duplicate", "CREATE {}; ADD {} 1 1"),
        ("aggregation", "CREATE s; CREATE {}; CREATERULE s {} AGGREGATION sum 10; MADD s 1 1 s 11 1"),
    ):
        primary.client("FLUSHALL")
        follow(replica, primary)
        for line in lines.split("; "):
            primary.client.raw(*f"TS.{line}".format(key).split())
        # TS.RANGE of Redis can also take the key for an option.
        primary.client.raw("RENAME", key, "plain")
        assert primary.client("WAIT", 1, 30_000) == b"1", (key, replica.log())
        expected, found = (it.client.raw("TS.RANGE", "plain", "-", "+") for it in (primary, replica))
        assert is_same(expected, found), key
        # Redis refuses some of these writes.
        assert expected.startswith((b"*1", b"*2")) or primary.process.args[0] == str(REDIS), (key, expected)
        replica.client("REPLICAOF", "NO", "ONE")


def compare_ignored_buckets(primary, replica, random):
    """IGNORE in a destination drops the same buckets in both servers, also after late samples and after a full sync."""

    def run(line):
        # Redis sends a second reply for a dropped bucket. A script hides it.
        primary.client("EVAL", "redis.call(unpack(ARGV)) return 1", 0, *line.split())

    def write(times):
        for time, key in product(times, keys):
            run(f"TS.ADD s{key} {time - random.choice([0, 0, 11, 23])} {random.randrange(9)}")
            if random.random() < 0.1:
                run(f"TS.ADD s{key} {time} 1")
                run(f"TS.DEL s{key} {time - random.randrange(12, 40)} {time - random.randrange(1, 12)}")

    keys = range(80)
    run("FLUSHALL")
    for key in keys:
        run(f"TS.CREATE s{key} DUPLICATE_POLICY LAST")
        run(f"TS.CREATE d{key}" + " IGNORE 90 4" * (key % 2))
        run(f"TS.CREATERULE s{key} d{key} AGGREGATION max 10")
        run(f"TS.ADD s{key} 100 1")
    write(range(130, 250, 6))
    follow(replica, primary)
    for key in keys:
        run(f"TS.ALTER d{key} IGNORE 90 4")
    write(range(250, 400, 6))
    assert primary.client("WAIT", 1, 10_000) == b"1", replica.log()
    for key in keys:
        expected, found = (it.client.raw("TS.RANGE", f"d{key}", "-", "+") for it in (primary, replica))
        assert is_same(expected, found), (key, expected, found)
    replica.client("REPLICAOF", "NO", "ONE")


COUNT_AFTER = """
for _, line in ipairs(ARGV) do
    local words = {}
    for word in line:gmatch('%S+') do words[#words + 1] = word end
    redis.call(unpack(words))
end
return #redis.call('TS.RANGE', KEYS[1], '-', '+')
"""


def compare_expired_samples(redis, cairn, random):
    """Lets the expired samples return. Cairn must have all that Redis has."""
    for _ in range(60):
        lines = [f"TS.CREATE s RETENTION {random.choice([1, 90, 5000])} CHUNK_SIZE {random.choice([48, 256, 4096])}"]
        lines[0] += random.choice(["", "", " ENCODING UNCOMPRESSED"])
        time, step_max, value_max = 0, random.choice([1, 1, 3, 1000]), random.choice([1, 2, 1000, 1 << 50])
        for _ in range(random.choice([50, 3000, 20_000])):
            time += random.randint(1, step_max) if random.random() < 0.9995 else 1 << 30
            lines.append(f"TS.ADD s {time} {random.randrange(value_max)}")
        counts = []
        for server in (redis, cairn):
            server.client("FLUSHALL")
            counts.append(int(server.client("EVAL", COUNT_AFTER, 1, "s", *lines, "TS.ALTER s RETENTION 0")))
        assert counts[0] <= counts[1], (lines[0], counts)


def compare_returned_samples_on_replica(primary, replica):
    """The two servers keep different expired samples. So the replica needs a full sync if these return."""
    follow(replica, primary)
    start = ["TS.CREATE s RETENTION 100", *(f"TS.ADD s {time} 1" for time in range(1, 36_000))]
    for change in ("TS.ALTER s RETENTION 100000", "TS.DEL s 9000 +"):
        primary.client("FLUSHALL")
        primary.client("EVAL", COUNT_AFTER, 1, "s", *start)
        primary.client(*change.split())
        primary.client.raw("TS.MADD", "s", 8990, 7)
        assert primary.client("WAIT", 1, 30_000) == b"1", (change, replica.log())
        assert is_same(*(it.client.raw("TS.RANGE", "s", "-", "+") for it in (primary, replica))), change
    replica.client("REPLICAOF", "NO", "ONE")


def check_negative_timestamps(redis, cairn):
    """Redis accepts them in increments. Both servers must stay equal, by commands or by a full sync."""
    keys = [f"negative-{name}" for name in AGGREGATORS]

    def compare_after(primary, lines, needs_sync):
        sync_count = primary.client.info("sync_full")
        for key, line in product(keys, lines.split("; ")):
            primary.client(*f"TS.{line}".format(key).split())
        assert primary.client("WAIT", 1, 100_000) == b"1", cairn.log()
        for key, line in product(keys, ["GET {}", "RANGE {} - +", "INFO {}", "RANGE {}-buckets - +"]):
            assert is_same(*replies_to((redis.client, cairn.client), line.format(key))), (lines, line, key)
        assert (primary.client.info("sync_full") != sync_count) == needs_sync, lines

    follow(cairn, redis)
    for key, name, encoding in zip(keys, AGGREGATORS, cycle(["COMPRESSED", "UNCOMPRESSED"])):
        redis.client("TS.ADD", key, 1, 1, "ENCODING", encoding)
        redis.client("TS.CREATE", f"{key}-buckets")
        redis.client("TS.CREATERULE", key, f"{key}-buckets", "AGGREGATION", name, 10)
    compare_after(redis, "ADD {} 12 1", False)
    compare_after(redis, "INCRBY {} 1 TIMESTAMP -50", True)
    compare_after(redis, "ADD {} 13 2; DECRBY {} 1 TIMESTAMP -9", False)
    compare_after(redis, "ADD {} 26 2; ADD {} 31 2; INCRBY {}-buckets 1 TIMESTAMP -3", True)
    cairn.client("REPLICAOF", "NO", "ONE")
    follow(redis, cairn)
    compare_after(cairn, "INCRBY {} 5 TIMESTAMP -1; ADD {} 32 1", False)
    for lines in ["ADD {} 47 1", "DEL {} 1 12", "ALTER {} RETENTION 9; ALTER {} RETENTION 0"]:
        compare_after(cairn, lines, True)
    for key, name in zip(keys, AGGREGATORS, strict=True):
        cairn.client("TS.DELETERULE", key, f"{key}-buckets")
        cairn.client("TS.CREATE", f"{key}-source")
        cairn.client("TS.CREATERULE", f"{key}-source", f"{key}-buckets", "AGGREGATION", name, 10)
    compare_after(cairn, "ADD {}-source 100 1; ADD {}-source 110 1", True)
    redis.client("REPLICAOF", "NO", "ONE")


def odd_write(random, prefix):
    """Returns a write that can leave Redis with other samples than Cairn."""
    key, other = (f"{prefix}{random.choice('abc')}" for _ in range(2))
    time, value = random.randrange(random.choice([9, 300])), random.choice([1, 2, 7, "nan"])
    options = random.choice(["", "IGNORE 5 5 DUPLICATE_POLICY last", "RETENTION 10", "RETENTION 50", "RETENTION 0"])
    return random.choice(
        [
            *8 * [f"TS.ADD {key} {time} {value} ENCODING uncompressed CHUNK_SIZE 48 {options}"],
            f"TS.MADD {key} {time} {value} {other} {time + 1} 1",
            f"TS.INCRBY {key} 1 TIMESTAMP {time if random.randrange(5) else -time}",
            f"TS.DECRBY {key} 1" if random.randrange(9) == 0 else f"TS.DEL {key} {time} {time}",
            f"TS.ALTER {key} {options}",
            f"TS.DEL {key} {time} {random.choice([time + 20, '+'])}",
            f"TS.CREATERULE {key} {other} AGGREGATION {random.choice(AGGREGATORS)} 10",
        ]
    )


def check_accepted_writes(binary, modules, random):
    """Each series of Redis loads. An import leaves out a write only if it asks for a snapshot instead."""
    failure_count = 0
    for _ in range(40):
        with redis_with_series(modules, "--appendonly", "yes") as redis:
            payloads = {}
            # Redis crashes at some of these writes. Its file then has the earlier ones.
            with suppress(ConnectionError):
                for prefix in range(20):
                    key_count = int(redis.client("DBSIZE"))
                    for _ in range(100):
                        redis.client.raw(*odd_write(random, prefix).split())
                    skip_extra_replies(redis.client)
                    keys = (f"{prefix}{name}" for name in "abc")
                    payloads |= {key: payload for key in keys if (payload := redis.client("DUMP", key))}
            copy = partial(shutil.copytree, redis.folder, ignore=shutil.ignore_patterns("log"), dirs_exist_ok=True)
            with Server(binary, "--aof-load-skip-errors", "yes", prepare=copy) as cairn:
                assert int(cairn.client("DBSIZE")) >= key_count
                failures = [line for line in cairn.log().splitlines() if "The command is left out" in line]
                assert all("Send BGREWRITEAOF" in line for line in failures), failures
                assert len(failures) < 100, "the log must have all failures"
                failure_count += len(failures)
                for key, payload in payloads.items():
                    cairn.client("RESTORE", key, 0, payload, "REPLACE")
    # About 300 of these 80,000 writes depend on the clock, or on samples that only one server has.
    assert failure_count < 600, failure_count


def check_refused_sample(redis, cairn):
    """A replica repairs a duplicate by a full sync. It must report a sample of TS.MADD that has no series."""
    redis.client("TS.CREATE", "refused")
    follow(cairn, redis)
    # After a partial sync, the link is up before the replica has the series.
    assert redis.client("WAIT", 1, 30_000) == b"1", cairn.log()
    cairn.client("CONFIG", "SET", "replica-read-only", "no")
    cairn.client.raw("TS.MADD", "refused", 1, 1, "refused", 2, 1)
    redis.client.raw("TS.MADD", "refused", 1, 2)
    assert redis.client("WAIT", 1, 30_000) == b"1", cairn.log()
    assert cairn.client.raw("TS.RANGE", "refused", "-", "+") == redis.client.raw("TS.RANGE", "refused", "-", "+")
    cairn.client("DEL", "refused")
    redis.client.raw("TS.MADD", "refused", 3, 2)
    wait_until("the replica stops", lambda: "stopped, because the command TS.MADD" in cairn.log())


def main():
    binary, modules, *seed = sys.argv[1:]
    seed = int(*seed) if seed else Random().randrange(1 << 32)
    random, different = Random(seed), []
    makers = [lambda *_, text=text: re.split("; |\n", text.strip()) for text in (EDGES, DASHBOARD)]
    makers += 10 * [*15 * [single], *(partial(rule, aggregator=name) for name in AGGREGATORS), *3 * [groups, returning]]
    with redis_with_series(modules, *NO_DELAY) as redis, Server(binary, *NO_DELAY) as cairn:
        for protocol in (2, 3):
            clients = [Client(server.port, protocol) for server in (redis, cairn)]
            for make in makers:
                for client in clients:
                    client("FLUSHALL")
                lines = (line for line in make(random, redis.client) if not line.startswith("SAVE"))
                for line, expected, found in until_loss(lines, partial(replies_to, clients)):
                    different += [f"{line}\n  {expected}\n  {found}"] * (not is_same(expected, found))
        assert not different, "\n".join([f"seed {seed}: {len(different)} differences", *different[:30]])
        print(f"ok  {len(makers)} conversations in both protocols", flush=True)
        compare_expired_samples(redis, cairn, random)
        print("ok  expired samples", flush=True)
        compare_replica(redis, cairn, random)
        compare_replica(cairn, redis, random)
        compare_deletes_on_replica(cairn, redis, random)
        for pair in ((redis, cairn), (cairn, redis)):
            compare_returned_samples_on_replica(*pair)
            compare_corrections_on_replica(*pair)
            compare_replaced_destination(*pair)
            compare_keys_like_options(*pair)
            compare_ignored_buckets(*pair, random)
        check_negative_timestamps(redis, cairn)
        check_refused_sample(redis, cairn)
    print("ok  rules on replicas", flush=True)
    check_accepted_writes(binary, modules, random)
    print("ok  an import of odd writes\n5 passed, 0 failed")


if __name__ == "__main__":
    main()
