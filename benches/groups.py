#!/usr/bin/env python3
"""Measures a group: its failovers beside Redis 8.8 with Sentinel, and its CPU time beside twemproxy.

    python3 benches/groups.py target/release/cairn-server
    python3 benches/groups.py target/release/cairn-server --quick --only cpu

The program `cairn` must be in the folder of the server. benches/README.md describes the method.
"""

import argparse
import itertools
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from statistics import median, quantiles

from harness import cpu, report
from harness.beside_module import LOAD_CPU, REDIS, SERVER_CPU
from harness.server import HarnessError, Program, Server, pin_self, stop_all_at_exit

# The import of `harness` adds the folder of this module to the path.
from cairn_harness import LOOPBACK, ServerProcess, info_fields, is_listening, wait_until  # isort: skip

HERE = Path(__file__).resolve().parent
BOTH_CPUS = f"{SERVER_CPU},{LOAD_CPU}"
PORTS = (22101, 22102, 22103)
STANDALONE_OFFSET, SENTINEL_OFFSET = 10, 20
TWEMPROXY_PORT, TWEMPROXY_STATS_PORT = 22131, 22132
WAIT_TIMEOUT_S = 60.0
POLL_S = 0.1

FAILOVER_ROUNDS, QUICK_FAILOVER_ROUNDS = 5, 2
# A round begins only if it is likely to end within this time of the first round. Failed elections take long.
FAILOVER_BUDGET_S = 210.0
NODE_TIMEOUT_MS = 3000
# After a split vote, Sentinel waits twice this time. With the default, that is 6 minutes.
SENTINEL_FAILOVER_TIMEOUT_MS = 5000
# The clients write for this time before the fault, and again after the failover.
STEADY_S = 1.0
SENTINEL_PING_PERIOD_S = 1.0

CPU_ROUNDS, QUICK_CPU_ROUNDS = 21, 7
TURN_S = 0.3
CLIENTS = 50
KEYS = 100_000
FILL_BATCH = 1000
VALUE = "x" * 64
COMMANDS = {"GET": ("GET", "key:__rand_int__"), "SET": ("SET", "key:__rand_int__", VALUE)}
# The highest ratio of CPU times, for each pipeline.
STANDALONE_TARGETS = {1: 1.02, 32: 1.02}
FORWARDING_TARGETS = {1: 0.85, 32: 0.4}


@dataclass(frozen=True)
class Fault:
    """A signal for the primary, and the targets for the gap: in seconds, and as a ratio to the gap of Redis."""

    name: str
    signal_number: int
    target_s: float
    target_ratio: float | None = None


FAULTS = (Fault("kill -9", signal.SIGKILL, 1.0, 0.33), Fault("SIGSTOP", signal.SIGSTOP, NODE_TIMEOUT_MS / 1000 + 1.5))
# For each mode of groups_client.py: its name in the table, and its ports. The plain client uses the second node.
MODES = {
    "sentinel": ("Sentinel client", [port + SENTINEL_OFFSET for port in PORTS]),
    "plain": ("plain client", [PORTS[1] + STANDALONE_OFFSET]),
}


@dataclass(frozen=True)
class Outcome:
    """The result of one failover for one client."""

    gap_s: float
    lost_writes: int


@dataclass(frozen=True)
class Endpoint:
    """The port that gets the load, and the processes whose CPU time counts."""

    name: str
    port: int
    pids: tuple[int, ...]

    def cpu_ns(self) -> int:
        return sum(cpu.sample(pid).total_ns for pid in self.pids)


@contextmanager
def scratch() -> Iterator[tuple[ExitStack, Path]]:
    """Gives a stack and a temporary folder. The stack ends its processes before the folder is removed."""
    with tempfile.TemporaryDirectory(prefix="cairn-groups-") as folder, ExitStack() as stack:
        yield stack, Path(folder)


def run(*command: object) -> None:
    """Runs a program. If it fails, raises an error with its output."""
    words = [str(word) for word in command]
    done = subprocess.run(words, capture_output=True, text=True, timeout=2 * WAIT_TIMEOUT_S)
    if done.returncode:
        raise HarnessError(f"{' '.join(words)} failed: {(done.stdout + done.stderr)[-1000:]}")


