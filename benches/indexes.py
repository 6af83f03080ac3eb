#!/usr/bin/env python3
"""Measures indexes beside Redis 8.8 with RediSearch, and prints tables of docs/benchmarks.md.

    python3 benches/indexes.py target/release/cairn-server MODULES    MODULES has rejson.so and redisearch.so
    python3 benches/indexes.py target/release/cairn-server OLD_BUILD  compares two builds

The servers have one core and no log. Their CPU time includes all threads and child processes, until the server is
quiet again. Commands arrive in pipelines of 32. A query counts only if both servers give the same total. They
differ for a few words, because Redis has older rules for stems.
"""

import argparse
import importlib
import itertools
import json
import random
import re
import statistics
import subprocess
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from harness import cpu
from harness.pipelines import Command, ask, batches, connect, cpu_s, encode, exchange, report, used_bytes
from harness.server import Program, Server, pin_self, stop_all_at_exit

REDIS = Path(__file__).resolve().parent.parent / "tests" / "clients" / ".work" / "redis8" / "bin" / "redis-server"
WORDNET = Path("/usr/share/wordnet")
SERVER_CPU, LOAD_CPU = "0", "1"
FIRST_PORT = 21930
PRODUCTS, FEW_PRODUCTS = 1_000_000, 100_000
FIELDS = ("name TEXT", "brand TAG", "color TAG SORTABLE", "price NUMERIC SORTABLE", "stock NUMERIC")


def total(server: Server, command: Command) -> int:
    return int(ask(server, *command).split(b"\r\n")[1][1:])


def read_texts() -> list[str]:
    """Returns the definitions of WordNet, and the descriptions of Debian's packages."""
    lines = [line for path in sorted(WORDNET.glob("data.*")) for line in path.read_text().splitlines()]
    packages = subprocess.run(["apt-cache", "dumpavail"], capture_output=True, text=True, check=True).stdout
    texts = [line.partition(" | ")[2] for line in lines if " | " in line]
    assert texts, "install the package wordnet-base"
    return [text.replace("\\", " ") for text in texts + re.findall(r"^Description: (.*)", packages, re.MULTILINE)]


@dataclass
class Bench:
    programs: Sequence[Program]
    folder: Path
    rounds: int
    texts: list[str]
    # The words with five or more letters, with the most frequent one first.
    words: list[str]

    def start(self, number: int, is_fresh: bool = True) -> Server:
        return Server(self.programs[number], FIRST_PORT + number, SERVER_CPU, self.folder / str(number), fresh=is_fresh)

    def start_cairn(self, number: int, is_fresh: bool = True) -> Server:
        return Server(self.programs[1], FIRST_PORT + number, SERVER_CPU, self.folder / str(number), fresh=is_fresh)

    def start_both(self, stack: ExitStack) -> list[Server]:
        return [stack.enter_context(self.start(number)) for number in (0, 1)]

    def medians(self, servers: Sequence[Server], measure: Callable[[Server], float]) -> list[float]:
        """The servers take turns."""
        rounds = [[measure(server) for server in servers] for _ in range(self.rounds)]
        return [statistics.median(column) for column in zip(*rounds, strict=True)]

    def products(self, count: int, seed: int, is_json: bool = False) -> list[bytes]:
        choose, commands = random.Random(seed), []
        weights = list(itertools.accumulate(1 / (10 + rank) for rank in range(len(self.words))))
        for number in range(count):
            product: dict[str, object] = {
                "name": " ".join(choose.choices(self.words, cum_weights=weights, k=choose.randrange(2, 8))),
                "brand": f"brand{choose.randrange(1000)}",
                "color": f"color{choose.randrange(12)}",
                "price": choose.randrange(100_000) / 100,
                "stock": choose.randrange(500),
            }
            pairs = [str(word) for pair in product.items() for word in pair]
            key = f"product:{number}"
            commands.append(["JSON.SET", key, "$", json.dumps(product)] if is_json else ["HSET", key, *pairs])
        return batches(commands)

    def compare_queries(self, name: str, servers: Sequence[Server], commands: Sequence[Command]) -> None:
        equal = [command for command in commands if total(servers[0], command) == total(servers[1], command)]
        assert len(equal) > 0.9 * len(commands), (name, len(equal))
        load = batches(equal)
        figures = self.medians(servers, lambda server: cpu_s(server, load) / len(equal))
        report(name, [1e6 * figure for figure in figures], "µs")


