"""Verifies a member's AOF before it is loaded.

It runs no command, so it finds only damage: a setting under which the AOF cannot be loaded is not mistaken for it.
Checksums reveal changed bytes, and the manifest's checksum a file that was dropped or shortened. A lost end of the last
file looks like a torn write, so the log must also reach the position that the member is known to have synced.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.base.disk import Disk, InputFile
from gossamer.base.errors import CorruptError, GossamerError
from gossamer.persistence.aof_batches import EDITS_MARK, LoadedBatches
from gossamer.persistence.aof_format import (
    BATCH_MARK,
    CHECKSUM,
    CHECKSUM_LINE_BYTES,
    CHECKSUM_MARK,
    COMMAND,
    NEED_MORE,
    OTHER_ANNOTATION,
    AofScanner,
)
from gossamer.persistence.manifest import Manifest, checksum_line, file_bytes
from gossamer.rdb.crc64 import crc64
from gossamer.rdb.format import MAGIC_COMPRESSED, begins_snapshot
from gossamer.replication.position import offset_of
from gossamer.replication.quorum.log_index import LogIndex
from gossamer.replication.quorum.messages import LogPosition, MalformedMessage, decode_membership, no_position

READ_BYTES: Final = 1 << 18
NEXT_BATCH: Final = b"\r\n" + BATCH_MARK
HOLE: Final = bytes(8)
RDB_CHECKSUM_BYTES: Final = 8
RDB_END_WITHOUT_CHECKSUM: Final = b"\xff" + bytes(8)


class DamagedLog(GossamerError):
    """The files are not what the member wrote. The text is for the log."""


def position_after(header: list[bytes], membership_text: bytes) -> LogPosition:
    if not membership_text or len(header) < 4:
        return no_position()
    try:
        membership = decode_membership(membership_text)
    except MalformedMessage as error:
        raise DamagedLog(f"the membership cannot be read: {error}") from error
    return LogPosition(membership.group, membership.term, offset_of(header[1]))


@final
class LogCheck:
    """Call `step` until it returns True, then `close`. It changes no file. Raises DamagedLog and OSError.

    `synced` is a position that the log must reach. If it has no group, only its term is known.
    """

    def __init__(self, disk: Disk, directory: str, manifest: Manifest, synced: LogPosition) -> None:
        self.disk: Disk = disk
        self.directory: str = directory
        self.manifest: Manifest = manifest
        self.synced: LogPosition = synced
        self.remaining: list[str] = [f"{directory}/{file.name}" for file in manifest.files()]
        self.total_bytes: i64 = 0  # known after the first step
        self.read_bytes: i64 = 0
        self.batches: LoadedBatches = LoadedBatches()
        self.unfinished: tuple[str, int] | None = None  # a file, and the size to which it must be cut
        self.index: LogIndex = LogIndex()
        # The current file
        self.name: str = ""
        self.file: InputFile | None = None
        self.scanner: AofScanner = AofScanner()
        self.snapshot_checksum: int = 0
        self.snapshot_end: bytes = b""
        # As of its last checksum line
        self.verified_bytes: i64 = 0
        self.verified_header: list[bytes] = []
        self.verified_membership: bytes = b""
        self.has_loose_commands: bool = False  # since then: written without `durability quorum`
        self.has_edits: bool = False  # likewise

    def step(self) -> bool:
        file = self.file
        if file is None:
            if not self.remaining:
                self.check_whole()
                return True
            self.begin_file()
        elif self.snapshot_end:
            self.read_snapshot(self.read(file))
        else:
            self.read_commands(self.read(file))
        return False

    def close(self) -> None:
        file = self.file
        self.file = None
        if file is not None:
            file.close()

    def open(self) -> InputFile:
        file = self.disk.open(self.name)
        if file is None:
            raise DamagedLog(f"{self.name} is missing")
        return file

    def read(self, file: InputFile) -> bytes:
        data = file.read(READ_BYTES)
        self.read_bytes += len(data)
        return data

    def begin_file(self) -> None:
        if not self.name:
            for name in self.remaining:
                self.total_bytes += file_bytes(self.disk, name)
        self.name = self.remaining.pop(0)
        file = self.open()
        self.file = file
        self.snapshot_end = b""
        head = self.read(file)
        is_snapshot: bool = self.name.endswith(".base.rdb")
        if not begins_snapshot(head):
            if is_snapshot:
                raise DamagedLog(f"{self.name} is no snapshot")
            self.scanner = AofScanner(0, file.size_bytes())
            self.batches.begin_file()
            self.record_verified()
            self.read_commands(head)
        elif is_snapshot and not head.startswith(MAGIC_COMPRESSED):
            self.read_snapshot(head)
        else:
            self.close()  # another server's format, which only the loader can verify

    def read_snapshot(self, data: bytes) -> None:
        whole = self.snapshot_end + data
        if data:
            covered: i64 = max(len(whole) - len(RDB_END_WITHOUT_CHECKSUM), 0)
            self.snapshot_checksum = crc64(whole[:covered], self.snapshot_checksum)
            self.snapshot_end = whole[covered:]
            return
        self.close()
        expected = crc64(whole[:1], self.snapshot_checksum).to_bytes(RDB_CHECKSUM_BYTES, "little")
        if whole[1:] != expected and whole != RDB_END_WITHOUT_CHECKSUM:
            raise DamagedLog(f"{self.name} has a wrong checksum")

    def read_commands(self, data: bytes) -> None:
        try:
            if data:
                self.scan(data)
                return
            self.scanner.finish()
        except CorruptError as error:
            self.end_commands(str(error))
            return
        self.end_commands("")

    def scan(self, data: bytes) -> None:
        scanner = self.scanner
        batches = self.batches
        scanner.feed(data)
        while True:
            kind: i64 = scanner.next()
            if kind == NEED_MORE:
                return
            if kind == CHECKSUM:
                self.index.add(self.name, scanner.end_offset, self.position(), self.has_edits)
                self.record_verified()
            elif kind == COMMAND and scanner.end_offset > batches.batch_end:
                batches.void()
                self.has_loose_commands = True
            elif kind == OTHER_ANNOTATION:
                line = scanner.annotation
                batches.read_annotation(line, scanner.end_offset)
                self.has_edits = self.has_edits or line.startswith(EDITS_MARK)
                if line.find(b"\0") >= 0:
                    raise CorruptError("Zeros in an annotation", int(scanner.offset))
                if line.startswith(BATCH_MARK) and len(batches.header) <= 4 and not batches.membership:
                    raise CorruptError("A batch does not follow the one before it", int(scanner.offset))

    def position(self) -> LogPosition:
        """After the last batch. The membership is decoded only when it changes, since a log has millions of batches."""
        batches, before = self.batches, self.index.end
        if before.group and batches.membership == self.verified_membership and len(batches.header) >= 4:
            return LogPosition(before.group, before.term, offset_of(batches.header[1]))
        return position_after(batches.header, batches.membership)

    def record_verified(self) -> None:
        self.has_edits = False
        self.verified_bytes = self.scanner.end_offset
        self.verified_header = self.batches.header
        self.verified_membership = self.batches.membership
        self.has_loose_commands = False

    def end_commands(self, error: str) -> None:
        self.close()
        scanner = self.scanner
        if self.verified_bytes == scanner.total_bytes:
            return
        is_last: bool = not any([file_bytes(self.disk, name) > 0 for name in self.remaining])
        if is_last and self.ends_with_holes():
            self.unfinished = (self.name, int(self.verified_bytes))
            self.batches.header = self.verified_header
            self.batches.membership = self.verified_membership
        elif error:
            raise DamagedLog(f"{self.name}: {error}")
        elif scanner.is_torn():
            # Release 0.3 recorded no synced position. Only a later batch then reveals a damaged length.
            is_unprotected: bool = not self.synced.group
            is_inside_batch: bool = scanner.complete_end < self.batches.batch_end
            if (
                not is_last
                or is_inside_batch
                or (is_unprotected and NEXT_BATCH in self.tail(scanner.complete_end))
            ):
                raise DamagedLog(f"{self.name} cannot be read beyond offset {int(scanner.complete_end)}")

    def ends_with_holes(self) -> bool:
        """Whether the unverified end is one unacknowledged batch, of which a power failure left blocks unwritten."""
        verified = position_after(self.verified_header, self.verified_membership)
        if self.has_loose_commands or not self.synced.group or self.synced.exceeds(verified):
            return False
        tail = self.tail(self.verified_bytes)
        if NEXT_BATCH in tail or 0 <= tail.find(CHECKSUM_MARK) < len(tail) - CHECKSUM_LINE_BYTES:
            return False
        return HOLE in tail or tail.startswith(b"\0") or tail.endswith(b"\0")

    def tail(self, start: i64) -> bytes:
        pieces: list[bytes] = []
        file = self.open()
        try:
            while data := file.read(READ_BYTES):
                if start < len(data):
                    pieces.append(data[start:])
                start = max(start - i64(len(data)), 0)
        finally:
            file.close()
        return b"".join(pieces)

    def check_whole(self) -> None:
        declared = self.manifest.checksum_line
        if declared and declared != checksum_line(self.disk, self.directory, self.manifest):
            raise DamagedLog("the manifest's checksum does not match its lines and the sizes of its files")
        end = position_after(self.batches.header, self.batches.membership)
        # Other files without a position were last written without `durability quorum`, and may hold newer data.
        is_log: bool = end.group != b"" or (declared != b"" and not self.batches.header)
        if is_log and self.synced.exceeds(end):
            raise DamagedLog(
                f"the log ends at term {int(end.term)} offset {int(end.offset)} "
                f"but was synced up to term {int(self.synced.term)} offset {int(self.synced.offset)}"
            )
