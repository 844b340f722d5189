"""The shortcuts of `gossamer.open()` behave as redis-py does: a plain client on the same socket is the oracle."""

import asyncio
import inspect
import itertools
import os
import socket
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import Mock

import pytest
import redis
import redis.asyncio
from redis.backoff import NoBackoff
from redis.retry import Retry

import gossamer
from gossamer.embedded.shortcuts import commands
from support.servers import wait_until

pytestmark = pytest.mark.processes

PROTOCOLS = [{}] if redis.VERSION < (5,) else [{"protocol": 2}, {"protocol": 3}]
OPTIONS = [
    {},
    {"decode_responses": True},
    {"decode_responses": True, "encoding": "latin-1", "db": 3, "client_name": "app"},
    {"decode_responses": True, "encoding_errors": "replace", "socket_timeout": 30},
    {"health_check_interval": 1},
    {"single_connection_client": True},
    {"max_connections": 1 << 20},
]
LARGE = b"x\r\n" * 100_000
CALLS = [
    lambda db: db.flushall(),
    lambda db: db.set("text", "é\r\n"),
    lambda db: db.get("text"),
    lambda db: db.get("missing"),
    lambda db: db.set("binary", b"\xff"),
    lambda db: db.get("binary"),
    lambda db: db.dump("text"),
    lambda db: db.set("large", LARGE),
    lambda db: db.mget("text", "large", "missing"),
    lambda db: db.mget([]),
    lambda db: db.set("view", memoryview(b"abc")),
    lambda db: db.set("none", None),
    lambda db: db.set("flag", True),
    lambda db: db.set("surrogate", "\ud800"),
    lambda db: db.incrby("n", -(2**63)),
    lambda db: db.incrbyfloat("f", 0.1),
    lambda db: db.incr("text"),
    lambda db: db.hset("hash", mapping={"a": 1, b"b": 2.5}),
    lambda db: db.hgetall("hash"),
    lambda db: db.sadd("set", 1, 2, 3),
    lambda db: db.smembers("set"),
    lambda db: db.zadd("zset", {"a": 1, "b": float("inf")}),
    lambda db: db.zrange("zset", 0, -1, withscores=True, score_cast_func=str),
    lambda db: db.xadd("stream", {"a": 1}, "1-1"),
    lambda db: db.xread({"stream": 0}),
    lambda db: db.blpop("list", 0.01),
    lambda db: db.eval("return {1, {err='ERR inner'}, {ok='fine'}, false}", 0),
    lambda db: db.evalsha("0" * 40, 0),
    lambda db: db.config_get("appendonly"),
    lambda db: db.client_getname(),
    lambda db: db.info("cluster"),
    lambda db: db.execute_command("get", "text"),
    lambda db: db.execute_command(b"PING"),
    lambda db: db.execute_command("NO SUCH"),
    lambda db: db.pipeline().get("text").hgetall("hash").incr("text").execute(raise_on_error=False),
    lambda db: db.pipeline(False).get("text").get("large").incr("text").smembers("set").ping().execute(False),
    lambda db: db.set_response_callback("strlen", lambda reply, **options: (reply, options)),
    lambda db: db.execute_command("STRLEN", "text", own=1),
    lambda db: db.strlen("text"),
]


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    path = tmp_path_factory.mktemp("shortcuts")
    with gossamer.open(path, appendfsync="no"):
        yield path


@pytest.fixture
def db(store, request):
    with gossamer.open(store, **getattr(request, "param", {})) as client:
        client.flushall()
        yield client


async def outcomes(client):
    found = []
    for call in CALLS:
        try:
            value = call(client)
            value = await value if inspect.isawaitable(value) else value
            found.append(repr(sorted(value)) + "set" if isinstance(value, set) else repr(value))
        except (redis.RedisError, ValueError) as error:
            found.append(repr(error))
    if isinstance(client, redis.asyncio.Redis):
        await client.connection_pool.disconnect()
    return found


@pytest.mark.parametrize("protocol", PROTOCOLS, ids=str)
@pytest.mark.parametrize("options", OPTIONS, ids=str)
def test_replies_and_errors_are_those_of_a_plain_client(store, options, protocol, monkeypatch):
    if redis.VERSION[0] == 7:  # which otherwise cannot connect to a unix socket in RESP3
        name = "activate_maint_notifications_handling_if_enabled"
        monkeypatch.setattr(redis.UnixDomainSocketConnection, name, lambda *_, **__: None)

    async def scenario(**given):
        with gossamer.open(store, **given) as ours:
            given["unix_socket_path"] = ours.socket_path
            with redis.Redis(**given) as plain:
                assert await outcomes(ours) == await outcomes(plain)
        expected = await outcomes(redis.asyncio.Redis(**given))
        async with gossamer.open_async(store, **options, **protocol) as ours:
            assert await outcomes(ours) == expected

    asyncio.run(scenario(**options, **protocol))


