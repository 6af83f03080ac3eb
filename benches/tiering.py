#!/usr/bin/env python3
"""Measures tiering beside Kvrocks. Each server has one core, and a memory cgroup with a tenth of the size of its data.

    python3 benches/tiering.py target/release/cairn-server
    python3 benches/tiering.py target/release/cairn-server --limit-mb 256 --value-bytes 4096 --seconds 3

It needs root, and TMPDIR on a disk with room for 50 times the limit. benches/README.md describes the method.
"""

import argparse
import json
import mmap
import os
import random
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from itertools import product
from pathlib import Path
from statistics import median
from typing import Any

from harness import cpu
from harness.beside_module import LOAD_CPU, REDIS, SERVER_CPU

# The import of `harness` adds the folder of these modules to the path.
from cairn_harness import HarnessError, ServerProcess, free_port  # isort: skip
from memory_group import Group  # isort: skip

MB, PAGE_BYTES = 1 << 20, 4096
KVROCKS = REDIS.parents[2] / "kvrocks" / "bin" / "kvrocks"
DATA_FACTOR, ROUNDS, HOT_KEYS, HOT_RATE, DISK_READERS = 10, 3, 1000, 2000, 32
TIMEOUT_S = 900.0


@dataclass
class Contender:
    """A server in its cgroup."""

    command: list[object]
    port: int
    folder: Path
    group: Group
    generator: list[object]

    def start(self) -> float:
        """Returns the seconds until the server answers."""
        began, line = time.monotonic(), ["taskset", "-c", SERVER_CPU, *self.command]
        self.server = ServerProcess(line, self.port, self.folder.with_suffix(".log"), preexec_fn=self.group.enter)
        self.server.wait_for_start(TIMEOUT_S, lambda: self.server.is_ready() and self.server.client("PING") == b"PONG")
        return time.monotonic() - began

    def io_bytes(self, name: str) -> int:
        lines = Path(f"/proc/{self.server.process.pid}/io").read_text().splitlines()
        return int(dict(line.split(": ") for line in lines)[name])

    def disk_bytes(self) -> int:
        return int(subprocess.check_output(["du", "-sB1", self.folder], stderr=subprocess.DEVNULL).split()[0])

    def wait_until_quiet(self) -> None:
        """Waits for the end of checkpoints and compactions."""
        before = cpu.sample(self.server.process.pid)
        for _ in range(int(TIMEOUT_S)):
            time.sleep(1)
            if ((now := cpu.sample(self.server.process.pid)) - before).total_ns < 3e7:
                return
            before = now

    @contextmanager
    def loading(self, *options: object) -> Iterator[dict[str, Any]]:
        """Runs the generator. The dictionary has its results after the block."""
        line = [str(word) for word in ("taskset", "-c", LOAD_CPU, *self.generator, "--port", self.port, *options)]
        result: dict[str, Any] = {}
        with subprocess.Popen(line, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
            assert process.stdin and process.stdout and process.stdout.readline() == "READY\n"
            print(file=process.stdin, flush=True)
            yield result
            result.update(json.loads(process.stdout.readline()))
        if result["errors"] or result["misses"] or self.group.kills():
            raise HarnessError(f"the load has failed: {result}; {self.server.log_tail()}")

    def measure(self, *options: object) -> dict[str, float]:
        """Returns the throughput, and the costs of each operation."""

        def totals() -> list[float]:
            io = [self.io_bytes(name) for name in ("read_bytes", "write_bytes")]
            return [cpu.sample(self.server.process.pid).total_ns / 1000, *io]

        before = totals()
        with self.loading("--seed", random.getrandbits(32), *options) as result:
            pass
        self.wait_until_quiet()
        costs = [(after - earlier) / result["operations"] for after, earlier in zip(totals(), before, strict=True)]
        names = ("CPU in µs", "bytes read", "bytes written")
        return {"operations a second": result["throughput"], **dict(zip(names, costs, strict=True))}


def cairn_command(program: Path, folder: Path, port: int, limit_mb: int, tiering: str) -> list[object]:
    settings = ["--io-threads", 1, "--tiering", tiering, "--save", "", "--maxmemory", f"{limit_mb * 3 // 4}mb"]
    return [program, "--port", port, "--dir", folder, *settings]


def kvrocks_command(folder: Path, port: int, limit_mb: int) -> list[object]:
    settings = {
        "port": port,
        "dir": folder,
        "workers": 16,
        "rocksdb.block_cache_size": limit_mb // 4,
        "rocksdb.write_buffer_size": limit_mb // 16,
        "rocksdb.compression": "no",
        "rocksdb.enable_blob_files": "yes",
        "rocksdb.min_blob_size": 512,
        "rocksdb.wal_ttl_seconds": 0,
        "rocksdb.wal_size_limit_mb": 0,
    }
    return [KVROCKS, *(word for name, value in settings.items() for word in (f"--{name}", value))]


def count_reads(path: Path, seconds: float) -> int:
    """Reads random pages of a file without the page cache."""
    os.sched_setaffinity(0, {int(SERVER_CPU)})
    file, page, pages = os.open(path, os.O_RDONLY | os.O_DIRECT), mmap.mmap(-1, PAGE_BYTES), path.stat().st_size // 4096
    count, end = 0, time.monotonic() + seconds
    while time.monotonic() < end:
        count += os.preadv(file, [page], random.randrange(pages) * PAGE_BYTES) // PAGE_BYTES
    os.close(file)
    return count


def measure_disk(path: Path, size_mb: int, seconds: float) -> None:
    with path.open("wb") as file:
        file.writelines(random.randbytes(MB) for _ in range(size_mb))
        os.fdatasync(file)
    with ProcessPoolExecutor(DISK_READERS) as pool:
        reads = sum(pool.map(count_reads, [path] * DISK_READERS, [seconds] * DISK_READERS))
    began = time.monotonic()
    subprocess.run(["dd", f"if={path}", "of=/dev/null", "bs=1M", "iflag=direct", "status=none"], check=True)
    speed = size_mb / (time.monotonic() - began)
    print(f"The disk: {reads / seconds:.0f} random reads of 4 KiB a second from one core, {speed:.0f} MB/s in order")
    path.unlink()


def compare(name: str, both: list[Contender], measure: Callable[[Contender], dict[str, float]], rounds: int) -> None:
    results = [[measure(one) for one in both] for _ in range(rounds)]
    for figure in results[0][0]:
        medians = [median(result[place][figure] for result in results) for place in range(len(both))]
        ratio = f"{medians[0] / medians[-1]:.2f} x" if medians[-1] else ""
        print(f"| {name} | {figure} |", *(f"{value:,.2f} |" for value in medians), ratio, "|", flush=True)


def run_hashes(both: list[Contender], key_count: int, _data_bytes: int, seconds: float) -> None:
    options = ("--keys", key_count, "--pipeline", 16)
    writes = ("--mix", "hset3", "--seconds", TIMEOUT_S, "--operations", key_count, "--order", "sequential")
    compare("first load", both, lambda one: one.measure(*options, *writes), 1)
    reads = ("--mix", "hgetall", "--seconds", seconds)
    compare("uniform HGETALL, pipeline 16", both, lambda one: one.measure(*options, *reads), ROUNDS)


def run_hot_keys(both: list[Contender], _key_count: int, _data_bytes: int, seconds: float) -> None:
    options = ("--keys", 10 * HOT_KEYS, "--pipeline", 16)
    for one in both:
        one.measure(*options, "--mix", "set", "--operations", 10 * HOT_KEYS, "--order", "sequential")
    reads = (*options, "--seconds", seconds)
    compare("GET of hot keys, pipeline 16", both, lambda one: one.measure(*reads), 2 * ROUNDS + 1)


def run_strings(both: list[Contender], key_count: int, data_bytes: int, seconds: float) -> None:
    def load(*options: object) -> Callable[[Contender], dict[str, float]]:
        return lambda one: one.measure("--keys", key_count, *options)

    def hot_p99(one: Contender) -> float:
        with one.loading("--keys", HOT_KEYS, "--warmup-operations", 10 * HOT_KEYS, *paced) as result:
            pass
        return float(result["latency_us"]["p99"])

    def hot_beside_cold(one: Contender) -> dict[str, float]:
        alone = hot_p99(one)
        with one.loading("--keys", key_count, "--seconds", seconds + 2, "--seed", random.getrandbits(32)):
            return {"p99 in µs, alone": alone, "p99 in µs, beside cold reads": hot_p99(one)}

    def restart(one: Contender) -> dict[str, float]:
        one.server.stop()
        Path("/proc/sys/vm/drop_caches").write_text("1")
        return {"seconds": one.start()}

    paced = ("--rate", HOT_RATE, "--seconds", seconds)
    writes = ("--mix", "set", "--pipeline", 16, "--seconds", TIMEOUT_S, "--operations", key_count)
    def bytes_beside_values() -> int:
        names = ("used_memory", "tiering_changed_bytes", "tiering_clean_bytes")
        used, changed, clean = (int(str(both[0].server.client.info(name, "everything"))) for name in names)
        return used - changed - clean

    empty_bytes = bytes_beside_values()
    compare("first load", both, load(*writes, "--order", "sequential"), 1)
    print(f"| memory for each key | bytes | {(bytes_beside_values() - empty_bytes) / key_count:.0f} | | |")
    compare("uniform GET, pipeline 16", both, load("--pipeline", 16, "--seconds", seconds), ROUNDS)
    compare("uniform GET", both, load("--seconds", seconds), ROUNDS)
    compare("GET of hot keys", both, hot_beside_cold, ROUNDS)
    compare("first overwrites", both, load(*writes), 1)
    compare("steady overwrites", both, load(*writes), 1)
    compare("disk space", both, lambda one: {"over the data": one.disk_bytes() / data_bytes}, 1)
    compare("start", both, restart, 1)


# For each kind of data: its measurements, the number of values in a key, and the second server.
KINDS = {
    "strings": (run_strings, 1, "Kvrocks"),
    "hashes": (run_hashes, 3, "Kvrocks"),
    "hot": (run_hot_keys, 1, "untiered"),
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("server", type=Path)
    parser.add_argument("--limit-mb", type=int, default=512, help="the memory of each server (default: 512)")
    parser.add_argument("--value-bytes", type=int, nargs="+", default=[1024, 4096])
    parser.add_argument("--seconds", type=float, default=5, help="the length of each turn of reads (default: 5)")
    parser.add_argument("--kinds", nargs="+", choices=KINDS, default=list(KINDS))
    parser.add_argument("--alone", action="store_true", help="leave out the second server")
    arguments = parser.parse_args()
    program, limit_mb = arguments.server.resolve(), arguments.limit_mb
    data_bytes = DATA_FACTOR * limit_mb * MB
    for value_bytes, kind in product(arguments.value_bytes, arguments.kinds):
        run, value_count, peer = KINDS[kind]
        with tempfile.TemporaryDirectory(prefix="cairn-tiering-") as scratch, ExitStack() as cleanup:
            measure_disk(Path(scratch, "raw"), 2 * limit_mb, arguments.seconds)
            values = ["--value-kind", "random", "--value-bytes", value_bytes // value_count]
            generator = [program.parent / "examples" / "cairn-load", *values]
            both = []
            for name in ["Cairn"] if arguments.alone else ["Cairn", peer]:
                folder, port, group = Path(scratch, name), free_port(), Group(limit_mb * MB)
                folder.mkdir()
                cleanup.callback(group.remove)
                place = (folder, port, limit_mb)
                tiering = "yes" if name == "Cairn" else "no"
                command = kvrocks_command(*place) if name == "Kvrocks" else cairn_command(program, *place, tiering)
                both.append(one := Contender(command, port, folder, group, generator))
                one.start()
                cleanup.callback(lambda one=one: one.server.kill())  # type: ignore[misc]
            print(f"\n| {kind}, {value_bytes} bytes | | Cairn | {peer} | ratio |\n|---|---|--:|--:|--:|")
            run(both, data_bytes // value_bytes, data_bytes, arguments.seconds)


if __name__ == "__main__":
    try:
        main()
    except HarnessError as error:
        sys.exit(f"tiering.py: {error}")
