"""`fakeredis.aioredis`: the asynchronous client and its parts."""

import redis.asyncio.client
import redis.asyncio.connection
import redis.asyncio.retry

from gossamer.testing.fakes.clients import FakeAsyncConnectionBase as FakeBaseAsyncConnection
from gossamer.testing.fakes.clients import FakeClient
from gossamer.testing.fakes.server import FakeServer
from gossamer.testing.transport.sockets import ClientReader as FakeReader
from gossamer.testing.transport.sockets import ClientSocket as AsyncFakeSocket
from gossamer.testing.transport.sockets import ClientWriter as FakeWriter


class FakeAsyncRedisConnection(FakeBaseAsyncConnection, redis.asyncio.connection.Connection):
    """For a pool of your own: `ConnectionPool(connection_class=FakeAsyncRedisConnection, server=...)`."""


class FakeAsyncRedisMixin(FakeClient):
    """Makes a subclass of redis.asyncio.Redis fake: `class Fake(FakeAsyncRedisMixin, MyRedis)`."""

    connection_class = FakeAsyncRedisConnection
    retry_class = redis.asyncio.retry.Retry


class FakeAsyncRedis(FakeAsyncRedisMixin, redis.asyncio.client.Redis):  # type: ignore[misc]
    """An in-process redis.asyncio.Redis. It uses `server`, else the server of its address, else a private one."""


FakeRedis = FakeAsyncRedis
FakeRedisMixin = FakeAsyncRedisMixin
FakeConnection = FakeAsyncRedisConnection
FakeAsyncConnection = FakeAsyncRedisConnection

__all__ = [
    "AsyncFakeSocket",
    "FakeAsyncConnection",
    "FakeAsyncRedis",
    "FakeAsyncRedisConnection",
    "FakeAsyncRedisMixin",
    "FakeBaseAsyncConnection",
    "FakeConnection",
    "FakeReader",
    "FakeRedis",
    "FakeRedisMixin",
    "FakeServer",
    "FakeWriter",
]
