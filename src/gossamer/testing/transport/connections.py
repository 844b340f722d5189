"""redis-py and valkey-py connections to an in-process server, without real sockets.

Owns the few methods of these libraries that open a connection, and the pools that make such connections.
Encoding, replies and retries are the libraries' own, apart from the shortcuts that client_internals.py allows. A
library without the hooks listed there connects through relayed_connections.py.

Invariant: a client's pool is replaced or adapted before it can connect, so it never reaches another server.
"""

from __future__ import annotations

import inspect
import os
import sys
from contextlib import suppress
from functools import cache
from typing import TYPE_CHECKING, Any, NoReturn

from gossamer.ops.common.libraries import importing_redis_py

with importing_redis_py(extra="testing"):
    import redis.asyncio.connection
    import redis.connection
    from redis.asyncio.client import Redis as AsyncRedis  # not `redis.Redis`, which tests often patch
    from redis.client import Redis
    from redis.connection import ConnectionPool
    from redis.exceptions import ConnectionError as RedisConnectionError
    from redis.retry import Retry

from gossamer.client_internals import has_hooks, has_shortcuts
from gossamer.resp.client_values import dialect_of, packed_request
from gossamer.testing.transport.relayed_connections import (
    check_opening,
    end_relay,
    library_of,
    module_of,
    relaying_base,
)
from gossamer.testing.transport.sockets import NOT_WHOLE, ClientReader, ClientSocket, ClientWriter, Connect

PARSERS = ("_RESP2Parser", "_RESP3Parser")
ASYNC_PARSERS = ("_AsyncRESP2Parser", "_AsyncRESP3Parser")
GET_CONNECTION = ConnectionPool.get_connection
if TYPE_CHECKING:
    Mixin = Any  # the library's class that follows in the method resolution order
else:
    Mixin = object


def address_of(connection: Any) -> tuple[str, int]:
    """The address that the library wants to connect to."""
    host = getattr(connection, "host", "") or getattr(connection, "path", "")
    return str(host), int(getattr(connection, "port", 0) or 0)


def server_socket(connection: Any, connect: Connect, any_login: bool) -> ClientSocket:
    """A new socket for a library's connection.

    With `any_login`, a server without a password accepts the client's credentials (see testing/runtime/logins.py).
    """
    sock = connect(*address_of(connection))
    sock.settimeout(connection.socket_timeout)
    if any_login and (connection.password or connection.username or connection.credential_provider):
        sock.runtime.expect_foreign_login(sock)
    return sock


def open_socket(
    connection: Any, connect: Connect, any_login: bool, parsers: tuple[str, str] = PARSERS
) -> ClientSocket:
    """Replaces `_connect()` of a synchronous connection."""
    sock = server_socket(connection, connect, any_login)
    module = type(connection._parser).__module__
    if module.endswith(
        (".hiredis", ".libvalkey")
    ):  # these parsers may poll a real descriptor, which this socket lacks
        name = parsers[int(connection.protocol or 2) - 2]
        connection.set_parser(getattr(sys.modules[module.rpartition(".")[0]], name))
    return sock


def open_streams(connection: Any, connect: Connect, any_login: bool) -> None:
    """Replaces `_connect()` of an asynchronous connection."""
    sock = open_socket(connection, connect, any_login, ASYNC_PARSERS)
    reader = ClientReader(sock.runtime)
    connection._reader, connection._writer = reader, ClientWriter(sock, reader)


def close_streams(connection: Any) -> None:
    """Close an asynchronous connection at once, whether or not its event loop still runs."""
    end_relay(connection)
    writer = getattr(connection, "_writer", None)
    connection._reader = connection._writer = None
    if writer is not None:
        with suppress(RuntimeError):  # "Event loop is closed"
            writer.close()


