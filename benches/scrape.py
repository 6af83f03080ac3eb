#!/usr/bin/env python3
"""Measures what a scrape of /metrics costs a server with 10 million keys. The argument is the server."""

import sys
import tempfile
import time
from collections.abc import Callable
from http.client import HTTPConnection
from pathlib import Path
from statistics import median

from harness import cpu
from harness.load import Load, LoadOptions
from harness.server import Program, Server, pin_self, stop_all_at_exit

KEYS = 10_000_000
PORT, METRICS_PORT = 22001, 22002
SCRAPES = 100
ROUNDS = 31


def scrape(connection: HTTPConnection) -> None:
    connection.request("GET", "/metrics")
    assert b"redis_up 1" in connection.getresponse().read()


def p99_us(load: Load, server: Server, connection: HTTPConnection | None) -> float:
    """Sends 20,000 requests in one second. With a connection, one scrape falls into this second."""

    def during_run(_end_phase: Callable[[], None]) -> None:
        time.sleep(0.4)
        if connection:
            scrape(connection)

    if connection:
        # The server closes a connection after a minute.
        connection.close()
        connection.connect()
    options = LoadOptions("get,set", 1, keys=KEYS, operations=20_000, rate=20_000, warmup_operations=2000)
    return float(load.run(server, options, during_run=during_run).latency_us["p99"])


def main(binary: Path) -> None:
    stop_all_at_exit()
    pin_self("1")
    load = Load(binary.parent / "examples" / "cairn-load", "1")
    program = Program("Cairn", str(binary), ("--metrics-port", str(METRICS_PORT)))
    with tempfile.TemporaryDirectory() as folder, Server(program, PORT, "0", Path(folder)) as server:
        load.run(server, LoadOptions("setex", keys=KEYS, operations=KEYS, order="sequential"))
        server.wait_until_quiet()
        connection, before = HTTPConnection("127.0.0.1", METRICS_PORT), cpu.sample(server.pid)
        for _ in range(SCRAPES):
            scrape(connection)
        print(f"CPU time of a scrape: {(cpu.sample(server.pid) - before).total_ns / 1e6 / SCRAPES:.2f} ms")
        rounds = [(p99_us(load, server, None), p99_us(load, server, connection)) for _ in range(ROUNDS)]
        without, scraped = (median(values) for values in zip(*rounds, strict=True))
        print(f"p99: {without:.0f} µs, with a scrape each second {scraped:.0f} µs, {scraped / without:.2f} x")


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve())
