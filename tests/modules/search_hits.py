#!/usr/bin/env python3
"""Sends random documents, queries and expressions to Redis 8.8 with RediSearch, and writes them with its answers.

    tests/modules/search_hits.py MODULES > FILE         MODULES is a folder with redisearch.so and rejson.so

crates/search/tests/recorded.rs compares the file with the index of Cairn. The queries leave out the known differences,
which crates/search/README.md lists.
"""

import argparse
import io
import json
import re
import sys
from random import Random, randrange

from servers import redis_with_search

# No two of these words have the same stem. Each list has the forms of one word.
WORDS = [
    ["run", "runs", "Running"],
    ["dog", "dogs"],
    ["fast"],
    ["cat", "CATS"],
    ["häuser"],
    ["a_b"],
    ["x\\-y"],
    ["12"],
]
TAGS = ["red", "Red", "blue", "dark blue", "a-b", "7", "é"]
NUMBERS = [-1.5, 0, 1, 2, 3, 10, 1e9]
OPERATORS = "+ - * / % ^ == != < <= > >= && ||".split()
FUNCTIONS = """abs ceil exp floor log log2 sqrt lower upper strlen to_number to_str exists timefmt
    day dayofmonth dayofweek dayofyear hour minute month monthofyear year""".split()
# In Redis, NaN is equal to each number, and the functions for dates are wrong for times far from now.
ODD_NUMBER = re.compile(r"nan|inf|e\+|^\d{11}|^[3-9]\d{9}")
# Redis can find a document both with such a query and with its negation.
NEGATED_SLOP = re.compile(r"(^|[ (:~])-.*\$(slop|inorder)")
# After a field and three or more `|`, Redis can apply a later field to several alternatives.
LONG_UNION = re.compile(r"@.*( \| .*){3}@")


def text(random):
    words = [
        random.choice(random.choice([*WORDS, ["the"]]))
        for _ in range(random.choice([1, 2, 3, 6]))
    ]
    return "".join(word + random.choice([" ", " ", ", ", "-", "\t"]) for word in words)


def place(random):
    return f"{random.uniform(-1, 1):.4f},{random.uniform(49, 51):.4f}"


def schema(random, is_json):
    def field(name, *options):
        return [*([f"$.{name}", "AS"] if is_json else []), name, *options]

    def maybe(*words):
        return words if random.random() < 0.3 else ()

    return [
        *("ON", "JSON" if is_json else "HASH"),
        *maybe("SCORE", "0.5"),
        *maybe("STOPWORDS", "2", "the", "fast"),
        "SCHEMA",
        *field("t", "TEXT", *maybe("NOSTEM"), "INDEXMISSING", "SORTABLE"),
        *field("u", "TEXT", *maybe("WEIGHT", random.choice(["2", "0.5", "11"]))),
        *field("g", "TAG", *maybe("CASESENSITIVE"), "INDEXMISSING", "SORTABLE"),
        *field("n", "NUMERIC", *maybe("SORTABLE")),
        *field("p", "GEO"),
    ]


def document(random, is_json):
    def several(make):
        return (
            [make() for _ in range(random.randrange(1, 4))]
            if is_json and random.random() < 0.3
            else make()
        )

    tags = random.sample(TAGS, random.randrange(1, 4))
    values = {
        "t": text(random),
        "u": several(lambda: text(random)),
        "g": random.choice([tags, tags[0]])
        if is_json
        else random.choice([",", " , "]).join(tags),
        "n": several(lambda: random.choice(NUMBERS))
        if is_json
        else str(random.choice([*NUMBERS, "x"])),
        "p": several(lambda: place(random)),
    }
    return {
        name: value
        for name, value in values.items()
        if name == "u" or random.random() < 0.8
    }


def words(random, count):
    """A number is never the third word, because Redis then changes their order."""
    return [
        random.choice(forms)
        for forms in random.sample(WORDS if count < 3 else WORDS[:-1], count)
    ]


