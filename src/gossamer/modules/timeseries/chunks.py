"""Chunks of samples, kept in memory in their RDB encoding. A chunk's buffer grows with its content, up to its capacity.

A compressed chunk uses the Gorilla encoding. Its first sample is in the header. The others are a stream of bits,
least significant first:

    timestamp: n ones, a zero unless n is 6, then the change of the interval in _TIME_WIDTHS[n] bits
    value:     0 if it is the previous one; otherwise the meaningful bits of the XOR of the two, after
               either 10 (same leading zeros and width as before),
               or 11, the number of leading zeros (5 bits) and the width minus 1 (6 bits)
"""

from typing import Final, final

from librt.strings import BytesWriter, read_i64_le, write_i64_le
from mypy_extensions import i64, mypyc_attr

from gossamer.base.intrinsics import copy_span, cut, load, store, write_span
from gossamer.base.murmur import wrapped
from gossamer.modules.timeseries.samples import SAMPLE_BYTES, time_at

MIN_CHUNK_BYTES: Final = 48
MAX_CHUNK_BYTES: Final = 1048576
SLACK_BYTES: Final = 8  # padding after the content, so that 8-byte loads and stores stay within the buffer
_TIME_WIDTHS: Final = b"\x00\x05\x08\x0b\x0f\x20\x40"
_WINDOW_BITS: Final = 11
_SAMPLE_MAX_BYTES: Final = 20
_NO_DATA: Final = bytearray()


def _low_bits(value: i64, width: i64) -> i64:
    return value ^ (value >> width << width)


def _bit_length(value: i64) -> i64:
    if value < 0:
        return 64
    length: i64 = 0
    step: i64 = 32
    while step > 0:
        if value >> step != 0:
            value >>= step
            length += step
        step >>= 1
    return length + value


def _time_class(change: i64) -> i64:
    if change == 0:
        return 0
    magnitude: i64 = ~change if change < 0 else change
    ones: i64 = 1
    while ones < 6 and magnitude >> (load(_TIME_WIDTHS, ones, 1) - 1) != 0:
        ones += 1
    return ones


