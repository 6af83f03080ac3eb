#!/usr/bin/env python3
"""Measures the commands that Redis 7 lacks, and TLS, beside Redis 8.8 and Valkey 9.1.

It prints the figures of "Newer commands" and "TLS" in docs/benchmarks.md:

    python3 benches/newer.py target/release/cairn-server
    python3 benches/newer.py target/release/cairn-server --match TLS --before OLD_BUILD

The load comes from redis-benchmark, which can send any command and can use TLS. The servers have no log.
"""

import argparse
import os
import re
import statistics
import subprocess
import tempfile
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from harness import cpu, report
from harness.command_rows import data_bytes
from harness.server import Program, Server, stop_all_at_exit

PEERS = Path(__file__).resolve().parent.parent / "tests" / "clients" / ".work"
SERVER_CPU, LOAD_CPU = "0", "1"
FIRST_PORT = 21900
TLS_PORT_OFFSET = 10
KEYS = 100_000
VALUE = "x" * 16
RANDOM = "__rand_int__"
BOTH = ("redis8", "valkey")
CLIENT_OPENSSL_CONFIG = "openssl_conf = init\n[init]\nssl_conf = ssl\n[ssl]\nsystem_default = tls\n[tls]\nGroups = {}\n"


@dataclass(frozen=True)
class Row:
    """A measured command. `fill` is Lua code that runs for each `i` below KEYS. `n` is `i` with 12 digits."""

    name: str
    command: str
    fill: str = ""
    requests: int = 200_000
    pipeline: int = 32
    has_tls: bool = False
    peers: tuple[str, ...] = ("redis8",)
    # How many different random numbers the command gets.
    numbers: int = KEYS
    # What the memory after the fill is divided into, if it is reported.
    unit: str = ""
    keeps_connections: bool = True
    # The only key exchange that the client offers. Without it, the OpenSSL of each server chooses its own.
    tls_group: str = ""


ARRAY = f"redis.call('arset', 'a', i, '{VALUE}')"
SMALL_ARRAYS = f"redis.call('arset', 'a:' .. n, 0, 1, 2, '{VALUE}')"
NUMBERS = "redis.call('arset', 'a', i, i)"
FLOATS = "redis.call('arset', 'a', i, i .. '.25')"
STRINGS = f"redis.call('set', 'key:' .. n, '{VALUE * 4}')"
PENDING = (
    "redis.call('xadd', 's', i .. '-1', 'f', 'v') redis.pcall('xgroup', 'create', 's', 'g', 0) "
    "redis.call('xreadgroup', 'group', 'g', 'c', 'streams', 's', '>')"
)
ROWS = (
    Row("ARGET", f"ARGET a {RANDOM}", ARRAY, unit="element of 16 bytes"),
    Row("ARSET", f"ARSET a {RANDOM} {VALUE}", ARRAY),
    Row("ARINSERT", f"ARINSERT a {VALUE}"),
    Row("ARRING, 1,000 rings", f"ARRING a:{RANDOM} 100 {VALUE}", numbers=1000),
    Row("ARGETRANGE of 100", "ARGETRANGE a 500 599", ARRAY, 30_000),
    Row("AROP SUM of 1,000 integers", "AROP a 0 999 SUM", NUMBERS, 10_000, unit="small integer"),
    Row("AROP SUM of 1,000 floats", "AROP a 0 999 SUM", FLOATS, 5_000),
    Row("ARGREP MATCH of 1,000", "ARGREP a 0 999 MATCH xy", ARRAY, 5_000),
    Row("ARGREP RE of 1,000", "ARGREP a 0 999 RE x[y-z]+", ARRAY, 2_000),
    Row("ARCOUNT", f"ARCOUNT a:{RANDOM}", SMALL_ARRAYS, unit="array of 3 elements"),
    Row("XADD IDMP", f"XADD s IDMP p {RANDOM} * f {VALUE}"),
    Row("XADD IDMPAUTO", f"XADD s IDMPAUTO p * f {RANDOM}"),
    Row("XNACK", f"XNACK s g FAIL IDS 1 {RANDOM}-1", PENDING),
    Row("XREADGROUP CLAIM", "XREADGROUP GROUP g c COUNT 1 CLAIM 0 STREAMS s >", PENDING),
    Row("XACKDEL", f"XACKDEL s g IDS 1 {RANDOM}-1", PENDING, 100_000),
    Row("INCREX", f"INCREX key:{RANDOM} EX 1000"),
    Row("DELIFEQ", f"DELIFEQ key:{RANDOM} other", STRINGS, peers=("valkey",)),
    Row("GET over TLS", f"GET key:{RANDOM}", STRINGS, 3_000_000, has_tls=True, peers=BOTH),
    Row("GET over TLS, pipeline 1", f"GET key:{RANDOM}", STRINGS, 200_000, 1, True, BOTH),
    Row("new connection with TLS", "PING", "", 500, 1, True, BOTH, keeps_connections=False),
    Row("new connection with TLS, X25519", "PING", "", 500, 1, True, BOTH, keeps_connections=False, tls_group="X25519"),
)


