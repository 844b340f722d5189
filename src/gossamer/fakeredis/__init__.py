"""A drop-in replacement for the fakeredis package: the same class names, backed by a real server.

The only line to change is the import: `import gossamer.fakeredis as fakeredis`.

Differences: every command exists and answers as Redis does, Lua scripts need no extra package, and there is
search. JSON, search and vector sets need the pip extra `search`.
"""

from __future__ import annotations

import copy
from typing import TYPE_CHECKING, NoReturn

from gossamer.base.extras import install_command
from gossamer.ops.common.libraries import importing_redis_py

with importing_redis_py(extra="testing"):
    import redis.client
    import redis.connection
    import redis.retry

from gossamer.fakeredis import aioredis as aioredis
from gossamer.fakeredis.aioredis import FakeAsyncRedis, FakeAsyncRedisConnection
from gossamer.testing.fakes.clients import FakeClient, FakeSyncConnection
from gossamer.testing.fakes.server import FakeServer
from gossamer.testing.fakes.tcp import TcpFakeServer

__version__ = "2.42.0"  # of the fakeredis that is emulated: test suites choose their branches by it


class FakeRedisConnection(FakeSyncConnection, redis.connection.Connection):
    """For a pool of your own: `ConnectionPool(connection_class=FakeRedisConnection, server=...)`."""


class Retry(redis.retry.Retry):
    def __deepcopy__(self, memo: object) -> Retry:
        """Copy shallowly: each client and connection deep-copies its Retry, which takes longer than a command."""
        return copy.copy(self)


class FakeRedis(FakeClient, redis.client.Redis):
    """An in-process redis.Redis. It uses `server`, else the server shared by its address, else a private one."""

    connection_class = FakeRedisConnection
    retry_class = Retry


class FakeStrictRedis(FakeRedis):
    """An alias of FakeRedis."""


FakeConnection = FakeRedisConnection
FakeAsyncConnection = FakeAsyncRedisConnection

__all__ = [
    "FakeAsyncConnection",
    "FakeAsyncRedis",
    "FakeAsyncRedisConnection",
    "FakeConnection",
    "FakeRedis",
    "FakeRedisConnection",
    "FakeServer",
    "FakeStrictRedis",
    "TcpFakeServer",
]

try:
    import valkey as _valkey
except ImportError:
    if not TYPE_CHECKING:  # so that type checkers report a misspelt name

        def __getattr__(name: str) -> NoReturn:
            message = f"module {__name__!r} has no attribute {name!r}"
            if name in ("FakeAsyncValkey", "FakeStrictValkey", "FakeValkey"):
                message += f", which needs valkey-py: {install_command('valkey>=6')}"
            raise AttributeError(message)  # not ImportError: test suites ask with hasattr()
else:
    del _valkey
    from gossamer.testing.fakes.valkey_clients import FakeAsyncValkey, FakeStrictValkey, FakeValkey

    __all__ += ["FakeAsyncValkey", "FakeStrictValkey", "FakeValkey"]
