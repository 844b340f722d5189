"""Seeded commands for everything that computes with floating-point numbers, in groups.

Ordinary values show differences in rounding. EDGES show those in overflow, in NaN and in conversion to integers.
"""

from __future__ import annotations

import json
import struct
from collections.abc import Callable, Iterator
from random import Random
from typing import Final

Command = tuple[bytes | str | int | float, ...]
Commands = Iterator[Command]

EDGES: Final = (
    "0 -0 1 -1 0.1 5e-324 2.2250738585072014e-308 1e-300 1e154 1e308 -1e308 1.7976931348623157e308 2147483648 "
    "-2147483649 4294967296 9007199254740993 9223372036854775807 9223372036854775808 -9223372036854775809 1e19 -1e19 "
    "3.5e38 inf -inf nan"
).split()
AGGREGATORS: Final = "avg sum min max range count first last std.p std.s var.p var.s twa".split()
ARGUMENTS: Final = "local a, b = tonumber(ARGV[1]), tonumber(ARGV[2]) "
CONVERSIONS: Final = ("string.format('%d', a)", "string.format('%x', a)", "string.sub('abcdef', a)")
# The prefix of vector sets whose dumps hold distances that BLAS has summed.
UNQUANTIZED: Final = "vectors:NOQUANT:"


def number(rng: Random) -> str:
    return repr(rng.uniform(-1, 1) * 10.0 ** rng.randint(-6, 9))


def any_number(rng: Random) -> str:
    return rng.choice(EDGES) if rng.random() < 0.2 else number(rng)


def place(rng: Random) -> tuple[str, str]:
    return repr(rng.uniform(-180, 180)), repr(rng.uniform(-85, 85))


def counters(rng: Random) -> Commands:
    for _ in range(500):
        yield "INCRBYFLOAT", f"float:{rng.randrange(40)}", any_number(rng)
        yield "HINCRBYFLOAT", "float:hash", rng.randrange(40), any_number(rng)
        yield "INCREX", f"float:bounded:{rng.randrange(20)}", "BYFLOAT", any_number(rng)
    for edge in EDGES:
        yield "RPUSH", "float:ready", "x"
        yield "BLPOP", "float:ready", edge
    for index in range(50):
        yield "ARSET", f"float:array:{index}", 0, *(any_number(rng) for _ in range(8))
        for operation in ("SUM", "MIN", "MAX", "AND", "XOR"):
            yield "AROP", f"float:array:{index}", 0, 7, operation
    yield "RPUSH", "float:list", *(number(rng) for _ in range(200)), *EDGES[:-1]
    yield "SORT", "float:list", "STORE", "float:sorted"


def sorted_sets(rng: Random) -> Commands:
    for _ in range(1500):
        yield "ZINCRBY", f"zset:{rng.randrange(3)}", any_number(rng), rng.randrange(200)
    for index in range(30):
        weights = "WEIGHTS", *(any_number(rng) for _ in range(3))
        sources = (
            3,
            "zset:0",
            "zset:1",
            "zset:2",
            *weights,
            "AGGREGATE",
            rng.choice(["SUM", "SUM", "MIN", "MAX"]),
        )
        yield rng.choice(["ZUNIONSTORE", "ZINTERSTORE"]), f"zset:stored:{index}", *sources
        yield rng.choice(["ZUNION", "ZINTER"]), *sources, "WITHSCORES"
        yield "ZRANGEBYSCORE", "zset:0", any_number(rng), any_number(rng), "WITHSCORES"


def geo(rng: Random) -> Commands:
    for member in range(2000):
        yield "GEOADD", "geo", *place(rng), member
        yield "GEOPOS", "geo", member
        yield "GEODIST", "geo", member, rng.randint(0, member), rng.choice(["m", "km", "mi", "ft"])
    yield "GEOHASH", "geo", *range(2000)
    for index in range(100):
        shape = rng.choice(
            [("BYRADIUS", rng.uniform(1, 9000)), ("BYBOX", rng.uniform(1, 9000), rng.uniform(1, 9000))]
        )
        search = "geo", "FROMLONLAT", *place(rng), *shape, "km", "ASC"
        yield "GEOSEARCH", *search, "WITHDIST", "WITHCOORD"
        yield "GEOSEARCHSTORE", f"geo:distances:{index}", *search, "STOREDIST"
    for edge in EDGES:
        yield "GEOADD", "geo:edges", edge, edge, edge
        yield "ZADD", "geo:scores", edge, edge
        yield "GEOPOS", "geo:scores", edge
        yield "GEOHASH", "geo:scores", edge
        yield "GEORADIUS", "geo", 10, 10, edge, "m", "COUNT", 3, "WITHDIST"


