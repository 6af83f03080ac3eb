"""The scenarios of the cluster test: how they break a cluster, and which errors and lost writes are expected then."""
import re
import signal
import subprocess
import time
from typing import Callable, NamedTuple

from cluster_nodes import run, wait_until

# More than the node timeout of 15 seconds, so that the other nodes replace the node.
LONG_FAULT_S = 25
STOPPED_PROCESS_S = 20
RESHARDED_SLOTS = 500
FAILOVER_TIMEOUT_S = 30


class Run:
    """One run of a scenario."""

    def __init__(self, cluster, random):
        self.cluster, self.random = cluster, random
        self.began = time.time()
        self.event_times = []

    def event(self, text):
        """Notes a fault, or the end of a fault. Errors are expected for some time after it."""
        self.event_times.append(time.time())
        print(f"    {time.time() - self.began:5.1f} s  {text}", flush=True)

    def choose(self, nodes):
        return self.random.choice(sorted(nodes, key=str))

    def wait_for_takeover(self, victim, observer):
        """Waits until the victim has no slots any more."""
        wait_until(f"a replica has taken over from {victim}",
                   lambda: victim not in self.cluster.roles(observer), FAILOVER_TIMEOUT_S)


def rolling_restart(test):
    for node in sorted(test.cluster.nodes, key=lambda node: node in test.cluster.roles()):
        test.event(f"SIGTERM to {node}")
        node.stop(signal.SIGTERM)
        node.start()
        test.event(f"{node} is back")
        test.cluster.wait_for_one_view()


def kill_primary(test):
    victim = test.choose(test.cluster.roles())
    test.event(f"kill -9 of {victim}")
    victim.stop(signal.SIGKILL)
    time.sleep(10)


def stop_process(test):
    victim = test.choose(test.cluster.roles())
    test.event(f"SIGSTOP to {victim}")
    victim.process.send_signal(signal.SIGSTOP)
    time.sleep(STOPPED_PROCESS_S)


def cut_minority(test):
    """Cuts off a primary, together with the replica of another primary."""
    roles = test.cluster.roles()
    primary = test.choose(roles)
    replica = test.choose(node for other, replicas in roles.items() if other is not primary for node in replicas)
    group = [primary, replica]
    others = [node for node in test.cluster.nodes if node not in group]
    test.event(f"{primary} and {replica} are cut off")
    test.cluster.cut(group, others)
    test.cluster.cut(others, group)
    time.sleep(LONG_FAULT_S)


def cut_majority(test):
    """Cuts off two of three primaries, each from all nodes. So no group has a majority, and no replica may take over."""
    roles = test.cluster.roles()
    remaining = test.choose(roles)
    victims = [node for node in roles if node is not remaining]
    test.event(f"{victims[0]} and {victims[1]} are cut off, each alone")
    for victim in victims:
        others = [node for node in test.cluster.nodes if node is not victim]
        test.cluster.cut([victim], others)
        test.cluster.cut(others, [victim])
    time.sleep(LONG_FAULT_S)


def cut_direction(test):
    victim = test.choose(test.cluster.roles())
    others = [node for node in test.cluster.nodes if node is not victim]
    if test.random.random() < 0.5:
        test.event(f"{victim} cannot send to other nodes")
        test.cluster.cut([victim], others)
    else:
        test.event(f"other nodes cannot send to {victim}")
        test.cluster.cut(others, [victim])
    time.sleep(LONG_FAULT_S)


def slow_link(test):
    victim = test.choose(test.cluster.roles())
    test.event(f"the link of {victim} is slow")
    test.cluster.slow_down(victim)
    time.sleep(LONG_FAULT_S)


def rebalance(test):
    """Gives one primary more slots with atomic moves, and then balances the cluster again."""
    heavy, tool = test.choose(test.cluster.roles()), test.cluster.server.with_name("cairn")
    for weights in (["--weight", f"{heavy.id}=3"], []):
        test.event(f"rebalance {' '.join(weights)}")
        run(tool, "cluster", "rebalance", heavy.where, "--max-rate", "500", *weights)
    test.event("the slots have moved")


