"""Every RDB tool terminates on a damaged snapshot, and reports it as damaged."""

import io
from collections.abc import Callable
from random import Random

import pytest

from gossamer.base.errors import CorruptError
from gossamer.base.limits import Limits
from gossamer.rdb.analysis.digest_records import Partitioner
from gossamer.rdb.analysis.elements import ElementReader
from gossamer.rdb.analysis.key_records import KeyRecords
from gossamer.rdb.analysis.measure import Measurer
from gossamer.rdb.analysis.memory_table import MemoryTable
from gossamer.rdb.analysis.summary import Summary
from gossamer.rdb.analysis.text import JsonText
from gossamer.rdb.input import Input
from gossamer.rdb.reader import RawValueHandler, Reader, Visitor
from gossamer.rdb.transfer.conversion import Converter
from gossamer.rdb.transfer.entries import EntryReader
from gossamer.rdb.writer import Writer
from rdb.content import DUMPS, LEGACY, read_data

ROUNDS = 12
PIECE = 6000  # of a large dump: enough for a few values of each kind


def nothing(*_: object) -> None:
    pass


def converter() -> Converter:
    writer = Writer(nothing, 10)
    return Converter(lambda database, key: writer, 10)


PASSERS: dict[str, Callable[[], RawValueHandler]] = {
    "report": lambda: Measurer(Summary(0, b":", 5), False, False),
    "table": lambda: Measurer(MemoryTable(nothing, bytes, 0, 3), True, True),
    "json": lambda: ElementReader(JsonText(nothing, "", io.BytesIO, 0)),
    "records": lambda: KeyRecords(Partitioner(nothing, 0), nothing, None, None),
    "conversion": converter,
}


def damaged(data: bytes, chance: Random) -> bytes:
    changed = bytearray(data)
    for _ in range(chance.randrange(1, 4)):
        place = chance.randrange(min(9, len(changed) - 1), len(changed))
        kind = chance.randrange(4)
        if kind == 0:
            changed[place] ^= 1 << chance.randrange(8)
        elif kind == 1:
            changed[place] = chance.choice((0, 0x7F, 0x80, 0x81, 0xC3, 0xF0, 0xF4, 0xFF))
        elif kind == 2:
            del changed[place : place + chance.randrange(1, 9)]
        else:
            changed[place:place] = chance.randbytes(chance.randrange(1, 9))
    return bytes(changed)


def samples() -> list[bytes]:
    """Small files, and pieces of large ones from many places."""
    return [read_data(f"legacy/{name}") for name in LEGACY] + [
        read_data(f"{name}.rdb")[:PIECE] for name in DUMPS
    ]


@pytest.mark.parametrize("way", PASSERS)
def test_damage_is_reported_as_damage_whatever_is_asked(way: str) -> None:
    chance = Random(way)
    for sample in samples():
        for _ in range(ROUNDS):
            data = damaged(sample, chance)
            raw_handler = PASSERS[way]()
            if not isinstance(raw_handler, KeyRecords):
                raw_handler.is_valkey_file = data.startswith(b"VALKEY")  # type: ignore[attr-defined]
            try:
                Reader(Input(data), Visitor(), Limits(), False, raw_handler).read_all()
            except CorruptError:
                pass


def test_damage_is_reported_as_damage_while_entries_are_moved() -> None:
    chance = Random(1)
    for sample in samples():
        for _ in range(ROUNDS):
            data = damaged(sample, chance)
            pieces = [data[:500], data[500:]]
            try:
                reader = EntryReader(lambda size: pieces.pop(0) if pieces else b"", False)  # noqa: B023
                while batch := reader.batch(1000):
                    assert all(entry.payload() for entry in batch)
            except CorruptError:
                pass


def test_a_length_that_no_file_holds_takes_no_time_and_no_memory() -> None:
    huge = b"\x81" + (1 << 62).to_bytes(8, "big")
    for body in (
        b"\x00\x01k" + huge,
        b"\x00\x01k\xc3\x05" + huge + b"hello",
        b"\x02\x01k" + huge,
        b"\x10\x01k" + huge,
    ):
        for make in PASSERS.values():
            pieces = [b"REDIS0010" + body + b"x" * 50]
            source = Input(b"", lambda size: pieces.pop(0) if pieces else b"")  # noqa: B023
            with pytest.raises(CorruptError):
                Reader(source, Visitor(), Limits(), False, make()).read_all()
