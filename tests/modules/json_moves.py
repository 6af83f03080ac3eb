#!/usr/bin/env python3
"""Moves JSON documents from a running Redis 8.8 with RedisJSON to Cairn and back, under load and as files.

    tests/modules/json_moves.py SERVER MODULES      MODULES is a folder with rejson.so

The documents are the records of Debian's package iso-codes, each of its files as a whole, and some special values.
"""

import json
import shutil
import subprocess
import sys
import threading
from contextlib import contextmanager
from pathlib import Path
from random import Random

from servers import Client, Server, redis_with_json, wait_until

FILES = sorted(Path("/usr/share/iso-codes/json").glob("iso_*.json"))
SPECIAL = {
    "numbers": [0, -1, 2**63 - 1, -(2**63), 2**64 - 1, 0.1, 1e300, -0.0, 1.0],
    "typed": {"small": [1, 2], "wide": [300, -70000], "halves": [0.5, 1.5], "doubles": [0.1, 0.7], "empty": []},
    "names": {name: ["x" * 100] * 400 for name in ("", 'a"b', "a\\b", "a\nb", "é", "a.b")},
    "padded": {name: ["x" * 100] * 800 for name in (" a", "b ")},
    "long": {"text": "aé€\n" * 100_000, "null": None},
    "load": {"count": 0, "list": [], "map": {}, "flag": True, "text": ""},
}


def fill(client):
    """Returns the keys."""
    assert FILES, "install the package iso-codes"
    documents = dict(SPECIAL)
    for file in FILES:
        documents[file.name] = json.loads(file.read_text())
        (records,) = documents[file.name].values()
        documents.update((f"{file.stem}:{number}", record) for number, record in enumerate(records))
    for key, document in documents.items():
        client("JSON.SET", key, "$", json.dumps(document))
    client("PEXPIREAT", "numbers", 4_000_000_000_000)
    return list(documents)


@contextmanager
def load(server):
    """Changes small and large documents until the block ends."""
    stop, counts = threading.Event(), []

    def write():
        client, random, count = Client(server.port), Random(1), 0
        while not stop.is_set() or count < 2000:
            count, at = count + 1, random.randrange(7000)
            client(*random.choice([
                ["JSON.NUMINCRBY", "load", "$.count", 1],
                ["JSON.ARRAPPEND", "load", "$.list", json.dumps({"at": at})],
                ["JSON.ARRPOP", "load", "$.list", at],
                ["JSON.MERGE", "load", "$.map", json.dumps({f"m{at % 900}": random.choice([None, "x" * 40])})],
                ["JSON.TOGGLE", "load", "$.flag"],
                ["JSON.STRAPPEND", "load", "$.text", '"é"'],
                ["JSON.SET", "iso_639-3.json", f'$["639-3"][{at}].seen', count],
                ["JSON.DEL", "iso_639-3.json", f'$["639-3"][{at}].scope'],
                ["JSON.MSET", f"iso_639-3:{at}", "$.seen", count, "load", "$.last", at],
            ]))
            if count % 1000 == 1:
                client("COPY", random.choice(["names", "padded", "long", "iso_639-3.json"]), "typed", "REPLACE")
        counts.append(count)

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()
    assert counts, "a write has failed"


def contents(server, keys):
    return {key: (server.client("JSON.GET", key), server.client("PEXPIRETIME", key)) for key in keys}


def assert_same(what, expected, server):
    found = contents(server, expected)
    different = [key for key in expected if found[key] != expected[key]]
    assert not different and int(server.client("DBSIZE")) == len(expected), (what, different[:5])
    assert "CRITICAL" not in server.log(), server.log()
    print(f"ok  {what}: {len(expected)} documents", flush=True)


def move_under_load(what, source, target, keys):
    with load(source):
        target.client("REPLICAOF", "127.0.0.1", source.port)
        wait_until("the link is up", lambda: target.client.info("master_link_status") == "up")
    with load(source):
        pass
    offset = int(source.client.info("master_repl_offset"))
    wait_until("the replica has all writes", lambda: int(target.client.info("slave_repl_offset")) >= offset)
    assert source.client.info("sync_full") == "1"
    target.client("REPLICAOF", "NO", "ONE")
    assert_same(what, contents(source, keys), target)


def move_files(what, source, start, keys):
    expected = contents(source, keys)
    with start() as target:
        for key, (_, expiry_ms) in expected.items():
            target.client("RESTORE", key, max(int(expiry_ms), 0), source.client("DUMP", key), "ABSTTL")
        assert_same(f"DUMP of {what}", expected, target)
    source.client("SAVE")
    with start(prepare=lambda folder: shutil.copy(source.folder / "dump.rdb", folder)) as target:
        assert_same(f"snapshot of {what}", expected, target)


def main():
    binary, modules = sys.argv[1:]
    no_delay = ("--repl-diskless-sync-delay", 0)

    def new_cairn(**options):
        return Server(binary, *no_delay, **options)

    def new_redis(**options):
        return redis_with_json(modules, *no_delay, **options)

    with redis_with_json(modules, *no_delay, "--appendonly", "yes") as redis, new_cairn() as cairn, new_redis() as back:
        keys = fill(redis.client)
        move_files("Redis", redis, new_cairn, keys)
        move_under_load("Redis to Cairn", redis, cairn, keys)
        files = redis.folder / "appendonlydir"
        with new_cairn(prepare=lambda folder: shutil.copytree(files, folder / files.name)) as loaded:
            assert_same("append-only files of Redis", contents(redis, keys), loaded)
        move_under_load("Cairn to Redis", cairn, back, keys)
        move_files("Cairn", cairn, new_redis, keys)
        expected = contents(cairn, keys)
        cairn.process.terminate()
        cairn.process.wait()

        def export(folder):
            tool = Path(binary).with_name("cairn")
            subprocess.run([tool, "export", cairn.folder, "--rdb", folder / "dump.rdb"], check=True)

        with new_redis(prepare=export) as exported:
            assert_same("cairn export", expected, exported)
    print("8 passed, 0 failed")


if __name__ == "__main__":
    main()
