"""fakeredis's clients for redis-py and its forks: the library's own classes with in-process connections.

Owns the arguments that only fakeredis knows (`server`, `version`, `server_type`, `connected`), for clients,
pools and connections. The classes here are mixins, and must not know which library they are mixed into.

Invariant: `connection_pool` of a fake client only ever holds a pool of in-process connections. Every constructor
and factory of the libraries assigns that attribute before it connects, and FakePool sees each assignment.
"""

from __future__ import annotations

import inspect
import os
import warnings
from functools import cache
from importlib import import_module
from typing import TYPE_CHECKING, Any, Self

from redis.backoff import NoBackoff

from gossamer.testing.fakes.server import DEFAULT_VERSION, FakeServer, Version
from gossamer.testing.transport.connections import (
    AsyncInProcess,
    InProcess,
    SyncInProcess,
    adapt_new_pool,
    connections_of,
    in_process_class,
    in_process_pool,
    is_mock,
)
from gossamer.testing.transport.relayed_connections import module_of

OWN_ARGUMENTS = ("server", "version", "server_type", "connected")
UNUSED_ARGUMENTS = ("client_class", "writer", "client_info")  # fakeredis internals
OLD_NAMES = {"charset": "encoding", "errors": "encoding_errors", "path": "unix_socket_path"}
LUA_MODULES = ("bit", "cjson", "cmsgpack", "math", "string", "struct", "table")
RETRIES = 3  # as many as redis-py, but without backoff
NO_TIMEOUT = {"socket_timeout": None}  # redis-py 8's default of 5 s would cut a longer BLPOP short


def pop_lua_modules(options: dict[str, Any]) -> None:
    """Remove the `lua_modules` argument. Raises ValueError for modules that are not built in."""
    missing = sorted(set(options.pop("lua_modules", None) or ()).difference(LUA_MODULES))
    if missing:
        raise ValueError(
            f"lua_modules: cannot load {missing}. As on Redis, scripts have only {', '.join(LUA_MODULES)}"
        )


class FakeConnectionBase(InProcess):
    """The base of all fake connections: finds the server by the `server` argument, or by the address."""

    any_login = True

    def __init__(
        self,
        *args: Any,
        server: FakeServer | None = None,
        version: Version = DEFAULT_VERSION,
        server_type: str = "redis",
        connected: bool = True,
        **options: Any,
    ) -> None:
        pop_lua_modules(options)
        for name in UNUSED_ARGUMENTS:
            options.pop(name, None)
        super().__init__(*args, **{**NO_TIMEOUT, **options})
        if server is None:
            address = options.get("path") or f"{getattr(self, 'host', '')}:{getattr(self, 'port', '')}"
            server = FakeServer.at(address, version, server_type)
            server.connected = connected
        self.server = self._server = server
        self.connect_to_server = options.get("connect") or server.connect


class FakeSyncConnection(FakeConnectionBase, SyncInProcess):
    """Mixed in before a synchronous connection class."""


class FakeAsyncConnectionBase(FakeConnectionBase, AsyncInProcess):
    """Mixed in before an asynchronous connection class."""


def is_in_process(pool: Any) -> bool:
    """Whether all connections of a pool, present and future, stay in this process."""
    if is_mock(pool):
        return False
    kinds = [pool.connection_class, *map(type, connections_of(pool))]
    return all(isinstance(kind, type) and issubclass(kind, InProcess) for kind in kinds)


class FakePool:
    """A descriptor for `connection_pool` that converts each assigned pool to in-process connections.

    It has no `__get__`, so reading it is as fast as reading any attribute.
    """

    def __set__(self, client: FakeClient, pool: Any) -> None:
        state = vars(client)
        is_new, added, kind = state.pop("pool_wanted", (False, {}, None))
        is_new = is_new and not signature_of(type(client))[2]  # type: ignore[arg-type]  # such a class may pass its own
        if is_new:
            adapt_new_pool(pool, client.connection_class, added)
        if kind is not None or not (is_new or is_in_process(pool)):
            pool = in_process_pool(pool, type(client).connection_class, added, kind)
        state["connection_pool"] = pool
        state["private_server"] = FakeServer.unnamed.get(pool.connection_kwargs.get("host"))  # keeps it alive

    def __delete__(self, client: FakeClient) -> None:
        del vars(client)["connection_pool"]


