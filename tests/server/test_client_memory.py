"""The memory of clients: counted when it changes, and limited while a reply grows."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from support.sanitizer import SANITIZED
from support.servers import ServerProcess, start_gossamer, wait_until

pytestmark = pytest.mark.processes

MB = 1 << 20
VALUE = "x" * (MB // 4)
COPIES = 240  # 60 MB
OUTPUT_LIMIT = ("client-output-buffer-limit", "normal 2mb 0 0 pubsub 2mb 0 0", "maxmemory-clients", "0")
CLIENTS_LIMIT = ("client-output-buffer-limit", "normal 0 0 0 pubsub 0 0 0", "maxmemory-clients", "2mb")
NO_LIMIT = ("client-output-buffer-limit", "normal 0 0 0 pubsub 0 0 0", "maxmemory-clients", "0")

either_limit = pytest.mark.parametrize("limit", [OUTPUT_LIMIT, CLIENTS_LIMIT], ids=["output", "clients"])
measures_peak = pytest.mark.skipif(sys.platform != "linux" or SANITIZED, reason="reads the peak RSS in /proc")


@pytest.fixture(scope="module")
def process() -> Iterator[ServerProcess]:
    with start_gossamer("redis:8.8") as server:
        yield server


@pytest.fixture
def server(process):
    with process.client() as client:
        client.call("CONFIG", "SET", *NO_LIMIT, "maxmemory", "0", "maxmemory-policy", "allkeys-lru")
        client.pipeline([("FLUSHALL",), ("CONFIG", "RESETSTAT")])
    return process


@pytest.fixture
def admin(server):
    with server.client() as client:
        client.call("CLIENT", "NO-EVICT", "ON")
        yield client


def figure(client, name):
    return int(client.info("everything")[name])


class PeakGrowth:
    """By how many bytes the server's resident memory has been above what it is now."""

    def __init__(self, server):
        with server.client() as client:
            client.call("MEMORY", "PURGE")
        self.directory = Path(f"/proc/{server.pid}")
        try:
            (self.directory / "clear_refs").write_text("5")
        except OSError:
            pytest.skip("the peak RSS cannot be reset here")
        self.before = self.peak()

    def peak(self):
        return int((self.directory / "status").read_text().split("VmHWM:")[1].split()[0]) * 1024

    def bytes(self):
        return self.peak() - self.before


def each(*words):
    """Each `#` becomes a number only in the test: what collection allocates slows the fork of every other file."""
    return [words] * COPIES


