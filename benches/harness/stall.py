"""Measures the longest latency of any client while one slot grows to 5 million keys.

Four connections with short pipelines write to the slot. One more connection, the probe, sends PING and GET without a
pipeline. The stall is the longest of all these latencies. The pipelines are short, so that a latency does not consist
mainly of the commands before it.

Two other phases show the delays that the machine itself causes: the probe alone on an idle server, and the same load
with existing keys, so that the slot does not grow.
"""

from dataclasses import replace

from . import cpu
from .load import Load, Measurement, LoadOptions
from .server import Server

KEYS = 5_000_000
STEADY_KEYS = 1_000
STEADY_S = 2.0
FRESH_MEMORY_BYTES = 1 << 30
GROWTH_LOAD = LoadOptions(mix="set", prefix="{s}:", clients=4, pipeline=16, value_bytes=8, probe=True)


def touch_memory() -> None:
    """Uses 1 GiB of memory for a moment. On a virtual machine, the first access to a page is slow, and later the
    servers get these pages.
    """
    block = b"\1" * FRESH_MEMORY_BYTES
    del block


def one_round(load: Load, server: Server) -> dict:
    """Runs the three phases on an empty server."""
    steady = replace(GROWTH_LOAD, keys=STEADY_KEYS, seconds=STEADY_S)
    idle = load.run(server, replace(steady, clients=0))
    without_growth = load.run(server, steady)
    server.command("FLUSHALL")
    stolen_before = cpu.stolen_ms()
    growth = load.fill(server, GROWTH_LOAD, KEYS)
    return {
        "idle": _waits(idle),
        "steady": _waits(without_growth),
        "growth": _waits(growth),
        "growth_seconds": growth.seconds,
        "stolen_ms": cpu.stolen_ms() - stolen_before,
    }


def _waits(run: Measurement) -> dict:
    loaders, probe = run.latency_us, run.probe_us or {}
    seen = [kind for kind in (loaders, probe) if kind.get("samples")]
    return {
        "longest_us": max(kind["max"] for kind in seen),
        "p9999_us": max(kind["p9999"] for kind in seen),
        "over_1ms": sum(kind["over_1ms"] for kind in seen),
        "loader_max_us": loaders["max"],
        "probe_max_us": probe.get("max", 0.0),
        # Time in which threads of the server were ready to run, but other processes used the cores.
        "server_waited_ms": run.waited_ms,
    }
