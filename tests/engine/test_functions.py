"""Function libraries and what scripts may do, where the real servers' rules are easy to miss."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from gossamer.base.compat import REDIS_70, REDIS_72, VALKEY_80, Compat
from support.in_process.engines import new_client, new_engine

Call = Callable[..., bytes]
COMPATS = (REDIS_70, REDIS_72, VALKEY_80)


def make_call(compat: Compat = REDIS_70) -> Call:
    engine = new_engine(compat=compat)
    client = engine.new_client()

    def call(*words: str) -> bytes:
        engine.begin_iteration()
        engine.execute(client, [word.encode() for word in words])
        answer = client.reply.out.getvalue()
        client.reply.out.truncate(0)
        return answer

    return call


def library(first_line: str, *names: str) -> str:
    registered = [f"redis.register_function('{name}', function() return '{name}' end)" for name in names]
    return "\n".join([first_line, *registered])


def test_functions_are_found_in_any_case_and_libraries_are_not() -> None:
    call = make_call()
    assert call("FUNCTION", "LOAD", library("#!lua name=Lib", "One")) == b"$3\r\nLib\r\n"
    assert call("FCALL", "oNE", "0") == b"$3\r\nOne\r\n"
    assert (
        call("FUNCTION", "LOAD", library("#!lua name=lib", "ONE")) == b"-ERR Function ONE already exists\r\n"
    )
    assert call("FUNCTION", "DELETE", "LIB") == b"-ERR Library not found\r\n"
    assert call("FUNCTION", "LOAD", "REPLACE", library("#!lua name=Lib", "ONE")) == b"$3\r\nLib\r\n"
    assert call("FCALL", "one", "0") == b"$3\r\nONE\r\n"
    assert call("FUNCTION", "DELETE", "Lib") == b"+OK\r\n"
    assert call("FCALL", "one", "0") == b"-ERR Function not found\r\n"


@pytest.mark.parametrize(
    ("first_line", "reply"),
    [
        ('#!lua name="quoted"', b"$6\r\nquoted\r\n"),
        ("#!lua 'name=quoted'", b"$6\r\nquoted\r\n"),
        ('#!lua name="open', b"-ERR Invalid library metadata\r\n"),
        ("#! name=none", b"-ERR Engine '' not found\r\n"),
    ],
)
def test_the_first_line_of_a_library_is_split_as_a_line_of_configuration(
    first_line: str, reply: bytes
) -> None:
    assert make_call()("FUNCTION", "LOAD", library(first_line, "f")) == reply


def test_a_script_that_only_reads_may_not_publish() -> None:
    call = make_call()
    for script in ("return redis.call('publish', 'c', 'm')", "return redis.call('pfcount', 'k')"):
        assert call("EVAL_RO", script, "0").startswith(b"-ERR Write commands are not allowed")


def test_as_many_values_as_in_redis_can_be_unpacked_into_a_command() -> None:
    call = make_call()
    filled = "local t = {} for i = 1, %d do t[i] = i end return redis.call('rpush', 'l', unpack(t))"
    assert call("EVAL", filled % 7999, "0") == b":7999\r\n"
    assert b"too many results to unpack" in call("EVAL", filled % 8000, "0")
    assert call("LINDEX", "l", "-1") == b"$4\r\n7999\r\n"


def test_the_metatable_of_the_globals_can_be_seen_and_not_changed() -> None:
    call = make_call()
    assert call("EVAL", "return type(getmetatable(_G))", "0") == b"$5\r\ntable\r\n"
    assert b"Attempt to modify a readonly table" in call("EVAL", "getmetatable(_G).__index = {}", "0")


@pytest.mark.parametrize("compat", COMPATS)
def test_a_script_may_not_block_on_a_stream_before_7_4(compat: Compat) -> None:
    call = make_call(compat)
    reply = call("EVAL", "return redis.call('xread', 'BLOCK', 0, 'STREAMS', 's', '$')", "1", "s")
    if not compat.since_74:
        assert b"xread command is not allowed with BLOCK option from scripts" in reply
    else:
        assert reply == b"$-1\r\n"


@pytest.mark.parametrize("compat", COMPATS)
def test_a_script_gets_an_unordered_set_sorted(compat: Compat) -> None:
    call = make_call(compat)
    call("SADD", "s", "b", "aa", "c", "a")
    assert (
        call("EVAL", "return table.concat(redis.call('sort', 's', 'by', '_'), ' ')", "0")
        == b"$8\r\na aa b c\r\n"
    )


def test_flags_are_listed_in_a_fixed_order() -> None:
    call = make_call()
    flags = "'allow-stale', 'allow-oom', 'no-writes'"
    code = f"redis.register_function{{function_name='f', callback=function() end, flags={{{flags}}}}}"
    call("FUNCTION", "LOAD", f"#!lua name=lib\n{code}")
    assert b"+no-writes\r\n+allow-oom\r\n+allow-stale\r\n" in call("FUNCTION", "LIST")


def test_an_error_in_a_tail_call_is_counted_once() -> None:
    call = make_call()
    code = "#!lua name=l\nredis.register_function('f', function() return redis.call('INCRBY', 'k', 'x') end)"
    call("FUNCTION", "LOAD", code)
    assert call("FCALL", "f", "0").startswith(b"-ERR value is not an integer")
    assert b"errorstat_ERR:count=1\r\n" in call("INFO", "errorstats")


def test_restore_with_flush_replaces_every_library_or_none() -> None:
    client = new_client()
    client.call("FUNCTION", "LOAD", library("#!lua name=dumped", "shared"))
    payload = client.answer("FUNCTION", "DUMP")
    client.call("FUNCTION", "FLUSH")
    client.call("FUNCTION", "LOAD", library("#!lua name=first", "shared"))
    client.call("FUNCTION", "LOAD", library("#!lua name=second", "own"))
    before = client.answer("FUNCTION", "DUMP")
    assert client.call("FUNCTION", "RESTORE", payload[1:], "FLUSH").is_error
    assert b"shared already exists" in client.answer("FUNCTION", "RESTORE", payload, "REPLACE")
    assert client.answer("FUNCTION", "DUMP") == before
    assert client.answer("FUNCTION", "RESTORE", payload, "FLUSH") == b"OK"
    assert client.answer("FUNCTION", "DUMP") == payload
    assert client.answer("FCALL", "shared", 0) == b"shared"
    assert client.answer("FCALL", "own", 0) == b"-ERR Function not found\r\n"
