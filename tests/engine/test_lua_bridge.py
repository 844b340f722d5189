"""The bridge between scripts and the engine: the C bridge where it was built, otherwise lupa; both behave the
same.
"""

import os
import sys
import threading
from collections.abc import Callable

import pytest

from gossamer.base import build
from gossamer.engine.engine import Engine
from gossamer.system.resources import resident_bytes
from support.in_process.engines import Killer, Ticking, new_engine
from support.sanitizer import SANITIZED

ENDLESS = b"while true do end"
KILLED = b"Script killed by user"


def evaluate(engine: Engine, *words: bytes) -> bytes:
    client = engine.new_client()
    engine.execute(client, [b"EVAL", *words])
    return client.reply.out.getvalue()


def watched_engine(serve: Callable[[], bool] = lambda: True) -> Engine:
    """An engine that kills a slow script when `serve` asks for it."""

    class Hooks(Killer):
        def serve_others(self) -> bool:
            return super().serve_others() if serve() else True

    hooks = Hooks()
    hooks.engine = new_engine(Ticking(), hooks=hooks)
    return hooks.engine


def test_a_compiled_install_has_the_c_bridge():
    assert (new_engine().scripts.sandbox().bridge is not None) == (build.compiled() or SANITIZED)


@pytest.mark.parametrize(
    ("body", "reply"),
    [
        (b"return redis.call('ECHO', 12345678901234)", b"$14\r\n12345678901234\r\n"),
        (b"return redis.call('ECHO', -7)", b"$2\r\n-7\r\n"),
        (b"return redis.call('ECHO', 0.1)", b"$3\r\n0.1\r\n"),
        (b"return redis.call('ECHO', 2^53)", b"$16\r\n9007199254740992\r\n"),
        (b"return redis.call('ECHO', -1/0)", b"$4\r\n-inf\r\n"),
        (
            b"return {tonumber('0.5'), tonumber('007'), tonumber('0x10'), tonumber('0b11') == nil}",
            b"*4\r\n:0\r\n:7\r\n:16\r\n:1\r\n",
        ),
        (b"return redis.call('ECHO', 'a\\0b')", b"$3\r\na\0b\r\n"),
        (b"return redis.call('ECHO', '')", b"$0\r\n\r\n"),
        (b"return redis.call('GET', 'none') == false", b":1\r\n"),
        (b"return type(redis.call('SET', 'k', 'v').ok)", b"$6\r\nstring\r\n"),
        (
            b"redis.call('RPUSH', 'l', 'a', 'b') return redis.call('LRANGE', 'l', 0, -1)",
            b"*2\r\n$1\r\na\r\n$1\r\nb\r\n",
        ),
        (b"return redis.call('HMGET', 'none', 'a', 'b')", b"*2\r\n$-1\r\n$-1\r\n"),
        (b"return redis.call('COMMAND', 'GETKEYS', 'GET', 'k')", b"*1\r\n$1\r\nk\r\n"),
        (b"return coroutine.wrap(function() return redis.call('ECHO', 'x') end)()", b"$1\r\nx\r\n"),
        (
            b"return {1, {2, {}}, 'x', true, false, 3.9, -3.9}",
            b"*7\r\n:1\r\n*2\r\n:2\r\n*0\r\n$1\r\nx\r\n:1\r\n$-1\r\n:3\r\n:-3\r\n",
        ),
        (b"return {1, 2, nil, 4}", b"*2\r\n:1\r\n:2\r\n"),
        (b"return {1, 2, x = 3}", b"*2\r\n:1\r\n:2\r\n"),
        (b"return {ok = 'a\\nb'}", b"+a b\r\n"),
        (b"return {ok = 'fine', more = 1}", b"+fine\r\n"),
        (b"return {{err = 'E x'}}", b"*1\r\n-E x\r\n"),
        (b"return {2^53, -2^60}", b"*2\r\n:9007199254740992\r\n:-1152921504606846976\r\n"),
    ],
)
def test_values_round_trip(body, reply):
    assert evaluate(new_engine(), body, b"0") == reply


