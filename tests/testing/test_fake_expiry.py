"""When the keys of a fake expire: as in fakeredis, which differs from Redis within the last millisecond."""

import asyncio
import time
from unittest.mock import patch

import pytest
import redis

import gossamer
import gossamer.fakeredis as fakeredis
from support.in_process.kit import frozen_in_2012

ROUNDS = 30  # Redis keeps the key in about a third of them
TTL_MS = 2


def sleep_exactly() -> None:
    """time.sleep() oversleeps, which often hides the last millisecond."""
    until = time.time() + TTL_MS / 1000
    while time.time() < until:
        pass


@pytest.mark.parametrize(
    ("write", "read", "options"),
    [
        ("SET k v PX {}", "EXISTS k", {}),
        ("SET k v PX {}", "DBSIZE", {"db": 3}),
        ("HSETEX h PX {} FIELDS 1 f v", "HEXISTS h f", {}),
        ("HSETEX h PX {} FIELDS 1 f v", "HLEN h", {}),
        ("SADDEX s PX {} MEMBERS 1 m", "SCARD s", {"version": 9, "server_type": "valkey"}),
    ],
)
def test_nothing_is_left_after_its_time_to_live(write, read, options) -> None:
    client = fakeredis.FakeRedis(**options)
    for _ in range(ROUNDS):
        assert client.execute_command(*write.format(TTL_MS).split())
        sleep_exactly()
        assert not client.execute_command(*read.split())


def test_a_key_is_gone_for_an_asynchronous_client() -> None:
    async def kept() -> list[int]:
        async with fakeredis.FakeAsyncRedis() as client:
            found = []
            for _ in range(ROUNDS):
                await client.set("k", "v", px=TTL_MS)
                await asyncio.sleep(TTL_MS / 1000)
                found.append(await client.exists("k"))
            return found

    assert not any(asyncio.run(kept()))


def test_a_key_is_gone_for_a_client_of_the_tcp_server() -> None:
    with fakeredis.TcpFakeServer(("127.0.0.1", 0)) as server, redis.Redis(*server.server_address) as client:
        for _ in range(ROUNDS):
            client.set("k", "v", px=TTL_MS)
            sleep_exactly()
            assert not client.exists("k")


def test_a_key_is_not_gone_before_its_time() -> None:
    client = fakeredis.FakeRedis()
    for _ in range(ROUNDS):
        started = time.time()
        client.set("k", "v", px=TTL_MS)
        while client.exists("k"):
            pass
        assert time.time() - started >= TTL_MS / 1000


def history_under_freezegun(module) -> list[object]:
    client, hashes = module.FakeRedis(), module.FakeRedis()
    with frozen_in_2012() as frozen:
        client.set("k", "v", ex=60)
        hashes.hsetex("h", "f", "v", ex=60)
        seen = []
        for seconds in (0, 59, 1, 0.002):
            frozen.tick(seconds)
            seen.append([client.dbsize(), client.get("k"), client.ttl("k"), client.pttl("k")])
            seen.append([hashes.hget("h", "f"), hashes.httl("h", "f")])
        return seen


def test_a_frozen_clock_keeps_a_key_at_its_exact_expire_time() -> None:
    seen = history_under_freezegun(fakeredis)
    assert seen[4] == [1, b"v", 0, 0]
    assert seen == history_under_freezegun(pytest.importorskip("fakeredis"))


def test_a_frozen_clock_stands_still_during_a_slow_pipeline() -> None:
    pipeline = fakeredis.FakeRedis().pipeline(transaction=False)
    with frozen_in_2012():
        pipeline.set("k", "v", px=1).eval("for i = 1, 1e7 do end", 0).pttl("k").get("k")
        assert pipeline.execute()[2:] == [1, b"v"]


def test_a_clock_that_is_frozen_at_the_present_is_followed() -> None:
    client = fakeredis.FakeRedis()
    client.ping()
    with patch("time.time", return_value=time.time()):
        client.set("k", "v", px=TTL_MS)
        time.sleep(2 * TTL_MS / 1000)
        assert client.pttl("k") == TTL_MS


def test_a_server_that_is_no_fake_keeps_a_key_as_long_as_redis() -> None:
    with gossamer.Server() as server:
        server.clock.stop()
        client = server.client()
        client.set("k", "v", px=TTL_MS)
        server.clock.skip(TTL_MS * 1000)
        assert client.get("k") == b"v"
        server.clock.skip(1000)
        assert (client.dbsize(), client.get("k")) == (1, None)
