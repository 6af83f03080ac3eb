"""Starts and stops the measured servers on fixed cores, and sends them commands over one connection.

No server keeps running after the benchmark. `stop_all` stops all servers in `_started` at the exit and after signals.
If the harness crashes, the kernel kills its servers (setpriv --pdeathsig).
"""

import atexit
import os
import shutil
import signal
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path

from cairn_harness import HarnessError as HarnessError
from cairn_harness import ReplyError, ServerProcess, info_fields, is_listening, wait_until

from . import cpu

# A server is quiet if it uses less than QUIET_SHARE of a core during QUIET_S.
QUIET_SHARE = 0.03
QUIET_S = 0.5
QUIET_TIMEOUT_S = 180.0

_started: list["Server"] = []


@dataclass(frozen=True)
class Program:
    """A server program: its name in the report, its binary and its extra arguments."""

    name: str
    binary: str
    extra: tuple[str, ...] = ()

    def version(self) -> str:
        done = subprocess.run([self.binary, "--version"], capture_output=True, text=True, timeout=20)
        return (done.stdout or done.stderr).strip().splitlines()[0]


class Server(ServerProcess):
    """A running server on the loopback address.

    Without `policy` it has no log; otherwise the policy is the value of `appendfsync`. With `fresh` it starts in an
    empty directory, otherwise it loads the data in its directory.
    """

    def __init__(
        self,
        program: Program,
        port: int,
        cpus: str,
        directory: Path,
        workers: int | None = 1,
        policy: str | None = None,
        fresh: bool = True,
    ):
        self.program = program
        self.directory = directory
        if fresh:
            shutil.rmtree(directory, ignore_errors=True)
            directory.mkdir(parents=True)
        command = ["taskset", "-c", cpus, program.binary]
        if shutil.which("setpriv"):
            command = ["setpriv", "--pdeathsig", "KILL", *command]
        command += ["--port", str(port), "--bind", "127.0.0.1", "--save", ""]
        command += ["--appendonly", "yes", "--appendfsync", policy] if policy else ["--appendonly", "no"]
        command += ["--io-threads", str(workers)] if workers else []
        command += ["--dir", str(directory), *program.extra]
        if is_listening(port):
            raise HarnessError(f"port {port} is used by another process")
        log_path = directory / "server.log"
        log_path.unlink(missing_ok=True)
        started = time.monotonic()
        super().__init__(command, port, log_path, start_new_session=True)
        _started.append(self)
        self.wait_for_start()
        # Time from the start of the process until all data was loaded.
        self.ready_s = time.monotonic() - started

    @property
    def pid(self) -> int:
        return self.process.pid

    def __enter__(self) -> "Server":
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def command(self, *words: str) -> str | int | None:
        """Runs a command and returns its reply, which must be a simple string, an integer or a bulk string."""
        try:
            reply: bytes | int | None = self.client.run(*words)
        except OSError as error:
            self.disconnect()
            self.check_alive()
            raise HarnessError(f"{self.program.name}: {words[0]} failed: {error}; {self.log_tail()}") from error
        except ReplyError as error:
            raise HarnessError(f"{self.program.name}: {' '.join(words)} returned: {error}") from None
        return reply.decode() if isinstance(reply, bytes) else reply

    def info(self, section: str) -> dict[str, str]:
        return info_fields(str(self.command("INFO", section)))

    def key_count(self) -> int:
        return int(self.command("DBSIZE") or 0)

    def wait_for(self, section: str, field: str, value: str, limit_s: float = 300.0) -> None:
        """Polls INFO until a field has this value."""
        try:
            wait_until(f"{field} is {value}", lambda: self.info(section).get(field) == value, limit_s)
        except TimeoutError as error:
            raise HarnessError(f"{self.program.name}: {error}; {self.log_tail()}") from None

    def wait_until_quiet(self) -> None:
        """Waits until the server and its child processes have no background work any more."""
        limit = time.monotonic() + QUIET_TIMEOUT_S
        while time.monotonic() < limit:
            before = cpu.sample(self.pid)
            time.sleep(QUIET_S)
            used = cpu.sample(self.pid) - before
            if not cpu.children(self.pid) and used.total_ns + used.children_ns < QUIET_SHARE * QUIET_S * 1e9:
                return
        raise HarnessError(f"{self.program.name} is still busy after {QUIET_TIMEOUT_S:.0f} s; {self.log_tail()}")


def stop_all() -> None:
    """Stops all servers that still run."""
    for server in _started:
        server.stop()


def stop_all_at_exit() -> None:
    """Stops all servers at the exit of the harness. The main program calls this once."""
    atexit.register(stop_all)
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: sys.exit(1))


def pin_self(cpus: str) -> None:
    """Runs the harness on the cores of the load generator."""
    os.sched_setaffinity(0, parse_cpus(cpus))


def parse_cpus(cpus: str) -> set[int]:
    """Parses a list of cores in the form of taskset, like `0-1,3`."""
    found: set[int] = set()
    for part in cpus.split(","):
        first, _, last = part.partition("-")
        found.update(range(int(first), int(last or first) + 1))
    return found
