"""fakeredis's `FakeServer`, backed by a real server.

Owns which version a FakeServer emulates, and which clients share a server: those with the same address.
"""

from __future__ import annotations

import errno
import sys
import threading
import weakref
from collections.abc import Mapping
from functools import cache
from typing import Any, ClassVar, Self

from gossamer.base.compat import compat_for
from gossamer.testing.directives import Value
from gossamer.testing.fakes import server_pool
from gossamer.testing.fakes.expiry import PromptExpiry
from gossamer.testing.runtime.runtime import RUNTIMES
from gossamer.testing.server import Server
from gossamer.testing.transport.sockets import ClientSocket

SERVER_TYPES = ("redis", "valkey", "dragonfly", "kividb")  # the last two are accepted, but not emulated
Version = tuple[int, ...] | int | str | float
DEFAULT_VERSION = (8,)  # fakeredis's, for every kind of server


def parts_of(version: Version) -> tuple[int, ...]:
    """The numbers of a version. A pre-release such as "8.0-rc1" counts as its release."""
    if isinstance(version, tuple):
        return version
    return tuple(int(part) for part in str(version).partition("-")[0].split("."))


@cache
def compat_name(server_type: str, parts: tuple[int, ...]) -> str:
    """The most similar server among those that Gossamer emulates. A bare 7 is 7.2."""
    if server_type not in SERVER_TYPES:
        raise ValueError(f"Unsupported server type: {server_type}")
    version = "{}.{}.0".format(*((7, 2) if parts == (7,) else parts), 0)
    return compat_for("valkey" if server_type == "valkey" else "redis", version).name


class Cleanup:
    """When this object is freed, it returns a server to the pool or stops it.

    It is created inside a finalizer, so it outlives the other finalizers of that garbage collection.
    """

    def __init__(self, server: Server, reusable: server_pool.Reusable | None) -> None:
        self.server = server
        self.reusable = reusable

    def __del__(self, is_finalizing: Any = sys.is_finalizing) -> None:
        if is_finalizing():
            return
        if self.reusable is None:
            self.server.stop()
        else:
            RUNTIMES.add(self.server.runtime)  # the garbage collector may have cleared all weak references
            self.reusable.release()


class FakeServer:
    """An in-process server for fake clients, which all see the same keys. `connected = False` disconnects them."""

    shared: ClassVar[dict[str, FakeServer]] = {}  # by address, for the life of the process
    _servers_map = shared  # test suites clear it under this name
    unnamed: ClassVar[weakref.WeakValueDictionary[str, FakeServer]] = weakref.WeakValueDictionary()
    started: Server | None = None  # started by the first connection
    host = ""  # set for a server made by private()
    reusable: server_pool.Reusable | None = None

    def __init__(
        self,
        version: Version = DEFAULT_VERSION,
        server_type: str = "redis",
        config: Mapping[Any, Value] | None = None,
    ) -> None:
        self.version = parts_of(version)
        self.server_type = server_type
        self.config = dict(config or {})
        self.compat = compat_name(server_type, self.version)
        self.is_connected = True
        self.lock = threading.RLock()
        if config:
            self.start()

    def start(self) -> Server:
        with self.lock:
            if self.started is None:
                if self.config:
                    directives: dict[str, Any] = {
                        name if isinstance(name, str) else name.decode(): value
                        for name, value in self.config.items()
                    }
                    directives.setdefault("allow-newer-data", "yes")
                    self.started = Server(compat=self.compat, **directives).start()
                else:
                    self.reusable = server_pool.acquire(self.compat)
                    self.started = self.reusable.server
                self.started.runtime.is_isolated = True
                self.started.runtime.before_iteration = PromptExpiry().before_iteration
            return self.started

    def __del__(self, is_finalizing: Any = sys.is_finalizing) -> None:
        """Defer cleanup until this object is freed: other finalizers in the same GC run may still need the data."""
        if self.started is not None and not is_finalizing():
            self.started.owner = None
            self.cleanup = Cleanup(self.started, self.reusable)

    def __copy__(self, memo: object = None) -> Self:
        """Return self, so that a copy of a client's settings still refers to the same server."""
        return self

    __deepcopy__ = __copy__

    def __reduce__(self) -> tuple[Any, ...]:
        """Pickle a private server by its address. Task queues pickle a client's settings, which include it."""
        if not self.host:
            raise TypeError("a FakeServer cannot be pickled")
        return FakeServer.at, (f"{self.host}:", self.version, self.server_type)

    @property
    def server(self) -> Server:
        """The gossamer.Server inside, with its clock and faults."""
        server = self.start()
        self.reusable, server.owner = None, self
        return server

    @classmethod
    def get_server(cls, key: str, version: Version, server_type: str) -> FakeServer:
        """The server that is shared under this key."""
        return cls.shared.get(key) or cls.shared.setdefault(key, cls(version, server_type))

    @classmethod
    def at(cls, address: str, version: Version, server_type: str) -> FakeServer:
        """The server that all clients with this address and major version share."""
        key = f"{address}:{server_type}:v{parts_of(version)[0]}"
        return cls.unnamed.get(address.rpartition(":")[0]) or cls.get_server(key, version, server_type)

    @classmethod
    def private(cls, host: str, version: Version, server_type: str) -> FakeServer:
        """A server that stops with its last client; until then others can reach it at `host`."""
        server = cls.unnamed[host] = cls(version, server_type)
        server.host = host
        return server

    @property
    def connected(self) -> bool:
        return self.is_connected

    @connected.setter
    def connected(self, value: bool) -> None:
        self.is_connected = value
        if not value and self.started is not None:
            self.started.drop_clients()

    def connect(self, host: str = "", port: int = 0) -> ClientSocket:
        """A connection in this process. Raises ConnectionRefusedError while `connected` is False."""
        if not self.is_connected:
            raise ConnectionRefusedError(errno.ECONNREFUSED, "FakeRedis is emulating a connection error")
        return (self.started or self.start()).connect()