class InProcess(Mixin):  # type: ignore[misc]
    """Mixin for a library's connection class. TLS and unix socket options are ignored."""

    connect_to_server: Connect
    any_login = False
    _has_hooks = _has_shortcuts = False
    _dialect: int | None = None

    def __init_subclass__(cls) -> None:
        """Once a library's class is mixed in, decide how much of that library is replaced."""
        super().__init_subclass__()
        library = library_of(cls)
        if library is not None:
            cls._has_hooks, cls._has_shortcuts = has_hooks(library), has_shortcuts(library)
            if not cls._has_hooks:
                last = relaying_base(module_of(cls), InProcess._server_socket)
                if last not in cls.__mro__:
                    cls.__bases__ += (last,)

    def _server_socket(self) -> ClientSocket:
        return server_socket(self, self.connect_to_server, self.any_login)

    def __init__(self, *args: Any, connect: Connect | None = None, **options: Any) -> None:
        if not self._has_hooks:
            check_opening(library_of(type(self)))
        kept = {name: value for name, value in options.items() if name[:3] != "ssl" and name != "path"}
        super().__init__(*args, **kept)
        if connect is not None:
            self.connect_to_server = connect

    def set_parser(self, parser_class: type) -> None:
        super().set_parser(parser_class)
        self._dialect = dialect_of(parser_class, redis.__version__) if self._has_shortcuts else None

    def _should_enable_maint_notifications(self) -> bool:
        """Do not probe for maintenance notifications, unless they are required: the server has none."""
        is_required = getattr(self.maint_notifications_config, "enabled", False) is True
        return (is_required or not self._has_shortcuts) and bool(super()._should_enable_maint_notifications())

    def get_resolved_ip(self) -> str | None:
        """No DNS lookup: the host is only a name."""
        return None

    def _pop_reply(self, source: ClientSocket | ClientReader, disable_decoding: bool) -> object:
        """A whole, ordinary reply, converted several times as fast as by the library's parser; else NOT_WHOLE."""
        dialect, encoder = self._dialect, self.encoder
        if dialect is None or self.health_check_interval or type(encoder).__name__ != "Encoder":
            return NOT_WHOLE
        encoding = encoder.encoding if encoder.decode_responses and not disable_decoding else ""
        return source.pop_reply(dialect, encoding, encoder.encoding_errors)


class Packer:
    """Replaces a connection's pure-Python command packer, to which it leaves unusual arguments."""

    def __init__(self, library: Any, encoder: Any) -> None:
        self.library = library
        self.encoder = encoder

    def pack(self, *words: Any) -> Any:
        request = packed_request(words, self.encoder.encoding, self.encoder.encoding_errors)
        return self.library.pack(*words) if request is None else [request]


class SyncInProcess(InProcess):
    def _construct_command_packer(self, *args: Any, **options: Any) -> Any:
        made = super()._construct_command_packer(*args, **options)
        if not self._has_shortcuts:
            return made
        is_plain = type(made).__name__ == "PythonRespSerializer" and type(self.encoder).__name__ == "Encoder"
        return Packer(made, self.encoder) if is_plain else made

    def _connect(self) -> Any:
        if not self._has_hooks:
            return super()._connect()
        return open_socket(self, self.connect_to_server, self.any_login)

    def connect(self) -> None:
        if not self._has_shortcuts or self._sock is None:  # the pool calls this before every command
            super().connect()

    def can_read(self, *timeout: Any, **options: Any) -> bool:
        """Whether there is data to read. Without a timeout, an idle connection answers without running the server."""
        sock: ClientSocket | None = self._sock if self._has_hooks else None
        if timeout or options or sock is None:
            return bool(super().can_read(*timeout, **options))
        if self._has_shortcuts and sock.is_quiet():
            return False
        with sock.without_polling():
            return bool(super().can_read())

    def read_response(self, disable_decoding: bool = False, **options: Any) -> Any:
        if not self._has_shortcuts:
            return super().read_response(disable_decoding=disable_decoding, **options)
        sock: ClientSocket | None = self._sock
        if sock is not None and (value := self._pop_reply(sock, disable_decoding)) is not NOT_WHOLE:
            return value
        try:
            return super().read_response(disable_decoding=disable_decoding, **options)
        finally:
            unread_bytes = getattr(getattr(self._parser, "_buffer", None), "unread_bytes", None)
            if sock is not None and self._sock is sock and unread_bytes is not None:
                sock.was_read_in_part = unread_bytes() > 0


