"""The rows of an ordinary day: a primary with its log and one replica gets a light load without pipelines."""

import shutil
import time
from dataclasses import replace

from . import cpu
from .load import Load, LoadOptions
from .row import BOTH_CORES, Figure, Rounds, Row, Start, Work, add_replica

DATA = LoadOptions(value_bytes=200, value_kind="random")
CONNECTIONS = 20
ROUND_S = 120
# In this time, each server runs a checkpoint or rewrites its append-only file.
LONG_ROUND_S = 600
WARM_UP_S = 5
# Cairn begins the checkpoint of the fill five seconds after the last write.
SETTLE_S = 7
DEFAULT_SAVE_POINTS = "3600 1 300 100 60 10000"


def _day(writes_per_s: int, names: tuple[str, ...], save_points: str = "", seconds: int = ROUND_S) -> Work:
    """The clients read as often as they write. `names` selects the figures.

    Each round has new servers, so that no server does delayed work during the round of another one.
    """

    def work(start: Start, load: Load) -> Rounds:
        rate = 2 * writes_per_s
        options = replace(DATA, mix="get,set", pipeline=1, clients=CONNECTIONS, rate=rate, seconds=2 * seconds)
        while True:
            primary = start(True, BOTH_CORES, workers=None)
            load.fill(primary, DATA, DATA.keys)
            servers = [primary, add_replica(start, primary, True, BOTH_CORES)]
            time.sleep(SETTLE_S)
            for server in servers:
                server.wait_until_quiet()
            # Without this rewrite, a peer may rewrite the data of the fill during the round.
            primary.command("BGREWRITEAOF")
            primary.wait_for("persistence", "aof_rewrite_in_progress", "0")
            primary.wait_until_quiet()
            if save_points:
                # The time of the save points counts from the last save.
                primary.command("SAVE")
                primary.command("CONFIG", "SET", "save", save_points)
            load.run(primary, replace(options, operations=rate * WARM_UP_S))
            written_before = cpu.written_bytes(primary.pid)
            run = load.run(primary, replace(options, operations=rate * seconds), until_quiet=True)
            found = {
                "written": (cpu.written_bytes(primary.pid) - written_before) / 1e6,
                "cpu": run.cpu_us + run.children_cpu_us,
                **run.latency_us,
            }
            for server in servers:
                server.kill()
                shutil.rmtree(server.directory)
            yield tuple(found[name] for name in names)

    return work


def _written(name: str, writes_per_s: int, seconds: int = ROUND_S, is_concurrent: bool = False) -> Row:
    figure = Figure(f"{name}: written to the disk", "MB", 4.0)
    return Row((figure,), _day(writes_per_s, ("written",), seconds=seconds), rounds_max=1, is_concurrent=is_concurrent)


_ROWS = (
    Row(
        (
            Figure("ordinary day: written to the disk", "MB", 4.0, label="ordinary day: bytes written"),
            Figure("ordinary day: CPU time", "µs", 0.9, label="ordinary day"),
            Figure("ordinary day: p99", "µs of latency", 1.0),
            Figure("ordinary day: p99.9", "µs of latency", 1.0),
        ),
        _day(2000, ("written", "cpu", "p99", "p999")),
        rounds_max=3,
    ),
    Row((Figure("with save points: CPU time", "µs", 0.9),), _day(2000, ("cpu",), DEFAULT_SAVE_POINTS), rounds_max=1),
    _written("ten minutes", 2000, LONG_ROUND_S, is_concurrent=True),
    _written("50 writes a second", 50, is_concurrent=True),
    _written("20,000 writes a second", 20_000),
    Row(
        (
            Figure("20,000 requests a second: p99", "µs of latency", 1.0),
            Figure("20,000 requests a second: p99.9", "µs of latency", 1.0),
        ),
        _day(10_000, ("p99", "p999")),
        rounds_max=1,
    ),
)
TABLES = {"An ordinary day": _ROWS}