def wait(what: str, condition: Callable[[], object], process: ServerProcess | None = None) -> None:
    """Polls until the condition holds. After a timeout, raises an error with the log of `process`."""
    try:
        wait_until(what, condition, WAIT_TIMEOUT_S, POLL_S)
    except TimeoutError as error:
        raise HarnessError(f"{error}; {process.log_tail()}" if process else str(error)) from None


def pinned(cpus: str, *command: object) -> list[str]:
    """Returns a command that runs on these cores, and that the kernel kills if the benchmark crashes."""
    return ["setpriv", "--pdeathsig", "KILL", "taskset", "-c", cpus, *map(str, command)]


def start_process(stack: ExitStack, command: Sequence[str], port: int, log_path: Path) -> ServerProcess:
    """Starts a Sentinel or a proxy, and waits until it listens."""
    if is_listening(port):
        raise HarnessError(f"port {port} is used by another process")
    process = ServerProcess(command, port, log_path)
    stack.callback(process.kill)
    process.wait_for_start(WAIT_TIMEOUT_S, lambda: is_listening(port))
    return process


def start_group(
    stack: ExitStack, folder: Path, binary: Path, cpus: Sequence[str], has_witnesses: bool = False
) -> list[Server]:
    """Returns a primary, and two replicas or two witnesses. Only a group with replicas has a log."""
    nodes: list[Server] = []
    for port, node_cpus in zip(PORTS, cpus, strict=True):
        options = f"--cluster-enabled yes --cluster-node-timeout {NODE_TIMEOUT_MS}"
        options += f" --standalone-port {port + STANDALONE_OFFSET} --sentinel-port {port + SENTINEL_OFFSET}"
        options += " --cluster-witness yes" if has_witnesses and nodes else ""
        program = Program("Cairn", str(binary), tuple(options.split()))
        nodes.append(Server(program, port, node_cpus, folder / str(port), policy=None if has_witnesses else "everysec"))
        stack.callback(nodes[-1].kill)
    run(binary.with_name("cairn"), "cluster", "create", ",".join(f"{LOOPBACK}:{port}" for port in PORTS))

    def knows_all_voters(node: Server) -> bool:
        fields = info_fields(str(node.command("CLUSTER", "INFO")))
        is_complete = all(str(other.command("CLUSTER", "MYID")) in fields["cluster_voters"] for other in nodes)
        return is_complete and "cluster_next_voters" not in fields

    wait("all nodes are voters", lambda: all(map(knows_all_voters, nodes)), nodes[0])
    return nodes


def start_redis(stack: ExitStack, folder: Path) -> list[Server]:
    """Returns a primary and two replicas. Three Sentinels watch them, and know each other and the replicas."""
    servers: list[Server] = []
    for port in PORTS:
        options = "--repl-diskless-sync no" + (f" --replicaof {LOOPBACK} {PORTS[0]}" if servers else "")
        program = Program("Redis", str(REDIS), tuple(options.split()))
        servers.append(Server(program, port, BOTH_CPUS, folder / str(port), policy="everysec"))
        stack.callback(servers[-1].kill)
    for replica in servers[1:]:
        replica.wait_for("replication", "master_link_status", "up", WAIT_TIMEOUT_S)
    sentinels = []
    for port in MODES["sentinel"][1]:
        config = folder / f"{port}.conf"
        config.write_text(
            f"port {port}\nbind {LOOPBACK}\ndir {folder}\n"
            f"sentinel monitor mymaster {LOOPBACK} {PORTS[0]} 2\n"
            f"sentinel down-after-milliseconds mymaster {NODE_TIMEOUT_MS}\n"
            f"sentinel failover-timeout mymaster {SENTINEL_FAILOVER_TIMEOUT_MS}\n"
        )
        command = pinned(BOTH_CPUS, REDIS, config, "--sentinel")
        sentinels.append(start_process(stack, command, port, config.with_suffix(".log")))

    def knows_all(sentinel: ServerProcess) -> bool:
        return str(sentinel.client.info("master0", "sentinel")).endswith("slaves=2,sentinels=3")

    wait("the Sentinels know all servers", lambda: all(map(knows_all, sentinels)), sentinels[0])
    return servers