def text_operand(random, dialect):
    (word,), near = words(random, 1), " ".join(words(random, random.choice([2, 2, 3])))
    closeness = random.choice(
        ["$slop:0", "$slop:1", "$slop:1;$inorder:true", "$inorder:true"]
    )
    return random.choice(
        [
            word,
            word,
            word,
            word,
            "the",
            f"({word}=>{{$weight:2}})",
            f'"{near.replace("fast", "far")}"',
            f"((({near})=>{{{closeness}}})|missing)",
            random.choice(
                [
                    "ru*",
                    "*gs",
                    "*at*",
                    "%dot%",
                    "%%cart%%",
                    *(["w'?at*'", "$word"] if dialect == 2 else []),
                ]
            ),
        ]
    )


def filter_operand(random, dialect):
    low, high = sorted(random.sample([*NUMBERS, "-inf", "inf"], 2), key=float)
    tags = "|".join(
        tag.replace(" ", "\\ ").replace("-", "\\-")
        for tag in random.sample(TAGS, random.randrange(1, 3))
    )
    newer = [
        '@g:{"a-b"}',
        "@g:{dark blue}",
        "@g:{$tag}",
        "@n>=2",
        "@n!=1",
        "@n:[$n]",
        "ismissing(@t)",
        "ismissing(@g)",
    ]
    return random.choice(
        [
            f"(@g:{{{tags}}})",
            f"(@g:{{{tags}}})",
            "(@g:{bl*})",
            f"@n:[{random.choice(['', '('])}{low} {random.choice(['', '('])}{high}]",
            f"@p:[{place(random).replace(',', ' ')} {random.randrange(10, 150)} {random.choice(['km', 'mi'])}]",
            *([random.choice(newer)] * 2 if dialect == 2 else []),
        ]
    )


def expression(random, dialect, depth, is_text=False):
    def inner(is_text=is_text):
        return expression(random, dialect, depth - 1, is_text)

    kind = random.randrange(12) if depth else random.randrange(2)
    if kind < 2:
        return (
            text_operand(random, dialect)
            if is_text or kind
            else filter_operand(random, dialect)
        )
    if kind < 8:
        return inner() + random.choice([" ", " ", " | "]) + inner()
    if kind == 8 and not is_text:
        return f"@{random.choice(['t', 'u', 't|u'])}:{inner(True)}"
    return random.choice(
        ["-{}", "~{}", "({})", "({})", "(({})=>{{$weight:3}})"]
    ).format(inner())


def search(random, is_json):
    dialect = random.choice([1, 2])
    query = (
        "*"
        if random.random() < 0.03
        else expression(random, dialect, random.randrange(4))
    )
    options = random.choice(
        [
            [],
            [],
            [],
            ["VERBATIM"],
            ["INFIELDS", "1", "u"],
            ["SCORER", random.choice(["DOCSCORE", "BM25STD.NORM"])],
            [
                "SORTBY",
                random.choice("t" if is_json else "tgn"),
                random.choice(["ASC", "DESC"]),
            ],
        ]
    )
    parameters = (
        ["PARAMS", "6", "word", "Dogs", "tag", "dark blue", "n", "2"]
        if "$" in query
        else []
    )
    return [query, *options, *parameters, "DIALECT", str(dialect)]


def elements(reply):
    """Returns the elements of a flat array, as strings."""
    source = io.BytesIO(reply)
    lines = (source.readline() for _ in range(int(source.readline()[1:])))
    return [
        (source.read(int(line[1:]) + 2) if line[:1] == b"$" else line[1:])[:-2].decode()
        for line in lines
    ]


