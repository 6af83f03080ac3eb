"""Runs the units of Redis's suite through the `standalone-port` of a replica.

Each server of the suite becomes a new group: a primary, a replica and a witness. The process that the suite starts is
the primary, so the tests see its process id, its log and its files. The port that the suite has chosen is the
`standalone-port` of the replica. The suite runs this file as a program:

    group_suite.py primary CONFIG [ARGUMENT...]    becomes the primary
    group_suite.py others CONFIG PID               runs the replica and the witness until the process PID ends
    group_suite.py join CONFIG                     joins the nodes, and waits until the replica forwards requests

The other nodes are no children of the primary, because some tests kill its children.
"""

import fcntl
import os
import select
import shlex
import subprocess
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests" / "support"))
from cairn_harness import LOOPBACK, Client, is_listening, wait_until

SERVER = Path("src/redis-server")
NODES = ("primary", "replica", "witness")
# The other ports of a group are this far apart. With the default ports and five lanes, all are below 32768.
PORT_STEP = 1400
# These directives name files of the primary.
OWN_FILES = ("aclfile", "dir", "logfile", "pidfile", "unixsocket")
PROGRAM = f"{{{sys.executable}}} {{{Path(__file__).resolve()}}}"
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
    exec {PROGRAM} others $config $primary &
    send_data_packet $::test_server_fd server-spawned $primary
    exec {PROGRAM} join $config
    return $primary
}}
"""


def prepare(lane):
    """Makes the suite in a lane start groups. The units must still have their original lines."""
    with (lane / "tests" / "support" / "server.tcl").open("a") as starter:
        starter.write(HOOKS)
    helper = lane / "tests" / "test_helper.tcl"
    helper.write_text(helper.read_text().replace(NEXT_PROCEDURE, STREAM_HOOK + NEXT_PROCEDURE))
    for unit, numbers in OUTSIDE_REPLICAS.items():
        path = lane / "tests" / f"{unit}.tcl"
        lines = path.read_text().split("\n")
        for number in numbers:
            if "start_server" not in lines[number - 1]:
                sys.exit(f"redis-tests: line {number} of {unit} starts no server")
            lines[number - 1] = lines[number - 1].replace("start_server", "start_single_server")
        path.write_text("\n".join(lines))


class Group:
    """The directories and ports of the group that replaces the server with the file `config`."""

    def __init__(self, config):
        self.config = config
        self.directory = Path(f"{config}.group").resolve()
        # CONFIG REWRITE changes the file, so a restart reads this copy.
        self.first_config = self.directory / "first.conf"

    def directive(self, name):
        lines = [line for line in self.first_config.read_text().splitlines() if line.startswith(f"{name} ")]
        return shlex.split(lines[-1])[1] if lines else None

    def ports(self, node):
        """Returns the port, the bus port and the standalone port of a node."""
        steps = {"primary": (1, 2, 3), "replica": (4, 5, 0), "witness": (6, 7)}[node]
        return [int(self.directive("port")) + step * PORT_STEP for step in steps]

    def options(self, node):
        names = ("--port", "--cluster-port", "--standalone-port")
        ports = [str(word) for pair in zip(names, self.ports(node), strict=False) for word in pair]
        return [*ports, "--cluster-enabled", "yes", "--cluster-config-file", str(self.directory / f"{node}.nodes")]

    def become_primary(self, *arguments):
        os.execv(SERVER, [SERVER, self.config, *arguments, *self.options("primary")])

    def start(self, node, *options):
        directory = self.directory / node
        directory.mkdir(exist_ok=True)
        config = directory / "node.conf"
        lines = self.first_config.read_text().splitlines(keepends=True)
        config.write_text("".join(line for line in lines if not line.startswith(OWN_FILES)))
        with (directory / "log").open("a") as log:
            command = [SERVER, config, "--dir", directory, *self.options(node), *options]
            return subprocess.Popen(command, stdout=log, stderr=log)

    def run_others(self, primary_id):
        primary = os.pidfd_open(int(primary_id))
        with self.first_config.open() as lock:
            # At a restart, the previous nodes must end first.
            fcntl.flock(lock, fcntl.LOCK_EX)
            # After a failover, the replica would no longer forward.
            replica = self.start("replica", "--cluster-replica-no-failover", "yes")
            witness = self.start("witness", "--cluster-witness", "yes")
            select.select([primary], [], [])
            for process in (replica, witness):
                process.kill()
                process.wait()

    def join(self):
        ports = [self.ports(node)[0] for node in NODES]
        wait_until("the start of the nodes", lambda: all(map(is_listening, ports)))
        joined = self.directory / "joined"
        if not joined.exists():
            password = self.directive("requirepass")
            login = ["--password", password] if password else []
            shard = ",".join(f"{LOOPBACK}:{port}" for port in ports)
            subprocess.run([SERVER.resolve().with_name("cairn"), "cluster", "create", *login, shard], check=True)
            joined.touch()
        # Any reply will do, because the server may need a password.
        Client(self.ports("replica")[2]).raw("PING")


if __name__ == "__main__":
    action, config_file, *rest = sys.argv[1:]
    {"primary": Group.become_primary, "others": Group.run_others, "join": Group.join}[action](Group(config_file), *rest)