def reshard(test, choose_victim=None):
    """Moves slots from one primary to another. Kills one of them after half of the slots, if there is `choose_victim`."""
    source = test.choose(test.cluster.roles())
    target = test.choose(node for node in test.cluster.roles() if node is not source)
    test.event(f"{RESHARDED_SLOTS} slots move from {source} to {target}")
    output = test.cluster.folder / "reshard"
    with open(output, "w") as file:
        process = subprocess.Popen(
            ["redis-cli", "--cluster", "reshard", source.where, "--cluster-from", source.id, "--cluster-to", target.id,
             "--cluster-slots", str(RESHARDED_SLOTS), "--cluster-yes"],
            stdin=subprocess.DEVNULL, stdout=file, stderr=subprocess.STDOUT)
    if not choose_victim:
        if process.wait(FAILOVER_TIMEOUT_S * 4):
            raise RuntimeError(f"redis-cli --cluster reshard failed:\n{output.read_text()[-2000:]}")
        test.event("the slots have moved")
        return
    moved = re.compile(r"^Moving slot \d+ from \S+ to ", re.MULTILINE)
    wait_until("half of the slots have moved",
               lambda: len(moved.findall(output.read_text())) >= RESHARDED_SLOTS // 2, FAILOVER_TIMEOUT_S * 4)
    victim = choose_victim(source, target)
    test.event(f"kill -9 of {victim}")
    victim.stop(signal.SIGKILL)
    process.wait(FAILOVER_TIMEOUT_S * 4)
    observer = source if victim is target else target
    test.wait_for_takeover(victim, observer)
    victim.start()
    test.event(f"{victim} is back")
    wait_until(f"all nodes know that {victim} is back",
               lambda: not any("fail" in entry[2] for node in test.cluster.nodes for entry in node.view()),
               FAILOVER_TIMEOUT_S)
    try:
        run("redis-cli", "--cluster", "fix", observer.where, "--cluster-yes")
    except RuntimeError as error:
        # A source that is killed during MIGRATE can leave two copies. redis-cli needs DEBUG to compare them.
        if victim is not source or "Target key exists" not in str(error):
            raise
        run(test.cluster.server.with_name("cairn"), "cluster", "finish-moves", observer.where)
    test.event("redis-cli --cluster fix has ended")


def new_addresses(test):
    for node in test.cluster.nodes:
        node.process.send_signal(signal.SIGTERM)
    test.event("SIGTERM to all nodes")
    for node in test.cluster.nodes:
        node.stop(signal.SIGTERM)
    test.cluster.change_addresses()
    for node in test.cluster.nodes:
        node.start()
    test.event("all nodes are back with new addresses")


class Scenario(NamedTuple):
    run: Callable
    # The expected kinds of errors (see ERRORS), and for how many seconds after an event. After the last event, which is
    # the end of all faults, the limit is at most `recovery_s`.
    errors_s: dict
    # A write may be lost if it was acknowledged between these times before and after an event, in seconds.
    lost_before_s: float = 0
    lost_after_s: float = 0
    needs_network: bool = False
    recovery_s: float = 10


# The other nodes replace a silent primary after the node timeout, and up to half of it until they send the next ping.
SILENT_S = 24
SHORT = {"connection": 5, "timeout": 5, "down": 5}
SILENT = {"connection": SILENT_S, "timeout": SILENT_S, "down": SILENT_S}
# Some clients stay with a primary that is cut off, and get CLUSTERDOWN from it until the end.
CUT = {kind: LONG_FAULT_S + 2 for kind in ("connection", "timeout", "down", "moved")}
# A successor may not know the last open slot. Then clients are redirected in a circle until `redis-cli --cluster fix`.
OPEN_SLOT = {**SHORT, "moved": 5}
# The nodes find each other in seconds. But some clients try each old address before they use the hostnames again.
OLD_ADDRESSES = {"connection": 60, "timeout": 60, "moved": 15, "down": 15}
# A primary that is cut off accepts writes for the node timeout.
CUT_LOSS = {"lost_before_s": 1, "lost_after_s": 16, "needs_network": True}

SCENARIOS = {
    "rolling-restart": Scenario(rolling_restart, SHORT),
    "kill-primary": Scenario(kill_primary, SHORT, lost_before_s=1),
    "stop-process": Scenario(stop_process, SILENT, lost_before_s=1),
    "cut-minority": Scenario(cut_minority, CUT, **CUT_LOSS),
    "cut-majority": Scenario(cut_majority, CUT, **CUT_LOSS),
    "cut-direction": Scenario(cut_direction, CUT, **CUT_LOSS),
    "slow-link": Scenario(slow_link, {}, needs_network=True),
    "rebalance": Scenario(rebalance, {}),
    "reshard": Scenario(reshard, {}),
    "reshard-kill-source": Scenario(lambda test: reshard(test, lambda source, _: source), OPEN_SLOT, lost_before_s=1),
    "reshard-kill-target": Scenario(lambda test: reshard(test, lambda _, target: target), OPEN_SLOT, lost_before_s=1),
    "new-addresses": Scenario(new_addresses, OLD_ADDRESSES, needs_network=True, recovery_s=60),
}

# The kinds of errors, in the words of the client libraries. The first match counts.
ERRORS = {
    # go-redis reports a failed primary in its own words.
    "down": r"(?i)cluster ?down|not online: slot \d+ master .* is fail",
    "moved": r"MOVED|ASK|TTL exhausted|redirections",
    "timeout": r"(?i)timed? ?out|deadline",
    "connection": r"(?i)refused|reset|closed|broken pipe|EOF|connect",
}


def kind_of(error):
    """Returns the kind of an error that a client reported. `compare` means that a read found another number."""
    if error["operation"] == "compare":
        return "compare"
    return next((kind for kind, pattern in ERRORS.items() if re.search(pattern, error["text"])), "other")
