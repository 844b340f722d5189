"""Reads ordinary replies without the library's parser.

Invariant: received bytes that are not converted here are in the library's buffer, so the library can take over at any
reply.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cache
from typing import Any

import redis
from redis.exceptions import ConnectionError as RedisConnectionError
from redis.exceptions import RedisError
from redis.exceptions import TimeoutError as RedisTimeoutError

from gossamer.embedded.due_replies import AsyncCountingConnection, CountingConnection
from gossamer.resp.client_values import RESP3_WITHOUT_SETS, dialect_of, whole_reply
from gossamer.system.sockets import poll_of

PEEK_MAX_BYTES = 1 << 16  # of an asyncio stream's buffer, which is copied for each reply


class QuickConnection(CountingConnection):
    _sock: Any
    _parser: Any
    _should_reconnect = _resp2_fallback = False  # older versions lack them
    dialect: int | None = None
    uses_hiredis = False
    is_drained = False  # until the next read: the parser holds nothing, and one reply is due
    polled: object = None  # the socket of `poll`
    poll: Callable[[int], object] | None = None

    def set_parser(self, parser_class: Any) -> None:
        super().set_parser(parser_class)  # type: ignore[no-untyped-call]
        self.dialect = dialect_of(parser_class, redis.__version__)
        self.uses_hiredis = hasattr(self._parser, "read_from_socket") and redis.VERSION >= (8,)

    def is_quiet(self) -> bool:
        """Whether it is open and has nothing to read. The library needs three system calls and an exception to tell."""
        sock = self._sock
        if sock is None:
            return False
        try:
            if sock is not self.polled:
                self.poll, self.polled = poll_of(sock), sock
            if self.poll is not None:
                if self.dialect is not None:
                    return not (self._parser._buffer._buffer.getvalue() or self.poll(0))
                if self.uses_hiredis:
                    return not (self._parser._reader.has_data() or self.poll(0))
            return not self._parser.can_read(0)
        except RedisError, OSError, ValueError, AttributeError:
            return False  # closed by the server or another thread: the library finds the same, and reconnects

    def read_response(self, disable_decoding: bool = False, **options: Any) -> Any:
        sock, dialect = self._sock, self.dialect
        bypasses_hiredis, self.is_drained = self.uses_hiredis and self.is_drained, False
        is_direct = dialect is not None or bypasses_hiredis
        if sock is None:  # closed by another thread since the request; the library would raise AttributeError
            raise RedisConnectionError(f"The connection to {self.path} was closed before its reply was read")
        if is_direct and not (options or self.health_check_interval):
            encoder = self.encoder
            encoding = encoder.encoding if encoder.decode_responses and not disable_decoding else ""
            try:
                if dialect is None:
                    data = sock.recv(self._socket_read_size)
                    value, end = whole_reply(data, 0, RESP3_WITHOUT_SETS, encoding, encoder.encoding_errors)
                    if end == len(data):
                        self.replies_due -= 1
                        return value
                    self._parser._reader.feed(data)
                else:
                    buffer = self._parser._buffer._buffer
                    kept = buffer.getvalue()
                    data = kept or sock.recv(self._socket_read_size)
                    start = buffer.tell() if kept else 0
                    value, end = whole_reply(data, start, dialect, encoding, encoder.encoding_errors)
                    if end == len(data):
                        if kept:
                            buffer.seek(0)
                            buffer.truncate()
                        self.replies_due -= 1
                        return value
                    if not kept:
                        buffer.write(data)
                    buffer.seek(max(start, end))
                    if end >= 0:
                        self.replies_due -= 1
                        return value
            except BaseException as error:
                self.fail_reading(sock, error)
                raise
        return super().read_response(disable_decoding=disable_decoding, **options)

    def fail_reading(self, sock: object, error: BaseException) -> None:
        """Disconnect, because the reply must not reach the next caller. Raises the library's error for a socket's."""
        was_closed = self._sock is not sock or self._parser._sock is None  # by another thread
        self.disconnect()
        if isinstance(error, TimeoutError):
            raise RedisTimeoutError(f"Timeout reading from {self.path}") from error
        if isinstance(error, OSError) or (was_closed and isinstance(error, ValueError | AttributeError)):
            failure = RedisConnectionError(f"Error while reading from {self.path} : {error.args}")
            self.explain(failure)
            raise failure from error


class AsyncQuickConnection(AsyncCountingConnection):
    def set_parser(self, parser_class: Any) -> None:
        super().set_parser(quick_async_parser(parser_class))


@cache
def quick_async_parser(parser_class: Any) -> Any:
    """The class to use in place of an asynchronous parser."""
    found = dialect_of(parser_class, redis.__version__)
    if found is None:
        return parser_class
    dialect = found

    class QuickParser(parser_class):  # type: ignore[misc]
        async def read_response(self, disable_decoding: bool = False, **options: Any) -> Any:
            if self._connected and not (self._buffer or self._chunks):
                stream, encoder = self._stream, self.encoder
                if not (stream._buffer or stream.at_eof() or stream.exception()):
                    await stream._wait_for_data("read_response")
                if len(stream._buffer) <= PEEK_MAX_BYTES and stream.exception() is None:
                    encoding = encoder.encoding if encoder.decode_responses and not disable_decoding else ""
                    data = bytes(stream._buffer)
                    value, end = whole_reply(data, 0, dialect, encoding, encoder.encoding_errors)
                    if end >= 0:
                        del stream._buffer[:end]
                        stream._maybe_resume_transport()
                        return value
            return await super().read_response(disable_decoding=disable_decoding, **options)

    return QuickParser
