#!/usr/bin/env python3
"""Moves series with open buckets from Redis to Cairn by a full sync, and compares the buckets that close afterwards.

    tests/modules/series_loads.py SERVER MODULES [SEED]      MODULES is a folder with redistimeseries.so

Each series gets the same writes in Redis and in a Cairn that loads nothing. Where the two agree, the Cairn that has
loaded the series must agree too. Elsewhere it must follow one of them, or have the value of all samples.
So a wrong value passes if Redis has it too. crates/series/tests/models.rs lists the states that must be repaired.
"""

import sys
from math import isclose, isnan
from random import Random

from series_values import AGGREGATORS, samples_of
from servers import Server, follow, redis_with_series

SERIES_COUNT = 10_000


class Story:
    """The writes before and after the load. In each line, `{s}` is the source and `{d}` its destination."""

    def __init__(self, random):
        self.random, self.time = random, random.randrange(100, 200)
        self.retention, self.nan_share = random.choice([0, 0, 5, 20, 150]), random.choice([0, 0.2, 0.6])
        duration = random.choice([10, 100])
        self.before = [self.write(["append", "append", "late", "delete"]) for _ in range(random.randrange(1, 8))]
        self.aggregation = ("AGGREGATION", random.choice(AGGREGATORS), str(duration))
        rule = "TS.CREATERULE {s} {d} " + " ".join(self.aggregation)
        self.before.insert(random.choice([0, 0, 0, random.randrange(len(self.before) + 1)]), rule)
        self.after = [self.write(["append"]) for _ in range(random.randrange(3))]
        self.after += [f"TS.ADD {{s}} {self.time + step * duration} {step}" for step in (1, 3)]

    def write(self, kinds):
        random, kind = self.random, self.random.choice(kinds)
        value = "nan" if random.random() < self.nan_share else random.randrange(20)
        earlier = self.time - random.choice([0, 1, 3, random.randrange(50)])
        if kind == "delete":
            return f"TS.DEL {{s}} {earlier} {earlier + random.choice([0, 2, 9, 60])}"
        if kind == "late":
            return f"TS.ADD {{s}} {earlier} {value}"
        self.time += random.choice([1, 2, 5, 9, 30])
        return f"TS.ADD {{s}} {self.time} {value}"


def run(server, name, lines):
    """Returns for each reply whether it is a success. Redis sometimes sends an extra reply, so PING marks the end."""
    text = "".join(f"{line}\r\n" for line in [*lines, "PING"])
    server.client.socket.sendall(text.format(s=f"s{name}", d=f"d{name}").encode())
    return [not reply.startswith(b"-") for reply in iter(server.client.read, b"+PONG\r\n")]


def create(server, name, retention):
    assert all(run(server, name, [f"TS.CREATE {{s}} RETENTION {retention} DUPLICATE_POLICY LAST", "TS.CREATE {d}"]))


def is_same(one, other):
    """None stands for a missing bucket."""
    if one is None or other is None:
        return one is other
    return isnan(one) and isnan(other) or isclose(one, other, abs_tol=1e-6)


def wrong_buckets(found, in_redis, in_cairn, *of_all_samples):
    for time in sorted({*found, *in_redis, *in_cairn}):
        allowed = [in_redis.get(time), in_cairn.get(time)]
        if not is_same(*allowed):
            allowed += [buckets.get(time) for buckets in of_all_samples]
        if not any(is_same(found.get(time), value) for value in allowed):
            yield f"bucket {time} is {found.get(time)}, not one of {allowed}"


def main():
    binary, modules, *seed = sys.argv[1:]
    seed = int(*seed) if seed else Random().randrange(1 << 32)
    random, faults = Random(seed), []
    stories = [Story(random) for _ in range(SERIES_COUNT)]
    redis = redis_with_series(modules, "--repl-diskless-sync-delay", 0)
    with redis, Server(binary) as cairn, Server(binary) as loaded:

        def write(number, lines, others):
            for server in others:
                replies = run(server, number, lines)
                assert server is redis or len(replies) == len(lines)
            accepted = [line for line, is_ok in zip(lines, run(cairn, number, lines), strict=True) if is_ok]
            assert all(run(cairn, f"{number}whole", accepted))

        for number, story in enumerate(stories):
            create(redis, number, story.retention)
            create(cairn, number, story.retention)
            # The samples of this twin never expire.
            create(cairn, f"{number}whole", 0)
            write(number, story.before, [redis])
        follow(loaded, redis)
        loaded.client("REPLICAOF", "NO", "ONE")
        for number, story in enumerate(stories):
            write(number, story.after, [redis, loaded])
            buckets = [samples_of(server.client, f"d{number}") for server in (loaded, redis, cairn)]
            # For twa, a rule and a range can use different neighbors.
            buckets.append(samples_of(cairn.client, f"d{number}whole"))
            buckets.append(samples_of(cairn.client, f"s{number}whole", *story.aggregation))
            for fault in wrong_buckets(*buckets):
                faults.append(f"{fault}: RETENTION {story.retention}; {story.before}; load; {story.after}")
    assert not faults, "\n".join([f"seed {seed}: {len(faults)} wrong buckets", *faults[:30]])
    print(f"ok  {len(stories)} loaded series\n1 passed, 0 failed")


if __name__ == "__main__":
    main()
