"""Six nodes of a cluster, and the network between them that a test can cut.

The test runs in its own network, mount and process namespaces (`enter_namespaces`). A bridge there connects it with the
nodes. Each node has another network namespace with its own address. Nothing of this is visible outside. The kernel
removes everything, also the processes, when the test ends for any reason.

Without namespaces, all nodes listen on 127.0.0.1, and nothing can be cut.
"""
import os
import signal
import subprocess
import sys
import tempfile
from functools import partial
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "support"))

import cairn_harness  # noqa: E402

NODES = 6
LOOPBACK_PORT = 24600
START_TIMEOUT_S = 30
STOP_TIMEOUT_S = 30
COMMAND_TIMEOUT_S = 60
VIEW_TIMEOUT_S = 60
UNUSED_MAC = "02:00:00:00:00:01"
HOSTS = Path("/run/hosts")
IN_NAMESPACES = "CAIRN_TEST_IN_NAMESPACES"
# `unshare` alone would leave /run and /etc/hosts shared with the machine. `ip netns` stores its names in /run.
UNSHARE = ["unshare", *([] if os.geteuid() == 0 else ["--map-root-user"]), "--net", "--mount", "--pid", "--fork",
           "--kill-child", "--mount-proc"]
PREPARE = "mount -t tmpfs tmpfs /run && ip netns add probe && ip netns delete probe"

# Errors of commands count as false.
wait_until = partial(cairn_harness.wait_until, pause_s=0.1, ignored=(RuntimeError, subprocess.TimeoutExpired))


def run(*command, text=""):
    """Runs a command with this text as its input, and returns its output. If it fails, the exception has the output."""
    result = subprocess.run([str(part) for part in command], input=text, stdout=subprocess.PIPE,
                            stderr=subprocess.STDOUT, text=True, timeout=COMMAND_TIMEOUT_S)
    if result.returncode:
        raise RuntimeError(f"{' '.join(map(str, command))} failed:\n{result.stdout[-2000:]}")
    return result.stdout


def enter_namespaces():
    """Starts this program again in new namespaces, and returns true there. Returns false if this is not possible."""
    if IN_NAMESPACES in os.environ:
        return True
    probe = subprocess.run([*UNSHARE, "sh", "-c", PREPARE], stderr=subprocess.PIPE, text=True)
    if probe.returncode:
        print(f"No network namespaces here, so some scenarios do not run: {probe.stderr.strip()}", flush=True)
        return False
    os.environ[IN_NAMESPACES] = "yes"
    os.execvp("unshare", [*UNSHARE, "sh", "-c", f'{PREPARE} && exec "$@"', "sh", sys.executable, *sys.argv])


class Node:
    def __init__(self, cluster, number):
        self.cluster, self.number = cluster, number
        self.folder = cluster.folder / f"node{number}"
        self.folder.mkdir()
        self.process = None
        self.id = None
        if cluster.has_network:
            self.name, self.port = f"node{number}", 7000
        else:
            self.name, self.port, self.address = "127.0.0.1", LOOPBACK_PORT + number, "127.0.0.1"

    def __str__(self):
        return f"node{self.number}"

    @property
    def where(self):
        return f"{self.address}:{self.port}"

    def start(self):
        command = [self.cluster.server, "--port", self.port, "--protected-mode", "no", "--dir", self.folder,
                   "--cluster-enabled", "yes", *self.cluster.options]
        if self.cluster.has_network:
            # Lettuce knows a node by its hostname. It would close the connection to an IP address that it got with MOVED.
            command = ["ip", "netns", "exec", self.name, *command, "--cluster-announce-hostname", self.name,
                       "--cluster-preferred-endpoint-type", "hostname"]
        started = cairn_harness.ServerProcess(command, self.port, self.folder / "log", self.address,
                                              start_new_session=True)
        self.process = started.process
        started.wait_for_start(START_TIMEOUT_S)
        started.disconnect()
        [self.id] = self.call("CLUSTER MYID")

    def stop(self, signal_number):
        """Sends the signal and waits for the end of the process."""
        self.process.send_signal(signal_number)
        self.process.wait(STOP_TIMEOUT_S)

    def call(self, *commands):
        """Returns the lines of the replies. Fails if a reply is an error."""
        return run("redis-cli", "-e", "-h", self.address, "-p", self.port, text="\n".join(commands)).splitlines()

    def view(self):
        """Returns what this node knows about each node: id, address, flags, primary, epoch and slots. The flags show failed
        nodes, and the slots show open ones.
        """
        view = []
        for line in self.call("CLUSTER NODES"):
            name, address, flags, primary, _, _, epoch, _, *slots = line.split(" ")
            flags = flags.replace("myself,", "")
            view.append((name, address, flags, primary, epoch if flags == "master" else "", " ".join(slots)))
        return sorted(view)