def test_an_error_of_a_command_can_be_caught_and_the_next_script_works():
    engine = new_engine()
    body = b"local ok, e = pcall(redis.call, 'INCR', KEYS[1], 'x') return {tostring(ok), e}"
    for _ in range(3):
        assert evaluate(engine, body, b"1", b"k").startswith(b"*2\r\n$5\r\nfalse\r\n$")
        assert evaluate(engine, b"return redis.call('INCR', KEYS[1])", b"1", b"n").startswith(b":")


def test_commands_of_any_length_and_refused_ones_follow_each_other():
    body = b"""
        local lengths = {}
        for _, count in ipairs({1, 14, 15, 2, 40, 1}) do
            local words = {}
            for i = 1, count do words[i] = i + 0.5 end
            assert(redis.pcall('RPUSH', 'l', 'x', {}).err)
            lengths[#lengths + 1] = redis.call('RPUSH', 'l', unpack(words))
        end
        return table.concat(lengths, ' ') .. ' ' .. redis.call('LINDEX', 'l', -2)
    """
    assert evaluate(new_engine(), body, b"0") == b"$21\r\n1 15 30 32 72 73 40.5\r\n"


def test_the_reported_memory_follows_what_lua_counts():
    engine = new_engine()
    body = (
        b"local t = {} for i = 1, tonumber(ARGV[1]) do t[i] = {i} end return collectgarbage('count') * 1024"
    )
    sandbox = engine.scripts.sandbox()
    differences, remaining = [], []
    for count in (b"1", b"5000", b"200000", b"1"):
        differences.append(int(evaluate(engine, body, b"0", count)[1:]) - sandbox.memory_bytes())
        sandbox.collect()
        remaining.append(sandbox.memory_bytes())
    assert max(differences) - min(differences) < 1000
    assert max(remaining) - min(remaining) < 50_000


def test_an_array_as_deep_as_lua_allows_comes_back():
    body = b"local t = {} for i = 1, 1000 do t = {t} end return t"
    assert evaluate(new_engine(), body, b"0") == b"*1\r\n" * 1000 + b"*0\r\n"


def test_other_threads_keep_running_while_a_script_runs():
    started, done = threading.Event(), threading.Event()

    def work() -> None:
        started.wait(60)
        done.set()

    thread = threading.Thread(target=work)
    thread.start()

    def serve() -> bool:
        started.set()
        return done.is_set()

    assert KILLED in evaluate(watched_engine(serve), ENDLESS, b"0")
    thread.join()


def test_scripts_in_two_threads_are_both_ended():
    replies: list[bytes] = []
    both = threading.Barrier(2, timeout=60)

    def work() -> None:
        engine = watched_engine()
        evaluate(engine, b"return 1", b"0")
        both.wait()
        replies.append(evaluate(engine, ENDLESS, b"0"))

    threads = [threading.Thread(target=work) for _ in range(2)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert [KILLED in reply for reply in replies] == [True, True]


@pytest.mark.processes
@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_a_forked_process_watches_its_own_scripts():
    engine = watched_engine()
    assert KILLED in evaluate(engine, ENDLESS, b"0")
    child = os.fork()
    if child == 0:
        os._exit(0 if KILLED in evaluate(engine, ENDLESS, b"0") else 1)
    assert os.waitpid(child, 0)[1] == 0


@pytest.mark.skipif(SANITIZED or sys.platform != "linux", reason="measures glibc's allocator")
def test_a_flushed_runtime_frees_its_small_blocks():
    engine = new_engine()
    body = b"local t = {} for i = 1, 8000 do t[i] = {i, ('x'):rep(i % 160) .. i} end return #t"

    def resident_after(flushes: int) -> int:
        for _ in range(flushes):
            assert evaluate(engine, body, b"0") == b":8000\r\n"
            engine.scripts.flush()
        return resident_bytes()

    before = resident_after(5)
    assert resident_after(20) - before < 15 << 20