def hyperloglogs(rng: Random) -> Commands:
    for index in range(60):
        yield "PFADD", f"hll:{index % 6}", *(rng.randbytes(6) for _ in range(index * 10))
        yield "PFCOUNT", f"hll:{index % 6}"
        yield "PFCOUNT", "hll:0", "hll:1", "hll:2"
    yield "PFMERGE", "hll:all", *(f"hll:{index}" for index in range(6))


def stored(expression: str, *arguments: str) -> Command:
    """A script that appends the value of an expression in `a` and `b` to a list, and returns it."""
    script = f"{ARGUMENTS}local text = {expression} redis.call('RPUSH', KEYS[1], text) return text"
    return "EVAL", script, 1, f"script:{expression}", *arguments


def scripts(rng: Random) -> Commands:
    values = [
        "a + b",
        "a * b + a",
        "a / b",
        "a % b",
        "-a",
        "a - a",
        "a ^ b",
        "math.ldexp(a, 3)",
        "bit.tobit(a)",
    ]
    values += [
        f"{name}(a, b)" for name in "math.fmod math.min math.max math.atan2 bit.bxor bit.lshift".split()
    ]
    names = "floor ceil sqrt deg sin cos tan asin acos atan exp log log10 sinh cosh tanh".split()
    for value in (*values, *(f"math.{name}(a)" for name in names)):
        for _ in range(100):
            yield stored(f"string.format('%.17g', {value})", any_number(rng), any_number(rng))
    forms = [
        "a",
        "tostring(a)",
        "string.format('%.17g %f %e', a, a, a)",
        "cjson.encode(a)",
        "cmsgpack.pack(a)",
    ]
    forms += [f"struct.pack('>{letter}', a)" for letter in ("d", "f", "i8", "I4")]
    for form in (*forms, "{double = a}", "bit.tohex(a)", "redis.call('ECHO', a)"):
        for text in (*EDGES, *(number(rng) for _ in range(20))):
            yield "EVAL", f"{ARGUMENTS}return {form}", 0, text, 0
        yield "EVAL", f"{ARGUMENTS}a = a / b return {form}", 0, 0, 0  # the processor's own NaN
    for _ in range(20):
        loop = "local sum = 0 for i = 1, 2000 do sum = sum * 0.999 + a * i + b % i end"
        yield "EVAL", f"{ARGUMENTS}{loop} return string.format('%.17g', sum)", 0, number(rng), number(rng)
        yield "EVAL", "return cjson.encode(cjson.decode(ARGV[1]))", 0, f'[{number(rng)},"\xe9\u20ac"]'
        for conversion in CONVERSIONS:
            yield stored(conversion, number(rng), "0")


def left_to_luajit(rng: Random) -> Commands:
    """LuaJIT lets the processor convert a number that no integer can hold, and on Arm -1 * 0 is 0 instead of -0."""
    for edge in EDGES:
        for expression in (*CONVERSIONS, "tostring(a * b)"):
            yield stored(expression, edge, "0")


def documents(rng: Random) -> Commands:
    for index in range(300):
        key = f"json:{index}"
        yield "JSON.SET", key, "$", json.dumps([float(number(rng)), rng.uniform(0, 9), rng.randrange(99)])
        yield "JSON.NUMINCRBY", key, "$[*]", any_number(rng)
        yield "JSON.NUMMULTBY", key, "$[0]", any_number(rng)
        yield "JSON.NUMPOWBY", key, "$[1]", rng.uniform(-3, 3)
        yield "JSON.GET", key, f"$[?(@ > {number(rng)})]"


