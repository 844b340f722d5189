"""fakeredis's clients for valkey-py, if it is installed."""

from __future__ import annotations

import valkey
import valkey.asyncio
import valkey.asyncio.retry
import valkey.retry

from gossamer.testing.fakes.clients import FakeAsyncConnectionBase, FakeClient, FakeSyncConnection


class FakeValkeyConnection(FakeSyncConnection, valkey.Connection):
    """A connection class for building your own pool."""


class FakeAsyncValkeyConnection(FakeAsyncConnectionBase, valkey.asyncio.Connection):
    """An asyncio connection class for building your own pool."""


class FakeValkey(FakeClient, valkey.Valkey):
    """A valkey.Valkey with an in-process server."""

    connection_class = FakeValkeyConnection
    retry_class = valkey.retry.Retry
    default_server_type = "valkey"


class FakeStrictValkey(FakeValkey):
    """The same as FakeValkey."""


class FakeAsyncValkey(FakeClient, valkey.asyncio.Valkey):  # type: ignore[misc]
    """A valkey.asyncio.Valkey with an in-process server."""

    connection_class = FakeAsyncValkeyConnection
    retry_class = valkey.asyncio.retry.Retry
    default_server_type = "valkey"
