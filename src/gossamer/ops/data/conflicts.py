"""Finds out which keys exist in a target, and whether they already have the values that a job would write.

Reading or decoding a value takes twice its size. So a huge value from the source waits in a temporary file while
the target's value of that key is in memory.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from itertools import groupby
from typing import Final

from gossamer.ops.data.dataset import temporary_file_error
from gossamer.ops.data.digest import digest_of, same_value
from gossamer.ops.data.key_reader import KeyReader
from gossamer.ops.data.partitions import temporary_file
from gossamer.ops.data.router import Router
from gossamer.rdb.transfer.entries import Entry
from gossamer.resp.pipelines import key_requests

HUGE_BYTES: Final = 16 << 20


def absent_keys(router: Router, db_index: int, keys: list[bytes]) -> list[bytes]:
    """Those of the keys that do not exist. Raises DataError."""
    sent = [
        (group, router.send(address, db_index, key_requests([b"EXISTS"], group), len(group)))
        for address, group in router.by_owner(keys).items()
    ]
    absent: list[bytes] = []
    for group, pipeline in sent:
        replies = pipeline.wait() or [None] * len(group)
        if replies.count(1) < len(group):
            answers = list(zip(group, replies, strict=True))
            absent += [key for key, reply in answers if reply == 0]
            if unknown := [(db_index, key) for key, reply in answers if reply not in (0, 1)]:
                absent += [key for _, key in KeyReader(router).absent(unknown)]
    return absent


def already_held(router: Router, entries: Sequence[Entry]) -> Iterator[bool]:
    """For each entry, whether the target has its value."""
    reader = KeyReader(router)
    for is_huge, group in groupby(entries, lambda entry: len(entry.value) >= HUGE_BYTES):
        batch = list(group)
        if is_huge:
            yield from (holds_huge(reader, entry) for entry in batch)
        else:
            yield from holds_each(reader, batch)


def both_or_neither_expire(one: Entry, other: Entry) -> bool:
    return (one.expire_at_ms < 0) == (other.expire_at_ms < 0)


def holds_each(reader: KeyReader, entries: list[Entry]) -> Iterator[bool]:
    found = reader.read([(entry.db_index, entry.key) for entry in entries])
    for entry, (_, present) in zip(entries, found, strict=True):
        yield (
            present is not None
            and both_or_neither_expire(entry, present)
            and same_value(entry, present, reader.router.now_ms(entry.key))
        )


def holds_huge(reader: KeyReader, entry: Entry) -> bool:
    serialized = (entry.value_type, hash(entry.value))
    with value_on_disk(entry):
        present = reader.read_one((entry.db_index, entry.key))
        if present is None or not both_or_neither_expire(entry, present):
            return False
        if (present.value_type, hash(present.value)) == serialized:
            return True
        theirs = digest_of(present)
        del present
    return digest_of(entry).has_value_of(theirs, reader.router.now_ms(entry.key))


@contextmanager
def value_on_disk(entry: Entry) -> Iterator[None]:
    try:
        with temporary_file() as file:
            size = file.write(entry.value)
            file.seek(0)
            entry.value = b""
            try:
                yield
            finally:
                entry.value = file.read(size)
    except OSError as error:
        raise temporary_file_error("use", error) from None