def sketches(rng: Random) -> Commands:
    for index in range(40):
        items = [rng.randbytes(2) for _ in range(100)]
        yield "BF.RESERVE", f"bloom:{index}", 10 ** -rng.uniform(0.5, 9), rng.randint(10, 2000)
        yield "BF.MADD", f"bloom:{index}", *items
        yield "CF.INSERT", f"cuckoo:{index}", "CAPACITY", rng.randint(50, 500), "ITEMS", *items
        yield (
            "CMS.INITBYPROB",
            f"cms:{index}",
            rng.uniform(0.01, 0.5),
            rng.choice([0.25, 0.125, rng.random()]),
        )
        yield "CMS.INFO", f"cms:{index}"
        yield "TOPK.RESERVE", f"topk:{index}", 5, 8, 3, rng.uniform(0.5, 1)
        yield "TOPK.INCRBY", f"topk:{index}", *(word for item in items for word in (item, rng.randint(1, 50)))
        yield "TOPK.LIST", f"topk:{index}", "WITHCOUNT"
        key = f"tdigest:{index}"
        yield "TDIGEST.CREATE", key, "COMPRESSION", rng.randint(10, 200)
        yield "TDIGEST.ADD", key, *(number(rng) for _ in range(1000)), *rng.sample(EDGES[:-3], index % 8)
        yield "TDIGEST.QUANTILE", key, *(rng.random() for _ in range(20))
        yield "TDIGEST.TRIMMED_MEAN", key, rng.uniform(0, 0.4), rng.uniform(0.6, 1)
        for name in ("CDF", "RANK", "REVRANK"):
            yield f"TDIGEST.{name}", key, *(number(rng) for _ in range(20)), *EDGES[:-1]
        for name in ("BYRANK", "BYREVRANK"):
            yield f"TDIGEST.{name}", key, *(rng.randrange(1100) for _ in range(20))
        yield "TDIGEST.MERGE", "tdigest:all", 1, key


def time_series(rng: Random) -> Commands:
    for key, draw in (
        ("ts:plain", number),
        ("ts:edges", any_number),
        ("ts:huge", lambda rng: rng.choice(EDGES[8:12])),
    ):
        yield "TS.CREATE", key, "DUPLICATE_POLICY", "SUM", "LABELS", "kind", "source"
        for name in AGGREGATORS:
            yield "TS.CREATE", f"{key}:{name}"
            yield "TS.CREATERULE", key, f"{key}:{name}", "AGGREGATION", name, 70
        for step in range(300):
            yield "TS.ADD", key, step * 10 + rng.choice([20, 20, 27, 0]), draw(rng)
            yield "TS.INCRBY", f"{key}:counter", draw(rng), "TIMESTAMP", step
        for name in AGGREGATORS:
            yield "TS.RANGE", key, "-", "+", "AGGREGATION", name, 130, "EMPTY"
            yield "TS.RANGE", f"{key}:{name}", "-", "+", "LATEST"
    for name in AGGREGATORS:
        yield "TS.MRANGE", "-", "+", "FILTER", "kind=source", "GROUPBY", "kind", "REDUCE", name


