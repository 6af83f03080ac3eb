#!/usr/bin/env python3
"""Measures `standalone-port` of three shards beside twemproxy with three Redis 8.8 servers, and transactions across
shards.

    python3 benches/shards.py target/release/cairn-server
    python3 benches/shards.py target/release/cairn-server --quick --only cpu
    python3 benches/shards.py target/release/cairn-server --only multi lmove contention holds

The program `cairn` must be in the folder of the server. benches/README.md describes the method.
"""

import argparse
import itertools
import os
import resource
import selectors
import signal
import sys
import time
from binascii import crc_hqx
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from statistics import median, quantiles

from groups import (
    CLIENTS,
    CPU_ROUNDS,
    FILL_BATCH,
    KEYS,
    QUICK_CPU_ROUNDS,
    TURN_S,
    VALUE,
    WAIT_TIMEOUT_S,
    Endpoint,
    compare,
    find_twemproxy,
    run,
    scratch,
    start_twemproxy,
    verdict,
    wait,
)
from harness import report
from harness.beside_module import LOAD_CPU, REDIS, SERVER_CPU
from harness.server import HarnessError, Program, Server, pin_self, stop_all_at_exit

# The import of `harness` adds the folder of this module to the path.
from cairn_harness import LOOPBACK, Client, ReplyError, encode  # isort: skip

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

SLOTS, TAGS_PER_SHARD = 16384, 1000
MULTI_TARGET, LMOVE_TARGET, CONTENTION_TARGET, HOLD_TARGET_S = 4.0, 1.2, 1.0, 2.0
SHORT_LIST, LONG_LIST = 10, 1_000_000
# A client starves if it gets less than this part of an equal share.
SHARE_TARGET = 0.5
CONTENTION_TURN_S = 0.5
HOLD_ROUNDS, QUICK_HOLD_ROUNDS = 5, 1
HOLD_WRITERS, BEFORE_KILL_S, AFTER_KILL_S = 8, 0.5, 2.5
# The positions of nodes in the result of `start_shards`. The keys of the writers are on the first two shards.
COORDINATOR = 2
VICTIMS = {"the node of the clients": COORDINATOR, "a primary that writes": 1, "its replica": SHARDS + 1}
TRANSACTION_PARTS = ("multi", "lmove", "contention")
PARTS = ("cpu", "latency", *TRANSACTION_PARTS, "holds", "links")

# The bytes of commands that a client sends at once, and the number of lines in their replies.
Request = tuple[bytes, int]


def key(number: int) -> str:
    return f"key:{number:012}"


def start_shards(stack: ExitStack, folder: Path, binary: Path, count: int, has_replicas: bool = False) -> list[Server]:
    """Returns the primaries, and then their replicas. Only shards with replicas have a log."""
    nodes: list[Server] = []
    for port in range(FIRST_PORT, FIRST_PORT + count * (1 + has_replicas)):
        options = f"--cluster-enabled yes --standalone-port {port + STANDALONE_OFFSET} --maxclients 11000"
        program = Program("Cairn", str(binary), tuple(options.split()))
        nodes.append(Server(program, port, SERVER_CPU, folder / str(port), policy="everysec" if has_replicas else None))
        stack.callback(nodes[-1].kill)
    shards = (",".join(f"{LOOPBACK}:{node.port}" for node in nodes[first::count]) for first in range(count))
    run(binary.with_name("cairn"), "cluster", "create", *shards)
    for replica in nodes[count:]:
        replica.wait_for("replication", "master_link_status", "up", WAIT_TIMEOUT_S)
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


def print_times(name: str, pairs: Sequence[tuple[float, float]], target: float) -> None:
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


