"""Script source is validated by Lua 5.1, and LuaJIT reads it as Lua 5.1 would."""

import pytest

from gossamer.engine.scripts.lua_source import Source
from support.in_process.engines import new_client


@pytest.mark.parametrize(
    ("text", "spelled"),
    [
        (b"return f(x)", b"return ( f(x))"),
        (b"return 'a\\.b\\x41\\\\x'", b"return ( 'a.bx41\\\\x')"),
        (b"if a then return f(1, 2) end -- return g()", b"if a then return ( f(1, 2)) end -- return g()"),
        (b"return a, f()", b"return a, f()"),
        (b"local function q() return f() end", b"local function q() return f() end"),
        (b"return function() return f() end", b"return function() return f() end"),
        (b"x = 1e5..'' .. 0x1F..'a' .. 1.5 .. a", b"x = 1e5 ..'' .. 0x1F ..'a' .. 1.5 .. a"),
        (b"repeat return f() until x", b"repeat return ( f()) until x"),
        (b"return [[x]] .. [==[ \\x ]] ]==]", b"return ( [[x]] .. [==[ \\x ]] ]==])"),
    ],
)
def test_source_is_rewritten_where_luajit_would_parse_it_differently(text: bytes, spelled: bytes) -> None:
    assert Source(text, True).respelled() == spelled


@pytest.mark.parametrize(
    ("body", "answer"),
    [
        ("local function f(...) return arg.n + #arg end return f(7, 8, nil)", 5),
        ("local function f(a, ...) local g = function() return arg[1] end return g() end return f(7, 8)", 8),
        ("local function f(...) return select('#', ...) end return f(7, 8, nil)", 3),
        ("local function f(...) return #('a'..arg[1]) end return f(7)", 2),
        ("local t = {arg = 4} local function f(...) return t.arg end return f(7)", 4),
    ],
)
def test_functions_have_the_table_arg_as_in_lua(body: str, answer: int) -> None:
    assert new_client().answer("EVAL", body, "0") == answer


def test_functions_inside_keep_their_tail_calls() -> None:
    text = b"local function f(n) if n > 0 then return f(n - 1) end return 'done' end"
    assert Source(text, False).respelled() == text


@pytest.mark.parametrize(
    ("body", "problem"),
    [
        ("return 5LL", "malformed number near '5LL'"),
        ("return 0b11", "malformed number near '0b11'"),
        ("goto x", "'=' expected near 'x'"),
        ("::x::", "unexpected symbol near ':'"),
        ("return loadstring('return 7ull')()", "attempt to call a nil value"),
    ],
)
def test_luajit_extensions_are_rejected_with_the_messages_of_lua(body: str, problem: str) -> None:
    assert problem in str(new_client().answer("EVAL", body, "0"))


def test_an_error_names_the_line_of_a_call_that_is_returned() -> None:
    answer = new_client().answer("EVAL", "local x = 1\n\nreturn redis.call('NOSUCH')", "0")
    assert b"on @user_script:3." in answer  # type: ignore[operator]


def test_json_and_messagepack_of_a_table_are_the_same_in_every_process() -> None:
    client = new_client()
    table = "{name = 'x', id = 1, [3] = true, attempts = 0, data = {b = 1, a = 2}}"
    assert client.answer("EVAL", f"return cjson.encode({table})", "0") == (
        b'{"3":true,"attempts":0,"data":{"a":2,"b":1},"id":1,"name":"x"}'
    )
    packed = client.answer("EVAL", "return cmsgpack.pack({b = 1, a = 2})", "0")
    assert packed == b"\x82\xa1a\x02\xa1b\x01"


