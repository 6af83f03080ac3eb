#!/usr/bin/env python3
"""Moves a Redis 8.8 with all its modules, each type and two indexes to Cairn and back: by files, by replication under
load, and as a cluster.

    tests/modules/whole_moves.py SERVER MODULES      MODULES is a folder with the four modules of Redis 8.8
"""

import re
import shutil
import subprocess
import sys
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import count
from pathlib import Path
from threading import Event, Thread

from series_commands import is_same
from servers import REDIS, Client, ReplyError, Server, export_file, follow, wait_until

MODULES = ("redisbloom.so", "redisearch.so", "rejson.so", "redistimeseries.so")
INDEXES = """FT.CREATE hashes PREFIX 1 hash: SCHEMA n NUMERIC SORTABLE name TEXT
FT.CREATE documents ON JSON PREFIX 1 json: SCHEMA $.n AS n NUMERIC $.v AS v VECTOR HNSW 6 TYPE FLOAT32 DIM 2 \
DISTANCE_METRIC L2"""
# In each line, `@` stands for a hash tag, and `#` for the number of the round.
SETUP = """CMS.INITBYDIM cms:@ 100 3; TOPK.RESERVE top:@ 5 500 5 0.9; TDIGEST.CREATE digest:@
TS.CREATE sums:@ LABELS all 1
TS.CREATE series:@ DUPLICATE_POLICY SUM LABELS all 1 kind raw; TS.CREATERULE series:@ sums:@ AGGREGATION sum 70"""
WRITES = """SET string:@ #; RPUSH list:@ #; SADD set:@ #; ZADD zset:@ # m#; HSET hash:@# n # name word#; PFADD hll:@ #
XADD stream:@ #-1 f #; ARSET array:@ # v#; JSON.SET json:@# $ {"n":#,"v":[#,1]}; VADD vectors:@ VALUES 2 # 1 e#
FT.SUGADD words:@ word# #; BF.ADD bloom:@ #; CF.ADD cuckoo:@ #; CMS.INCRBY cms:@ a #; TOPK.ADD top:@ a
TDIGEST.ADD digest:@ #; TS.ADD series:@ #0 #.25; TS.MADD series:@ # 1; TS.INCRBY count:@ 1 TIMESTAMP #"""
READS = """GET string:@; LRANGE list:@ 0 -1; SCARD set:@; ZRANGE zset:@ 0 -1; HGET hash:@1 name; PFCOUNT hll:@
XLEN stream:@; ARGET array:@ 1; JSON.GET json:@1 $.n; VCARD vectors:@; FT.SUGLEN words:@; BF.MEXISTS bloom:@ 1 2 no
CF.COUNT cuckoo:@ 1; CMS.QUERY cms:@ a; TOPK.LIST top:@ WITHCOUNT; TDIGEST.MAX digest:@; TS.RANGE series:@ - +
TS.RANGE sums:@ - + LATEST; TS.GET count:@"""
QUERIES = """FT.SEARCH hashes @n:[2,9] LIMIT 0 0; FT.SEARCH hashes word3 LIMIT 0 0; FT.SEARCH documents * LIMIT 0 0
TS.MRANGE - + AGGREGATION max 500 FILTER all=1 GROUPBY kind REDUCE sum"""
# Beside `_ft.*`: the commands for Redis Enterprise.
NOT_LISTED = {"search.clusterinfo", "search.clusterset", "timeseries.clusterset"}
COUNT = ("FT.SEARCH", "hashes", "@n:[2,9]", "LIMIT", 0, 0)
# A Redis with these directives stores other values than with the defaults.
OTHER_DEFAULTS = """bf-error-rate 0.2 bf-initial-size 3 bf-expansion-factor 4 cf-initial-size 16 cf-bucket-size 1
cf-max-iterations 2 cf-expansion-factor 2 ts-retention-policy 20 ts-duplicate-policy max ts-ignore-max-val-diff 0.5
ts-compaction-policy sum:5m:0 ts-chunk-size-bytes 128"""
# Each of three shards has one of these.
TAGS = ("{b}", "{c}", "{a}")


def commands(text, number=0):
    lines = re.split("; |\n", text.replace("#", str(number)))
    return [re.sub("(?<=:)@", tag, line).split() for line in lines for tag in (TAGS if ":@" in line else TAGS[:1])]


def call(client, command):
    """Follows a redirection of a cluster."""
    reply = client.raw(*command)
    if reply.startswith(b"-MOVED"):
        return call(Client(int(reply.rsplit(b":", 1)[1])), command)
    assert not reply.startswith(b"-"), (command, reply)
    return reply


