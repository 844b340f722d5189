"""`gossamer.fakeredis`: code that was written for fakeredis runs as it is."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import pickle
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace
from unittest.mock import MagicMock, Mock

import pytest
import redis

import gossamer
import gossamer.fakeredis as fakeredis
from gossamer.engine.engine import Engine
from gossamer.fakeredis import aioredis
from gossamer.testing.fakes import server_pool
from gossamer.testing.runtime.runtime import RUNTIMES


def test_clients_share_a_server_or_have_their_own() -> None:
    shared = fakeredis.FakeServer()
    first, second = fakeredis.FakeRedis(server=shared), fakeredis.FakeStrictRedis(server=shared)
    first.set("a", 1)
    assert second.get("a") == b"1"
    assert fakeredis.FakeRedis().get("a") is None
    fakeredis.FakeRedis(host="cache", port=7000).set("a", 2)
    assert fakeredis.FakeRedis("cache", 7000).get("a") == b"2"
    assert fakeredis.FakeRedis.from_url("redis://cache:7000/0", decode_responses=True).get("a") == "2"
    assert fakeredis.FakeRedis.from_url("redis://cache:7000/1").get("a") is None


def test_a_pool_of_ones_own_takes_the_connection_class() -> None:
    pool = redis.ConnectionPool(
        connection_class=fakeredis.FakeConnection, host="pooled"
    )  # as django-redis does it
    redis.Redis(connection_pool=pool).set("a", 1)
    assert fakeredis.FakeRedis(host="pooled").get("a") == b"1"


def test_a_server_can_be_unreachable() -> None:
    server = fakeredis.FakeServer()
    client = fakeredis.FakeRedis(server=server)
    client.set("a", 1)
    server.connected = False
    with pytest.raises(redis.ConnectionError):
        client.get("a")
    server.connected = True
    assert client.get("a") == b"1"


def test_the_asynchronous_client_has_both_names() -> None:
    async def scenario() -> None:
        server = fakeredis.FakeServer(version=(7, 0), server_type="redis")
        async with fakeredis.FakeAsyncRedis(server=server) as client:
            await client.set("a", 1)
            info: dict[str, str] = await client.info("server")
            assert info["redis_version"].startswith("7.0")
        async with aioredis.FakeRedis(server=server) as other:
            assert await other.get("a") == b"1"

    asyncio.run(scenario())


def test_modules_that_need_no_extra_are_there() -> None:
    bloom = fakeredis.FakeRedis().bf()
    assert (bloom.add("seen", "a"), bloom.exists("seen", "a"), bloom.exists("seen", "b")) == (1, 1, 0)


def test_valkey_clients_are_there_too() -> None:
    pytest.importorskip("valkey")
    client = fakeredis.FakeValkey()
    client.set("a", 1)
    assert client.get("a") == b"1"
    assert "'server_name': 'valkey'" in str(client.info("server"))


def test_a_tcp_server_answers_until_it_is_shut_down() -> None:
    server = fakeredis.TcpFakeServer(("127.0.0.1", 0))
    thread = threading.Thread(target=server.serve_forever)
    thread.start()
    with redis.Redis(port=server.server_address[1]) as client:
        client.set("a", time.time())
        assert client.exists("a")
    server.shutdown()
    server.server_close()
    thread.join()


def test_every_name_that_fakeredis_exports_is_there() -> None:
    original = pytest.importorskip("fakeredis")
    for theirs, ours in ((original, fakeredis), (original.aioredis, fakeredis.aioredis)):
        assert [name for name in theirs.__all__ if not hasattr(ours, name)] == []


def reported_release(client) -> list[str]:
    """The major and minor versions in INFO. The emulated Valkey 8.0 has a later patch release than fakeredis's."""

    async def ask() -> dict:
        async with client:
            return await client.info("server")

    info = asyncio.run(ask()) if hasattr(client, "__aenter__") else client.info("server")
    return [info.get(name, "").rpartition(".")[0] for name in ("redis_version", "valkey_version")]


@pytest.mark.parametrize(
    "call",
    [
        *(
            f"fake.Fake{variant}{product}{made}"
            for product in ("Redis", "Valkey")
            for variant in ("", "Strict", "Async")
            for made in ("()", "(host='release')", ".from_url('redis://release')")
        ),
        "fake.FakeRedis(server=fake.FakeServer())",
        "fake.FakeRedis(server=fake.FakeServer(server_type='valkey'))",
        "fake.FakeRedis(server_type='valkey')",
        "fake.FakeRedis(version=(7, 4))",
        "fake.FakeRedis(version='7.4.0-rc1')",
        "fake.FakeRedis.from_url('redis://release', version='7.2')",
        "fake.FakeRedis.from_url('unix:///release')",
        "redis.Redis(connection_pool=redis.ConnectionPool(connection_class=fake.FakeRedisConnection))",
        "redis.asyncio.Redis.from_url('redis://release', connection_class=fake.FakeAsyncRedisConnection)",
        "fake.FakeRedis(server=tcp.fake_server)",
    ],
)
def test_a_fake_reports_the_release_that_fakeredis_reports(call: str) -> None:
    if "Valkey" in call:
        pytest.importorskip("valkey")
    reported = []
    for module in (fakeredis, pytest.importorskip("fakeredis", minversion="2.42")):
        with module.TcpFakeServer(("127.0.0.1", 0), bind_and_activate=False) as tcp:
            reported.append(reported_release(eval(call, {"fake": module, "redis": redis, "tcp": tcp})))
    assert reported[0] == reported[1]


