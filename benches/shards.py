#!/usr/bin/env python3
"""Measures `standalone-port` of three shards beside twemproxy with three Redis 8.8 servers.

    python3 benches/shards.py target/release/cairn-server
    python3 benches/shards.py target/release/cairn-server --quick --only cpu

The program `cairn` must be in the folder of the server. benches/README.md describes the method.
"""

import argparse
import os
import resource
import signal
import sys
import time
from collections.abc import Sequence
from contextlib import ExitStack, closing
from pathlib import Path
from statistics import median, quantiles

from groups import (
    CPU_ROUNDS,
    FILL_BATCH,
    KEYS,
    QUICK_CPU_ROUNDS,
    VALUE,
    Endpoint,
    compare,
    find_twemproxy,
    run,
    scratch,
    start_twemproxy,
    verdict,
)
from harness import report
from harness.beside_module import LOAD_CPU, REDIS, SERVER_CPU
from harness.server import HarnessError, Program, Server, pin_self, stop_all_at_exit

# The import of `harness` adds the folder of this module to the path.
from cairn_harness import LOOPBACK, Client  # isort: skip

FIRST_PORT, FIRST_REDIS_PORT, STANDALONE_OFFSET = 22201, 22141, 50
SHARDS = 3
# The highest ratio of CPU times, for each pipeline.
TARGETS = {1: 0.8, 32: 0.5}
MGET = {"MGET of ten keys": ("MGET", *["key:__rand_int__"] * 10)}
MGET_TARGETS = {1: 0.5}
P99_TARGET, PAUSED_TARGET = 1.0, 2.0
LATENCY_REQUESTS, LATENCY_PAUSE_S = 1000, 0.0005
# The first two keys are on the first two of three shards, and the third key is on the last one.
HEALTHY_KEYS, PAUSED_KEY = ("b", "c"), "a"
WAITING_CLIENTS = 50
MANY_SHARDS, CLIENT_COUNTS, KEYS_PER_CLIENT = 30, (100, 10_000), 3


def key(number: int) -> str:
    return f"key:{number:012}"


def start_shards(stack: ExitStack, folder: Path, binary: Path, count: int) -> list[Server]:
    nodes: list[Server] = []
    for port in range(FIRST_PORT, FIRST_PORT + count):
        options = f"--cluster-enabled yes --standalone-port {port + STANDALONE_OFFSET} --maxclients 11000"
        program = Program("Cairn", str(binary), tuple(options.split()))
        nodes.append(Server(program, port, SERVER_CPU, folder / str(port)))
        stack.callback(nodes[-1].kill)
    run(binary.with_name("cairn"), "cluster", "create", *(f"{LOOPBACK}:{node.port}" for node in nodes))
    return nodes


def start_peer(stack: ExitStack, folder: Path) -> Endpoint:
    ports = range(FIRST_REDIS_PORT, FIRST_REDIS_PORT + SHARDS)
    servers = [Server(Program("Redis", str(REDIS), ()), port, SERVER_CPU, folder / str(port)) for port in ports]
    for server in servers:
        stack.callback(server.kill)
    proxy = start_twemproxy(stack, folder, find_twemproxy(), ports)
    return Endpoint("twemproxy with Redis", proxy.port, (proxy.process.pid, *(server.pid for server in servers)))


def fill(port: int) -> None:
    with closing(Client(port)) as client:
        for first in range(0, KEYS, FILL_BATCH):
            client.run_all([("SET", key(number), VALUE) for number in range(first, first + FILL_BATCH)])


def p99_us(port: int, keys: Sequence[str]) -> float:
    """One client reads these keys in turn, with a pause after each reply."""
    times_ns = []
    with closing(Client(port)) as client:
        for name in keys[:100]:
            client.run("GET", name)
        for number in range(LATENCY_REQUESTS):
            time.sleep(LATENCY_PAUSE_S)
            began_ns = time.perf_counter_ns()
            client.run("GET", keys[number % len(keys)])
            times_ns.append(time.perf_counter_ns() - began_ns)
    return quantiles(times_ns, n=100)[-1] / 1000