def client_python() -> str:
    """Returns the interpreter that has the redis-py of the client tests. Installs redis-py if it is missing."""
    sys.path.append(str(HERE.parent / "tests" / "clients"))
    import libraries

    return str(libraries.python()[0])


class Writer:
    """A running groups_client.py."""

    def __init__(self, stack: ExitStack, folder: Path, mode: str) -> None:
        self.mode = mode
        self.output_path, self.errors_path = folder / f"{mode}.out", folder / f"{mode}.err"
        command = pinned(BOTH_CPUS, client_python(), HERE / "groups_client.py", mode, *MODES[mode][1])
        with self.output_path.open("w") as output, self.errors_path.open("w") as errors:
            self.process = subprocess.Popen(command, stdout=output, stderr=errors)
        stack.callback(self.stop)

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()

    def writes(self) -> dict[int, float]:
        """Returns the time of each acknowledged number. Leaves out an incomplete last line."""
        lines = self.output_path.read_text().split("\n")[:-1]
        return {int(number): float(at_s) for number, at_s in map(str.split, lines)}

    def wait_for_write(self) -> None:
        """Waits for the next acknowledged write."""
        now = time.monotonic()
        try:
            wait(f"the {self.mode} client writes", lambda: max(self.writes().values(), default=0) > now)
        except HarnessError as error:
            raise HarnessError(f"{error}; its last errors:\n{self.errors_path.read_text()[-1000:]}") from None

    def outcome(self, primary: Server, fault_at_s: float) -> Outcome:
        """Stops the client. Returns its longest gap that ends after the fault, and the writes that `primary` lacks."""
        self.stop()
        writes = self.writes()
        gap_s = max(end - start for start, end in itertools.pairwise(writes.values()) if end > fault_at_s)
        stored = {int(number) for number in primary.client.run("SMEMBERS", self.mode)}
        return Outcome(gap_s, len(writes.keys() - stored))


def is_primary(server: Server) -> bool:
    try:
        return server.info("replication")["role"] == "master"
    except HarnessError:
        # Sentinel closes the connections of a server when it changes the role. The second request connects again.
        return server.info("replication")["role"] == "master"


def fail_over(binary: Path | None, fault: Fault, delay_s: float) -> dict[str, Outcome]:
    """Returns the outcome of one failover for each client. Starts a group of `binary`, or Redis if it is None."""
    with scratch() as (stack, folder):
        primary, *replicas = (
            start_group(stack, folder, binary, [BOTH_CPUS] * len(PORTS)) if binary else start_redis(stack, folder)
        )
        writers = [Writer(stack, folder, mode) for mode in (MODES if binary else ["sentinel"])]
        for writer in writers:
            writer.wait_for_write()
        wait("both replicas have the writes", lambda: primary.command("WAIT", "2", "1000") == 2, primary)
        time.sleep(STEADY_S + delay_s)

        def promoted() -> list[Server]:
            return list(filter(is_primary, replicas))

        if promoted():
            raise HarnessError(f"a failover has happened before the fault; {primary.log_tail()}")
        fault_at_s = time.monotonic()
        primary.process.send_signal(fault.signal_number)
        wait(f"a replica takes over after {fault.name}", promoted, replicas[0])
        for writer in writers:
            writer.wait_for_write()
        time.sleep(STEADY_S)
        wait("there is one new primary", lambda: len(promoted()) == 1, replicas[0])
        return {writer.mode: writer.outcome(promoted()[0], fault_at_s) for writer in writers}


def verdict(value: float, target: float, unit: str) -> str:
    return f"{target:g} {unit}: {'met' if round(value, 2) <= target else 'MISSED'}"


