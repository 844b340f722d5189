"""`gossamer.open()` and `gossamer.open_async()`: redis-py clients on durable data in a directory.

Each new connection first makes sure that a server runs. So a client outlives a crash of the server.
"""

from __future__ import annotations

import asyncio
import inspect
import os
from contextlib import suppress
from typing import Any, Self

import redis.asyncio.connection
import redis.connection
from redis.asyncio.client import Redis as AsyncRedis
from redis.client import Redis

from gossamer.config.config import find_in_any_version
from gossamer.embedded.opener import Opener

START_TIMEOUT_S = 120.0
# The directory decides where the server and its files are.
FIXED = frozenset(
    """host port unix_socket_path connection_pool ssl tls_port bind unixsocket dir dbfilename appendonly
    appendfilename appenddirname daemonize logfile replicaof slaveof cluster_enabled""".split()
)


class EmbeddedConnection(redis.connection.UnixDomainSocketConnection):
    def __init__(self, *, opener: Opener, **options: Any) -> None:
        super().__init__(**options)  # type: ignore[no-untyped-call]
        self.opener = opener

    def _connect(self) -> Any:
        self.opener.join()
        with self.opener.directory.short_socket_path() as self.path:
            return super()._connect()  # type: ignore[no-untyped-call]


class AsyncEmbeddedConnection(redis.asyncio.connection.UnixDomainSocketConnection):
    def __init__(self, *, opener: Opener, **options: Any) -> None:
        super().__init__(**options)
        self.opener = opener

    async def _connect(self) -> None:
        await asyncio.to_thread(self.opener.join)
        with self.opener.directory.short_socket_path() as self.path:
            await super()._connect()  # type: ignore[no-untyped-call]


class EmbeddedRedis(Redis):
    """What `gossamer.open()` returns. `socket_path` is for libraries that want an address."""

    opener: Opener | None = None
    socket_path = ""

    def __enter__(self) -> Self:  # redis-py leaves the type open
        return self

    def close(self) -> None:
        """Close the connections. If this was the last client, wait until the server has ended."""
        super().close()
        if self.opener is not None:
            self.connection_pool.disconnect()
            self.opener.leave()

    def __del__(self) -> None:
        """A pipeline or a subscription may still use the pool, whose end releases the directory."""
        with suppress(Exception):
            super().close()


class AsyncEmbeddedRedis(AsyncRedis):
    """What `gossamer.open_async()` returns."""

    opener: Opener | None = None
    socket_path = ""

    async def initialize(self) -> Self:
        """`await client` and `async with client` start the server, as the first command does."""
        if self.opener is not None and self.opener.use is None:
            try:
                await asyncio.to_thread(self.opener.join)
            except (OSError, ValueError):
                self.opener.use = None
                raise
        return await super().initialize()

    async def aclose(self, close_connection_pool: bool | None = None) -> None:
        """Close the connections. If this was the last client, wait until the server has ended."""
        await getattr(AsyncRedis, "aclose", AsyncRedis.close)(self, close_connection_pool)
        if self.opener is not None:
            await self.connection_pool.disconnect()
            await asyncio.to_thread(self.opener.leave)

    close = aclose


def open(
    path: str | os.PathLike[str], *, start_timeout: float = START_TIMEOUT_S, **options: Any
) -> EmbeddedRedis:
    """A redis.Redis on the data in a directory, which is created if necessary.

    All processes that open it share one server. A write is on the disk when its reply arrives. `options` are those
    of redis.Redis, and directives of redis.conf with `_` for `-`; the directory remembers the directives.
    Raises TypeError or ValueError for wrong options, OSError if no server can start within `start_timeout` seconds.
    """
    opener = Opener(path, start_timeout)
    arguments = prepare(opener, Redis, EmbeddedConnection, options)
    try:
        opener.join()
        client = EmbeddedRedis(**arguments)
    except BaseException:
        opener.leave()
        raise
    client.opener, client.socket_path = opener, opener.directory.socket_path
    return client


def open_async(
    path: str | os.PathLike[str], *, start_timeout: float = START_TIMEOUT_S, **options: Any
) -> AsyncEmbeddedRedis:
    """open() for asyncio: a redis.asyncio.Redis. The server starts at its first use, outside the event loop."""
    opener = Opener(path, start_timeout)
    client = AsyncEmbeddedRedis(**prepare(opener, AsyncRedis, AsyncEmbeddedConnection, options))
    client.opener, client.socket_path = opener, opener.directory.socket_path
    return client


def prepare(opener: Opener, kind: Any, connection_class: type, options: dict[str, Any]) -> dict[str, Any]:
    """Give the directives to the directory; return the client's arguments."""
    of_client = inspect.signature(kind.__init__).parameters
    options = {name.lower().replace("-", "_"): value for name, value in options.items()}
    for name in options:
        if name in FIXED:
            raise ValueError(f"{name}= cannot be set for an embedded server: use `gossamer serve --dir PATH`")
        if name not in of_client and find_in_any_version(name.replace("_", "-").encode()) is None:
            raise TypeError(f"{name!r} is neither an argument of redis.Redis nor a directive of redis.conf")
    opener.prepare({name: value for name, value in options.items() if name not in of_client})
    # No retries: a command that was cut off by a crash may have been applied.
    arguments = {"retry": None, "socket_timeout": None, "password": options.get("requirepass")}
    arguments.update({name: value for name, value in options.items() if name in of_client})
    draft = kind(
        **{**arguments, "single_connection_client": False}, unix_socket_path=opener.directory.socket_path
    )
    draft.auto_close_connection_pool = False
    pool = draft.connection_pool
    pool.connection_class = connection_class
    pool.connection_kwargs["opener"] = opener
    return {**arguments, "connection_pool": pool}
