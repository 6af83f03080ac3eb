"""Writes the report of benches/compare.py from the results of a run."""

import os
from pathlib import Path

from . import full_sync, moves, plots, replication
from .collections import PROBES
from .targets import verdicts

METHOD = """\
- Both servers run on core {server_cpus}, without a log and without snapshots if nothing else is said (`--save "" --appendonly no`).
  The load generator (`benches/generator`) runs on core {load_cpus}. It has {clients} connections, and each sends the next batch after
  the replies to the last one. Keys have 16 bytes and are chosen at random. All of them exist before the test.
- CPU per command is the run time of all threads of the server, from the CPU clock of the process. It is read directly before
  and after the measured operations. Clock ticks are used only for the shares of user and system time. Child processes have
  their own column, and are not included in the ratios.
- Each run has a warm-up and then a fixed number of operations. The order of the servers alternates: A B, B A, A B, ...
- Values are medians of {rounds} rounds. A ratio is the median of the ratios of all rounds, with their range in parentheses.
- If the core of the server is not fully busy, the load generator is the limit, and the server could do more operations.
- Latency is the time from the first byte of a batch until the last reply to it.
"""
CLUSTER_SIDES = ("first", "third", "second")


def write(results: dict, path: Path, plots_directory: Path) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    pictures = plots.draw(results, plots_directory)
    parts = [_head(results), _targets(results), _pictures(pictures, path, plots_directory)]
    parts += [_rows(results), _large(results), _workers(results), _memory(results)]
    parts += [_families(results), _sizes(results)]
    parts += [_log(results), _always(results), _restart(results), _disk(results), _background(results), _stall(results)]
    parts += [_collections(results), full_sync.page(results), replication.page(results), moves.page(results)]
    parts += [_clusters(results), _bus(results), _publish(results), _cluster_mode(results)]
    parts += [_control(results)]
    path.write_text("\n".join(part for part in parts if part))


def _head(results: dict) -> str:
    machine = results["machine"]
    virtual = "virtual" if machine["virtual"] else "physical"
    lines = [
        "# Benchmarks",
        "",
        f"- Machine: {virtual}, {machine['cores']} cores of {machine['cpu']} ({machine['cpu_model']}), "
        f"{machine['memory_gib']} GiB, Linux {machine['kernel']}",
        f"- {results['first_name']}: {results['first_version']}",
        f"- {results['second_name']}: {results['second_version']}, commit {machine['commit']}, {machine['rustc']}",
        f"- Run on {machine['date']}, {results['minutes']:.0f} minutes, load average before it {machine['load_average']:.2f}",
        "",
        "## Method",
        METHOD.format(**results["settings"]).rstrip(),
        "",
    ]
    return "\n".join(lines)


def _targets(results: dict) -> str:
    lines = ["## Targets"]
    lines += _table_head("measure", results["first_name"], results["second_name"], "target", "measured", "verdict")
    for one in verdicts(results):
        verdict = "met" if one.met else "**missed**"
        lines.append(f"| {one.measure} | {one.redis} | {one.cairn} | {one.target} | {one.measured} | {verdict} |")
    return "\n".join(lines) + "\n"


def _pictures(pictures: list[tuple[str, str]], path: Path, directory: Path) -> str:
    if not pictures:
        return ""
    base = os.path.relpath(directory, path.parent)
    return "## Plots\n" + "\n".join(f"![{caption}]({base}/{file})\n" for file, caption in pictures)


def _rows(results: dict) -> str:
    rows = results.get("rows", [])
    if not rows:
        return ""
    text = ["## All rows: 1 million keys, one worker"]
    text.append("An operation is one command. An MGET also counts as one.\n")
    for pipeline in sorted({row["pipeline"] for row in rows}, reverse=True):
        text.append(f"### Pipeline {pipeline}")
        text += _pair_table([row for row in rows if row["pipeline"] == pipeline], results)
    return "\n".join(text)


def _large(results: dict) -> str:
    rows = results.get("large", [])
    return "\n".join(["## 5 million keys, 64-byte values, pipeline 32", *_pair_table(rows, results)]) if rows else ""


def _workers(results: dict) -> str:
    rows = results.get("workers", [])
    if not rows:
        return ""
    settings = results["settings"]
    text = [f"## Two workers against one ({results['second_name']})"]
    text.append(
        f"Both servers and the load generator use cores {settings['worker_cpus']}. They share these cores, so only the CPU "
        "time for each command is meaningful, and not the throughput.\n"
    )
    return "\n".join(text + _pair_table(rows, {"first_name": "one worker", "second_name": "two workers"}))


