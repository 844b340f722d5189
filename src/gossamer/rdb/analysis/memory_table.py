"""One line of CSV for each key: the memory report format of rdbtools.

Owns the columns and the order of lines. The caller decides how binary keys are escaped.

    database,type,key,size_in_bytes,encoding,num_elements,len_largest_element,expiry
    0,hash,user:17,1240,listpack,12,64,2026-01-31T08:00:00
"""

import heapq
from collections.abc import Callable
from typing import Final, final

from librt.strings import BytesWriter
from mypy_extensions import i64, u8

from gossamer.base.numbers import write_decimal
from gossamer.rdb.analysis.measure import ENCODINGS, KINDS, KeyStats, KeyStatsVisitor
from gossamer.rdb.reader import KeyAttributes

HEADER: Final = b"database,type,key,size_in_bytes,encoding,num_elements,len_largest_element,expiry\n"
FLUSH_BYTES: Final = 1 << 16
_COMMA: Final = 44
_DAY_MS: Final = 86400000
_DAYS_TO_1970: Final = 719468  # from the first of March of the year 0
_DAYS_OF_ERA: Final = 146097  # 400 years
_LAST_DAY: Final = 2932896  # of the year 9999


def write_time(writer: BytesWriter, unix_ms: i64) -> None:
    """Append a time in UTC, formatted like `isoformat()`. A time beyond the year 9999 is written as a number."""
    if unix_ms < 0 or unix_ms // _DAY_MS > _LAST_DAY:
        write_decimal(writer, unix_ms)
        return
    days = unix_ms // _DAY_MS + _DAYS_TO_1970
    era = days // _DAYS_OF_ERA
    day = days - era * _DAYS_OF_ERA
    year = (day - day // 1460 + day // 36524 - day // 146096) // 365
    day -= 365 * year + year // 4 - year // 100
    month = (5 * day + 2) // 153
    day -= (153 * month + 2) // 5 - 1
    year += era * 400
    if month < 10:
        month += 3
    else:
        month -= 9
        year += 1
    rest = unix_ms % _DAY_MS
    _two_digits(writer, year // 100)
    _two_digits(writer, year % 100)
    writer.append(45)
    _two_digits(writer, month)
    writer.append(45)
    _two_digits(writer, day)
    writer.append(84)
    _two_digits(writer, rest // 3600000)
    writer.append(58)
    _two_digits(writer, rest // 60000 % 60)
    writer.append(58)
    _two_digits(writer, rest // 1000 % 60)
    thousandths = rest % 1000
    if thousandths > 0:
        writer.append(46)
        writer.append(u8(48 + thousandths // 100))
        _two_digits(writer, thousandths % 100)
        writer.write(b"000")


def _two_digits(writer: BytesWriter, value: i64) -> None:
    writer.append(u8(48 + value // 10))
    writer.append(u8(48 + value % 10))


def is_plain(key: bytes) -> bool:
    """Whether a key can appear in a table as it is: printable, no separator or quote, no spreadsheet formula."""
    size: i64 = len(key)
    if size == 0:
        return False
    first: i64 = key[0]
    if first == 61 or first == 43 or first == 45 or first == 64:
        return False
    position: i64 = 0
    while position < size:
        code: i64 = key[position]
        if code < 32 or code > 126 or code == 34 or code == 59 or code == _COMMA:
            return False
        position += 1
    return True


@final
class MemoryTable(KeyStatsVisitor):
    """Writes the lines into `sink`. If `largest` is not 0, end() writes only that many keys, largest first."""

    def __init__(
        self,
        sink: Callable[[bytes], object],
        spell: Callable[[bytes], bytes],
        least_bytes: int = 0,
        largest: int = 0,
    ) -> None:
        self.sink: Callable[[bytes], object] = sink
        self.spell: Callable[[bytes], bytes] = spell
        self.least_bytes: i64 = least_bytes
        self.largest: i64 = largest
        self.heap: list[tuple[int, int, bytes]] = []
        self.lines: i64 = 0
        self.writer: BytesWriter = BytesWriter()
        self.writer.write(HEADER)

    def on_key_stats(self, key: bytes, stats: KeyStats, attributes: KeyAttributes) -> None:
        size = stats.memory_bytes
        if size < self.least_bytes:
            return
        if self.largest == 0:
            self._line(self.writer, key, stats, attributes)
            if len(self.writer) >= FLUSH_BYTES:
                self.sink(self.writer.getvalue())
                self.writer = BytesWriter()
            return
        if len(self.heap) >= self.largest and size <= self.heap[0][0]:
            return
        writer = BytesWriter()
        self._line(writer, key, stats, attributes)
        self.lines += 1
        # Of keys with equal sizes the first in the file comes first.
        entry = (int(size), -int(self.lines), writer.getvalue())
        if len(self.heap) < self.largest:
            heapq.heappush(self.heap, entry)
        else:
            heapq.heapreplace(self.heap, entry)

    def _line(self, writer: BytesWriter, key: bytes, stats: KeyStats, attributes: KeyAttributes) -> None:
        write_decimal(writer, attributes.db_index)
        writer.append(u8(_COMMA))
        writer.write(KINDS[stats.kind])
        writer.append(u8(_COMMA))
        writer.write(key if is_plain(key) else self.spell(key))
        writer.append(u8(_COMMA))
        write_decimal(writer, stats.memory_bytes)
        writer.append(u8(_COMMA))
        writer.write(ENCODINGS[stats.encoding])
        writer.append(u8(_COMMA))
        write_decimal(writer, stats.elements)
        writer.append(u8(_COMMA))
        write_decimal(writer, stats.largest)
        writer.append(u8(_COMMA))
        if attributes.expire_at_ms != -1:
            write_time(writer, attributes.expire_at_ms)
        writer.append(u8(10))

    def end(self) -> None:
        """Write what is left."""
        for entry in sorted(self.heap, reverse=True):
            self.writer.write(entry[2])
        self.heap = []
        self.sink(self.writer.getvalue())
        self.writer = BytesWriter()
