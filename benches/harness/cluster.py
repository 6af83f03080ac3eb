"""Measures clusters: the time until a replica replaces a killed primary, the time that redis-cli needs to move slots, and
the load of the cluster bus.

The nodes have the default directives, except for those that `Server` sets.
"""

import binascii
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

from . import cpu
from .load import Load, LoadOptions
from .server import HarnessError, Server

# Twice the default node timeout, so that all nodes ping each other several times.
IDLE_S = 30.0
# 100 nodes of Redis on two cores can need more than a minute to agree.
VIEW_TIMEOUT_S = 300.0
FAILOVER_TIMEOUT_S = 60.0
POLL_S = 0.005
MOVED_SLOTS = 1_000
KEYS_PER_SLOT = 160
VALUE = "x" * 100
# The keys have the slot 3300, which belongs to the first node and does not move.
RESHARD_LOAD = LoadOptions(mix="get,set", prefix="{b}:", clients=1, pipeline=1, keys=10_000, seconds=120.0)


def take_all_slots(node: Server) -> None:
    node.command("CLUSTER", "ADDSLOTSRANGE", "0", "16383")
    _wait_until_healthy([node], 0)


class Cluster:
    """A running cluster. `start` starts a new node, or the given one again."""

    def __init__(self, start: Callable[[Server | None], Server], primaries: int, replicas: int):
        self._start = start
        self._replica_count = primaries * replicas
        self.nodes = [start(None) for _ in range(primaries + self._replica_count)]
        addresses = [f"127.0.0.1:{node.port}" for node in self.nodes]
        _redis_cli("create", *addresses, "--cluster-replicas", str(replicas))
        _wait_until_healthy(self.nodes, self._replica_count)

    def idle_load(self) -> dict[str, float]:
        """Returns what one node needs in a second without clients. The bytes include the headers of TCP and IP."""

        def totals() -> tuple[int, int]:
            devices = Path("/proc/net/dev").read_text()
            return int(devices.partition(" lo:")[2].split()[0]), sum(cpu.sample(node.pid).total_ns for node in self.nodes)

        before = totals()
        time.sleep(IDLE_S)
        sent, cpu_ns = ((end - start) / len(self.nodes) / IDLE_S for start, end in zip(before, totals()))
        return {"sent_kb": sent / 1e3, "cpu_ms": cpu_ns / 1e6}

    def failover_s(self) -> float:
        """Kills the first primary. Returns the time until one of its slots accepts writes again. Then starts the killed
        node again.
        """
        killed = next(number for number, node in enumerate(self.nodes) if _role(node) == "master")
        slots = next(line for line in _lines(self.nodes[killed]) if "myself" in line).split()[8]
        key = hash_tags()[int(slots.partition("-")[0])]
        self.nodes[killed].process.kill()
        self.nodes[killed].process.wait()
        began = time.monotonic()
        others = [node for node in self.nodes if node is not self.nodes[killed]]
        while not any(_accepts_write(node, key) for node in others):
            if time.monotonic() > began + FAILOVER_TIMEOUT_S:
                raise HarnessError(f"no replica has replaced the killed primary; {others[0].log_tail()}")
            time.sleep(POLL_S)
        took_s = time.monotonic() - began
        self.nodes[killed].stop()
        self.nodes[killed] = self._start(self.nodes[killed])
        _wait_until_healthy(self.nodes, self._replica_count)
        return took_s

    def fill(self, load: Load) -> None:
        """Writes the keys that `reshard_s` moves, and those of the load."""
        tags = hash_tags()
        for slot in range(MOVED_SLOTS):
            for number in range(KEYS_PER_SLOT):
                self.nodes[0].command("SET", f"{tags[slot]}:{number}", VALUE)
        load.fill(self.nodes[0], RESHARD_LOAD, RESHARD_LOAD.keys)

    def reshard_s(self, load: Load, is_return: bool) -> float:
        """Moves slots from the first node to the second, or back, while clients use other slots of the first node."""
        source, target = (self.nodes[1], self.nodes[0]) if is_return else (self.nodes[0], self.nodes[1])
        words = ["--cluster-from", _id(source), "--cluster-to", _id(target), "--cluster-slots", str(MOVED_SLOTS)]
        took_s = 0.0

        def during_run(end: Callable[[], None]) -> None:
            nonlocal took_s
            began = time.monotonic()
            _redis_cli("reshard", f"127.0.0.1:{source.port}", *words)
            took_s = time.monotonic() - began
            end()

        load.run(self.nodes[0], RESHARD_LOAD, during_run=during_run)
        expected = MOVED_SLOTS * KEYS_PER_SLOT + (0 if target is self.nodes[1] else RESHARD_LOAD.keys)
        if target.key_count() != expected:
            raise HarnessError(f"{target.program.name} has {target.key_count()} of {expected} keys after the move")
        return took_s


def _wait_until_healthy(nodes: list[Server], replica_count: int) -> None:
    limit = time.monotonic() + VIEW_TIMEOUT_S
    while not all(_is_healthy(node, replica_count) for node in nodes):
        if time.monotonic() > limit:
            raise HarnessError(f"the cluster is not healthy after {VIEW_TIMEOUT_S:.0f} s; {nodes[0].log_tail()}")
        time.sleep(0.1)


def _is_healthy(node: Server, replica_count: int) -> bool:
    lines = _lines(node)
    return (
        "cluster_state:ok" in str(node.command("CLUSTER", "INFO"))
        and not any("fail" in line or "disconnected" in line for line in lines)
        and sum("slave" in line for line in lines) == replica_count
        and (_role(node) == "master" or node.info("replication")["master_link_status"] == "up")
    )


def hash_tags() -> dict[int, str]:
    """Returns a hash tag for each slot."""
    found: dict[int, str] = {}
    number = 0
    while len(found) < 16_384:
        found.setdefault(binascii.crc_hqx(str(number).encode(), 0) % 16_384, f"{{{number}}}")
        number += 1
    return found


def _role(node: Server) -> str:
    return node.info("replication")["role"]


def _id(node: Server) -> str:
    return str(node.command("CLUSTER", "MYID"))


def _lines(node: Server) -> list[str]:
    return str(node.command("CLUSTER", "NODES")).splitlines()


def _accepts_write(node: Server, key: str) -> bool:
    try:
        return node.command("SET", key, VALUE) == "OK"
    except HarnessError:
        return False


def _redis_cli(command: str, *words: str) -> None:
    done = subprocess.run(
        ["redis-cli", "--cluster", command, *words, "--cluster-yes"], capture_output=True, text=True, timeout=300
    )
    if done.returncode:
        raise HarnessError(f"redis-cli --cluster {command} failed: {(done.stdout + done.stderr)[-1000:]}")
