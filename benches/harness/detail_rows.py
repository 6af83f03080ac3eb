"""The rows of `make bench-details`: replication, clusters, stalls and disk space."""

import sys
from functools import partial

from . import background, cluster, collections, disk, full_sync, moves, priority, publish, replication, stall
from .command_rows import TURNS, cpu_rounds
from .load import Load, LoadOptions
from .row import BOTH_CORES, Figure, Rounds, Row, Start

CLUSTER_MODE = ("--cluster-enabled", "yes")
BUS_NODES = 100
LARGE_KEYS = 5_000_000


def _cluster(start: Start, primaries: int = 3, replicas: int = 0) -> cluster.Cluster:
    return cluster.Cluster(lambda after: start(True, BOTH_CORES, after, 1, CLUSTER_MODE), primaries, replicas)


def _failover(start: Start, _load: Load) -> Rounds:
    nodes = _cluster(start, replicas=1)
    while True:
        yield (nodes.failover_s(),)


def _reshard(start: Start, load: Load) -> Rounds:
    nodes = _cluster(start)
    nodes.fill(load)
    while True:
        for is_return in (False, True):
            yield (nodes.reshard_s(load, is_return),)


def _move(case: moves.Case, time_target: float | None, wait_target_ms: int) -> Row:
    def work(start: Start, load: Load) -> Rounds:
        stall.touch_memory()
        mover = moves.Mover(case, _cluster(start), load)
        while True:
            found = mover.one_round()
            yield (found["seconds"], found["writer_wait_ms"], found["p99_ratio"], found["source_extra_mb"])

    figures = (
        Figure(f"move of {case.name}", "s", time_target),
        Figure("longest wait of a writer to these slots", "ms", wait_target_ms, is_absolute=True),
        Figure("p99 of other clients, over before", "x", 1.5, is_absolute=True),
        Figure("more memory on the source", "MB", 64, is_absolute=True),
    )
    return Row(figures, work)


def _publish(pipeline: int, start: Start, _load: Load) -> Rounds:
    nodes = _cluster(start).nodes
    while True:
        found = publish.measure(nodes, pipeline)
        yield (1e6 / found["per_s"], found["cpu_us"])


def _idle_bus(start: Start, _load: Load) -> Rounds:
    nodes = _cluster(start, BUS_NODES // 2, 1)
    found = nodes.idle_load()
    # The traffic is counted for the whole machine.
    for node in nodes.nodes:
        node.kill()
    yield (found["sent_kb"], found["cpu_ms"])


def _cluster_mode(start: Start, load: Load) -> Rounds:
    servers = [start(), start(directives=CLUSTER_MODE)]
    cluster.take_all_slots(servers[1])
    for server in servers:
        load.fill(server, LoadOptions(), LoadOptions().keys)
    rounds = (cpu_rounds(load, server, LoadOptions("get,set")) for server in servers)
    return ((on / off,) for (off,), (on,) in zip(*rounds, strict=True))


def _always(pipeline: int, start: Start, load: Load) -> Rounds:
    server = start(True, directives=("--appendfsync", "always"))
    while True:
        yield (1e6 / load.run(server, LoadOptions("set", pipeline, seconds=2)).throughput,)


def _disk(start: Start, load: Load) -> Rounds:
    found = disk.after_overwrites(load, start(True), LARGE_KEYS)
    yield (found["disk_bytes"] / found["data_bytes"],)


def _rewrite(start: Start, load: Load) -> Rounds:
    server = start(True, BOTH_CORES, directives=("--auto-aof-rewrite-percentage", "0"))
    load.fill(server, LoadOptions(), LARGE_KEYS)
    while True:
        job = background.one_job(load, server, "BGREWRITEAOF", LARGE_KEYS)
        yield (job["to_s"] - job["from_s"], job["during"]["longest_us"] / 1e3, job["extra_bytes"] / 1e6)


def _growing_slot(start: Start, load: Load) -> Rounds:
    stall.touch_memory()
    urgent_load = Load(load.binary, load.cpus)
    urgent_load.high_priority = True
    while True:
        server = start()
        priority.raise_group(server.pid)
        found = stall.one_round(urgent_load, server)
        server.kill()
        yield (found["growth"]["longest_us"] / 1e3, found["steady"]["longest_us"] / 1e3)


def _huge_collection(kind: collections.Kind, start: Start, _load: Load) -> Rounds:
    server = start(cpus=BOTH_CORES, workers=None)
    priority.raise_group(server.pid)
    phases = collections.one_type(server, kind, collections.MEMBERS, partial(print, file=sys.stderr))
    server.kill()
    counted = [phase for phase in phases if phase["phase"] not in (*collections.BASELINES, collections.LONG_COMMAND)]
    yield (max(phase["same_worker"]["net_us"] for phase in counted) / 1e3,)


_REPLICATION_ROWS = (*replication.DETAIL_ROWS, *full_sync.ROWS)
_CLUSTER_ROWS = (
    Row((Figure("from kill -9 of a primary until its replica accepts writes", "s", None),), _failover, rounds_max=3),
    Row((Figure("`redis-cli --cluster reshard` of 1,000 slots with 160,000 keys", "s", None),), _reshard),
    _move(moves.MANY_KEYS, 0.5, 20),
    _move(moves.HUGE_KEY, None, 50),
    *(
        Row(
            (
                Figure(f"PUBLISH to two other nodes, pipeline {pipeline}", "µs of wall time", None),
                Figure("CPU time of all nodes", "µs", None),
            ),
            partial(_publish, pipeline),
        )
        for pipeline in publish.LOADS
    ),
    Row(
        (Figure(f"an idle node among {BUS_NODES} sends", "KB/s", None), Figure("its CPU time", "ms/s", None)),
        _idle_bus,
        rounds_max=1,
    ),
    Row((Figure("CPU time in cluster mode, over none", "x", None),), _cluster_mode, turns=TURNS),
)
_LOG_ROWS = (
    *(
        Row(
            (Figure(f"SET with `appendfsync always`, pipeline {pipeline}", "µs of wall time", None),),
            partial(_always, pipeline),
        )
        for pipeline in (1, 32)
    ),
    Row((Figure("disk space after ten overwrites, over the data", "x", None),), _disk, rounds_max=1),
    Row(
        (
            Figure("BGREWRITEAOF under load", "s", None),
            Figure("longest wait of a client", "ms", None),
            Figure("more memory", "MB", None),
        ),
        _rewrite,
        rounds_max=1,
    ),
    Row(
        (
            Figure("longest wait while one slot grows to 5 million keys", "ms", None),
            Figure("the same without growth", "ms", None),
        ),
        _growing_slot,
        rounds_max=3,
    ),
    *(
        Row(
            (Figure(f"longest wait while a {kind.name} grows to 10 million items and is deleted", "ms", 2, True),),
            partial(_huge_collection, kind),
            rounds_max=1,
        )
        for kind in collections.KINDS
    ),
)
TABLES = {"Replication": _REPLICATION_ROWS, "Clusters": _CLUSTER_ROWS, "The log and long waits": _LOG_ROWS}