def test_a_dropped_client_frees_its_server() -> None:
    def engines() -> int:
        gc.collect()
        gc.collect()
        return sum(type(found) is Engine for found in gc.get_objects())

    before = engines()
    clients = [fakeredis.FakeRedis() for _ in range(10)]
    assert all(client.ping() for client in clients) and all(
        client.eval("return 1", 0) for client in clients[:5]
    )
    for _ in range(5):
        assert asyncio.run(fakeredis.FakeAsyncRedis().ping())
    del clients
    assert engines() <= before + 2


def observed(client: redis.Redis) -> list[object]:
    info = client.info("all")
    counts = ("total_commands_processed", "keyspace_misses", "connected_clients", "number_of_cached_scripts")
    settings = {**client.config_get("*"), "dir": ""}
    info_fields = [client.info("keyspace"), client.client_id(), client.acl_list(), client.acl_log(), settings]
    return [*info_fields, client.pubsub_channels(), client.set("a", 1), *(info[name] for name in counts)]


@pytest.mark.slow
@pytest.mark.parametrize(
    "words",
    ["MOVE a 3", "GET none", "WATCH a", "MULTI", "AUTH ann x", "CONFIG SET maxmemory 1", "ACL SETUSER ann",
     "SCRIPT LOAD return", "CLIENT PAUSE 100000", "SHUTDOWN NOSAVE"],
)  # fmt: skip
def test_a_new_client_finds_no_trace_of_a_dropped_one(words: str) -> None:
    expected = observed(fakeredis.FakeRedis())
    dropped = fakeredis.FakeRedis()
    dropped.set("a", 1, ex=100)
    with contextlib.suppress(redis.RedisError):
        dropped.execute_command(*words.split())
    del dropped
    gc.collect()
    assert observed(fakeredis.FakeRedis()) == expected


def test_a_pipeline_keeps_the_server_of_its_dropped_client() -> None:
    client = fakeredis.FakeRedis()
    client.set("a", 1)
    pipeline = client.pipeline()
    del client
    assert fakeredis.FakeRedis().get("a") is None
    assert pipeline.get("a").execute() == [b"1"]


def test_credentials_count_only_where_the_server_has_some() -> None:
    assert fakeredis.FakeRedis(username="u", password="p").ping()
    server = fakeredis.FakeServer(config={b"requirepass": b"right"})
    assert fakeredis.FakeRedis(server=server, password="right").ping()
    with pytest.raises(redis.AuthenticationError):
        fakeredis.FakeRedis(server=server, password="wrong").ping()


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_old_and_unknown_arguments() -> None:
    client = fakeredis.FakeRedis(charset="ascii", errors="ignore", decode_responses=True)
    assert client.echo("café".encode()) == "caf"
    with pytest.warns(UserWarning, match="singleton"):
        assert fakeredis.FakeRedis(singleton=False).ping()


def test_other_tasks_run_between_asynchronous_calls() -> None:
    async def increment(client: aioredis.FakeRedis) -> None:
        await client.set("n", int(await client.get("n") or 0) + 1)

    async def scenario() -> None:
        client = aioredis.FakeRedis(socket_timeout=None)
        await asyncio.gather(increment(client), increment(client))
        assert await client.get("n") == b"1"  # the lost update that a real server shows

    asyncio.run(scenario())


def test_a_tcp_server_is_a_socketserver() -> None:
    with fakeredis.TcpFakeServer(("127.0.0.1", 0), bind_and_activate=False) as server:
        server.server_bind()
        server.server_activate()
        fakeredis.FakeRedis(server=server.fake_server).set("a", 1)
        with redis.Redis(*server.socket.getsockname()) as client:
            assert client.get("a") == b"1"
        with pytest.raises(OSError):
            fakeredis.TcpFakeServer(server.server_address)


def test_a_cancelled_call_leaves_no_reply_for_the_next() -> None:
    async def scenario() -> None:
        client = aioredis.FakeRedis()
        for steps in range(6):
            task = asyncio.create_task(client.echo("cancelled"))
            for _ in range(steps):
                await asyncio.sleep(0)
            task.cancel()
            await asyncio.wait([task])
            assert await client.echo("next") == b"next"

    asyncio.run(scenario())


