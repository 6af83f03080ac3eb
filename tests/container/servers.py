"""Servers in containers."""

import os
import subprocess
import sys
import time
from functools import partial
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "support"))

import cairn_harness  # noqa: E402
from memory_group import Group  # noqa: E402

MB = 1 << 20
WAIT_SECONDS = 900
BATCH_COMMANDS = 2000

wait_until = partial(cairn_harness.wait_until, timeout_s=WAIT_SECONDS, pause_s=0.05)
connect = partial(cairn_harness.Client, timeout_s=WAIT_SECONDS)


class Server:
    """A server with the default configuration, and `maxmemory` at 75 % of its limit."""

    def __init__(self, programs, directory, port, limit_bytes, options):
        self.programs, self.directory, self.port, self.limit_bytes = programs, directory, port, limit_bytes
        self.options = ["--maxmemory", str(limit_bytes // 4 * 3), *options]
        self.process = self.group = self.client = None
        directory.mkdir()

    def start(self, is_limited=True):
        """Starts in a new container with an empty page cache. Returns the seconds until the data is loaded."""
        self.forget_cached_pages()
        self.group = Group(self.limit_bytes) if is_limited else None
        line = [self.programs / "cairn-server", "--port", str(self.port), "--dir", self.directory, *self.options]
        began = time.monotonic()
        log_path, enter = self.directory.with_suffix(".log"), self.group and self.group.enter
        started = cairn_harness.ServerProcess(line, self.port, log_path, preexec_fn=enter)
        self.process = started.process
        started.wait_for_start(WAIT_SECONDS)
        started.disconnect()
        self.client = connect(self.port)
        return time.monotonic() - began

    def stop(self):
        self.client.send([["SHUTDOWN"]])
        assert self.process.wait(WAIT_SECONDS) == 0, "the shutdown has failed"
        self.kill()

    def kill(self):
        """Ends the process and its container. Fails if the kernel has killed a process there."""
        if self.process:
            self.process.kill()
            self.process.wait()
        group, self.group = self.group, None
        if group:
            kills = group.kills()
            group.remove()
            assert kills == 0, "the kernel has killed a process for lack of memory"

    def tool(self, *words):
        """Runs `cairn` in a container of its own. Returns the bytes that it has read from the disk."""
        self.forget_cached_pages()
        group = Group(self.limit_bytes)
        process = subprocess.Popen([self.programs / "cairn", *words], stdout=subprocess.DEVNULL, preexec_fn=group.enter)
        _, status, usage = os.wait4(process.pid, 0)
        group.remove()
        assert status == 0, f"cairn {words[0]} has ended with the wait status {status}"
        return usage.ru_inblock * 512

    def files(self):
        return [path for path in (self.directory / "cairn-log").glob("*") if not path.name.startswith("spare-")]

    def forget_cached_pages(self):
        for path in self.files() if self.process and self.process.poll() is not None else []:
            with open(path) as file:
                os.fdatasync(file)
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

    def log_bytes(self):
        return sum(path.stat().st_blocks * 512 for path in self.files())

    def read_bytes(self):
        """Returns the bytes that the process has read from the disk."""
        with open(f"/proc/{self.process.pid}/io") as counters:
            return int(dict(line.split(": ") for line in counters)["read_bytes"])

    def run(self, *words):
        return self.client.run(*words)

    def info(self, name):
        text = self.client.info(name, "everything")
        return int(text) if text.isdigit() else text

    def load(self, commands, count):
        """Runs `commands(number)` for each number below `count`. Several connections write, so several lanes do."""
        clients = [connect(self.port) for _ in range(4)]
        for turn, first in enumerate(range(0, count, BATCH_COMMANDS)):
            numbers = range(first, min(first + BATCH_COMMANDS, count))
            clients[turn % len(clients)].run_all([words for number in numbers for words in commands(number)])

    def digest(self):
        return self.run("DBSIZE"), self.run("DEBUG", "DIGEST")
