#!/usr/bin/env python3
"""Sends random JSON commands to Cairn and to Redis 8.8 with RedisJSON, and compares the replies and the documents.

    tests/modules/json_replies.py SERVER MODULES            MODULES is a folder with rejson.so
    ... --record tests/fixtures/json-replies.jsonl          also writes the commands and the replies of Redis
"""

import argparse
import json
import math
import re
import sys
from itertools import islice
from random import Random, randrange

import json_commands
from servers import Client, Server, redis_with_json

DIFFERENCES_MAX = 12
ARRAY_WRITES = ("JSON.ARRINSERT", "JSON.ARRPOP", "JSON.ARRTRIM")
DELETES = ("JSON.DEL", "JSON.FORGET")
MARK = "selected"
SAFE_VALUES_MAX = 20
RESET = [2, ["EVAL", "redis.call('del', '{k}1', '{k}2', '{k}3')", "0"], "$-1\r\n"]


def comparable(reply):
    """Cairn has its own text for an invalid path."""
    return b"-Error occurred at position\r\n" if reply.startswith(b"-Error occurred") else reply


def parse(reply, **options):
    """Returns the document in the reply to JSON.GET, inside a list that is empty for null."""
    text = reply.partition(b"\n")[2]
    return [json.loads(text, **options)] if text else []


def differ_only_in_huge_numbers(*replies):
    first, second = (parse(reply, parse_float=json_commands.read_number, object_pairs_hook=tuple) for reply in replies)
    return first == second


def without_marks(value):
    """Returns the value without the items that are MARK, and their number."""
    if not isinstance(value, dict | list):
        return value, 0
    items = value.items() if isinstance(value, dict) else enumerate(value)
    kept = {name: without_marks(item) for name, item in items if item != MARK}
    count = len(value) - len(kept) + sum(count for _, count in kept.values())
    rest = {name: item for name, (item, _) in kept.items()}
    return rest if isinstance(value, dict) else list(rest.values()), count


def cleared_at_marks(value, marked):
    """Returns the value after clearing it wherever `marked` has MARK, and the number of changed places."""
    if marked == MARK:
        empty = 0 if type(value) in (int, float) else type(value)() if isinstance(value, dict | list) else value
        return (value, 0) if empty == value else (empty, 1)
    if not isinstance(value, dict | list):
        return value, 0
    steps = value if isinstance(value, dict) else range(len(value))
    results = {step: cleared_at_marks(value[step], marked[step]) for step in steps}
    items = {step: item for step, (item, _) in results.items()}
    return items if isinstance(value, dict) else list(items.values()), sum(count for _, count in results.values())


def mark(servers, path, redis_values_max=math.inf):
    """Returns the old document with MARK in place of the values that the path selects. Redis can crash if it replaces
    many values. Then it only confirms the selection, and Cairn replaces them."""
    redis, cairn = servers
    redis("COPY", "before", "marked", "REPLACE")
    make_arrays_plain(redis, "marked")
    cairn("JSON.SET", "marked", "$", redis("JSON.GET", "marked"))
    from_root = path if path.startswith("$") else "$" + "." * (path[0] not in ".[") + path
    selected = redis("JSON.GET", "marked", from_root)
    assert cairn("JSON.GET", "marked", from_root) == selected, path
    server = redis if len(json.loads(selected)) <= redis_values_max else cairn
    server("JSON.SET", "marked", path, json.dumps(MARK), "XX")
    return json.loads(server("JSON.GET", "marked"))


def has_deleted_each_once(servers, path, reply, after):
    rest, count = without_marks(mark(servers, path))
    return reply == b":%d\r\n" % count and parse(after) == ([rest] if rest else [])


def has_cleared_each_once(servers, path, before, reply, after):
    rest, count = cleared_at_marks(*parse(before), mark(servers, path, SAFE_VALUES_MAX))
    return reply == b":%d\r\n" % count and parse(after) == [rest]


def arrays_of_numbers(value, path="$"):
    """Yields the path of each array that has only numbers."""
    if isinstance(value, list) and value and all(type(item) in (int, float) for item in value):
        yield path
    elif isinstance(value, dict | list):
        for step, item in value.items() if isinstance(value, dict) else enumerate(value):
            yield from arrays_of_numbers(item, f"{path}[{json.dumps(step, ensure_ascii=False)}]")


