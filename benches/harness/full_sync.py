"""Measures full syncs: their time, the longest wait of a writer on the primary, and the memory of both servers.

Both servers have their log on and share the same cores. The time runs from REPLICAOF until the link is up. The writer
sends one small command each millisecond.
"""

import os
import socket
import threading
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from statistics import median
from typing import Any

from .background import Memory
from .server import HarnessError, Server

KEYS = 2_000_000
VALUE_BYTES = 200
MEMBERS = 1_000_000
BATCH_COMMANDS = 5_000
WRITER_PAUSE_S = 0.001
POLL_S = 0.005
SYNC_TIMEOUT_S = 120.0


@dataclass(frozen=True)
class Case:
    """A data set, and the command of the writer. `fill` returns the command that adds the item with a number."""

    name: str
    items: int
    fill: Callable[[int], list[bytes]]
    write: tuple[str, ...]
    rounds_max: int


def _set(value: Callable[[], bytes]) -> Callable[[int], list[bytes]]:
    return lambda number: [b"SET", b"key:%012d" % number, value()]


CASES = (
    Case("2M keys, 200 random bytes", KEYS, _set(lambda: os.urandom(VALUE_BYTES)), ("INCR", "writes"), 3),
    Case("2M keys, 200 equal bytes", KEYS, _set(lambda: b"x" * VALUE_BYTES), ("INCR", "writes"), 1),
    Case(
        "one sorted set, 1M members",
        MEMBERS,
        lambda number: [b"ZADD", b"board", b"%d" % number, b"player:%d" % number],
        ("ZINCRBY", "board", "1", "player:1"),
        3,
    ),
)


def measure(case: Case, rounds: int, start: Callable[[str], Server]) -> dict[str, float]:
    """Returns the median time, and the worst wait and memory. `start` starts an empty server with this label."""
    found = []
    with start("primary") as primary:
        primary.command("CONFIG", "SET", "repl-diskless-sync-delay", "0", "auto-aof-rewrite-percentage", "0")
        send_all(primary, map(case.fill, range(case.items)))
        primary.wait_until_quiet()
        for _ in range(min(rounds, case.rounds_max)):
            os.sync()
            with start("replica") as replica:
                found.append(_one_sync(case, primary, replica))
                replica.process.kill()
    worst = {name: max(one[name] for one in found) for name in found[0]}
    return worst | {"seconds": median(one["seconds"] for one in found)}


def send_all(server: Server, commands: Iterable[list[bytes]]) -> None:
    """Sends commands in batches. Each reply must be one line."""
    with socket.create_connection(("127.0.0.1", server.port), timeout=SYNC_TIMEOUT_S) as link:
        replies, rest = link.makefile("rb"), iter(commands)
        while batch := [_encode(words) for _, words in zip(range(BATCH_COMMANDS), rest, strict=False)]:
            link.sendall(b"".join(batch))
            if any(replies.readline()[:1] not in (b"+", b":") for _ in batch):
                raise HarnessError(f"{server.program.name} has refused a write")


def _encode(words: list[bytes]) -> bytes:
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in words)


def _one_sync(case: Case, primary: Server, replica: Server) -> dict[str, float]:
    primary.command(*case.write)
    data_bytes = int(primary.info("memory")["used_memory"])
    waits_s: list[float] = []
    is_done = threading.Event()

    def write() -> None:
        while not is_done.wait(WRITER_PAUSE_S):
            sent = time.monotonic()
            primary.command(*case.write)
            waits_s.append(time.monotonic() - sent)

    writer = threading.Thread(target=write)
    with Memory(primary) as of_primary, Memory(replica) as of_replica:
        writer.start()
        try:
            began = time.monotonic()
            replica.command("REPLICAOF", "127.0.0.1", str(primary.port))
            while replica.info("replication")["master_link_status"] != "up":
                if time.monotonic() > began + SYNC_TIMEOUT_S or not writer.is_alive():
                    raise HarnessError(f"{replica.program.name}: the full sync has failed; {replica.log_tail()}")
                time.sleep(POLL_S)
            seconds = time.monotonic() - began
        finally:
            is_done.set()
            writer.join()
    if replica.key_count() != primary.key_count():
        raise HarnessError(f"{replica.program.name} has {replica.key_count()} of {primary.key_count()} keys")
    replica_data_bytes = int(replica.info("memory")["used_memory"])
    return {
        "seconds": seconds,
        "longest_wait_ms": max(waits_s) * 1e3,
        "data_mb": data_bytes / 1e6,
        "primary_extra_mb": of_primary.growth()["extra_anonymous_bytes"] / 1e6,
        "replica_extra_mb": max(of_replica.growth()["extra_anonymous_bytes"] - replica_data_bytes, 0) / 1e6,
    }


def page(results: dict[str, Any]) -> str:
    """Returns the section of the report."""
    if "full_sync" not in results:
        return ""
    lines = [
        "## Full sync",
        "Time from REPLICAOF until the link of an empty replica is up. Both servers have their log on, and share cores "
        f"{results['settings']['worker_cpus']}. `repl-diskless-sync-delay` is 0. One client writes to the primary each "
        "millisecond. Memory is the largest anonymous memory above the data, with child processes.\n",
        "| data | server | time | longest wait | data in memory | more on the primary | more on the replica |",
        "|---|---|---|---|---|---|---|",
    ]
    for row in results["full_sync"]:
        for one in (row["first"], row["third"], row["second"]):
            memory = " | ".join(f"{one[name]:.0f} MB" for name in ("data_mb", "primary_extra_mb", "replica_extra_mb"))
            times = f"{one['seconds']:.2f} s | {one['longest_wait_ms']:.1f} ms"
            lines.append(f"| {row['case']} | {one['server']} | {times} | {memory} |")
    return "\n".join(lines) + "\n"