def fill(server: Server, row: Row) -> None:
    """Replaces the data of the server."""
    server.command("FLUSHALL", "SYNC")
    code = f"for i = 0, {KEYS - 1} do local n = string.format('%012d', i) {row.fill} end"
    server.command("EVAL", code, "0")


def cpu_us(server: Server, row: Row, requests: int) -> float:
    """Returns the CPU time of the server for each request."""
    where = f"--tls --insecure -p {server.port + TLS_PORT_OFFSET}" if row.has_tls else f"-p {server.port}"
    how = f"-c 50 -k {int(row.keeps_connections)} -n {requests} -P {row.pipeline} -r {row.numbers}"
    load = f"{where} {how} -q {row.command}".split()
    before = cpu.sample(server.pid).total_ns
    program = str(PEERS / "redis8" / "bin" / "redis-benchmark")
    with tempfile.NamedTemporaryFile("w", buffering=1) as config:
        config.write(CLIENT_OPENSSL_CONFIG.format(row.tls_group))
        environment = os.environ | ({"OPENSSL_CONF": config.name} if row.tls_group else {})
        command = ["taskset", "-c", LOAD_CPU, program, *load]
        subprocess.run(command, env=environment, check=True, capture_output=True, timeout=300)
    return (cpu.sample(server.pid).total_ns - before) / 1000 / requests


def measure(row: Row, cairn: Server, peers: Sequence[Server], round_count: int) -> None:
    servers = [cairn, *peers]
    times: list[list[float]] = [[] for _ in servers]
    for _ in range(round_count):
        for server, found in zip(servers, times, strict=True):
            fill(server, row)
            cpu_us(server, row, row.requests // 10)
            found.append(cpu_us(server, row, row.requests))
    own, *others = (statistics.median(found) for found in times)
    print(f"| {row.name} | {min(others):.2f} µs | {own:.2f} µs | {own / min(others):.2f} x |", flush=True)
    if row.unit:
        sizes = [data_bytes(server) / KEYS for server in servers]
        print(f"| memory: {row.unit} | {sizes[1]:.1f} B | {sizes[0]:.1f} B | {sizes[0] / sizes[1]:.2f} x |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("server", type=Path)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--match", default="", help="measure only the rows whose names match this expression")
    parser.add_argument("--before", type=Path, help="compare with this build of Cairn, and not with the peers")
    arguments = parser.parse_args()
    stop_all_at_exit()
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        certificate, key = f"{folder}/tls.crt", f"{folder}/tls.key"
        make = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=bench".split()
        subprocess.run([*make, "-out", certificate, "-keyout", key], check=True, capture_output=True)
        binaries = {
            "cairn": arguments.server.resolve(),
            "redis8": PEERS / "redis8" / "bin" / "redis-server",
            "valkey": PEERS / "valkey" / "bin" / "valkey-server",
        }
        if arguments.before:
            binaries = {"cairn": binaries["cairn"], "before": arguments.before.resolve()}
        servers: dict[str, Server] = {}
        for port, (name, binary) in enumerate(binaries.items(), FIRST_PORT):
            files = ("--tls-cert-file", certificate, "--tls-key-file", key)
            options = ("--tls-port", str(port + TLS_PORT_OFFSET), "--tls-auth-clients", "no", *files)
            server = Server(Program(name, str(binary), options), port, SERVER_CPU, Path(folder) / name)
            servers[name] = stack.enter_context(server)
        baseline = "the old build" if arguments.before else "the better peer"
        print(f"| CPU time per request, or memory | {baseline} | Cairn | ratio |\n|---|---:|---:|---:|")
        for row in ROWS:
            if re.search(arguments.match, row.name):
                others = [servers[name] for name in (("before",) if arguments.before else row.peers)]
                measure(row, servers["cairn"], others, arguments.rounds)
        print(f"\n{report.source(arguments.rounds)}")


if __name__ == "__main__":
    main()
