"""The date functions of expressions: Unix times in UTC, with English names.

C's strftime and strptime are not used: they follow the locale and time zone of the process, so an index's FILTER
could choose other documents on a replica.
"""

import re
from bisect import bisect_right
from collections.abc import Callable
from functools import lru_cache
from typing import Final

from gossamer.base.errors import CommandError
from gossamer.modules.search.aggregate.values import Value, number_or_none

DAY: Final = 86400
FORMAT_LIMIT: Final = 256
MONTHS: Final = (
    b"January February March April May June July August September October November December".split()
)
WEEKDAYS: Final = b"Sunday Monday Tuesday Wednesday Thursday Friday Saturday".split()
PIECE: Final = re.compile(rb"%.?|\s+|[^%\s]+", re.DOTALL)
SHORTHANDS: Final = {
    b"%F": b"%Y-%m-%d", b"%T": b"%H:%M:%S", b"%X": b"%H:%M:%S", b"%D": b"%m/%d/%y", b"%x": b"%m/%d/%y",
    b"%R": b"%H:%M", b"%r": b"%I:%M:%S %p", b"%c": b"%a %b %e %H:%M:%S %Y", b"%h": b"%b", b"%n": b"\n", b"%t": b"\t",
}  # fmt: skip


def _first_day(year: int, month: int) -> int:
    """Days from 1970 to the first of a month (1 to 12). Years are counted from March, so leap days come last."""
    year, month = divmod(year * 12 + month - 3, 12)
    return year * 365 + year // 4 - year // 100 + year // 400 + (153 * month + 2) // 5 - 719468


class Moment:
    """A Unix time, broken down into its UTC calendar fields."""

    def __init__(self, seconds: int) -> None:
        self.seconds = seconds
        days = seconds // DAY
        year = 1971 + days * 400 // 146097
        while _first_day(year, 1) > days:
            year -= 1
        self.year = year
        self.month = bisect_right(range(1, 13), days, key=lambda month: _first_day(year, month))
        self.day = days - _first_day(year, self.month) + 1
        self.year_day = days - _first_day(year, 1)
        self.weekday = (days + 4) % 7
        self.hour = seconds // 3600 % 24

    def thursday(self) -> Moment:
        """The Thursday of the same ISO week, which decides the week's number and year."""
        return Moment(self.seconds + (4 - (self.weekday or 7)) * DAY)


