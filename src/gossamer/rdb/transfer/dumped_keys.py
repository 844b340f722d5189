"""Writes keys to an RDB file from a server's replies: DUMP or MGET for the value, PEXPIRETIME for the expiry."""

from typing import Final

from mypy_extensions import i64

from gossamer.base.intrinsics import write_span
from gossamer.rdb.format import OPCODE_EXPIRE_TIME_MS, PAYLOAD_FOOTER_BYTES, TYPE_STRING
from gossamer.rdb.output import Output

_TIME_MAX_MS: Final = i64(0x7FFFFFFFFFFFFFFF)


def _begin_key(output: Output, key: bytes, type_byte: i64, expiry: int, now_ms: i64) -> None:
    if expiry >= 0:
        output.byte(OPCODE_EXPIRE_TIME_MS)
        at_ms: i64 = expiry
        output.int64(at_ms + now_ms if at_ms <= _TIME_MAX_MS - now_ms else _TIME_MAX_MS)
    output.byte(type_byte)
    output.string(key)


def copy_strings(
    output: Output, keys: list[bytes], values: list[object], expiries: list[object], now_ms: i64
) -> list[bytes]:
    """Write the keys that MGET found, and return the others. Expiries are as in `copy_dumps`."""
    others: list[bytes] = []
    index: i64 = 0
    for key in keys:
        value = values[index]
        expiry = expiries[index]
        if isinstance(value, bytes) and isinstance(expiry, int) and expiry >= -1:
            _begin_key(output, key, TYPE_STRING, expiry, now_ms)
            output.string(value)
            output.flush_if_large()
        else:
            others.append(key)
        index += 1
    return others


def count_strings(replies: list[object]) -> i64:
    """How many replies are DUMP payloads of strings."""
    count: i64 = 0
    for reply in replies:
        if isinstance(reply, bytes) and len(reply) > 0 and reply[0] == TYPE_STRING:
            count += 1
    return count


def copy_dumps(
    output: Output, keys: list[bytes], replies: list[object], copied_types: bytes, now_ms: i64
) -> list[int]:
    """Write the keys for which `copied_types[type byte]` is not 0. Returns the indexes of all others.

    `replies` has a payload and an expiry for each key. The expiry is relative to `now_ms`, which is 0 for absolute
    times.
    """
    others: list[int] = []
    index: i64 = 0
    for key in keys:
        payload = replies[2 * index]
        expiry = replies[2 * index + 1]
        if (
            isinstance(payload, bytes)
            and isinstance(expiry, int)
            and expiry >= -1
            and len(payload) > PAYLOAD_FOOTER_BYTES
            and copied_types[payload[0]] != 0
        ):
            _begin_key(output, key, payload[0], expiry, now_ms)
            write_span(output.writer, payload, 1, len(payload) - PAYLOAD_FOOTER_BYTES)
            output.flush_if_large()
        else:
            others.append(index)
        index += 1
    return others


def payload_bytes(replies: list[object]) -> i64:
    size: i64 = 0
    for reply in replies:
        if isinstance(reply, bytes):
            size += len(reply)
    return size