STRING = [("SET", "k", VALUE)]
STREAM = [*each("XADD", "s", "#-1", "f", VALUE), ("XGROUP", "CREATE", "s", "g", "0")]
HASH = each("HSET", "h", *[word for i in range(16) for word in (f"#:{i}", VALUE[: MB // 64])])
JSON = [("JSON.SET", "j", "$", f'["{VALUE}"]')]
REPEAT = f"local t = {{}} for i = 1, {COPIES} do t[i] = ARGV[1] end"
LARGE_REPLIES = {
    "get": ([("SETRANGE", "k", str(60 * MB), "x")], ("GET", "k")),
    "mget": (STRING, ("MGET", *["k"] * COPIES)),
    "hmget": ([("HSET", "h", "f", VALUE)], ("HMGET", "h", *["f"] * COPIES)),
    "sort": ([*STRING, *[("RPUSH", "l", "k")] * COPIES], ("SORT", "l", "BY", "nosort", "GET", "*")),
    "lrange": (each("RPUSH", "l", VALUE), ("LRANGE", "l", "0", "-1")),
    "xrange": (STREAM, ("XRANGE", "s", "-", "+")),
    "xread": (STREAM, ("XREAD", "COUNT", "1", "STREAMS", *["s"] * COPIES, *["0"] * COPIES)),
    "xreadgroup": (STREAM, ("XREADGROUP", "GROUP", "g", "c", "STREAMS", "s", ">")),
    "xinfo": (STREAM, ("XINFO", "STREAM", "s", "FULL", "COUNT", "0")),
    "hgetall": (HASH, ("HGETALL", "h")),
    "hvals": (HASH, ("HVALS", "h")),
    "smembers": (each("SADD", "s", "#" + VALUE), ("SMEMBERS", "s")),
    "zrange": (each("ZADD", "z", "#", "#" + VALUE), ("ZRANGE", "z", "0", "-1", "WITHSCORES")),
    "script": ([("EVAL", "return 1", "0")], ("EVAL", REPEAT + " return t", "0", VALUE)),
    "script map": ([("EVAL", "return 1", "0")], ("EVAL", REPEAT + " return {map={k=t}}", "0", VALUE)),
    "json.mget": (JSON, ("JSON.MGET", *["j"] * COPIES, "$")),
    "json.get": ([("JSON.SET", "j", "$", "[" * 100 + f'"{VALUE}"' + "]" * 100)], ("JSON.GET", "j", "$..*")),
    "json.get indent": ([("JSON.SET", "j", "$", str([0] * COPIES))], ("JSON.GET", "j", "INDENT", VALUE)),
}


@pytest.mark.sample(6)
@measures_peak
@pytest.mark.parametrize("name", LARGE_REPLIES)
def test_a_reply_stops_growing_at_the_limit(server, admin, name):
    fill, request = LARGE_REPLIES[name]
    for number, words in enumerate(fill, 1):
        admin.call(*(word.replace("#", str(number)) for word in words))
    for limit, counter in (
        (OUTPUT_LIMIT, "client_output_buffer_limit_disconnections"),
        (CLIENTS_LIMIT, "evicted_clients"),
    ):
        admin.pipeline([("CONFIG", "SET", *limit), ("XGROUP", "SETID", "s", "g", "0")])
        growth = PeakGrowth(server)
        with server.client() as client, pytest.raises(OSError):
            client.call(*request)
        assert figure(admin, counter) == 1
        assert growth.bytes() < 25 * MB


@measures_peak
@either_limit
def test_a_transaction_over_the_limit_runs_all_its_writes(server, admin, limit):
    admin.pipeline([*STRING, ("CONFIG", "SET", *limit)])
    growth = PeakGrowth(server)
    with server.client() as client:
        client.pipeline([("MULTI",), *[("GET", "k"), ("INCR", "n"), ("INCR", "k")] * COPIES])
        with pytest.raises(OSError):
            client.call("EXEC")
    assert admin.call("GET", "n").plain() == b"%d" % COPIES
    assert growth.bytes() < 25 * MB


@measures_peak
@either_limit
@pytest.mark.parametrize(
    "listen", [("SUBSCRIBE", "c"), ("PSUBSCRIBE", "*"), ("MONITOR",)], ids=lambda w: w[0]
)
def test_what_one_script_sends_to_a_subscriber_stops_at_the_limit(server, admin, limit, listen):
    admin.pipeline([("EVAL", "return 1", "0"), ("CONFIG", "SET", *limit)])
    with server.client() as listener:
        listener.call(*listen)
        growth = PeakGrowth(server)
        script = f"for i = 1, {COPIES} do redis.call('PUBLISH', 'c', ARGV[1]) end return 7"
        assert admin.call("EVAL", script, "0", VALUE).plain() == 7
        assert len(listener.read_to_end(20.0)) <= 1  # a monitor has seen MEMORY PURGE
    assert growth.bytes() < 25 * MB


@either_limit
def test_a_reply_that_the_client_turned_off_does_not_close_it(server, admin, limit):
    admin.pipeline([*STRING, ("CONFIG", "SET", *limit)])
    with server.client() as client:
        client.send_raw(b"CLIENT REPLY SKIP\r\nMGET" + b" k" * 20 + b"\r\n")
        assert client.call("GET", "k").plain() == VALUE.encode()


@either_limit
def test_replies_below_the_limit_arrive_intact(server, admin, limit):
    members = [b"%04d" % i + b"x" * 1000 for i in range(700)]
    admin.call("ZADD", "z", *[word for i, member in enumerate(members) for word in (str(i), member)])
    admin.call("CONFIG", "SET", *limit)
    with server.client() as client:
        assert client.call("ZRANGE", "z", "3", "-2").plain() == members[3:-1]
        assert client.call("ZRANGE", "z", "3", "-2", "REV", "WITHSCORES").plain() == [
            word for i in range(696, 0, -1) for word in (members[i], b"%d" % i)
        ]
        script = "return {redis.call('ZRANGE', 'z', 0, -1), {ok='fine'}}"
        assert client.call("EVAL", script, "0").plain() == [members, b"fine"]


def fill_cache(admin):
    admin.call("DEBUG", "POPULATE", "2000", "key", "1000")
    admin.call("SET", "k", VALUE)
    admin.call("CONFIG", "SET", "maxmemory", str(figure(admin, "used_memory") + 5 * MB))


@either_limit
def test_a_dropped_client_evicts_nothing(server, admin, limit):
    fill_cache(admin)
    admin.call("CONFIG", "SET", *limit)
    with server.client() as client:
        # The sleep lets the cron's second end while the reply is in the buffer.
        client.pipeline([("MULTI",), *[("GET", "k")] * 60, ("DEBUG", "SLEEP", "1.1")])
        with pytest.raises(OSError):
            client.call("EXEC")
    admin.call("SET", "next", "write")
    assert (figure(admin, "evicted_keys"), admin.call("DBSIZE").plain()) == (0, 2002)


@pytest.mark.parametrize(
    "sent",
    [
        b"MGET" + b" k" * 160 + b"\r\n",
        b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$30000000\r\n" + b"x" * 20 * MB,
        b"MULTI\r\n" + (b"*2\r\n$4\r\nECHO\r\n$1000000\r\n" + b"x" * 1_000_000 + b"\r\n") * 20,
    ],
    ids=["output", "query", "queue"],
)
def test_memory_of_a_client_counts_until_it_leaves(server, admin, sent):
    fill_cache(admin)
    admin.pipeline([("CONFIG", "SET", "maxmemory-policy", "noeviction"), ("DEBUG", "PAUSE-CRON", "1")])
    try:
        with server.client() as client:
            client.send_raw(sent)
            wait_until(lambda: "OOM" in repr(admin.call("SET", "a", "b")))
        wait_until(lambda: admin.call("CLIENT", "LIST").plain().count(b"\n") == 1)
        assert admin.call("SET", "a", "b").plain() == b"OK"
    finally:
        admin.call("DEBUG", "PAUSE-CRON", "0")


def test_an_argument_is_not_counted_again_once_it_is_stored(server, admin):
    fill_cache(admin)
    admin.pipeline([("SET", "large", "x" * 3 * MB), ("SET", "next", "write")])
    assert figure(admin, "evicted_keys") == 0


def test_an_argument_that_is_only_announced_evicts_nothing(server, admin):
    fill_cache(admin)
    with server.client() as client:
        client.send_raw(b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$400000000\r\nx")
        wait_until(lambda: b"tot-mem=4000" in admin.call("CLIENT", "LIST").plain())
        admin.call("SET", "next", "write")
        assert figure(admin, "evicted_keys") == 0


def test_memory_that_a_flush_of_functions_freed_is_available_at_once(server, admin):
    library = "#!lua name=l\nlocal t; redis.register_function('f', function() t = string.rep('x', 2e7) end)"
    admin.pipeline([("FUNCTION", "LOAD", library), ("FCALL", "f", "0")])
    wait_until(lambda: figure(admin, "used_memory") > 18 * MB)
    fill_cache(admin)
    admin.call("SET", "large", "x" * 4 * MB)
    admin.pipeline([("FUNCTION", "FLUSH", "SYNC"), ("SETRANGE", "more", str(8 * MB), "x"), ("SET", "a", "b")])
    assert figure(admin, "evicted_keys") == 0


@pytest.mark.parametrize("cause", ["expiry", "eviction"])
def test_a_group_reader_is_woken_when_the_server_removes_its_stream(server, admin, cause):
    admin.call("XGROUP", "CREATE", "s", "g", "$", "MKSTREAM")
    with server.client() as reader:
        reader.send_raw(b"XREADGROUP GROUP g c BLOCK 0 STREAMS s >\r\n")
        wait_until(lambda: figure(admin, "blocked_clients") == 1)
        admin.call(*(("PEXPIRE", "s", "50") if cause == "expiry" else ("CONFIG", "SET", "maxmemory", "1")))
        assert "NOGROUP" in repr(reader.read(20.0))


def test_a_reader_on_a_replica_is_woken_by_a_full_sync(server, admin):
    admin.pipeline([("XADD", "s", "1-1", "f", "v"), ("CONFIG", "SET", "repl-diskless-sync-delay", "0")])
    admin.call("CONFIG", "SET", "repl-ping-replica-period", "3600")  # a PING would wake the reader too
    admin.call("CONFIG", "SET", "requirepass", "secret")
    try:
        with start_gossamer("redis:8.8", "--replicaof", "127.0.0.1", str(server.port)) as replica:
            with replica.client() as reader, replica.client() as other:
                reader.send_raw(b"XREAD BLOCK 0 STREAMS s 0\r\n")
                wait_until(lambda: figure(other, "blocked_clients") == 1)
                other.call("CONFIG", "SET", "masterauth", "secret")
                assert reader.read(30.0).plain() == [[b"s", [[b"1-1", [b"f", b"v"]]]]]
                assert figure(other, "total_net_repl_input_bytes") > 100
                assert figure(admin, "total_net_repl_output_bytes") > 100
    finally:
        admin.call("CONFIG", "SET", "requirepass", "")
