"""Runs of samples. A run is a byte string of 16 bytes per sample (timestamp, value), in ascending order of time."""

import math
from typing import Final

from librt.strings import BytesWriter, read_f64_le, read_i64_le, write_f64_le, write_i64_le
from mypy_extensions import i64

from gossamer.base.intrinsics import cut, truncated, write_span
from gossamer.base.numbers import format_int
from gossamer.resp.writer import ReplyWriter

SAMPLE_BYTES: Final = 16
_PLAIN_BELOW: Final = 4503599627370496.0


def size_of(samples: bytes) -> i64:
    return len(samples) // SAMPLE_BYTES


def time_at(samples: bytes, index: i64) -> i64:
    return read_i64_le(samples, index * SAMPLE_BYTES)


def value_at(samples: bytes, index: i64) -> float:
    return read_f64_le(samples, index * SAMPLE_BYTES + 8)


def write_sample(out: BytesWriter, time: i64, value: float) -> None:
    write_i64_le(out, time)
    write_f64_le(out, value)


def one_sample(time: i64, value: float) -> bytes:
    out = BytesWriter()
    write_sample(out, time, value)
    return out.getvalue()


def part(samples: bytes, start: i64, stop: i64) -> bytes:
    return cut(samples, start * SAMPLE_BYTES, stop * SAMPLE_BYTES) if start < stop else b""


def count_before(samples: bytes, time: int) -> i64:
    low: i64 = 0
    high = size_of(samples)
    while low < high:
        middle: i64 = (low + high) >> 1
        if int(time_at(samples, middle)) < time:
            low = middle + 1
        else:
            high = middle
    return low


def between(samples: bytes, start: int, end: int) -> bytes:
    """The samples from `start` to `end`, both included."""
    return part(samples, count_before(samples, start), count_before(samples, end + 1))


def limited(samples: bytes, count: i64, from_end: bool) -> bytes:
    size = size_of(samples)
    if size <= count:
        return samples
    return part(samples, size - count, size) if from_end else part(samples, 0, count)


def with_values(samples: bytes, low: float, high: float) -> bytes:
    out = BytesWriter()
    for index in range(size_of(samples)):
        if low <= value_at(samples, index) <= high:
            write_span(out, samples, index * SAMPLE_BYTES, (index + 1) * SAMPLE_BYTES)
    return out.getvalue()


def without_nan(samples: bytes) -> bytes:
    for index in range(size_of(samples)):
        if math.isnan(value_at(samples, index)):
            return with_values(samples, -math.inf, math.inf)
    return samples


def is_ascending(samples: bytes, after: i64) -> bool:
    for index in range(size_of(samples)):
        if time_at(samples, index) <= after:
            return False
        after = time_at(samples, index)
    return True


def _value_text(value: float) -> bytes:
    """A value as Redis prints it in RESP2: with an exponent if it is below 1 or very large."""
    size = abs(value)
    if 1.0 <= size < _PLAIN_BELOW:
        whole = truncated(value)
        return format_int(whole) if float(whole) == value else repr(value).encode()
    if value != value:
        return b"NaN"
    if value == 0.0:
        return b"%g" % value
    sign = "-" if value < 0.0 else ""
    if size - size != 0.0:
        return (sign + "Infinity").encode()
    mantissa, _, power = repr(size).partition("e")
    digits = mantissa.replace(".", "").lstrip("0")
    exponent = int(power) if power else len(digits) - len(mantissa) + mantissa.find(".")
    digits = digits.rstrip("0")
    if exponent == len(digits) - 1:
        return (sign + digits).encode()
    fraction = "." + digits[1:] if len(digits) > 1 else ""
    return f"{sign}{digits[0]}{fraction}E{exponent}".encode()


def reply_value(reply: ReplyWriter, value: float) -> None:
    if reply.protocol == 2:
        reply.simple(_value_text(value))
    elif 0.001 <= abs(value) < _PLAIN_BELOW and float(truncated(value)) != value:
        reply.double_text(repr(value).encode())  # several times faster than double()
    else:
        reply.double(value)


def reply_sample(reply: ReplyWriter, samples: bytes, index: i64) -> None:
    reply.array(2)
    reply.integer(time_at(samples, index))
    reply_value(reply, value_at(samples, index))


def reply_rows(reply: ReplyWriter, columns: list[bytes], reverse: bool) -> None:
    """One row for each timestamp, with a value from each run. The runs have the same timestamps."""
    first = columns[0]
    size = size_of(first)
    reply.array(size)
    for row in range(size):
        index: i64 = size - 1 - row if reverse else row
        reply.array(1 + len(columns))
        reply.integer(time_at(first, index))
        for column in columns:
            reply_value(reply, value_at(column, index))
