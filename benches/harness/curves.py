"""Measures the CPU time of a search for the ten nearest vectors against its recall."""

import importlib
import itertools
import math
import statistics
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

COUNT = 10
BREADTHS = (10, 14, 20, 28, 40, 56, 80, 112, 160, 224, 320, 450, 640)
ROUND_S_MIN = 0.3

Results = Sequence[Iterable[int]]
# The recall and the microseconds of a query, for each breadth.
Curve = list[tuple[float, float]]


@dataclass
class Searcher:
    """Both functions run all queries with a breadth."""

    results: Callable[[int], Results]
    cpu_s: Callable[[int], float]


def recall(found: Results, truth: Results) -> float:
    return statistics.mean(len(set(one) & set(other)) / COUNT for one, other in zip(found, truth, strict=True))


def measure(searchers: Mapping[str, Searcher], truth: Results, enough: float, rounds: int) -> dict[str, Curve]:
    """The searchers take turns. Each goes on to a larger breadth until its recall is enough."""
    curves: dict[str, Curve] = {name: [] for name in searchers}
    for breadth in BREADTHS:
        active = {name: one for name, one in searchers.items() if not curves[name] or curves[name][-1][0] < enough}
        recalls = [recall(searcher.results(breadth), truth) for searcher in active.values()]
        times = [[mean_cpu_s(searcher, breadth) for searcher in active.values()] for _ in range(rounds)]
        for name, found, column in zip(active, recalls, zip(*times, strict=True), strict=True):
            curves[name].append((found, 1e6 * statistics.median(column) / len(truth)))
    return curves


def mean_cpu_s(searcher: Searcher, breadth: int) -> float:
    times = [searcher.cpu_s(breadth)]
    while sum(times) < ROUND_S_MIN:
        times.append(searcher.cpu_s(breadth))
    return statistics.mean(times)


def cost_us(curve: Curve, wanted: float) -> float:
    """Interpolates between two breadths. Returns infinity if the recall is out of reach."""
    if curve[0][0] >= wanted:
        return curve[0][1]
    for (low, low_us), (high, high_us) in itertools.pairwise(curve):
        if high >= wanted:
            return float(low_us * (high_us / low_us) ** ((wanted - low) / (high - low)))
    return math.inf


def plot(charts: Mapping[str, Mapping[str, Curve]], path: Path) -> None:
    pyplot = importlib.import_module("matplotlib.pyplot")
    pyplot.rcParams.update({"svg.fonttype": "none", "svg.hashsalt": "cairn", "font.size": 9})
    figure, rows = pyplot.subplots(1, len(charts), figsize=(4 * len(charts), 4), squeeze=False, layout="constrained")
    for axes, (title, curves) in zip(rows[0], charts.items(), strict=True):
        for name, curve in curves.items():
            style = "o-" if name.startswith("Cairn") else ".--"
            axes.plot([found for found, _ in curve], [1e6 / us for _, us in curve], style, label=name, markersize=4)
        axes.set(title=title, xlabel="recall of the ten nearest", ylabel="queries per CPU second", xlim=(0.9, 1))
        axes.set_ylim(bottom=0)
        axes.grid(alpha=0.3)
        axes.legend()
    figure.savefig(path, metadata={"Date": None})