def test_an_ordinary_command_takes_the_shortcut(db):
    assert commands.execute(db, ("INCRBY", "n", 2), {}) == 2
    assert commands.execute(db, ("SET", "n", None), {}) is commands.DECLINED


class Interrupt(Exception):
    """As a signal handler raises it."""


@pytest.mark.parametrize(
    "db", [{}, {"max_connections": 2**31}], ids=["default pool", "unlimited pool"], indirect=True
)
@pytest.mark.parametrize("kind", [KeyboardInterrupt, Interrupt])
def test_an_interrupt_anywhere_neither_repeats_a_command_nor_misdirects_its_reply(db, kind):
    def interrupt(frame, event, argument):
        """Python runs signal handlers at the start of a function and after a call."""
        if event != "c_call" and next(places) == stop:
            raise kind

    for stop in itertools.count():
        db.ping()
        places = itertools.count()
        # The reply is late, so the pool cannot notice it before the next command.
        script = "for i = 1, 3e6 do end return redis.call('incr', KEYS[1])"
        try:
            sys.setprofile(interrupt)
            assert db.execute_command("EVAL", script, 1, f"n{stop}") == 1
            sys.setprofile(None)
            if next(places) <= stop:  # otherwise the library has swallowed the exception
                break
        except kind:
            pass
        finally:
            sys.setprofile(None)
        assert db.echo("mine") == b"mine"
        assert db.get(f"n{stop}") in (None, b"1")
    assert stop > 20
    # The pool's lock may be reentrant, so only another thread notices that an interrupt has left it locked.
    other = threading.Thread(target=db.set, args=("other", "thread"), daemon=True)
    other.start()
    other.join(60)
    assert db.get("other") == b"thread"


@pytest.mark.skipif((5,) < redis.VERSION < (5, 1), reason="it ignores socket_timeout on unix sockets")
def test_a_timeout_closes_the_connection(store, db):
    with gossamer.open(
        store, socket_timeout=5
    ) as hasty:  # the other commands must be quicker, also under load
        first = hasty.client_id()
        with pytest.raises(redis.TimeoutError):
            hasty.blpop("list", 0)
        assert hasty.client_id() != first
        wait_until(lambda: db.info("clients")["blocked_clients"] == 0)
        db.rpush("list", "kept")
        assert hasty.lrange("list", 0, -1) == [b"kept"]


def test_unread_replies_do_not_reach_the_next_command(db):
    connection = db.connection_pool.get_connection(*(["ECHO"] if redis.VERSION < (5, 3) else []))
    connection.send_packed_command([b"ECHO first\r\nECHO second\r\n"])
    assert connection.read_response() == b"first"  # the second is in the client's buffer
    db.connection_pool.release(connection)
    assert db.echo("mine") == b"mine"
    connection.send_command("ECHO", "third")
    assert connection._sock.recv(1, socket.MSG_PEEK)  # it has arrived, but is not in the buffer
    assert db.echo("mine") == b"mine"


def test_a_closed_idle_connection_is_replaced_and_a_command_in_flight_is_not_repeated(store, db):
    with gossamer.open(store) as other, ThreadPoolExecutor(1) as threads:
        assert other.client_kill_filter(_id=db.client_id()) == 1
        assert db.incr("n") == 1
        victim = db.client_id()
        blocked = threads.submit(db.blpop, "list", 0)
        wait_until(lambda: other.info("clients")["blocked_clients"] == 1)
        other.client_kill_filter(_id=victim)
        assert isinstance(blocked.exception(30), redis.ConnectionError)
        assert other.info("clients")["blocked_clients"] == 0


def test_a_disconnect_by_another_thread_ends_a_blocked_command(db):
    with ThreadPoolExecutor(1) as threads:
        blocked = threads.submit(db.blpop, "list", 0)
        wait_until(lambda: db.info("clients")["blocked_clients"] == 1)
        db.connection_pool.disconnect()
        assert isinstance(blocked.exception(30), redis.ConnectionError)
    assert db.echo("mine") == b"mine"


def test_a_disconnect_between_a_request_and_its_reply_is_a_connection_error(store):
    with gossamer.open(store, single_connection_client=True) as client:
        client.connection.send_command("BLPOP", "list", 0)
        client.connection.disconnect()
        with pytest.raises(redis.ConnectionError):
            client.connection.read_response()
        assert client.echo("mine") == b"mine"


