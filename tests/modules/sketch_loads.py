#!/usr/bin/env python3
"""Moves tiny and extreme sketches from Redis to Cairn and back. Each copy must give the same reply to a query.

    tests/modules/sketch_loads.py SERVER MODULES [SEED]      MODULES is a folder with redisbloom.so
"""

import sys
from random import Random

from servers import Server, redis_with_sketches
from sketch_commands import is_same

CASE_COUNT = 3000
ITEM, USUAL_VALUE = "a|b|c|d|", "0|1|2|7|-3|2.5"
VALUE, RELOAD = f"{USUAL_VALUE}|5e-324|1e308|-1e308", "RELOAD k|j"
# Each family has its creation, its writes and its query. `a|b` is a random choice, and `;` separates commands.
FAMILIES = [
    (
        "BF.RESERVE {} 0.9|0.25|0.01|1e-300 1|2|100 EXPANSION 0|1|9",
        [f"BF.MADD k {ITEM} {ITEM}", RELOAD],
        "BF.MEXISTS k a b c d z",
    ),
    (
        "CF.RESERVE {} 6|8|510 BUCKETSIZE 1|2|3 MAXITERATIONS 1|20 EXPANSION 0|1|3",
        [f"CF.INSERT k ITEMS {ITEM} {ITEM} {ITEM}", f"CF.DEL k {ITEM}", "CF.COMPACT k", RELOAD],
        "CF.MEXISTS k a b c d z",
    ),
    (
        "CMS.INITBYDIM {} 1|3 1|2",
        [f"CMS.INCRBY k|j {ITEM} 0|1|4294967295|{2**63 - 1}", "CMS.MERGE k|j 2 k j WEIGHTS 0|1|-1|5 0|1|-1", RELOAD],
        "CMS.QUERY k a b z",
    ),
    ("TOPK.RESERVE {} 1|2|9 1|8 1|3 1|0.9|1e-300", [f"TOPK.INCRBY k {ITEM} 0|1|50", RELOAD], "TOPK.COUNT k a b z"),
    (
        "TDIGEST.CREATE {} COMPRESSION 1|2|10|100",
        [
            *("TDIGEST.ADD k|j" + count * f" {VALUE}" for count in (1, 1, 1, 2, 40)),
            *("TDIGEST.RESET k|j", "TDIGEST.MERGE k|j 1 j", "TDIGEST.MERGE k|j 2 k j OVERRIDE", RELOAD),
            # The count gets too high for exact doubles, but stays below the overflow of Redis.
            "TDIGEST.RESET k;TDIGEST.ADD k 1 2" + 53 * ";TDIGEST.MERGE k 1 k",
        ],
        # The minimum can have overflowed in Redis. So this only asks if the digest has values.
        "TDIGEST.BYRANK k 9223372036854775807",
    ),
    # Redis gives NaN for each quantile of a single value, and sometimes for the quantile 0.
    (
        "TDIGEST.CREATE {} COMPRESSION 10|100",
        [*("TDIGEST.ADD k|j" + count * f" {USUAL_VALUE}" for count in (2, 3, 40)), "TDIGEST.MERGE k|j 1 j", RELOAD],
        "TDIGEST.QUANTILE k 0.13 0.51 0.87 1",
    ),
]


def copy(source, target, key):
    return target.raw("RESTORE", key, 0, source("DUMP", key), "REPLACE")


def check_case(random, redis, cairn, family):
    creation, writes, query = family
    steps = [*map(creation.format, "kj"), *random.choices(writes, k=random.randrange(8))]
    commands = [[random.choice(word.split("|")) for word in line.split()] for line in ";".join(steps).split(";")]
    redis("DEL", "k", "j")
    for command in commands:
        if command[0] == "RELOAD":
            copy(redis, redis, command[1])
        else:
            redis.raw(*command)
    expected = redis.raw(*query.split())
    for source, target in ((redis, cairn), (cairn, redis)):
        assert (reply := copy(source, target, "k")) == b"+OK\r\n", (reply, commands)
        found = target.raw(*query.split())
        # Only the last digits of a quantile may differ.
        is_equal = is_same(found, expected) if query.startswith("TDIGEST.QUANTILE") else found == expected
        assert is_equal, (commands, found, expected)


def main():
    binary, modules, *seed = sys.argv[1:]
    seed = int(*seed) if seed else Random().randrange(1 << 32)
    print(f"seed {seed}", flush=True)
    random = Random(seed)
    with redis_with_sketches(modules) as redis, Server(binary) as cairn:
        for family in CASE_COUNT * FAMILIES:
            check_case(random, redis.client, cairn.client, family)
    print(f"ok  {CASE_COUNT * len(FAMILIES)} loaded sketches\n1 passed, 0 failed")


if __name__ == "__main__":
    main()