def make_arrays_plain(redis, key):
    """Redis stores an array of numbers in a special form, and has faults there. An array that once held a null
    keeps the plain form."""
    for document in parse(redis.raw("JSON.GET", key)):
        for path in arrays_of_numbers(document):
            redis.raw("JSON.ARRAPPEND", key, path, "null")
            redis.raw("JSON.ARRPOP", key, path)


def repeat_with_plain_arrays(redis, client, command):
    """Runs the command again on the old document, and returns the reply and the new document."""
    redis("DEL", command[1])
    redis("COPY", "before", command[1])
    for key in ("{k}1", "{k}2"):
        make_arrays_plain(redis, key)
    if command[0] != "JSON.MERGE":
        return comparable(client.raw(*command)), redis.raw("JSON.GET", command[1])
    # JSON.MERGE can go on inside its own patch. So the numbers of the patch are strings for this command.
    patch = json.loads(command[3], parse_int="#{}".format, parse_float="#{}".format)
    reply = comparable(client.raw(*command[:3], json.dumps(patch)))
    text = re.sub(rb'"#([-.\d]+)"', rb"\1", redis("JSON.GET", command[1]))
    return reply, b"$%d\r\n%s\r\n" % (len(text), text)


def has_failed_whole(replies, documents):
    """Returns true if both servers have the same error, and only Redis has kept the changes before it."""
    (expected, found), (before, of_redis, of_cairn) = replies, documents
    return expected.startswith(b"-") and found == expected and of_redis != of_cairn == before


def has_several_matches(command):
    return any(mark in "".join(command[2:]) for mark in ("*", "..", ":", ",", "?"))


def is_nested_clear(servers, command, replies, documents):
    """Redis counts a cleared value twice, and fails at values inside a value that it has cleared. Then Cairn must
    match a model instead."""
    (expected, found), (before, of_redis, of_cairn) = replies, documents
    has_failed_or_agrees = expected.startswith(b"-") or of_redis == of_cairn
    is_nested = command[0] == "JSON.CLEAR" and has_several_matches(command) and of_redis != before
    return is_nested and has_failed_or_agrees and has_cleared_each_once(servers, command[2], before, found, of_cairn)


def has_array_shorter_than(value, length):
    items = value.values() if isinstance(value, dict) else value if isinstance(value, list) else []
    is_short = isinstance(value, list) and 0 < len(value) < length
    return is_short or any(has_array_shorter_than(item, length) for item in items)


def has_corrected_path(command, documents):
    """Returns true if a path meets a fault of Redis that Cairn corrects. crates/json/tests/rules.rs checks these."""
    name, key, *arguments = command
    paths = " ".join(arguments[::3] if name == "JSON.MSET" else (it for it in arguments if it[:1] != "{"))
    has_space = re.search(r"""(\[|[=<>~] ?)["'] """, paths)
    has_escaped_pattern = re.search(r"""=~('[^']*["\\]|"[^"]*['\\])""", paths)
    indexes = re.findall(r"\[-(\d+)\]", paths) + re.findall(r"^-(\d+)", arguments[-1]) * (name == "JSON.ARRTRIM")
    is_before_start = any(has_array_shorter_than(it, int(index)) for it in documents for index in indexes)
    repeats_key = name == "JSON.MSET" and key in arguments[2::3]
    return bool(has_space or has_escaped_pattern or is_before_start or repeats_key)


