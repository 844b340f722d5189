"""Seeded random JSON documents, paths and commands."""

import json

NAMES = ["a", "b", "c", "da", "e f", "é", 'q"']
SCALARS = [0, 1, 2, -3, 70, 1.0, 2.5, -0.25, True, False, None, "", "a", "b", 'é\n"\\', '"a":[{,', "x\\" * 40]
LITERALS = ["0", "1", "2.5", "-3", "true", "null", '"a"', "'b'"]


def value(rng, depth=3, large=False):
    """With `large`, some containers exceed the size up to which they are stored as text."""
    draw = rng.random()
    if depth == 0 or (draw < 0.3 and depth < 3):
        return "long " * rng.choice([90, 500]) if large and draw < 0.1 else rng.choice(SCALARS)
    if draw < 0.6:
        count = 70 if large and depth == 1 and draw < 0.4 else rng.randrange(5)
        return [value(rng, depth - 1, large) for _ in range(count)]
    names = rng.sample(NAMES[:3], rng.randint(1, 3)) + rng.sample(NAMES, rng.randrange(3))
    return {name: value(rng, depth - 1, large) for name in names}


def text(rng, depth=3, large=False):
    return json.dumps(value(rng, depth, large), ensure_ascii=rng.random() < 0.3, indent=rng.choice([None, 1]))


def condition(rng):
    def operand():
        return rng.choice(["@", "@", "@.a", "@.b", "@[0]", "@.*", "$.a", "$.b.c"])

    draw = rng.random()
    if draw < 0.2:
        return f"({condition(rng)} {rng.choice(['&&', '||'])} {condition(rng)})"
    if draw < 0.4:
        return operand() + rng.choice(["", ' =~ "^(?i)[A-B]$"'])
    return operand() + rng.choice(["==", "!=", "<", "<=", ">", ">="]) + rng.choice([*LITERALS, operand()])


def step(rng, descends, filters):
    def bound():
        return rng.choice(["", 0, 1, 2, -1, -2, 40])

    return rng.choice([
        ".a", ".b", ".c", ".*", ".*", "[*]", "[0]", "[1]", "[-1]", "[1,0,35]", '["b","a"]', f"['{rng.choice(NAMES)}']",
        f"[{bound()}:{bound()}]", f"[{bound()}::2]",
        *(["..a", "..b", "..*", "..[0]", "[0,0]"] if descends else []),
        *([f"[?({condition(rng)})]"] * 2 if filters else []),
    ])  # fmt: skip


def path(rng, descends=True, filters=True):
    """With `descends`, matches may repeat and lie inside one another."""
    steps = "".join(step(rng, descends, filters) for _ in range(rng.choice([0, 1, 1, 1, 2, 2, 2, 3])))
    return "$" + steps if rng.random() < 0.75 else steps or "."


def command(rng, large=False, unrestricted=True):
    """Unless `unrestricted`, writes avoid what Redis Stack 7.4 gets wrong: filters, and matches that move others."""
    key = "missing" if rng.random() < 0.02 else "k"
    anywhere, nested, where = path(rng), path(rng, True, unrestricted), path(rng, unrestricted, unrestricted)
    new, first, second = (
        text(rng, rng.randrange(3), large),
        rng.randint(-4, 4),
        rng.choice([-9, -2, -1, 0, 1, 3, 40]),
    )
    name, *words = rng.choice([
        ["GET", anywhere], ["GET", "INDENT", "\t", "NEWLINE", "\n", "SPACE", " ", anywhere], ["MGET", "none", anywhere],
        [rng.choice(["TYPE", "RESP", "OBJKEYS"]), anywhere], [rng.choice(["STRLEN", "ARRLEN", "OBJLEN"]), anywhere],
        ["ARRINDEX", anywhere, new, *rng.choice([[], [first], [first, second]])],
        ["SET", where, new, *rng.choice([[], [], ["NX"], ["XX"]])], ["MERGE", where, new],
        ["MSET", where, new, *([key, anywhere] if unrestricted else ["other", "$"]), "1"],
        ["DEL", where], ["CLEAR", where], ["TOGGLE", nested], ["STRAPPEND", nested, '"é\\""'],
        [rng.choice(["NUMINCRBY", "NUMMULTBY"]), nested, rng.choice(["2", "-1", "0.5"])],
        ["ARRAPPEND", nested, new, "1"], ["ARRINSERT", where, first if unrestricted else 0, new],
        ["ARRPOP", where, second], ["ARRTRIM", where, first, second],
    ])  # fmt: skip
    return [f"JSON.{name}", key, *words]
