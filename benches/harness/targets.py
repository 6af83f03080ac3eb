"""Compares the results with the performance targets. Targets that were not measured are left out of the table."""

from collections.abc import Callable
from dataclasses import dataclass
from statistics import median

from .collections import BASELINES, LONG_COMMAND, PROBES
from .families import FAMILIES


@dataclass(frozen=True)
class Verdict:
    """One row in the table of targets."""

    measure: str
    redis: str
    cairn: str
    target: str
    measured: str
    met: bool


def verdicts(results: dict) -> list[Verdict]:
    found: list[Verdict] = []
    for rows, key, measure, limit in (
        ("rows", "get-p32-v64", "CPU per GET, pipeline 32", 0.34),
        ("rows", "set-p32-v64", "CPU per SET, pipeline 32", 0.36),
        ("rows", "get-p1-v64", "CPU per GET, pipeline 1", 0.92),
        ("rows", "set-p1-v64", "CPU per SET, pipeline 1", 0.92),
        ("large", "get-p32-v64", "CPU per GET at 5M keys, pipeline 32", 0.38),
    ):
        found += _of_rows(results.get(rows, []), key, measure, limit)
    for row in results.get("workers", []):
        measure = f"two workers against one, CPU per {row['command']}, pipeline {row['pipeline']}"
        one, two = (f"{row[side]['cpu_us']:.3f} us" for side in ("first", "second"))
        ratio = f"{row['cpu_ratio']:.2f} x"
        found.append(Verdict(measure, "", f"{one}, {two}", "at most 1.15 x", ratio, row["cpu_ratio"] <= 1.15))
    for row in results.get("memory", []):
        limit = {8: 0.45, 64: 0.66}[row["value_bytes"]]
        for count, name in (("rss", "RSS"), ("used_memory", "used_memory")):
            redis, cairn = row["first"][count], row["second"][count]
            measure = f"bytes per key by {name}, 16-byte key, {row['value_bytes']}-byte value"
            found.append(_ratio(measure, redis, cairn, cairn / redis, limit, lambda value: f"{value:.1f}"))
    for row in results.get("families", []):
        limit = next(family.limit for family in FAMILIES if family.key == row["key"])
        found += _of_rows([row], row["key"], f"CPU per command, pipeline 32: {row['command']}", limit)
    for row in results.get("sizes", []):
        redis, cairn = row["first"]["used_memory"], row["second"]["used_memory"]
        measure = f"bytes for each {row['unit']}, by used_memory"
        found.append(_ratio(measure, redis, cairn, cairn / redis, row["limit"], lambda value: f"{value:.1f}"))
    found += _of_log(results)
    if "stall" in results:
        redis, cairn = (results["stall"][side]["growth"]["longest_us"] / 1e3 for side in ("first", "second"))
        measure = "longest stall of any client while one slot grows to 5M keys"
        found.append(Verdict(measure, f"{redis:.2f} ms", f"{cairn:.2f} ms", "under 2 ms", f"{cairn:.2f} ms", cairn < 2))
    if "collections" in results:
        collections = results["collections"]
        redis, cairn = (_longest_wait(collections[side]) / 1e3 for side in ("first", "second"))
        measure = f"longest wait while collections of {collections['members'] / 1e6:.0f}M members grow, shrink and are deleted"
        found.append(Verdict(measure, f"{redis:.2f} ms", f"{cairn:.2f} ms", "under 2 ms", f"{cairn:.2f} ms", cairn < 2))
    return found + _of_full_syncs(results) + _of_replication(results) + _of_clusters(results) + _of_moves(results)


def _of_replication(results: dict) -> list[Verdict]:
    """The column of Redis has the better of Redis and Valkey."""
    if "replication" not in results:
        return []
    counts = results["replication"]["full_syncs"]
    peer, cairn = min(counts["first"], counts["third"]), counts["second"]
    found = [Verdict("full syncs after four restarts", str(peer), str(cairn), "0", str(cairn), cairn == 0)]
    for row in results["replication"]["rows"]:
        peer = {field: min(row["first"][field], row["third"][field]) for field in row["second"]}
        cairn, limit = row["second"], {32: 0.4, 1: 0.85}[row["pipeline"]]
        measure, microseconds = f"CPU per SET with a replica, pipeline {row['pipeline']}", "{:.3f} us".format
        found.append(_ratio(measure, peer["primary_us"], cairn["primary_us"], row["primary_ratio"], limit, microseconds))
        if row["pipeline"] == 32:
            one, two = (f"{side['level_s']:.2f} s" for side in (peer, cairn))
            found.append(Verdict("a replica is level after a full load", one, two, "at most 1 s", two, cairn["level_s"] <= 1))
            both = ", ".join(microseconds(row[side]["primary_us"]) for side in ("second", "acks"))
            measure, ratio = "`replica-acks 1` against 0, CPU per SET, pipeline 32", row["acks_ratio"]
            found.append(Verdict(measure, "", both, "at most 1.2 x", f"{ratio:.2f} x", ratio <= 1.2))
    return found


