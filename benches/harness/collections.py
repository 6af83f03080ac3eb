"""Measures the latency of other clients while a collection of millions of members grows, shrinks and is deleted.

One client changes the collection, with many members in each command and short pipelines. Another process, the probe,
sends GET and SET for keys of other slots, without pipelines. It has two connections: one is served by the same worker
as the client, the other one by another worker.

A latency can include time in which the worker or the probe was ready to run, but had no core. This time is measured and
subtracted. The report also has the longest command of each phase, as measured by the server.

Two phases are for comparison: the probe alone, and commands like those of the growth that change nothing.
"""

import gc
import multiprocessing
import os
import socket
import time
from array import array
from collections.abc import Callable
from dataclasses import dataclass
from multiprocessing.connection import Connection
from pathlib import Path

from cairn_harness import encode

from .server import HarnessError, Server

# Returns a request for the members with these numbers, and the number of lines of its reply.
Request = Callable[[range], tuple[bytes, int]]

MEMBERS = 10_000_000
# Number of members in one command.
COMMAND_MEMBERS = 100
# Number of commands in one pipeline.
PIPELINE = 4
BASELINE_S = 5.0
# Time from the moment when the server has freed all memory to the end of the phase.
PHASE_END_S = 0.5
FREE_TIMEOUT_S = 120.0
PROBED_KEYS = 64
PROBES_PER_POLL = 64
# Number of PINGs to find out which worker serves a connection.
PINGS = 500
# The target for the longest latency.
LIMIT_S = 0.002
# The connections of the probe.
PROBES = ("other_worker", "same_worker")
BASELINES = ("idle", "no growth")
LONG_COMMAND = "COPY"
KEY, COPY, SMALL = "{c}:grown", "{c}:copy", "{c}:small"


def _words(*words: bytes) -> bytes:
    return b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)


def _request(*words: bytes) -> bytes:
    return encode(words)


@dataclass(frozen=True)
class Kind:
    """A type of collection, and the commands that add and remove members."""

    name: str
    add: Request
    remove: Request
    # True if the command to add a member changes nothing when the member exists.
    is_repeatable: bool


def _one_command(command: bytes, words: int, part: Callable[[int], bytes]) -> Request:
    """One command for all members, with a reply of one line. `part` returns the `words` arguments for a member."""

    def request(numbers: range) -> tuple[bytes, int]:
        head = b"*%d\r\n" % (2 + words * len(numbers)) + _words(command, KEY.encode())
        return head + b"".join(map(part, numbers)), 1

    return request


def _pop(command: bytes, words: int) -> Request:
    """A command that removes members, and returns `words` strings for each."""

    def request(numbers: range) -> tuple[bytes, int]:
        return _request(command, KEY.encode(), b"%d" % len(numbers)), 1 + 2 * words * len(numbers)

    return request


def _one_command_each(part: Callable[[int], bytes], lines: int) -> Request:
    """One command for each member, with replies of `lines` lines."""

    def request(numbers: range) -> tuple[bytes, int]:
        return b"".join(map(part, numbers)), lines * len(numbers)

    return request


def _member(number: int) -> bytes:
    return b"$15\r\nmember:%08d\r\n" % number


def _field(number: int) -> bytes:
    return b"$15\r\nmember:%08d\r\n$8\r\n%08d\r\n" % (number, number)


def _scored(number: int) -> bytes:
    # The scores are not in order, so that the tree grows everywhere.
    return b"$10\r\n%010d\r\n$15\r\nmember:%08d\r\n" % (number * 2654435761 % (1 << 32), number)


def _entry(number: int) -> bytes:
    return _request(b"XADD", KEY.encode(), b"%d-1" % (number + 1), b"field", b"%08d" % number)


def _entry_id(number: int) -> bytes:
    return _words(b"%d-1" % (number + 1))


KINDS = (
    Kind("list", _one_command(b"RPUSH", 1, _member), _pop(b"LPOP", 1), False),
    Kind("set", _one_command(b"SADD", 1, _member), _pop(b"SPOP", 1), True),
    Kind("hash", _one_command(b"HSET", 2, _field), _one_command(b"HDEL", 1, _member), True),
    Kind("zset", _one_command(b"ZADD", 2, _scored), _pop(b"ZPOPMIN", 2), True),
    Kind("stream", _one_command_each(_entry, 2), _one_command(b"XDEL", 1, _entry_id), False),
)
# The ways to delete a copy of the collection, with their commands.
DELETIONS: dict[str, tuple[tuple[str, ...], ...]] = {
    "UNLINK": (("UNLINK", COPY),),
    "DEL": (("DEL", COPY),),
    "SET over it": (("SET", COPY, "x"), ("DEL", COPY)),
    "RENAME onto it": (("SET", SMALL, "x"), ("RENAME", SMALL, COPY), ("DEL", COPY)),
    "expiry": (("PEXPIRE", COPY, "1"),),
    "FLUSHDB ASYNC": (("SELECT", "1"), ("FLUSHDB", "ASYNC"), ("SELECT", "0")),
    "FLUSHDB SYNC": (("SELECT", "1"), ("FLUSHDB", "SYNC"), ("SELECT", "0")),
}


