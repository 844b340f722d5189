"""A snapshot of a server that forbids replication, as managed services do. It is read by SCAN and DUMP.

Returns the bytes of an RDB file, as `ReplicaSnapshot` does. It does not show a single point in time: what is
written meanwhile may or may not be included.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from gossamer.ops.common.client import Connection, Word, info_fields, text_of
from gossamer.rdb.format import (
    PAYLOAD_FOOTER_BYTES,
    VERSION_DEFAULT,
    VERSION_OLDEST_WRITTEN,
    VERSION_VALKEY,
    VERSION_WITH_FIELD_EXPIRY,
)
from gossamer.rdb.writer import Writer

KEYS_AT_ONCE: Final = 200
TIMEOUT_S: Final = 60.0


class ScanSnapshot:
    """A snapshot made key by key. `read(size)` returns up to `size` bytes, none at the end."""

    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self.written: list[bytes] = []
        self.buffer = b""
        connection.set_timeout(TIMEOUT_S)
        self.steps = self.run()

    def read(self, size: int) -> bytes:
        while not self.buffer:
            goes_on = next(self.steps, False)
            self.buffer = b"".join(self.written)
            self.written.clear()
            if not goes_on:
                break
        data = self.buffer[:size]
        self.buffer = self.buffer[size:]
        return data

    def run(self) -> Iterator[bool]:
        """Write the file, a few hundred keys at each step."""
        writer: Writer | None = None
        fields = info_fields(text_of(self.connection.call("INFO", "keyspace")))
        for index in sorted(int(name[2:]) for name in fields if re.fullmatch(r"db\d+", name)):
            if index or len(fields) > 1:
                self.connection.call("SELECT", index)
            is_selected = False
            for keys in self.names():
                requests: list[list[Word]] = [["TIME"]]
                for key in keys:
                    requests += ["PTTL", key], ["DUMP", key]
                clock, *replies = self.connection.call_each(requests)
                now_ms = milliseconds(clock)
                for key, ttl, payload in zip(keys, replies[::2], replies[1::2], strict=True):
                    if not isinstance(payload, bytes) or not isinstance(ttl, int):
                        continue  # the key has been deleted meanwhile
                    if writer is None:
                        writer = self.begin(int.from_bytes(payload[-10:-8], "little"))
                    if not is_selected:
                        writer.select(index)
                        is_selected = True
                    at_ms = now_ms + ttl if ttl >= 0 else -1
                    writer.raw_key(key, payload[0], payload[1:-PAYLOAD_FOOTER_BYTES], at_ms, -1, -1)
                yield True
        (writer or self.begin(VERSION_DEFAULT)).end()

    def begin(self, version: int) -> Writer:
        """Begin the file, in the same RDB version as the server's values."""
        if version != VERSION_VALKEY:
            version = max(VERSION_OLDEST_WRITTEN, min(version, VERSION_WITH_FIELD_EXPIRY))
        writer = Writer(self.written.append, version)
        writer.begin()
        libraries = self.connection.call_each([["FUNCTION", "LIST", "WITHCODE"]])[0]
        for library in libraries if isinstance(libraries, list) else []:
            facts = dict(zip(library[::2], library[1::2], strict=False))
            if b"library_code" in facts:
                writer.function(facts[b"library_code"])
        return writer

    def names(self) -> Iterator[list[bytes]]:
        cursor = b"0"
        while True:
            cursor, keys = self.connection.scan(cursor, "COUNT", KEYS_AT_ONCE)
            if keys:
                yield list(dict.fromkeys(keys))
            if cursor == b"0":
                return

    def close(self) -> None:
        self.connection.close()


def milliseconds(reply: object) -> int:
    """The reply to TIME, in ms since the epoch."""
    seconds, microseconds = reply if isinstance(reply, list) else (b"0", b"0")
    return int(seconds) * 1000 + int(microseconds) // 1000
