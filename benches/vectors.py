#!/usr/bin/env python3
"""Measures vector search beside Redis 8.8, RediSearch and three libraries. Prints tables of docs/benchmarks.md.

    benches/.work/venv/bin/python benches/vectors.py target/release/cairn-server MODULES    MODULES has redisearch.so

The servers have one core and no log. Their CPU time includes all threads, until the server is quiet again. Commands
arrive in pipelines of 32. Each graph has M 16, and is built with a breadth of 200. The recall compares with an exact
search in 32-bit floats. An engine with several codings counts with the best one for each recall.
"""

import argparse
import importlib
import re
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

import embeddings
from harness import cpu, curves
from harness.curves import COUNT, Results, Searcher
from harness.pipelines import Command, ask, batches, connect, cpu_s, exchange, report, used_bytes
from harness.server import Program, Server, pin_self, stop_all_at_exit

numpy = importlib.import_module("numpy")

ROOT = Path(__file__).resolve().parent.parent
REDIS = ROOT / "tests" / "clients" / ".work" / "redis8" / "bin" / "redis-server"
SERVER_CPU, LOAD_CPU = "0", "1"
FIRST_PORT = 21940
RECALLS = (0.95, 0.99)
# Each vector has the attribute `n`, which is its number modulo this.
CLASSES = 1000
FILTERED_QUERIES = 96
GRAPH_ALONE = "the graph alone"
DATA = {"texts": (embeddings.embeddings_path, 384), "clusters": (embeddings.clusters_path, 96)}

# Gets a query, a breadth, and the bound for `n`.
MakeCommand = Callable[[bytes, int, int], Command]