def create_catalogue(server: Server, is_json: bool = False) -> None:
    fields = [f"$.{field.split()[0]} AS {field}" if is_json else field for field in FIELDS]
    ask(server, *f"FT.CREATE products ON {'JSON' if is_json else 'HASH'} SCHEMA {' '.join(fields)}".split())


def search(index: str, query: str, *options: str) -> Command:
    return ["FT.SEARCH", index, query, *options, "DIALECT", "2"]


def measure_writes(bench: Bench) -> None:
    for name, is_json in (("HSET", False), ("JSON.SET", True)):
        loads = [bench.products(FEW_PRODUCTS, seed, is_json) for seed in range(3)]
        rounds = []
        for _ in range(bench.rounds):
            with ExitStack() as stack:
                servers = bench.start_both(stack)
                for server in servers:
                    create_catalogue(server, is_json)
                rounds.append([[cpu_s(server, load, True) for server in servers] for load in loads])
        for kind, step in (("new keys", 0), ("updates", 2)):
            figures = [statistics.median(one[step][server] for one in rounds) for server in (0, 1)]
            report(f"{name} with five indexed fields: {kind}", [1e6 * one / FEW_PRODUCTS for one in figures], "µs")


def index_bytes(server: Server) -> int:
    """Drops the index, and returns the freed bytes."""
    with_index = used_bytes(server)
    ask(server, "FT.DROPINDEX", "products")
    return with_index - used_bytes(server)


def start_s(bench: Bench, number: int) -> float:
    started = time.monotonic()
    with bench.start(number, False) as server:
        while total(server, search("products", "@stock:[0 500]", "LIMIT", "0", "0")) < PRODUCTS:
            time.sleep(0.05)
        return time.monotonic() - started


def measure_catalogue(bench: Bench) -> None:
    load, numbers = bench.products(PRODUCTS, 0), range(12)
    ranges = [f"@price:[{80 * number} {80 * number + 10}]" for number in numbers]
    colors = [f"@color:{{color{number}}}" for number in numbers]
    with ExitStack() as stack:
        servers = bench.start_both(stack)
        for server in servers:
            create_catalogue(server)
        report("HSET of 1 million new keys", [1e6 * cpu_s(server, load, True) / PRODUCTS for server in servers], "µs")
        queries = {
            "tag with 0.1 % of the keys": [search("products", f"@brand:{{brand{number}}}") for number in range(320)],
            "tag with 8 %": [search("products", color) for color in colors],
            "range with 1 %": [search("products", prices) for prices in 4 * ranges],
            "tag and range": [search("products", " ".join(pair)) for pair in 2 * [*zip(colors, ranges, strict=True)]],
            "top ten of a tag by SORTBY": [search("products", color, "SORTBY", "price") for color in colors],
            "GROUPBY over all keys": 2 * [group_by_color()],
        }
        for name, commands in queries.items():
            bench.compare_queries(name, servers, commands)
        for server in servers:
            server.command("SAVE")
        report("memory of the index for each key", [index_bytes(server) / PRODUCTS for server in servers], "B")
    rounds = [[start_s(bench, number) for number in (0, 1)] for _ in range(bench.rounds)]
    report("from a start until queries work", [statistics.median(one) for one in zip(*rounds, strict=True)], "s")


def group_by_color() -> Command:
    return "FT.AGGREGATE products * GROUPBY 1 @color REDUCE COUNT 0 REDUCE AVG 1 @price".split()


def measure_text(bench: Bench) -> None:
    choose = random.Random(0)
    common, sentences = bench.words[:1000], (re.findall(r"[a-z]+", text) for text in bench.texts[::97])
    known = set(common)
    pairs = [pair for words in sentences for pair in itertools.pairwise(words) if len(known & set(pair)) == 2][:320]
    unions = ["|".join(choose.sample(common, 4)) for _ in range(160)]
    queries = {
        "text: one word": choose.sample(common, 320),
        "text: two words": [" ".join(pair) for pair in pairs],
        "text: a phrase": ['"' + " ".join(pair) + '"' for pair in pairs],
        "text: a union of four words": unions,
    }
    with ExitStack() as stack:
        servers = bench.start_both(stack)
        load = batches([["HSET", f"text:{number}", "body", text] for number, text in enumerate(bench.texts)])
        for server in servers:
            ask(server, "FT.CREATE", "texts", "SCHEMA", "body", "TEXT")
        report("HSET of a text", [1e6 * cpu_s(server, load, True) / len(bench.texts) for server in servers], "µs")
        for name, texts in queries.items():
            bench.compare_queries(name, servers, [search("texts", text) for text in texts])
        load = batches([search("texts", text, "NOCONTENT") for text in unions])
        tantivy_s = tantivy_timer(bench.texts, unions)
        rounds = [(tantivy_s(), cpu_s(servers[1], load)) for _ in range(bench.rounds)]
        figures = [1e6 * statistics.median(column) / len(unions) for column in zip(*rounds, strict=True)]
        report("the same union with NOCONTENT, beside tantivy in place of Redis", figures, "µs")


