"""`FakeServer` as fakeredis has it, with a real server inside.

Owns which version a FakeServer answers as, and which clients share a server: those with the same address.
"""

from __future__ import annotations

import weakref
from collections.abc import Mapping
from typing import Any, ClassVar

from gossamer.base.compat import compat_for
from gossamer.testing.directives import Value
from gossamer.testing.server import Server
from gossamer.testing.sockets import ClientSocket

SERVER_TYPES = ("redis", "valkey", "dragonfly", "kividb")  # the last two are accepted, but not imitated
Version = tuple[int, ...] | int | str | float


def compat_name(server_type: str, version: Version) -> str:
    """The most similar server among those that Gossamer can answer as."""
    if server_type not in SERVER_TYPES:
        raise ValueError(f"Unsupported server type: {server_type}")
    text = ".".join(map(str, version)) if isinstance(version, tuple) else str(version)
    # A bare 7 is the default release, not 7.0.
    return compat_for(server_type, "7.2" if text == "7" else text).name


class FakeServer:
    """Clients of the same FakeServer see the same keys. `connected = False` disconnects all of them."""

    shared: ClassVar[dict[str, FakeServer]] = {}  # by address

    def __init__(
        self,
        version: Version = (8,),
        server_type: str = "redis",
        config: Mapping[bytes | str, Value] | None = None,
    ) -> None:
        directives: dict[str, Any] = {
            (name if isinstance(name, str) else name.decode()).replace("-", "_"): value
            for name, value in (config or {}).items()
        }
        self.version = version
        self.server_type = server_type
        self.server = Server(compat=compat_name(server_type, version), **directives)
        self.server.start()
        self.is_connected = True
        weakref.finalize(self, self.server.stop)

    @classmethod
    def at(cls, address: str, version: Version, server_type: str) -> FakeServer:
        """The server that all clients with this address share."""
        key = f"{address} {compat_name(server_type, version)} {version}"
        found = cls.shared.get(key)
        if found is None:
            found = cls.shared[key] = cls(version, server_type)
        return found

    @property
    def connected(self) -> bool:
        return self.is_connected

    @connected.setter
    def connected(self, value: bool) -> None:
        self.is_connected = value
        if not value:
            self.server.drop_clients()

    def connect(self, host: str = "", port: int = 0) -> ClientSocket:
        """A connection in this process. Raises ConnectionRefusedError while `connected` is False."""
        if not self.is_connected:
            raise ConnectionRefusedError(111, "Connection refused: this FakeServer has connected = False")
        return self.server.connect()