class AsyncInProcess(InProcess):
    async def _connect(self) -> None:
        if self._has_hooks:
            open_streams(self, self.connect_to_server, self.any_login)
        else:
            await super()._connect()

    async def send_packed_command(self, command: Any, check_health: bool = True) -> None:
        """Send without the library's timeout task, because an in-memory send cannot time out."""
        writer: ClientWriter | None = self._writer if self._has_shortcuts else None
        if (
            writer is None
            or writer.socket.ended
            or self.health_check_interval
            or not isinstance(command, list)
        ):
            await super().send_packed_command(command, check_health)
            return
        try:
            with suppress(BrokenPipeError):  # reading the reply reports it
                writer.writelines(command)
            await writer.drain()
        except BaseException:
            await self.disconnect(nowait=True)  # the reply must not reach the next caller
            raise

    async def read_response(self, disable_decoding: bool = False, *args: Any, **options: Any) -> Any:
        if self._dialect is not None and (reader := self._reader) is not None:
            is_between_replies = not (self._parser._buffer or self._parser._chunks)
            if is_between_replies and (value := self._pop_reply(reader, disable_decoding)) is not NOT_WHOLE:
                return value
        return await super().read_response(disable_decoding, *args, **options)

    def __del__(self, _warnings: Any = None) -> None:
        """Close without a ResourceWarning: nothing leaks, and the warning would hit an unrelated test."""
        close_streams(self)


class MemoryConnection(SyncInProcess, redis.connection.Connection):
    """A synchronous connection to a server in this process."""


class AsyncMemoryConnection(AsyncInProcess, redis.asyncio.connection.Connection):
    """An asynchronous connection to a server in this process."""


class QuickPool(ConnectionPool):
    """Hands out an idle connection without the health check and metrics, which take as long as a command."""

    lent: Any = None  # the connection handed out by this fast path

    def get_connection(self, *args: Any, **options: Any) -> Any:
        if self.pid == os.getpid() and ConnectionPool.get_connection is GET_CONNECTION:  # unless patched
            with self._lock:
                idle: list[Any] = self._available_connections
                if idle and self.lent is None and idle[-1]._sock is not None and idle[-1]._sock.is_quiet():
                    self.lent = idle.pop()
                    self._in_use_connections.add(self.lent)
                    return self.lent
        return super().get_connection(*args, **options)

    def release(self, connection: Any) -> None:
        if connection is self.lent:
            with self._lock:
                self.lent = None
                if connection in self._in_use_connections:
                    self._in_use_connections.remove(connection)
                    self._available_connections.append(connection)
                    return
        super().release(connection)


def adapt_new_pool(pool: Any, ours: type, added: dict[str, Any]) -> None:
    """Adapt a pool that a client has just created for itself and that has no connections yet."""
    pool.connection_class = ours
    pool.connection_kwargs.update(added)
    if type(pool) is ConnectionPool and getattr(pool, "cache", None) is None and has_shortcuts("redis"):
        pool.__class__ = QuickPool


def bound_class(mixin: type, base: type, connect: Connect) -> type:
    """A connection class that needs no `connect` argument: not every client passes unknown arguments on."""
    return type(base.__name__, (mixin, base), {"connect_to_server": staticmethod(connect)})


@cache
def in_process_class(given: Any, ours: type) -> type:
    """The in-process connection class that replaces `given`. An application's own subclass keeps its other methods."""
    if not isinstance(given, type) or given.__module__.partition(".")[0] in ("redis", "valkey"):
        return ours
    return given if issubclass(given, InProcess) else type(given.__name__, (ours.__bases__[0], given), {})


def is_fake(kind: type) -> bool:
    """Whether a connection class stays in this process anyway: one of ours, or of the original fakeredis."""
    return any(base is InProcess or base.__module__.startswith("fakeredis.") for base in kind.__mro__)


def is_mock(pool: Any) -> bool:
    """Whether this is a test double of a pool. isinstance() cannot tell, because a mock with a spec passes it."""
    return hasattr(pool, "mock_calls") or not hasattr(pool, "connection_class")


