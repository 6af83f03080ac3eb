"""Writes a table of results into a page of the manual. The text around the table stays as it is."""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from . import machine, speed
from .row import Figure

HEAD = "| work | unit | Redis 8.8 | Valkey 9.1 | Cairn | ratio |\n|---|---|---:|---:|---:|---:|"
NEXT_HEADING = "\n## "


def _median_ratio(values: Sequence[float], bases: Sequence[float]) -> float:
    """Compares values of the same turn, because the speed of the machine changes between turns."""
    return median(value / base for value, base in zip(values, bases, strict=True))


def _median_text(values: Sequence[float]) -> str:
    return f"{median(values):.{0 if median(values) >= 100 else 2}f}" if values else ""


@dataclass(frozen=True)
class Result:
    """The values of each server, one for each turn. The peers have none if they cannot do the work."""

    figure: Figure
    cairn: Sequence[float]
    redis: Sequence[float] = ()
    valkey: Sequence[float] = ()
    earlier_cairn: Sequence[float] = ()

    @property
    def ratio(self) -> float:
        return round(max(_median_ratio(self.cairn, peer) for peer in (self.redis, self.valkey)), 2)

    def line(self) -> str:
        values = " | ".join(map(_median_text, (self.redis, self.valkey, self.cairn)))
        # A figure with the unit x compares each server with itself. A value that prints as 0.00 gets no ratio.
        has_ratio = self.figure.unit != "x" and min((*self.redis, *self.valkey), default=0) >= 0.005
        ratio = f"{self.ratio:.2f} x" if has_ratio else ""
        return f"| {self.figure.name} | {self.figure.unit} | {values} | {ratio} |"

    def remarks(self) -> str:
        """Compares Cairn with its target and with the earlier build. The manual has neither."""
        figure, text = self.figure, ""
        if figure.target is not None:
            value, unit = (median(self.cairn), figure.unit) if figure.is_absolute else (self.ratio, "x")
            text += f" target {figure.target} {unit}: {'met' if value <= figure.target else 'MISSED'}."
        if self.earlier_cairn:
            text += f" {_median_ratio(self.cairn, self.earlier_cairn):.2f} x of the earlier build."
        return text


def write(results: Sequence[Result], round_count: int, page: Path) -> None:
    text, host = page.read_text(), machine.describe()
    source = (
        f"Medians of up to {round_count} rounds with commit {host['commit']}, on {host['cores']} "
        f"{'virtual ' if host['virtual'] else ''}cores ({host['cpu']}) with Linux {host['kernel']}."
    )
    table = "\n".join([HEAD, *(result.line() for result in results), "", source, ""])
    start = text.index(HEAD)
    page.write_text(text[:start] + table + text[text.index(NEXT_HEADING, start) :])
    if percents := {result.figure.label: round(100 * result.ratio) for result in results if result.figure.label}:
        speed.write(percents, page.with_name("speed.svg"))