def _control(results: dict) -> str:
    rows = results.get("control", [])
    if not rows:
        return ""
    name = results["second_name"]
    text = [f"## Control: {name} against a second instance of itself"]
    text.append("The ratios would be 1.00 without noise.\n")
    return "\n".join(text + _pair_table(rows, {"first_name": f"{name} A", "second_name": f"{name} B"}))


def _pair_table(rows: list[dict], names: dict, more: tuple[str, str] | None = None) -> list[str]:
    """Returns a table with both servers for each row. `more` adds a column: its heading, and the name of the value in
    microseconds.
    """
    lines = _table_head(
        "command", "value", "server", "CPU us", "user", "system", *([more[0]] if more else []), "ops/s", "p50 us", "p99 us",
        "p99.9 us", "core busy", "load CPU us", "CPU ratio (range)",
    )  # fmt: skip
    for row in rows:
        for side in ("first", "second"):
            one = row[side]
            ratio = ""
            if side == "second":
                ratio = f"**{row['cpu_ratio']:.2f}** ({row['cpu_ratio_low']:.2f} to {row['cpu_ratio_high']:.2f})"
            head = (row["command"], f"{row['value_bytes']} B") if side == "first" else ("", "")
            amounts = [f"{one[name]:.3f}" for name in ("cpu_us", "user_us", "system_us", *(more[1:] if more else ()))]
            amounts.append(f"{one['throughput']:,.0f}")
            amounts += [f"{one[name]:,.0f}" for name in ("p50_us", "p99_us", "p999_us")]
            amounts += [f"{one['busy']:.0%}", f"{one['load_cpu_us']:.3f}"]
            lines.append("| " + " | ".join([*head, names[side + "_name"], *amounts, ratio]) + " |")
    return [*lines, ""]


def _memory(results: dict) -> str:
    rows = results.get("memory", [])
    if not rows:
        return ""
    lines = [f"## Bytes per key at {rows[0]['first']['keys'] // 1_000_000} million keys"]
    lines.append("Growth of an empty server, after rehashing has ended and unused memory was released. Keys have 16 bytes.\n")
    lines += _table_head("value", "counted by", results["first_name"], results["second_name"], "ratio")
    for row in rows:
        for count, name in (("rss", "RSS"), ("used_memory", "used_memory")):
            redis, cairn = row["first"][count], row["second"][count]
            lines.append(f"| {row['value_bytes']} B | {name} | {redis:.1f} | {cairn:.1f} | **{cairn / redis:.2f}** |")
    return "\n".join(lines) + "\n"


def _families(results: dict) -> str:
    rows = results.get("families", [])
    if not rows:
        return ""
    text = ["## Commands of other families, pipeline 32"]
    text.append("In rows with two commands, each of them is one operation. Each PUBLISH sends 100 messages.\n")
    return "\n".join(text + _pair_table(rows, results))


def _sizes(results: dict) -> str:
    rows = results.get("sizes", [])
    if not rows:
        return ""
    lines = ["## Bytes of collections"]
    lines.append("Growth of an empty server, divided by the number of units.\n")
    lines += _table_head("unit", "how many", "counted by", results["first_name"], results["second_name"], "ratio")
    for row in rows:
        for count, name in (("rss", "RSS"), ("used_memory", "used_memory")):
            redis, cairn = row["first"][count], row["second"][count]
            lines.append(
                f"| {row['unit']} | {row['count']:,} | {name} | {redis:.1f} | {cairn:.1f} | **{cairn / redis:.2f}** |"
            )
    return "\n".join(lines) + "\n"


def _log(results: dict) -> str:
    rows = results.get("log", [])
    if not rows:
        return ""
    text = ["## A log that is synced every second (`--appendfsync everysec`)"]
    text.append(
        "1 million keys. A round writes several times as much as is needed to start a checkpoint or a rewrite of the log. The "
        "CPU time includes this background work. redis-server rewrites its log in child processes.\n"
    )
    return "\n".join(text + _pair_table(rows, results, ("children", "children_cpu_us")) + _waits_table(rows, results))


def _always(results: dict) -> str:
    rows = results.get("always", [])
    if not rows:
        return ""
    text = ["## Each write on the disk before its reply (`--appendfsync always`)"]
    return "\n".join(text + _pair_table(rows, results, ("children", "children_cpu_us")) + _waits_table(rows, results))


def _waits_table(rows: list[dict], names: dict) -> list[str]:
    lines = _table_head("command", "pipeline", "throughput, ratio", f"p99, {names['second_name']} to {names['first_name']}")
    for row in rows:
        lines.append(
            f"| {row['command']} | {row['pipeline']} | **{row['throughput_ratio']:.2f}** | **{row['p99_ratio']:.2f}** |"
        )
    return [*lines, ""]