def gap_text(outcomes: Sequence[Outcome]) -> str:
    gaps = [outcome.gap_s for outcome in outcomes]
    return f"{median(gaps):.2f} s ({min(gaps):.2f} to {max(gaps):.2f})"


def measure_failovers(binary: Path, round_count: int) -> None:
    redis: dict[Fault, list[Outcome]] = defaultdict(list)
    cairn: dict[tuple[Fault, str], list[Outcome]] = defaultdict(list)
    began = time.monotonic()
    for number in range(round_count):
        if number and (time.monotonic() - began) / number * (number + 1) > FAILOVER_BUDGET_S:
            break
        # Each round has its fault at another point between two pings.
        delay_s = SENTINEL_PING_PERIOD_S * number / round_count
        for fault in FAULTS:
            redis[fault].append(fail_over(None, fault, delay_s)["sentinel"])
            for mode, outcome in fail_over(binary, fault, delay_s).items():
                cairn[fault, mode].append(outcome)
    print("| longest gap in the writes | Redis 8.8, Sentinel client | Cairn | ratio | target "
          "| lost by Redis | lost by Cairn |\n|---|---:|---:|---:|---|---:|---:|")
    for (fault, mode), own in cairn.items():
        peer = redis[fault]
        ratio = median(outcome.gap_s / base.gap_s for outcome, base in zip(own, peer, strict=True))
        targets = verdict(median(outcome.gap_s for outcome in own), fault.target_s, "s")
        if fault.target_ratio:
            targets += f", {verdict(ratio, fault.target_ratio, 'x')}"
        lost = " | ".join(str(sum(outcome.lost_writes for outcome in outcomes)) for outcomes in (peer, own))
        name = f"{fault.name}, {MODES[mode][0]}"
        print(f"| {name} | {gap_text(peer)} | {gap_text(own)} | {ratio:.2f} x | {targets} | {lost} |")
    print(f"\n{report.source(len(redis[FAULTS[0]]))}")
    print("The brackets have the shortest and the longest gap. The lost writes are sums of all rounds.\n", flush=True)


def start_filled_group(stack: ExitStack, folder: Path, binary: Path, cpus: Sequence[str]) -> list[Server]:
    """Returns a primary that has all keys of the load, and two witnesses."""
    nodes = start_group(stack, folder, binary, cpus, has_witnesses=True)
    for first in range(0, KEYS, FILL_BATCH):
        nodes[0].client.run_all([("SET", f"key:{number:012}", VALUE) for number in range(first, first + FILL_BATCH)])
    return nodes


def start_twemproxy(stack: ExitStack, folder: Path, program: str, ports: Sequence[int]) -> ServerProcess:
    config = folder / "twemproxy.yml"
    config.write_text(
        f"group:\n  listen: {LOOPBACK}:{TWEMPROXY_PORT}\n  redis: true\n  preconnect: true\n"
        "  hash: murmur\n  servers:\n" + "".join(f"    - {LOOPBACK}:{port}:1\n" for port in ports)
    )
    log_path = folder / "twemproxy.log"
    files = ("--conf-file", config, "--output", log_path, "--pid-file", folder / "twemproxy.pid")
    command = pinned(SERVER_CPU, program, *files, "--stats-addr", LOOPBACK, "--stats-port", TWEMPROXY_STATS_PORT)
    return start_process(stack, command, TWEMPROXY_PORT, log_path)


def cpu_us(endpoint: Endpoint, command: Sequence[str], pipeline: int, batches: int) -> float:
    """Returns the CPU time for one request. Each client sends about `batches` pipelines."""
    requests = batches * CLIENTS * pipeline
    load = f"-h {LOOPBACK} -p {endpoint.port} -c {CLIENTS} -P {pipeline} -n {requests} -r {KEYS} -q".split()
    before_ns = endpoint.cpu_ns()
    run(*pinned(LOAD_CPU, REDIS.with_name("redis-benchmark"), *load, *command))
    return (endpoint.cpu_ns() - before_ns) / 1000 / requests