def measure(binary: Path, round_count: int, parts: Sequence[str]) -> None:
    print("| three shards | baseline | measured | ratio | target |\n|---|---:|---:|---:|---|")
    with scratch() as (stack, folder):
        nodes, peer = start_shards(stack, folder, binary, SHARDS), start_peer(stack, folder)
        own = Endpoint("Cairn", FIRST_PORT + STANDALONE_OFFSET, tuple(node.pid for node in nodes))
        for endpoint in (own, peer):
            fill(endpoint.port)
        if "cpu" in parts:
            compare(own, peer, TARGETS, round_count)
            compare(own, peer, MGET_TARGETS, round_count, MGET)
        if "latency" in parts:
            keys = [key(number) for number in range(LATENCY_REQUESTS)]
            pairs = [(p99_us(peer.port, keys), p99_us(own.port, keys)) for _ in range(round_count)]
            print_times(f"p99 of one client: Cairn over {peer.name}", pairs, P99_TARGET)
            pairs = [
                (p99_us(own.port, HEALTHY_KEYS), p99_during_pause(own.port, nodes[-1])) for _ in range(round_count)
            ]
            print_times("p99 for healthy shards: during a pause over before", pairs, PAUSED_TARGET)
    print(f"\n{report.source(round_count)}\nThe brackets have the middle half of the ratios.\n")


def tags_by_shard(node: Server) -> list[list[str]]:
    """Returns hash tags of different slots for each shard."""
    ranges = node.client.run("CLUSTER", "SLOTS")
    shard_of = {slot: primary[1] - FIRST_PORT for low, high, primary, *_ in ranges for slot in range(low, high + 1)}
    tag_of = {crc_hqx(b"%d" % number, 0) % SLOTS: f"{{{number}}}" for number in range(SLOTS)}
    return [[tag for slot, tag in tag_of.items() if shard_of[slot] == at][:TAGS_PER_SHARD] for at in range(SHARDS)]


def request(reply_lines: int, *commands: Sequence[object]) -> Request:
    return b"".join(map(encode, commands)), reply_lines


def two_writes(first_tag: str, second_tag: str) -> Request:
    return request(6, ["MULTI"], ["SET", f"{first_tag}a", VALUE], ["SET", f"{second_tag}b", VALUE], ["EXEC"])


def receive_lines(client: Client) -> int:
    """Returns the number of lines that have arrived. Only errors and null replies have a minus sign."""
    if not (text := client.socket.recv(4096)):
        raise ConnectionError("the server has closed the connection")
    if b"-" in text:
        raise ReplyError(f"a request has failed: {text!r}")
    return text.count(b"\n")


def send_for(seconds: float, clients: Sequence[Client], requests: Iterator[Request]) -> list[int]:
    """Each client sends the next request after each reply. Returns the number of requests of each client."""
    counts, end = [0] * len(clients), time.monotonic() + seconds
    lines_left = counts.copy()
    with selectors.DefaultSelector() as selector:

        def send(number: int) -> None:
            text, lines_left[number] = next(requests)
            clients[number].socket.sendall(text)

        for number, client in enumerate(clients):
            selector.register(client.socket, selectors.EVENT_READ, number)
            send(number)
        while selector.get_map():
            if not (events := selector.select(WAIT_TIMEOUT_S)):
                raise HarnessError(f"no reply within {WAIT_TIMEOUT_S:.0f} s")
            for event, _ in events:
                number = event.data
                lines_left[number] -= receive_lines(clients[number])
                if lines_left[number]:
                    continue
                counts[number] += 1
                if time.monotonic() < end:
                    send(number)
                else:
                    selector.unregister(event.fileobj)
    return counts


def cpu_us(cluster: Endpoint, clients: Sequence[Client], requests: Iterator[Request]) -> float:
    before_ns = cluster.cpu_ns()
    count = sum(send_for(TURN_S, clients, requests))
    return (cluster.cpu_ns() - before_ns) / 1000 / count


def median_us(client: Client, requests: Iterator[Request]) -> float:
    times_ns, end = [], time.monotonic() + TURN_S
    while time.monotonic() < end:
        text, lines = next(requests)
        began_ns = time.perf_counter_ns()
        client.socket.sendall(text)
        while lines:
            lines -= receive_lines(client)
        times_ns.append(time.perf_counter_ns() - began_ns)
    return median(times_ns) / 1000


