"""`gossamer.open()` and `gossamer.open_async()`: redis-py clients on durable data in a directory.

Each new connection starts a server if none is running, so a client survives a server crash.
"""

from __future__ import annotations

import asyncio
import atexit
import inspect
import os
import threading
import weakref
from contextlib import suppress
from typing import Any, Self

from gossamer.ops.common.libraries import importing_redis_py

with importing_redis_py(extra="embedded"):
    import redis.connection
    from redis.asyncio.client import Redis as AsyncRedis
    from redis.client import Redis
    from redis.exceptions import ResponseError

from gossamer.client_internals import has_shortcuts
from gossamer.embedded.arguments import check_options
from gossamer.embedded.connections import (
    START_TIMEOUT_S,
    AsyncEmbeddedConnection,
    EmbeddedConnection,
    SocketPath,
)
from gossamer.embedded.due_replies import AsyncBlockingPool, AsyncPool, BlockingPool, Pool, has_replies_due
from gossamer.embedded.installation import NOT_RUN
from gossamer.embedded.opener import Opener
from gossamer.server.embedded_directory import ENDS_WITHIN_S, EmbeddedDirectory
from gossamer.system.resources import open_files_max

HAS_SHORTCUTS = has_shortcuts("redis")
if HAS_SHORTCUTS:
    from gossamer.embedded.shortcuts.commands import DECLINED, execute, execute_async
    from gossamer.embedded.shortcuts.pools import AsyncQuickBlockingPool, QuickBlockingPool, QuickPool

PROBE_TIMEOUT_S = 5.0
CONNECTIONS = 500  # per client, by default; each blocked command and subscription occupies one
UNLIMITED = 1 << 16  # from this max_connections on; a blocking pool would allocate a slot for each
OPEN_CLIENTS: weakref.WeakSet[EmbeddedRedis] = weakref.WeakSet()
USED_DIRECTORIES: set[str] = set()


class EmbeddedRedis(Redis):
    """What `gossamer.open()` returns. `socket_path` is for libraries that want an address."""

    opener: Opener | None = None
    socket_path = ""

    def __enter__(self) -> Self:  # redis-py does not annotate the return type
        return self

    def execute_command(self, *words: Any, **options: Any) -> Any:
        try:
            if HAS_SHORTCUTS and (reply := execute(self, words, options)) is not DECLINED:
                return reply
            return super().execute_command(*words, **options)  # type: ignore[no-untyped-call]
        except ResponseError as error:
            if not (needs_new_server(self, error) and self.opener and self.opener.replace_server()):
                raise
        except BaseException:
            discard_due_replies(self)
            raise
        self.connection_pool.disconnect(inuse_connections=False)
        return super().execute_command(*words, **options)  # type: ignore[no-untyped-call]

    def close(self) -> None:
        """Close the connections. If this was the last client, wait until the server has exited."""
        super().close()
        if self.opener is not None:
            self.connection_pool.disconnect()
            self.opener.leave()

    def __del__(self) -> None:
        """Close, but keep the server running: a pipeline or subscription may still use the pool.

        The directory is released when the pool is freed.
        """
        try:  # not suppress(): at exit, this module's globals may be gone
            super().close()
        except Exception:
            pass


class AsyncEmbeddedRedis(AsyncRedis):
    """What `gossamer.open_async()` returns."""

    opener: Opener | None = None
    socket_path = ""

    async def initialize(self) -> Self:
        """Start the server on `await client` and `async with client`, as the first command would."""
        if self.opener is not None and self.opener.use is None:
            try:
                await asyncio.to_thread(self.opener.join)
                await asyncio.to_thread(check_password, self.opener, self.connection_pool.connection_kwargs)
            except OSError, ValueError:
                self.opener.use = None
                raise
        return await super().initialize()

    async def execute_command(self, *words: Any, **options: Any) -> Any:
        try:
            if HAS_SHORTCUTS and (reply := await execute_async(self, words, options)) is not DECLINED:
                return reply
            return await super().execute_command(*words, **options)  # type: ignore[no-untyped-call]
        except ResponseError as error:
            opener = self.opener
            if not (
                needs_new_server(self, error) and opener and await asyncio.to_thread(opener.replace_server)
            ):
                raise
        await self.connection_pool.disconnect(inuse_connections=False)
        return await super().execute_command(*words, **options)  # type: ignore[no-untyped-call]

    async def aclose(self, close_connection_pool: bool | None = None) -> None:
        """Close the connections. If this was the last client, wait until the server has exited."""
        await getattr(AsyncRedis, "aclose", AsyncRedis.close)(self, close_connection_pool)
        if self.opener is not None:
            await self.connection_pool.disconnect()
            await asyncio.to_thread(self.opener.leave)

    close = aclose


def discard_due_replies(client: Any) -> None:
    """Close a single-connection client's connection if a command was abandoned on it; no pool does that."""
    lock = getattr(client, "single_connection_lock", None) or threading.Lock()  # older versions have none
    if lock.acquire(blocking=False):  # otherwise another thread waits for its own reply
        try:
            if has_replies_due(client.connection):
                client.connection.disconnect()
        finally:
            lock.release()