def _restart(results: dict) -> str:
    restart = results.get("restart")
    if not restart:
        return ""
    lines = [f"## Restart with {restart['keys'] / 1e6:.0f} million keys, 64-byte values"]
    lines.append(
        "Time from the start of the process until the server replies to PING and has all keys. The files are in the page cache. The "
        f"server uses cores {results['settings']['worker_cpus']}. The log is as the writes left it, or was rewritten before.\n"
    )
    lines += _table_head("server", "as written", "each round", "rewritten", "each round")
    for side in ("first", "second"):
        one = restart[side]
        each = [", ".join(f"{each[kind]:.2f}" for each in one["rounds"]) for kind in ("written_s", "rewritten_s")]
        lines.append(
            f"| {results[side + '_name']} | {one['written_s']:.2f} s | {each[0]} s | {one['rewritten_s']:.2f} s | {each[1]} s |"
        )
    return "\n".join(lines) + "\n"


def _disk(results: dict) -> str:
    disk = results.get("disk")
    if not disk:
        return ""
    lines = [f"## Disk after ten overwrites of each of {disk['second']['keys'] / 1e6:.0f} million keys"]
    lines.append(
        "Size of all files in the data directory, after all background work has ended. Live data is the value of `log_live_bytes`, "
        "which includes the headers of records. For redis-server it is the size of keys and values.\n"
    )
    lines += _table_head("server", "disk", "keys and values", "live data", "disk over keys and values", "disk over live data")
    for side in ("first", "second"):
        one = disk[side]
        live = one["live_bytes"] or one["data_bytes"]
        sizes = " | ".join(f"{value / 1e6:,.0f} MB" for value in (one["disk_bytes"], one["data_bytes"], live))
        shares = " | ".join(f"{one['disk_bytes'] / value:.2f}" for value in (one["data_bytes"], live))
        lines.append(f"| {results[side + '_name']} | {sizes} | {shares} |")
    return "\n".join(lines) + "\n"


def _background(results: dict) -> str:
    background = results.get("background")
    if not background:
        return ""
    lines = [f"## Saving and rewriting {background['keys'] / 1e6:.0f} million keys under load"]
    lines.append(
        "Four connections send batches of 16 GETs and SETs, and one sends PING and GET without a pipeline. The table has the longest "
        "latency of all connections, and the p99 of the batches. The server has one worker and uses cores "
        f"{results['settings']['worker_cpus']}. Extra memory is the growth of the resident memory, with the private pages of child "
        "processes. It includes mapped files; the anonymous part does not.\n"
    )
    lines += _table_head(
        "job", "server", "duration", "longest before", "longest during", "p99 before", "p99 during", "memory before", "extra",
        "extra, anonymous",
    )
    for redis, cairn in zip(background["first"], background["second"]):
        for name, one in ((results["first_name"], redis), (results["second_name"], cairn)):
            waits = [f"{one[phase]['longest_us'] / 1e3:.2f} ms" for phase in ("before", "during")]
            waits += [f"{one[phase]['p99_us']:,.0f} us" for phase in ("before", "during")]
            memory = [f"{one['before_bytes'] / 1e6:,.0f} MB", f"{one['extra_share']:.1%}", f"{one['extra_anonymous_share']:.1%}"]
            took = f"{one['to_s'] - one['from_s']:.1f} s"
            lines.append("| " + " | ".join([one["job"], name, took, *waits, *memory]) + " |")
    return "\n".join(lines) + "\n"


def _stall(results: dict) -> str:
    stall = results.get("stall")
    if not stall:
        return ""
    lines = ["## Longest stall while one slot grows to 5 million keys"]
    lines.append(
        "Four connections send batches of 16 SETs, and one sends PING and GET without a pipeline. All keys are in one slot. The table "
        "has the longest latency of all connections. The first two rows of each server show the delays that the machine causes: "
        "only PING and GET on an idle server, and the same load without growth.\n"
    )
    lines += _table_head(
        "server", "phase", "longest, median", "longest of each round", "p99.99", "over 1 ms in a round", "server without a core",
    )
    phases = {"idle": "idle", "steady": "load, no growth", "growth": "growth"}
    for side in ("first", "second"):
        for phase, name in phases.items():
            one = stall[side][phase]
            each = ", ".join(f"{value / 1e3:.2f}" for value in one["longest_each_us"])
            lines.append(
                f"| {results[side + '_name']} | {name} | {one['longest_us'] / 1e3:.2f} ms | {each} ms "
                f"| {one['p9999_us'] / 1e3:.2f} ms | {one['over_1ms']:.0f} "
                f"| {one['server_waited_ms']:.1f} ms |"
            )
    return "\n".join(lines) + "\n"