PARTS: Final[dict[bytes, Callable[[Moment], int]]] = {
    b"minute": lambda at: at.seconds // 60 * 60,
    b"hour": lambda at: at.seconds // 3600 * 3600,
    b"day": lambda at: at.seconds // DAY * DAY,
    b"month": lambda at: _first_day(at.year, at.month) * DAY,
    b"year": lambda at: at.year,
    b"monthofyear": lambda at: at.month - 1,
    b"dayofmonth": lambda at: at.day,
    b"dayofweek": lambda at: at.weekday,
    b"dayofyear": lambda at: at.year_day,
}
WRITERS: Final[dict[bytes, Callable[[Moment], bytes]]] = {
    b"%Y": lambda at: b"%d" % at.year,
    b"%y": lambda at: b"%02d" % (at.year % 100),
    b"%m": lambda at: b"%02d" % at.month,
    b"%B": lambda at: MONTHS[at.month - 1],
    b"%b": lambda at: MONTHS[at.month - 1][:3],
    b"%d": lambda at: b"%02d" % at.day,
    b"%e": lambda at: b"%2d" % at.day,
    b"%j": lambda at: b"%03d" % (at.year_day + 1),
    b"%A": lambda at: WEEKDAYS[at.weekday],
    b"%a": lambda at: WEEKDAYS[at.weekday][:3],
    b"%w": lambda at: b"%d" % at.weekday,
    b"%u": lambda at: b"%d" % (at.weekday or 7),
    b"%U": lambda at: b"%02d" % ((at.year_day + 7 - at.weekday) // 7),
    b"%W": lambda at: b"%02d" % ((at.year_day + 8 - (at.weekday or 7)) // 7),
    b"%V": lambda at: b"%02d" % (at.thursday().year_day // 7 + 1),
    b"%G": lambda at: b"%d" % at.thursday().year,
    b"%H": lambda at: b"%02d" % at.hour,
    b"%I": lambda at: b"%02d" % (at.hour % 12 or 12),
    b"%p": lambda at: b"AM" if at.hour < 12 else b"PM",
    b"%M": lambda at: b"%02d" % (at.seconds // 60 % 60),
    b"%S": lambda at: b"%02d" % (at.seconds % 60),
    b"%s": lambda at: b"%d" % at.seconds,
    b"%z": lambda at: b"+0000",
    b"%Z": lambda at: b"GMT",
    b"%%": lambda at: b"%",
}
READERS: Final = {
    b"%Y": rb"\d{1,4}",
    b"%s": rb"\d{1,15}",
    b"%j": rb"\d{1,3}",
    b"%p": rb"[ap]m",
    b"%z": rb"z|[-+]\d\d(?::?\d\d)?",
    b"%Z": rb"gmt|utc",
    b"%%": rb"%",
    **dict.fromkeys(b"%y %m %d %e %H %I %M %S".split(), rb" ?\d\d?"),
    **dict.fromkeys((b"%b", b"%B"), b"|".join(MONTHS + [name[:3] for name in MONTHS])),
    **dict.fromkeys((b"%a", b"%A"), b"|".join(WEEKDAYS + [name[:3] for name in WEEKDAYS])),
}
RANGES: Final = {
    b"%m": (1, 12), b"%d": (1, 31), b"%e": (1, 31), b"%j": (1, 366), b"%H": (0, 23), b"%I": (1, 12), b"%M": (0, 59),
    b"%S": (0, 61),
}  # fmt: skip


def _moment(value: Value) -> Moment | None:
    seconds = number_or_none(value)
    return Moment(int(seconds)) if seconds is not None and abs(seconds) < 2**55 else None


@lru_cache(maxsize=16)
def _pieces(form: bytes, reading: bool) -> list[bytes]:
    if len(form) > FORMAT_LIMIT:
        raise CommandError(b"A time format can have at most %d bytes" % FORMAT_LIMIT)
    pieces: list[bytes] = PIECE.findall(
        b"".join(SHORTHANDS.get(piece, piece) for piece in PIECE.findall(form))
    )
    for piece in pieces:
        if piece.startswith(b"%") and piece not in (READERS if reading else WRITERS):
            raise CommandError(b"%b is not supported in this time format" % piece)
    return pieces


def date_part(part: Callable[[Moment], int], value: Value) -> float | None:
    moment = _moment(value)
    return None if moment is None or moment.seconds < 0 else float(part(moment))


def timefmt(value: Value, form: bytes = b"%FT%TZ") -> bytes | None:
    moment = _moment(value)
    if moment is None:
        return None
    return b"".join(WRITERS[piece](moment) if piece in WRITERS else piece for piece in _pieces(form, False))


@lru_cache(maxsize=16)
def _reader(form: bytes) -> re.Pattern[bytes]:
    """The regular expression for a time format. Each piece is an atomic group, so matching never backtracks."""
    parts = [
        rb"\s*" if piece.isspace() else READERS.get(piece, re.escape(piece)) for piece in _pieces(form, True)
    ]
    return re.compile(b"".join(b"((?>%b))" % part for part in parts), re.IGNORECASE)


def parsetime(text: bytes, form: bytes) -> float | None:
    found = _reader(form).match(text)
    if found is None:
        return None
    words = dict(zip(_pieces(form, True), found.groups(), strict=True))
    read = {piece: int(word) for piece, word in words.items() if word.strip().isdigit()}
    if any(not low <= read.get(piece, low) <= high for piece, (low, high) in RANGES.items()):
        return None
    if name := words.get(b"%b") or words.get(b"%B"):
        read[b"%m"] = 1 + [month[:3] for month in MONTHS].index(name[:3].title())
    if b"%I" in read:
        read[b"%H"] = read[b"%I"] % 12 + 12 * (words.get(b"%p", b"").upper() == b"PM")
    year = read.get(b"%Y", 1969 + (read.get(b"%y", 70) - 69) % 100)
    days = (
        _first_day(year, read.get(b"%m", 1)) + (read.get(b"%d") or read.get(b"%e") or read.get(b"%j", 1)) - 1
    )
    minutes = (days * 24 + read.get(b"%H", 0)) * 60 + read.get(b"%M", 0)
    zone = words.get(b"%z", b"").replace(b":", b"").ljust(5, b"0")
    minutes -= (int(zone[1:3]) * 60 + int(zone[3:])) * (-1 if zone.startswith(b"-") else 1)
    return float(read.get(b"%s", minutes * 60 + read.get(b"%S", 0)))
