"""Measures PUBLISH in a cluster: the time and the CPU time until all other nodes have received a burst of messages."""

import subprocess
import time

from . import cpu
from .server import HarnessError, Server

# For each pipeline depth, the number of clients and the number of messages of one round.
LOADS = {1: (50, 200_000), 100: (4, 1_000_000)}
TIMEOUT_S = 120.0
POLL_S = 0.002


def measure(nodes: list[Server], pipeline: int) -> dict[str, float]:
    """Publishes small messages on the first node. Returns messages per second, and all nodes' CPU time for each."""
    clients, count = LOADS[pipeline]
    expected = [_received(node) + count for node in nodes[1:]]
    cpu_before_ns, began = _cpu_ns(nodes), time.monotonic()
    options = ["-p", str(nodes[0].port), "-c", str(clients), "-P", str(pipeline), "-n", str(count), "-q"]
    command = ["redis-benchmark", *options, "publish", "prices", "changed"]
    subprocess.run(command, stdout=subprocess.DEVNULL, timeout=TIMEOUT_S, check=True)
    for node, total in zip(nodes[1:], expected, strict=True):
        while _received(node) < total:
            if time.monotonic() > began + TIMEOUT_S:
                raise HarnessError(f"{node.program.name} has lost published messages; {node.log_tail()}")
            time.sleep(POLL_S)
    took_s = time.monotonic() - began
    return {"per_s": count / took_s, "cpu_us": (_cpu_ns(nodes) - cpu_before_ns) / count / 1e3}


def _cpu_ns(nodes: list[Server]) -> int:
    return sum(cpu.sample(node.pid).total_ns for node in nodes)


def _received(node: Server) -> int:
    fields = dict(line.split(":", 1) for line in str(node.command("CLUSTER", "INFO")).splitlines())
    return int(fields.get("cluster_stats_messages_publish_received", 0))