def test_retries_that_were_asked_for_happen(store, db):
    retrying = gossamer.open(store, retry=Retry(NoBackoff(), 1), retry_on_error=[redis.ConnectionError])
    with retrying, ThreadPoolExecutor(1) as threads:
        victim = retrying.client_id()
        blocked = threads.submit(retrying.blpop, "list", 0)
        wait_until(lambda: db.info("clients")["blocked_clients"] == 1)
        db.pipeline().client_kill_filter(_id=victim).rpush("list", "a").execute()
        assert list(blocked.result(30)) == [b"list", b"a"]


@pytest.mark.skipif(redis.VERSION < (8,), reason="older pools have no limit and do not wait")
def test_threads_and_tasks_take_turns_on_few_connections(store, all_cases):
    words = [b"%d" % i for i in range(3000 if all_cases else 900)]

    async def scenario():
        async with gossamer.open_async(store, max_connections=2) as client:

            async def echo_all(part):
                return [await client.echo(word) for word in part]

            parts = [words[i::30] for i in range(30)]
            assert await asyncio.gather(*map(echo_all, parts)) == parts

    with gossamer.open(store, max_connections=2) as client, ThreadPoolExecutor(16) as threads:
        assert list(threads.map(client.echo, words)) == words
        assert len(set(threads.map(lambda _: client.client_id(), words))) <= 2
    asyncio.run(scenario())


@pytest.mark.skipif(redis.VERSION < (8,), reason="older pools have no limit and do not wait")
def test_waiting_for_a_connection_ends_after_start_timeout(store):
    with gossamer.open(store, max_connections=1, start_timeout=0.2) as client:
        with client.pubsub() as subscription:
            subscription.subscribe("news")
            with pytest.raises(redis.ConnectionError, match="No connection available"):
                client.ping()
        assert client.ping()


def test_a_cancelled_task_leaves_no_reply_behind(store):
    async def scenario():
        async with gossamer.open_async(store) as client:
            for steps in range(6):
                await client.ping()
                task = asyncio.ensure_future(client.blpop("nothing", 0.05))
                for _ in range(steps):
                    await asyncio.sleep(0)
                task.cancel()
                await asyncio.gather(task, return_exceptions=True)
                assert await client.echo("mine") == b"mine"

    asyncio.run(scenario())


@pytest.mark.skipif(not hasattr(os, "fork"), reason="needs fork()")
@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_a_forked_child_uses_its_own_connection(db):
    parents = db.client_id()
    if (child := os.fork()) == 0:
        try:
            os._exit(db.client_id() == parents)
        finally:
            os._exit(2)
    assert os.waitpid(child, 0)[1] == 0
    assert db.client_id() == parents


@pytest.mark.parametrize("protocol", PROTOCOLS, ids=str)
def test_messages_arrive_in_order(store, protocol):
    with gossamer.open(store, **protocol) as client, client.pubsub() as subscription:
        subscription.subscribe("news")
        assert subscription.get_message(timeout=30)["type"] == "subscribe"
        texts = [b"a", LARGE, b"b"]
        publisher = threading.Thread(target=lambda: [client.publish("news", text) for text in texts])
        publisher.start()
        assert [message["data"] for message in itertools.islice(subscription.listen(), 3)] == texts
        publisher.join()
        assert subscription.get_message() is None


@pytest.mark.skipif(redis.VERSION < (5,), reason="needs RESP3")
def test_an_invalidation_is_not_taken_for_a_reply(store, db):
    with gossamer.open(store, protocol=3) as client:
        client.execute_command("CLIENT TRACKING", "ON")
        client.get("a")
        db.set("a", 1)
        assert client.echo("mine") == b"mine"


@pytest.mark.parametrize(
    ("owner", "name"),
    [
        (redis.Redis, "execute_command"),
        (redis.Redis, "parse_response"),
        (redis.connection.AbstractConnection, "send_command"),
        (redis.connection.AbstractConnection, "send_packed_command"),
    ],
)
def test_instrumentation_sees_every_command(db, monkeypatch, owner, name):
    seen, original = [], getattr(owner, name)
    monkeypatch.setattr(owner, name, lambda *given, **options: seen.append(1) or original(*given, **options))
    assert [db.incr("n") for _ in range(3)] == [1, 2, 3]
    assert len(seen) == 3


