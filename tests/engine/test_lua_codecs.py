"""The C fast paths of cjson, cmsgpack and struct give the results and errors of the Lua sources that define them.

`make campaign NAME=fuzz-c` runs the comparison at length, under AddressSanitizer.
"""

import json
import random
import struct
import sys

import pytest

from gossamer.engine import scripts
from support.in_process.engines import EngineClient, new_engine
from support.sanitizer import ROUNDS, SANITIZED, SEED

# show() prints values exactly, and attempt() a call's results or its error.
PRELUDE = """
local function show(value)
  if type(value) == 'number' then
    return string.format('%.17g', value)
  elseif type(value) == 'string' then
    return '"' .. value .. '"'
  elseif type(value) ~= 'table' then
    return value == cjson.null and 'null' or tostring(value)
  end
  local entries = {}
  for key, item in pairs(value) do
    entries[#entries + 1] = show(key) .. '=' .. show(item)
  end
  table.sort(entries)
  return '{' .. #value .. ';' .. table.concat(entries, ',') .. '}'
end
local function shown(...)
  local parts = {}
  for i = 1, select('#', ...) do
    parts[i] = show((select(i, ...)))
  end
  return table.concat(parts, ' ')
end
local function attempt(...)
  return shown(pcall(...))
end
"""
CONVERT = """
local ok, value = pcall(%s, ARGV[1])
return {attempt(%s, ARGV[1]), attempt(cjson.encode, value), attempt(cmsgpack.pack, value, 1)}
"""
STRUCT = """
local values = {}
for i = 4, #ARGV do
  values[i - 3] = tonumber(ARGV[i]) or ARGV[i]
end
local ok, packed = pcall(struct.pack, ARGV[1], unpack(values))
return {
  shown(ok, packed),
  attempt(struct.unpack, ARGV[1], packed),
  attempt(struct.unpack, ARGV[1], ARGV[2], tonumber(ARGV[3])),
}
"""


@pytest.fixture
def compare(monkeypatch):
    """Run a script with and without the C bridge, and return the common reply."""
    quick, portable = EngineClient(new_engine()), EngineClient(new_engine())
    assert quick.engine.scripts.sandbox().bridge is not None or not SANITIZED
    monkeypatch.setitem(sys.modules, f"{scripts.__name__}.lua_bridge", None)
    monkeypatch.delattr(scripts, "lua_bridge", raising=False)
    assert portable.engine.scripts.sandbox().bridge is None

    def run(body, *arguments):
        replies = [each.answer("EVAL", PRELUDE + body, "0", *arguments) for each in (quick, portable)]
        assert replies[0] == replies[1], arguments
        assert isinstance(replies[0], list), replies[0]
        return replies[0]

    return run


@pytest.fixture
def rounds(all_cases):
    return ROUNDS if all_cases or SANITIZED else ROUNDS // 3


def number(rng):
    edge = rng.choice((1, -1)) * (
        2 ** rng.choice((0, 5, 7, 8, 15, 16, 31, 32, 53, 63, 64)) + rng.randint(-2, 2)
    )
    bits = struct.unpack("d", rng.randbytes(8))[0]
    single = struct.unpack("f", rng.randbytes(4))[0]
    decimal = round(rng.uniform(-1, 1) * 10 ** rng.randrange(16), rng.randrange(12))
    return rng.choice(
        (edge, bits, single, decimal, rng.randrange(300), 10**14 - rng.randrange(2), -0.0, 5e-324, 1e-40)
    )


def text(rng):
    letters = 'aab"\\/\0\b\n\x1f\x7f\x80é\u07ff\u0800\uffff\U0001f600 0'
    return "".join(rng.choices(letters[: rng.choice((3, 99))], k=rng.choice((0, 1, 2, 5, 31, 32, 256))))


def document(rng, depth=0):
    count = rng.choice((0, 1, 2, 3, 15, 16, 30, 70) if depth == 0 else (0, 1, 2, 3))
    kind = rng.randrange(0 if depth < 4 else 2, 5 if depth else 3)
    if kind == 0:
        return {text(rng): document(rng, depth + 1) for _ in range(count)}
    if kind == 1:
        return [document(rng, depth + 1) for _ in range(count)]
    return rng.choice((number(rng), number(rng), text(rng), text(rng), None, True, False))


def message(rng, value):
    """MessagePack, with any of the forms that can hold a value."""

    def head(short, marks, size):
        forms = [bytes([mark]) + size.to_bytes(width, "big") for mark, width in marks if size < 256**width]
        return rng.choice([*forms, *([bytes([short + size])] * 2 if size < 16 else [])])

    if isinstance(value, dict):
        keys = [rng.choice((key, key, key, place + 1)) for place, key in enumerate(value)]
        keys = rng.choice((keys, list(value), list(value), list(range(len(value), 0, -1))))
        items = [
            message(rng, key) + message(rng, item) for key, item in zip(keys, value.values(), strict=True)
        ]
        return head(0x80, ((0xDE, 2), (0xDF, 4)), len(value)) + b"".join(items)
    if isinstance(value, list):
        return head(0x90, ((0xDC, 2), (0xDD, 4)), len(value)) + b"".join(message(rng, item) for item in value)
    if isinstance(value, str):
        return head(0xA0, ((0xD9, 1), (0xDA, 2), (0xDB, 4)), len(value.encode())) + value.encode()
    if value is None or isinstance(value, bool):
        return {None: b"\xc0", False: b"\xc2", True: b"\xc3"}[value]
    if isinstance(value, float):
        return b"\xcb" + struct.pack(">d", value)
    if -32 <= value < 128:
        return struct.pack("b", value)
    mark = rng.randrange(0xCC, 0xD4)
    return (
        bytes([mark]) + rng.randbytes(2 ** (mark % 4)) if rng.random() < 0.9 else b"\xca" + rng.randbytes(4)
    )


