"""Keys that are moved as their bytes are the same keys where they arrive."""

import io

import pytest

from gossamer.rdb.format import VERSION_VALKEY
from gossamer.rdb.transfer.entries import Entry, EntryReader
from gossamer.rdb.writer import Writer
from rdb.content import DUMPS, LEGACY, collect, read_data


def all_entries(data: bytes, step: int = 1 << 16) -> tuple[EntryReader, list[Entry]]:
    file = io.BytesIO(data)
    reader = EntryReader(lambda size: file.read(min(size, step)))
    entries = []
    while batch := reader.batch(1000):
        entries += batch
    return reader, entries


def copied(data: bytes, step: int = 1 << 16) -> bytes:
    """The file again, made of its entries."""
    reader, entries = all_entries(data, step)
    pieces: list[bytes] = []
    writer = Writer(pieces.append, VERSION_VALKEY if reader.is_valkey() else max(reader.version(), 9))
    writer.begin()
    for code in reader.functions():
        writer.function(code)
    database = -1
    for entry in entries:
        if entry.db_index != database:
            database = entry.db_index
            writer.select(database)
        writer.raw_key(
            entry.key,
            entry.value_type,
            entry.value,
            entry.expire_at_ms,
            entry.idle_seconds,
            entry.frequency,
        )
    writer.end()
    return b"".join(pieces)


@pytest.mark.parametrize("name", [*(f"{name}.rdb" for name in DUMPS), *(f"legacy/{name}" for name in LEGACY)])
def test_a_file_made_of_the_entries_of_another_has_its_content(name: str) -> None:
    data = read_data(name)
    assert collect(copied(data)).content() == collect(data).content()


def test_a_value_that_comes_in_many_pieces_is_copied_completely() -> None:
    data = read_data("redis-7.0.rdb")
    assert copied(data, 61) == copied(data)


def test_payloads_state_the_oldest_version_that_knows_their_type() -> None:
    _, entries = all_entries(read_data("redis-8.0.rdb"))
    versions = {entry.value_type: int.from_bytes(entry.payload()[-10:-8], "little") for entry in entries}
    assert versions[0] == 9 and versions[16] == 10 and versions[20] == 11 and versions[24] == 12