class Data:
    def __init__(self, server):
        self.numbers = count(1)
        for command in commands(INDEXES) + commands(SETUP):
            call(server.client, command)
        self.write(server.client, 30)

    def write(self, client, rounds=1):
        for _ in range(rounds):
            for command in commands(WRITES, next(self.numbers)):
                call(client, command)

    @contextmanager
    def load(self, server):
        is_done, failures = Event(), []

        def run():
            client = Client(server.port)
            try:
                while not is_done.wait(0.01):
                    self.write(client)
            except (AssertionError, ReplyError) as failure:
                failures.append(failure)

        thread = Thread(target=run)
        thread.start()
        try:
            yield
        finally:
            is_done.set()
            thread.join()
        assert not failures, failures


def answers(server):
    def is_indexed(index):
        return re.search(rb"percent_indexed\r\n(\$\d+\r\n|[+,:])1\r", server.client.raw("FT.INFO", index))

    for index in ("hashes", "documents"):
        wait_until("the keys are indexed", partial(is_indexed, index))
    return [(command, call(server.client, command)) for command in commands(READS) + commands(QUERIES)]


def check(way, expected, server):
    for (command, wanted), (_, found) in zip(expected, answers(server), strict=True):
        assert is_same(wanted, found), (way, command, wanted[:300], found[:300])
    assert "CRITICAL" not in server.log(), server.log()
    print(f"ok  {way}", flush=True)


def by_files(redis, cairn, binary):
    with redis("--appendonly", "yes") as source:
        data = Data(source)
        source.client("SAVE")
        expected, files = answers(source), source.folder / "appendonlydir"
        with cairn(prepare=lambda folder: shutil.copytree(files, folder / files.name)) as target:
            check("append-only files to Cairn", expected, target)
        with cairn(prepare=partial(shutil.copy, source.folder / "dump.rdb")) as target:
            check("snapshot to Cairn", expected, target)
            data.write(target.client, 10)
            target.client("SAVE")
            expected = answers(target)
            with redis(prepare=partial(shutil.copy, target.folder / "dump.rdb")) as back:
                check("snapshot to Redis", expected, back)
            target.process.terminate()
            target.process.wait()
            with redis(prepare=partial(export_file, binary, target.folder, "redis8")) as back:
                check("cairn export to Redis", expected, back)


def wait_for_replica(primary, replica):
    offset = int(primary.client.info("master_repl_offset"))
    wait_until("the replica has all writes", lambda: int(replica.client.info("slave_repl_offset")) >= offset)


def by_replication(redis, cairn):
    with redis() as first, cairn() as second, redis() as third:
        data = Data(first)
        for way, primary, replica in (("replication to Cairn", first, second), ("replication to Redis", second, third)):
            with data.load(primary):
                follow(replica, primary)
            data.write(primary.client, 10)
            wait_for_replica(primary, replica)
            check(way, answers(primary), replica)
            replica.client("REPLICAOF", "NO", "ONE")


def with_other_defaults(redis, cairn):
    with redis() as primary, cairn("--bf-expansion-factor", 0) as replica, cairn() as chained:
        primary.client("CONFIG", "SET", *OTHER_DEFAULTS.split())
        follow(replica, primary)
        follow(chained, replica)
        Data(primary)
        reads = commands("BF.SCANDUMP bloom:@ 0; CF.SCANDUMP cuckoo:@ 1; TS.RANGE count:@_SUM_5 - +")
        for way, server in (("other defaults", replica), ("other defaults in a chain", chained)):
            wait_for_replica(primary, server)
            for command in reads:
                assert call(server.client, command) == call(primary.client, command), (way, command)
            check(way, answers(primary), server)
        assert primary.client.info("sync_full") == "1", replica.log()


def change_indexes(primaries, replicas):
    """Redis follows each kind of change in a cluster of Cairn. Only a temporary index costs a full sync."""
    changes = """FT.CREATE late PREFIX 1 late: SCHEMA a TEXT; FT.ALTER late SCHEMA ADD b TAG; FT.ALIASADD alias late
    FT.SYNUPDATE late group one two; FT.DICTADD words one two; FT.DICTDEL words one; FT.CREATE gone SCHEMA c TAG
    FT.DROPINDEX gone"""
    full_syncs = [primary.client.info("sync_full") for primary in primaries]
    for change in re.split("[;\n]", changes):
        primaries[0].client(*change.split())
    for primary, replica in zip(primaries, replicas, strict=True):
        wait_for_replica(primary, replica)
        assert sorted(re.findall(rb"[a-z]+", replica.client.raw("FT._LIST"))) == [b"documents", b"hashes", b"late"]
        assert b"two" in replica.client.raw("FT.SYNDUMP", "alias")
        assert replica.client.raw("FT.DICTDUMP", "words") == b"*1\r\n$3\r\ntwo\r\n"
    assert [primary.client.info("sync_full") for primary in primaries] == full_syncs

    # Redis deletes the keys of a temporary index with each drop.
    keys = [f"session:{tag}" for tag in TAGS]
    primaries[0].client("FT.CREATE", "sessions", "TEMPORARY", 3600, "PREFIX", 1, "session:", "SCHEMA", "a", "TAG")
    for key in keys:
        call(primaries[0].client, ("HSET", key, "a", "x"))
    for change in ("FT.ALTER sessions SCHEMA ADD b TAG", "FT.DROP sessions KEEPDOCS"):
        primaries[0].client(*change.split())
        for primary, replica in zip(primaries, replicas, strict=True):
            wait_for_replica(primary, replica)
            wait_until("the link is up", lambda it=replica: it.client.info("master_link_status") == "up")
            assert replica.client("DBSIZE") == primary.client("DBSIZE"), change


