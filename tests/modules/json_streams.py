#!/usr/bin/env python3
"""Sends random JSON writes to Redis 8.8, Redis Stack 7 and valkey-json, while Cairn is their replica.

    tests/modules/json_streams.py SERVER MODULES    MODULES is a folder with rejson.so, rejson-2.so and valkey-json.so

Cairn also has a replica of its own. Each write must give an equal document on both, or fail. A write with a plain path
must not fail. Then each Redis follows Cairn, directly and through a replica, and must have an equal document after each
write.
"""

import argparse
import json
import re
import sys
from contextlib import ExitStack
from itertools import islice, pairwise
from random import Random, randrange

import json_commands
from servers import PEERS_WITH_JSON, Server, wait_until

KEY = "{k}1"
READS = re.compile(r"JSON\.(M?GET|TYPE|...LEN|OBJKEYS|RESP|ARRINDEX)")
PLAIN_PATH = re.compile(r'\$?(\.?[a-f\d-]+|\["[a-f\d-]+"\]|\[\d\])*')
DIFFERENCES_MAX = 12
# Redis can take the member `a,b` for a part of the member `a`.
NAMES = [*json_commands.NAMES, "a,b"]
# Redis 8 stores each of these arrays in a narrow type.
HALF_FLOATS = [0.5, 1.5]
TYPED_ARRAYS = [HALF_FLOATS, [7], [2**63 - 1, 1]]


def document(server, command):
    """Valkey calculates with floats, and keeps the order of members after a removal. So neither is compared."""
    text = server.client("JSON.GET", KEY)
    to_float = json_commands.read_number if json_commands.has_huge_integer(command) else float
    return text and [json.loads(text, parse_int=to_float, parse_float=to_float)]


def paths_of(command):
    return command[2::3] if command[0] == "JSON.MSET" else [command[2]]


def repeats_key(command):
    return command[0] == "JSON.MSET" and command[4] == KEY


def can_fail(command, before):
    """Returns true for a special path, for text that is no JSON, and for arguments that differ between the servers."""
    name, _, path, *arguments = command
    if name == "JSON.SET" and path == "$":
        try:
            json.loads(arguments[0])
        except ValueError:
            return True
    is_large = re.search(rb"\d{10}", before) or name == "JSON.NUMPOWBY"
    return (
        not PLAIN_PATH.fullmatch(path)
        or repeats_key(command)
        or (name.startswith("JSON.NUM") and is_large)
        or (name.startswith("JSON.NUM") and path.endswith("]") and json.dumps(HALF_FLOATS).encode() in before)
        or (name == "JSON.ARRTRIM" and min(map(int, arguments)) < 0)
        or (name == "JSON.ARRINSERT" and int(arguments[0]) < 0)
        or (name == "JSON.CLEAR" and path not in ("$", "."))
    )


def follow(replica, primary):
    replica.client("REPLICAOF", "127.0.0.1", primary.port)
    wait_until("the link is up", lambda: replica.client.info("master_link_status") == "up")


def wait_for_offset(replica, offset):
    wait_until("the write arrives", lambda: int(replica.client.info("slave_repl_offset")) >= offset, pause_s=0.0002)


def compare(peer, cairns, commands, counts):
    """Yields each difference. Ends early if the peer crashes."""
    middle, cairn = cairns
    follow(middle, peer)
    follow(cairn, middle)
    failures = "0"
    for start, command in commands:
        try:
            peer.client("DEL", KEY)
            peer.client("JSON.SET", KEY, "$", start)
            offset = peer.client.info("master_repl_offset")
            # After some writes that fail in part, RedisJSON 2 sends nothing to its replicas.
            if peer.client.raw(*command).startswith(b"-") or peer.client.info("master_repl_offset") == offset:
                continue
            wait_for_offset(cairn, int(peer.client.info("master_repl_offset")))
            expected = document(peer, command)
        except ConnectionError:
            print(f"The peer has crashed at {str(command)[:200]}")
            return
        before, failures = failures, cairn.client.info("unexpected_error_replies")
        has_failed = failures != before
        counts[has_failed] += 1
        found = [document(replica, command) for replica in (middle, cairn)]
        if not can_fail(command, start.encode()) if has_failed else found != [expected, expected]:
            cells = (command, start, expected, "fails" if has_failed else found[1])
            yield "{}\n  before {}\n  peer   {}\n  Cairn  {}".format(*(str(cell)[:400] for cell in cells))


