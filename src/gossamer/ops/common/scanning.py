"""Scanning all keys: of one server, and of a cluster whose slots may move meanwhile."""

from __future__ import annotations

import itertools
import operator
from collections.abc import Callable, Iterator
from typing import Final, Protocol

from gossamer.ops.common import runtime
from gossamer.ops.common.client import Word

PASSES_MAX: Final = 4


class Scannable(Protocol):
    """A connection, or anything else that does one step of SCAN."""

    def scan(self, cursor: bytes, *options: Word) -> tuple[bytes, list[bytes]]: ...


class SlotsKeepMoving(Exception):
    """No pass was complete."""


def passes[T](read_layout: Callable[[], T], is_same: Callable[[T, T], bool] = operator.eq) -> Iterator[int]:
    """Yield the number of each pass over all shards, until no key has moved between shards during one.

    SCAN can miss a migrating key on both nodes. `read_layout` returns a value that changes when keys move.
    """
    layout = read_layout()
    for number in range(PASSES_MAX):
        yield number
        before, layout = layout, read_layout()
        if is_same(before, layout):
            return
    raise SlotsKeepMoving(
        "Slots keep moving, so keys may be missing. Scan again when resharding has finished."
    )


def scan(
    connection: Scannable,
    pattern: bytes = b"",
    count: int | Callable[[], int] = 0,
    interval_s: float = 0.0,
    pause_every: int = 1,
) -> Iterator[list[bytes]]:
    """All keys, in groups: one for each reply to SCAN. Raises Refused and Unreachable.

    If `count` is a function, it is called for each request.
    """
    match: list[Word] = ["MATCH", pattern] if pattern and pattern != b"*" else []
    cursor = b"0"
    for rounds in itertools.count(1):
        wanted = count() if callable(count) else count
        options: list[Word] = [*match, "COUNT", wanted] if wanted else match
        cursor, keys = connection.scan(cursor, *options)
        yield keys
        if cursor == b"0":
            return
        if interval_s and rounds % pause_every == 0:
            runtime.sleep(interval_s)
