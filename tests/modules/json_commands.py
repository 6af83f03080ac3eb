"""Random JSON commands. They leave out the differences that docs/json-reference.md lists."""

import json
import math
import re

NAMES = ["a", "b", "ab", "e-f", "2", "10"]
ODD_STRINGS = ['" a"', '"a "', '" "', """'é"'""", '"é\\""', '"\\\\"']
KEYS = ["{k}1", "{k}1", "{k}1", "{k}2", "{k}string"]
SCALARS = [None, True, False, 0, 1, 2, -7, 300, 2**40, 2**63 - 1, 0.1, -1.3, "", "a", "ab", 'é"\n', "x" * 100]


def value(random, depth=3):
    kind = random.randrange(3) if depth else 0
    if kind == 0:
        return random.choice(SCALARS)
    if kind == 1:
        length = 12 if depth == 1 and random.random() < 0.1 else random.randrange(5)
        return [value(random, depth - 1) for _ in range(length)]
    return {name: value(random, depth - 1) for name in random.sample(NAMES, random.randrange(6))}


def text(random, depth=2, has_long_values=False):
    if has_long_values and random.random() < 0.1:
        return json.dumps(random.choice(["y" * 9000, ["z" * 900] * 12, {name: ["w" * 3000] for name in NAMES}]))
    return json.dumps(value(random, depth), separators=(",", ":"), ensure_ascii=random.random() < 0.5)


def has_huge_integer(command):
    """An integer beyond 64 bits becomes a float. Redis does not always take the nearest one."""
    return any(int(digits) >> 64 for digits in re.findall(r"\d{20,}", " ".join(command)))


class HugeNumber(float):
    """Is equal to a float that differs only in the last two bits."""

    __hash__ = None

    def __eq__(self, other):
        return isinstance(other, float) and abs(self - other) <= 3 * math.ulp(self)


def read_number(digits):
    """Reads a number of a document after a command that has a huge integer."""
    return HugeNumber(digits) if abs(float(digits)) >= 2**64 else float(digits)


def damaged(random, original):
    at = random.randrange(len(original))
    return original[:at] + random.choice(["", *'"\\,:[]{} x.-$@?(*0']) + original[at + random.randrange(2) :]


def test(random, depth):
    if depth and random.random() < 0.3:
        joined = random.choice(["&&", " || "]).join(test(random, depth - 1) for _ in range(2))
        return random.choice([joined, f"({joined})"])
    left = random.choice(["@", "@", "@.a", "@.b", "@[0]", "@.*", "@..a", "$.a"])
    right = random.choice(["0", "1", "2.0", "-1.3", '"a"', "'^a'", "true", "null", "@.b", "@[1]", "$.b", "@.*"])
    right = random.choice(ODD_STRINGS) if random.random() < 0.1 else right
    return left + random.choice(["", *(relation + right for relation in ("==", "!=", "<", "<=", " > ", ">=", "=~"))])


def step(random):
    name, index = random.choice(NAMES), random.randrange(-3, 4)
    if random.random() < 0.03:
        return f"[{random.choice(ODD_STRINGS)}]"
    if random.random() < 0.55:
        return random.choice([f".{name}", f".{name}", f'["{name}"]', f"[{index}]"])
    bounds = [random.choice(["", -2, -1, 0, 1, 3]) for _ in range(2)]
    return random.choice([
        ".*", "[*]", f"..{name}", "..*", f"..[{index}]", "[2,0]", "['ab','a']", f"[{bounds[0]}:{bounds[1]}]",
        f"[{bounds[0]}::2]", f"[?({test(random, 2)})]", f"[?({test(random, 0)})]", f"..[?({test(random, 1)})]",
    ])


def path(random):
    steps = "".join(step(random) for _ in range(random.choice([0, 1, 1, 1, 2, 2, 3])))
    without_dot = steps[1:] if steps[:2] in (".a", ".b") else "$" + steps
    return random.choice(["$" + steps, "$" + steps, steps or ".", without_dot])


def command(random, protocol, has_long_values):
    key, where, index = random.choice(KEYS), path(random), random.randrange(-5, 5)
    new = text(random, 2, has_long_values)
    if key != "{k}string" and random.random() < 0.03:
        return ["JSON.SET", key, "$", damaged(random, text(random))]
    if key == "{k}1" and random.random() < 0.03:
        return ["JSON.GET", key, damaged(random, where)]
    formats = [["FORMAT", random.choice(["EXPAND", "EXPAND1"])]] if protocol == 3 else []
    name, *arguments = random.choice([
        ["SET", "$", json.dumps({name: value(random) for name in NAMES})],
        ["SET", where, new, *random.choice([[], [], ["NX"], ["XX"]])],
        ["MERGE", where, new],
        ["MSET", where, new, "{k}3", "$", text(random)],
        ["MSET", where, new, key, random.choice([where, where + step(random), path(random)]), text(random, 1)],
        ["GET", *random.choice([[], ["INDENT", "\t", "NEWLINE", "\n", "SPACE", " "], *formats]), where],
        ["MGET", "{k}2", "{k}missing", where],
        [random.choice(["TYPE", "STRLEN", "OBJLEN", "OBJKEYS", "ARRLEN", "RESP"]), where],
        [random.choice(["TYPE", "STRLEN", "OBJLEN", "OBJKEYS", "ARRLEN", "RESP"]), where],
        [random.choice(["DEL", "FORGET", "CLEAR", "TOGGLE"]), where],
        [random.choice(["NUMINCRBY", "NUMMULTBY", "NUMPOWBY"]), where, random.choice([1, 2, -1, 0.1, "true"])],
        ["STRAPPEND", where, random.choice(['"s"', '"\\""', "1", new])],
        ["ARRAPPEND", where, new, *random.choice([[], ["1"]])],
        ["ARRINSERT", where, index, new],
        ["ARRINDEX", where, text(random, 1), *[index, random.randrange(-5, 5)][: random.randrange(3)]],
        ["ARRPOP", *random.choice([[], *formats]), where, *random.choice([[], [index]])],
        ["ARRTRIM", where, index, random.randrange(-5, 5)],
    ])
    return [f"JSON.{name}", key, *map(str, arguments)]