def needs_new_server(client: Redis | AsyncRedis, error: ResponseError) -> bool:
    """Whether to retry the command on a new server, because Gossamer was reinstalled under the old one.

    Never for a single-connection client, which may have state such as a WATCH.
    """
    return str(error).startswith(NOT_RUN) and client.connection is None


@atexit.register
def close_at_exit() -> None:
    """Close all clients at process exit and wait for their servers, unless a daemon thread may still use a client."""
    if threading.active_count() == 1:
        for client in list(OPEN_CLIENTS):
            with suppress(OSError):
                client.close()
        for path in USED_DIRECTORIES:  # including those of garbage-collected clients
            with suppress(OSError):
                EmbeddedDirectory(path).wait_for_end(ENDS_WITHIN_S)


def open(
    path: str | os.PathLike[str], *, start_timeout: float = START_TIMEOUT_S, linger: float = 0, **options: Any
) -> EmbeddedRedis:
    """A redis.Redis on the data in a directory, which is created if necessary.

    All processes that open it share one server. A write is on the disk when its reply arrives. `options` are those
    of redis.Redis, and directives of redis.conf with `_` for `-`; the directory remembers the directives.
    `linger`: the seconds for which the server outlives its last client, as during a web server's reload.
    Raises TypeError or ValueError for wrong options, OSError if no server can start within `start_timeout` seconds.
    """
    opener = Opener(path, start_timeout, linger)
    arguments = prepare(opener, Redis, EmbeddedConnection, options)
    try:
        opener.join()
        check_password(opener, arguments)
        client = EmbeddedRedis(**arguments)
    except BaseException:
        opener.leave()
        raise
    client.opener, client.socket_path = opener, opener.directory.socket_path
    OPEN_CLIENTS.add(client)
    return client


def open_async(
    path: str | os.PathLike[str], *, start_timeout: float = START_TIMEOUT_S, linger: float = 0, **options: Any
) -> AsyncEmbeddedRedis:
    """open() for asyncio: a redis.asyncio.Redis. The server starts at its first use, outside the event loop."""
    opener = Opener(path, start_timeout, linger)
    client = AsyncEmbeddedRedis(**prepare(opener, AsyncRedis, AsyncEmbeddedConnection, options))
    client.opener, client.socket_path = opener, opener.directory.socket_path
    return client


def check_password(opener: Opener, arguments: dict[str, Any]) -> None:
    """Reject a password that the server does not require: the caller would wrongly believe the store to be
    protected."""
    if not arguments.get("password") or arguments.get("username"):
        return
    # An OSError means that the server is busy or stopping; the first command will report it.
    with suppress(OSError), opener.directory.connect(PROBE_TIMEOUT_S) as probe:
        probe.sendall(b"PING\r\n")
        if probe.recv(64).startswith(b"+PONG"):
            raise ValueError(
                f"password= logs in, but {opener.directory.path} has no password: use requirepass= to set one"
            )


def quick_pool(pool: Any, limit: int | None, timeout_s: float) -> Any:
    """A pool like this one in which a call waits for a free connection. Before redis-py 8, pools have no limit."""
    unlimited: Any
    blocking: Any
    if isinstance(pool, redis.connection.ConnectionPool):
        unlimited, blocking = (QuickPool, QuickBlockingPool) if HAS_SHORTCUTS else (Pool, BlockingPool)
    else:
        unlimited, blocking = AsyncPool, AsyncQuickBlockingPool if HAS_SHORTCUTS else AsyncBlockingPool
    if max(limit or 0, type(pool)().max_connections) >= UNLIMITED:
        pool.__class__ = unlimited
        return pool
    files_max = open_files_max()
    default = files_max // 3 if 0 < files_max < 3 * CONNECTIONS else CONNECTIONS
    kept = {
        name: value
        for name in ("cache", "metadata_resolver")
        if (value := getattr(pool, name, None)) is not None
    }
    return blocking(limit or default, timeout_s, pool.connection_class, **{**pool.connection_kwargs, **kept})


def prepare(opener: Opener, kind: Any, connection_class: type, options: dict[str, Any]) -> dict[str, Any]:
    """Store the directives in the directory, and return the client's arguments."""
    of_client = inspect.signature(kind.__init__).parameters
    options = {name.lower().replace("-", "_"): value for name, value in options.items()}
    check_options(options, of_client)
    opener.prepare({name: value for name, value in options.items() if name not in of_client})
    # No retries: a command that was cut off by a crash may have been applied.
    arguments = {"retry": None, "socket_timeout": None, "password": options.get("requirepass")}
    arguments.update({name: value for name, value in options.items() if name in of_client})
    draft = kind(
        **{**arguments, "single_connection_client": False}, unix_socket_path=opener.directory.socket_path
    )
    draft.auto_close_connection_pool = False
    pool = quick_pool(draft.connection_pool, options.get("max_connections"), opener.timeout_s)
    pool.connection_class = connection_class
    path = pool.connection_kwargs["path"] = SocketPath(opener.directory.socket_path)
    path.opener = opener
    if not opener.linger_s:
        USED_DIRECTORIES.add(opener.directory.path)
    return {**arguments, "connection_pool": pool}