def as_cluster(redis, cairn, binary):
    def tool(*arguments):
        subprocess.run([Path(binary).with_name("cairn"), "cluster", *arguments], check=True, stdout=subprocess.DEVNULL)

    def start(kind):
        return [stack.enter_context(kind(is_node=True)) for _ in range(3)]

    def address(node):
        return f"127.0.0.1:{node.port}"

    def settle(nodes):
        def knows_roles(node):
            lines = node.client("CLUSTER", "NODES").decode().splitlines()
            owners = {line.split()[1].split("@")[0] for line in lines if len(line.split()) > 8}
            return owners == set(map(address, nodes)) and b"cluster_state:ok" in node.client("CLUSTER", "INFO")

        for node in nodes:
            wait_until("the node knows the primaries", partial(knows_roles, node))
            node.client("TIMESERIES.REFRESHCLUSTER")
        for node in nodes:
            probe = partial(node.client.raw, "FT.SEARCH", "missing", "*")
            wait_until("the search module knows the shards", lambda probe=probe: b"index" in probe().lower())

    with ExitStack() as stack:
        primaries = start(redis)
        create = ["redis-cli", "--cluster", "create", *map(address, primaries), "--cluster-yes"]
        subprocess.run(create, check=True, stdout=subprocess.DEVNULL)
        settle(primaries)
        data = Data(primaries[0])
        for way, kind in (("cluster to Cairn", cairn), ("cluster to Redis", redis)):
            replicas = start(kind)
            with data.load(primaries[0]):
                for primary, replica in zip(primaries, replicas, strict=True):
                    tool("add", address(replica), address(primary), "--replica-of", primary.client("CLUSTER", "MYID"))
                    wait_until("the link is up", lambda it=replica: it.client.info("master_link_status") == "up")
            if kind is redis:
                change_indexes(primaries, replicas)
            expected = answers(primaries[0])
            for replica in replicas:
                replica.client("CLUSTER", "FAILOVER")
                wait_until("the replica has taken over", lambda it=replica: it.client.info("role") == "master")
            settle(replicas)
            for old in primaries:
                tool("remove", old.client("CLUSTER", "MYID"), address(replicas[0]))
            if kind is redis:
                # Its search module learns of new primaries some time later.
                wait_until("all shards count", lambda it=replicas[0]: it.client.raw(*COUNT) == b"*1\r\n:24\r\n")
            check(way, expected, replicas[0])
            primaries = replicas


def compare_command_lists(redis, cairn):
    with redis() as peer, cairn() as server:
        theirs, ours = (set(it.client.raw("COMMAND", "LIST").lower().split()[1:]) for it in (peer, server))
        lacking = {name.decode() for name in theirs - ours if not name.startswith((b"$", b"_ft."))}
        assert lacking == NOT_LISTED, lacking ^ NOT_LISTED
        print("ok  COMMAND LIST", flush=True)


def set_module_directives(redis, cairn):
    """Each directive of the modules is known, and takes the value that Redis has."""
    with redis() as peer:
        lines = peer.client.raw("CONFIG", "GET", "bf-*", "cf-*", "ts-*", "search-*").decode().split("\r\n")
    directives = dict(zip(lines[2::4], lines[4::4], strict=True))
    options = [word for name, value in directives.items() for word in (f"--{name}", value)]
    with cairn(*options) as server:
        lacking = [name for name in directives if server.client.raw("CONFIG", "GET", name) == b"*0\r\n"]
        assert len(directives) > 50 and not lacking, lacking
        print("ok  directives", flush=True)


def main():
    binary, folder = sys.argv[1:]
    options = ["--repl-diskless-sync-delay", 0]
    for name in MODULES:
        options += ["--loadmodule", Path(folder).resolve() / name]
    redis, cairn = (partial(Server, program, *options) for program in (REDIS, binary))
    compare_command_lists(redis, cairn)
    set_module_directives(redis, cairn)
    by_files(redis, cairn, binary)
    by_replication(redis, cairn)
    with_other_defaults(redis, cairn)
    as_cluster(redis, cairn, binary)
    print("6 passed, 0 failed")


if __name__ == "__main__":
    main()