def test_threads_share_a_client() -> None:
    client = fakeredis.FakeRedis()
    with ThreadPoolExecutor(8) as pool:
        assert sorted(pool.map(client.incr, ["n"] * 2000)) == list(range(1, 2001))


def test_pickled_settings_lead_to_the_same_server() -> None:
    client = fakeredis.FakeRedis()
    client.set("a", 1)
    settings = {name: client.get_connection_kwargs()[name] for name in ("host", "server", "retry")}
    assert fakeredis.FakeRedis(**pickle.loads(pickle.dumps(settings))).get("a") == b"1"


def test_a_finalizer_finds_the_data_and_leaves_none() -> None:
    seen = []

    class Application:
        def __del__(self) -> None:
            seen.append((fakeredis.FakeRedis().get("a"), self.client.incr("a")))

    client = fakeredis.FakeRedis()
    client.set("a", 1)
    gc.collect()  # older objects are finalized first
    application = Application()
    application.client, application.cycle = client, application
    del client, application
    gc.collect()
    assert seen == [(None, 2)]
    for server in [fakeredis.FakeServer(7).server for _ in range(2)]:
        assert server.execute("DBSIZE") == 0
        assert server.runtime in RUNTIMES  # or a fork would overlook it


def test_the_inner_server_outlives_its_fake_server() -> None:
    server = fakeredis.FakeServer().server
    gc.collect()
    assert server.client().ping()


def test_a_client_of_the_same_host_keeps_the_server() -> None:
    first = fakeredis.FakeRedis()
    first.set("a", 1)
    second = fakeredis.FakeRedis.from_url(f"redis://{first.get_connection_kwargs()['host']}")
    del first
    gc.collect()
    assert second.get("a") == b"1"


def test_no_socket_path_is_no_address() -> None:
    fakeredis.FakeRedis(unix_socket_path=None).set("a", 1)
    assert fakeredis.FakeRedis(unix_socket_path=None).get("a") is None


def test_a_reused_server_starts_at_the_present_time() -> None:
    gc.collect()
    spare = server_pool.Reusable("redis:7.2")
    spare.server.clock.shift(86400)  # simulates a day of real time
    spare.release()
    assert server_pool.acquire("redis:7.2") is spare
    with spare.server as server:
        assert b"uptime_in_days:0" in server.execute("INFO")
        assert server.execute("LASTSAVE") == pytest.approx(server.clock.time(), abs=3600)


def test_a_mock_leaves_the_original_fakeredis_alone() -> None:
    original = pytest.importorskip("fakeredis")
    server = original.FakeServer()
    client = original.FakeRedis(server=server)
    client.set("a", 1)

    async def read() -> bytes:
        async with original.FakeAsyncRedis(server=server) as other:
            return await other.get("a")

    with gossamer.Server() as ours, ours.mocked():
        assert client.get("a") == asyncio.run(read()) == b"1"


def test_lua_modules_are_built_in_or_refused() -> None:
    assert fakeredis.FakeRedis(lua_modules={"cjson"}).eval("return cjson.encode({1})", 0) == b"[1]"
    for make in (fakeredis.FakeRedis, aioredis.FakeRedis.from_url, fakeredis.FakeConnection):
        with pytest.raises(ValueError, match="lua_modules: cannot load.*lpeg"):
            make("redis://127.0.0.1", lua_modules={"cjson", "lpeg"})


def test_a_blocking_command_has_no_timeout_but_the_one_that_was_given() -> None:
    pool = redis.ConnectionPool(connection_class=fakeredis.FakeConnection, server=fakeredis.FakeServer())
    for client, timeout_s in (
        (fakeredis.FakeRedis(), None),
        (fakeredis.FakeRedis.from_url("redis://timeouts"), None),
        (fakeredis.FakeAsyncRedis(), None),
        (redis.Redis(connection_pool=pool), None),
        (fakeredis.FakeRedis(socket_timeout=2), 2),
        (fakeredis.FakeRedis.from_url("redis://timeouts?socket_timeout=2"), 2),
    ):
        assert client.connection_pool.make_connection().socket_timeout == timeout_s


def test_the_version_is_that_of_fakeredis() -> None:
    assert tuple(map(int, fakeredis.__version__.split("."))) >= (2, 41, 0)


@pytest.mark.parametrize("settings", [{}, {"host": "localhost", "port": 63791, "db": 1}])
@pytest.mark.parametrize(
    "double", [MagicMock, Mock, SimpleNamespace, lambda **given: Mock(redis.BlockingConnectionPool, **given)]
)
def test_a_mocked_pool_gives_its_settings(double, settings) -> None:
    pool = double(connection_kwargs=settings) if settings else double()
    client = fakeredis.FakeRedis(connection_pool=pool)
    assert client.set("mocked", 1) and settings.items() <= client.connection_pool.connection_kwargs.items()
    assert asyncio.run(fakeredis.FakeAsyncRedis(connection_pool=pool).getdel("mocked")) == b"1"
