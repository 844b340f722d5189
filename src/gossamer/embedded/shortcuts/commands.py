"""Runs an ordinary command without the library's retry loop and encoder.

Invariants: a command is declined only before any of it is sent, and is never repeated here. A connection that is left
in the middle of a command is closed.
"""

from __future__ import annotations

from types import FunctionType
from typing import Any

from redis.asyncio.client import Redis as AsyncRedis
from redis.asyncio.connection import UnixDomainSocketConnection as AsyncConnection
from redis.client import CaseInsensitiveDict, Redis
from redis.connection import UnixDomainSocketConnection
from redis.exceptions import ConnectionError as RedisConnectionError
from redis.exceptions import ResponseError
from redis.exceptions import TimeoutError as RedisTimeoutError

from gossamer.embedded.shortcuts.connections import QuickConnection
from gossamer.embedded.shortcuts.pools import AsyncQuickBlockingPool, Lender
from gossamer.resp.client_values import packed_request

DECLINED = object()
has_key = dict.__contains__  # CaseInsensitiveDict's own takes ten times as long
TRACKED = "HIMPORT"  # the library keeps state for this command while it sends it


def unpatched(method: Any) -> object:
    """The method if it is the library's own, and not a wrapper that was installed before this module was imported."""
    is_own = type(method) is FunctionType and method.__globals__["__name__"].startswith("redis.")
    return method if is_own else None


# What the shortcut skips. Instrumentation and the test kit's mock wrap these methods, and must see every command.
EXECUTE = unpatched(Redis.execute_command)
EXECUTE_ASYNC = unpatched(AsyncRedis.execute_command)
SEND_ASYNC = unpatched(AsyncConnection.send_command)
PARSE = unpatched(Redis.parse_response)
SEND = unpatched(QuickConnection.send_command)
SEND_PACKED = unpatched(UnixDomainSocketConnection.send_packed_command)


def execute(client: Redis, words: tuple[Any, ...], options: dict[str, Any]) -> Any:
    """Do what Redis.execute_command() does, or return DECLINED."""
    pool = client.connection_pool
    if (
        client.connection is not None
        or not isinstance(pool, Lender)
        or Redis.execute_command is not EXECUTE
        or QuickConnection.send_command is not SEND
        or UnixDomainSocketConnection.send_packed_command is not SEND_PACKED
        or (connection := pool.lend()) is None
    ):
        return DECLINED
    try:
        if connection.retry._retries or connection.health_check_interval:
            return DECLINED
        encoder = connection.encoder
        if encoder.encoding != "utf-8" or encoder.encoding_errors != "strict":
            return DECLINED  # with hiredis, some versions of the library ignore these options when they send
        request = packed_request(words, "utf-8", "strict")
        sock = connection._sock
        if request is None or sock is None or TRACKED in (name := words[0].upper()):
            return DECLINED
        callbacks = client.response_callbacks
        is_unconverted = (
            type(callbacks) is CaseInsensitiveDict
            and not has_key(callbacks, name)
            and len(options) == ("keys" in options)  # which only the client-side cache uses
            and type(client).parse_response is PARSE
            and not connection._resp2_fallback
        )
        try:
            try:
                sock.sendall(request)
            except TimeoutError as error:
                raise RedisTimeoutError("Timeout writing to socket") from error
            except OSError as error:
                raise RedisConnectionError(
                    f"Error {error.errno} while writing to socket. {error.strerror}."
                ) from error
            connection.is_drained = True
            connection.replies_due = 1
            if is_unconverted:
                return connection.read_response()
            return client.parse_response(connection, words[0], **options)  # type: ignore[no-untyped-call]
        except ResponseError:
            raise
        except BaseException:
            connection.disconnect()
            raise
    finally:
        if connection._should_reconnect:
            pool.release(connection)
        else:
            pool.put_idle(connection)


async def execute_async(client: AsyncRedis, words: tuple[Any, ...], options: dict[str, Any]) -> Any:
    """execute() for asyncio."""
    pool = client.connection_pool
    if (
        client.single_connection_client
        or not isinstance(pool, AsyncQuickBlockingPool)
        or AsyncRedis.execute_command is not EXECUTE_ASYNC
        or AsyncConnection.send_command is not SEND_ASYNC
        or (connection := await pool.lend()) is None
    ):
        return DECLINED
    try:
        encoder = connection.encoder
        request = packed_request(words, encoder.encoding, encoder.encoding_errors)
        if request is None or connection.retry._retries or TRACKED in words[0].upper():
            return DECLINED
        try:
            await connection.send_packed_command([request])
            return await client.parse_response(connection, words[0], **options)
        except ResponseError:
            raise
        except BaseException:
            await connection.disconnect(nowait=True)
            raise
    finally:
        await pool.release(connection)
