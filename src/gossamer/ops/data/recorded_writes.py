"""Parses recorded writes: an archived replication stream, or the commands of an append-only file (AOF).

Both have the format of `persistence/aof_format.py`; only an AOF has annotations, which are checked and dropped.
A reader names the commands that it interprets. All others stay encoded, so that they cost almost nothing.

Invariant: a transaction or a quorum batch that the recording does not complete is not delivered.
"""

from __future__ import annotations

from collections import deque
from typing import Final, NamedTuple

from gossamer.persistence.aof_format import COMMAND, MAX_ARGUMENTS, NEED_MORE, AofScanner

RELATIVE_TTL: Final = frozenset(b"EX Ex eX ex PX Px pX px".split())


class Command(NamedTuple):
    """A command that the reader interprets."""

    argv: list[bytes]  # its name is in upper case
    db_index: int  # the database that was selected before it
    earlier_writes: int  # all commands so far that stayed encoded, except SELECT, MULTI and EXEC
    offset: int
    is_in_transaction: bool
    at_s: int  # the last time stamp before it; 0 without one


Piece = bytearray | Command  # the bytes are whole commands


class WriteScanner:
    """Call `feed`, then `pieces`. With SET in `watched`, only a SET with a relative TTL is delivered as a Command."""

    def __init__(self, watched: frozenset[bytes]) -> None:
        self.watched = watched
        self.names: set[bytes] = set()  # of all commands so far, in upper case
        self.db_index = 0
        self.writes = 0
        # By name as it was spelled: up to how many arguments a command is an ordinary write.
        self.ordinary_lengths: dict[bytes, int] = {}
        self.delimiters: set[bytes] = set()  # the spellings of MULTI and EXEC
        self.scanner = AofScanner()
        self.buffer = bytearray()  # fed, and not delivered yet
        self.buffer_offset = 0
        self.cuts: deque[tuple[int, int, Command | None]] = deque()  # the offsets of what is not passed on

    def begin_file(self, offset: int, size_bytes: int) -> None:
        """Continue with the commands of an AOF's file, which begin at an offset, and in database 0."""
        self.scanner, self.buffer, self.buffer_offset = AofScanner(offset, size_bytes), bytearray(), offset
        select = Command([b"SELECT", b"0"], self.db_index, self.writes, offset, False, 0)
        self.cuts, self.db_index = deque([(offset, offset, select)]), 0

    def feed(self, data: bytes) -> None:
        """Raises CorruptError. `pieces` then still delivers what precedes the damage."""
        if not self.scanner.is_past_end:
            self.buffer += data
        scanner, lengths, writes = self.scanner, self.ordinary_lengths, self.writes
        scanner.feed(data)
        for kind in iter(scanner.next, NEED_MORE):
            argv = scanner.argv
            if kind != COMMAND:
                self.cuts.append((scanner.offset, scanner.end_offset, None))
            elif (length := lengths.get(argv[0])) and (
                len(argv) <= length or RELATIVE_TTL.isdisjoint(argv[3:])
            ):
                writes += 1
            elif argv[0] not in self.delimiters:
                writes += self.scan_command(writes)
        self.writes = writes

    def scan_command(self, writes: int) -> bool:
        """Handle a command that `scan` cannot skip. Returns whether it counts as a write that stays encoded."""
        scanner = self.scanner
        argv = scanner.argv
        self.names.add(name := (spelling := argv[0]).upper())
        if name in self.watched and (name != b"SET" or not RELATIVE_TTL.isdisjoint(argv[3:])):
            argv[0], offset = name, scanner.offset
            command = Command(
                argv, self.db_index, writes, offset, scanner.unit_start >= 0, scanner.timestamp_s
            )
            self.cuts.append((offset, scanner.end_offset, command))
        elif name in (b"MULTI", b"EXEC"):
            self.delimiters.add(spelling)
        elif name != b"SELECT":
            self.ordinary_lengths[spelling] = 4 if name in self.watched else MAX_ARGUMENTS
            return True
        if name == b"SELECT" and argv[-1].isdigit():
            self.db_index = int(argv[-1])
        return False

    def pieces(self) -> list[Piece]:
        """What has been completed since the last call, in order."""
        found: list[Piece] = []
        buffer, cuts, origin, end = self.buffer, self.cuts, self.buffer_offset, self.scanner.complete_end
        position = origin
        while cuts and cuts[0][1] <= end:
            start, after, command = cuts.popleft()
            if start > position:
                found.append(buffer[position - origin : start - origin])
            if command is not None:
                found.append(command)
            position = after
        if end > position:
            found.append(buffer[position - origin : end - origin])
        del buffer[: end - origin]
        self.buffer_offset = end
        return found
