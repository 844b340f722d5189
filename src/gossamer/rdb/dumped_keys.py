"""Turns the replies to DUMP and PEXPIRETIME of many keys into the keys of an RDB file."""

from mypy_extensions import i64

from gossamer.base.intrinsics import write_span
from gossamer.rdb.format import OPCODE_EXPIRE_TIME_MS, PAYLOAD_FOOTER_BYTES
from gossamer.rdb.output import Output


def copy_dumps(
    output: Output, keys: list[bytes], replies: list[object], copied_types: bytes, now_ms: i64
) -> list[int]:
    """Write the keys whose type byte is marked in `copied_types`. Returns the indexes of all others.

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
            if expiry >= 0:
                output.byte(OPCODE_EXPIRE_TIME_MS)
                output.int64(expiry + int(now_ms))
            output.byte(payload[0])
            output.string(key)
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
