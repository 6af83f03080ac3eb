"""Servers on the loopback address, and a client that keeps the bytes of each reply."""

import shutil
import socket
import subprocess
import tempfile
import time
from pathlib import Path

PEERS = Path(__file__).resolve().parents[1] / "clients" / ".work"
REDIS = PEERS / "redis8" / "bin" / "redis-server"
TIMEOUT_S = 120


def wait_until(what, condition, pause_s=0.02):
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline, f"timeout: {what}"
        time.sleep(pause_s)


class Client:
    def __init__(self, port, protocol=2):
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=TIMEOUT_S)
        self.input = self.socket.makefile("rb")
        if protocol == 3:
            self.raw("HELLO", 3)

    def raw(self, *words):
        """Returns the bytes of the reply."""
        words = [
            word if isinstance(word, bytes) else str(word).encode() for word in words
        ]
        self.socket.sendall(
            b"*%d\r\n" % len(words)
            + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)
        )
        return self.read()

    def read(self):
        line = self.input.readline()
        if not line:
            raise ConnectionError("the server has closed the connection")
        kind = line[:1]
        count = int(line[1:]) if kind in b"$=*~%" else -1
        if kind in b"$=" and count >= 0:
            return line + self.input.read(count + 2)
        return line + b"".join(
            self.read() for _ in range(2 * count if kind == b"%" else count)
        )

    def __call__(self, *words):
        """Returns the content of a reply that is no array, or None for null. Fails after an error."""
        reply = self.raw(*words)
        assert not reply.startswith(b"-"), (words[:3], reply)
        if reply.startswith(b"$"):
            return None if reply == b"$-1\r\n" else reply[reply.index(b"\n") + 1 : -2]
        return reply[1:-2]

    def info(self, field):
        return dict(
            line.partition(":")[::2] for line in self("INFO").decode().splitlines()
        ).get(field)


def free_port():
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        return listener.getsockname()[1]


class Server:
    """A server in a new directory. `prepare` can put files into this directory before the start."""

    def __init__(self, binary, *options, prepare=None, is_node=False):
        self.temporary = tempfile.TemporaryDirectory(prefix="cairn-modules-")
        self.folder = Path(self.temporary.name)
        if prepare:
            prepare(self.folder)
        self.port = free_port()
        if is_node:
            options = (
                *options,
                "--cluster-enabled",
                "yes",
                "--cluster-port",
                free_port(),
            )
        common = [
            "--port",
            self.port,
            "--bind",
            "127.0.0.1",
            "--dir",
            self.folder,
            "--logfile",
            self.folder / "log",
        ]
        self.process = subprocess.Popen(
            [str(word) for word in (binary, *common, *options)],
            stderr=subprocess.DEVNULL,
        )

    def __enter__(self):
        wait_until("the server answers", self.is_ready)
        self.client = Client(self.port)
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()
        self.temporary.cleanup()

    def is_ready(self):
        assert self.process.poll() is None, self.log()
        try:
            return Client(self.port).raw("DBSIZE").startswith(b":")
        except OSError:
            return False

    def log(self):
        return (self.folder / "log").read_text()


def copy_log(cairn, log, after_compaction=lambda: None):
    """Stops the server, and copies its compacted log without the unused space."""
    cairn.client("BGREWRITEAOF")
    wait_until(
        "the log is compacted",
        lambda: cairn.client.info("aof_rewrite_in_progress") == "0",
    )
    after_compaction()
    cairn.process.terminate()
    cairn.process.wait()
    shutil.copytree(
        cairn.folder / "cairn-log",
        log,
        ignore=shutil.ignore_patterns("spare-*", "lock"),
    )
    for segment in log.glob("journal-*"):
        data = segment.read_bytes()
        segment.write_bytes(data[: (len(data.rstrip(b"\0")) + 7) // 8 * 8 + 64])


def redis_with_json(modules, *options, prepare=None):
    return Server(
        REDIS,
        "--loadmodule",
        Path(modules).resolve() / "rejson.so",
        *options,
        prepare=prepare,
    )


def redis_with_search(modules, *options, prepare=None):
    module = Path(modules).resolve() / "redisearch.so"
    return redis_with_json(modules, "--loadmodule", module, *options, prepare=prepare)


def redis_with_sketches(modules, *options, prepare=None):
    return Server(
        REDIS,
        "--loadmodule",
        Path(modules).resolve() / "redisbloom.so",
        *options,
        prepare=prepare,
    )


def redis_with_series(modules, *options, prepare=None):
    return Server(
        REDIS,
        "--loadmodule",
        Path(modules).resolve() / "redistimeseries.so",
        *options,
        prepare=prepare,
    )


def redis_stack(modules, *options, prepare=None):
    module = Path(modules).resolve() / "rejson-2.so"
    return Server(
        PEERS / "redis7" / "bin" / "redis-server",
        "--loadmodule",
        module,
        *options,
        prepare=prepare,
    )


def redis_stack_with_search(modules, *options, prepare=None):
    module = Path(modules).resolve() / "redisearch-2.so"
    return redis_stack(modules, "--loadmodule", module, *options, prepare=prepare)


def valkey_with_json(modules, *options, prepare=None):
    module = Path(modules).resolve() / "valkey-json.so"
    return Server(
        PEERS / "valkey" / "bin" / "valkey-server",
        "--loadmodule",
        module,
        *options,
        prepare=prepare,
    )


# By their names in `cairn export --for`.
PEERS_WITH_JSON = {
    "redis8": redis_with_json,
    "redis-stack": redis_stack,
    "valkey-json": valkey_with_json,
}


def export_file(binary, data, peer_name, folder):
    """Writes a snapshot of the stopped Cairn in `data` to `folder`."""
    tool = Path(binary).with_name("cairn")
    subprocess.run(
        [tool, "export", data, "--rdb", folder / "dump.rdb", "--for", peer_name],
        check=True,
    )


def follow(replica, primary):
    replica.client("REPLICAOF", "127.0.0.1", primary.port)
    wait_until(
        "the link is up", lambda: replica.client.info("master_link_status") == "up"
    )
