"""Starts and stops the measured servers on fixed cores, and sends them commands over one connection.

No server keeps running after the benchmark. `stop_all` stops all servers in `_running` at the exit and after signals.
If the harness crashes, the kernel kills its servers (setpriv --pdeathsig).
"""

import atexit
import os
import shutil
import signal
import socket
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path

from . import cpu

START_TIMEOUT_S = 120.0
START_POLL_S = 0.002
STOP_TIMEOUT_S = 20.0
REPLY_TIMEOUT_S = 120.0
LOG_TAIL_LINES = 25
# A server is quiet if it uses less than QUIET_SHARE of a core during QUIET_S.
QUIET_SHARE = 0.03
QUIET_S = 0.5
QUIET_TIMEOUT_S = 180.0

_running: list["Server"] = []


class HarnessError(Exception):
    """An error that ends the run with a message, but without a traceback."""


@dataclass(frozen=True)
class Program:
    """A server program: its name in the report, its binary and its extra arguments."""

    name: str
    binary: str
    extra: tuple[str, ...] = ()

    def version(self) -> str:
        done = subprocess.run([self.binary, "--version"], capture_output=True, text=True, timeout=20)
        return (done.stdout or done.stderr).strip().splitlines()[0]


class Server:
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
        self.port = port
        self.directory = directory
        if fresh:
            shutil.rmtree(directory, ignore_errors=True)
            directory.mkdir(parents=True)
        self.log_path = directory / "server.log"
        self._socket: socket.socket | None = None
        command = ["taskset", "-c", cpus, program.binary]
        if shutil.which("setpriv"):
            command = ["setpriv", "--pdeathsig", "KILL", *command]
        command += ["--port", str(port), "--bind", "127.0.0.1", "--save", ""]
        command += ["--appendonly", "yes", "--appendfsync", policy] if policy else ["--appendonly", "no"]
        command += ["--io-threads", str(workers)] if workers else []
        command += ["--dir", str(directory), *program.extra]
        _refuse_taken_port(port)
        with self.log_path.open("wb") as log:
            started = time.monotonic()
            self.process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
            )
        _running.append(self)
        self._wait_until_it_answers()
        # Time from the start of the process until all data was loaded.
        self.ready_s = time.monotonic() - started

    @property
    def pid(self) -> int:
        return self.process.pid

    def __enter__(self) -> "Server":
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def check_alive(self) -> None:
        """Raises an error with the end of the log if the process has ended."""
        code = self.process.poll()
        if code is not None:
            raise HarnessError(f"{self.program.name} on port {self.port} ended with {code}; {self.log_tail()}")

    def log_tail(self) -> str:
        lines = self.log_path.read_text(errors="replace").splitlines()[-LOG_TAIL_LINES:]
        return "the end of its log:\n" + "\n".join("    " + line for line in lines)

    def command(self, *words: str) -> str | int | None:
        """Runs a command and returns its reply, which must be a simple string, an integer or a bulk string."""
        try:
            if self._socket is None:
                self._socket = socket.create_connection(("127.0.0.1", self.port), timeout=REPLY_TIMEOUT_S)
                self._reader = self._socket.makefile("rb")
            parts = [f"*{len(words)}\r\n"] + [f"${len(word)}\r\n{word}\r\n" for word in words]
            self._socket.sendall("".join(parts).encode())
            line = self._reader.readline()
            if not line.endswith(b"\r\n"):
                raise OSError("connection closed")
            kind, rest = line[:1], line[1:-2].decode()
            if kind == b"$":
                length = int(rest)
                return None if length < 0 else self._reader.read(length + 2)[:-2].decode()
        except OSError as error:
            self._socket = None
            self.check_alive()
            raise HarnessError(f"{self.program.name}: {words[0]} failed: {error}; {self.log_tail()}") from error
        if kind == b"-":
            raise HarnessError(f"{self.program.name}: {' '.join(words)} returned: {rest}")
        return int(rest) if kind == b":" else rest

    def info(self, section: str) -> dict[str, str]:
        text = str(self.command("INFO", section))
        pairs = (line.split(":", 1) for line in text.splitlines() if ":" in line)
        return {name: value.strip() for name, value in pairs}

    def key_count(self) -> int:
        return int(self.command("DBSIZE") or 0)

    def stop(self) -> None:
        """Stops the process with SIGTERM, or with SIGKILL after a timeout, and waits for its end. Can be called twice.
        """
        if self._socket is not None:
            self._socket.close()
            self._socket = None
        if self.process.poll() is None:
            self.process.terminate()
            try:
                self.process.wait(STOP_TIMEOUT_S)
            except subprocess.TimeoutExpired:
                self.process.kill()
                self.process.wait()
        if self in _running:
            _running.remove(self)

    def kill(self) -> None:
        self.process.kill()
        self.stop()

    def wait_for(self, section: str, field: str, value: str, limit_s: float = 300.0) -> None:
        """Polls INFO until a field has this value."""
        limit = time.monotonic() + limit_s
        while self.info(section).get(field) != value:
            if time.monotonic() > limit:
                raise HarnessError(f"{self.program.name}: {field} is not {value} after {limit_s:.0f} s; {self.log_tail()}")
            time.sleep(0.02)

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

    def _wait_until_it_answers(self) -> None:
        deadline = time.monotonic() + START_TIMEOUT_S
        while True:
            self.check_alive()
            try:
                socket.create_connection(("127.0.0.1", self.port), timeout=1).close()
                if self.command("PING") == "PONG":
                    return
            except OSError:
                pass
            except HarnessError as error:
                if "LOADING" not in str(error):
                    raise
            if time.monotonic() > deadline:
                raise HarnessError(f"{self.program.name} on port {self.port} is not ready; {self.log_tail()}")
            time.sleep(START_POLL_S)


def stop_all() -> None:
    """Stops all servers that still run."""
    for server in list(_running):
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


def _refuse_taken_port(port: int) -> None:
    with socket.socket() as probe:
        probe.settimeout(1)
        if probe.connect_ex(("127.0.0.1", port)) == 0:
            raise HarnessError(f"port {port} is used by another process")
