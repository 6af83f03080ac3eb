#!/usr/bin/env python3
"""Runs random commands for time series in Redis, and prints them with their replies, for crates/series/tests.

    tests/modules/series_values.py MODULES [--count N] [--seed N]       MODULES is a folder with redistimeseries.so

Each line has a command without `TS.`, then `=>`, and the reply. SAVE shows the fields of a key in the RDB file.
The commands avoid the differences from Redis that crates/series/README.md lists.
"""

import argparse
import re
import sys
from math import isnan
from random import Random

from servers import redis_with_series
from sketch_values import fields_of

REDUCERS = "avg sum min max range count std.p std.s var.p var.s countnan countall".split()
AGGREGATORS = [*REDUCERS, "first", "last", "twa"]
POLICIES = "block last last first min max sum".split()
ERRORS = {
    "older than retention": "Expired",
    "Error at upsert": "Duplicate",
    "equal to or higher": "LateIncrement",
    "decrement NaN": "NanIncrement",
    "beyond the series retention": "ExpiredBucket",
    "at least one matcher": "NoMatcher",
    "failed parsing labels": "Invalid",
    "compaction policy": "Invalid",
}


def words_of(reply):
    lines = [line for line in reply.decode().split("\r\n") if line[:1] not in "*$"]
    if reply.startswith(b"-"):
        return [next((name for text, name in ERRORS.items() if text in lines[0]), lines[0])]
    return [line.lstrip(":+") for line in lines]


def saved_fields(redis, key):
    redis.client("SAVE")
    file = (redis.folder / "dump.rdb").read_bytes()
    start = file.index(b"\x07\x01" + key.encode() + b"\x81")
    return fields_of(file[start + 2 :])


def value(random, has_nan=False):
    if has_nan and random.random() < 0.25:
        return "nan"
    return random.choice([random.randrange(-3, 9), random.randrange(-3, 9), random.randrange(-999, 999) / 100])


def settings(random):
    encoding = random.choice(["COMPRESSED", "COMPRESSED", "UNCOMPRESSED"])
    ignore = f" IGNORE {random.randrange(9)} {random.randrange(5)}" * (random.random() < 0.3)
    size = random.choice([48, 64])
    return f"ENCODING {encoding} CHUNK_SIZE {size} DUPLICATE_POLICY {random.choice(POLICIES)}{ignore}"


def samples_of(client, key="s", *options):
    words = words_of(client.raw("TS.RANGE", key, "-", "+", *options))
    return dict(zip(map(int, words[::2]), map(float, words[1::2]), strict=True))


