#!/usr/bin/env python3
"""Measures JSON documents beside Redis 8.8 with RedisJSON, and prints a table of docs/benchmarks.md.

    python3 benches/documents.py target/release/cairn-server MODULES    MODULES is a folder with rejson.so

The load comes from redis-benchmark, with 50 connections and pipelines of 32. The servers have one core, and no log
unless the row says so.
"""

import argparse
import json
import random
import re
import statistics
import subprocess
import tempfile
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from harness import cpu
from harness.command_rows import data_bytes
from harness.server import Program, Server, stop_all_at_exit

REDIS = Path(__file__).resolve().parent.parent / "tests" / "clients" / ".work" / "redis8" / "bin"
SERVER_CPU, LOAD_CPU = "0", "1"
FIRST_PORT = 21920
KEY = "doc:__rand_int__"
START_DOCUMENTS = 1_000_000


def text(value: object) -> str:
    return json.dumps(value, separators=(",", ":"))


def order(number: int) -> dict[str, object]:
    lines = [{"sku": f"P-{number}-{line}-###", "count": line + 1, "price": 19.99 + line} for line in range(2)]
    address = {"street": f"{number} Long Street ###", "city": "Lisbon", "zip": "1000-001"}
    return {"id": number, "paid": number % 2 == 0, "address": address, "lines": lines}


# In each document, ### becomes the number of its key. Redis keeps only one copy of equal strings.
RECORD = text({"alpha_3": "a###", "name": "Language ###", "scope": "I", "type": "L"})
USER = {"name": "Customer ###", "email": "customer###@example.com", "visits": 1234, "score": 87.5, "active": True}
SMALL = text(USER | {"tags": ["new", "mail"], "address": {"city": "Lisbon", "zip": "1000-001"}, "note": "since 2024"})
NESTED = text(USER | {"tags": ["new"], "orders": [order(number) for number in range(24)]})
OBJECTS = text([{"id": number, "price": number % 100 + 0.99, "name": f"item {number}"} for number in range(1000)])
HUGE = text({"orders": [order(number) for number in range(47_000)]})
FLOATS = text([random.Random(number).uniform(-1, 1) for number in range(384)])


@dataclass(frozen=True)
class Row:
    name: str
    document: str
    keys: int
    command: tuple[str, ...] = ()
    requests: int = 300_000
    has_log: bool = False


ROWS = (
    Row("JSON.SET, 200 bytes", SMALL, 100_000, ("JSON.SET", KEY, "$", SMALL.replace("###", "123"))),
    Row("JSON.GET, 200 bytes", SMALL, 100_000, ("JSON.GET", KEY)),
    Row("JSON.SET, 5 KB", NESTED, 5000, ("JSON.SET", KEY, "$", NESTED.replace("###", "123")), 20_000),
    Row("JSON.GET, 5 KB", NESTED, 5000, ("JSON.GET", KEY), 20_000),
    Row("JSON.SET of one path", NESTED, 5000, ("JSON.SET", KEY, "$.orders[12].address.city", '"Porto"'), 150_000),
    Row("JSON.GET of one path", NESTED, 5000, ("JSON.GET", KEY, "$.orders[12].address.city"), 150_000),
    Row("JSON.NUMINCRBY", SMALL, 100_000, ("JSON.NUMINCRBY", KEY, "$.visits", "1")),
    Row("JSON.ARRAPPEND", SMALL, 100_000, ("JSON.ARRAPPEND", KEY, "$.tags", '"more"')),
    Row("filter over 1,000 objects", OBJECTS, 100, ("JSON.GET", KEY, "$[?(@.price>99)].id"), 5000),
    Row("small change in 10 MB, log on", HUGE, 1, ("JSON.SET", KEY, "$.orders[30000].paid", "true"), has_log=True),
    Row("memory: record of 65 bytes", RECORD, 100_000),
    Row("memory: nested document of 5 KB", NESTED, 5000),
    Row("memory: 384 floats", FLOATS, 5000),
    Row("start with 1 million documents", SMALL, START_DOCUMENTS, has_log=True),
)

Start = Callable[[bool], Server]


def fill(server: Server, row: Row) -> None:
    code = (
        "for i = ARGV[2], ARGV[3] do redis.call('json.set', string.format('doc:%012d', i), '$', "
        "(string.gsub(ARGV[1], '###', i))) end"
    )
    for first in range(0, row.keys, 10_000):
        server.command("EVAL", code, "0", row.document, str(first), str(min(first + 10_000, row.keys) - 1))


def cpu_us(server: Server, row: Row, requests: int) -> float:
    """Returns the CPU time of the server for each request."""
    load = f"-p {server.port} -c 50 -P 32 -n {requests} -r {row.keys} -q".split()
    before, calls_before = cpu.sample(server.pid).total_ns, int(server.info("stats")["total_commands_processed"])
    command = ["taskset", "-c", LOAD_CPU, str(REDIS / "redis-benchmark"), *load, *row.command]
    subprocess.run(command, check=True, capture_output=True, timeout=300)
    calls = int(server.info("stats")["total_commands_processed"]) - calls_before
    return (cpu.sample(server.pid).total_ns - before) / 1000 / calls


def measure(row: Row, starts: Sequence[Start], round_count: int) -> tuple[list[float], str]:
    """Returns the median of each server, and its unit. The servers take turns."""
    with ExitStack() as stack:
        servers = [stack.enter_context(start(True)) for start in starts]
        for server in servers:
            fill(server, row)
            if row.has_log:
                server.command("BGREWRITEAOF")
            server.wait_until_quiet()
        if row.command:
            for server in servers:
                cpu_us(server, row, row.requests // 10)
            rounds = [[cpu_us(server, row, row.requests) for server in servers] for _ in range(round_count)]
            return [statistics.median(column) for column in zip(*rounds, strict=True)], "µs"
        if row.keys != START_DOCUMENTS:
            return [data_bytes(server) / row.keys for server in servers], "B"
    rounds = [[start_s(start) for start in starts] for _ in range(round_count)]
    return [statistics.median(column) for column in zip(*rounds, strict=True)], "s"


def start_s(start: Start) -> float:
    with start(False) as server:
        assert server.key_count() == START_DOCUMENTS
        return server.ready_s


def start_server(program: Program, port: int, folder: Path, row: Row, is_fresh: bool) -> Server:
    policy = "everysec" if row.has_log else None
    return Server(program, port, SERVER_CPU, folder / str(port), policy=policy, fresh=is_fresh)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("server", type=Path)
    parser.add_argument("modules", type=Path)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--match", default="", help="measure only the rows whose names match this expression")
    arguments = parser.parse_args()
    stop_all_at_exit()
    module = arguments.modules.resolve() / "rejson.so"
    redis = Program("Redis", str(REDIS / "redis-server"), ("--loadmodule", str(module)))
    programs = (redis, Program("Cairn", str(arguments.server.resolve())))
    print("| CPU time per command, memory per key, or time | Redis 8.8 | Cairn | ratio |\n|---|---:|---:|---:|")
    with tempfile.TemporaryDirectory() as folder:
        for row in (row for row in ROWS if re.search(arguments.match, row.name)):
            ports = enumerate(programs, FIRST_PORT)
            starts = [partial(start_server, program, port, Path(folder), row) for port, program in ports]
            (peer, own), unit = measure(row, starts, arguments.rounds)
            digits = 0 if unit == "B" else 2
            figures = " | ".join(f"{figure:.{digits}f} {unit}" for figure in (peer, own))
            print(f"| {row.name} | {figures} | {own / peer:.2f} x |", flush=True)


if __name__ == "__main__":
    main()