def _against_better_peer(row: dict, name: str, time_limit: float, limits: list[tuple[str, str, str, float]]) -> list[Verdict]:
    """The column of Redis has the better of Redis and Valkey. A limit has a measure, a field, a unit and a maximum."""
    found: list[Verdict] = []
    cairn = row["second"]
    peer = {field: min(row["first"][field], row["third"][field]) for field in cairn}
    if row["has_time_target"]:
        ratio = cairn["seconds"] / peer["seconds"]
        found.append(_ratio(f"{name}: time", peer["seconds"], cairn["seconds"], ratio, time_limit, lambda value: f"{value:.2f} s"))
    for measure, field, unit, limit in limits:
        one, two = (f"{side[field]:.1f} {unit}" for side in (peer, cairn))
        found.append(Verdict(f"{name}: {measure}", one, two, f"at most {limit:g} {unit}", two, cairn[field] <= limit))
    return found


def _of_full_syncs(results: dict) -> list[Verdict]:
    found: list[Verdict] = []
    for row in results.get("full_sync", []):
        memory_mb = round(0.15 * row["second"]["data_mb"] + 64)
        limits: list[tuple[str, str, str, float]] = [
            ("longest wait", "longest_wait_ms", "ms", 20),
            ("memory above the data on the primary", "primary_extra_mb", "MB", memory_mb),
            ("memory above the data on the replica", "replica_extra_mb", "MB", memory_mb),
        ]
        found += _against_better_peer(row, f"full sync of {row['case']}", 0.4, limits)
    return found


def _of_moves(results: dict) -> list[Verdict]:
    found: list[Verdict] = []
    for row in results.get("moves", []):
        if row["has_time_target"]:
            limits = [("longest wait of a write", "writer_wait_ms", "ms", 20), ("p99 of other clients", "p99_ratio", "x", 1.5)]
        else:
            limits = [
                ("longest wait of a write", "writer_wait_ms", "ms", 50),
                ("longest wait of other clients", "others_wait_ms", "ms", 50),
                ("more memory on the source", "source_extra_mb", "MB", 64),
            ]
        found += _against_better_peer(row, f"move of {row['case']}", 0.5, limits)
    return found


def _of_clusters(results: dict) -> list[Verdict]:
    found: list[Verdict] = []
    if "failover" in results:
        redis, cairn = (max(results["failover"][side]) for side in ("first", "second"))
        measure = f"kill -9 of a primary until its slots accept writes, longest of {len(results['failover']['second'])}"
        found.append(Verdict(measure, f"{redis:.2f} s", f"{cairn:.2f} s", "at most 1 s", f"{cairn:.2f} s", cairn <= 1))
    if "reshard" in results:
        redis, cairn = (results["reshard"][side] for side in ("first", "second"))
        ratio = median(two / one for one, two in zip(redis, cairn))
        measure = "redis-cli moves 1,000 slots with 160,000 keys under load"
        found.append(_ratio(measure, median(redis), median(cairn), ratio, 1.0, lambda value: f"{value:.2f} s"))
    if "bus" in results:
        for name, field, unit in (("traffic", "sent_kb", "KB/s"), ("CPU time", "cpu_ms", "ms/s")):
            redis, cairn = (results["bus"][side][field] for side in ("first", "second"))
            measure = f"{name} of an idle node among {results['bus']['nodes']}"
            found.append(_ratio(measure, redis, cairn, cairn / redis, 0.25, lambda value: f"{value:.1f} {unit}"))
    for row in results.get("publish", []):
        redis, cairn, valkey = (row[side]["per_s"] for side in ("first", "second", "third"))
        measure, ratio = f"PUBLISH in a cluster of three, pipeline {row['pipeline']}", round(cairn / valkey, 2)
        found.append(Verdict(measure, f"{redis:,.0f}/s", f"{cairn:,.0f}/s", "at least 1 x Valkey", f"{ratio:.2f} x", ratio >= 1))
    for row in results.get("cluster_mode", []):
        measure = f"cluster mode on against off, CPU per {row['command']}, pipeline {row['pipeline']}"
        one, two = (f"{row[side]['cpu_us']:.3f} us" for side in ("first", "second"))
        ratio = round(row["cpu_ratio"], 2)
        found.append(Verdict(measure, "", f"{one}, {two}", "at most 1.03 x", f"{ratio:.2f} x", ratio <= 1.03))
    return found


