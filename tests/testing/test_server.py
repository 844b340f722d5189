"""`gossamer.Server`: a server in this process does what one of its own does, and nothing to the process."""

from __future__ import annotations

import asyncio
import gc
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

import gossamer
from gossamer.base.errors import CommandError
from support.in_process.kit import frozen_in_2012
from support.sanitizer import SANITIZED
from support.servers import wait_until


@pytest.fixture
def server() -> Iterator[gossamer.Server]:
    with gossamer.Server() as started:
        yield started


def state_of_process() -> dict[str, object]:
    resource = pytest.importorskip("resource")
    return {
        "directory": os.getcwd(),
        "threads": threading.enumerate(),
        "descriptors": resource.getrlimit(resource.RLIMIT_NOFILE),
        "open": sorted(os.listdir("/dev/fd")),
        "signals": [signal.getsignal(number) for number in (signal.SIGTERM, signal.SIGINT, signal.SIGPIPE)],
        "collector": gc.isenabled(),
        "umask": os.umask(os.umask(0o22)),
    }


def test_a_server_leaves_the_process_as_it_was(capfd: pytest.CaptureFixture[str]) -> None:
    os.umask(0o22)
    gc.collect()  # closes what earlier tests have dropped
    before = state_of_process()
    with gossamer.Server(maxclients=100_000, appendonly=True) as server:
        client = server.client()
        client.set("a", 1)
        client.bgsave()
        client.bgrewriteaof()
        assert redis.Redis.from_url(server.url).get("a") == b"1"
        place = server.directory
        assert {"dump.rdb", "appendonlydir"} <= set(os.listdir(place))
    gc.collect()
    assert state_of_process() == before
    assert not os.path.exists(place)
    assert capfd.readouterr() == ("", "")


def test_the_same_server_answers_with_and_without_a_socket(server: gossamer.Server) -> None:
    with redis.Redis.from_url(server.url) as outside, server.client() as inside:
        outside.set("a", "from outside")
        assert inside.get("a") == b"from outside"
        subscription = outside.pubsub()
        subscription.subscribe("news")
        assert subscription.get_message(timeout=10)["type"] == "subscribe"
        inside.publish("news", "hello")
        assert subscription.get_message(timeout=10)["data"] == b"hello"


def test_a_blocked_client_is_served_by_another_thread(server: gossamer.Server) -> None:
    waiting, pushing = server.client(), server.client()

    def push() -> None:
        wait_until(lambda: server.execute("CLIENT", "LIST").count(b"flags=b"), pause_s=0.001)
        pushing.rpush("queue", "job")

    thread = threading.Thread(target=push)
    thread.start()
    assert waiting.blpop(["queue"], timeout=30) == (b"queue", b"job")
    thread.join()


def test_a_wait_ends_when_its_time_is_over(server: gossamer.Server) -> None:
    assert server.client().blpop(["queue"], timeout=0.01) is None


def test_a_client_gives_up_when_its_own_time_is_over(server: gossamer.Server) -> None:
    client = server.client(socket_timeout=0.01, retry=None)
    with pytest.raises(redis.TimeoutError):
        client.blpop(["queue"], timeout=30)


def test_the_clock_moves_on_request(server: gossamer.Server) -> None:
    client = server.client()
    client.set("session", "x", ex=1800)
    server.clock.shift(1799)
    assert client.get("session") == b"x"
    server.clock.shift(1)
    assert client.get("session") is None


def test_expired_keys_are_published_to_subscribers(server: gossamer.Server) -> None:
    client = server.client()
    client.config_set("notify-keyspace-events", "Ex")
    subscription = client.pubsub()
    subscription.psubscribe("__keyevent@*__:expired")
    subscription.get_message()
    client.set("session", "x", px=50)
    message = subscription.get_message(timeout=30)
    assert message is not None and message["data"] == b"session"


def test_asyncio_clients_wait_and_are_served(server: gossamer.Server) -> None:
    async def scenario() -> None:
        async with server.async_client() as client, server.async_client() as other:
            await client.set("a", 1)
            assert await client.get("a") == b"1"
            assert await client.blpop(["queue"], timeout=0.01) is None
            waiting = asyncio.ensure_future(client.blpop(["queue"], timeout=30))
            await asyncio.sleep(0)
            await other.rpush("queue", "job")
            assert await waiting == (b"queue", b"job")
            async with client.pubsub() as subscription:
                await subscription.subscribe("news")
                await other.publish("news", "hello")
                received = [await subscription.get_message(timeout=30) for _ in range(2)]
                assert [message["data"] for message in received] == [1, b"hello"]

    asyncio.run(scenario())


def test_a_command_fails_as_often_as_asked(server: gossamer.Server) -> None:
    client = server.client(retry=Retry(NoBackoff(), 3), retry_on_error=[redis.BusyLoadingError])
    client.set("a", 1)
    with server.fail("GET", "LOADING", times=2) as get:
        assert client.get("a") == b"1"
    assert (get.call_count, get.fail_count) == (3, 2)
    with server.fail("*", "OOM", after=1):
        client.set("a", 2)
        with pytest.raises(redis.ResponseError, match="maxmemory"):
            client.set("a", 3)
    assert client.get("a") == b"2"