def tantivy_timer(texts: Sequence[str], unions: Sequence[str]) -> Callable[[], float]:
    """Returns a function that measures the ten best hits and the total of each union. It needs no network."""
    tantivy = importlib.import_module("tantivy")
    schema = tantivy.SchemaBuilder().add_text_field("body", tokenizer_name="en_stem").build()
    index = tantivy.Index(schema)
    writer = index.writer(heap_size=500_000_000, num_threads=1)
    for text in texts:
        writer.add_document(tantivy.Document(body=text))
    writer.commit()
    writer.wait_merging_threads()
    index.reload()
    searcher = index.searcher()

    def measure() -> float:
        started = time.process_time()
        for union in unions:
            assert searcher.search(index.parse_query(union.replace("|", " "), ["body"]), 10, count=True).count
        return time.process_time() - started

    measure()
    return measure


def get_p99_us(server: Server) -> float:
    """Sends 1,000 GET a second, for three seconds."""
    times, get = [], batches([["GET", "plain"]])[0]
    with connect(server) as link:
        for _ in range(3000):
            started = time.perf_counter()
            exchange(link, get)
            times.append(time.perf_counter() - started)
            while time.perf_counter() < started + 0.001:
                pass
    return 1e6 * statistics.quantiles(times, n=100)[98]


def get_p99_beside_queries_us(server: Server) -> float:
    with connect(server) as link:
        link.sendall(encode(group_by_color()) * 3000)
        figure = get_p99_us(server)
        server.command("CLIENT", "KILL", "TYPE", "normal")
    return figure


def growth_rows(bench: Bench) -> Iterator[tuple[str, list[float], str]]:
    sizes = []
    for count, updates in ((FEW_PRODUCTS, 0), (FEW_PRODUCTS, 10), (PRODUCTS, 0)):
        with bench.start(1) as server:
            create_catalogue(server)
            seconds = [cpu_s(server, bench.products(count, seed), True) for seed in range(1 + updates)]
            if count == PRODUCTS:
                rounds = [(get_p99_us(server), get_p99_beside_queries_us(server)) for _ in range(bench.rounds)]
                figures = [statistics.median(column) for column in zip(*rounds, strict=True)]
                yield "p99 of GET: alone; beside GROUPBY on the same core", figures, "µs"
            sizes.append((index_bytes(server) / 1e6, seconds[0]))
    yield "memory of the index: new; after ten updates of each key", [sizes[0][0], sizes[1][0]], "MB"
    yield "memory of the index: 100,000 keys; 1 million", [sizes[0][0], sizes[2][0]], "MB"
    yield "CPU time to write them: 100,000 keys; 1 million", [(sizes[0][1] + sizes[1][1]) / 2, sizes[2][1]], "s"


def measure_growth(bench: Bench) -> None:
    print("\n| Cairn alone | first | second | ratio |\n|---|---:|---:|---:|")
    for row in growth_rows(bench):
        report(*row)


def create_tenants(server: Server, count: int) -> None:
    """One index has the keys of all tenants."""
    prefixes = [f"tenant:{number}:" for number in range(count)] if count > 1 else ["tenant:"]
    cpu_s(server, batches([f"FT.CREATE {it} PREFIX 1 {it} SCHEMA name TEXT n NUMERIC".split() for it in prefixes]))


def unindexed_sets_us(bench: Bench) -> list[float]:
    load = batches([["SET", f"tenants:{number % 10_000}", "x"] for number in range(500_000)])
    with ExitStack() as stack:
        servers = [stack.enter_context(bench.start_cairn(number)) for number in (0, 1)]
        for server, count in zip(servers, (1, 1000), strict=True):
            create_tenants(server, count)
        return bench.medians(servers, lambda server: 2 * cpu_s(server, load))