@pytest.mark.parametrize(
    ("text", "parameters", "given", "copied"),
    [
        (b"return redis.call('GET', KEYS[1])", b"KEYS,\x80a", b"redis", b""),
        (b"for i = 1, #ARGV do redis.call('GET', ARGV[i]) end", b"\x80k,ARGV", b"redis", b""),
        (b"for _, key in ipairs(KEYS) do string.len(key) end", b"KEYS,\x80a", b"string", b""),
        (b"while KEYS[1] do KEYS = {} end", b"\x80k,\x80a", b"", b""),
        (b"while KEYS[1] do local x, KEYS = 1 end", b"\x80k,\x80a", b"", b""),
        (b"while KEYS[1] do return KEYS + 1 end", b"\x80k,\x80a", b"", b""),
        (b"while redis.call do redis() end", b"\x80k,\x80a", b"", b""),
        (b"for i = 1, 2 do x.redis = y end", b"\x80k,\x80a", b"", b""),
        (b"for i = 1, 2 do f(redis.call, string.len('')) end", b"\x80k,\x80a", b"string", b"redis"),
        (b"return string.len(x..string.rep('x', 3))", b"\x80k,\x80a", b"string", b""),
        (b"-- KEYS, redis...\nredis.call('ARGV', KEYS[1], [[redis]])", b"KEYS,\x80a", b"redis", b""),
    ],
)
def test_read_only_globals_become_locals(text: bytes, parameters: bytes, given: bytes, copied: bytes) -> None:
    source = Source(text, True)
    assert not source.has_dots
    assert source.enclosed() == b"%breturn function(%b) %b%b\nend" % (
        given and b"local %b=(...).%b;" % (given, given),
        parameters,
        copied and b"local %b=%b;" % (copied, copied),
        source.respelled(),
    )


@pytest.mark.parametrize(
    "use",
    ["x = 'a'..KEYS", "return(KEYS) + 1", "KEYS[[a]]", "x = #KEYS()", "x = #KEYS^2", "local x (KEYS)()"],
)
def test_an_error_calls_keys_a_global(use: str) -> None:
    assert "global 'KEYS'" in str(new_client().answer("EVAL", f"local key = KEYS[1] {use}", "0"))


@pytest.mark.parametrize("line_break", ["\n", "\r", "\r\n", "\n\r"])
@pytest.mark.parametrize("width", [1, 200])
def test_comments_keep_their_lines(line_break: str, width: int) -> None:
    body = "-- @\n  --@ end\n\nlocal--[=[@\n]]'\n]=]x --@\nreturn--@\nredis.call('NOSUCH')--@"
    body = body.replace("@", "x" * width).replace("\n", line_break)
    assert "on @user_script:8." in str(new_client().answer("EVAL", body, "0"))


@pytest.mark.parametrize(
    "body",
    [
        "function string.len() return 7 end",
        "function --[[ ]] string.len() return 7 end",
        "function string . len() return 7 end",
        "string.len = string.len('')",
        "string.len, redis.x = string.len(''), 1",
        "string.len--[[(]] = 7",
        "string['len'] = 7",
        "string.len('') --\rstring.len = 7",
        "string.len('') --[=\nstring.len = 7 --]=]",
        "string.len('') --[==[ ]] ]=] ]==] string.len = 7",
        "string.len('\\\\') string.len = 7 --'",
        "string.len('\\'--') string.len = 7",
        "string.len([[--]]) string.len = 7",
        "string.len(1e-1) local x = 1. string.len = 7",
        "table.insert(string, 7)",
        "rawset(string, 'len', 7)",
        "local t = setmetatable({}, {__concat = function(a, b) return b end}) local s = t..string s.len = 7",
        "local f = function(t) t.len = 7 end f(string)",
        "for k, v in pairs({string}) do v.len = 7 end",
    ],
)
def test_no_script_writes_to_a_library(body: str) -> None:
    client = new_client()
    assert "readonly table" in str(client.answer("EVAL", body, "0"))
    assert client.answer("EVAL", "return string.len('abc')", "0") == 3


def test_a_script_sees_no_parameters() -> None:
    client = new_client()
    assert client.answer("EVAL", "return select('#', ...)", "1", "k", "a") == 0
    assert client.answer("EVAL", "local t = {...} return #t + #KEYS + #ARGV", "1", "k", "a") == 2


def test_a_script_with_as_many_locals_as_lua_allows_runs() -> None:
    names = ", ".join(f"a{i}" for i in range(196))
    body = f"local {names} = 1 for i = 1, 2 do redis.call('ECHO', KEYS[1]) end return a0"
    assert new_client().answer("EVAL", body, "1", "k") == 1


def test_the_added_locals_are_not_accessible() -> None:
    client = new_client()
    for body in (
        "for i = 1, 2 do redis.call = 1 end",
        "for i = 1, 2 do string.len = 1 end",
        "for i = 1, 2 do redis = 1 end",
    ):
        assert "readonly table" in str(client.answer("EVAL", body, "0"))
