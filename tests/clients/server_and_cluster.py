"""Runs scripts of client libraries on one server and in a cluster of three nodes.

Each script gets a port, and `server` or `cluster`. It stops with an error at the first wrong reply.
"""

import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "support"))

from cairn_harness import TIMEOUT_S, Server, wait_until  # noqa: E402


def start(stack, server, port, *options, has_tls=False):
    return stack.enter_context(Server(server, *options, port=port, has_tls=has_tls))


def start_cluster(stack, server, ports):
    nodes = [start(stack, server, port, "--cluster-enabled", "yes") for port in ports]
    create = ["redis-cli", "--cluster", "create", *(f"127.0.0.1:{port}" for port in ports), "--cluster-yes"]
    subprocess.run(create, check=True, timeout=TIMEOUT_S, stdout=subprocess.DEVNULL)
    wait_until("the cluster is up", lambda: all(b"cluster_state:ok" in it.client("CLUSTER", "INFO") for it in nodes))


def run(binary, first_port, clients, without_cluster=()):
    """Runs the scripts on four ports from `first_port`, and returns the exit status.

    `clients` maps each name to a function that returns the command of its script. The clients that `without_cluster`
    names run only on the single server.
    """
    server, failed = Path(binary).resolve(), []
    node_ports = range(first_port + 1, first_port + 4)
    with ExitStack() as stack:
        start(stack, server, first_port)
        start_cluster(stack, server, node_ports)
        for name, command in clients.items():
            for port, mode in ((first_port, "server"), (node_ports[0], "cluster")):
                if mode == "cluster" and name in without_cluster:
                    continue
                status = subprocess.run([*command(), str(port), mode], timeout=TIMEOUT_S).returncode
                print(f"{'FAILED' if status else 'ok    '} {name}, {mode}", flush=True)
                failed.append(status != 0)
    print(f"{failed.count(False)} passed, {failed.count(True)} failed")
    return int(any(failed))