@pytest.mark.parametrize(
    ("owner", "name"),
    [
        (redis.asyncio.Redis, "execute_command"),
        (redis.asyncio.connection.AbstractConnection, "send_command"),
    ],
)
def test_instrumentation_sees_every_asynchronous_command(store, monkeypatch, owner, name):
    async def scenario():
        async with gossamer.open_async(store) as client:
            await client.ping()
            monkeypatch.setattr(
                owner, name, lambda *given, **options: seen.append(1) or original(*given, **options)
            )
            assert [await client.echo("a") for _ in range(3)] == [b"a"] * 3

    seen, original = [], getattr(owner, name)
    asyncio.run(scenario())
    assert len(seen) == 3


def test_instrumentation_that_precedes_the_import_sees_every_command(store):
    program = """
import functools, sys, redis
original = redis.Redis.execute_command
@functools.wraps(original)
def traced(self, *words, **options):
    print(words[0])
    return original(self, *words, **options)
redis.Redis.execute_command = traced
import gossamer
with gossamer.open(sys.argv[1]) as db:
    db.ping(), db.get("a"), db.get("a")
"""
    done = subprocess.run([sys.executable, "-c", program, store], capture_output=True, text=True, check=True)
    assert done.stdout.split() == ["PING", "GET", "GET"]


def test_the_librarys_metrics_record_every_command(db, monkeypatch):
    recorder = pytest.importorskip("redis.observability.recorder")
    collector = Mock()
    monkeypatch.setattr(recorder, "_metrics_collector", collector)
    db.get("a")
    assert collector.record_operation_duration.call_count == 1


def test_the_test_kits_mock_covers_an_open_client(db):
    db.set("a", "stored")
    with gossamer.Server() as server, server.mocked():
        assert [db.get("a"), db.set("a", "mocked"), db.get("a")] == [None, True, b"mocked"]
    assert db.get("a") == b"stored"


async def result(value):
    return await value if inspect.isawaitable(value) else value


@pytest.mark.parametrize("options", [{}, {"max_connections": 1 << 20}], ids=str)
@pytest.mark.parametrize("opens", [gossamer.open, gossamer.open_async])
def test_an_abandoned_pipeline_leaves_no_reply_to_the_next_call(store, db, opens, options):
    async def scenario():
        client = opens(store, **options)
        client.set_response_callback("STRLEN", Mock(side_effect=ZeroDivisionError))
        with pytest.raises(ZeroDivisionError):
            await result(client.pipeline(transaction=False).strlen("a").blpop("never", 2).execute())
        assert await result(client.echo("mine")) == b"mine"
        await result(client.close())

    asyncio.run(scenario())


@pytest.mark.parametrize("options", OPTIONS, ids=str)
@pytest.mark.parametrize("protocol", PROTOCOLS, ids=str)
@pytest.mark.parametrize("opens", [gossamer.open, gossamer.open_async])
def test_a_finished_pipeline_keeps_its_connection(store, db, opens, protocol, options):
    async def scenario():
        client, ids = opens(store, **protocol, **options), set()
        await result(client.ping())
        for transaction in (True, False, True):
            pipeline = client.pipeline(transaction).client_id().set("a", LARGE).incr("a").get("a")
            ids.add((await result(pipeline.execute(raise_on_error=False)))[0])
            with pytest.raises(redis.ResponseError):
                await result(client.incr("a"))
        await result(client.close())
        assert len(ids) == 1

    asyncio.run(scenario())


@pytest.mark.parametrize("moment", ["send_packed_command", "read_response"])
@pytest.mark.parametrize(
    ("options", "call"),
    [
        ({}, lambda db: db.pipeline(transaction=False).ping().blpop("never", 0.1).execute()),
        ({}, lambda db: db.pipeline().eval("for i = 1, 1e7 do end", 0).execute()),
        ({"health_check_interval": 100}, lambda db: db.blpop("never", 0.1)),
        ({"single_connection_client": True}, lambda db: db.blpop("never", 0.1)),
    ],
    ids=["pipeline", "transaction", "declined", "single connection"],
)
def test_an_interrupt_in_the_library_misdirects_no_reply_and_no_command(store, options, call, moment):
    def interrupt(frame, event, argument):
        if event in ("call", "return") and frame.f_code.co_name == moment and next(places) == stop:
            raise KeyboardInterrupt

    with gossamer.open(store, db=5, **options) as client:
        client.set("database", 5)
        for stop in itertools.count():  # noqa: B007
            client.connection_pool.disconnect()  # so that the handshake is interrupted too
            places = itertools.count()
            try:
                sys.setprofile(interrupt)
                call(client)
                break
            except KeyboardInterrupt:
                assert client.get("database") == b"5"
            finally:
                sys.setprofile(None)
    assert stop > 2