def warm_up(endpoint: Endpoint, command: Sequence[str], pipeline: int) -> int:
    """Sends a growing load. Returns the number of batches that takes about TURN_S."""
    batches = 2
    while True:
        began = time.monotonic()
        cpu_us(endpoint, command, pipeline, batches)
        took_s = time.monotonic() - began
        if took_s > TURN_S / 2:
            return max(1, round(batches * TURN_S / took_s))
        batches *= 3


def compare(
    own: Endpoint,
    base: Endpoint,
    targets: dict[int, float],
    round_count: int,
    commands: Mapping[str, Sequence[str]] = COMMANDS,
) -> None:
    """Prints a row for each command and pipeline."""
    for (pipeline, target), (name, command) in itertools.product(targets.items(), commands.items()):
        batches = min(warm_up(endpoint, command, pipeline) for endpoint in (own, base))
        times: dict[Endpoint, list[float]] = {own: [], base: []}
        for number in range(round_count):
            for endpoint in (own, base) if number % 2 else (base, own):
                times[endpoint].append(cpu_us(endpoint, command, pipeline, batches))
        low, ratio, high = quantiles(a / b for a, b in zip(times[own], times[base], strict=True))
        print(
            f"| {name}, pipeline {pipeline}: {own.name} over {base.name} | {median(times[base]):.2f} µs "
            f"| {median(times[own]):.2f} µs | {ratio:.2f} x ({low:.2f} to {high:.2f}) "
            f"| {verdict(ratio, target, 'x')} |",
            flush=True,
        )


def measure_cpu(binary: Path, twemproxy: str, round_count: int) -> None:
    pin_self(LOAD_CPU)
    print("| CPU time per request | baseline | measured | ratio | target |\n|---|---:|---:|---:|---|")
    with scratch() as (stack, folder):
        primary, *_ = start_filled_group(stack, folder, binary, (SERVER_CPU, LOAD_CPU, LOAD_CPU))
        standalone = Endpoint("`standalone-port`", primary.port + STANDALONE_OFFSET, (primary.pid,))
        compare(standalone, Endpoint("`port`", primary.port, (primary.pid,)), STANDALONE_TARGETS, round_count)
    with scratch() as (stack, folder):
        primary, witness, _ = start_filled_group(stack, folder, binary, (LOAD_CPU, SERVER_CPU, LOAD_CPU))
        proxy = start_twemproxy(stack, folder, twemproxy, [primary.port + STANDALONE_OFFSET])
        forwarding = Endpoint("forwarding node", witness.port + STANDALONE_OFFSET, (witness.pid,))
        peer = Endpoint("twemproxy", proxy.port, (proxy.process.pid,))
        compare(forwarding, peer, FORWARDING_TARGETS, round_count)
    print(f"\n{report.source(round_count)}\nThe brackets have the middle half of the ratios.")


def find_twemproxy() -> str:
    """Debian installs twemproxy in /usr/sbin, which only root has in PATH."""
    program = shutil.which("nutcracker", path=os.pathsep.join([*os.get_exec_path(), "/usr/sbin"]))
    if not program:
        raise HarnessError("nutcracker is missing. Run: tests/setup.sh bench")
    return program


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("server", type=Path)
    parser.add_argument("--quick", action="store_true", help="run fewer rounds, in about 2 minutes instead of 6")
    parser.add_argument("--only", choices=("failover", "cpu"), help="run only this part")
    arguments = parser.parse_args()
    binary = arguments.server.resolve()
    for program in (binary, binary.with_name("cairn"), REDIS):
        if not program.is_file():
            raise HarnessError(f"{program} is missing. Run: make bench-groups")
    twemproxy = "" if arguments.only == "failover" else find_twemproxy()
    stop_all_at_exit()
    if arguments.only != "cpu":
        measure_failovers(binary, QUICK_FAILOVER_ROUNDS if arguments.quick else FAILOVER_ROUNDS)
    if arguments.only != "failover":
        measure_cpu(binary, twemproxy, QUICK_CPU_ROUNDS if arguments.quick else CPU_ROUNDS)


if __name__ == "__main__":
    try:
        main()
    except HarnessError as error:
        sys.exit(str(error))
