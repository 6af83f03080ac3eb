"""Writes the table of docs/benchmarks.md. The text around the table stays as it is."""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from . import machine, speed
from .peer_rows import Figure

HEAD = "| work | unit | Redis 8.8 | Valkey 9.1 | Cairn | ratio | target |\n|---|---|---:|---:|---:|---:|---|"
NEXT_HEADING = "\n## Method"


@dataclass(frozen=True)
class Result:
    figure: Figure
    redis: float
    valkey: float
    cairn: float
    earlier_cairn: float | None = None

    @property
    def ratio(self) -> float:
        return round(self.cairn / min(self.redis, self.valkey), 2)

    def line(self) -> str:
        figure, verdict = self.figure, ""
        if figure.target is not None:
            value, unit = (self.cairn, figure.unit) if figure.is_absolute else (self.ratio, "x")
            verdict = f"{figure.target} {unit}: {'met' if value <= figure.target else '**missed**'}"
        values = " | ".join(f"{value:.{0 if value >= 100 else 2}f}" for value in (self.redis, self.valkey, self.cairn))
        change = f" {self.cairn / self.earlier_cairn:.2f} x of the earlier build" if self.earlier_cairn else ""
        # Such a figure compares each server with itself.
        ratio = "" if figure.unit == "x" else f"{self.ratio:.2f} x"
        return f"| {figure.name} | {figure.unit} | {values} | {ratio} | {verdict} |{change}"


def write(results: Sequence[Result], round_count: int, docs: Path) -> None:
    page, host = docs / "benchmarks.md", machine.describe()
    text = page.read_text()
    source = (
        f"Medians of {round_count} rounds with commit {host['commit']}, on {host['cores']} "
        f"{'virtual ' if host['virtual'] else ''}cores ({host['cpu']}) with Linux {host['kernel']}."
    )
    table = "\n".join([HEAD, *(result.line() for result in results), "", source, ""])
    page.write_text(text[: text.index(HEAD)] + table + text[text.index(NEXT_HEADING) :])
    percents = {result.figure.name: round(100 * result.ratio) for result in results if result.figure.unit == "µs"}
    speed.write(percents, docs / "speed.svg")
