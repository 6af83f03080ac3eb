"""Measures full syncs: their time, the longest wait of a writer on the primary, and the memory of both servers.

Both servers have their log on and share the same cores. The time runs from REPLICAOF until the link is up. The writer
sends one small command each millisecond.
"""

import os
import shutil
import socket
import threading
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from cairn_harness import encode

from .background import Memory
from .load import Load
from .row import BOTH_CORES, Figure, Rounds, Row, Start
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


def _row(case: Case) -> Row:
    def work(start: Start, _load: Load) -> Rounds:
        primary = start(True, BOTH_CORES, workers=None)
        primary.command("CONFIG", "SET", "repl-diskless-sync-delay", "0", "auto-aof-rewrite-percentage", "0")
        send_all(primary, map(case.fill, range(case.items)))
        while True:
            primary.wait_until_quiet()
            os.sync()
            replica = start(True, BOTH_CORES, workers=None)
            found = _one_sync(case, primary, replica)
            replica.kill()
            shutil.rmtree(replica.directory)
            yield found

    figures = (
        Figure(f"full sync of {case.name}", "s", 0.4 if case is CASES[0] else None),
        Figure("longest wait of a writer", "ms", 20, is_absolute=True),
        Figure("more memory on the primary", "MB", None),
        Figure("memory of the replica above its data", "MB", None),
    )
    return Row(figures, work, case.rounds_max)


def send_all(server: Server, commands: Iterable[list[bytes]]) -> None:
    """Sends commands in batches. Each reply must be one line."""
    with socket.create_connection(("127.0.0.1", server.port), timeout=SYNC_TIMEOUT_S) as link:
        replies, rest = link.makefile("rb"), iter(commands)
        while batch := [encode(words) for _, words in zip(range(BATCH_COMMANDS), rest, strict=False)]:
            link.sendall(b"".join(batch))
            if any(replies.readline()[:1] not in (b"+", b":") for _ in batch):
                raise HarnessError(f"{server.program.name} has refused a write")


def _one_sync(case: Case, primary: Server, replica: Server) -> tuple[float, ...]:
    primary.command(*case.write)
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
    primary_bytes, replica_bytes = (memory.growth()["extra_anonymous_bytes"] for memory in (of_primary, of_replica))
    return (seconds, max(waits_s) * 1e3, primary_bytes / 1e6, max(replica_bytes - replica_data_bytes, 0) / 1e6)


ROWS = tuple(map(_row, CASES))
