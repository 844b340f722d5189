"""Uses `gossamer.open()` and the test kit with the client libraries that are first on the path; checks the results.

Usage: plain_library_tour.py LIBRARY DIRECTORY. It prints whether the library's hooks and shortcuts were used.
"""

import asyncio
import importlib
import sys
from contextlib import contextmanager

import redis

import gossamer
import gossamer.fakeredis
from gossamer.client_internals import has_hooks, has_shortcuts

LARGE = b"x\r\n" * 100_000
ELSEWHERE = {"host": "127.0.0.1", "port": 1}  # nothing listens here, should a connection escape


@contextmanager
def raises(kind, text=""):
    """As pytest.raises(). Importing pytest would take as long as the tour."""
    try:
        yield
    except kind as error:
        assert text in str(error), repr(error)
    else:
        raise AssertionError(f"no {kind.__name__} was raised")


def use(client):
    assert client.flushall()
    assert [client.incr("n") for _ in range(3)] == [1, 2, 3]
    replies = client.pipeline().set("large", LARGE).get("large").hset("h", "a", 1).hgetall("h").execute()
    assert replies == [True, LARGE, 1, {b"a": b"1"}]
    with raises(Exception, "WRONGTYPE"):
        client.incr("h")
    assert client.blpop("nothing", 0.01) is None
    with client.pubsub() as subscriber:
        subscriber.subscribe("news")
        assert subscriber.get_message(timeout=60)["type"] == "subscribe"
        assert client.publish("news", "hello") == 1
        assert subscriber.get_message(timeout=60)["data"] == b"hello"
    assert client.get("n") == b"3"


async def use_async(client):
    assert await client.flushall()
    assert sorted(await asyncio.gather(*(client.incr("n") for _ in range(3)))) == [1, 2, 3]
    assert await client.pipeline().set("large", LARGE).get("large").execute() == [True, LARGE]
    with raises(Exception, "not an integer"):
        await client.incr("large")
    assert await client.blpop("nothing", 0.01) is None
    assert await client.get("n") == b"3"
    await client.connection_pool.disconnect()


def use_embedded(directory):
    with gossamer.open(directory) as client:
        use(client)
        asyncio.run(use_async(gossamer.open_async(directory)))


def use_kit():
    with gossamer.Server() as server:
        client = server.client(retry=None)
        use(client)
        asyncio.run(use_async(server.async_client()))
        client.set("session", 1, ex=60)
        server.clock.shift(61)
        assert client.get("session") is None
        server.kill()
        with raises(redis.ConnectionError):
            client.ping()
        server.restart()
        assert client.ping()


def use_fakes_and_mock(library):
    name = library.capitalize()
    use(getattr(gossamer.fakeredis, f"Fake{name}")(password="of another server"))
    asyncio.run(use_async(getattr(gossamer.fakeredis, f"FakeAsync{name}")()))
    kind, async_kind = (
        getattr(importlib.import_module(each), name) for each in (library, f"{library}.asyncio")
    )
    with gossamer.Server() as server, gossamer.Server() as other:
        open_before = kind(host="127.0.0.1", port=other.port, single_connection_client=True)
        open_before.set("n", "untouched")
        with gossamer.mock_redis(server):
            for client in (kind(**ELSEWHERE, ssl=True), kind(unix_socket_path="nowhere"), open_before):
                use(client)
            asyncio.run(use_async(async_kind(**ELSEWHERE)))
        assert server.execute("GET", "n") == b"3"
        assert open_before.get("n") == b"untouched"


if __name__ == "__main__":
    library, directory = sys.argv[1:]
    if library == "redis":
        use_embedded(directory)
        use_kit()
    use_fakes_and_mock(library)
    print(f"hooks={has_hooks(library)} shortcuts={has_shortcuts(library)}")
