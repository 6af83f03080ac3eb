#!/usr/bin/env python3
"""Moves JSON documents from Redis 8.8, Redis Stack 7 and valkey-json to Cairn and back, under load and as files.

    tests/modules/json_moves.py SERVER MODULES      MODULES is a folder with rejson.so, rejson-2.so and valkey-json.so

The documents are the records of Debian's package iso-codes, each of its files as a whole, and some special values.
"""

import json
import shutil
import sys
import threading
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from random import Random

from servers import PEERS_WITH_JSON, Client, Server, export_file, wait_until

FILES = sorted(Path("/usr/share/iso-codes/json").glob("iso_*.json"))
SPECIAL = {
    "numbers": [0, -1, 2**63 - 1, -(2**63), 2**64 - 1, 0.1, 1e300, -0.0, 1.0],
    "typed": {"small": [1, 2], "wide": [300, -70000], "halves": [0.5, 1.5], "doubles": [0.1, 0.7], "empty": []},
    "names": {name: ["x" * 100] * 400 for name in ("", 'a"b', "a\\b", "a\nb", "é", "a.b")},
    "padded": {name: ["x" * 100] * 800 for name in (" a", "b ")},
    "long": {"text": "aé€\n" * 100_000, "null": None},
    "single": {"only": 1},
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
    has_merge = b"json.merge" in server.client.raw("COMMAND", "INFO", "JSON.MERGE").lower()
    stop, counts = threading.Event(), []

    def write():
        client, random, count = Client(server.port), Random(1), 0
        while not stop.is_set() or count < 2000:
            count, at = count + 1, random.randrange(7000)
            member, text = f"m{at % 900}", random.choice([None, "x" * 40])
            merge = ["JSON.MERGE", "load", "$.map", json.dumps({member: text})]
            client(*random.choice([
                ["JSON.NUMINCRBY", "load", "$.count", 1],
                ["JSON.ARRAPPEND", "load", "$.list", json.dumps({"at": at})],
                ["JSON.ARRPOP", "load", "$.list", at],
                merge if has_merge else ["JSON.SET", "load", f"$.map.{member}", json.dumps(text)],
                random.choice([["JSON.DEL", "single", "$.only"], ["JSON.SET", "single", "$", '{"only":1}']]),
                ["JSON.TOGGLE", "load", "$.flag"],
                ["JSON.STRAPPEND", "load", "$.text", '"é"'],
                ["JSON.SET", "iso_639-3.json", f'$["639-3"][{at}].seen', count],
                ["JSON.DEL", "iso_639-3.json", f'$["639-3"][{at}].scope'],
                ["JSON.MSET", f"iso_639-3:{at}", "$.seen", count, "load", "$.last", at],
            ]))
            if count % 1000 == 1:
                client("COPY", random.choice(["names", "padded", "long", "iso_639-3.json"]), "typed", "REPLACE")
        client("JSON.SET", "single", "$", '{"only":1}')
        client("JSON.DEL", "single", "$.only")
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
    """Returns the text and the expiry of each key that exists."""
    found = {key: (server.client("JSON.GET", key), server.client("PEXPIRETIME", key)) for key in keys}
    return {key: (text, expiry_ms) for key, (text, expiry_ms) in found.items() if text}


def assert_same(what, expected, server):
    """Valkey has another text for floats, and another order of members after a removal."""
    found, read = contents(server, expected), json.loads if "valkey" in what else bytes
    values = [{key: (read(text), expiry_ms) for key, (text, expiry_ms) in one.items()} for one in (expected, found)]
    different = [key for key in expected if values[0][key] != values[1].get(key)]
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


def move_in_and_back(binary, modules, name, start_peer):
    no_delay = ("--repl-diskless-sync-delay", 0)

    def new_cairn(**options):
        dialect = ("--aof-load-json-dialect", name if name == "redis-stack" else "auto")
        return Server(binary, *no_delay, *dialect, **options)

    def new_peer(**options):
        return start_peer(modules, *no_delay, **options)

    with start_peer(modules, *no_delay, "--appendonly", "yes") as peer, new_cairn() as cairn, new_peer() as back:
        keys = fill(peer.client)
        move_files(name, peer, new_cairn, keys)
        move_under_load(f"{name} to Cairn", peer, cairn, keys)
        files = peer.folder / "appendonlydir"
        with new_cairn(prepare=lambda folder: shutil.copytree(files, folder / files.name)) as loaded:
            assert_same(f"append-only files of {name}", contents(peer, keys), loaded)
        # Cairn refuses JSON writes while Valkey is its replica.
        if name != "valkey-json":
            move_under_load(f"Cairn to {name}", cairn, back, keys)
        move_files(f"Cairn for {name}", cairn, new_peer, keys)
        expected = contents(cairn, keys)
        cairn.process.terminate()
        cairn.process.wait()

        with new_peer(prepare=partial(export_file, binary, cairn.folder, name)) as exported:
            assert_same(f"cairn export for {name}", expected, exported)


def main():
    binary, modules = sys.argv[1:]
    for name, start_peer in PEERS_WITH_JSON.items():
        move_in_and_back(binary, modules, name, start_peer)
    print(f"{len(PEERS_WITH_JSON)} passed, 0 failed")


if __name__ == "__main__":
    main()
