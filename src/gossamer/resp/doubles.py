"""A double as a reply, formatted straight into the buffer. The text is that of `numbers.format_double`."""

from typing import Final

from librt.strings import BytesWriter
from mypy_extensions import i64, u8

from gossamer.base.compat import Compat
from gossamer.base.decimals import digit_count, ten_to, write_padded
from gossamer.base.intrinsics import truncated, write_number
from gossamer.base.numbers import is_integral_double, write_shortest
from gossamer.base.shortest import few_decimals

_LINE_END: Final = 0x0A0D


def write_double(out: BytesWriter, value: float, protocol: i64, compat: Compat) -> bool:
    """Append the reply for an ordinary number; False, with nothing appended, if format_double() is needed."""
    if value == 0.0 or value - value != 0.0:
        return False
    magnitude = abs(value)
    digits: i64 = 0
    places: i64 = 0
    if magnitude >= 1e17 or not is_integral_double(value):
        if not compat.since_72 or magnitude >= 1e17:
            return False
        digits, places = few_decimals(magnitude)
        if places == 0:
            return _write_long(out, value, protocol)
    whole = truncated(magnitude)
    count = digit_count(whole)
    size: i64 = count + 1 + places if places > 0 else count
    _write_head(out, size + 1 if value < 0.0 else size, protocol)
    if value < 0.0:
        out.append(45)
    write_padded(out, whole, count)
    if places > 0:
        out.append(46)
        write_padded(out, digits - whole * ten_to(places), places)
    write_number(out, 2, _LINE_END)
    return True


def _write_head(out: BytesWriter, size: i64, protocol: i64) -> None:
    if protocol == 3:
        out.append(44)
    elif size < 10:
        write_number(out, 4, 0x0A0D3024 | size << 8)
    else:
        write_number(out, 5, 0x0A0D303024 | size % 10 << 16 | size // 10 << 8)


def _write_long(out: BytesWriter, value: float, protocol: i64) -> bool:
    """Append a double with many digits. RESP2 reserves two digits for the length; False if that needs only one."""
    start: i64 = len(out)
    _write_head(out, 10, protocol)
    write_shortest(out, value)
    if protocol == 2:
        size: i64 = len(out) - start - 5
        if size < 10:
            out.truncate(start)
            return False
        out[start + 1] = u8(48 + size // 10)
        out[start + 2] = u8(48 + size % 10)
    write_number(out, 2, _LINE_END)
    return True
