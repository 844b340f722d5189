"""Scripts mean the same on LuaJIT and on Lua 5.1. `make campaign NAME=versions` runs all script tests on Lua
5.1 as well."""

import itertools
import sys

import pytest

from gossamer.engine.scripts.lupa_modules import load_lupa
from support.in_process.engines import EngineClient, new_engine

TEXTS = [
    b"0b1",
    b" -0B11",
    b"0x1b",
    b"12",
    b"0",
    b"-1",
    b"1\0x",
    b"0b1\0",
    b"",
    b" 7 ",
    b"1e2",
    b"ff",
    b"-ff",
    b"0x",
]
TEXTS += [b"z", b"1 2", b"f" * 15, b"f" * 17, b".5", b"1ll", b"inf", b'\r1\0002\n\t"\\\x7f\xff']
CONVERSIONS = [f"tonumber(ARGV[1]{base})" for base in ("", ", 10", ", 2", ", 16", ", '36'")]
CONVERSIONS += [
    "string.format('%q', ARGV[1])",
    "('%%q %d %5q %s'):format(1, ARGV[1], 2)",
    "string.format(12)",
]


@pytest.mark.parametrize("expression", CONVERSIONS)
def test_conversions_are_those_of_lua_51(expression):
    body = f"return tostring({expression})".encode()
    oracle = load_lupa("lua51").LuaRuntime(encoding=None)
    client = EngineClient(new_engine())
    for text in TEXTS:
        assert client.answer("EVAL", body, "0", text) == oracle.execute(b"ARGV = {...} " + body, text), text


def test_bit_operations_agree_on_both_runtimes(monkeypatch):
    body = """
        local results = {}
        for name in ("tobit bnot bswap lshift rshift arshift rol ror band bor bxor tohex"):gmatch("%a+") do
          results[#results + 1] = bit[name](ARGV[1] + 0, ARGV[2] + 0)
        end
        return results"""
    numbers = [str(n) for n in (0, 1, -1, 2.5, 3.5, 31, 33, 0x12345678, 2**31, -(2**31), 2**40 + 5)]

    def results():
        client = EngineClient(new_engine())
        return [client.answer("EVAL", body, "0", *pair) for pair in itertools.product(numbers, repeat=2)]

    expected = results()
    assert len(expected[0]) == 12
    monkeypatch.setitem(sys.modules, "lupa.luajit21", None)
    assert results() == expected
