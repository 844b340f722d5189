"""Pools that lend and take back a healthy connection without the library's locks, events and metrics.

They do so only while nothing uses those: no metrics are recorded, and the pool neither caches nor renews credentials.
"""

from __future__ import annotations

import threading
from functools import cached_property
from os import getpid
from queue import Empty, Full
from typing import TYPE_CHECKING, Any

import redis.asyncio.connection
import redis.connection
from redis.exceptions import RedisError

from gossamer.embedded.due_replies import has_replies_due
from gossamer.embedded.shortcuts.connections import QuickConnection

try:
    from redis.observability.recorder import is_enabled as records_metrics
except ImportError:  # an older redis-py

    def records_metrics() -> bool:
        return False


if TYPE_CHECKING:
    Mixin = Any  # the library's class that follows in the method resolution order
else:
    Mixin = object


def only_lends(pool: Any) -> bool:
    settings = pool.connection_kwargs
    duties = (
        getattr(pool, "cache", None),
        settings.get("credential_provider"),
        settings.get("event_dispatcher"),
    )
    return all(duty is None for duty in duties)


class Lender(Mixin):  # type: ignore[misc]
    """Mixed in before a synchronous pool class."""

    @cached_property
    def only_lends(self) -> bool:
        return only_lends(self) and issubclass(self.connection_class, QuickConnection)

    def pop_idle(self) -> QuickConnection | None:
        """The connection that was used last, which now counts as in use."""
        raise NotImplementedError

    def put_idle(self, connection: QuickConnection) -> None:
        raise NotImplementedError

    def lend(self) -> QuickConnection | None:
        """An open connection with nothing to read; None if the library has to provide one."""
        if not self.only_lends or self.pid != getpid() or records_metrics():
            return None
        connection = self.pop_idle()
        is_quiet = False
        if connection is not None:
            try:
                is_quiet = connection.is_quiet()
            finally:
                if not is_quiet:
                    self.put_idle(connection)
        return connection if is_quiet else None

    def get_connection(self, *arguments: Any, **options: Any) -> Any:
        return self.lend() or super().get_connection(*arguments, **options)

    def release(self, connection: Any) -> None:
        if has_replies_due(connection):
            connection.disconnect()
        is_plain = self.only_lends and connection.pid == self.pid == getpid()
        if is_plain and not (connection._should_reconnect or records_metrics()):
            self.put_idle(connection)
        else:
            super().release(connection)


class QuickPool(Lender, redis.connection.ConnectionPool):
    """On Python 3.14, a signal handler can raise between the `__enter__` of a `with` statement and its block, which
    would leave the lock held for good. `extend` records the acquisition before a handler can run.
    """

    def pop_idle(self) -> QuickConnection | None:
        lock = self._lock
        acquired: list[bool] = []
        try:
            acquired.extend(map(lock.acquire, (True,)))
            if not self._available_connections:
                return None
            connection: QuickConnection = self._available_connections.pop()
            self._in_use_connections.add(connection)
            return connection
        finally:
            if acquired:
                lock.release()

    def put_idle(self, connection: QuickConnection) -> None:
        lock = self._lock
        acquired: list[bool] = []
        try:
            acquired.extend(map(lock.acquire, (True,)))
            if connection in self._in_use_connections:  # not after reset()
                self._in_use_connections.remove(connection)
                self._available_connections.append(connection)
        finally:
            if acquired:
                lock.release()


class Slots:
    """A blocking pool's queue: the idle connections, and a None for each that may still be created.

    Unlike queue.LifoQueue it takes a lock only while a thread waits.
    """

    def __init__(self, maxsize: int) -> None:
        self.maxsize = maxsize
        self.queue: list[Any] = []
        self.waiting = 0  # raised before a thread looks at `queue`, so that it misses no notification
        self.returned = threading.Condition()

    def qsize(self) -> int:
        return len(self.queue)

    def put_nowait(self, connection: Any) -> None:
        if len(self.queue) >= self.maxsize:
            raise Full
        self.queue.append(connection)
        if self.waiting:
            with self.returned:
                self.returned.notify()

    def get_nowait(self) -> Any:
        try:
            return self.queue.pop()
        except IndexError:
            raise Empty from None

    def get(self, block: bool = True, timeout: float | None = None) -> Any:
        taken = []

        def take() -> bool:
            try:
                taken.append(self.queue.pop())
            except IndexError:
                return False
            return True

        with self.returned:
            self.waiting += 1
            try:
                if not self.returned.wait_for(take, timeout if block else 0):
                    raise Empty
            finally:
                self.waiting -= 1
        return taken[0]


class QuickBlockingPool(Lender, redis.connection.BlockingConnectionPool):
    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **{**options, "queue_class": Slots})  # type: ignore[no-untyped-call]

    def pop_idle(self) -> QuickConnection | None:
        slots = self.pool
        try:
            connection: QuickConnection | None = slots.queue.pop()
        except IndexError:
            return None
        if connection is None:
            slots.put_nowait(None)
        return connection

    def put_idle(self, connection: QuickConnection) -> None:
        try:
            self.pool.put_nowait(connection)
        except Full:  # after reset(): the library drops such a connection too
            connection.disconnect()


class AsyncQuickBlockingPool(redis.asyncio.connection.BlockingConnectionPool):
    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self.only_lends = only_lends(self)
        self.waiting = 0  # tasks in the library's get_connection(), which only its release() wakes

    def is_undisturbed(self) -> bool:
        return self.only_lends and not (self.waiting or self._lock.locked() or records_metrics())

    async def lend(self) -> Any:
        """As Lender.lend()."""
        idle = self._available_connections
        if idle and self.is_undisturbed() and await is_quiet(idle[-1]):
            connection = idle.pop()
            self._in_use_connections.add(connection)
            return connection
        return None

    async def get_connection(self, *arguments: Any, **options: Any) -> Any:
        if (connection := await self.lend()) is not None:
            return connection
        self.waiting += 1
        try:
            return await super().get_connection(*arguments, **options)  # type: ignore[no-untyped-call]
        finally:
            self.waiting -= 1

    async def release(self, connection: Any) -> None:
        if has_replies_due(connection):
            await connection.disconnect(nowait=True)
        if self.is_undisturbed() and not connection.should_reconnect():
            self._in_use_connections.remove(connection)
            self._available_connections.append(connection)
        else:
            await super().release(connection)


async def is_quiet(connection: Any) -> bool:
    """Whether an asynchronous connection is open and has nothing to read. It never yields to other tasks."""
    try:
        return bool(connection.is_connected and not await connection._parser.can_read())
    except RedisError, OSError:
        return False  # closed by the server: the library finds the same, and reconnects
