#!/usr/bin/env python3
"""`make bench-details`: measures stalls, replication, clusters and more, and writes a report to benches/.work.

    python3 benches/compare.py --server target/release/cairn-server

The script starts both servers on fixed cores and stops them at the end. The results are also written to
benches/.work/last.json, and `--report-only` writes the page and the pictures from this file again.
"""

import argparse
import importlib.util
import json
import os
import re
import sys
import time
from contextlib import ExitStack
from pathlib import Path

from harness import background, cluster, collections, disk, families, full_sync, machine, memory, moves, publish, replication, restart, rows, stall
from harness.load import Load, LoadOptions
from harness.server import HarnessError, Program, Server, pin_self, stop_all, stop_all_at_exit

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent
WORK = HERE / ".work"
SECTIONS = ("rows", "control", "workers", "large", "memory", "families", "sizes", "log", "always", "restart", "disk", "background", "stall", "collections",
            "full_sync", "replication", "failover", "reshard", "moves", "bus", "publish", "cluster_mode")  # fmt: skip
LARGE_KEYS = 5_000_000
QUICK_LARGE_KEYS = 1_000_000
FAILOVERS = 20
# Redis and Valkey need about 20 seconds for a failover.
FAILOVERS_OF_PEERS = 3
BUS_NODES = 100
VALKEY = ROOT / "tests" / "clients" / ".work" / "valkey" / "bin" / "valkey-server"
REDIS_8 = ROOT / "tests" / "clients" / ".work" / "redis8" / "bin" / "redis-server"
SYSTEM_PYTHON = "/usr/bin/python3"


def main() -> int:
    _need_matplotlib()
    from harness import report

    arguments = _arguments()
    stem = "quick" if arguments.quick or arguments.only or arguments.match else "last"
    results_path = WORK / f"{stem}.json"
    page, plots = WORK / f"{stem}.md", WORK / "plots"
    failed: list[str] = []
    try:
        if arguments.report_only:
            results = json.loads(results_path.read_text())
        else:
            WORK.mkdir(exist_ok=True)
            stop_all_at_exit()
            comparison = Comparison(arguments)
            results = comparison.run()
            failed = comparison.failed_sections
            results_path.write_text(json.dumps(results, indent=1) + "\n")
        report.write(results, page, plots)
    except (HarnessError, FileNotFoundError) as error:
        print(f"compare.py: {error}", file=sys.stderr)
        return 1
    print(f"wrote {os.path.relpath(page)} and {os.path.relpath(results_path)}")
    if failed:
        print(f"compare.py: the results lack these sections, which have failed: {', '.join(failed)}", file=sys.stderr)
    return 1 if failed else 0


