"""Runs the load generator against a server, and measures the CPU time of the server during this time.

The generator connects, warms up, and prints READY. Then the harness reads the CPU time and sends GO. It reads the CPU
time again at the end of the run, before the generator closes its connections.
"""

import json
import subprocess
import threading
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from pathlib import Path

from . import cpu, priority
from .server import HarnessError, Server

# The generator is killed if it runs this much longer than it should.
GRACE_S = 60.0


@dataclass(frozen=True)
class LoadOptions:
    """Options of the load generator. The defaults are used for most targets."""

    mix: str = "get"
    pipeline: int = 32
    value_bytes: int = 64
    value_kind: str = "text"
    clients: int = 50
    keys: int = 1_000_000
    prefix: str = "key:"
    order: str = "random"
    operations: int = 0
    seconds: float = 60.0
    warmup_operations: int = 0
    subscribers: int = 0
    probe: bool = False
    phases: int = 1
    series_ms: int = 0
    rate: int = 0
    databases: str = "0"

    def arguments(self) -> list[str]:
        words = ["--mix", self.mix, "--prefix", self.prefix, "--order", self.order, "--value-kind", self.value_kind]
        for name in ("pipeline", "value_bytes", "clients", "keys", "operations", "seconds", "warmup_operations", "phases", "series_ms",
                     "subscribers", "rate", "databases"):
            words += ["--" + name.replace("_", "-"), str(getattr(self, name))]
        return words + (["--probe"] if self.probe else [])


@dataclass
class Measurement:
    """Results of one run. CPU times are for one operation."""

    operations: int
    seconds: float
    cpu_us: float
    children_cpu_us: float
    user_ticks: int
    system_ticks: int
    waited_ms: float
    load_cpu_us: float
    throughput: float
    latency_us: dict = field(default_factory=dict)
    probe_us: dict | None = None
    phases: list[dict] = field(default_factory=list)
    series: dict | None = None


class Load:
    """The load generator: its binary, its cores and its priority."""

    def __init__(self, binary: Path, cpus: str):
        self.binary = binary
        self.cpus = cpus
        self.high_priority = False
        self._seed = 0

    def run(
        self,
        server: Server,
        options: LoadOptions,
        cpus: str | None = None,
        until_quiet: bool = False,
        during_run: Callable[[Callable[[], None]], None] | None = None,
    ) -> Measurement:
        """Runs the generator once.

        With `until_quiet`, the CPU time also includes work that the server does after the last reply. `during_run` is
        called while the load runs. Its argument is a function that ends the current phase. The end of the last phase
        ends the run.
        """
        self._seed += 1
        command = ["taskset", "-c", cpus or self.cpus, str(self.binary), "--port", str(server.port)]
        command += ["--seed", str(self._seed), *options.arguments()]
        if self.high_priority:
            command = [*priority.prefix(), *command]
        process = subprocess.Popen(
            command,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            start_new_session=True,
        )
        if self.high_priority:
            priority.raise_group(process.pid)
        # If the server does not reply any more, the generator would wait forever.
        watchdog = threading.Timer(options.seconds + GRACE_S, process.kill)
        watchdog.start()
        try:
            return self._run_process(process, server, options, until_quiet, during_run)
        finally:
            watchdog.cancel()
            if process.poll() is None:
                process.kill()
            process.wait()
            for stream in (process.stdin, process.stdout, process.stderr):
                try:
                    stream.close()
                except BrokenPipeError:
                    pass

    def fill(self, server: Server, options: LoadOptions, keys: int) -> Measurement:
        """Writes `keys` keys, and checks that all of them exist."""
        before = server.key_count()
        measurement = self.run(server, replace(options, mix="set", keys=keys, operations=keys, order="sequential"))
        stored = server.key_count() - before
        if stored != keys:
            raise HarnessError(f"{server.program.name} has {stored} of {keys} keys after they were written")
        return measurement

    def _run_process(
        self,
        process: subprocess.Popen,
        server: Server,
        options: LoadOptions,
        until_quiet: bool,
        during_run: Callable[[Callable[[], None]], None] | None,
    ) -> Measurement:
        if process.stdout.readline() != "READY\n":
            self._fail(process, server, options)
        before, load_before = cpu.sample(server.pid), cpu.sample(process.pid)
        try:
            self._send_go(process)
            if during_run:
                during_run(lambda: self._send_go(process))
        except BrokenPipeError:
            self._fail(process, server, options)
        line = process.stdout.readline()
        if not line:
            self._fail(process, server, options)
        if until_quiet:
            server.wait_until_quiet()
        used, load_used = cpu.sample(server.pid) - before, cpu.sample(process.pid) - load_before
        process.stdin.close()
        process.wait()
        result = json.loads(line)
        if result["errors"]:
            raise HarnessError(
                f"{server.program.name} returned {result['errors']} errors for {options.mix}: {result['first_error']}"
            )
        if options.operations and result["operations"] != options.operations:
            raise HarnessError(
                f"{server.program.name} did {result['operations']} of {options.operations} operations of {options.mix} "
                f"in {result['seconds']:.0f} s; {server.log_tail()}"
            )
        if result["misses"]:
            raise HarnessError(f"{server.program.name} did not find {result['misses']} existing keys ({options.mix})")
        operations = max(result["operations"], 1)
        return Measurement(
            operations=result["operations"],
            seconds=result["seconds"],
            cpu_us=used.total_ns / 1e3 / operations,
            children_cpu_us=used.children_ns / 1e3 / operations,
            user_ticks=used.user_ticks,
            system_ticks=used.system_ticks,
            waited_ms=used.waited_ns / 1e6,
            load_cpu_us=load_used.total_ns / 1e3 / operations,
            throughput=result["throughput"],
            latency_us=result["latency_us"],
            probe_us=result["probe_us"],
            phases=result["phases"],
            series=result["series"],
        )

    @staticmethod
    def _send_go(process: subprocess.Popen) -> None:
        """Starts the run, or ends a phase of it."""
        process.stdin.write("GO\n")
        process.stdin.flush()

    def _fail(self, process: subprocess.Popen, server: Server, options: LoadOptions) -> None:
        if process.poll() is None:
            process.kill()
        message = process.communicate()[1].strip()
        server.check_alive()
        raise HarnessError(f"the load {options.mix} against {server.program.name} failed: {message}; {server.log_tail()}")
