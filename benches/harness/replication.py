"""The rows for SET with a log, and with a replica.

The primary has its own core. The replica shares a core with the load generator, and has its log on, too.
"""

import signal
import time

from cairn_harness import STOP_TIMEOUT_S

from . import cpu
from .load import Load, LoadOptions
from .row import LOAD_CORE, SERVER_CORE, Figure, Rounds, Row, Start, Work, add_replica, follow
from .server import HarnessError, Server

# Operations in one round, by pipeline.
OPERATIONS = {32: 3_000_000, 1: 400_000}
LEVEL_TIMEOUT_S = 120.0
POLL_S = 0.002


def _wait_until_level(primary: Server, replica: Server) -> float:
    """Returns the seconds until the replica has the present stream of the primary."""
    began = time.monotonic()
    offset = int(primary.info("replication")["master_repl_offset"])
    while int(replica.info("replication")["master_repl_offset"]) < offset:
        if time.monotonic() > began + LEVEL_TIMEOUT_S:
            raise HarnessError(f"{replica.program.name} does not catch up; {replica.log_tail()}")
        time.sleep(POLL_S)
    return time.monotonic() - began


def _settled_cpu_ns(server: Server) -> int:
    """Returns the CPU time with child processes. Cairn first runs a checkpoint, so a round pays for its writes."""
    server.wait_until_quiet()
    if server.program.name == "Cairn":
        server.command("CONFIG", "SET", "log-checkpoint-bytes", "4mb")
        server.wait_until_quiet()
        server.command("CONFIG", "SET", "log-checkpoint-bytes", "256mb")
    used = cpu.sample(server.pid)
    return used.total_ns + used.children_ns


def _logged(pipeline: int, has_replica: bool, replica_acks: int = 0) -> Work:
    """Yields the CPU time of each server. With a replica, also the time until it is level after the load."""

    def work(start: Start, load: Load) -> Rounds:
        primary, count = start(True), OPERATIONS[pipeline]
        replicas = [add_replica(start, primary, True)] if has_replica else []
        load.fill(primary, LoadOptions(), LoadOptions().keys)
        if replica_acks:
            primary.command("CONFIG", "SET", "replica-acks", str(replica_acks))
        while True:
            before = [_settled_cpu_ns(server) for server in (primary, *replicas)]
            load.run(primary, LoadOptions("set", pipeline, operations=count))
            level_s = [_wait_until_level(primary, replica) for replica in replicas]
            after = [_settled_cpu_ns(server) for server in (primary, *replicas)]
            yield (*((end - begin) / 1e3 / count for begin, end in zip(before, after, strict=True)), *level_s)

    return work


def _acks_over_none(start: Start, load: Load) -> Rounds:
    rounds = (_logged(32, True, replica_acks)(start, load) for replica_acks in (0, 1))
    return ((acks[0] / none[0],) for none, acks in zip(*rounds, strict=True))


def _full_syncs_after_restarts(start: Start, _load: Load) -> Rounds:
    """Restarts the replica and the primary, each after SIGTERM and after SIGKILL."""
    primary, count = start(True), 0
    replica = add_replica(start, primary, True)
    for is_primary in (False, True):
        for number in (signal.SIGTERM, signal.SIGKILL):
            primary.command("INCR", "restarts")
            _wait_until_level(primary, replica)
            count -= 0 if is_primary else int(primary.info("stats")["sync_full"])
            stopped = primary if is_primary else replica
            # Redis ignores SIGTERM while it writes its first append-only file.
            stopped.wait_until_quiet()
            stopped.process.send_signal(number)
            stopped.process.wait(STOP_TIMEOUT_S)
            stopped.stop()
            started = start(True, SERVER_CORE if is_primary else LOAD_CORE, stopped)
            primary, replica = (started, replica) if is_primary else (primary, started)
            follow(replica, primary)
            count += int(primary.info("stats")["sync_full"])
    yield (count,)


def _replicated(name: str, pipeline: int, target: float) -> Row:
    figures = (
        Figure(name, "µs", target, label=name),
        Figure("its replica", "µs", None),
        Figure("until the replica is level after the load", "s", 1.0, is_absolute=True),
    )
    return Row(figures, _logged(pipeline, True))


CPU_ROWS = (
    Row((Figure("SET with log", "µs", 0.4, label="SET with log"),), _logged(32, False)),
    _replicated("SET with log and replica", 32, 0.4),
    _replicated("SET with log and replica, pipeline 1", 1, 0.9),
)
DETAIL_ROWS = (
    Row((Figure("CPU time with `replica-acks 1`, over none", "x", 1.2, True),), _acks_over_none, has_peers=False),
    Row((Figure("full syncs after four restarts", "", 0, True),), _full_syncs_after_restarts, rounds_max=1),
)
