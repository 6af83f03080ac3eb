"""Runs scripts of client libraries on one server and in a cluster of three nodes.

Each script gets a port, and `server` or `cluster`. It stops with an error at the first wrong reply.
"""

import socket
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

TIMEOUT_S = 120


def start(stack, server, port, *options):
    folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="cairn-clients-"))
    command = [server, "--port", str(port), "--bind", "127.0.0.1", "--dir", folder, *options]
    process = stack.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL))
    stack.callback(process.kill)
    for _ in range(10 * TIMEOUT_S):
        assert process.poll() is None, f"the server on port {port} has ended"
        with socket.socket() as link:
            if link.connect_ex(("127.0.0.1", port)) == 0:
                return f"127.0.0.1:{port}"
        time.sleep(0.1)
    sys.exit(f"the server on port {port} does not answer")


def wait_for_cluster(port):
    for _ in range(10 * TIMEOUT_S):
        if b"cluster_state:ok" in subprocess.check_output(["redis-cli", "-p", str(port), "cluster", "info"]):
            return
        time.sleep(0.1)
    sys.exit(f"the cluster is down on port {port}")


def start_cluster(stack, server, ports):
    nodes = [start(stack, server, port, "--cluster-enabled", "yes") for port in ports]
    create = ["redis-cli", "--cluster", "create", *nodes, "--cluster-yes"]
    subprocess.run(create, check=True, timeout=TIMEOUT_S, stdout=subprocess.DEVNULL)
    for port in ports:
        wait_for_cluster(port)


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