def test_a_command_may_lose_the_connection(server: gossamer.Server) -> None:
    client = server.client(retry=None)
    with server.fail("INCRBY", "CLOSE"), pytest.raises(redis.ConnectionError):
        client.incr("n")
    assert client.incr("n") == 1


def test_randomness_follows_the_seed() -> None:
    def failures(seed: int) -> list[bool]:
        with gossamer.Server(seed=seed) as server, server.fail("PING", "BUSY", chance=0.5):
            return [fails(server) for _ in range(50)]

    def fails(server: gossamer.Server) -> bool:
        try:
            server.execute("PING")
        except CommandError:
            return True
        return False

    assert failures(1) == failures(1) != failures(2)


def test_rollback_brings_everything_back(server: gossamer.Server) -> None:
    client = server.client()
    client.set("a", 1, ex=100)
    client.rpush("list", *range(1000))
    client.function_load("#!lua name=lib\nredis.register_function('f', function() return 7 end)")
    client.acl_setuser("ann", enabled=True, passwords=["+secret"], keys=["*"], commands=["+get"])
    snapshot = server.snapshot()
    client.flushall()
    client.function_flush()
    client.acl_deluser("ann")
    client.acl_setuser("bob")
    client.config_set("maxmemory", 1 << 30)
    server.rollback(snapshot)
    assert client.get("a") == b"1" and 90 < client.ttl("a") <= 100
    assert client.llen("list") == 1000
    assert client.fcall("f", 0) == 7
    assert client.acl_users() == ["ann", "default"]
    assert client.config_get("maxmemory") == {"maxmemory": "0"}
    assert redis.Redis.from_url(server.url, username="ann", password="secret").get("a") == b"1"


def test_rollback_unblocks_a_client_waiting_for_a_restored_key(server: gossamer.Server) -> None:
    client = server.client()
    client.rpush("queue", "job")
    snapshot = server.snapshot()
    client.delete("queue")
    with server.connect() as waiting:
        waiting.settimeout(10)
        waiting.sendall(b"BLPOP queue 0\r\n")
        server.rollback(snapshot)
        assert waiting.recv(100) == b"*2\r\n$5\r\nqueue\r\n$3\r\njob\r\n"


def test_rollback_holds_in_the_append_only_file() -> None:
    with gossamer.Server(appendonly=True, appendfsync="always") as server:
        client = server.client()
        client.set("a", "kept")
        snapshot = server.snapshot()
        client.set("a", "undone")
        server.rollback(snapshot)
        client.set("b", 1)
        server.kill()
        server.restart()
        assert client.mget("a", "b") == [b"kept", b"1"]


def test_a_blocked_client_loses_its_connection_when_the_server_stops() -> None:
    server = gossamer.Server().start()
    client = server.client(retry=Retry(NoBackoff(), 3))
    heard: list[Exception] = []

    def wait() -> None:
        try:
            client.blpop(["queue"], timeout=0)
        except redis.ConnectionError as error:
            heard.append(error)

    thread = threading.Thread(target=wait)
    thread.start()
    wait_until(server.busy_clients, pause_s=0.001)
    server.stop()
    thread.join(30)
    assert heard and not thread.is_alive()


def test_a_killed_server_comes_back_with_what_was_saved(server: gossamer.Server) -> None:
    client = redis.Redis.from_url(server.url)
    client.set("a", "saved")
    client.save()
    client.set("a", "lost")
    server.kill()
    with pytest.raises(redis.ConnectionError):
        redis.Redis.from_url(server.url, retry=None).ping()
    server.restart()
    assert client.get("a") == b"saved"


def test_reset_leaves_nothing(server: gossamer.Server) -> None:
    url = server.url
    client = redis.Redis.from_url(url)
    client.set("a", 1)
    client.config_set("maxmemory", 1 << 30)
    server.clock.shift(3600)
    server.reset()
    assert server.url == url
    assert client.dbsize() == 0
    assert client.config_get("maxmemory") == {"maxmemory": "0"}
    assert abs(client.time()[0] - time.time()) < 60


def test_a_server_begins_with_the_data_it_is_given(tmp_path: Path) -> None:
    with gossamer.Server(appendonly=True, appendfsync="always") as server:
        server.client().set("a", 1)
        server.client().save()
        shutil_copy(server.directory, tmp_path)
    with gossamer.Server(data=tmp_path / "dump.rdb") as from_dump:
        assert from_dump.client().get("a") == b"1"
    with gossamer.Server(data=tmp_path, appendonly=True) as from_aof:
        assert from_aof.client().get("a") == b"1"


def shutil_copy(source: str, target: Path) -> None:
    import shutil

    shutil.copytree(source, target, dirs_exist_ok=True)