def tenant_starts_s(bench: Bench) -> list[float]:
    keys = [["HSET", f"tenant:{n % 300}:{n}", "name", bench.texts[n], "n", str(n)] for n in range(FEW_PRODUCTS)]
    for number, count in enumerate((1, 300)):
        with bench.start_cairn(number) as server:
            create_tenants(server, count)
            cpu_s(server, batches(keys))
            server.command("SAVE")

    def measure(number: int) -> float:
        with bench.start_cairn(number, False) as server:
            server.wait_for("persistence", "loading", "0")
            names = [f"tenant:{tenant}:" for tenant in range(300)] if number else ["tenant:"]
            cpu_s(server, batches([search(name, "water") for name in names]))
            server.wait_until_quiet()
            return cpu.sample(server.pid).total_ns / 1e9

    rounds = [(measure(0), measure(1)) for _ in range(bench.rounds)]
    return [statistics.median(column) for column in zip(*rounds, strict=True)]


def longest_wait_ms(server: Server, commands: Sequence[Command], probe: Command) -> float:
    """Repeats `probe` while another client runs the commands, and then until the index is built."""
    longest, batch = 0.0, batches([probe])[0]
    with connect(server) as link, ThreadPoolExecutor() as pool:
        running = pool.submit(cpu_s, server, batches(commands))
        while not running.done() or server.info("search")["search_number_of_active_indexes_indexing"] != "0":
            started = time.perf_counter()
            exchange(link, batch)
            longest = max(longest, time.perf_counter() - started)
            time.sleep(0.002)
        running.result()
    return 1e3 * longest


def measure_tenants(bench: Bench) -> None:
    print("\n| Cairn alone | first | second | ratio |\n|---|---:|---:|---:|")
    report("SET of a key without an index: 1 index; 1,000", unindexed_sets_us(bench), "µs")
    report("CPU time of a start with 100,000 keys: 1 index; 300", tenant_starts_s(bench), "s")
    get, query = ["GET", "plain"], search("products", "@brand:{brand7}")
    create = f"FT.CREATE products SCHEMA {' '.join(FIELDS)}".split()
    rows: dict[str, tuple[list[Command], Command]] = {
        "GET beside a transaction that waits for a build": ([create, ["MULTI"], query, ["EXEC"]], get),
        "query during FT.ALTER": (["FT.ALTER products SCHEMA ADD size NUMERIC".split()], query),
        "GET beside FT.DROPINDEX DD": ([["FT.DROPINDEX", "products", "DD"]], get),
    }
    print("\n| 300,000 keys | longest wait |\n|---|---:|")
    with bench.start(1) as server:
        cpu_s(server, bench.products(3 * FEW_PRODUCTS, 0))
        for name, (commands, probe) in rows.items():
            server.wait_until_quiet()
            print(f"| {name} | {longest_wait_ms(server, commands, probe):.0f} ms |", flush=True)


PARTS = {
    "writes": measure_writes,
    "catalogue": measure_catalogue,
    "text": measure_text,
    "growth": measure_growth,
    "tenants": measure_tenants,
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("server", type=Path)
    parser.add_argument("other", type=Path, help="the folder of the modules of Redis, or another build")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--parts", nargs="+", choices=PARTS, default=PARTS)
    arguments = parser.parse_args()
    stop_all_at_exit()
    pin_self(LOAD_CPU)
    files = [str(arguments.other.resolve() / name) for name in ("rejson.so", "redisearch.so")]
    # Redis needs less CPU time without its query threads. With a long timeout, its answers are complete.
    options = ("--loadmodule", files[0], "--loadmodule", files[1], "--search-workers", "0", "--search-timeout", "99999")
    is_build = arguments.other.is_file()
    other = Program("before", str(arguments.other.resolve())) if is_build else Program("Redis 8.8", str(REDIS), options)
    programs = (other, Program("Cairn", str(arguments.server.resolve())))
    texts = read_texts()
    counts = Counter(word for text in texts for word in re.findall(r"\b[a-z]{5,}\b", text))
    words = [word for word, _ in counts.most_common() if word not in ("their", "there", "these")]
    print(f"| CPU time per command, memory, or time | {other.name} | Cairn | ratio |\n|---|---:|---:|---:|")
    with tempfile.TemporaryDirectory() as folder:
        for part in arguments.parts:
            PARTS[part](Bench(programs, Path(folder), arguments.rounds, texts, words))


if __name__ == "__main__":
    main()