class FakeClient:
    """Mixed in before a client class of the library; `connection_class` is the fake class for its pools."""

    connection_class: type
    retry_class: type
    default_server_type = "redis"
    if not TYPE_CHECKING:
        connection_pool = FakePool()

    def __init__(self, *args: Any, **options: Any) -> None:
        names, defaults, takes_any = signature_of(type(self))  # type: ignore[arg-type]
        options.update(zip(names, args, strict=False))
        pop_lua_modules(options)
        own = {name: options.pop(name) for name in OWN_ARGUMENTS if name in options}
        own.setdefault("server_type", self.default_server_type)
        kind = options.pop("connection_pool_class", None)
        if "connection_class" in options:
            self.connection_class = in_process_class(options.pop("connection_class"), self.connection_class)
        for name in [name for name in options if name not in names]:
            if name in OLD_NAMES:
                options[OLD_NAMES[name]] = options.pop(name)
            elif name in UNUSED_ARGUMENTS:
                del options[name]
            elif not takes_any:  # fakeredis accepts anything
                warnings.warn(f"{type(self).__name__} ignores the unknown argument {name!r}", stacklevel=2)
                del options[name]
        is_new = not options.get("connection_pool")
        if is_new and "host" not in options and not options.get("unix_socket_path"):
            # Cannot clash with a real host or another process.
            options["host"] = f"fake-{os.urandom(8).hex()}"
            if own.get("server") is None:
                own["server"] = FakeServer.private(
                    options["host"], own.get("version", DEFAULT_VERSION), own["server_type"]
                )
                own["server"].connected = own.get("connected", True)
        self.pool_wanted = (is_new, own, kind)
        super().__init__(**({**defaults, **options} if is_new else options))

    @classmethod
    def from_url(cls, url: str, *args: Any, **options: Any) -> Self:
        pop_lua_modules(options)
        defaults = {"server_type": cls.default_server_type, "retry": signature_of(cls)[1]["retry"]}  # type: ignore[arg-type]
        options = {**defaults, **{OLD_NAMES.get(name, name): value for name, value in options.items()}}
        ours = in_process_class(options.pop("connection_class", None), cls.connection_class)
        library = module_of(cls.connection_class)
        kind = options.pop("connection_pool_class", library.ConnectionPool)
        is_single = options.pop("single_connection_client", args[0] if args else False)
        closes = options.pop("auto_close_connection_pool", None) is not False
        pool = kind.from_url(url, **options)
        adapt_new_pool(pool, ours, {})
        client = cls(connection_pool=pool, single_connection_client=is_single)
        vars(client)["auto_close_connection_pool"] = closes
        return client


@cache
def signature_of(kind: type[FakeClient]) -> tuple[dict[str, None], dict[str, Any], bool]:
    """The library's constructor parameters, our defaults for them, and whether a class in between may accept more."""
    order: list[Any] = [base for base in kind.__mro__ if "__init__" in vars(base)]
    following = order[order.index(FakeClient) + 1 :]
    library = next(base for base in following if base.__module__.partition(".")[0] in ("redis", "valkey"))
    names = dict.fromkeys(list(inspect.signature(library.__init__).parameters)[1:])
    defaults: dict[str, Any] = {"retry": kind.retry_class(NoBackoff(), RETRIES), **NO_TIMEOUT}
    # Disable maintenance notifications: none ever arrive, and their handler keeps an unreferenced pool alive.
    if "maint_notifications_config" in names:
        config = import_module("redis.maint_notifications").MaintNotificationsConfig
        defaults["maint_notifications_config"] = config(enabled=False)
    return names, defaults, library is not following[0]
