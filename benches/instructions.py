#!/usr/bin/env python3
"""Counts the instructions that builds of cairn-server need for a command, with valgrind.

    python3 benches/instructions.py target/release/cairn-server OLD_BUILD

Unlike a time, the count does not depend on the load of the machine. It leaves out the kernel and cache misses.
The second table counts the atomic instructions: each lock that a command takes, and each write to a shared counter.
"""

import argparse
import re
import shlex
import subprocess
import tempfile
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

from harness.load import Load, LoadOptions
from harness.server import Program, Server, stop_all_at_exit

PORT = 21950
KEYS = 20_000
ROWS = {
    "GET": LoadOptions("get", keys=KEYS, operations=64_000),
    "SET": LoadOptions("set", keys=KEYS, operations=64_000),
    "INCR": LoadOptions("incr", prefix="num:", keys=KEYS, operations=64_000),
    "HSET": LoadOptions("hset", prefix="map:", keys=KEYS, operations=64_000),
    "GET, pipeline 1": LoadOptions("get", 1, keys=KEYS, operations=16_000),
}


def enable_all(server: Server, replica: Server) -> None:
    """Turns on the features that could make workers share memory."""
    server.command("CONFIG", "SET", "appendonly", "yes", "maxmemory", "4gb", "notify-keyspace-events", "KEA")
    server.wait_for("persistence", "aof_rewrite_in_progress", "0")
    replica.command("REPLICAOF", "127.0.0.1", str(server.port))
    replica.wait_for("replication", "master_link_status", "up")


def count(binary: Path, load: Load, folder: Path, has_all_features: bool) -> list[list[float]]:
    """Returns all instructions and the atomic ones, for one command of each row. Leaves the profiles in `folder`."""
    folder.mkdir(parents=True)
    wrapper, profile = folder / "server", folder / "profile"
    valgrind = ["valgrind", "--tool=callgrind", "--collect-bus=yes", f"--callgrind-out-file={profile}", str(binary)]
    wrapper.write_text(f'#!/bin/sh\nexec {shlex.join(valgrind)} "$@"\n')
    wrapper.chmod(0o755)
    counts = []
    with ExitStack() as stack:
        server = stack.enter_context(Server(Program(binary.name, str(wrapper)), PORT, "0-1", folder / "data"))
        if has_all_features:
            replica = Server(Program(binary.name, str(binary)), PORT + 1, "0-1", folder / "replica")
            enable_all(server, stack.enter_context(replica))
        for number, options in enumerate(ROWS.values(), 1):
            fill = "set" if options.mix == "get" else options.mix
            load.run(server, replace(options, mix=fill, pipeline=32, operations=KEYS, order="sequential"))
            subprocess.run(["vgdb", f"--pid={server.pid}", "zero"], check=True, capture_output=True)
            load.run(server, options)
            subprocess.run(["vgdb", f"--pid={server.pid}", "dump"], check=True, capture_output=True)
            totals = re.findall(r"^totals: (.*)", profile.with_suffix(f".{number}").read_text(), re.MULTILINE)[0]
            counts.append([int(total) / options.operations for total in totals.split()])
    return counts


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("servers", type=Path, nargs="+", help="examples/cairn-load must be beside the first one")
    parser.add_argument("--profiles", type=Path, help="an empty directory that keeps the profiles")
    parser.add_argument("--all-features", action="store_true", help="with log, replica, maxmemory and keyspace events")
    arguments = parser.parse_args()
    stop_all_at_exit()
    load = Load(arguments.servers[0].parent / "examples" / "cairn-load", "0-1")
    with tempfile.TemporaryDirectory() as temporary:
        folder = arguments.profiles or Path(temporary)
        counts = [
            count(path.resolve(), load, folder / str(number), arguments.all_features)
            for number, path in enumerate(arguments.servers)
        ]
    for column, digits in enumerate((0, 2)):
        for name, *rows in zip(ROWS, *counts, strict=True):
            found = [row[column] for row in rows]
            cells = " | ".join(f"{one:.{digits}f}" for one in found)
            print(f"| {name} | {cells} | {found[0] / found[-1]:.2f} x |")
        print()


if __name__ == "__main__":
    main()