def one_type(server: Server, kind: Kind, members: int, say: Callable[[str], None]) -> list[dict]:
    """Runs all phases for one type. The server must be empty and have no other clients than the harness."""
    server.command("CONFIG", "SET", "latency-tracking-info-percentiles", "100")
    client = Client(server)
    phases: list[dict] = []
    with Probes(server, client.worker) as probes:

        def phase(name: str, work: Callable[[], None]) -> None:
            server.command("CONFIG", "RESETSTAT")
            began = time.monotonic()
            work()
            ended = time.monotonic()
            _wait_until_freed(server)
            time.sleep(PHASE_END_S)
            found = {"type": kind.name, "phase": name, "took_s": ended - began, **_longest_command(server)}
            phases.append(found | {"from": began, "to": time.monotonic()})

        phase(BASELINES[0], lambda: time.sleep(BASELINE_S))
        few = range(COMMAND_MEMBERS * PIPELINE * 10)
        client.run(kind.add, few)
        if kind.is_repeatable:
            phase(BASELINES[1], lambda: client.run_for(BASELINE_S, kind.add, few))
        client.command("DEL", KEY)
        phase("growth", lambda: client.run(kind.add, range(members)))
        for name, commands in DELETIONS.items():
            copy = ("COPY", KEY, COPY, "DB", "1" if name.startswith("FLUSHDB") else "0")
            phase(LONG_COMMAND, lambda: client.command(*copy))
            phase(name, lambda: [client.command(*words) for words in commands])
        phase("shrinking", lambda: client.run(kind.remove, range(members)))
        if client.command("EXISTS", KEY) != b":0" and kind.name != "stream":
            raise HarnessError(f"{server.program.name}: the {kind.name} is not empty after all members were removed")
    client.close()
    for found in phases:
        found |= probes.longest(found.pop("from"), found.pop("to"))
        waits = [f"{name} {found[name]['net_us'] / 1e3:.2f} ms ({found[name]['wait_us'] / 1e3:.2f})" for name in PROBES if name in found]
        longest = f"longest command {found['command']} {found['command_us'] / 1e3:.2f} ms"
        say(f"{kind.name}, {found['phase']}: {found['took_s']:.1f} s, {', '.join(waits)}, {longest}")
    return phases


def _longest_command(server: Server) -> dict:
    """Returns the longest command since the last CONFIG RESETSTAT, as measured by the server."""
    found = {}
    for name, text in server.info("latencystats").items():
        command = name.removeprefix("latency_percentiles_usec_")
        if command.split("|")[0] not in ("config", "info"):
            found[command] = float(text.split("=")[1])
    command = max(found, key=lambda name: found[name], default="")
    return {"command": command.upper(), "command_us": found.get(command, 0.0)}


def _wait_until_freed(server: Server) -> None:
    """Waits until the server has freed all deleted collections."""
    limit = time.monotonic() + FREE_TIMEOUT_S
    # Uses INFO to find out if the expired key is deleted. A command for this key would delete it itself.
    while server.info("memory")["lazyfree_pending_objects"] != "0" or server.info("keyspace").get("db0", "").count("expires=1"):
        if time.monotonic() > limit:
            raise HarnessError(f"{server.program.name} has not freed all memory after {FREE_TIMEOUT_S:.0f} s")
        time.sleep(0.05)


class Client:
    """The connection that changes the collection."""

    def __init__(self, server: Server):
        self._server = server
        self._socket = socket.create_connection(("127.0.0.1", server.port), timeout=FREE_TIMEOUT_S)
        self.worker = _worker_of(self._socket, server.pid)

    def close(self) -> None:
        self._socket.close()

    def command(self, *words: str) -> bytes:
        """Runs a command whose reply has one line."""
        return self._exchange(_request(*(word.encode() for word in words)), 1).rstrip()

    def run(self, make: Request, numbers: range) -> None:
        """Sends the commands for all these members in pipelines."""
        for start in range(numbers.start, numbers.stop, COMMAND_MEMBERS * PIPELINE):
            stop = min(start + COMMAND_MEMBERS * PIPELINE, numbers.stop)
            parts = [make(range(at, min(at + COMMAND_MEMBERS, stop))) for at in range(start, stop, COMMAND_MEMBERS)]
            self._exchange(b"".join(text for text, _ in parts), sum(lines for _, lines in parts))

    def run_for(self, seconds: float, make: Request, numbers: range) -> None:
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            self.run(make, numbers)

    def _exchange(self, request: bytes, lines: int) -> bytes:
        self._socket.sendall(request)
        reply, seen = [], 0
        while seen < lines:
            part = self._socket.recv(1 << 16)
            # Members never have these texts, so they can only come from an error.
            if not part or b"-ERR" in part or b"-OOM" in part:
                raise HarnessError(f"{self._server.program.name} returned {part[:80]!r}; {self._server.log_tail()}")
            seen += part.count(b"\n")
            reply.append(part)
        return b"".join(reply)


