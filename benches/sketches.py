#!/usr/bin/env python3
"""Measures filters and sketches beside Redis 8.8 with RedisBloom, and prints tables of docs/benchmarks.md.

    python3 benches/sketches.py target/release/cairn-server MODULES    MODULES is a folder with redisbloom.so

The servers have one core and no log, and take turns. Commands arrive in pipelines of 32. Both servers get the same
commands, so their filters have the same bits.
"""

import statistics
from bisect import bisect
from collections.abc import Callable
from random import Random

from harness import beside_module
from harness.pipelines import ask, batches, cpu_s, report
from harness.server import Server

FIRST_PORT = 21960
COMMANDS = 200_000
SETUP = (
    "BF.RESERVE bloom 0.01 100000000",
    "CF.RESERVE cuckoo 100000000",
    "CMS.INITBYPROB counts 0.00001 0.01",
    "TOPK.RESERVE top 100 2000 7 0.925",
    "TDIGEST.CREATE digest",
)


def items(random: Random, count: int = 1) -> str:
    return " ".join(f"user:{random.randrange(1 << 40)}" for _ in range(count))


def skewed(random: Random) -> str:
    return f"page:{int(random.paretovariate(0.3))}"


ROWS: dict[str, Callable[[Random], str]] = {
    "BF.ADD": lambda random: f"BF.ADD bloom {items(random)}",
    "BF.EXISTS": lambda random: f"BF.EXISTS bloom {items(random)}",
    "BF.MADD with ten items": lambda random: f"BF.MADD bloom {items(random, 10)}",
    "CF.ADD": lambda random: f"CF.ADD cuckoo {items(random)}",
    "CMS.INCRBY": lambda random: f"CMS.INCRBY counts {skewed(random)} 1",
    "TOPK.ADD": lambda random: f"TOPK.ADD top {skewed(random)}",
    "TDIGEST.ADD": lambda random: f"TDIGEST.ADD digest {random.lognormvariate(3, 1):.3f}",
}


def false_positives(server: Server, family: str, load: list[bytes]) -> float:
    """Fills a filter to its capacity, and asks it for as many other items. Returns percent."""
    ask(server, f"{family}.RESERVE", "full", *["0.01"] * (family == "BF"), str(COMMANDS))
    cpu_s(server, load)
    others = [f"other:{number}" for number in range(COMMANDS)]
    found = ask(server, f"{family}.MEXISTS", "full", *others).count(b":1\r")
    ask(server, "DEL", "full")
    return 100 * found / COMMANDS


def rank_error(server: Server, values: list[float]) -> float:
    """Returns the mean distance of the estimated percentiles from their true ranks, in millionths."""
    cpu_s(server, batches([["TDIGEST.CREATE", "exact"], *(["TDIGEST.ADD", "exact", repr(it)] for it in values)]))
    shares, ordered = [number / 100 for number in range(1, 100)], sorted(values)
    estimates = ask(server, "TDIGEST.QUANTILE", "exact", *map(str, shares)).split(b"\r\n")[2:-2:2]
    ranks = (bisect(ordered, float(estimate)) / len(values) for estimate in estimates)
    return 1e6 * statistics.mean(abs(rank - share) for rank, share in zip(ranks, shares, strict=True))


def report_errors(servers: list[Server], random: Random) -> None:
    print("\n| errors after 200,000 items | Redis 8.8 | Cairn | ratio |\n|---|---:|---:|---:|")
    for family, name in (("BF", "a full Bloom filter for 1 %"), ("CF", "a cuckoo filter")):
        load = batches([[f"{family}.ADD", "full", items(random)] for _ in range(COMMANDS)])
        report(f"false positives of {name}", [false_positives(server, family, load) for server in servers], "%")
    values = [random.lognormvariate(3, 1) for _ in range(COMMANDS)]
    report("mean error in the rank of a percentile", [rank_error(server, values) for server in servers], "ppm")


def main() -> None:
    random = Random(1)
    with beside_module.start(__doc__, "redisbloom.so", FIRST_PORT) as (servers, round_count):
        for server in servers:
            for line in SETUP:
                ask(server, *line.split())
        print("| CPU time per command | Redis 8.8 | Cairn | ratio |\n|---|---:|---:|---:|")
        for name, make in ROWS.items():
            # The first round warms up.
            loads = (batches([make(random).split() for _ in range(COMMANDS)]) for _ in range(1 + round_count))
            rounds = [[cpu_s(server, load) for server in servers] for load in loads][1:]
            report(name, [1e6 * statistics.median(one) / COMMANDS for one in zip(*rounds, strict=True)], "µs")
        report_errors(servers, random)


if __name__ == "__main__":
    main()
