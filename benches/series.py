#!/usr/bin/env python3
"""Measures time series beside Redis 8.8 with RedisTimeSeries, and prints tables of docs/benchmarks.md.

    python3 benches/series.py target/release/cairn-server MODULES    MODULES is a folder with redistimeseries.so

The servers have one core, and take turns. Commands arrive in pipelines of 32. The real measurements are the counters of
this machine in /proc, read 100 times a second while the other rows are measured.
"""

import re
import statistics
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from itertools import count
from pathlib import Path
from random import Random
from threading import Event, Thread

from harness import beside_module
from harness.pipelines import Command, ask, batches, cpu_s, report, used_bytes
from harness.server import Server

FIRST_PORT = 21970
SERIES = 100_000
START_MS, STEP_MS = 1_700_000_000_000, 1000
COUNTER = re.compile(r"^(\S+?):? +(\d+)", re.MULTILINE)

Samples = dict[str, list[tuple[int, str]]]


@contextmanager
def recording() -> Iterator[Samples]:
    samples: Samples = defaultdict(list)
    is_done = Event()

    def record() -> None:
        while not is_done.wait(0.01):
            now_ms = time.time_ns() // 1_000_000
            for name in ("stat", "meminfo", "vmstat"):
                for field, value in COUNTER.findall(Path("/proc", name).read_text()):
                    samples[f"{name}:{field}"].append((now_ms, value))

    thread = Thread(target=record)
    thread.start()
    try:
        yield samples
    finally:
        is_done.set()
        thread.join()


def run(servers: Sequence[Server], commands: Sequence[Command]) -> list[float]:
    load = batches(commands)
    return [cpu_s(server, load, has_background_work=True) for server in servers]


def measure(name: str, servers: Sequence[Server], rounds: int, make: Callable[[], Sequence[Command]]) -> None:
    """The first round warms up."""
    loads = (make() for _ in range(1 + rounds))
    times = [[1e6 * seconds / len(load) for seconds in run(servers, load)] for load in loads][1:]
    report(name, [statistics.median(one) for one in zip(*times, strict=True)], "µs")


def writes(servers: Sequence[Server], rounds: int, random: Random) -> None:
    ticks, keys = count(START_MS, STEP_MS), [f"sensor:{number}" for number in range(SERIES)]

    def samples() -> list[list[str]]:
        """Returns eight samples for each series. So four rounds include one step of compression in Cairn."""
        times = [str(next(ticks)) for _ in range(8)]
        return [[key, now, f"{random.gauss(20, 1):.1f}"] for now in times for key in random.sample(keys, SERIES)]

    def adds() -> list[Command]:
        return [["TS.ADD", *sample] for sample in samples()]

    def madds() -> list[Command]:
        words = [word for sample in samples() for word in sample]
        return [["TS.MADD", *words[start : start + 30]] for start in range(0, len(words), 30)]

    run(servers, [["TS.CREATE", key, "LABELS", "id", key, "room", str(hash(key) % 100)] for key in keys])
    measure("TS.ADD", servers, rounds, adds)
    measure("TS.MADD with ten samples", servers, rounds, madds)
    run(servers, [["TS.CREATE", f"{key}:mean"] for key in keys])
    run(servers, [["TS.CREATERULE", key, f"{key}:mean", "AGGREGATION", "avg", "8000"] for key in keys])
    for server in servers:
        ask(server, "CONFIG", "SET", "appendonly", "yes")
        server.wait_until_quiet()
    measure("TS.ADD with a rule and the log", servers, rounds, adds)
    measure("TS.MADD with a rule and the log", servers, rounds, madds)
    for server in servers:
        ask(server, "CONFIG", "SET", "appendonly", "no")


def fill(servers: Sequence[Server], samples: Samples) -> None:
    run(servers, [["TS.CREATE", key, "LABELS", "id", key, "all", "1"] for key in samples])
    for key, rows in samples.items():
        words = [word for timestamp, value in rows for word in (key, str(timestamp), value)]
        load = batches([["TS.MADD", *words[start : start + 3000]] for start in range(0, len(words), 3000)])
        for server in servers:
            cpu_s(server, load)


def walk(random: Random, length: int) -> list[tuple[int, str]]:
    return [(START_MS + STEP_MS * step, f"{random.gauss(20, 1):.1f}") for step in range(length)]


def reads(servers: Sequence[Server], rounds: int, random: Random) -> None:
    fill(servers, {"long": walk(random, 1_000_000)})
    command = "TS.RANGE long - + AGGREGATION avg 3600000".split()
    measure("TS.RANGE: hourly means of 1 million samples", servers, rounds, lambda: 32 * [command])
    flush(servers)
    fill(servers, {f"s{number}": walk(random, 1000) for number in range(1000)})
    for name, options in (
        ("means of minutes", "- + AGGREGATION avg 60000 FILTER all=1"),
        ("the same with GROUPBY", "- + AGGREGATION avg 60000 FILTER all=1 GROUPBY all REDUCE max"),
        ("the last minute", f"{START_MS + 940 * STEP_MS} + FILTER all=1"),
    ):
        load = 32 * [["TS.MRANGE", *options.split()]]
        measure(f"TS.MRANGE over 1,000 series: {name}", servers, rounds, load.copy)


def flush(servers: Sequence[Server]) -> None:
    for server in servers:
        ask(server, "FLUSHALL", "SYNC")


def memory(name: str, servers: Sequence[Server], samples: Samples, divisor: int) -> None:
    flush(servers)
    before = [used_bytes(server) for server in servers]
    fill(servers, samples)
    report(name, [(used_bytes(server) - start) / divisor for server, start in zip(servers, before, strict=True)], "B")


def main() -> None:
    random = Random(1)
    with beside_module.start(__doc__, "redistimeseries.so", FIRST_PORT) as (servers, round_count):
        print("| CPU time per command | Redis 8.8 | Cairn | ratio |\n|---|---:|---:|---:|")
        with recording() as counters:
            writes(servers, round_count, random)
            flush(servers)
            reads(servers, round_count, random)
        changing = {key: rows for key, rows in counters.items() if len({value for _, value in rows}) > 100}
        length = sum(map(len, changing.values()))
        print("\n| memory | Redis 8.8 | Cairn | ratio |\n|---|---:|---:|---:|")
        memory(f"a sample of {len(changing)} counters that change", servers, changing, length)
        short = {f"short:{number}": walk(random, 10) for number in range(5000)}
        memory("a series with ten samples and two labels", servers, short, len(short))


if __name__ == "__main__":
    main()