class Probes:
    """A process that sends GET and SET on both connections of the probe, and records all latencies."""

    def __init__(self, server: Server, worker: int):
        self._server = server
        self._worker = worker
        self._samples: dict[str, array] = {}

    def __enter__(self) -> "Probes":
        self._pipe, other = multiprocessing.Pipe()
        arguments = (self._server.port, self._server.pid, self._worker, other)
        self._process = multiprocessing.Process(target=_probe, args=arguments, daemon=True)
        self._process.start()
        other.close()
        if self._pipe.recv() != "READY":
            raise HarnessError("the probe could not connect")
        return self

    def __exit__(self, *_: object) -> None:
        self._pipe.send("STOP")
        self._samples = self._pipe.recv()
        self._process.join()

    def longest(self, begun: float, ended: float) -> dict:
        """Returns for each connection the longest latency between two times, with (`wait_us`) and without (`net_us`)
        the time in which a process waited for a core. `over_limit` is the number of net latencies above the limit.
        """
        found = {}
        for name, samples in self._samples.items():
            # A sample has three numbers: the start, the latency, and the time without a core, all in seconds.
            within = [(wait, wait - no_core) for at, wait, no_core in zip(*[iter(samples)] * 3) if begun <= at <= ended]
            found[name] = {
                "samples": len(within),
                "wait_us": max((wait for wait, _ in within), default=0.0) * 1e6,
                "net_us": max((net for _, net in within), default=0.0) * 1e6,
                "over_limit": sum(net > LIMIT_S for _, net in within),
            }
        return found


def _probe(port: int, pid: int, worker: int, pipe: Connection) -> None:
    """Runs in the process of the probe, until the harness sends a message."""
    gc.disable()
    sockets: dict[str, tuple[socket.socket, _CoreWaitTime]] = {}
    # A server with one thread has no other worker.
    wanted = PROBES if len(_workers(pid)) > 1 else PROBES[1:]
    opened_all = []
    while not all(name in sockets for name in wanted):
        opened = socket.create_connection(("127.0.0.1", port))
        # Unused connections stay open, so that the server assigns the next one to another worker.
        opened_all.append(opened)
        found = _worker_of(opened, pid)
        sockets.setdefault(PROBES[found == worker], (opened, _CoreWaitTime(pid, found)))
    requests = []
    for number in range(PROBED_KEYS):
        key = b"probed:%d" % number
        requests += [_request(b"SET", key, b"value"), _request(b"GET", key)]
    samples = {name: array("d") for name in sockets}
    pipe.send("READY")
    turn = 0
    while turn % PROBES_PER_POLL or not pipe.poll():
        request = requests[turn % len(requests)]
        turn += 1
        for (probe, core_wait), times in zip(sockets.values(), samples.values()):
            before, began = core_wait.ns(), time.monotonic()
            probe.sendall(request)
            probe.recv(64)
            wait = time.monotonic() - began
            times.extend((began, wait, min((core_wait.ns() - before) / 1e9, wait)))
    pipe.recv()
    pipe.send(samples)


class _CoreWaitTime:
    """The time in which a worker of the server or this process was ready to run, but had no core."""

    def __init__(self, pid: int, worker: int):
        self._files = [os.open(file, os.O_RDONLY) for file in ("/proc/self/schedstat", _schedstat(pid, worker))]

    def ns(self) -> int:
        return sum(int(os.pread(file, 64, 0).split()[1]) for file in self._files)


def _workers(pid: int) -> list[int]:
    """Returns the threads that run commands: those named worker, or the main thread if there are none."""
    tasks = Path(f"/proc/{pid}/task").iterdir()
    return sorted(int(task.name) for task in tasks if (task / "comm").read_text().startswith("worker")) or [pid]


def _schedstat(pid: int, thread: int) -> str:
    return f"/proc/{pid}/task/{thread}/schedstat"


def _ran_ns(schedstat: int) -> int:
    return int(os.pread(schedstat, 64, 0).split()[0])


def _worker_of(connection: socket.socket, pid: int) -> int:
    """Returns the thread that serves a connection. The server must not do anything else."""
    files = {worker: os.open(_schedstat(pid, worker), os.O_RDONLY) for worker in _workers(pid)}
    before = {worker: _ran_ns(file) for worker, file in files.items()}
    for _ in range(PINGS):
        connection.sendall(b"PING\r\n")
        connection.recv(64)
    ran = {worker: _ran_ns(file) - before[worker] for worker, file in files.items()}
    for file in files.values():
        os.close(file)
    return max(ran, key=lambda worker: ran[worker])
