"""Reads collections in pages of bounded size, without commands whose cost grows with the collection.

Only for a hash can the size of an element be queried without reading it. For other types, the page size is derived
from the key's memory usage, and a key with very large elements is read only after a confirmation.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from gossamer.ops.browse.connections import STRING_MAX_BYTES, ClippedList
from gossamer.ops.browse.scans.name_search import NameSearch
from gossamer.ops.browse.source import Key
from gossamer.ops.browse.text import BrowseError, Clipped, NeedsConfirmation, clipped, size_of
from gossamer.ops.common import runtime
from gossamer.ops.common.amounts import number_of, size_text

PAGE_ELEMENTS: Final = 100
PAGE_BYTES: Final = 256 << 10
CELL_BYTES: Final = 16 << 10  # the most that is shown of one name or value
EXACT_MAX_ELEMENTS: Final = 10_000  # up to here, a command that visits each element takes about a millisecond
BLOCKING_BYTES: Final = 4 << 20  # copying more into a reply may take several milliseconds
SUSPECT_ELEMENT_BYTES: Final = 1024  # a larger mean element size may be due to one huge element
SEARCH_S: Final = 0.3
SEARCH_COUNT: Final = 1000
ARRAY_LAST_INDEX: Final = (1 << 64) - 2
SCANS: Final = {"hash": ("HSCAN", 2), "set": ("SSCAN", 1), "zset": ("ZSCAN", 2)}  # with the items per element
LENGTH_COMMANDS: Final = {
    "string": "STRLEN",
    "hash": "HLEN",
    "list": "LLEN",
    "set": "SCARD",
    "zset": "ZCARD",
    "stream": "XLEN",
    "array": "ARCOUNT",
    "vectorset": "VCARD",
    "trietype0": "FT.SUGLEN",
}


class Element(NamedTuple):
    """One element of a collection. `name` is a field, member, index or stream ID.

    For a stream entry, `values` alternates between field names and values.
    """

    name: bytes
    values: tuple[bytes, ...] = ()

    def shown_bytes(self) -> int:
        return sum(min(len(each), CELL_BYTES) for each in (self.name, *self.values))


class Page(NamedTuple):
    elements: list[Element]
    next: str | None  # the position of the following page


@dataclass
class Size:
    length: int | None
    memory_bytes: int | None
    is_exact: bool = False  # otherwise the memory is extrapolated from a few elements
    has_outliers: bool = False  # a few elements may hold most of the memory

    def is_small(self) -> bool:
        """Whether one command may read the whole value."""
        return self.is_exact and (self.memory_bytes or 0) <= STRING_MAX_BYTES

    def element_bytes(self) -> int:
        return (self.memory_bytes or 0) // (self.length or 1)


def size_of_key(key: Key, kind: str) -> Size:
    length = key.call_if_available(LENGTH_COMMANDS[kind]) if kind in LENGTH_COMMANDS else None
    sampled = key.call_if_available("MEMORY USAGE")
    if kind == "string":
        return Size(length, sampled or length, length is not None)
    if length is None or sampled is None:
        return Size(length, sampled, sampled is not None and kind not in LENGTH_COMMANDS)
    is_exact = length <= EXACT_MAX_ELEMENTS
    memory = (key.call("MEMORY USAGE", "SAMPLES", 0) or 0) if is_exact else sampled
    # The elements have similar sizes if the sampled estimate is close to the exact size. Equal figures prove nothing,
    # because some servers always report the exact size.
    is_uniform = memory != sampled and sampled / 2 < memory < sampled * 2
    is_suspect = memory > max(2 * BLOCKING_BYTES, length * SUSPECT_ELEMENT_BYTES)
    return Size(length, memory, is_exact, is_suspect and not is_uniform)


def number_in(position: str) -> int:
    if not (position.isascii() and position.isdigit() and len(position) <= 20):
        raise BrowseError(f"Not a position: {position[:40]}")
    return int(position)


@dataclass
class Collection:
    """The pages of one key. An empty position is the first page."""

    key: Key
    kind: str
    size: Size
    confirmed: bool = False
    search: NameSearch | None = None
    descending: bool = False
    read_bytes: float = BLOCKING_BYTES  # the most bytes of hash values that one page reads

    def __post_init__(self) -> None:
        self.pattern = self.search.pattern if self.search else b"*"
        self.count = max(1, min(PAGE_ELEMENTS, PAGE_BYTES // max(self.size.element_bytes(), 1)))

    def page(self, position: str) -> Page:
        if self.kind == "hash":
            return self.hash_page(position)
        self.check_elements()
        if self.kind == "set" or (self.kind == "zset" and self.search):
            return self.scan_page(position, self.scan)
        readers = {
            "list": self.list_search if self.search else self.list_page,
            "zset": self.rank_page,
            "stream": self.stream_page,
            "array": self.array_page,
            "vectorset": self.vector_page,
        }
        return readers[self.kind](position)

    def pages(self) -> Iterator[list[Element]]:
        position: str | None = ""
        while position is not None:
            elements, position = self.page(position)
            yield elements

    def finds(self, text: bytes) -> bool:
        return self.search is None or text in self.search

    def check_elements(self) -> None:
        if not self.confirmed and (self.size.has_outliers or self.size.element_bytes() > BLOCKING_BYTES):
            raise NeedsConfirmation(
                f"This key may have very large elements ({size_text(self.size.memory_bytes or 0)} in all). The server "
                "can send an element only whole, and serves no other client while it copies it."
            )

    # -- by cursor ----------------------------------------------------------------------------------------

    def scan_page(self, position: str, scan: Callable[[int, int], tuple[int, list[Element]]]) -> Page:
        """Read a page with HSCAN, SSCAN or ZSCAN.

        A position is `cursor-skipped-count`, where `skipped` is how many elements of that reply were already shown.
        Compact encodings ignore COUNT, so one reply may span several pages.
        """
        searches = self.search and self.count == PAGE_ELEMENTS
        parts = position.split("-") if position else ["0", "0", str(SEARCH_COUNT if searches else self.count)]
        cursor, skipped, count = map(number_in, (parts + ["", ""])[:3])
        count = max(1, min(count, SEARCH_COUNT))
        deadline_s = runtime.monotonic() + SEARCH_S
        elements: list[Element] = []
        used = 0
        while True:
            following, found = scan(cursor, count)
            # The end of a clipped name is unknown here, so the server's match stands.
            found = [each for each in found if isinstance(each.name, Clipped) or self.finds(each.name)]
            for index in range(skipped, len(found)):
                # The rest of a short reply is included, so that changes cannot shift it between two pages.
                is_full = len(elements) >= PAGE_ELEMENTS and len(found) > PAGE_ELEMENTS * 3 // 2
                if is_full or used >= PAGE_BYTES:
                    return Page(elements, f"{cursor}-{index}-{count}")
                elements.append(found[index])
                used += found[index].shown_bytes()
            cursor, skipped = following, 0
            if not cursor or len(elements) >= self.count or runtime.monotonic() > deadline_s:
                return Page(elements, f"{cursor}-0-{count}" if cursor else None)

    def scan(self, cursor: int, count: int) -> tuple[int, list[Element]]:
        command, width = SCANS[self.kind]
        following, items = self.key.call(command, cursor, "MATCH", self.pattern, "COUNT", count)
        return int(following), elements_of(items, width)

    def scan_fields(self, cursor: int, count: int) -> tuple[int, list[Element]]:
        """Fields without their values, if the server has HSCAN NOVALUES."""
        reply = self.key.call_if_available("HSCAN", cursor, "MATCH", self.pattern, "COUNT", count, "NOVALUES")
        if reply is not None:
            return int(reply[0]), elements_of(reply[1], 1)
        is_short = self.size.is_exact and not self.size.is_small() and not cursor
        if is_short and self.pattern == b"*":
            return 0, elements_of(sorted(self.key.call("HKEYS")), 1)
        self.check_elements()
        return self.scan(cursor, count)

    def hash_page(self, position: str) -> Page:
        self.count = PAGE_ELEMENTS if self.size.has_outliers and not self.confirmed else self.count
        fields, following = self.scan_page(position, self.scan_fields)
        unread = [each.name for each in fields if not each.values and not isinstance(each.name, Clipped)]
        values = self.hash_values(unread)
        elements = [
            Element(name, (values[name],)) if name in values else Element(name, found or (clipped(b"", 1),))
            for name, found in fields
            if found or name in values or isinstance(name, Clipped)
        ]
        return Page(elements, following)

    def hash_values(self, fields: list[bytes]) -> dict[bytes, bytes]:
        """The values of the fields that exist.

        Only the size is read if a value is very large, or once the page has used up `read_bytes`.
        """
        sizes = self.key.call_each([("HSTRLEN", self.key.name, field) for field in fields])
        values: dict[bytes, bytes] = {}
        batches: list[list[bytes]] = [[]]
        left, batch_bytes = self.read_bytes, 0
        for field, size in zip(fields, sizes, strict=True):
            if size > min(left, STRING_MAX_BYTES) and size > SUSPECT_ELEMENT_BYTES:
                values[field] = clipped(b"", size)
                continue
            if batch_bytes + size > STRING_MAX_BYTES:
                batches.append([])
                batch_bytes = 0
            batches[-1].append(field)
            left, batch_bytes = left - size, batch_bytes + size
        for batch in filter(None, batches):
            found = zip(batch, self.key.call("HMGET", *batch), strict=True)
            values.update((field, shortened(value)) for field, value in found if value is not None)
        return values

    # -- by range -----------------------------------------------------------------------------------------

    def ranked(self, start: int, elements: list[Element]) -> Page:
        """Build a page whose next position is an index."""
        elements = within_page(elements)
        end = start + len(elements)
        return Page(elements, str(end) if elements and end < (self.size.length or end + 1) else None)

    def list_page(self, position: str) -> Page:
        start = number_in(position or "0")
        if self.descending:
            last = (self.size.length or 0) - 1 - start
            first = max(last - self.count + 1, 0)
        else:
            first, last = start, start + self.count - 1
        items = self.key.call("LRANGE", first, last) if last >= 0 else []
        elements = [Element(b"%d" % index, (item,)) for index, item in enumerate(items, first)]
        return self.ranked(start, elements[::-1] if self.descending else elements)

    def list_search(self, position: str) -> Page:
        """The elements that match, which no server command finds. It reads pages until it has enough, or time is up."""
        deadline_s = runtime.monotonic() + SEARCH_S
        matches: list[Element] = []
        while True:
            elements, following = self.list_page(position)
            matches += [each for each in elements if self.finds(each.values[0])]
            is_full = len(matches) >= self.count or sum(map(Element.shown_bytes, matches)) >= PAGE_BYTES
            if following is None or is_full or runtime.monotonic() > deadline_s:
                return Page(matches, following)
            position = following

    def rank_page(self, position: str) -> Page:
        start = number_in(position or "0")
        command = "ZREVRANGE" if self.descending else "ZRANGE"
        return self.ranked(
            start, elements_of(self.key.call(command, start, start + self.count - 1, "WITHSCORES"), 2)
        )

    def keyed(self, found: list[Element]) -> Page:
        """Build a page from up to `count + 1` elements. The name of the first one left out is the next position."""
        elements = within_page(found[: self.count])
        following = found[len(elements)].name.decode("latin-1") if len(found) > len(elements) else None
        return Page(elements, following)

    def stream_page(self, position: str) -> Page:
        command, first, last = ("XREVRANGE", "+", "-") if self.descending else ("XRANGE", "-", "+")
        entries = self.key.call(command, position or first, last, "COUNT", self.count + 1)
        return self.keyed([Element(entry[0], tuple(entry[1])) for entry in entries])

    def array_page(self, position: str) -> Page:
        items = self.key.call("ARSCAN", number_in(position or "0"), ARRAY_LAST_INDEX, "LIMIT", self.count + 1)
        pairs = items if items and isinstance(items[0], list) else zip(items[::2], items[1::2], strict=True)
        return self.keyed([Element(as_bytes(index), (as_bytes(value),)) for index, value in pairs])

    def vector_page(self, position: str) -> Page:
        first = b"[" + position.encode("latin-1", "replace") if position else b"-"
        names = self.key.call("VRANGE", first, "+", self.count + 1)
        attributes = self.key.call_each([("VGETATTR", self.key.name, name) for name in names])
        return self.keyed(
            [Element(name, (text or b"",)) for name, text in zip(names, attributes, strict=True)]
        )


def shortened(value: bytes) -> bytes:
    if isinstance(value, Clipped) or len(value) <= CELL_BYTES:
        return value
    return clipped(value[:CELL_BYTES], len(value), hashlib.sha256(value).digest())


def as_bytes(value: Any) -> bytes:
    return value if isinstance(value, bytes) else str(value).encode()


def elements_of(items: list[bytes], width: int) -> list[Element]:
    if isinstance(items, ClippedList):
        raise BrowseError(
            f"The server sends {number_of(items.size // width, 'element')} at once; narrow them with a filter."
        )
    return [Element(items[at], tuple(items[at + 1 : at + width])) for at in range(0, len(items), width)]


def within_page(elements: list[Element]) -> list[Element]:
    used = 0
    for index, element in enumerate(elements):
        if used >= PAGE_BYTES:
            return elements[:index]
        used += element.shown_bytes()
    return elements


def is_unread(value: bytes) -> bool:
    return size_of(value) > 0 and isinstance(value, Clipped) and not value.checksum
