"""The replication position in a snapshot is used only if it is valid."""

from __future__ import annotations

import pytest

from gossamer.replication.position import OFFSET_MAX, position_of

SOUND = {b"repl-id": b"0a" * 20, b"repl-offset": b"17", b"repl-stream-db": b"3"}


def stands(**fields: bytes) -> tuple[bytes, int, int]:
    told = {**SOUND, **{name.replace("_", "-").encode(): value for name, value in fields.items()}}
    found = position_of(told, 16)
    return found.replication_id, int(found.offset), int(found.database)


def test_a_valid_position_is_used_unchanged() -> None:
    assert stands() == (b"0a" * 20, 17, 3)
    assert stands(repl_offset=b"%d" % OFFSET_MAX) == (b"0a" * 20, OFFSET_MAX, 3)


@pytest.mark.parametrize(
    "offset", [b"", b"-1", b"1e30", b"+5", b" 5", b"0x10", b"9" * 30, b"9" * 5000, b"\xff", b"1_0"]
)
def test_no_offset_no_history(offset: bytes) -> None:
    assert stands(repl_offset=offset) == (b"", 0, 3)


@pytest.mark.parametrize("name", [b"", b"\xff" * 40, b"a" * 39, b"a" * 41, b"a" * 39 + b"\n", b"?" * 40])
def test_no_id_no_history(name: bytes) -> None:
    assert stands(repl_id=name) == (b"", 0, 3)


@pytest.mark.parametrize("database", [b"", b"16", b"-1", b"9" * 5000, b"\xd9\xa1", b"03"])
def test_a_missing_database_falls_back_to_the_first(database: bytes) -> None:
    assert stands(repl_stream_db=database) == (b"0a" * 20, 17, 0)


def test_a_snapshot_without_replication_fields_has_no_position() -> None:
    found = position_of({}, 16)
    assert (found.replication_id, found.offset, found.database) == (b"", 0, 0)
