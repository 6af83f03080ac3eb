"""A row of a table: a piece of work, and the figures that it yields. For each figure, a lower value is better.

The work is a generator. It starts and fills its servers. Then each step measures one round, and yields its figures.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from .load import Load
from .server import Server

BOTH_CORES = "0-1"
LOAD_CORE = "1"
SERVER_CORE = "0"


class Start(Protocol):
    def __call__(
        self,
        has_log: bool = False,
        cpus: str = SERVER_CORE,
        after: Server | None = None,
        workers: int | None = 1,
        directives: tuple[str, ...] = (),
        binary: Path | None = None,
    ) -> Server:
        """Starts the measured program, or `binary`. If `workers` is None, the program has its default.

        With `after`, it continues with the port and the data of that stopped server.
        """


Rounds = Iterator[tuple[float, ...]]
Work = Callable[[Start, Load], Rounds]


@dataclass(frozen=True)
class Figure:
    """`target` is the highest wanted ratio to the better peer. If `is_absolute`, it is the highest wanted value."""

    name: str
    unit: str
    target: float | None
    is_absolute: bool = False
    # The label in the picture of README.md, if the figure is there.
    label: str = ""


@dataclass(frozen=True)
class Row:
    figures: tuple[Figure, ...]
    work: Work
    # A limit for rows that take long, or whose figures do not depend on the speed of the machine.
    rounds_max: int | None = None
    # Number of steps in one round.
    turns: int = 1
    # False if the work needs a feature that only Cairn has.
    has_peers: bool = True
    # True if the programs are measured at the same time. Only for light work that measures no time.
    is_concurrent: bool = False


def add_replica(start: Start, primary: Server, has_log: bool, cpus: str = LOAD_CORE) -> Server:
    replica = start(has_log, cpus)
    follow(replica, primary)
    return replica


def follow(replica: Server, primary: Server) -> None:
    primary.command("CONFIG", "SET", "repl-diskless-sync-delay", "0")
    replica.command("REPLICAOF", "127.0.0.1", str(primary.port))
    replica.wait_for("replication", "master_link_status", "up")
