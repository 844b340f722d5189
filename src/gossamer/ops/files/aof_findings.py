"""What one append only file holds, where it is damaged, and what would be lost by cutting it there.

Owns the counts, the offset up to which a file can be kept, and the search for commands after the damage. Must
not know manifests, nor how findings are shown. `persistence/aof_format.py` decides which bytes are valid, so
that a file is valid here exactly if a server can parse it. A nested MULTI and an EXEC without MULTI are
damage here, as for redis-check-aof.

An item is a command or an annotation; a unit is a single command or a whole transaction. Where a file is cut:

    torn (incomplete last write)   after the last complete unit, as a server does when it loads the file
    damage under a checksum        after the last correct checksum line: any byte from there on may be wrong
    other damage                   after the last complete unit before the damage

A checksum line is a #CRC64 annotation over the bytes before it. A #QUORUM annotation begins an atomic batch of
commands in the log of a server with `durability quorum`.

Invariants: `keep_bytes` never ends inside an item, a unit or a #QUORUM batch. Bytes that a checksum proves
wrong are not kept.
"""

import re
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from typing import BinaryIO, Final

from gossamer.base.errors import CorruptError
from gossamer.ops.common.progress import Progress
from gossamer.ops.files.rdb_findings import RdbFindings, scan_rdb, shown
from gossamer.persistence.aof_format import (
    BATCH_MARK,
    CHECKSUM,
    CHECKSUM_LINE_BYTES,
    CHECKSUM_MARK,
    COMMAND,
    DAMAGED_MAX_BYTES,
    NEED_MORE,
    OTHER_ANNOTATION,
    TIMESTAMP,
    AofScanner,
    batch_bytes,
    has_checksum_shape,
)
from gossamer.rdb.format import MAGIC_VALKEY, begins_snapshot

READ_BYTES: Final = 1 << 18
# The search after the damage reads at most this many times the remaining bytes: hostile bytes could cause more.
SEARCH_PASSES: Final = 4

TORN: Final = "torn"
DAMAGED: Final = "damaged"
SNAPSHOT_DAMAGED: Final = "snapshot damaged"
SNAPSHOT_NEWER: Final = "snapshot newer"

_ITEM: Final = re.compile(rb"(?<=\n)(?:\*[1-9][0-9]{0,9}\r\n\$[0-9]|#TS:|#CRC64:)")
_ITEM_BYTES: Final = 16  # the longest match of _ITEM, with the line end before it
_CHECKSUM_LINE: Final = re.compile(rb"#CRC64:[0-9a-f]{16}:[0-9a-f]{16}\r\n")
_BATCH_LINE: Final = re.compile(rb"\n#QUORUM:[0-9]")
_NAME: Final = re.compile(rb"[A-Za-z][A-Za-z0-9._|-]*\Z")


@dataclass
class Found:
    """How many commands can be read after the damage, and the offset of the first one."""

    commands: int = 0
    offset: int = -1


@dataclass
class Fault:
    """What is wrong. A cut at `keep_bytes` keeps `keep_commands`, and loses `lost_commands` complete ones.

    Everything up to `readable_bytes` can be read. This is more than `keep_bytes` if a part of it fails its
    checksum. At least the `found` ones of the lost commands follow the damage; there may be more, since the
    search skips what it cannot read.
    """

    kind: str
    reason: str
    offset: int
    doing: str  # what was being read, as text
    keep_bytes: int
    keep_commands: int
    lost_commands: int
    readable_bytes: int = 0
    readable_commands: int = 0
    found: Found = field(default_factory=Found)


@dataclass
class TimestampCut:
    """Where to cut a file so that nothing written after a given time remains."""

    keep_bytes: int
    keep_commands: int
    lost_commands: int = 0


@dataclass
class AofFindings:
    """What one append only file holds."""

    name: str
    size_bytes: int
    snapshot: RdbFindings | None = None  # the RDB part at the beginning of the file
    commands: int = 0
    lines: int = 0  # lines in the complete commands and annotations, an argument counted as one
    units: int = 0  # complete transactions, MULTI ... EXEC
    batches: int = 0  # #QUORUM batches: the file is the log of a quorum member
    checksum_lines: int = 0
    verified_bytes: int = 0  # the part that checksum lines confirm
    first_timestamp_s: int = -1
    last_timestamp_s: int = -1
    fault: Fault | None = None
    cut: TimestampCut | None = None