def is_known_difference(servers, command, replies, documents):
    """`replies` has that of Redis first. `documents` has the old one, that of Redis and that of Cairn."""
    (expected, found), (before, of_redis, of_cairn) = replies, documents
    name, _, *arguments = command
    is_dot_path = not any(argument.startswith("$") for argument in arguments)
    descents = arguments[0].count("..") if name in DELETES and before != b"$-1\r\n" else 0
    is_nested_delete = descents > 1 or (descents == 1 and of_redis == of_cairn)
    has_long_float = name == "JSON.SET" and re.search(r"\d\.\d{16}", arguments[1])
    has_huge_integer = json_commands.has_huge_integer(command)
    return (
        has_failed_whole(replies, documents)
        or (found == expected and has_huge_integer and differ_only_in_huge_numbers(of_redis, of_cairn))
        # Redis can miss the last digit of a long float. Python reads it exactly.
        or (found == expected == b"+OK\r\n" and has_long_float and parse(of_cairn) == [json.loads(arguments[1])])
        or is_nested_clear(servers, command, replies, documents)
        # Redis replies for another one of several arrays.
        or (of_redis == of_cairn and has_several_matches(command) and is_dot_path and name in ARRAY_WRITES)
        # If a path selects an element twice, Redis also deletes the next one. It can also miscount nested values.
        or (is_nested_delete and has_deleted_each_once(servers, arguments[0], found, of_cairn))
    )


def compare(cairn, redis, commands, lines):
    """Adds the equal replies to `lines`, and yields each difference. Ends early if Redis crashes."""
    clients = {protocol: (Client(cairn.port, protocol), Client(redis.port, protocol)) for protocol in (2, 3)}
    for server in (cairn, redis):
        server.client("SET", "{k}string", "x")
    for protocol, command in commands:
        key = command[1]
        before = redis.client.raw("JSON.GET", key)
        redis.client("DEL", "before")
        redis.client("COPY", key, "before")
        try:
            expected = comparable(clients[protocol][1].raw(*command))
        except ConnectionError:
            print(f"Redis has crashed at {str(command)[:200]}")
            lines.append(RESET)
            return
        found = comparable(clients[protocol][0].raw(*command))
        own, after = (server.client.raw("JSON.GET", key) for server in (cairn, redis))
        if (found, own) == (expected, after):
            lines.append([protocol, command, expected.decode()])
            if after != before and len(lines) % 2:
                lines.append([2, ["JSON.GET", key], after.decode()])
            continue
        # The members of an expanded object have a random order in Redis.
        if "EXPAND" in command and own == after and sorted(found.split()) == sorted(expected.split()):
            lines.append([protocol, command, None])
            continue
        servers = (redis.client, cairn.client)
        read_replies = [before, *([redis.client.raw("JSON.GET", "{k}2")] if command[0] == "JSON.MGET" else [])]
        documents = [it for reply in read_replies if reply.startswith(b"$") for it in parse(reply)]
        is_known = has_corrected_path(command, documents)
        is_known = is_known or is_known_difference(servers, command, (expected, found), (before, after, own))
        if not is_known:
            expected, after = repeat_with_plain_arrays(redis.client, clients[protocol][1], command)
            replies, documents = (expected, found), (before, after, own)
            is_known = has_failed_whole(replies, documents) or is_nested_clear(servers, command, replies, documents)
        if not is_known and (expected, after) != (found, own):
            cells = (str(one)[:300] for one in (command, before, expected, after, found, own))
            yield "RESP{} {}\n  before {}\n  Redis  {} {}\n  Cairn  {} {}".format(protocol, *cells)
        for server in (cairn, redis):
            server.client(*RESET[1])
        lines.append(RESET)


def random_commands(arguments):
    random = Random(arguments.seed)
    for _ in range(arguments.count):
        protocol = random.choice([2, 3])
        yield protocol, json_commands.command(random, protocol, not arguments.record)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("server")
    parser.add_argument("modules")
    parser.add_argument("--count", type=int, default=100_000)
    parser.add_argument("--seed", type=int, default=randrange(1 << 32))
    parser.add_argument("--record")
    arguments = parser.parse_args()
    print(f"seed {arguments.seed}")
    commands, lines, differences = random_commands(arguments), [], []
    while commands.gi_frame and len(differences) < DIFFERENCES_MAX:
        with Server(arguments.server) as cairn, redis_with_json(arguments.modules) as redis:
            differences += islice(compare(cairn, redis, commands, lines), DIFFERENCES_MAX)
    if differences:
        sys.exit("\n".join([*differences, f"0 passed, {len(differences)} failed"]))
    if arguments.record:
        with open(arguments.record, "w") as file:
            file.writelines(json.dumps(line, separators=(",", ":")) + "\n" for line in lines)
    print(f"{arguments.count} passed, 0 failed")


if __name__ == "__main__":
    main()
