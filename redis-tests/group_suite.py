"""Runs the units of Redis's suite through the `standalone-port` of a group, or of three shards.

Each server of the suite becomes a new cluster. The process that the suite starts is its first primary, so the tests see
its process id, its log and its files. The port that the suite has chosen is a `standalone-port`. There are two layouts:

    group     a primary, a replica and a witness. The port is that of the replica
    shards    three primaries. The port is that of the first one

The suite runs this file as a program:

    group_suite.py LAYOUT primary CONFIG [ARGUMENT...]       becomes the first primary
    group_suite.py LAYOUT others CONFIG PID [ARGUMENT...]    runs the other nodes until the process PID ends
    group_suite.py LAYOUT join CONFIG                        joins the nodes, and waits until the port serves requests

The other nodes are no children of the primary, because some tests kill its children.
"""

import fcntl
import os
import select
import shlex
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests" / "support"))
from cairn_harness import LOOPBACK, Client, is_listening, wait_until

SERVER = Path("src/redis-server")
# The other ports of a cluster are this far apart. With the default ports and five lanes, all are below 32768.
PORT_STEP = 1400
# These directives name files of the primary.
OWN_FILES = ("aclfile", "dir", "logfile", "pidfile", "unixsocket")
PROGRAM = f"{{{sys.executable}}} {{{Path(__file__).resolve()}}} $::cluster_layout"
# For each unit, the lines that start a server which a test makes the replica of another server. Such a server stays
# a single server, and follows the standalone-port of a group.
OUTSIDE_REPLICAS = {
    "integration/shutdown": (23, 90, 140, 194),
    "unit/auth": (80,),
    "unit/bitfield": (220,),
    "unit/expire": (515,),
    "unit/functions": (305,),
    "unit/maxmemory": (305,),
    "unit/networking": (75,),
    "unit/pause": (272,),
    "unit/pendingquerybuf": (8,),
    "unit/pubsubshard": (138,),
    "unit/scripting": (1340, 1437, 1845, 1947),
    "unit/type/stream-cgroups": (1028, 1079),
    "unit/wait": (4,),
}
# These units measure the memory of a few keys. The growing backlog of a primary with a replica would add up to 1 MB.
UNIT_DIRECTIVES = {unit: [["repl-backlog-size", "16384"]] for unit in ("unit/maxmemory", "unit/memefficiency")}
# These lines of unit/maxmemory compare `used_memory` with the limit. A primary with a replica can hold a further
# block of its backlog, which does not count for eviction.
LIMIT_LINES = (180, 189, 199, 212, 221, 238, 254, 268, 282)
COUNTED_MEMORY = """
proc counted_memory {} {
    set info [r info memory]
    expr {[getInfoProperty $info used_memory] - [getInfoProperty $info mem_not_counted_for_evict]}
}
"""
# This line of unit/shutdown follows a shutdown that has failed. By then, a shard has closed its idle clients.
LINE_AFTER_SHUTDOWN = 92
RECONNECT = "wait_for_condition 50 100 {![catch reconnect]} else {fail {no new connection}}"
# The primary of a cluster asks its replicas for acknowledgements at any time. The tests of the stream pass over that.
STREAM_HOOK = """
rename read_from_replication_stream read_any_stream_command
proc read_from_replication_stream stream {
    while {[set command [read_any_stream_command $stream]] eq {replconf GETACK *}} {}
    return $command
}
"""
NEXT_PROCEDURE = "proc assert_replication_stream "
HOOKS = f"""
set ::next_is_single 0
proc start_single_server args {{
    set ::next_is_single 1
    try {{uplevel 1 [list start_server {{*}}$args]}} finally {{set ::next_is_single 0}}
}}
rename spawn_server spawn_single_server
proc spawn_server {{config out errors words}} {{
    if {{$::next_is_single}} {{
        set ::next_is_single 0
        return [spawn_single_server $config $out $errors $words]
    }}
    if {{![file exists $config.group]}} {{file mkdir $config.group; file copy $config $config.group/first.conf}}
    set primary [exec {PROGRAM} primary $config {{*}}$words >> $out 2>> $errors &]
    exec {PROGRAM} others $config $primary {{*}}$words &
    send_data_packet $::test_server_fd server-spawned $primary
    exec {PROGRAM} join $config
    return $primary
}}
"""


@dataclass(frozen=True)
class Node:
    """`steps` has the distances from the port of the suite to the port, the bus port and the standalone port."""

    name: str
    steps: tuple[int, ...]
    options: tuple[str, ...] = ()


# The nodes of each shard. The suite starts the first node.
LAYOUTS = {
    "group": [[
        Node("primary", (1, 2, 3)),
        # After a failover, the replica would no longer forward.
        Node("replica", (4, 5, 0), ("--cluster-replica-no-failover", "yes")),
        Node("witness", (6, 7), ("--cluster-witness", "yes")),
    ]],
    "shards": [[Node("primary", (1, 2, 0))], [Node("second", (3, 4, 5))], [Node("third", (6, 7, -1))]],
}
SKIP_FILES = {"group": "group-skip.txt", "shards": "shard-skip.txt"}


