"""Starts Cairn beside a Redis 8.8 with one module. Each has one core, which is not that of the load."""

import argparse
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from harness.server import Program, Server, pin_self, stop_all_at_exit

REDIS = Path(__file__).resolve().parents[2] / "tests" / "clients" / ".work" / "redis8" / "bin" / "redis-server"
SERVER_CPU, LOAD_CPU = "0", "1"


@contextmanager
def start(description: str, module: str, first_port: int) -> Iterator[tuple[list[Server], int]]:
    """Reads the command line. Gives the servers, with Redis first, and the number of rounds."""
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("server", type=Path)
    parser.add_argument("modules", type=Path)
    parser.add_argument("--rounds", type=int, default=3)
    arguments = parser.parse_args()
    stop_all_at_exit()
    pin_self(LOAD_CPU)
    options = ("--loadmodule", str(arguments.modules.resolve() / module))
    programs = (Program("Redis", str(REDIS), options), Program("Cairn", str(arguments.server.resolve())))
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        servers = [
            stack.enter_context(Server(program, first_port + number, SERVER_CPU, folder / str(number), 1))
            for number, program in enumerate(programs)
        ]
        yield servers, arguments.rounds
