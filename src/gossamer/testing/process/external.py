"""An external server (`--gossamer-url`), with as much of the `gossamer.Server` interface as possible.

Guarantees that only the tests' own data is touched: a server that already has keys is rejected. A test is skipped
if it needs something that an external server cannot do, such as moving its clock.
"""

from __future__ import annotations

import weakref
from contextlib import AbstractContextManager
from typing import Any, NoReturn, Self

import pytest

from gossamer.ops.common.libraries import importing_redis_py

with importing_redis_py(extra="testing"):
    import redis
    import redis.asyncio

from gossamer.testing.transport.connections import close_async


class ExternalClock:
    """The clock of an external server, which a test cannot move."""

    def stop(self) -> None:
        """Nothing to do: a test cannot stop this clock."""

    def resume(self) -> None:
        """Nothing to do: the clock never stopped."""

    def shift(self, seconds: float) -> NoReturn:
        pytest.skip("the clock of the server at --gossamer-url cannot be moved")


class ExternalServer:
    """An initially empty server at a URL."""

    def __init__(self, url: str) -> None:
        self.url = url
        self.clock = ExternalClock()
        self.users: set[Any] = set()
        self.settings: dict[Any, Any] = {}
        self._pools: weakref.WeakSet[Any] = weakref.WeakSet()  # of its clients; the plugin retires them
        self._test_number = 0  # raised by the plugin after each test

    def start(self) -> Self:
        """Check that the server is empty. Raises UsageError if it holds data."""
        with self.client() as client:
            keys = sum(int(part["keys"]) for part in client.info("keyspace").values())
            if keys:
                raise pytest.UsageError(
                    f"--gossamer-url: the server at {self.url} holds {keys} keys; it must be empty"
                )
            if client.function_list():
                raise pytest.UsageError(
                    f"--gossamer-url: the server at {self.url} holds functions; it must be empty"
                )
            self.users = set(client.acl_users())
            self.settings = client.config_get("*")
        return self

    def stop(self) -> None:
        """Nothing to do: the server keeps running."""

    def reset(self) -> None:
        with self.client() as client:
            client.flushall()
            client.function_flush()
            client.script_flush()
            for user in set(client.acl_users()) - self.users:
                client.acl_deluser(user)
            for name, value in client.config_get("*").items():
                if self.settings.get(name) != value:
                    client.config_set(name, self.settings[name])

    def become(self, **options: Any) -> None:
        """Set the directives that CONFIG SET can change. Any other option skips the test."""
        self.reset()
        with self.client() as client:
            for name, value in options.items():
                try:
                    client.config_set(name.replace("_", "-"), value)
                except redis.ResponseError as refusal:
                    pytest.skip(f"the server at --gossamer-url cannot have {name}={value!r}: {refusal}")

    def client(self, **options: Any) -> redis.Redis:
        client = redis.Redis.from_url(self.url, **options)
        self._pools.add(client.connection_pool)
        return client

    def async_client(self, **options: Any) -> redis.asyncio.Redis:
        client = redis.asyncio.Redis.from_url(self.url, **options)
        self._pools.add(client.connection_pool)
        return client

    def close_async(self, client: redis.asyncio.Redis) -> None:
        close_async(client)

    def mocked(self) -> AbstractContextManager[None]:
        pytest.skip("mock_redis needs a server in this process, not --gossamer-url")

    def end_mocks(self) -> None:
        """Nothing to do: an external server has no mocks."""

    def record(self) -> None:
        """Nothing to do: MONITOR would slow the server down."""

    def busy_clients(self) -> list[str]:
        return []

    def describe(self, commands: int, log_lines: int) -> list[str]:
        return [f"url: {self.url}"]

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(name)
        pytest.skip(f"redis_server.{name} needs a server in this process, not --gossamer-url")