def compare_way_back(redis, cairns, commands, counts):
    """Yields each difference. The last of `cairns` is the primary. The others pass its stream on to Redis."""
    cairn = cairns[-1]
    for replica, primary in reversed(list(pairwise([redis, *cairns]))):
        follow(replica, primary)
    wait_until("the replica is online", lambda: "state=online" in (cairns[0].client.info("slave0") or ""))
    # A replica sends its request for results with the first of these acknowledgements, so it arrives before the second.
    for _ in range(2 * len(cairns[1:])):
        cairn.client("INCR", "count")
        cairn.client("WAIT", 1, 0)
    for start, command in commands:
        try:
            cairn.client("JSON.SET", KEY, "$", start)
            is_refused = b"the replica" in cairn.client.raw(*command)
            counts[is_refused] += 1
            wait_for_offset(redis, int(cairn.client.info("master_repl_offset")))
            expected, found = (document(server, command) for server in (cairn, redis))
        except ConnectionError:
            yield f"the replica has crashed at {str(command)[:400]}\n  before {start[:400]}"
            return
        if found != expected or is_refused:
            cells = (command, start, expected, "refused" if is_refused else found)
            yield "{}\n  before {}\n  Cairn  {}\n  peer   {}".format(*(str(cell)[:400] for cell in cells))
    assert all(server.client.info("sync_full") == "1" for server in cairns)


def random_writes(arguments, name):
    """Leaves out the paths that can select a value inside another one for Valkey. They damage its memory."""
    random = Random(arguments.seed)
    for _ in range(arguments.count):
        command = json_commands.command(random, 2, False)
        is_harmful = name == "valkey-json" and ".." in "".join(paths_of(command))
        if command[1] == KEY and not READS.match(command[0]) and not is_harmful:
            names = random.sample(NAMES, random.randrange(1, len(NAMES)))
            members = {name: json_commands.value(random) for name in names}
            yield json.dumps({random.choice(NAMES): random.choice(TYPED_ARRAYS), **members}), command


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("server")
    parser.add_argument("modules")
    parser.add_argument("--count", type=int, default=40_000)
    parser.add_argument("--seed", type=int, default=randrange(1 << 32))
    arguments = parser.parse_args()
    print(f"seed {arguments.seed}")
    differences, options = [], ("--propagation-error-behavior", "ignore", "--repl-diskless-sync-delay", 0)
    parts = [(name, name, compare, 2) for name in PEERS_WITH_JSON]
    for name in ("redis8", "redis-stack"):
        parts.append((f"back to {name}", name, compare_way_back, 1))
        parts.append((f"back to {name} through a replica", name, compare_way_back, 2))
    for title, name, compare_writes, cairn_count in parts:
        commands, counts, found = random_writes(arguments, name), [0, 0], []
        while commands.gi_frame and len(found) < DIFFERENCES_MAX:
            with ExitStack() as servers:
                peer = servers.enter_context(PEERS_WITH_JSON[name](arguments.modules, "--repl-diskless-sync-delay", 0))
                cairns = [servers.enter_context(Server(arguments.server, *options)) for _ in range(cairn_count)]
                found += islice(compare_writes(peer, cairns, commands, counts), DIFFERENCES_MAX)
        print(f"{title}: {counts[False]} writes have run, {counts[True]} have failed")
        assert counts[False] > 2 * counts[True]
        differences += [f"{title}: {text}" for text in found[:DIFFERENCES_MAX]]
    if differences:
        sys.exit("\n".join([*differences, f"0 passed, {len(differences)} failed"]))
    print(f"{len(parts)} passed, 0 failed")


if __name__ == "__main__":
    main()