def record(client, random, query_count):
    """Yields the lines of one index. Redis counts old versions of a document in its scores, so each key is new."""
    is_json = random.random() < 0.5
    definition = schema(random, is_json)
    client("FLUSHALL")
    client("FT.CREATE", "index", *definition)
    yield ["create", definition]
    for key in range(random.choice([5, 25])):
        values = document(random, is_json)
        if is_json:
            client("JSON.SET", key, "$", json.dumps(values))
        else:
            client("HSET", key, *(word for pair in values.items() for word in pair))
        yield ["put", str(key), values]
    for _ in range(query_count):
        arguments = search(random, is_json)
        reply = client.raw(
            "FT.SEARCH", "index", *arguments, "NOCONTENT", "WITHSCORES", "LIMIT", 0, 100
        )
        if (
            not reply.startswith(b"-")
            and not NEGATED_SLOP.search(arguments[0])
            and not LONG_UNION.search(arguments[0])
        ):
            _, *hits = elements(reply)
            yield [
                "search",
                arguments,
                hits[::2],
                [float(f"{float(score):.5g}") for score in hits[1::2]],
            ]


def formula(random, depth, parts):
    """Returns an expression, and adds its operands to `parts`. The properties @n and @s exist, and @m is missing."""

    def inner():
        parts.append(formula(random, depth - 1, parts))
        return parts[-1]

    kind = random.randrange(8) if depth else 0
    if kind < 2:
        return random.choice(
            [
                "0",
                "1",
                "2.5",
                "-3",
                "1e-7",
                "1700000000",
                "@n",
                "@s",
                "'12'",
                '"a, b"',
                "''",
                "NULL",
            ]
        )
    if kind == 2 and random.random() < 0.5:
        # No way to group these numbers gives NaN, which `parts` would miss.
        choices = (["7", "2.5"], OPERATORS, ["3", "5"], OPERATORS, ["2", "4"])
        return f"({' '.join(map(random.choice, choices))})"
    if kind < 5:
        operator = random.choice(OPERATORS)
        template = (
            "(({}) {} ({}))"
            if operator in "/%^"
            else random.choice(["{} {} {}", "({} {} {})"])
        )
        return template.format(inner(), operator, inner())
    if kind == 5:
        return f"{random.choice(FUNCTIONS)}({inner()})"
    template = random.choice(
        [
            "!{}",
            "case({},{},{})",
            "exists(@m) && @m",
            "startswith({},{})",
            "contains({},{})",
            "substr({},{},{})",
            'format("%s%%%s",{},{})',
            'parsetime(timefmt({},"%F %R"),"%F %R")',
            'geodistance("13.4,52.5",2.35,48.86)',
        ]
    )
    return template.format(*(inner() for _ in range(template.count("{}"))))


def record_formulas(client, random, count):
    client("FLUSHALL")
    client(
        "FT.CREATE",
        "index",
        *"SCHEMA n NUMERIC SORTABLE s TEXT SORTABLE UNF m TEXT SORTABLE".split(),
    )
    client("HSET", "key", "n", 7, "s", "Héllo")

    def value(text):
        reply = client.raw(
            "FT.AGGREGATE",
            "index",
            "*",
            "APPLY",
            f'format("%s",{text})',
            "AS",
            "result",
        )
        return (
            reply.split(b"\r\n")[-2].decode(errors="replace")
            if b"$6\r\nresult" in reply
            else None
        )

    for _ in range(count):
        parts = []
        text = formula(random, random.randrange(1, 4), parts)
        *operands, result = (value(part) for part in (*parts, text))
        if (
            result is not None
            and "!!" not in text
            and not any(ODD_NUMBER.search(one or "") for one in operands)
        ):
            yield ["evaluate", text, result]


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("modules")
    parser.add_argument("--indexes", type=int, default=200)
    parser.add_argument("--queries", type=int, default=100, help="for each index")
    parser.add_argument("--seed", type=int, default=randrange(1 << 32))
    arguments = parser.parse_args()
    print(f"seed {arguments.seed}", file=sys.stderr)
    random = Random(arguments.seed)
    with redis_with_search(arguments.modules) as redis:
        lines = [
            line
            for _ in range(arguments.indexes)
            for line in record(redis.client, random, arguments.queries)
        ]
        lines += record_formulas(
            redis.client, random, arguments.indexes * arguments.queries
        )
    for line in lines:
        print(json.dumps(line, separators=(",", ":"), ensure_ascii=False))


if __name__ == "__main__":
    main()
