#!/usr/bin/env python3
"""Runs random commands for sketches in RedisBloom, and prints them with their replies, for crates/sketch/tests.

    tests/modules/sketch_values.py MODULES [--count N] [--seed N]       MODULES is a folder with redisbloom.so

Each line has a command without its key, `=>`, and the reply. DUMP shows the fields of the stored value.
"""

import argparse
import struct
from random import Random

from servers import redis_with_sketches


def fields_of(payload):
    """Returns the fields of a module's value: `i` with an integer, `d` with a double, or `t` with hexadecimal text."""
    rest = bytearray(payload[1:])

    def take(count):
        taken = bytes(rest[:count])
        del rest[:count]
        return taken

    def length():
        [first] = take(1)
        if first >> 6 == 1:
            return (first & 63) << 8 | take(1)[0]
        return (
            int.from_bytes(take(4 << (first & 1)), "big") if first >> 6 == 2 else first
        )

    def text():
        if rest[0] >> 6 == 3:
            return b"%d" % int.from_bytes(
                take(1 << (take(1)[0] & 3)), "little", signed=True
            )
        return take(length())

    length()
    readers = {
        2: lambda: f"i{length()}",
        4: lambda: f"d{struct.unpack('<d', take(8))[0]!r}",
        5: lambda: f"t{text().hex()}",
    }
    return [readers[tag]() for tag in iter(length, 0)]


def words_of(reply):
    lines = [
        line
        for line in reply.decode().split("\r\n")
        if line == "$-1" or line[:1] not in "*$"
    ]
    return [
        "error"
        if it.startswith("-") and " " in it
        else it.lstrip(":+").replace("$-1", "nil")
        for it in lines
    ]


def chunks_of(client, family):
    iterator, chunks = 0, []
    while True:
        _, number, _, chunk = client.raw(f"{family}.SCANDUMP", "k", iterator).split(
            b"\r\n", 3
        )
        if not (iterator := int(number[1:])):
            return chunks
        chunks += [str(iterator), chunk[:-2].hex()]


def item(random, count):
    number = random.randrange(count)
    return f"{'abcdefghijklmnopq'[: number % 17]}x{number}"


def bloom(random):
    growth = random.choice(["NONSCALING", "EXPANSION 1", "EXPANSION 2", "EXPANSION 5"])
    yield f"BF.RESERVE {random.choice([0.5, 0.1, 0.01, 0.00001])} {random.randrange(5, 40)} {growth}"
    yield from (f"BF.ADD {item(random, 100)}" for _ in range(40))
    yield f"BF.MEXISTS {' '.join(item(random, 200) for _ in range(30))}"
    yield from ("DUMP", "BF.SCANDUMP")


def cuckoo(random):
    sizes = (
        f"BUCKETSIZE {random.randrange(1, 5)} MAXITERATIONS {random.choice([1, 3, 20])}"
    )
    yield f"CF.RESERVE {random.randrange(8, 30)} {sizes} EXPANSION {random.randrange(4)}"
    for commands in (["ADD"], ["DEL", "DEL", "ADD", "COUNT", "EXISTS"]):
        yield from (
            f"CF.{random.choice(commands)} {item(random, 50)}" for _ in range(60)
        )
        yield from ("DUMP", "CF.SCANDUMP")
    yield from ("CF.COMPACT", "DUMP")


def count_min(random):
    yield f"CMS.INITBYPROB {random.choice([0.5, 0.3, 0.1])} {random.choice([0.5, 0.125, 0.1, 0.01])}"
    yield from (
        f"CMS.INCRBY {item(random, 30)} {random.randrange(1000)}" for _ in range(20)
    )
    yield from (f"CMS.QUERY {' '.join(item(random, 40) for _ in range(10))}", "DUMP")


def top_k(random):
    """With these decays, chance has no effect."""
    sizes = (
        f"{random.randrange(1, 9)} {random.randrange(2, 12)} {random.randrange(1, 4)}"
    )
    yield f"TOPK.RESERVE {sizes} {random.choice([1, 1e-30])}"
    yield from (
        f"TOPK.INCRBY {item(random, 20)} {random.choice([1, 1, 2, 9])}"
        for _ in range(50)
    )
    items = " ".join(item(random, 20) for _ in range(10))
    yield from (
        f"TOPK.QUERY {items}",
        f"TOPK.COUNT {items}",
        "TOPK.LIST WITHCOUNT",
        "DUMP",
    )


def t_digest(random):
    """Redis changes the digest in a query. So the queries come last. With one value, some of them give NaN."""
    yield f"TDIGEST.CREATE COMPRESSION {random.choice([1, 5, 20, 100])}"
    # No two centroids may have the same mean, because Redis sorts these in another order.
    values = [
        round(random.uniform(-250, 250), 7)
        for _ in range(random.choice([2, 3, 9, 60, 250]))
    ]
    yield f"TDIGEST.ADD {' '.join(map(str, values))}"
    probes = [
        *values[:4],
        min(values),
        max(values),
        *(random.randrange(-270, 270) for _ in range(6)),
    ]
    yield from (
        f"TDIGEST.{name} {' '.join(map(str, probes))}"
        for name in ("CDF", "RANK", "REVRANK")
    )
    yield f"TDIGEST.QUANTILE 0 1 {' '.join(str(random.randrange(1000) / 1000) for _ in range(10))}"
    ranks = [
        0,
        len(values) - 1,
        len(values),
        *(random.randrange(len(values)) for _ in range(6)),
    ]
    yield from (
        f"TDIGEST.{name} {' '.join(map(str, ranks))}"
        for name in ("BYRANK", "BYREVRANK")
    )
    yield from (
        f"TDIGEST.TRIMMED_MEAN {random.randrange(50) / 100} {random.randrange(50, 101) / 100}",
        "DUMP",
    )


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("modules")
    parser.add_argument(
        "--count", type=int, default=500, help="the number of sketches of each type"
    )
    parser.add_argument("--seed", type=int, default=Random().randrange(1 << 32))
    arguments = parser.parse_args()
    random = Random(arguments.seed)
    with redis_with_sketches(arguments.modules, "--rdbcompression", "no") as redis:
        for make in arguments.count * [bloom, cuckoo, count_min, top_k, t_digest]:
            redis.client("DEL", "k")
            for line in make(random):
                name, *rest = line.split()
                if name == "DUMP":
                    reply = fields_of(redis.client("DUMP", "k"))
                elif name.endswith("SCANDUMP"):
                    reply = chunks_of(redis.client, name[:2])
                else:
                    reply = words_of(redis.client.raw(name, "k", *rest))
                print(line, "=>", *reply)


if __name__ == "__main__":
    main()
