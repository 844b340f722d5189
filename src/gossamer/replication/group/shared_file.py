"""A member's file with the shared state (shared_state.py) and what it keeps for itself. Only its owner can read it.

The file is a sequence of records, each synced before the next is written:

    length (8 bytes)   checksum of the length (8)   checksum of the fields (8)   fields

A record has a `change`, or `own` fields that replace the earlier ones, or both. The first has the whole state. The
file is replaced when the later ones outgrow it, and after a start or a failed write.

The first record also has the field `mark`: its writer puts SHARING_MARK into the state file (quorum/state_file.py). It
is not among the `own` fields, because release 0.5.0, which writes no mark, would keep it there.
"""

import struct
from collections.abc import Iterator
from typing import Final

from gossamer.base.disk import Disk
from gossamer.base.durable import replace_file
from gossamer.base.event_log import EventLog
from gossamer.rdb.crc64 import crc64
from gossamer.replication.group.shared_state import (
    Change,
    Entries,
    SharedState,
    decode_change,
    pack,
    unpack,
)
from gossamer.replication.quorum.messages import MalformedMessage

HEADER: Final = struct.Struct("<QQQ")
GROWTH_MIN_BYTES: Final = 64 << 10


def header(size: int, checksum: int) -> bytes:
    return HEADER.pack(size, crc64(b"%d" % size, 0), checksum)


def record(fields: Entries) -> bytes:
    data = pack(fields)
    return header(len(data), crc64(data, 0)) + data


def first_record(whole: Change, own: Entries) -> bytes:
    return record({b"change": whole.encode(), b"own": pack(own), b"mark": b"1"})


def read_records(content: bytes) -> Iterator[Entries]:
    """The records, without a last one that a crash has left incomplete. Raises MalformedMessage."""
    position = 0
    while position + HEADER.size <= len(content):
        size, _, checksum = HEADER.unpack_from(content, position)
        start = position + HEADER.size
        is_header_intact = content[position:start] == header(size, checksum)
        data = content[start : start + size] if is_header_intact else b""
        if not is_header_intact or len(data) < size or crc64(data, 0) != checksum:
            if (is_header_intact and len(data) < size) or not content[position:].strip(b"\0"):
                break
            raise MalformedMessage(f"wrong checksum at offset {position}")
        yield unpack(data)
        position = start + size
    if position == 0:
        raise MalformedMessage("it is cut short")


class SharedFile:
    def __init__(self, disk: Disk, name: str, log: EventLog, state: SharedState) -> None:
        self.disk = disk
        self.name = name
        self.log = log
        self.state = state
        self.own: Entries = {}
        self.expects_mark = False
        self.unsaved: list[bytes] = []  # records
        self.room_bytes = 0  # how much may be appended
        self.error = ""

    def load(self) -> None:
        """Raises OSError and MalformedMessage, but keeps what precedes the damage."""
        file = self.disk.open(self.name)
        if file is None:
            return
        try:
            content = b"".join(iter(lambda: file.read(1 << 20), b""))
        finally:
            file.close()
        for fields in read_records(content):
            if b"change" in fields:
                self.state.apply(decode_change(fields[b"change"]))
            if b"own" in fields:
                self.own = unpack(fields[b"own"])
            self.expects_mark = self.expects_mark or b"mark" in fields

    def add_change(self, change: Change) -> None:
        self.unsaved.append(record({b"change": change.encode()}))

    def set_own(self, fields: Entries) -> None:
        if not fields.items() <= self.own.items():
            self.own |= fields
            self.unsaved.append(record({b"own": pack(self.own)}))

    def is_saved(self) -> bool:
        return not self.unsaved and not self.error

    def save(self) -> None:
        if self.is_saved():
            return
        data = b"".join(self.unsaved)
        self.unsaved = []
        try:
            if self.error or len(data) > self.room_bytes or self.disk.inode(self.name) == 0:
                self.rewrite()
            else:
                self.append(data)
        except OSError as error:
            if str(error) != self.error:
                self.log.warning(
                    f"Cannot write {self.name}, so this member confirms no change of settings: {error}"
                )
            self.error = str(error)
        else:
            self.error = ""

    def rewrite(self) -> None:
        data = first_record(self.state.whole(), self.own)
        replace_file(self.disk, self.name, f"temp-{self.name}", data, self.disk.create_private)
        self.room_bytes = max(len(data), GROWTH_MIN_BYTES)

    def append(self, data: bytes) -> None:
        file = self.disk.append(self.name)
        try:
            file.write(data)
            file.sync()
        finally:
            file.close()
        self.room_bytes -= len(data)

    def remove(self) -> None:
        try:
            self.disk.remove(self.name)
        except OSError as error:
            self.log.warning(f"Cannot remove {self.name}: {error}")