def query(random, end, aggregators, samples=None, most=3):
    """Returns `REV` or nothing, and the arguments of a range. These name at most `most` aggregators."""
    reverse, samples = random.choice(["", "REV"]), samples or {0: 0}
    has_outer_nan = isnan(samples[min(samples)]) or isnan(samples[max(samples)])
    start, stop = sorted(random.randrange(end + 20) for _ in range(2))
    words = [random.choice([0, start]), random.choice([stop, end + 30])]
    if random.random() < 0.15:
        words += ["FILTER_BY_TS", *(random.randrange(end + 1) for _ in range(12))]
    if random.random() < 0.2:
        words += ["FILTER_BY_VALUE", random.randrange(-3, 3), random.randrange(2, 9)]
    if len(words) > 2:
        aggregators = [name for name in aggregators if name != "twa"]
    if random.random() < 0.4:
        words += ["COUNT", random.randrange(1, 6)]
    if random.random() < 0.85:
        names = random.sample(aggregators, random.choice([1, 1, most]))
        if random.random() < 0.25 and "twa" in aggregators:
            names[0] = "twa"
        if "twa" in names and has_outer_nan:
            names = [name for name in names if not name.startswith("count")]
        alignment = random.randrange(50) * (random.random() < 0.4)
        duration = random.randrange(1 + end // 25, 5 + end // 3)
        begins_in_short_bucket = max(words[0], min(samples)) < alignment % duration
        allows_empty = "twa" not in names or not (has_outer_nan or begins_in_short_bucket)
        words += ["ALIGN", alignment] * (alignment > 0)
        words += ["AGGREGATION", ",".join(names), duration]
        words += ["BUCKETTIMESTAMP", random.choice(["start", "mid", "end"])] * (random.random() < 0.3)
        words += ["EMPTY"] * (random.random() < 0.5 and allows_empty)
    return reverse, [str(word) for word in words]


def contradicts_itself(client, arguments):
    """Returns true if Redis gives other buckets in a reverse range than in the same forward range."""
    unlimited = re.sub(r"COUNT \d+ ", "", " ".join(arguments)).split()
    replies = (client.raw(name, "s", *unlimited) for name in ("TS.RANGE", "TS.REVRANGE"))
    forward, backward = (re.findall(rb":(\d+)", reply) for reply in replies)
    return forward != backward[::-1]


def newest(client):
    return int((words_of(client.raw("TS.GET", "s")) or [0])[0])


def write(random, client, kinds, has_nan=False, retention=0):
    """Returns a write to the key `s`."""
    last = newest(client)
    later = last + random.choice([1, 2, 3, 5, 8, 30])
    earlier = max(0, last - random.choice([0, 1, 2, 3, 5, 8, random.randrange(60)]))
    kind = random.choice(kinds)
    if kind == "late":
        policy = f" ON_DUPLICATE {random.choice(POLICIES)}" * random.randrange(2)
        return f"ADD s {earlier} {value(random, has_nan)}{policy}"
    if kind == "increment":
        return f"INCRBY s {value(random)} TIMESTAMP {random.choice([later, later, earlier])}"
    if kind == "delete" and not retention:
        return f"DEL s {earlier} {earlier + random.choice([0, 2, 9, 40])}"
    if kind == "delete" and last - retention <= earlier < last:
        return f"DEL s {earlier} {random.randrange(earlier, last)}"
    return f"ADD s {later} {value(random, has_nan)}"


class LostSample(Exception):
    """Redis has lost a sample of `s` after a delete. The rest of the conversation would compare nothing useful."""


class StoredTwice(Exception):
    """After a delete, Redis has overlooked a sample of `s`, and has stored its timestamp again.

    The argument is the correct reply.
    """


def reply_to_duplicate(client, old_value, words):
    """Repeats an ADD in a new series that has the duplicate policy of `s`, and the old value at the timestamp."""
    info = words_of(client.raw("TS.INFO", "s"))
    client("TS.CREATE", "twin", "DUPLICATE_POLICY", info[info.index("duplicatePolicy") + 1])
    client("TS.ADD", "twin", words[0], old_value)
    return client.raw("TS.ADD", "twin", *words)


def sample_count(client):
    return int(words_of(client.raw("TS.INFO", "s"))[1])


def writes(random, client, count, kinds, has_nan, retention):
    has_deleted = False
    for _ in range(count):
        line, old_samples = write(random, client, kinds, has_nan, retention), samples_of(client)
        (name, _, *words), expected = line.split(), set(old_samples)
        # After a delete, Redis can overlook a sample at the timestamp 0.
        if has_deleted and name == "ADD" and words[0] == "0":
            line, words[0] = line.replace(" 0 ", " 1 ", 1), "1"
        is_duplicate = has_deleted and name == "ADD" and int(words[0]) in expected
        old_count = sample_count(client) if is_duplicate else None
        yield line
        if is_duplicate and sample_count(client) > old_count:
            raise StoredTwice(reply_to_duplicate(client, old_samples[int(words[0])], words))
        found = set(samples_of(client))
        if name == "DEL":
            has_deleted, expected = True, expected - set(range(int(words[0]), int(words[1]) + 1))
        elif name == "ADD" and int(words[0]) <= max(expected, default=0):
            expected.add(int(words[0]))
        if any(not retention or time >= max(found, default=0) - retention for time in expected - found) and has_deleted:
            raise LostSample


def until_loss(lines, run, parse=bytes):
    """Returns each line with the replies that `run` gives for it, until Redis has damaged the series.

    The first of the replies is that of Redis. `parse` converts bytes to its form.
    """
    results = []
    try:
        for line in lines:
            results.append([line, *run(line)])
    except LostSample:
        print("Redis has lost a sample, so a conversation ends early", file=sys.stderr)
    except StoredTwice as error:
        print("Redis has stored a timestamp twice, so a conversation ends early", file=sys.stderr)
        results[-1][1] = parse(*error.args)
    return results


def single(random, client):
    has_nan, retention = random.random() < 0.4, random.choice([0, 0, 40, 90])
    yield f"CREATE s RETENTION {retention} {settings(random)}"
    kinds = 8 * ["append"] + 3 * ["late"] + ["increment", "delete"]
    yield from writes(random, client, random.choice([2, 20, 45]), kinds, has_nan, retention)
    if random.random() < 0.2:
        yield f"ALTER s RETENTION 35 DUPLICATE_POLICY {random.choice(POLICIES)}"
    yield from ("INFO s", "GET s", "SAVE s")
    for _ in range(10):
        reverse, arguments = query(random, newest(client), AGGREGATORS, samples_of(client))
        if "EMPTY" in arguments and "twa" in "".join(arguments) and contradicts_itself(client, arguments):
            arguments.remove("EMPTY")
        yield f"{reverse}RANGE s {' '.join(arguments)}"


def rule(random, client, aggregator):
    has_nan = aggregator == "countnan" or random.random() < 0.25
    retention = random.choice([0, 0, 0, 40])
    kinds = ["append"] if has_nan else 8 * ["append"] + 3 * ["late"] + ["increment", "delete", "delete"]
    if aggregator == "twa":
        kinds = [kind for kind in kinds if kind != "delete"]
    yield from (f"CREATE s RETENTION {retention} {settings(random)}", "CREATE d CHUNK_SIZE 48")
    buckets = f"{random.randrange(4, 25)} {random.choice([0, random.randrange(40)])}"
    yield f"CREATERULE s d AGGREGATION {aggregator} {buckets}"
    for number, line in enumerate(writes(random, client, 24, kinds, has_nan, retention)):
        yield from ("RANGE d 0 9999", "SAVE s") * (number == 12)
        yield line
    yield from ("RANGE d 0 9999", "SAVE s")
    if has_nan:
        yield f"ADD s {newest(client) + 1} 1"
    yield from ("GET d LATEST", "SAVE d")
    for _ in range(2):
        reverse, (start, stop, *options) = query(random, newest(client), REDUCERS)
        yield " ".join([f"{reverse}RANGE d", start, "9999" if reverse else stop, "LATEST", *options])


def returning(random, client):
    """Deletes the newest samples of a source, so that expired ones return. They fit into one chunk of Redis."""
    yield f"CREATE s RETENTION {random.choice([15, 50])} DUPLICATE_POLICY SUM"
    yield f"CREATE d RETENTION {random.choice([0, 100])}"
    yield from (f"CREATERULE s d AGGREGATION {random.choice([*REDUCERS[:-2], 'first', 'last'])} 10", "ADD s 1 1")
    for _ in range(30):
        last = newest(client)
        yield random.choice(
            [
                *3 * [f"ADD s {last + random.choice([1, 3, 8, 60])} {value(random)}"],
                f"ADD s {max(1, last - random.randrange(20))} {value(random)}",
                f"DEL s {max(2, last - random.randrange(6))} 99999",
            ]
        )
        yield from ("RANGE s 0 99999", "GET d LATEST")
        # After a late sample, Redis can count the retention of the destination from an earlier sample.
        if words_of(client.raw("TS.GET", "d"))[:1] == words_of(client.raw("TS.REVRANGE", "d", "-", "+"))[:1]:
            yield "RANGE d 0 99999"


def groups(random, _):
    for key in "abcd":
        yield f"CREATE {key} LABELS all 1 {random.choice('ggggh')} {random.choice('xy')}"
        yield from (f"ADD {key} {time} {value(random, True)}" for time in random.sample(range(12), 5))
    for _ in range(6):
        reverse, arguments = query(random, 12, [*REDUCERS, "first", "last"], most=1)
        yield f"M{reverse}RANGE {' '.join(arguments)} FILTER all=1 GROUPBY g REDUCE {random.choice(REDUCERS)}"


def texts(random, _):
    yield from ("CREATE a LABELS l 1 x 1", "CREATE b LABELS l 1 x 2 y 1")
    yield from ("CREATE c LABELS l 1", 'CREATE d LABELS l 1 x "1"')
    for _ in range(20):
        start = random.choice(["x=", "x!=", "y=", "x=(1", "x!=(2,", "x=(", ""])
        pieces = ["x", ",", "1", "2", '"1"', *([] if "(" in start else "=!")]
        text = start + "".join(random.choices(pieces, k=random.randrange(not start, 3))) + random.choice(["", "", ")"])
        yield f"QUERYINDEX {random.choice(['l=1 ', 'l=1 ', ''])}{text}"
    for _ in range(4):
        times = (f":{random.choice([0, 1, 60, 1000, 48])}{random.choice('mmssMMhhdS')}" for _ in range(9))
        rules = (
            random.choice(AGGREGATORS) + "".join(next(times) for _ in range(random.choice([2, 2, 3]))) for _ in "12"
        )
        yield f"POLICY {';'.join(rules)}"


def reply_to(redis, name, *arguments):
    client = redis.client
    if name == "SAVE":
        return saved_fields(redis, *arguments)
    if name == "POLICY":
        reply = words_of(client.raw("CONFIG", "SET", "ts-compaction-policy", *arguments))
        if reply == ["OK"]:
            reply = words_of(client.raw("CONFIG", "GET", "ts-compaction-policy"))[1:]
        client("CONFIG", "SET", "ts-compaction-policy", "")
        return reply
    reply = words_of(client.raw(f"TS.{name}", *arguments))
    if name == "INFO":
        return [reply[reply.index(field) + 1] for field in ("totalSamples", "firstTimestamp", "lastTimestamp")]
    return sorted(reply) if name == "QUERYINDEX" else reply


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("modules")
    parser.add_argument("--count", type=int, default=100, help="the number of rounds; each has all aggregators")
    parser.add_argument("--seed", type=int, default=Random().randrange(1 << 32))
    arguments = parser.parse_args()
    print(f"seed {arguments.seed}", file=sys.stderr)
    random = Random(arguments.seed)
    rules = [lambda random, client, name=name: rule(random, client, name) for name in AGGREGATORS]
    with redis_with_series(arguments.modules, "--rdbcompression", "no", "--save", "") as redis:
        for make in arguments.count * [*15 * [single], *rules, *3 * [groups, texts]]:
            redis.client("FLUSHALL")
            print("FLUSHALL => OK")
            lines = make(random, redis.client)
            for line, reply in until_loss(lines, lambda line: [reply_to(redis, *line.split())], words_of):
                print(line, "=>", *reply)


if __name__ == "__main__":
    main()
