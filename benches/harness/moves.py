"""Measures atomic moves of slots from the first node of a cluster to the second.

A writer sends one command each millisecond to a slot that moves, and follows MOVED. A move lasts until the target has
accepted a write. Other clients use a slot that stays on the source.
"""

import socket
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass

from . import cluster
from .background import Memory
from .full_sync import send_all
from .load import Load, LoadOptions
from .server import HarnessError, Server

KEYS = 500_000
# The keys of the other clients have the slot 3300, which does not move.
STAYING_PREFIX = "{b}:"
SLOTS = [slot for slot in range(4_097) if slot != 3_300]
HUGE_FIELDS = 500_000
WRITER_PAUSE_S = 0.001
BEFORE_S = 2.0
MOVE_TIMEOUT_S = 120.0

Commands = Iterator[list[bytes]]


def _many_keys(tags: dict[int, str]) -> Commands:
    keys = (f"{tags[SLOTS[number % len(SLOTS)]]}:{number}" for number in range(KEYS))
    return ([b"SET", key.encode(), b"%0100d" % number] for number, key in enumerate(keys))


def _huge_hash(tags: dict[int, str]) -> Commands:
    return ([b"HSET", f"{tags[0]}:hash".encode(), b"%d" % number, b"%01000d" % number] for number in range(HUGE_FIELDS))


@dataclass(frozen=True)
class Case:
    """`fill` gets a hash tag for each slot. `ranges` has the first and the last slot of each range that moves."""

    name: str
    ranges: str
    fill: Callable[[dict[int, str]], Commands]


MANY_KEYS = Case("4,096 slots, 500,000 keys of 100 bytes", "0 3299 3301 4096", _many_keys)
HUGE_KEY = Case("one hash of 500 MB", "0 0", _huge_hash)


class Mover:
    """Moves the slots of one case between two nodes."""

    def __init__(self, case: Case, nodes: cluster.Cluster, load: Load):
        tags = cluster.hash_tags()
        self._case, self._load, self._key = case, load, f"{tags[0]}:writes"
        self._source, self._target = nodes.nodes[:2]
        self._others = LoadOptions(
            "get,set", 1, clients=4, keys=10_000, prefix=STAYING_PREFIX, seconds=MOVE_TIMEOUT_S, phases=2
        )
        for node in (self._source, self._target):
            node.command("CONFIG", "SET", "repl-diskless-sync-delay", "0", "auto-aof-rewrite-percentage", "0")
        send_all(self._source, case.fill(tags))
        load.fill(self._source, self._others, self._others.keys)

    def one_round(self) -> dict[str, float]:
        """Measures one move. Then moves the slots back."""
        found: dict[str, float] = {}

        def during_run(end_phase: Callable[[], None]) -> None:
            time.sleep(BEFORE_S)
            with Memory(self._source) as memory:
                end_phase()
                found["seconds"], found["writer_wait_ms"] = self._move(self._source, self._target)
                end_phase()
            found["source_extra_mb"] = memory.growth()["extra_anonymous_bytes"] / 1e6

        self._wait_for_removal(self._target, 0)
        run = self._load.run(self._source, self._others, during_run=during_run)
        before, during = (phase["loaders"] for phase in run.phases)
        self._wait_for_removal(self._source, self._others.keys)
        self._move(self._target, self._source)
        return found | {"p99_ratio": during["p99"] / before["p99"], "others_wait_ms": during["max"] / 1e3}

    def _wait_for_removal(self, giver: Server, staying: int) -> None:
        """Waits until the node that has given up the slots has only `staying` keys, and both nodes are idle."""
        limit = time.monotonic() + MOVE_TIMEOUT_S
        while int(giver.info("keyspace").get("db0", "keys=0").split(",")[0].removeprefix("keys=")) != staying:
            if time.monotonic() > limit:
                raise HarnessError(f"{giver.program.name} has kept the keys of moved slots")
            time.sleep(0.1)
        for node in (self._source, self._target):
            node.wait_until_quiet()

    def _move(self, source: Server, target: Server) -> tuple[float, float]:
        """Returns the seconds of the move, and the longest wait of the writer in milliseconds."""
        with ExitStack() as stack:
            addresses = [("127.0.0.1", node.port) for node in (source, target)]
            links = [stack.enter_context(socket.create_connection(address, MOVE_TIMEOUT_S)) for address in addresses]
            began, longest_s, owner = time.monotonic(), 0.0, 0
            self._begin(source, target)
            while owner == 0:
                time.sleep(WRITER_PAUSE_S)
                sent = time.monotonic()
                while not self._write(links[owner]):
                    owner = 1 - owner
                if sent > began + MOVE_TIMEOUT_S:
                    raise HarnessError(f"{source.program.name}: the move has failed; {source.log_tail()}")
                longest_s = max(longest_s, time.monotonic() - sent)
            return time.monotonic() - began, longest_s * 1e3

    def _begin(self, source: Server, target: Server) -> None:
        slots = self._case.ranges.split()
        if source.program.name == "Redis":
            target.command("CLUSTER", "MIGRATION", "IMPORT", *slots)
        else:
            source.command(
                "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", *slots, "NODE", str(target.command("CLUSTER", "MYID"))
            )

    def _write(self, link: socket.socket) -> bool:
        """Returns False if the node has replied MOVED."""
        link.sendall(f"INCR {self._key}\r\n".encode())
        reply = link.recv(256)
        if not reply.startswith((b":", b"-MOVED")):
            raise HarnessError(f"{self._source.program.name} has refused a write during a move: {reply!r}")
        return reply.startswith(b":")