class Cluster:
    def __init__(self, server, has_network, options=()):
        self.server, self.has_network, self.options = server, has_network, options
        self.folder = Path(tempfile.mkdtemp(prefix="cairn-cluster-"))
        self.subnet = 0
        self.nodes = [Node(self, number) for number in range(1, NODES + 1)]
        if self.has_network:
            if not HOSTS.exists():
                self.make_network()
            self.change_addresses()
        for node in self.nodes:
            node.start()
        run("redis-cli", "--cluster", "create", *(node.where for node in self.nodes), "--cluster-replicas", 1,
            "--cluster-yes")
        self.wait_for_one_view()

    def make_network(self):
        run("ip", "link", "set", "lo", "up")
        run("ip", "link", "add", "bridge", "type", "bridge")
        run("ip", "address", "add", "10.77.255.1/16", "dev", "bridge")
        run("ip", "link", "set", "bridge", "up")
        for node in self.nodes:
            run("ip", "netns", "add", node.name)
            run("ip", "link", "add", node.name, "type", "veth", "peer", "name", "eth0", "netns", node.name)
            run("ip", "link", "set", node.name, "master", "bridge", "up")
            run("ip", "-n", node.name, "link", "set", "lo", "up")
            run("ip", "-n", node.name, "link", "set", "eth0", "up")
        HOSTS.touch()
        run("mount", "--bind", HOSTS, "/etc/hosts")

    def change_addresses(self):
        """Gives all nodes new addresses, and writes them into the hosts file."""
        self.subnet += 1
        for node in self.nodes:
            node.address = f"10.77.{self.subnet}.{node.number}"
            run("ip", "-n", node.name, "address", "flush", "dev", "eth0")
            run("ip", "-n", node.name, "address", "add", f"{node.address}/16", "dev", "eth0")
        hosts = ["127.0.0.1 localhost", *(f"{node.address} {node.name}" for node in self.nodes)]
        HOSTS.write_text("\n".join(hosts) + "\n")

    def cut(self, senders, receivers):
        """Drops the packets from each sender to each receiver. The sender uses a hardware address that nobody has, so it
        gets no error.
        """
        for sender in senders:
            for receiver in receivers:
                run("ip", "-n", sender.name, "neighbour", "replace", receiver.address, "lladdr", UNUSED_MAC, "dev",
                    "eth0", "nud", "permanent")

    def slow_down(self, node):
        """Delays the packets of a node. Without netem in the kernel, limits their rate, so that they wait in a queue."""
        for device in (["-n", node.name], "eth0"), ([], node.name):
            add = ["tc", *device[0], "qdisc", "add", "dev", device[1], "root"]
            try:
                run(*add, "netem", "delay", "100ms", "50ms")
            except RuntimeError:
                run(*add, "tbf", "rate", "500kbit", "burst", "5kb", "latency", "2s")

    def heal(self):
        """Ends all faults. Starts the nodes that do not run."""
        for node in self.nodes:
            if self.has_network:
                run("ip", "-n", node.name, "neighbour", "flush", "dev", "eth0", "nud", "permanent")
                for device in (["-n", node.name], "eth0"), ([], node.name):
                    subprocess.run(["tc", *device[0], "qdisc", "delete", "dev", device[1], "root"], capture_output=True)
            if node.process.poll() is None:
                node.process.send_signal(signal.SIGCONT)
            else:
                node.start()

    def wait_for_one_view(self):
        """Waits until all nodes have the same view, every slot has an owner, no node is suspected or failed, no slot is
        open, and the replicas are connected.
        """
        def is_one_view():
            views = [node.view() for node in self.nodes]
            flags = sorted(entry[2] for entry in views[0])
            return (all(view == views[0] for view in views)
                    and flags == ["master"] * 3 + ["slave"] * 3
                    and not any("[" in entry[5] for view in views for entry in view)
                    and all("cluster_state:ok" in node.call("CLUSTER INFO") for node in self.nodes)
                    and not any("master_link_status:down" in node.call("INFO replication") for node in self.nodes))
        try:
            wait_until("all nodes have one view", is_one_view, VIEW_TIMEOUT_S)
        except TimeoutError as error:
            views = {str(node): [" ".join(entry) for entry in node.view()] for node in self.nodes}
            different = [f"{name} says: {entry}" for name, view in views.items() for entry in view
                         if not all(entry in other for other in views.values())]
            raise TimeoutError("\n".join([str(error), *different])) from None

    def roles(self, observer=None):
        """Returns a map from each primary with slots to its replicas, as the observer (default: node1) knows them."""
        by_id = {node.id: node for node in self.nodes}
        view = (observer or self.nodes[0]).view()
        return {by_id[name]: [by_id[entry[0]] for entry in view if entry[3] == name]
                for name, _, flags, _, _, slots in view if "master" in flags and slots}

    def read(self, keys_by_slot):
        """Returns the values of the keys. The argument is a map from slots to keys."""
        values = {}
        for node in self.roles():
            ranges = [part.split("-") for entry in node.view() if entry[0] == node.id for part in entry[5].split()]
            keys = [key for first, *last in ranges for slot in range(int(first), int((last or [first])[0]) + 1)
                    for key in keys_by_slot.get(slot, [])]
            values.update(zip(keys, node.call(*(f"GET {key}" for key in keys))))
        return values

    def close(self):
        for node in self.nodes:
            if node.process and node.process.poll() is None:
                node.process.kill()
                node.process.wait()
