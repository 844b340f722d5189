"""What the readers of serialization formats return, and the cursor that bounds their work.

A reader returns None, bool, int, float, str, bytes or one of these classes. Containers may be shared and form cycles.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable
from typing import Any, Final, NamedTuple

NODES_MAX: Final = 200_000
DEPTH_MAX: Final = 100
NAME_MAX_CHARACTERS: Final = 200


class TooLarge(Exception):
    """A structure exceeds a limit."""


class Number(str):
    """A number as it is written."""


class Symbol(str):
    """A description in place of a value, such as the name of a class."""


class Annotated(NamedTuple):
    """A scalar, and another reading of it to show beside it."""

    value: object
    note: str


class Noted(NamedTuple):
    """A reader's whole result, with what the user must know about it."""

    value: object
    notes: list[str]


class Pairs(list[tuple[Any, Any]]):
    """A mapping as a list of pairs, which preserves their order and duplicate keys. `label` names its class."""

    replacement: object = (
        None  # the finished value, for references that were read while this one stood for it
    )

    def __init__(self, pairs: Iterable[tuple[Any, Any]] = (), label: str = "") -> None:
        super().__init__(pairs)
        self.label = label


class Sequenced(list[Any]):
    """The items of a list, tuple or set. `label` names the type, and is empty for a list."""

    def __init__(self, label: str, items: list[Any]) -> None:
        super().__init__(items)
        self.label = label


def pairs_of(items: list[Any], label: str = "") -> Pairs:
    return Pairs(zip(items[::2], items[1::2], strict=True), label)


def text_of(data: bytes) -> str:
    """Bytes as text. Those that are not UTF-8 become surrogates, which the tree shows as bytes."""
    return data.decode("utf-8", "surrogateescape")


def single_precision(data: bytes) -> Number:
    """A big-endian 32-bit float, with the fewest digits that identify it."""
    (value,) = struct.unpack(">f", data)
    rounded = (float(f"{value:.{digits}g}") for digits in range(6, 10))
    exact = (each for each in rounded if abs(each) < 3.4028235e38 and struct.pack(">f", each) == data)
    return Number(repr(next(exact, value)))


class Cursor:
    """Reads bytes in order. Damage raises ValueError, and too many or too deeply nested values raise TooLarge."""

    def __init__(self, data: bytes, position: int = 0) -> None:
        self.data = data
        self.position = position
        self.values = 0

    def count_values(self, depth: int, amount: int = 1) -> None:
        self.values += amount
        if self.values > NODES_MAX or depth > DEPTH_MAX:
            raise TooLarge

    def is_at_end(self) -> bool:
        return self.position == len(self.data)

    def take(self, size: int) -> bytes:
        if not 0 <= size <= len(self.data) - self.position:
            raise ValueError("it is truncated")
        self.position += size
        return self.data[self.position - size : self.position]

    def skip(self, expected: bytes) -> bool:
        """Read `expected` if it comes next."""
        is_next = self.data.startswith(expected, self.position)
        self.position += len(expected) * is_next
        return is_next

    def unsigned(self, size: int) -> int:
        return int.from_bytes(self.take(size))

    def signed(self, size: int) -> int:
        return int.from_bytes(self.take(size), signed=True)

    def double(self) -> float:
        return float(struct.unpack(">d", self.take(8))[0])

    def unexpected(self) -> ValueError:
        return ValueError(f"unexpected data near byte {self.position}")

    def referenced(self, table: list[Any], index: int) -> Any:
        if not 0 <= index < len(table):
            raise ValueError(f"a reference near byte {self.position} leads to no value")
        return table[index]

    def check_end(self) -> None:
        if not self.is_at_end():
            raise self.unexpected()