def _longest_wait(phases: list[dict]) -> float:
    """Returns the longest latency in microseconds. For COPY, which takes long itself, only that of the other worker."""
    waits = []
    for one in phases:
        counted = PROBES[:1] if one["phase"] == LONG_COMMAND else PROBES
        waits += [one[probe]["net_us"] for probe in counted if probe in one and one["phase"] not in BASELINES]
    return max(waits)


def _of_log(results: dict) -> list[Verdict]:
    found = _of_rows(results.get("log", []), "set-p32-v64", "CPU per SET, pipeline 32, log synced every second", 0.32)
    for row in results.get("log", []):
        if row["key"] == "set-p32-v64":
            redis, cairn = row["first"]["p99_us"], row["second"]["p99_us"]
            measure = "p99 latency of a SET batch, pipeline 32, log synced every second"
            found.append(_ratio(measure, redis, cairn, row["p99_ratio"], 0.2, lambda value: f"{value:,.0f} us"))
    for row in results.get("always", []):
        limit = {"set-p1-v64": 1.2, "set-p32-v64": 1.5}[row["key"]]
        redis, cairn = (f"{row[side]['throughput']:,.0f}/s" for side in ("first", "second"))
        measure = f"SETs a second, each on the disk before its reply, pipeline {row['pipeline']}"
        ratio = row["throughput_ratio"]
        met = round(ratio, 2) >= limit
        found.append(Verdict(measure, redis, cairn, f"at least {limit:.2f} x", f"{ratio:.2f} x", met))
    if "restart" in results:
        restart = results["restart"]
        # Uses the shorter of both restarts for each server: with the log as written, or after a rewrite.
        redis, cairn = (min(restart[side][kind] for kind in ("written_s", "rewritten_s")) for side in ("first", "second"))
        measure = f"restart with {restart['keys'] / 1e6:.0f}M keys"
        found.append(_ratio(measure, redis, cairn, cairn / redis, 0.25, lambda value: f"{value:.2f} s"))
    if "disk" in results:
        disk = results["disk"]
        redis, cairn = (disk[side]["disk_bytes"] / _live_bytes(disk[side]) for side in ("first", "second"))
        measure = "size on disk compared with live data, after ten overwrites of each key"
        found.append(Verdict(measure, f"{redis:.2f} x", f"{cairn:.2f} x", "at most 2.00 x", f"{cairn:.2f} x", cairn <= 2))
    background = results.get("background", {"first": [], "second": []})
    for redis, cairn in zip(background["first"], background["second"]):
        found += _of_job(redis, cairn)
    return found


def _live_bytes(side: dict) -> int:
    """Returns the size of the live data as counted by the server, or else the size of keys and values."""
    return side["live_bytes"] or side["data_bytes"]


def _of_job(redis: dict, cairn: dict) -> list[Verdict]:
    job = cairn["job"]
    stalls = [side["during"]["longest_us"] / 1e3 for side in (redis, cairn)]
    slower = [side["during"]["p99_us"] / side["before"]["p99_us"] for side in (redis, cairn)]
    extra = [side["extra_anonymous_share"] for side in (redis, cairn)]
    return [
        Verdict(
            f"longest stall of any client during {job}",
            f"{stalls[0]:.2f} ms", f"{stalls[1]:.2f} ms", "under 5 ms", f"{stalls[1]:.2f} ms", stalls[1] < 5,
        ),
        Verdict(
            f"p99 latency during {job}, compared with before",
            f"{slower[0]:.2f} x", f"{slower[1]:.2f} x", "at most 1.30 x", f"{slower[1]:.2f} x", round(slower[1], 2) <= 1.3,
        ),
        Verdict(
            f"extra anonymous memory during {job}",
            f"{extra[0]:.1%}", f"{extra[1]:.1%}", "under 5 %", f"{extra[1]:.1%}", extra[1] < 0.05,
        ),
    ]  # fmt: skip


def _of_rows(rows: list[dict], key: str, measure: str, limit: float) -> list[Verdict]:
    return [
        _ratio(
            measure,
            row["first"]["cpu_us"],
            row["second"]["cpu_us"],
            row["cpu_ratio"],
            limit,
            lambda value: f"{value:.3f} us",
        )
        for row in rows
        if row["key"] == key
    ]


def _ratio(
    measure: str, redis: float, cairn: float, ratio: float, limit: float, text: Callable[[float], str]
) -> Verdict:
    # Compares the rounded ratio, so that the verdict matches the printed numbers.
    met = round(ratio, 2) <= limit
    return Verdict(measure, text(redis), text(cairn), f"at most {limit:.2f} x", f"{ratio:.2f} x", met)