def damaged(rng, data, alphabet):
    at = rng.randrange(len(data) + 1)
    piece = bytes(rng.choices(alphabet, k=rng.randrange(3)))
    return rng.choice((data[:at], data[:at] + piece + data[at + rng.randrange(2) :]))


@pytest.mark.slow
def test_json(compare, rounds):
    rng = random.Random(SEED + 1)
    body = CONVERT % ("cjson.decode", "cjson.decode")
    for _ in range(rounds):
        data = json.dumps(
            document(rng), ensure_ascii=rng.random() < 0.5, indent=rng.choice((None, 1))
        ).encode()
        compare(body, data)
        compare(body, damaged(rng, data, b'{}[]",:\\ud8c01.eE+-x \0'))
        compare(body, bytes(rng.choices(b"-+0019.eE", k=rng.randrange(1, 8))))


@pytest.mark.slow
def test_msgpack(compare, rounds):
    rng = random.Random(SEED + 2)
    body = CONVERT % ("cmsgpack.unpack", "cmsgpack.unpack")
    for _ in range(rounds):
        data = message(rng, document(rng))
        compare(body, data)
        # A table as a key would be shown in full, but ordered by its address when it is packed.
        compare("return {attempt(cmsgpack.unpack, ARGV[1])}", damaged(rng, data, range(256)))


def test_struct(compare):
    rng = random.Random(SEED + 3)
    options = [*"<>= xbBhHlLTiIfdsc", "i1", "I3", "i8", "i9", "i0", "c3", "c0", "Bc0", "!4", "?"]
    for _ in range(3 * ROUNDS):
        chosen = rng.choices(options, k=rng.randrange(5))
        letters = [letter for letter in "".join(chosen) if letter.isalpha() and letter != "x"]
        values = [text(rng) if each in "sc" else rng.choice((repr(number(rng)), "2")) for each in letters]
        data = bytes(rng.choices([0, 1, 2, 127, 128, 255, rng.randrange(256)], k=rng.randrange(30)))
        position = rng.choice(("", "", "1", "3", "0", "31"))
        compare(STRUCT, "".join(chosen), data, position, *values[: rng.choice((9, 9, 9, 1))])


@pytest.mark.slow
@pytest.mark.parametrize(
    "setup",
    [
        "for i = 1, 15 do t = {t} end",
        "for i = 1, 17 do t = {a = t} end",
        "for i = 1, 60 do t = {t} end",
        "t.self = t",
        "t = {{1}} cjson.encode_max_depth(1)",
        "t = {{1}} cjson.decode_max_depth(1)",
        "t = {1 / 3} cjson.encode_number_precision(4)",
        "t = {1, nil, 3}",
        "t = {1, 2, x = 3}",
        "t = {[0] = 1}",
        "t = {[1.5] = 1}",
        "t = {1 / 0, -1 / 0}",
        "t = {type}",
        "t = {redis}",
        "t = setmetatable({1, nil, 3}, {__index = function() return 2 end})",
        "for i = 1, 5000 do t['k' .. i] = i end",
        "for i = 1, 1000 do t['k' .. i] = i end",
        "for i = 1, 65536 do t[i] = i end",
        "t = {string.rep('x', 65535), string.rep('y', 65536), string.rep('z', 5e6)}",
        "t = {string.rep('a/\\1', 50000), nil, 3}",
    ],
)
def test_unusual_tables(compare, setup):
    body = f"""
        local t = {{}} {setup}
        local _, text = pcall(cjson.encode, t)
        local packed = cmsgpack.pack(t)
        return {{text, packed, attempt(cjson.decode, text), attempt(cmsgpack.unpack, packed)}}"""
    compare(body)


def test_a_large_document_stays_on_the_fast_path():
    """The Lua source builds its text in Lua's memory, and the fast path does not."""
    client = EngineClient(new_engine())
    body = """
        local t = {}
        for i = 1, 1e5 do t[i] = ARGV[1] end
        collectgarbage()
        collectgarbage('stop')
        local before = collectgarbage('count')
        local text = cjson.encode(t)
        return {#text, (collectgarbage('count') - before) * 1024}"""
    size, allocated = client.answer("EVAL", body, 0, "x" * 97)
    assert size == 10_000_001
    assert (allocated < 1.5 * size) == (client.engine.scripts.sandbox().bridge is not None)