def prepare(lane, layout):
    """Makes the suite in a lane start clusters. The units must still have their original lines."""
    with (lane / "tests" / "support" / "server.tcl").open("a") as starter:
        starter.write(f"\nset ::cluster_layout {layout}{HOOKS}")
    helper = lane / "tests" / "test_helper.tcl"
    helper.write_text(helper.read_text().replace(NEXT_PROCEDURE, STREAM_HOOK + COUNTED_MEMORY + NEXT_PROCEDURE))
    for unit, numbers in OUTSIDE_REPLICAS.items():
        replace_in_lines(lane, unit, numbers, "start_server", "start_single_server")
    replace_in_lines(lane, "unit/maxmemory", LIMIT_LINES, "[s used_memory]", "[counted_memory]")
    if layout == "shards":
        replace_in_lines(lane, "unit/shutdown", (LINE_AFTER_SHUTDOWN,), "catch", f"{RECONNECT}; catch")


def replace_in_lines(lane: Path, unit: str, numbers: tuple[int, ...], old: str, new: str) -> None:
    path = lane / "tests" / f"{unit}.tcl"
    lines = path.read_text().split("\n")
    for number in numbers:
        if old not in lines[number - 1]:
            sys.exit(f"redis-tests: line {number} of {unit} does not have {old}")
        lines[number - 1] = lines[number - 1].replace(old, new)
    path.write_text("\n".join(lines))


class Cluster:
    """The directories and ports of the cluster that replaces the server with the file `config`."""

    def __init__(self, layout, config):
        self.config, self.shards = config, LAYOUTS[layout]
        self.nodes = [node for shard in self.shards for node in shard]
        self.directory = Path(f"{config}.group").resolve()
        # CONFIG REWRITE changes the file, so a restart reads this copy.
        self.first_config = self.directory / "first.conf"

    def directive(self, name):
        lines = [line for line in self.first_config.read_text().splitlines() if line.startswith(f"{name} ")]
        return shlex.split(lines[-1])[1] if lines else None

    def ports(self, node):
        """Returns the port, the bus port and the standalone port of a node."""
        return [int(self.directive("port")) + step * PORT_STEP for step in node.steps]

    def options(self, node):
        names = ("--port", "--cluster-port", "--standalone-port")
        ports = [str(word) for pair in zip(names, self.ports(node), strict=False) for word in pair]
        nodes_file = str(self.directory / f"{node.name}.nodes")
        return [*ports, "--cluster-enabled", "yes", "--cluster-config-file", nodes_file, *node.options]

    def become_primary(self, *arguments):
        os.execv(SERVER, [SERVER, self.config, *arguments, *self.options(self.nodes[0])])

    def start(self, node, arguments):
        directory = self.directory / node.name
        directory.mkdir(exist_ok=True)
        config = directory / "node.conf"
        lines = self.first_config.read_text().splitlines(keepends=True)
        config.write_text("".join(line for line in lines if not line.startswith(OWN_FILES)))
        with (directory / "log").open("a") as log:
            # Each primary brings its own directives to the cluster. The other nodes adopt them.
            own = arguments if any(node is shard[0] for shard in self.shards) else ()
            command = [SERVER, config, *own, "--dir", directory, *self.options(node)]
            return subprocess.Popen(command, stdout=log, stderr=log)

    def run_others(self, primary_id, *arguments):
        primary = os.pidfd_open(int(primary_id))
        with self.first_config.open() as lock:
            # At a restart, the previous nodes must end first.
            fcntl.flock(lock, fcntl.LOCK_EX)
            others = [self.start(node, arguments) for node in self.nodes[1:]]
            select.select([primary], [], [])
            for process in others:
                process.kill()
                process.wait()

    def join(self):
        ports = [self.ports(node)[0] for node in self.nodes]
        wait_until("the start of the nodes", lambda: all(map(is_listening, ports)))
        joined = self.directory / "joined"
        if not joined.exists():
            password = self.directive("requirepass")
            login = ["--password", password] if password else []
            shards = [",".join(f"{LOOPBACK}:{self.ports(node)[0]}" for node in shard) for shard in self.shards]
            subprocess.run([SERVER.resolve().with_name("cairn"), "cluster", "create", *login, *shards], check=True)
            joined.touch()
        # Any reply will do, because the server may need a password. At a restart, the port can still belong to a node
        # that has been killed.
        port = int(self.directive("port"))
        wait_until("a reply of the standalone-port", lambda: Client(port).raw("PING"), ignored=(ConnectionError,))


if __name__ == "__main__":
    layout_name, action, config_file, *rest = sys.argv[1:]
    actions = {"primary": Cluster.become_primary, "others": Cluster.run_others, "join": Cluster.join}
    actions[action](Cluster(layout_name, config_file), *rest)