def print_latency(name: str, pairs: Sequence[tuple[float, float]], target: float) -> None:
    """Each pair has the baseline and the measured value of one round."""
    (base, own), (low, ratio, high) = zip(*pairs, strict=True), quantiles(own / base for base, own in pairs)
    print(f"| {name} | {median(base):.0f} µs | {median(own):.0f} µs | {ratio:.2f} x ({low:.2f} to {high:.2f}) "
          f"| {verdict(ratio, target, 'x')} |", flush=True)


def p99_during_pause(port: int, paused: Server) -> float:
    with ExitStack() as stack:
        waiting = [stack.enter_context(closing(Client(port))) for _ in range(WAITING_CLIENTS)]
        paused.process.send_signal(signal.SIGSTOP)
        stack.callback(paused.process.send_signal, signal.SIGCONT)
        for client in waiting:
            client.socket.sendall(f"GET {PAUSED_KEY}\r\n".encode())
        return p99_us(port, HEALTHY_KEYS)


def measure(binary: Path, round_count: int, only: str | None) -> None:
    print("| three shards | baseline | measured | ratio | target |\n|---|---:|---:|---:|---|")
    with scratch() as (stack, folder):
        nodes, peer = start_shards(stack, folder, binary, SHARDS), start_peer(stack, folder)
        own = Endpoint("Cairn", FIRST_PORT + STANDALONE_OFFSET, tuple(node.pid for node in nodes))
        for endpoint in (own, peer):
            fill(endpoint.port)
        if only != "latency":
            compare(own, peer, TARGETS, round_count)
            compare(own, peer, MGET_TARGETS, round_count, MGET)
        if only != "cpu":
            keys = [key(number) for number in range(LATENCY_REQUESTS)]
            pairs = [(p99_us(peer.port, keys), p99_us(own.port, keys)) for _ in range(round_count)]
            print_latency(f"p99 of one client: Cairn over {peer.name}", pairs, P99_TARGET)
            pairs = [
                (p99_us(own.port, HEALTHY_KEYS), p99_during_pause(own.port, nodes[-1])) for _ in range(round_count)
            ]
            print_latency("p99 for healthy shards: during a pause over before", pairs, PAUSED_TARGET)
    print(f"\n{report.source(round_count)}\nThe brackets have the middle half of the ratios.\n")


def count_links(binary: Path) -> None:
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    print(f"| clients of one node of {MANY_SHARDS} shards | its other sockets |\n|---:|---:|")
    with scratch() as (stack, folder):
        entry = start_shards(stack, folder, binary, MANY_SHARDS)[0]
        for number in range(max(CLIENT_COUNTS)):
            client = stack.enter_context(closing(Client(FIRST_PORT + STANDALONE_OFFSET)))
            client.run("MGET", *(key(number * KEYS_PER_CLIENT + at) for at in range(KEYS_PER_CLIENT)))
            if number + 1 in CLIENT_COUNTS:
                files = [os.readlink(path) for path in Path(f"/proc/{entry.pid}/fd").iterdir()]
                print(f"| {number + 1:,} | {sum(name.startswith('socket:') for name in files) - number - 1} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("server", type=Path)
    parser.add_argument("--quick", action="store_true", help="run fewer rounds")
    parser.add_argument("--only", choices=("cpu", "latency", "links"), help="run only this part")
    arguments = parser.parse_args()
    stop_all_at_exit()
    pin_self(LOAD_CPU)
    if arguments.only != "links":
        measure(arguments.server.resolve(), QUICK_CPU_ROUNDS if arguments.quick else CPU_ROUNDS, arguments.only)
    if arguments.only in (None, "links"):
        count_links(arguments.server.resolve())


if __name__ == "__main__":
    try:
        main()
    except HarnessError as error:
        sys.exit(str(error))
