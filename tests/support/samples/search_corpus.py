"""Seeded documents and queries for search. Each query comes with a predicate that decides it without an index."""

import fnmatch
import functools
import json
import math

STEMS = {"running": "run", "runs": "run", "dogs": "dog", "cats": "cat", "walked": "walk", "walking": "walk"}
WORDS = [
    *STEMS,
    "run",
    "dog",
    "cat",
    "red",
    "green",
    "grey",
    "blue",
    "cot",
    "dot",
    "x1",
    "x2",
    "rust",
    "wall",
]
TAGS = ["new", "old", "news", "b c", "x-1"]
FIELDS = {"t": "TEXT WEIGHT 2 SORTABLE", "u": "TEXT", "g": "TAG INDEXMISSING", "n": "NUMERIC", "p": "GEO"}


def create_command(name, on_json):
    schema = " ".join(
        f"$.{field} AS {field} {kind}" if on_json else f"{field} {kind}" for field, kind in FIELDS.items()
    )
    return f"FT.CREATE {name} ON {'JSON' if on_json else 'HASH'} PREFIX 1 doc: SCHEMA {schema}".split()


def document(rng):
    def text(most):
        return " ".join(rng.choices(WORDS, range(1, len(WORDS) + 1), k=rng.randint(1, most)))

    optional = {
        "u": text(8),
        "g": rng.sample(TAGS, rng.randint(1, 2)),
        "n": rng.randint(-20, 20),
        "p": f"{rng.randint(-9, 9)},{rng.randint(40, 55)}",
    }
    return {"t": text(4)} | {name: value for name, value in optional.items() if rng.random() < 0.8}


def write_command(key, fields, on_json):
    if on_json:
        return ["JSON.SET", key, "$", json.dumps(fields)]
    return [
        "HSET",
        key,
        *(x for name, value in fields.items() for x in (name, ",".join(value) if name == "g" else value)),
    ]


@functools.cache
def edits(a, b):
    if not a or not b:
        return len(a + b)
    return min(edits(a[1:], b) + 1, edits(a, b[1:]) + 1, edits(a[1:], b[1:]) + (a[0] != b[0]))


def kilometres(place, longitude, latitude):
    x1, y1, x2, y2 = map(math.radians, [*map(float, place.split(",")), longitude, latitude])
    return 6372.7976 * math.acos(
        min(1, math.sin(y1) * math.sin(y2) + math.cos(y1) * math.cos(y2) * math.cos(x1 - x2))
    )


def text_query(rng, dialect, negated):
    word, other = rng.sample(WORDS, 2)
    kind = rng.randrange(7)
    scope = "tu" if kind == 0 else rng.choice(["tu", "t", "u"])

    def words(fields):
        return [each for name in scope for each in fields.get(name, "").split()]

    if kind == 0:
        return f'"{word} {other}"', lambda fields: f" {word} {other} " in f" {' '.join(words(fields))} "
    if kind == 1:
        text = rng.choice([word[:2] + "*", "*ing", "*ot", f"*{word[-3:][:2]}*"])
        wanted = fnmatch.filter(WORDS, text)
    elif kind == 2 and dialect > 1:
        text, wanted = f"w'{word[0]}?*{word[-1]}'", fnmatch.filter(WORDS, f"{word[0]}?*{word[-1]}")
    elif kind == 3 and word not in STEMS.values():  # Redis would match its internal term `+run` too
        text, wanted = f"%{word}%", [each for each in WORDS if edits(each, word) <= 1]
    elif negated:
        text, wanted = word, [word]
    else:
        text, wanted = word, [each for each in WORDS if STEMS.get(each, each) == STEMS.get(word, word)]
    return (
        text if scope == "tu" else f"@{scope}:{text}",
        lambda fields: not set(wanted).isdisjoint(words(fields)),
    )


def filter_query(rng, dialect):
    kind = rng.randrange(6)
    if kind == 0 and dialect > 1:
        return "ismissing(@g)", lambda fields: "g" not in fields
    if kind == 1:
        x, y, radius = rng.randint(-9, 9), rng.randint(40, 55), rng.choice([50, 300, 700])
        return (
            f"@p:[{x} {y} {radius} km]",
            lambda fields: "p" in fields and kilometres(fields["p"], x, y) <= radius,
        )
    if kind <= 3:
        low, high = sorted(rng.sample(range(-22, 22), 2))
        return f"@n:[({low} {high}]", lambda fields: low < fields.get("n", 99) <= high
    tags = rng.sample(TAGS, rng.randint(1, 2))
    return "@g:{" + "|".join(tags).replace(
        "-", "\\-"
    ) + "}", lambda fields: not set(tags).isdisjoint(fields.get("g", []))


def query(rng, dialect=2, depth=3, negated=False):
    """A query and its predicate."""
    if depth == 0 or rng.random() < 0.25:
        return text_query(rng, dialect, negated) if rng.random() < 0.6 else filter_query(rng, dialect)
    operator = rng.choice([" ", "|", " -", " ~", "-"])
    left, first = query(rng, dialect, depth - 1, negated)
    right, second = query(rng, dialect, depth - 1, negated or "-" in operator)
    return f"-({right})" if operator == "-" else f"({left}){operator}({right})", {
        " ": lambda fields: first(fields) and second(fields),
        "|": lambda fields: first(fields) or second(fields),
        " -": lambda fields: first(fields) and not second(fields),
        " ~": first,
        "-": lambda fields: not second(fields),
    }[operator]
