"""Servers of Redis and Valkey with their modules, and the steps that several scripts take with servers."""

import shutil
import subprocess
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "support"))

from cairn_harness import Client as Client  # noqa: E402
from cairn_harness import ReplyError as ReplyError  # noqa: E402
from cairn_harness import Server, wait_until  # noqa: E402

PEERS = Path(__file__).resolve().parents[1] / "clients" / ".work"
REDIS = PEERS / "redis8" / "bin" / "redis-server"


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