def compare_requests(
    name: str,
    cluster: Endpoint,
    clients: Sequence[Client],
    sides: Sequence[Sequence[Request]],
    target: float,
    round_count: int,
) -> None:
    """Prints the rows of CPU time and latency. `sides` has the requests of the baseline, and the measured ones."""
    base, own = map(itertools.cycle, sides)
    # The first round warms up.
    pairs = [(cpu_us(cluster, clients, base), cpu_us(cluster, clients, own)) for _ in range(round_count + 1)]
    print_times(f"{name}, CPU of all nodes", pairs[1:], target)
    pairs = [(median_us(clients[0], base), median_us(clients[0], own)) for _ in range(round_count)]
    print_times(f"{name}, median latency", pairs, target)


def fill_lists(client: Client, tags: Sequence[str], length: int) -> list[Request]:
    """Makes two lists. Returns the requests that move an element there and back."""
    names = [f"{tag}list:{length}" for tag in tags]
    for name, first in itertools.product(names, range(0, length, FILL_BATCH)):
        client.run("RPUSH", name, *range(first, min(first + FILL_BATCH, length)))
    return [request(2, ["LMOVE", *pair, "LEFT", "RIGHT"]) for pair in (names, names[::-1])]


def compare_contention(clients: Sequence[Client], transaction: Request, round_count: int) -> None:
    def turn(senders: Sequence[Client]) -> tuple[float, float]:
        """Returns the time for each transaction, and the smallest share of a client, where 1 is an equal share."""
        began = time.monotonic()
        counts = send_for(CONTENTION_TURN_S, senders, itertools.repeat(transaction))
        return (time.monotonic() - began) * 1e6 / sum(counts), min(counts) * len(counts) / sum(counts)

    rounds = [(turn(clients[:1]), turn(clients)) for _ in range(round_count)]
    name = f"{len(clients)} clients on the same two keys"
    pairs = [(one_us, all_us) for (one_us, _), (all_us, _) in rounds]
    print_times(f"{name} over one client, 1 / throughput", pairs, CONTENTION_TARGET)
    share = min(share for _, (_, share) in rounds)
    result = "met" if share >= SHARE_TARGET else "MISSED"
    print(f"| {name}, smallest share of a client in any round | {1 / len(clients):.2%} | {share / len(clients):.2%} "
          f"| {share:.2f} x | at least {SHARE_TARGET:g} x: {result} |", flush=True)


def measure_transactions(binary: Path, round_count: int, parts: Sequence[str]) -> None:
    print("| three shards with replicas | baseline | measured | ratio | target |\n|---|---:|---:|---:|---|")
    with scratch() as (stack, folder):
        nodes = start_shards(stack, folder, binary, SHARDS, has_replicas=True)
        cluster = Endpoint("Cairn", FIRST_PORT + STANDALONE_OFFSET, tuple(node.pid for node in nodes))
        clients = [stack.enter_context(closing(Client(cluster.port))) for _ in range(CLIENTS)]
        rows = list(zip(*tags_by_shard(nodes[0]), strict=True))
        if "multi" in parts:
            # The requests meet all shards in turn. A slot returns only after hundreds of other requests.
            places = [(rows[number % len(rows)], number % SHARDS) for number in range(SHARDS * len(rows))]
            sides = [[two_writes(row[at], row[(at + step) % SHARDS]) for row, at in places] for step in (0, 1)]
            name = "MULTI of two writes: two shards over one"
            compare_requests(name, cluster, clients, sides, MULTI_TARGET, round_count)
        if "contention" in parts:
            compare_contention(clients, two_writes(*rows[0][:2]), round_count)
        if "lmove" in parts:
            sides = [fill_lists(clients[0], rows[0][:2], length) for length in (SHORT_LIST, LONG_LIST)]
            for node in nodes:
                node.wait_until_quiet()
            name = f"LMOVE between shards: {LONG_LIST:,} elements over {SHORT_LIST}"
            compare_requests(name, cluster, clients[:1], sides, LMOVE_TARGET, round_count)
    print(f"\n{report.source(round_count)}\nThe brackets have the middle half of the ratios.\n")