def _collections(results: dict) -> str:
    collections = results.get("collections")
    if not collections:
        return ""
    lines = [f"## Waits while a collection of {collections['members'] / 1e6:.0f} million members grows, shrinks and is deleted"]
    lines.append(
        "One client changes the collection, with 100 members in a command and 4 commands in a pipeline. Two other connections send GET "
        "and SET for keys of other slots. One of them has the same worker, the other one another worker. Each field has the longest "
        "latency with the other worker, the longest latency with the same worker, and the longest command in the server, in ms. The "
        "latencies do not include time in which a process waited for a core. The phases idle and no growth are for comparison. COPY "
        "itself takes long.\n"
    )
    for side in ("first", "second"):
        found = collections[side]
        types = list(dict.fromkeys(one["type"] for one in found))
        lines += [f"### {results[side + '_name']}", *_table_head("phase", *types)]
        orders = [dict.fromkeys(one["phase"] for one in found if one["type"] == name) for name in types]
        # Some types do not have all phases.
        for phase in max(orders, key=len):
            fields = []
            for name in types:
                seen = [one for one in found if (one["type"], one["phase"]) == (name, phase)]
                waits = [max((one[probe]["net_us"] for one in seen if probe in one), default=None) for probe in PROBES]
                waits = ["-" if wait is None else f"{wait / 1e3:.2f}" for wait in waits]
                longest = max(seen, key=lambda one: one["command_us"], default=None)
                fields.append(f"{', '.join(waits)}; {longest['command']} {longest['command_us'] / 1e3:.2f}" if longest else "")
            lines.append("| " + " | ".join([phase, *fields]) + " |")
        lines.append("")
    return "\n".join(lines)


def _clusters(results: dict) -> str:
    if "failover" not in results or "reshard" not in results:
        return ""
    lines = ["## Failovers and moved slots in a cluster"]
    lines.append(
        "A failover is the time from kill -9 of a primary until one of its slots accepts writes again. The cluster has three "
        "primaries with one replica each. `redis-cli --cluster reshard` moves 1,000 slots with 160,000 keys of 100 bytes, while "
        "a client uses another slot of the same node. All nodes have their default directives and use cores "
        f"{results['settings']['worker_cpus']}. The third server is {results['third_version']}.\n"
    )
    lines += _table_head("server", "failovers", "moves")
    for side in CLUSTER_SIDES:
        times = (", ".join(f"{took:.2f}" for took in results[name][side]) for name in ("failover", "reshard"))
        lines.append(f"| {results[side + '_name']} | " + " | ".join(f"{each} s" for each in times) + " |")
    return "\n".join(lines) + "\n"


def _bus(results: dict) -> str:
    if "bus" not in results:
        return ""
    lines = [f"## An idle cluster of {results['bus']['nodes']} nodes"]
    lines.append(
        "Half of the nodes are replicas. The values are for one node and one second. The bytes include the headers of TCP "
        "and IP. The CPU time is that of the whole process.\n"
    )
    lines += _table_head("server", "sent", "CPU time")
    for side in CLUSTER_SIDES:
        one = results["bus"][side]
        lines.append(f"| {results[side + '_name']} | {one['sent_kb']:.1f} KB | {one['cpu_ms']:.2f} ms |")
    return "\n".join(lines) + "\n"


def _publish(results: dict) -> str:
    if "publish" not in results:
        return ""
    lines = ["## PUBLISH in a cluster"]
    lines.append(
        "redis-benchmark publishes small messages on one of three primaries. A round ends when the other two have received "
        "all messages. The CPU time is that of all three nodes.\n"
    )
    lines += _table_head("server", "pipeline", "messages per second", "CPU per message")
    for row in results["publish"]:
        for side in CLUSTER_SIDES:
            one = row[side]
            lines.append(f"| {results[side + '_name']} | {row['pipeline']} | {one['per_s']:,.0f} | {one['cpu_us']:.2f} us |")
    return "\n".join(lines) + "\n"


def _cluster_mode(results: dict) -> str:
    rows = results.get("cluster_mode", [])
    if not rows:
        return ""
    text = [f"## Cluster mode on against off ({results['second_name']})", "The server with cluster mode has all slots.\n"]
    return "\n".join(text + _pair_table(rows, {"first_name": "off", "second_name": "on"}))


def _table_head(*names: str) -> list[str]:
    return ["| " + " | ".join(names) + " |", "|" + "---|" * len(names)]
