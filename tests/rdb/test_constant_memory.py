"""A file of any size, and a value of any size, pass through in little memory."""

import tracemalloc
from collections.abc import Callable, Iterator

import pytest

from gossamer.base.limits import Limits
from gossamer.rdb.analysis.measure import Measurer
from gossamer.rdb.analysis.memory_table import MemoryTable
from gossamer.rdb.analysis.summary import Summary
from gossamer.rdb.input import Input
from gossamer.rdb.reader import RawValueHandler, Reader, Visitor
from gossamer.rdb.transfer.conversion import Converter
from gossamer.rdb.writer import Writer

MEMBERS = 60_000
MEMBER_BYTES = 400  # 24 MB together
KEYS = 20_000
LIMIT_BYTES = 6 << 20


def nothing(*_: object) -> None:
    pass


def converter() -> RawValueHandler:
    writer = Writer(nothing, 10)
    return Converter(lambda database, key: writer, 10)


WAYS: dict[str, Callable[[], RawValueHandler]] = {
    "report": lambda: Measurer(Summary(0, b":", 20), False, False),
    "table": lambda: Measurer(MemoryTable(nothing, bytes), False, True),
    "conversion": converter,
}


def pieces() -> Iterator[bytes]:
    """A set with many members, a string that is larger than the limit, and many small keys."""
    yield b"REDIS0010\x02\x03set\x80" + MEMBERS.to_bytes(4, "big")
    for start in range(0, MEMBERS, 500):
        yield b"".join(
            b"\x41\x90" + b"%08d" % number + b"x" * (MEMBER_BYTES - 8) for number in range(start, start + 500)
        )
    yield b"\x00\x03big\x80" + (24 << 20).to_bytes(4, "big")
    for _ in range(24):
        yield bytes(1 << 20)
    for start in range(0, KEYS, 500):
        yield b"".join(b"\x00\x0ckey:%08d\x01x" % number for number in range(start, start + 500))
    yield b"\xff" + bytes(8)


@pytest.mark.slow
@pytest.mark.parametrize("way", WAYS)
def test_memory_does_not_grow_with_the_file(way: str) -> None:
    data = pieces()
    rest = b""

    def read(size: int) -> bytes:
        nonlocal rest
        rest = rest or next(data, b"")
        piece, rest = rest[:size], rest[size:]
        return piece

    raw_handler = WAYS[way]()
    tracemalloc.start()
    try:
        Reader(Input(b"", read), Visitor(), Limits(), False, raw_handler).read_all()
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < LIMIT_BYTES