def search(rng: Random) -> Commands:
    words = [f"word{index}" for index in range(30)]
    schema = "text TEXT WEIGHT 1.7 n NUMERIC SORTABLE kind TAG at GEO".split()
    yield "FT.CREATE", "texts", "PREFIX", 1, "text:", "SCHEMA", *schema
    for index in range(300):
        text = " ".join(rng.choices(words, k=rng.randint(3, 30)))
        yield (
            "HSET",
            f"text:{index}",
            "text",
            text,
            "n",
            number(rng),
            "kind",
            index % 7,
            "at",
            ",".join(place(rng)),
        )
        yield "FT.SUGADD", "suggestions", rng.choice(words), rng.uniform(0, 9), "INCR"
    yield "FT.SUGGET", "suggestions", "wird", "FUZZY", "WITHSCORES", "MAX", 30
    for scorer in ("TFIDF", "TFIDF.DOCNORM", "BM25", "BM25STD", "BM25STD.NORM", "BM25STD.TANH", "DISMAX"):
        for _ in range(10):
            query = rng.choice([" ", "|"]).join(rng.sample(words, 2))
            yield "FT.SEARCH", "texts", query, "SCORER", scorer, "WITHSCORES", "NOCONTENT", "LIMIT", 0, 50
    for _ in range(20):
        yield "FT.SEARCH", "texts", "@at:[{} {} 3000 km]".format(*place(rng)), "NOCONTENT", "SORTBY", "n"
    expressions = (
        "@n * @n + @n",
        "@n / 7",
        "@n % 7",
        "(@n * 1e300) % 7",
        "abs(@n) ^ 0.3",
        "log(@n)",
        "log2(@n)",
    )
    expressions += (
        "exp(@n)",
        "sqrt(@n)",
        "floor(@n)",
        "geodistance(@at, 10, 20)",
        "day(@n * 1e12)",
        "@n * 0 / 0",
    )
    for expression in expressions:
        yield "FT.AGGREGATE", "texts", "*", "LOAD", 2, "n", "at", "APPLY", expression, "AS", "x"
    for reducer in (("SUM", 1, "@n"), ("AVG", 1, "@n"), ("STDDEV", 1, "@n"), ("QUANTILE", 2, "@n", 0.3)):
        yield "FT.AGGREGATE", "texts", "*", "GROUPBY", 1, "@kind", "REDUCE", *reducer, "SORTBY", 1, "@kind"
    for index, value in enumerate(("1e16", "1", "-1e16")):  # the order and the method of summation show
        yield "HSET", f"text:sum{index}", "n", value, "kind", "sum"
    yield "FT.AGGREGATE", "texts", "@kind:{sum}", "GROUPBY", 0, "REDUCE", "SUM", 1, "@n"


def vector(rng: Random, code: str = "f", dimensions: int = 67) -> bytes:
    return struct.pack(f"<{dimensions}{code}", *(rng.gauss(0, 1) for _ in range(dimensions)))


def vector_set(rng: Random, quantization: str) -> Commands:
    for reduction in ((), ("REDUCE", 20)):
        key = f"vectors:{quantization}:{len(reduction)}"
        for element in range(60):
            yield "VADD", key, *reduction, "FP32", vector(rng), element, quantization, "M", 4
            yield "VEMB", key, element
            yield "VEMB", key, element, "RAW"
        for element in range(10):
            yield "VSIM", key, "FP32", vector(rng), "WITHSCORES", "TRUTH"
            yield "VSIM", key, "ELE", element, "WITHSCORES"
            yield "VLINKS", key, element, "WITHSCORES"


def quantized_vector_sets(rng: Random) -> Commands:
    yield from vector_set(rng, "Q8")
    yield from vector_set(rng, "BIN")
    for edge in EDGES:
        yield "VADD", "vectors:edges", "VALUES", 3, edge, edge, 0, edge
        yield "VEMB", "vectors:edges", edge


def unquantized_vector_sets(rng: Random) -> Commands:
    return vector_set(rng, "NOQUANT")


def vector_search(rng: Random) -> Commands:
    for element, code in (("FLOAT32", "f"), ("FLOAT64", "d"), ("FLOAT16", "e")):
        for metric in ("L2", "IP", "COSINE"):
            name = f"knn:{element}:{metric}"
            field = "VECTOR", "FLAT", 6, "TYPE", element, "DIM", 67, "DISTANCE_METRIC", metric
            yield "FT.CREATE", name, "PREFIX", 1, f"{name}:", "SCHEMA", "v", *field
            for index in range(30):
                yield "HSET", f"{name}:{index}", "v", vector(rng, code)
            for _ in range(10):
                query = "*=>[KNN 5 @v $q AS d]", "PARAMS", 2, "q", vector(rng, code), "DIALECT", 2
                yield "FT.SEARCH", name, *query, "SORTBY", "d", "RETURN", 1, "d"


Group = Callable[[Random], Commands]
EXACT: Final[tuple[Group, ...]] = (
    counters, sorted_sets, geo, hyperloglogs, scripts, documents, sketches, time_series, search, quantized_vector_sets,
)  # fmt: skip
# BLAS adds in an order that depends on the processor, so the last digits of these distances do too.
ROUNDED: Final[tuple[Group, ...]] = (unquantized_vector_sets, vector_search)