class Comparison:
    """One run of the benchmarks. Measures one section after the other."""

    def __init__(self, arguments: argparse.Namespace):
        self.arguments = arguments
        self.rounds = arguments.rounds or (3 if arguments.quick else 5)
        self.redis = Program("redis-server", _binary(arguments.redis, "apt-get install redis-server"))
        name = Path(arguments.server).name
        if name == self.redis.name:
            name += " (B)"
        build = "cargo build --release --bin cairn-server"
        self.cairn = Program(name, _binary(arguments.server, build), tuple(arguments.server_arg))
        self.valkey = Program("valkey-server", _binary(arguments.valkey, "tests/setup.sh bench"))
        # Only the sections about clusters and replication measure Valkey.
        self.cluster_programs = {"first": self.redis, "second": self.cairn, "third": self.valkey}
        build = "cargo build --release --example cairn-load"
        self.load = Load(Path(_binary(arguments.load, build)), arguments.load_cpus)
        self.load.high_priority = arguments.prefer
        self.only = set(arguments.only.split(",")) if arguments.only else set(SECTIONS)
        if unknown := self.only - set(SECTIONS):
            raise HarnessError(f"no such section: {', '.join(sorted(unknown))} (there are {', '.join(SECTIONS)})")
        self.started = time.monotonic()
        self.port = arguments.port
        self.failed_sections: list[str] = []

    def run(self) -> dict:
        os.chdir(ROOT)
        results: dict = {
            "machine": machine.describe(),
            "first_name": self.redis.name,
            "first_version": self.redis.version(),
            "second_name": self.cairn.name,
            "second_version": self.cairn.version(),
            "third_name": self.valkey.name,
            "third_version": self.valkey.version(),
            "settings": {
                "rounds": self.rounds,
                "clients": LoadOptions().clients,
                "server_cpus": self.arguments.server_cpus,
                "load_cpus": self.arguments.load_cpus,
                "worker_cpus": self.arguments.worker_cpus,
            },
        }
        pin_self(self.arguments.load_cpus)
        for section in SECTIONS:
            if section in self.only and not (self.arguments.quick and section == "control"):
                self.say(f"== {section}")
                try:
                    results[section] = getattr(self, "_" + section)()
                except HarnessError as error:
                    # Keep the results of the other sections, which take an hour.
                    self.say(f"{section} has failed: {error}")
                    self.failed_sections.append(section)
                    stop_all()
        results["minutes"] = (time.monotonic() - self.started) / 60
        return results

    def say(self, text: str) -> None:
        print(f"[{time.monotonic() - self.started:5.0f} s] {text}", file=sys.stderr, flush=True)

    def _start(
        self,
        program: Program,
        label: str,
        workers: int = 1,
        cpus: str | None = None,
        policy: str | None = None,
        fresh: bool = True,
    ) -> Server:
        self.port += 1
        cpus = cpus or self.arguments.server_cpus
        return Server(program, self.port, cpus, WORK / label, workers, self.load.high_priority, policy, fresh)

    def _large_keys(self) -> int:
        return QUICK_LARGE_KEYS if self.arguments.quick else LARGE_KEYS

    def _preload(self, servers: tuple[Server, Server], options: LoadOptions, keys: int) -> None:
        for server in servers:
            server.command("FLUSHALL")
            self.load.fill(server, options, keys)

    def _measure(self, wanted: list[rows.Row], first: Server, second: Server, cpus: str | None = None) -> list[dict]:
        found = []
        for row in wanted:
            if not re.search(self.arguments.match, row.key):
                continue
            result = rows.compare(self.load, row, first, second, self.rounds, cpus)
            self._say_row(result)
            found.append(result)
        return found

    def _say_row(self, result: dict) -> None:
        one, two = result["first"], result["second"]
        self.say(
            f"{result['key']:16} {one['cpu_us']:7.3f} us {two['cpu_us']:7.3f} us   ratio {result['cpu_ratio']:.3f} "
            f"({result['cpu_ratio_low']:.3f} to {result['cpu_ratio_high']:.3f})   "
            f"{one['throughput']:,.0f} and {two['throughput']:,.0f} ops/s"
        )

    def _rows(self) -> list[dict]:
        if self.arguments.quick:
            groups = [(LoadOptions(), rows.target_rows())]
        else:
            groups = [(LoadOptions(value_bytes=size), rows.full_rows(size)) for size in rows.VALUE_SIZES]
            groups.append((LoadOptions(value_bytes=8, value_kind="digits"), rows.incr_rows()))
        found = []
        with self._start(self.redis, "redis") as first, self._start(self.cairn, "cairn") as second:
            for options, wanted in groups:
                if any(re.search(self.arguments.match, row.key) for row in wanted):
                    self._preload((first, second), options, options.keys)
                    found += self._measure(wanted, first, second)
        return found

    def _control(self) -> list[dict]:
        with self._start(self.cairn, "control-a") as first, self._start(self.cairn, "control-b") as second:
            self._preload((first, second), LoadOptions(), LoadOptions().keys)
            return self._measure(rows.target_rows(), first, second)

    def _workers(self) -> list[dict]:
        cpus = self.arguments.worker_cpus
        with (
            self._start(self.cairn, "workers-1", 1, cpus) as first,
            self._start(self.cairn, "workers-2", 2, cpus) as second,
        ):
            self._preload((first, second), LoadOptions(), LoadOptions().keys)
            wanted = [row for row in rows.target_rows() if row.pipeline > 1 or not self.arguments.quick]
            return self._measure(wanted, first, second, cpus)

    def _large(self) -> list[dict]:
        mixes = ("get",) if self.arguments.quick else ("get", "set")
        wanted = [rows.Row(mix, 32, 64, keys=LARGE_KEYS) for mix in mixes]
        with self._start(self.redis, "redis-large") as first, self._start(self.cairn, "cairn-large") as second:
            self._preload((first, second), LoadOptions(), LARGE_KEYS)
            return self._measure(wanted, first, second)

    def _memory(self) -> list[dict]:
        found = []
        for size in (8, 64):
            result: dict = {"value_bytes": size}
            for side, program in (("first", self.redis), ("second", self.cairn)):
                with self._start(program, f"memory-{side}") as server:
                    result[side] = memory.bytes_per_key(self.load, server, size)
                one = result[side]
                self.say(f"{program.name}, {size} B: RSS {one['rss']:.1f}, used_memory {one['used_memory']:.1f} a key")
            found.append(result)
        return found

    def _families(self) -> list[dict]:
        found = []
        with self._start(self.redis, "redis-families") as first, self._start(self.cairn, "cairn-families") as second:
            for family in families.FAMILIES:
                if re.search(self.arguments.match, family.key):
                    found.append(families.compare(self.load, family, first, second, self.rounds))
                    self._say_row(found[-1])
        return found

    def _sizes(self) -> list[dict]:
        found = []
        for mix, unit, count, limit in families.SIZES:
            result: dict = {"unit": unit, "count": count, "limit": limit}
            for side, program in (("first", self.redis), ("second", self.cairn)):
                with self._start(program, f"sizes-{side}") as server:
                    result[side] = families.bytes_each(self.load, server, mix, count)
                one = result[side]
                self.say(f"{program.name}, {unit}: RSS {one['rss']:.1f}, used_memory {one['used_memory']:.1f} bytes")
            found.append(result)
        return found

    def _log(self) -> list[dict]:
        with (
            self._start(self.redis, "redis-log", policy="everysec") as first,
            self._start(self.cairn, "cairn-log", policy="everysec") as second,
        ):
            self._preload((first, second), LoadOptions(), LoadOptions().keys)
            return self._measure(rows.log_rows(self.arguments.quick), first, second)

    def _always(self) -> list[dict]:
        with (
            self._start(self.redis, "redis-always", policy="always") as first,
            self._start(self.cairn, "cairn-always", policy="always") as second,
        ):
            self._preload((first, second), LoadOptions(), LoadOptions().keys)
            return self._measure(rows.always_rows(), first, second)

    def _restart(self) -> dict:
        result: dict = {"keys": self._large_keys()}
        for side, program in (("first", self.redis), ("second", self.cairn)):

            def start(fresh: bool) -> Server:
                cpus = self.arguments.worker_cpus
                return self._start(program, f"restart-{side}", 2, cpus, "everysec", fresh)

            found = []
            for _ in range(min(self.rounds, 3)):
                found.append(restart.one_round(self.load, result["keys"], start))
                one = found[-1]
                self.say(f"{program.name}: back after {one['written_s']:.2f} s, rewritten {one['rewritten_s']:.2f} s")
            result[side] = restart.summary(found)
        return result

    def _disk(self) -> dict:
        result: dict = {}
        for side, program in (("first", self.redis), ("second", self.cairn)):
            with self._start(program, f"disk-{side}", policy="everysec") as server:
                one = disk.after_overwrites(self.load, server, self._large_keys())
            self.say(f"{program.name}: {one['disk_bytes'] / 1e6:,.0f} MB for {one['data_bytes'] / 1e6:,.0f} MB of data")
            result[side] = one
        return result

    def _background(self) -> dict:
        stall.touch_memory()
        high_priority, self.load.high_priority = self.load.high_priority, True
        result: dict = {"keys": self._large_keys()}
        for side, program in (("first", self.redis), ("second", self.cairn)):
            with self._start(program, f"background-{side}", 1, self.arguments.worker_cpus, "everysec") as server:
                # No rewrite may start by itself during the measured job.
                server.command("CONFIG", "SET", "auto-aof-rewrite-percentage", "0")
                self.load.fill(server, LoadOptions(), result["keys"])
                result[side] = []
                for job in background.JOBS:
                    one = background.one_job(self.load, server, job, result["keys"])
                    self.say(
                        f"{program.name}, {job}: {one['to_s'] - one['from_s']:.1f} s, longest wait "
                        f"{one['during']['longest_us'] / 1e3:.2f} ms (before it {one['before']['longest_us'] / 1e3:.2f}), p99 "
                        f"{one['during']['p99_us']:.0f} us ({one['before']['p99_us']:.0f}), memory +{one['extra_share']:.1%}"
                    )
                    result[side].append(one)
        self.load.high_priority = high_priority
        return result

    def _stall(self) -> dict:
        stall.touch_memory()
        high_priority, self.load.high_priority = self.load.high_priority, True
        seen: dict[str, list[dict]] = {"first": [], "second": []}
        for number in range(min(self.rounds, 3)):
            for side, program in (("first", self.redis), ("second", self.cairn)):
                if self.arguments.quick and side == "first" and number > 0:
                    continue
                with self._start(program, f"stall-{side}") as server:
                    one = stall.one_round(self.load, server)
                seen[side].append(one)
                waits = ", ".join(f"{phase} {one[phase]['longest_us'] / 1e3:.2f} ms" for phase in ("idle", "steady", "growth"))
                self.say(f"{program.name}: longest wait {waits}")
        self.load.high_priority = high_priority
        return {side: stall.summary(found) for side, found in seen.items()}

    def _collections(self) -> dict:
        members = collections.QUICK_MEMBERS if self.arguments.quick else collections.MEMBERS
        high_priority, self.load.high_priority = self.load.high_priority, True
        result: dict = {"members": members}
        for side, program in (("first", self.redis), ("second", self.cairn)):
            result[side] = []
            for kind in collections.KINDS:
                if re.search(self.arguments.match, kind.name):
                    with self._start(program, f"collections-{side}", 2, self.arguments.worker_cpus) as server:
                        result[side] += collections.one_type(server, kind, members, self.say)
        self.load.high_priority = high_priority
        return result

    def _replication_programs(self) -> dict[str, Program]:
        binary = _binary(self.arguments.redis8, "tests/setup.sh bench")
        return self.cluster_programs | {"first": Program(self.redis.name, binary)}

    def _replication(self) -> dict:
        programs = self._replication_programs() | {replication.CAIRN_WITH_ACKS: self.cairn}

        def start(side: str, role: str, fresh: bool) -> Server:
            cpus = self.arguments.server_cpus if role == "primary" else self.arguments.load_cpus
            return self._start(programs[side], f"{role}-{side}", 1, cpus, "everysec", fresh)

        return replication.measure(self.load, self.rounds, start, self.say)

    def _full_sync(self) -> list[dict]:
        stall.touch_memory()
        found = []
        for case in full_sync.CASES:
            if not re.search(self.arguments.match, case.name):
                continue
            found.append({"case": case.name, "has_time_target": case is full_sync.CASES[0]})
            for side, program in self._replication_programs().items():

                def start(label: str) -> Server:
                    # Threads for I/O only take CPU time from the full sync of Redis and Valkey.
                    workers = 2 if program is self.cairn else 1
                    return self._start(program, f"full-sync-{label}", workers, self.arguments.worker_cpus, "everysec")

                one = full_sync.measure(case, self.rounds, start)
                version = re.search(r"\d+\.\d+", program.version())
                found[-1][side] = one | {"server": f"{program.name} {version[0] if version else ''}"}
                self.say(f"{program.name}, {case.name}: " + ", ".join(f"{name} {value:.2f}" for name, value in one.items()))
        return found

    def _start_cluster(self, program: Program, replicas: int, primaries: int = 3) -> cluster.Cluster:
        first_port, self.port = self.port + 1, self.port + primaries * (1 + replicas)
        program, cpus = cluster.with_cluster_mode(program), self.arguments.worker_cpus

        def start(number: int, fresh: bool) -> Server:
            port = first_port + number
            return Server(program, port, cpus, WORK / f"node-{port}", policy="everysec", fresh=fresh)

        return cluster.Cluster(start, primaries, replicas)

    def _failover(self) -> dict:
        result: dict = {}
        for side, program in self.cluster_programs.items():
            count = FAILOVERS if program is self.cairn and not self.arguments.quick else FAILOVERS_OF_PEERS
            with self._start_cluster(program, 1) as nodes:
                result[side] = [nodes.failover_s() for _ in range(count)]
            self.say(f"{program.name}: failovers in " + ", ".join(f"{took:.2f}" for took in result[side]) + " s")
        return result

    def _reshard(self) -> dict:
        result: dict = {side: [] for side in self.cluster_programs}
        with ExitStack() as stack:
            clusters = {side: stack.enter_context(self._start_cluster(self.cluster_programs[side], 0)) for side in result}
            for nodes in clusters.values():
                nodes.fill(self.load)
            for number in range(self.rounds + self.rounds % 2):
                for side, nodes in clusters.items():
                    result[side].append(nodes.reshard_s(self.load, number % 2 == 1))
                    self.say(f"{self.cluster_programs[side].name}: slots moved in {result[side][-1]:.2f} s")
        return result

    def _moves(self) -> list[dict]:
        stall.touch_memory()
        found, programs = [], self._replication_programs()
        for case in (moves.MANY_KEYS, moves.HUGE_KEY):
            if not re.search(self.arguments.match, case.name):
                continue
            rounds: dict[str, list[dict[str, float]]] = {side: [] for side in programs}
            with ExitStack() as stack:
                clusters = {side: stack.enter_context(self._start_cluster(program, 0)) for side, program in programs.items()}
                movers = {side: moves.Mover(case, nodes, self.load) for side, nodes in clusters.items()}
                for _ in range(self.rounds):
                    for side, mover in movers.items():
                        rounds[side].append(one := mover.one_round())
                        self.say(f"{programs[side].name}, {case.name}: " + ", ".join(f"{name} {one[name]:.2f}" for name in one))
            medians = {side: moves.medians(each) for side, each in rounds.items()}
            found.append({"case": case.name, "has_time_target": case is moves.MANY_KEYS, **medians})
        return found

    def _bus(self) -> dict:
        result: dict = {"nodes": BUS_NODES}
        for side, program in self.cluster_programs.items():
            with self._start_cluster(program, 1, BUS_NODES // 2) as nodes:
                one = result[side] = nodes.idle_load()
            self.say(f"{program.name}: {one['sent_kb']:.1f} KB and {one['cpu_ms']:.2f} ms of CPU time per node and second")
        return result

    def _publish(self) -> list[dict]:
        found = []
        with ExitStack() as stack:
            clusters = {side: stack.enter_context(self._start_cluster(one, 0)) for side, one in self.cluster_programs.items()}
            for pipeline in publish.LOADS:
                rounds: dict[str, list[dict[str, float]]] = {side: [] for side in clusters}
                for _ in range(self.rounds):
                    for side, nodes in clusters.items():
                        rounds[side].append(publish.measure(nodes.nodes, pipeline))
                row = {side: publish.medians(each) for side, each in rounds.items()}
                for side, one in row.items():
                    name = self.cluster_programs[side].name
                    self.say(f"{name}, pipeline {pipeline}: {one['per_s']:,.0f} messages/s, {one['cpu_us']:.2f} us of CPU each")
                found.append({"pipeline": pipeline, **row})
        return found

    def _cluster_mode(self) -> list[dict]:
        clustered = cluster.with_cluster_mode(self.cairn)
        with self._start(self.cairn, "standalone") as first, self._start(clustered, "clustered") as second:
            cluster.take_all_slots(second)
            self._preload((first, second), LoadOptions(), LoadOptions().keys)
            return self._measure(rows.target_rows(), first, second)


def _arguments() -> argparse.Namespace:
    target = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")) / "release"
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--server", default=str(target / "cairn-server"), help="the measured server")
    parser.add_argument("--server-arg", action="append", default=[], help="an argument for this server; can be repeated")
    parser.add_argument("--redis", default="/usr/bin/redis-server", help="the server to compare with")
    parser.add_argument("--redis8", default=str(REDIS_8), help="Redis 8, to compare replication with")
    parser.add_argument("--valkey", default=str(VALKEY), help="another server to compare clusters with")
    parser.add_argument("--load", default=str(target / "examples" / "cairn-load"), help="the load generator")
    parser.add_argument("--port", type=int, default=21200, help="the servers use the ports after this one")
    parser.add_argument("--server-cpus", default="0")
    parser.add_argument("--load-cpus", default="1")
    parser.add_argument("--worker-cpus", default="0-1", help="cores of server and load in tests with two workers")
    parser.add_argument("--quick", action="store_true", help="3 rounds of the rows with targets")
    parser.add_argument("--rounds", type=int, help="rounds of each row (default: 5, or 3 with --quick)")
    parser.add_argument("--prefer", action="store_true", help="run all sections with high priority, not only the stalls")
    parser.add_argument("--only", help=f"sections, separated by commas: {','.join(SECTIONS)}")
    parser.add_argument("--match", default="", help="only rows whose key matches this pattern, like get-p32-v64")
    parser.add_argument("--report-only", action="store_true", help="write the page from the last results again")
    return parser.parse_args()


def _binary(path: str, hint: str) -> str:
    if not os.access(path, os.X_OK):
        raise HarnessError(f"{path} is missing: {hint}")
    return str(Path(path).absolute())  # does not resolve links: some binaries depend on the name of the link


def _need_matplotlib() -> None:
    if importlib.util.find_spec("matplotlib"):
        return
    # Another Python may be first in PATH, while only that of Debian has the package.
    if os.path.exists(SYSTEM_PYTHON) and sys.executable != SYSTEM_PYTHON and "CAIRN_BENCH_PYTHON" not in os.environ:
        os.environ["CAIRN_BENCH_PYTHON"] = "system"
        os.execv(SYSTEM_PYTHON, [SYSTEM_PYTHON, *sys.argv])
    print("compare.py: matplotlib is missing: apt-get install python3-matplotlib", file=sys.stderr)
    sys.exit(1)


if __name__ == "__main__":
    sys.exit(main())