def in_process_pool(pool: Any, ours: type, added: dict[str, Any], kind: Any = None) -> Any:
    """A new pool with the settings of `pool`, which is left alone: it may be connected to a real server."""
    if is_mock(pool):
        given = getattr(pool, "connection_kwargs", None)
        pool = ConnectionPool()
        pool.connection_kwargs = given if isinstance(given, dict) else {}
    if kind is None:
        library = module_of(ours)
        blocks = isinstance(pool, library.BlockingConnectionPool)
        kind = library.BlockingConnectionPool if blocks else library.ConnectionPool
        added = {**added, "timeout": pool.timeout} if blocks else added
    settings = {
        name: value
        for name, value in pool.connection_kwargs.items()
        if name != "connection_pool" and "maint" not in name and not name.startswith("orig_")
    }  # minus anything that refers to the old pool or its Sentinels
    if getattr(pool, "cache", None) is not None:
        settings["cache_config"] = pool.cache.config
    if pool.max_connections < 1 << 31:  # 2**31 means no limit
        settings["max_connections"] = pool.max_connections
    return kind(connection_class=in_process_class(pool.connection_class, ours), **{**settings, **added})


class DefaultRetry(Retry):
    """redis-py's default, whose backoff has no state. Each client and connection would otherwise copy it deeply."""

    def __deepcopy__(self, memo: object) -> DefaultRetry:
        other = object.__new__(DefaultRetry)
        vars(other).update(vars(self))
        return other


@cache
def default_options() -> dict[str, Any]:
    if not has_shortcuts("redis"):
        return {}
    retry = getattr(inspect.signature(Redis.__init__).parameters.get("retry"), "default", None)
    if type(retry) is not Retry or type(retry._backoff).__name__ != "ExponentialWithJitterBackoff":
        return {}
    return {"retry": DefaultRetry.__deepcopy__(retry, None)}  # type: ignore[arg-type]


def new_client(connect: Connect, port: int, options: dict[str, Any]) -> Redis:
    """A redis.Redis with redis-py's defaults, whose connections stay in this process."""
    client: Redis = build_client(
        Redis, MemoryConnection, connect, {"port": port, **default_options(), **options}
    )
    return client


def new_async_client(connect: Connect, port: int, options: dict[str, Any]) -> AsyncRedis:
    """Like new_client(), for asyncio. The client is bound to an event loop only by its first request."""
    client: AsyncRedis = build_client(AsyncRedis, AsyncMemoryConnection, connect, {"port": port, **options})
    return client


def build_client(kind: type, ours: type, connect: Connect, options: dict[str, Any]) -> Any:
    pool = options.get("connection_pool")
    if pool is None:
        draft = kind(**{"host": "127.0.0.1", **options, "single_connection_client": False})  # connects lazily
        pool = draft.connection_pool
        adapt_new_pool(pool, ours, {"connect": connect})
        if not options.get("single_connection_client"):
            return draft
        draft.auto_close_connection_pool = False
    else:
        pool = in_process_pool(pool, ours, {"connect": connect})
    client = kind(**{**options, "connection_pool": pool})
    client.auto_close_connection_pool = True
    return client


def connections_of(pool: Any) -> list[Any]:
    """The connections that a pool has made, in whichever lists and sets it keeps them."""
    held = [each for value in list(vars(pool).values()) if type(value) in (list, set) for each in list(value)]
    return [each for each in held if hasattr(each, "send_packed_command")]


def close_async(client: AsyncRedis) -> None:
    """Close the client's connections at once, without an event loop."""
    for connection in connections_of(client.connection_pool):
        close_streams(connection)


def refuse_kept_client(*arguments: Any, **options: Any) -> NoReturn:
    raise RedisConnectionError(
        "This client belongs to a test that has ended. Use the current test's fixture, "
        "or gossamer_env for a client that the application keeps."
    )


def retire(pool: Any) -> None:
    """Keep a pool from connecting again, also through a connection that a subscription or a pipeline holds."""
    pool.get_connection = refuse_kept_client
    for connection in connections_of(pool):
        connection.connect = connection.send_command = connection.send_packed_command = refuse_kept_client
