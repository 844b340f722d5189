"""Connections that count the replies that are due, and pools that close a connection while any is.

An exception between two reads, such as Ctrl-C in a pipeline, makes the library release a connection whose replies are
still on their way. The next caller would get them.

This works in any release of redis-py: it overrides only public methods.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

import redis.asyncio.connection
import redis.connection
from redis.exceptions import ConnectionError as RedisConnectionError
from redis.exceptions import ResponseError


class Batch(list[Any]):
    """The packed commands of a pipeline, and their number."""

    def __init__(self, pack: Callable[[Any], Any], commands: Iterable[Any]) -> None:
        listed = list(commands)
        super().__init__(pack(listed))
        self.commands = len(listed)


class CountingConnection(redis.connection.UnixDomainSocketConnection):
    replies_due = 0
    is_open = False  # set by a subclass that has to know

    def connect(self) -> None:
        try:
            super().connect()  # type: ignore[no-untyped-call]
        except BaseException:
            self.disconnect()  # it may not have selected its database yet
            raise

    def disconnect(self, *arguments: Any, **options: Any) -> None:
        self.is_open = False
        super().disconnect(*arguments, **options)  # type: ignore[no-untyped-call]
        self.replies_due = 0

    def pack_commands(self, commands: Iterable[Any]) -> Batch:
        return Batch(super().pack_commands, commands)

    def send_packed_command(self, command: Any, check_health: bool = True) -> None:
        try:
            super().send_packed_command(command, check_health)  # type: ignore[no-untyped-call]
            self.replies_due += command.commands if type(command) is Batch else 1
        except BaseException:
            self.disconnect()
            raise

    def explain(self, error: RedisConnectionError) -> None:
        """A subclass may add the cause to an error of read_response()."""

    def read_response(self, *arguments: Any, **options: Any) -> Any:
        try:
            value = super().read_response(*arguments, **options)
        except ResponseError:
            self.replies_due -= 1
            raise
        except RedisConnectionError as error:
            self.explain(error)
            raise
        self.replies_due -= not options.get("push_request")
        return value


class AsyncCountingConnection(redis.asyncio.connection.UnixDomainSocketConnection):
    replies_due = 0
    is_open = False  # set by a subclass that has to know

    async def connect(self) -> None:
        try:
            await super().connect()  # type: ignore[no-untyped-call]
        except BaseException:
            await self.disconnect(nowait=True)  # it may not have selected its database yet
            raise

    async def disconnect(self, *arguments: Any, **options: Any) -> None:
        self.is_open = False
        await super().disconnect(*arguments, **options)
        self.replies_due = 0

    def pack_commands(self, commands: Iterable[Any]) -> Batch:
        return Batch(super().pack_commands, commands)

    async def send_packed_command(self, command: Any, check_health: bool = True) -> None:
        try:
            await super().send_packed_command(command, check_health)
            self.replies_due += command.commands if type(command) is Batch else 1
        except BaseException:
            await self.disconnect(nowait=True)
            raise

    def explain(self, error: RedisConnectionError) -> None:
        """A subclass may add the cause to an error of read_response()."""

    async def read_response(self, *arguments: Any, **options: Any) -> Any:
        try:
            value = await super().read_response(*arguments, **options)
        except ResponseError:
            self.replies_due -= 1
            raise
        except RedisConnectionError as error:
            self.explain(error)
            raise
        self.replies_due -= not options.get("push_request")
        return value


def has_replies_due(connection: Any) -> bool:
    """Whether the next caller could get another's reply. A client-side cache wraps the connection."""
    return bool(getattr(getattr(connection, "_conn", connection), "replies_due", 0))


class Pool(redis.connection.ConnectionPool):
    def release(self, connection: Any) -> None:
        if has_replies_due(connection):
            connection.disconnect()
        super().release(connection)


class BlockingPool(Pool, redis.connection.BlockingConnectionPool):
    """A Pool in which a call waits for a free connection."""


class AsyncPool(redis.asyncio.connection.ConnectionPool):
    async def release(self, connection: Any) -> None:
        if has_replies_due(connection):
            await connection.disconnect(nowait=True)
        await super().release(connection)


class AsyncBlockingPool(AsyncPool, redis.asyncio.connection.BlockingConnectionPool):
    """An AsyncPool in which a call waits for a free connection."""