def write_until(end: float, port: int, transaction: Request) -> None:
    """Repeats a transaction. The kill of a node can close the connection, or make a transaction fail."""
    with suppress(OSError, ReplyError), closing(Client(port, timeout_s=WAIT_TIMEOUT_S)) as client:
        send_for(end - time.monotonic(), [client], itertools.repeat(transaction))


def longest_wait_s(end: float, port: int, names: Sequence[str]) -> float:
    """Reads all keys again and again, one in each command. Returns the longest time that this has taken."""
    longest_s = 0.0
    with closing(Client(port, timeout_s=WAIT_TIMEOUT_S)) as client:
        while (began := time.monotonic()) < end:
            values = client.run_all([("GET", name) for name in names])
            longest_s = max(longest_s, time.monotonic() - began)
            time.sleep(LATENCY_PAUSE_S)
    if None in values:
        raise HarnessError("a writer has not written its keys")
    return longest_s


def hold_s(binary: Path, victim: int) -> float:
    """Kills a node of a new cluster during transactions. Returns the longest wait for their slots."""
    with ThreadPoolExecutor(HOLD_WRITERS + 1) as threads, scratch() as (stack, folder):
        nodes = start_shards(stack, folder, binary, SHARDS, has_replicas=True)
        wait("the voters are fixed", lambda: not any("next_voters" in str(n.command("CLUSTER", "INFO")) for n in nodes))
        first, second, _ = tags_by_shard(nodes[0])
        pairs = list(zip(first, second, strict=True))[:HOLD_WRITERS]
        names = [name for pair in pairs for name in (f"{pair[0]}a", f"{pair[1]}b")]
        end, port = time.monotonic() + BEFORE_KILL_S + AFTER_KILL_S, nodes[COORDINATOR].port + STANDALONE_OFFSET
        writers = [threads.submit(write_until, end, port, two_writes(*pair)) for pair in pairs]
        reader = threads.submit(longest_wait_s, end, nodes[0].port + STANDALONE_OFFSET, names)
        time.sleep(BEFORE_KILL_S)
        nodes[victim].kill()
        for writer in writers:
            writer.result()
        return reader.result()


def measure_holds(binary: Path, round_count: int) -> None:
    print("| hold of a slot after kill -9 of | median | longest | target |\n|---|---:|---:|---|")
    for name, victim in VICTIMS.items():
        holds = [hold_s(binary, victim) for _ in range(round_count)]
        print(f"| {name} | {median(holds):.2f} s | {max(holds):.2f} s | {verdict(max(holds), HOLD_TARGET_S, 's')} |",
              flush=True)
    print(f"\n{report.source(round_count)}\n")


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
    parser.add_argument("--only", nargs="+", choices=PARTS, default=PARTS, help="run only these parts")
    arguments = parser.parse_args()
    stop_all_at_exit()
    pin_self(LOAD_CPU)
    binary, parts = arguments.server.resolve(), arguments.only
    round_count = QUICK_CPU_ROUNDS if arguments.quick else CPU_ROUNDS
    if "cpu" in parts or "latency" in parts:
        measure(binary, round_count, parts)
    if any(part in parts for part in TRANSACTION_PARTS):
        measure_transactions(binary, round_count, parts)
    if "holds" in parts:
        measure_holds(binary, QUICK_HOLD_ROUNDS if arguments.quick else HOLD_ROUNDS)
    if "links" in parts:
        count_links(binary)


if __name__ == "__main__":
    try:
        main()
    except HarnessError as error:
        sys.exit(str(error))