@final
@mypyc_attr(acyclic=True)
class Chunk:
    def __init__(self, compressed: bool, capacity: i64) -> None:
        self.compressed = compressed
        self.capacity: i64 = capacity
        self.data = _NO_DATA
        self.allocated: i64 = 0
        # Between commands, a small series is stored as one byte string (packing.py). A chunk that was read from that
        # string leaves its content there, in `packed` at offset `packed_at`, until fetch() copies it into `data`.
        self.packed: bytes | None = None
        self.packed_at: i64 = 0
        self.bits: i64 = 0
        self.count: i64 = 0
        self.first_time: i64 = 0
        self.last_time: i64 = 0
        self.first_value: i64 = 0  # the bits of a double, as is last_value
        self.last_value: i64 = 0
        self.interval: i64 = 0
        self.leading: i64 = 32
        self.trailing: i64 = 32

    def used_bytes(self) -> i64:
        return (self.bits + 7) >> 3

    def leave_in(self, packed: bytes, at: i64) -> None:
        self.packed = packed
        self.packed_at = at
        self.allocated = self.used_bytes() + _SAMPLE_MAX_BYTES + SLACK_BYTES

    def fetch(self) -> None:
        """Copy the content into `data` if it is still in `packed`."""
        packed = self.packed
        if packed is not None:
            self.data = bytearray(self.allocated)
            copy_span(self.data, 0, packed, self.packed_at, self.packed_at + self.used_bytes())
            self.packed = None

    def write_content(self, out: BytesWriter) -> None:
        packed = self.packed
        if packed is None:
            write_span(out, self.data, 0, self.used_bytes())
        else:
            write_span(out, packed, self.packed_at, self.packed_at + self.used_bytes())

    def _reserve(self, bits: i64) -> bool:
        needed: i64 = (self.bits + bits + 7) >> 3
        if needed > self.capacity:
            return False
        self.fetch()
        if needed + SLACK_BYTES > self.allocated:
            size: i64 = min(needed + (needed >> 1) + 16, self.capacity) + SLACK_BYTES
            data = bytearray(size)
            copy_span(data, 0, self.data, 0, self.allocated)
            self.data = data
            self.allocated = size
        return True

    def _write(self, value: i64, width: i64) -> None:
        if width > 48:
            self._write(value, 32)
            value >>= 32
            width -= 32
        at: i64 = self.bits >> 3
        word: i64 = load(self.data, at, 1) | _low_bits(value, width) << (self.bits & 7)
        store(self.data, at, 8, word)
        self.bits += width

    def _read(self, at: i64, width: i64) -> i64:
        if width > 48:
            return wrapped(self._read(at + 32, width - 32) << 32) | self._read(at, 32)
        return _low_bits(load(self.data, at >> 3, 7) >> (at & 7), width)

    def append(self, samples: bytes, index: i64) -> bool:
        """Add the sample at `index`, which must be later than all samples of this chunk. False if it does not fit."""
        at: i64 = index * SAMPLE_BYTES
        time = time_at(samples, index)
        value = read_i64_le(samples, at + 8)
        if not self.compressed:
            if not self._reserve(SAMPLE_BYTES * 8):
                return False
            copy_span(self.data, self.bits >> 3, samples, at, at + SAMPLE_BYTES)
            self.bits += SAMPLE_BYTES * 8
        elif self.count > 0 and not self._encode(time - self.last_time, value ^ self.last_value):
            return False
        if self.count == 0:
            self.first_time = time
            self.first_value = value
        self.last_time = time
        self.last_value = value
        self.count += 1
        return True

    def _encode(self, interval: i64, difference: i64) -> bool:
        change: i64 = interval - self.interval
        ones = _time_class(change)
        prefix: i64 = ones + 1 if ones < 6 else ones
        time_width = load(_TIME_WIDTHS, ones, 1)
        leading = self.leading
        trailing = self.trailing
        control: i64 = 0
        control_width: i64 = 1
        width: i64 = 0
        if difference != 0:
            high: i64 = min(64 - _bit_length(difference), i64(31))
            low: i64 = _bit_length(difference ^ wrapped(difference - 1)) - 1
            control = 1
            control_width = 2
            if high < leading or low < trailing or high + low - leading - trailing >= _WINDOW_BITS:
                leading = high
                trailing = low
                control = 3 | high << 2 | (63 - high - low) << 7
                control_width += _WINDOW_BITS
            width = 64 - leading - trailing
        if not self._reserve(prefix + time_width + control_width + width):
            return False
        self._write(_low_bits(63, ones), prefix)
        if ones > 0:
            self._write(change, time_width)
        self._write(control, control_width)
        if width > 0:
            self._write(difference >> trailing, width)
        self.interval = interval
        self.leading = leading
        self.trailing = trailing
        return True

    def samples(self) -> bytes:
        return self.samples_until(self.last_time)

    def samples_until(self, end: i64) -> bytes:
        """The samples up to time `end`, and perhaps more. Raises ValueError or IndexError for a damaged stream."""
        self.fetch()
        if not self.compressed or self.count == 0:
            return cut(self.data, 0, self.bits >> 3)
        out = BytesWriter()
        time = self.first_time
        value = self.first_value
        at: i64 = 0
        interval: i64 = 0
        leading: i64 = 32
        width: i64 = 0
        left = self.count
        while True:
            write_i64_le(out, time)
            write_i64_le(out, value)
            left -= 1
            if left == 0:
                break
            if time > end:
                return out.getvalue()
            word: i64 = load(self.data, at >> 3, 4) >> (at & 7)
            if word & 1 == 0:
                at += 1
                word >>= 1
            else:
                at, change = self._read_change(at, word)
                interval = wrapped(interval + change)
                word = load(self.data, at >> 3, 4) >> (at & 7)
            time = wrapped(time + interval)
            if word & 1 == 0:
                at += 1
                continue
            if word & 2 != 0:
                leading = word >> 2 & 31
                width = (word >> 7 & 63) + 1
                at += _WINDOW_BITS
                if leading + width > 64:
                    raise ValueError("a value has more than 64 bits")
            value ^= wrapped(self._read(at + 2, width) << (64 - leading - width))
            at += 2 + width
        if time != self.last_time or value != self.last_value or at != self.bits or interval != self.interval:
            raise ValueError("a chunk does not end as its header says")
        if leading != self.leading or 64 - leading - width != self.trailing:
            raise ValueError("a chunk's last window is not that of its header")
        return out.getvalue()

    def _read_change(self, at: i64, word: i64) -> tuple[i64, i64]:
        ones: i64 = 1
        while ones < 6 and word >> ones & 1 != 0:
            ones += 1
        if ones == 6:
            return at + 70, self._read(at + 6, 64)
        width = load(_TIME_WIDTHS, ones, 1)
        change = self._read(at + ones + 1, width)
        return at + ones + 1 + width, change - (change >> (width - 1) << width)

    def last_sample(self) -> bytes:
        out = BytesWriter()
        write_i64_le(out, self.last_time)
        write_i64_le(out, self.last_value)
        return out.getvalue()


def pack(samples: bytes, start: i64, stop: i64, compressed: bool, capacity: i64) -> list[Chunk]:
    """Pack samples `start` to `stop` into chunks. A range too large for one is halved, leaving room for insertions."""
    if start == stop:
        return []
    chunk = Chunk(compressed, capacity)
    for index in range(start, stop):
        if not chunk.append(samples, index):
            middle: i64 = (start + stop) >> 1
            earlier = pack(samples, start, middle, compressed, capacity)
            return earlier + pack(samples, middle, stop, compressed, capacity)
    return [chunk]
