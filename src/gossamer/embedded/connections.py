"""Connections to the server of an embedded directory, which start it if none is running.

They are built on the shortcuts where client_internals.py allows it. Without the library's hooks, the library opens
the socket itself.
"""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from redis.exceptions import AuthenticationError
from redis.exceptions import ConnectionError as RedisConnectionError

from gossamer.client_internals import has_hooks, has_shortcuts, opening_method
from gossamer.embedded.opener import Opener

if has_shortcuts("redis"):
    from gossamer.embedded.shortcuts.connections import AsyncQuickConnection as AsyncBase
    from gossamer.embedded.shortcuts.connections import QuickConnection as Base
else:
    from gossamer.embedded.due_replies import AsyncCountingConnection as AsyncBase  # type: ignore[assignment]
    from gossamer.embedded.due_replies import CountingConnection as Base  # type: ignore[assignment]

START_TIMEOUT_S = 120.0


class SocketPath(str):
    """A socket path that carries the Opener (opener.py), which starts the server, to a pool's connections.

    The Opener is part of the path because libraries such as RQ copy a pool's arguments.
    """

    opener: Opener

    def __reduce__(self) -> tuple[type[str], tuple[str]]:
        return str, (str(self),)


def opener_of(path: str) -> Opener:
    """The Opener for a socket path. A pool pickled for another process has a plain str and gets a new Opener."""
    if isinstance(path, SocketPath):
        return path.opener
    return Opener(os.path.dirname(os.path.dirname(path)), START_TIMEOUT_S)


class Diagnosis:
    """Adds the cause to the errors of one connection."""

    def __init__(self, opener: Opener) -> None:
        self.directory = opener.directory
        self.earlier_error = self.directory.write_error()

    def explain(self, error: RedisConnectionError, has_password: bool) -> None:
        path, latest = self.directory.path, self.directory.write_error()
        if isinstance(error, AuthenticationError):
            if not has_password:
                error.args = (f"{path} is protected by requirepass or an ACL: pass password= to open()",)
        elif latest is not None and latest != self.earlier_error:
            error.args = (f"The server of {path} could not write to the disk and has ended: {latest[0]}",)


def wait_for_server(connection: Any) -> None:
    """Return once the server accepts connections. Raises the library's ConnectionError."""
    if not hasattr(socket, "AF_UNIX"):
        raise RedisConnectionError("On this system, gossamer.open() needs an older release of redis-py")
    try:
        connection.opener.connect().close()
    except OSError as error:
        raise RedisConnectionError(f"Error connecting to {connection.path}. {error}") from error
    connection.diagnosis = Diagnosis(connection.opener)


@contextmanager
def opening_by_path(connection: Any) -> Iterator[None]:
    """While the library connects, give it a path that fits into a socket address."""
    path = connection.path
    try:
        with connection.opener.directory.short_socket_path() as connection.path:
            yield
        connection.is_open = True
    finally:
        connection.path = path


class EmbeddedConnection(Base):
    def __init__(self, *, path: str, **options: Any) -> None:
        super().__init__(path=str(path), **options)  # type: ignore[no-untyped-call]
        self.opener = opener_of(path)
        self.diagnosis = Diagnosis(self.opener)

    def _connect(self) -> Any:
        if not has_hooks("redis"):
            return super()._connect()  # type: ignore[no-untyped-call]
        sock = self.opener.connect()
        self.diagnosis = Diagnosis(self.opener)
        sock.settimeout(self.socket_timeout)
        return sock

    def open_without_hooks(self, *arguments: Any, **options: Any) -> None:
        if not self.is_open:
            wait_for_server(self)
            with opening_by_path(self):
                getattr(super(), opening_method(Base))(*arguments, **options)

    def activate_maint_notifications_handling_if_enabled(self, check_health: bool = True) -> None:
        """There are none. In RESP3, redis-py 7 would raise ValueError, because a unix socket has no host."""

    def explain(self, error: RedisConnectionError) -> None:
        self.diagnosis.explain(error, bool(self.password or self.credential_provider))


class AsyncEmbeddedConnection(AsyncBase):
    def __init__(self, *, path: str, **options: Any) -> None:
        super().__init__(path=str(path), **options)
        self.opener = opener_of(path)
        self.diagnosis = Diagnosis(self.opener)

    async def _connect(self) -> None:
        if not has_hooks("redis"):
            await super()._connect()  # type: ignore[no-untyped-call]
            return
        sock = await asyncio.to_thread(self.opener.connect)
        self.diagnosis = Diagnosis(self.opener)
        open_streams = getattr(asyncio, "open_unix_connection", asyncio.open_connection)
        self._reader, self._writer = await open_streams(sock=sock)

    async def open_without_hooks(self, *arguments: Any, **options: Any) -> None:
        if not self.is_open:
            await asyncio.to_thread(wait_for_server, self)
            with opening_by_path(self):
                await getattr(super(), opening_method(AsyncBase))(*arguments, **options)

    def explain(self, error: RedisConnectionError) -> None:
        self.diagnosis.explain(error, bool(self.password or self.credential_provider))


if not has_hooks("redis"):
    for kind in (EmbeddedConnection, AsyncEmbeddedConnection):
        setattr(kind, opening_method(kind), kind.open_without_hooks)