class AofScan:
    """One pass over a file."""

    def __init__(self, file: BinaryIO, name: str, size_bytes: int, progress: Progress) -> None:
        self.file = file
        self.progress = progress
        self.findings = AofFindings(name, size_bytes)
        self.scanner = AofScanner(0, size_bytes)
        self.in_unit = False
        self.batch_end = 0
        # The longest complete prefix of the file, and the longest one that a checksum line confirms.
        self.complete_end = 0
        self.complete_commands = 0
        self.verified_end = 0
        self.verified_commands = 0

    def run(self, now_ms: int, until_s: int = -1) -> AofFindings:
        """Read the whole file. With `until_s`, also find where later writes begin. Raises OSError."""
        findings = self.findings
        head = self.file.read(len(MAGIC_VALKEY))
        self.file.seek(0)
        if begins_snapshot(head):
            snapshot = scan_rdb(self.file, findings.name, findings.size_bytes, now_ms, self.progress)
            findings.snapshot, damage = snapshot, snapshot.damage
            if damage is not None:
                kind = SNAPSHOT_NEWER if damage.is_newer else SNAPSHOT_DAMAGED
                findings.fault = Fault(kind, damage.reason, damage.offset, damage.doing, 0, 0, 0)
                return findings
            findings.verified_bytes = snapshot.read_bytes
            self.complete_end = self.verified_end = snapshot.read_bytes
            self.scanner = AofScanner(snapshot.read_bytes, findings.size_bytes)
            self.scanner.feed(snapshot.rest)
        try:
            self.read_commands(until_s)
        except CorruptError as error:
            findings.fault = self.damage(error)
        else:
            if self.scanner.is_torn():
                findings.fault = self.tear()
        cut = findings.cut
        if cut is not None:
            cut.lost_commands = findings.commands - cut.keep_commands
        return findings

    def read_commands(self, until_s: int) -> None:
        scanner = self.scanner
        while True:
            kind = scanner.next()
            if kind == NEED_MORE:
                data = self.file.read(READ_BYTES)
                if not data:
                    scanner.finish()
                    return
                self.progress.advance(len(data))
                scanner.feed(data)
            elif kind == COMMAND:
                self.scan_command()
            else:
                self.scan_annotation(int(kind), until_s)

    def scan_command(self) -> None:
        findings = self.findings
        scanner = self.scanner
        if len(scanner.argv) == 1:
            name = scanner.argv[0].lower()
            if name == b"multi":
                if self.in_unit:
                    raise CorruptError("MULTI within a transaction", int(scanner.offset))
                self.in_unit = True
            elif name == b"exec":
                if not self.in_unit:
                    raise CorruptError("EXEC without MULTI", int(scanner.offset))
                self.in_unit = False
                findings.units += 1
        findings.commands += 1
        findings.lines += 1 + 2 * len(scanner.argv)
        self.record_prefix()

    def scan_annotation(self, kind: int, until_s: int) -> None:
        findings = self.findings
        scanner = self.scanner
        findings.lines += 1
        if kind == TIMESTAMP:
            now_s = int(scanner.timestamp_s)
            if 0 <= until_s < now_s and findings.cut is None:
                findings.cut = TimestampCut(self.complete_end, self.complete_commands)
            if findings.first_timestamp_s < 0:
                findings.first_timestamp_s = now_s
            findings.last_timestamp_s = now_s
        elif kind == OTHER_ANNOTATION and scanner.annotation.startswith(BATCH_MARK):
            findings.batches += 1
            self.batch_end = int(scanner.end_offset + batch_bytes(scanner.annotation))
        self.record_prefix()
        if kind == CHECKSUM:
            findings.checksum_lines += 1
            findings.verified_bytes = int(scanner.end_offset)
            self.verified_end = self.complete_end
            self.verified_commands = self.complete_commands

    def record_prefix(self) -> None:
        if not self.in_unit and self.scanner.complete_end >= self.batch_end:
            self.complete_end = int(self.scanner.complete_end)
            self.complete_commands = self.findings.commands

    # -- faults -------------------------------------------------------------------------------------------

    def fault_at(self, kind: str, reason: str, offset: int) -> Fault:
        """A fault to be cut off after the last complete unit. It counts the commands that follow the damage too."""
        end, commands = self.complete_end, self.complete_commands
        found = find_commands(self.file, int(self.scanner.offset) + 1, self.findings.size_bytes)
        lost = self.findings.commands - commands + found.commands
        return Fault(kind, reason, offset, self.doing(), end, commands, lost, end, commands, found)

    def damage(self, error: CorruptError) -> Fault:
        fault = self.fault_at(DAMAGED, error.reason, error.offset)
        if self.is_under_checksum():
            fault.lost_commands += fault.keep_commands - self.verified_commands
            fault.keep_bytes, fault.keep_commands = self.verified_end, self.verified_commands
        return fault

    def is_under_checksum(self) -> bool:
        """Whether a checksum covers the damage: any byte after the last correct line may then be wrong."""
        scanner = self.scanner
        if scanner.unparsed_line_at >= 0:
            return True
        if scanner.remaining == 0:
            self.file.seek(int(scanner.offset))
            line = self.file.read(CHECKSUM_LINE_BYTES)
            if line.startswith(CHECKSUM_MARK) or has_checksum_shape(line, DAMAGED_MAX_BYTES):
                return True
        return find_checksum_line(self.file, int(scanner.offset) + 1) >= 0

    def tear(self) -> Fault:
        """The fault of a file that ends inside an item or a unit."""
        scanner = self.scanner
        complete_item_end = int(scanner.offset)
        if complete_item_end == self.findings.size_bytes:
            reason = "The file ends inside a transaction: MULTI without EXEC"
            return self.fault_at(TORN, reason, int(scanner.unit_start))
        fault = self.fault_at(TORN, "The file ends inside a command", complete_item_end)
        if scanner.remaining == 0:
            self.file.seek(complete_item_end)
            head = self.file.read(len(BATCH_MARK))
            if head == BATCH_MARK:
                fault.reason = "The file ends inside a quorum batch"
                self.findings.batches += 1
                if not any(matches(self.file, complete_item_end + 1, _BATCH_LINE, _ITEM_BYTES)):
                    # No batch follows, so this one is torn and its commands were never acknowledged.
                    # If another batch followed, the length of this one would be damaged instead.
                    fault.found = Found()
            elif head.startswith(b"#"):
                fault.reason = "The file ends inside an annotation"
        return fault

    def doing(self) -> str:
        """What was being read when the damage was found."""
        scanner = self.scanner
        text = ""
        if scanner.remaining > 0:
            count = len(scanner.argv) + int(scanner.remaining)
            text = f"in the command at offset {scanner.offset}, argument {len(scanner.argv) + 1} of {count}"
            if scanner.argv:
                text += f": {' '.join([shown(argument) for argument in scanner.argv[:2]])}"
        if self.in_unit:
            unit = f"in the transaction that begins at offset {scanner.unit_start}"
            text = f"{text}, {unit}" if text else unit
        return text


