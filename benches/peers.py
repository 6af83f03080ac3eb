#!/usr/bin/env python3
"""`make bench`: measures cairn-server beside Redis 8.8 and Valkey 9.1, and prints a table.

A run of all rows with several rounds also writes its tables to docs/benchmarks.md, and the picture docs/speed.svg.
With --details, it measures the tables of replication, clusters and the log. benches/README.md has the method.
"""

import argparse
import itertools
import re
import resource
import sys
import tempfile
from collections import deque
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path

from harness import command_rows, detail_rows, ordinary_day, report
from harness.load import Load
from harness.row import LOAD_CORE, SERVER_CORE, Rounds, Row
from harness.server import HarnessError, Program, Server, pin_self, stop_all_at_exit

ROOT = Path(__file__).resolve().parent.parent
INSTALLED = ROOT / "tests" / "clients" / ".work"
PEERS = {
    "redis": Program("Redis", str(INSTALLED / "redis8" / "bin" / "redis-server")),
    "valkey": Program("Valkey", str(INSTALLED / "valkey" / "bin" / "valkey-server")),
}
PAGE = ROOT / "docs" / "benchmarks.md"
WORK = ROOT / "benches" / ".work"
# The bus of a node adds 10,000 to its port, and must stay below the ports that the kernel gives to clients.
PORTS = itertools.count(12001)


def _step_concurrently(works: list[Rounds]) -> list[tuple[float, ...]]:
    """Measures one round of each work. Each round must start its own servers, because they end with its thread."""
    with ThreadPoolExecutor(len(works)) as threads:
        return list(threads.map(next, works))


def measure(row: Row, programs: dict[str, Program], load: Load, round_count: int) -> list[report.Result]:
    """Measures the programs in turn. Each round begins with another one. The keys are the fields of a result."""
    with tempfile.TemporaryDirectory(dir=WORK) as folder, ExitStack() as stack:

        def start(
            program: Program,
            has_log: bool = False,
            cpus: str = SERVER_CORE,
            after: Server | None = None,
            workers: int | None = 1,
            directives: tuple[str, ...] = (),
            binary: Path | None = None,
        ) -> Server:
            port, policy = after.port if after else next(PORTS), "everysec" if has_log else None
            program = replace(program, binary=str(binary or program.binary), extra=directives)
            directory = Path(folder) / str(port)
            server = Server(program, port, cpus, directory, workers, policy=policy, fresh=after is None)
            stack.callback(server.kill)
            return server

        works = {side: row.work(partial(start, program), load) for side, program in programs.items()}
        rounds: dict[str, list[tuple[float, ...]]] = {side: [] for side in works}
        sides = deque(works)
        for _ in range(min(round_count, row.rounds_max or round_count) * row.turns):
            steps = [works[side] for side in sides]
            values = _step_concurrently(steps) if row.is_concurrent else map(next, steps)
            for side, figures in zip(sides, values, strict=True):
                rounds[side].append(figures)
            sides.rotate(-1)
    return [
        report.Result(figure, **{side: [one[at] for one in found] for side, found in rounds.items()})
        for at, figure in enumerate(row.figures)
    ]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("server", type=Path, help="the measured server")
    parser.add_argument("--load", type=Path, help="the load generator (default: examples/cairn-load beside the server)")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--match", default="", help="measure only the rows whose names match this expression")
    parser.add_argument("--before", type=Path, help="an earlier build, which is measured too")
    parser.add_argument("--details", action="store_true", help="measure replication, clusters and stalls")
    arguments = parser.parse_args()
    paths = {"cairn": arguments.server, "earlier_cairn": arguments.before}
    builds = {side: Program("Cairn", str(path.resolve())) for side, path in paths.items() if path}
    tables = detail_rows.TABLES if arguments.details else ordinary_day.TABLES | command_rows.TABLES
    writes_page = not arguments.match and not arguments.before and arguments.rounds > 1
    if writes_page:
        # A run takes hours, so a renamed heading must fail before it.
        report.check(tables, PAGE)
    load = Load(arguments.load or arguments.server.parent / "examples" / "cairn-load", LOAD_CORE)
    # The subscribers need more open files than the usual soft limit.
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    WORK.mkdir(exist_ok=True)
    stop_all_at_exit()
    pin_self(LOAD_CORE)
    results: dict[str, list[report.Result]] = {heading: [] for heading in tables}
    print(report.HEAD)
    for heading, rows in tables.items():
        for row in rows:
            if any(re.search(arguments.match, figure.name) for figure in row.figures):
                for result in measure(row, PEERS | builds if row.has_peers else builds, load, arguments.rounds):
                    print(result.line() + result.remarks(), flush=True)
                    results[heading].append(result)
    if writes_page:
        report.write(results, arguments.rounds, PAGE)


if __name__ == "__main__":
    try:
        main()
    except HarnessError as error:
        sys.exit(f"peers.py: {error}")