BESIDE_ANOTHER_LUA = """
import lupa
with lupa.allow_lua_module_loading():
    import lupa.lua51
import gossamer
with gossamer.Server() as server:
    print(server.execute("EVAL", "return cjson.encode({1, ARGV[1]})", 0, "a"))
"""


@pytest.mark.processes
@pytest.mark.skipif(SANITIZED, reason="needs RTLD_DEEPBIND, which AddressSanitizer refuses")
def test_scripts_run_beside_another_lua_that_the_program_has_loaded() -> None:
    said = subprocess.run(
        [sys.executable, "-c", BESIDE_ANOTHER_LUA], capture_output=True, text=True, check=True
    )
    assert said.stdout == "b'[1,\"a\"]'\n"


@pytest.mark.slow
def test_users_and_directives_are_arguments() -> None:
    users = {"default": "off", "ann": "on >secret ~* +@all"}
    with gossamer.Server(
        users=users, maxmemory="10mb", save=[(60, 1), (3600, 5)], compat="valkey:8.0"
    ) as server:
        with pytest.raises(redis.AuthenticationError):
            server.client().ping()
        client = server.client(username="ann", password="secret")
        assert client.config_get("maxmemory") == {"maxmemory": "10485760"}
        assert client.config_get("save") == {"save": "60 1 3600 5"}
        assert client.info("server")["server_name"] == "valkey"


@pytest.mark.processes
@pytest.mark.parametrize("process", [False, True])
def test_certificates_of_trustme_are_accepted(process: bool) -> None:
    trustme = pytest.importorskip("trustme")
    with gossamer.Server(tls=trustme.CA(), process=process) as server:
        assert server.url.startswith("rediss://")
        with redis.Redis.from_url(server.url) as client:
            assert client.ping()
        with pytest.raises(redis.ConnectionError):
            redis.Redis(port=server.port).ping()
    with gossamer.Server(tls=trustme.CA().issue_cert("localhost"), process=process) as server:
        assert redis.Redis.from_url(server.url, ssl_cert_reqs="none").ping()


def test_a_fatal_durability_error_ends_the_server_and_not_the_process(server: gossamer.Server) -> None:
    client = server.client(retry=None)
    with pytest.raises(redis.ConnectionError):
        client.shutdown(nosave=True)
        client.ping()
    server.restart()
    assert client.ping()


def test_the_server_follows_a_frozen_clock(server: gossamer.Server) -> None:
    client = server.client()
    with frozen_in_2012() as frozen:
        client.set("session", "x", ex=60)
        assert client.time() == (1326499200, 0)
        frozen.tick(61)
        assert client.get("session") is None
    assert abs(client.time()[0] - time.time()) < 60


def test_waits_end_while_the_clock_is_frozen() -> None:
    with frozen_in_2012(), gossamer.Server() as server:
        assert server.client().time() == (1326499200, 0)
        assert server.client().blpop(["queue"], timeout=0.05) is None
        with pytest.raises(redis.TimeoutError):
            server.client(socket_timeout=0.01, retry=None).blpop(["queue"], timeout=30)


def test_short_replies_come_in_order_with_all_others(server: gossamer.Server) -> None:
    client = server.client()
    with client.pipeline(transaction=False) as pipeline:
        for words in (
            "SET a x",
            "GET a",
            "LRANGE none 0 -1",
            "INCR n",
            "GET none",
            "HSET h f v",
            "HGETALL h",
        ):
            queue: Any = pipeline.execute_command
            queue(*words.split())
        assert pipeline.execute() == [True, b"x", [], 1, None, 1, {b"f": b"v"}]
    assert client.get("a") == b"x"
    with pytest.raises(redis.ResponseError):
        client.incr("a")
    assert [client.get("a"), client.incr("n"), client.hgetall("h"), client.get("a")] == [
        b"x",
        2,
        {b"f": b"v"},
        b"x",
    ]
    assert server.client(decode_responses=True).get("a") == "x"


def test_a_fault_without_an_error_only_delays(server: gossamer.Server) -> None:
    with server.fail("GET", "", delay=0.01) as fault:
        assert server.client().get("a") is None
    assert (fault.call_count, fault.fail_count) == (1, 0)


def test_faults_end_in_any_order(server: gossamer.Server) -> None:
    first, _, third = [server.fail("GET", f"ERR number {n}") for n in (1, 2, 3)]
    first.end()
    third.end()
    with pytest.raises(CommandError, match="number 2"):
        server.execute("GET", "a")
    server.fail("*")
    server.end_faults()
    assert server.execute("GET", "a") is None


def test_shifts_add_up_exactly(server: gossamer.Server) -> None:
    client = server.client()
    server.clock.stop()
    for _ in range(2):
        client.set("a", 1, ex=10)
        for _ in range(999):
            server.clock.shift(0.01)
        assert client.pttl("a") == 10
        server.clock.shift(0.01)
        assert client.get("a") is None