# -- after the damage ---------------------------------------------------------------------------------------


def find_commands(file: BinaryIO, start: int, size_bytes: int) -> Found:
    """Search for commands from an offset on. Skips what cannot be read."""
    found = Found()
    budget_bytes = SEARCH_PASSES * (size_bytes - start)
    position = find_item(file, start)
    while position >= 0 and budget_bytes > 0:
        file.seek(position)
        scanner = AofScanner(position, size_bytes)
        with suppress(CorruptError):
            while not scanner.is_past_end:
                kind = scanner.next()
                if kind == COMMAND:
                    if _NAME.match(scanner.argv[0]):
                        found.commands += 1
                        if found.offset < 0:
                            found.offset = int(scanner.offset)
                elif kind == NEED_MORE and not scanner.is_past_end:
                    data = file.read(READ_BYTES)
                    if not data:
                        break
                    budget_bytes -= len(data)
                    scanner.feed(data)
        if scanner.offset == size_bytes:
            break
        position = find_item(file, int(scanner.offset) + 1)
    return found


def find_item(file: BinaryIO, start: int) -> int:
    """The offset of the next line that looks like an item, from `start` (above 0) on; -1 if there is none."""
    return next((offset for offset, _ in matches(file, start - 1, _ITEM, _ITEM_BYTES)), -1)


def find_checksum_line(file: BinaryIO, start: int) -> int:
    """The offset of the next checksum line that states its own offset correctly; -1 if there is none."""
    for offset, line in matches(file, start, _CHECKSUM_LINE, CHECKSUM_LINE_BYTES):
        if int(line[len(CHECKSUM_MARK) : len(CHECKSUM_MARK) + 16], 16) == offset:
            return offset
    return -1


def matches(
    file: BinaryIO, start: int, pattern: re.Pattern[bytes], max_bytes: int
) -> Iterator[tuple[int, bytes]]:
    """All matches from `start` on, with their offsets. No match may be longer than `max_bytes`."""
    file.seek(start)
    data = b""
    searched = 0
    while more := file.read(READ_BYTES):
        data += more
        for match in pattern.finditer(data, searched):
            yield start + match.start(), match.group()
            searched = match.end()
        passed = max(len(data) - max_bytes, searched - 1, 0)
        searched = max(searched - passed, 0)
        start += passed
        data = data[passed:]