@dataclass
class Bench:
    programs: Sequence[Program]
    folder: Path
    rounds: int
    codings: Sequence[str]
    path: Path
    vectors: Any
    queries: Any
    charts: dict[str, dict[str, curves.Curve]] = field(default_factory=dict)

    def start(self, number: int, is_fresh: bool = True, workers: int = 1) -> Server:
        cpus = SERVER_CPU if workers == 1 else f"{SERVER_CPU},{LOAD_CPU}"
        return Server(
            self.programs[number], FIRST_PORT + number, cpus, self.folder / str(number), workers, fresh=is_fresh
        )

    def queries_for(self, bound: int) -> Any:
        return self.queries if bound == CLASSES else self.queries[:FILTERED_QUERIES]

    def truth(self, bound: int = CLASSES) -> Results:
        passing = numpy.flatnonzero(numpy.arange(len(self.vectors)) % CLASSES < bound)
        vectors = self.vectors[passing]
        return [
            passing[numpy.argpartition(vectors @ -query, COUNT)[:COUNT]].tolist() for query in self.queries_for(bound)
        ]

    def searcher(self, server: Server, make: MakeCommand, bound: int) -> Searcher:
        def load(breadth: int) -> list[bytes]:
            return batches([make(query.tobytes(), breadth, bound) for query in self.queries_for(bound)])

        def results(breadth: int) -> Results:
            with connect(server) as link:
                replies = b"".join(exchange(link, batch) for batch in load(breadth)).split(b"*")[1:]
            return [[int(number) for number in re.findall(rb"\ne(\d+)", reply)] for reply in replies]

        return Searcher(results, lambda breadth: cpu_s(server, load(breadth)))

    def compare(self, title: str, searchers: Mapping[str, Searcher], bound: int = CLASSES) -> None:
        recalls = RECALLS if bound == CLASSES else RECALLS[:1]
        found = curves.measure(searchers, self.truth(bound), 0.995 if bound == CLASSES else recalls[0], self.rounds)
        for wanted in recalls:
            costs = [(name.startswith("Cairn"), curves.cost_us(curve, wanted)) for name, curve in found.items()]
            best = [min(cost for is_cairn, cost in costs if is_cairn == side) for side in (False, True)]
            report(f"{title}, recall {wanted}", best, "µs")
        if bound == CLASSES:
            self.charts[title] = found

    def compare_servers(self, title: str, ways: Mapping[str, tuple[Server, MakeCommand]]) -> None:
        for bound in (CLASSES, 1, 10, 100, 500):
            name = title if bound == CLASSES else f"{title} with a filter that passes {100 * bound / CLASSES:g} %"
            self.compare(name, {way: self.searcher(*ways[way], bound) for way in ways}, bound)

    def fill(self, title: str, servers: Sequence[Server], make: Callable[[int, bytes], Command]) -> None:
        """The servers take turns."""
        before, seconds, count = [used_bytes(server) for server in servers], [0.0, 0.0], len(self.vectors)
        for numbers in numpy.array_split(numpy.arange(count), count // 10_000):
            load = batches([make(number, self.vectors[number].tobytes()) for number in numbers])
            seconds = [total + cpu_s(server, load, True) for total, server in zip(seconds, servers, strict=True)]
        report(title, [1e6 * total / count for total in seconds], "µs")
        sizes = [(used_bytes(server) - empty) / count for server, empty in zip(servers, before, strict=True)]
        report(f"{title}: memory for each vector", sizes, "B")


def vadd(coding: str, number: int, vector: bytes) -> Command:
    return ["VADD", coding, "FP32", vector, f"e{number}", coding, "SETATTR", f'{{"n":{number % CLASSES}}}']


def vsim(coding: str, query: bytes, breadth: int, bound: int) -> Command:
    """Without NOTHREAD, Redis starts a thread for each query. Without FILTER-EF, it gives up on narrow filters."""
    options = [] if bound == CLASSES else ["FILTER", f".n < {bound}", "FILTER-EF", "100000000"]
    return ["VSIM", coding, "FP32", query, "EF", str(breadth), "NOTHREAD", *options]


def knn(query: bytes, breadth: int, bound: int) -> Command:
    text = f"({'*' if bound == CLASSES else f'@n:[0 ({bound}]'})=>[KNN {COUNT} @v $v EF_RUNTIME {breadth}]"
    return ["FT.SEARCH", "i", text, "PARAMS", "2", "v", query, "NOCONTENT", "DIALECT", "2"]


def measure_sets(bench: Bench) -> None:
    with ExitStack() as stack:
        servers = [stack.enter_context(bench.start(number)) for number in (0, 1)]
        for coding in bench.codings:
            bench.fill(f"VADD with {coding}", servers, partial(vadd, coding))
            if coding == bench.codings[0]:
                for server in servers:
                    ask(server, "SAVE")
        ways: dict[str, tuple[Server, MakeCommand]] = {
            f"{server.program.name}, {coding}": (server, partial(vsim, coding))
            for server in servers
            for coding in bench.codings
        }
        bench.compare_servers("VSIM", ways)
    rounds = [[start_s(bench, number) for number in (0, 1)] for _ in range(bench.rounds)]
    report("start from a snapshot with one set", [statistics.median(one) for one in zip(*rounds, strict=True)], "s")
    rounds = [[parallel_us(bench, workers) for workers in (1, 2)] for _ in range(bench.rounds)]
    report("VSIM in Cairn: one worker; two", [statistics.median(one) for one in zip(*rounds, strict=True)], "µs")


def start_s(bench: Bench, number: int) -> float:
    with bench.start(number, False) as server:
        return server.ready_s


def parallel_us(bench: Bench, workers: int) -> float:
    load = 5 * batches([vsim(bench.codings[0], query.tobytes(), 80, CLASSES) for query in bench.queries])
    with bench.start(1, False, workers) as server, ThreadPoolExecutor(2) as pool:
        before = cpu.sample(server.pid)
        list(pool.map(cpu_s, 2 * [server], 2 * [load]))
        return (cpu.sample(server.pid) - before).total_ns / 1e3 / (10 * len(bench.queries))


def measure_fields(bench: Bench) -> None:
    options = f"6 TYPE FLOAT32 DIM {bench.vectors.shape[1]} DISTANCE_METRIC COSINE"
    with ExitStack() as stack:
        servers = [stack.enter_context(bench.start(number)) for number in (0, 1)]
        for server in servers:
            ask(server, *f"FT.CREATE i SCHEMA n NUMERIC v VECTOR HNSW {options}".split())
        bench.fill(
            "HSET with an HNSW field", servers, lambda n, vector: ["HSET", f"e{n}", "n", str(n % CLASSES), "v", vector]
        )
        bench.compare_servers("KNN in FT.SEARCH", {server.program.name: (server, knn) for server in servers})


def library_searcher(search: Callable[[int], Any]) -> Searcher:
    def seconds(breadth: int) -> float:
        started = time.process_time()
        search(breadth)
        return time.process_time() - started

    return Searcher(lambda breadth: list(search(breadth).tolist()), seconds)


def usearch(bench: Bench, coding: str) -> Searcher:
    make = importlib.import_module("usearch.index").Index
    index = make(ndim=bench.vectors.shape[1], metric="cos", dtype=coding, connectivity=16, expansion_add=200)
    index.add(numpy.arange(len(bench.vectors)), bench.vectors, threads=1)

    def search(breadth: int) -> Any:
        index.expansion_search = breadth
        return index.search(bench.queries, COUNT, threads=1).keys

    return library_searcher(search)


def faiss(bench: Bench, coding: str) -> Searcher:
    library = importlib.import_module("faiss")
    library.omp_set_num_threads(1)
    index = library.index_factory(bench.vectors.shape[1], f"HNSW16,{coding}", library.METRIC_INNER_PRODUCT)
    index.hnsw.efConstruction = 200
    index.train(bench.vectors)
    index.add(bench.vectors)

    def search(breadth: int) -> Any:
        index.hnsw.efSearch = breadth
        return index.search(bench.queries, COUNT)[1]

    return library_searcher(search)


def hnswlib(bench: Bench) -> Searcher:
    index = importlib.import_module("hnswlib").Index("ip", bench.vectors.shape[1])
    index.init_index(len(bench.vectors), M=16, ef_construction=200)
    index.add_items(bench.vectors, num_threads=1)

    def search(breadth: int) -> Any:
        index.set_ef(breadth)
        return index.knn_query(bench.queries, COUNT, num_threads=1)[0]

    return library_searcher(search)


class Graph:
    """Runs the program of crates/vector/examples/graph.rs."""

    def __init__(self, bench: Bench, stack: ExitStack):
        program = Path(bench.programs[1].binary).with_name("examples") / "graph"
        command = [str(word) for word in (program, bench.path, *reversed(bench.vectors.shape))]
        self.process = stack.enter_context(
            subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        )

    def ask(self, task: str) -> list[int]:
        assert self.process.stdin and self.process.stdout
        print(task, file=self.process.stdin, flush=True)
        return [int(word) for word in self.process.stdout.readline().split()]

    def results(self, breadth: int) -> Results:
        return list(numpy.reshape(self.ask(f"search {breadth}"), (-1, COUNT)).tolist())

    def cpu_s(self, breadth: int) -> float:
        before = cpu.sample(self.process.pid)
        self.ask(f"search {breadth}")
        return (cpu.sample(self.process.pid) - before).total_ns / 1e9


def measure_libraries(bench: Bench) -> None:
    # If usearch is loaded first, faiss crashes in the library of C++.
    importlib.import_module("faiss")
    with ExitStack() as stack:
        graph = Graph(bench, stack)
        graph.ask("fill 0")
        searchers = {f"usearch, {coding}": usearch(bench, coding) for coding in ("i8", "f16")}
        searchers |= {f"faiss, {coding}": faiss(bench, coding) for coding in ("SQ8", "Flat")}
        searchers |= {"hnswlib": hnswlib(bench), "Cairn": Searcher(graph.results, graph.cpu_s)}
        bench.compare(GRAPH_ALONE, searchers)


def measure_upkeep(bench: Bench) -> None:
    with ExitStack() as stack:
        graph, truth, states = Graph(bench, stack), bench.truth(), []
        for shift in range(4):
            size = graph.ask(f"fill {shift * len(bench.vectors) // 4}")[0]
            states.append((size / 1e6, 100 * curves.recall(graph.results(20), truth)))
        for column, (name, unit) in enumerate((("memory", "MB"), ("recall with a breadth of 20", "%"))):
            report(f"{name}: a new graph; after three replacements", [states[0][column], states[3][column]], unit)
        scan, read = (statistics.median(one) / 1e6 for one in zip(*(graph.ask("scan") for _ in range(5)), strict=True))
        report("a plain read of the quantized vectors; an exact search", [read, scan], "ms")


PARTS = {"sets": measure_sets, "fields": measure_fields, "libraries": measure_libraries, "upkeep": measure_upkeep}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("server", type=Path)
    parser.add_argument("modules", type=Path)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--parts", nargs="+", choices=PARTS, default=PARTS)
    parser.add_argument("--data", nargs="+", choices=DATA, default=DATA)
    parser.add_argument("--codings", nargs="+", choices=("Q8", "NOQUANT"), default=("Q8", "NOQUANT"))
    parser.add_argument("--charts", type=Path, default=ROOT / "docs", help="the folder for the curves")
    arguments = parser.parse_args()
    stop_all_at_exit()
    pin_self(LOAD_CPU)
    module = str(arguments.modules.resolve() / "redisearch.so")
    options = ("--loadmodule", module, "--search-workers", "0", "--search-timeout", "99999")
    programs = (Program("Redis", str(REDIS), options), Program("Cairn", str(arguments.server.resolve())))
    for name in arguments.data:
        path = DATA[name][0]()
        vectors, queries = numpy.split(numpy.fromfile(path, "<f4").reshape(-1, DATA[name][1]), [-embeddings.QUERIES])
        print(f"\n| {name} | peer | Cairn | ratio |\n|---|---:|---:|---:|")
        with tempfile.TemporaryDirectory() as folder:
            bench = Bench(programs, Path(folder), arguments.rounds, arguments.codings, path, vectors, queries)
            for part in arguments.parts:
                PARTS[part](bench)
        if found := bench.charts.pop(GRAPH_ALONE, None):
            curves.plot({GRAPH_ALONE: found}, arguments.charts / f"vectors-{name}-libraries.svg")
        if bench.charts:
            curves.plot(bench.charts, arguments.charts / f"vectors-{name}.svg")


if __name__ == "__main__":
    main()
