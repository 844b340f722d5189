"""The replication stream of a shard in a store, in segments that can be replayed up to any moment.

Owns the format and the names of segments, and which segments form a window without a gap. Must not know the
content of the stream.

    20261217-095500/stream/0/<from>-<to>-<first ms>-<last ms>.zst     offsets in 16 hexadecimal digits
    | time of arrival, ms u64 LE | size u32 LE | bytes | ...           the bytes that arrived at that time

A segment holds the bytes after the offset <from>, up to <to>. Short segments are later joined into longer
ones. If several segments hold the same bytes, the longest one is read.
"""

from __future__ import annotations

import struct
import time
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from gossamer.ops.backup.records import Manifest
from gossamer.ops.stores.encryption import SealedReader, SealedWriter
from gossamer.ops.stores.stores import Store

FRAME: Final = struct.Struct("<QI")
SEGMENT_BYTES: Final = 32 << 20  # from this size on, a segment is not extended further
JOINED_S: Final = 60.0
UNENDING_MS: Final = 9999999999999


@dataclass(frozen=True, order=True)
class Segment:
    """A file that holds a part of the stream."""

    start: int
    end: int
    first_ms: int
    last_ms: int
    file: str

    @staticmethod
    def of_file(file: str) -> Segment | None:
        parts = file.rpartition("/")[2].partition(".")[0].split("-")
        if len(parts) != 4:
            return None
        return Segment(int(parts[0], 16), int(parts[1], 16), int(parts[2]), int(parts[3]), file)


class SegmentWriter:
    """Archives the stream of one shard. `flush` stores everything that was added so far."""

    def __init__(self, store: Store, folder: str, offset: int, key: bytes | None) -> None:
        self.store = store
        self.folder = folder
        self.key = key
        self.ending = ".zst.sealed" if key is not None else ".zst"
        self.offset = offset  # the end of what was added
        self.now_ms = 0
        self.frames: list[tuple[int, bytes]] = []
        self.pending_bytes = 0
        self.recent: list[tuple[int, bytes]] = []  # stored in short segments since `recent_start`
        self.recent_start = offset
        self.recent_files: list[str] = []
        self.recent_bytes = 0
        self.joined_s = time.monotonic()

    def add(self, data: bytes) -> None:
        """Add bytes that have just arrived."""
        self.now_ms = max(self.now_ms, int(time.time() * 1000))  # keeps the order if the clock is set back
        self.frames.append((self.now_ms, data))
        self.offset += len(data)
        self.pending_bytes += len(data)

    def begin_late(self, from_ms: int) -> str:
        """Note that the next bytes may be as old as `from_ms`. Returns the name of the note."""
        name = f"{self.folder}/late-{from_ms}-{UNENDING_MS}"
        self.store.put(name, b"")
        return name

    def end_late(self, note: str, to_ms: int) -> None:
        """Note that writes after `to_ms` arrive without delay again. -1: nothing was late after all."""
        if to_ms >= 0:
            self.store.put(note.replace(str(UNENDING_MS), str(to_ms)), b"")
        self.store.delete([note])

    def flush(self) -> None:
        """Store all bytes that are still pending."""
        if self.frames:
            start = self.offset - self.pending_bytes
            self.recent_files.append(self.write(self.frames, start, self.offset))
            self.recent += self.frames
            self.recent_bytes += self.pending_bytes
            self.frames = []
            self.pending_bytes = 0
        if self.recent_bytes >= SEGMENT_BYTES or time.monotonic() - self.joined_s >= JOINED_S:
            self.join()

    def join(self) -> None:
        """Replace the short segments by one. They are deleted only after it is stored."""
        if len(self.recent_files) > 1:
            self.write(self.recent, self.recent_start, self.recent_start + self.recent_bytes)
            self.store.delete(self.recent_files)
        self.recent_start += self.recent_bytes
        self.recent_bytes = 0
        self.recent = []
        self.recent_files = []
        self.joined_s = time.monotonic()

    def write(self, frames: list[tuple[int, bytes]], start: int, end: int) -> str:
        name = f"{self.folder}/{start:016x}-{end:016x}-{frames[0][0]}-{frames[-1][0]}{self.ending}"
        upload = self.store.begin(name)
        try:
            writer = SealedWriter(upload, name, self.key)
            for at_ms, data in frames:
                writer.write(FRAME.pack(at_ms, len(data)))
                writer.write(data)
            writer.finish()
        except BaseException:
            upload.abandon()
            raise
        return name


def stream_folder(name: str, shard: int) -> str:
    return f"{name}/stream/{shard}"


def chain(files: list[str], offset: int) -> list[Segment]:
    """The segments that continue from an offset without a gap."""
    segments = sorted(filter(None, map(Segment.of_file, files)), key=lambda each: (each.start, -each.end))
    found: list[Segment] = []
    for segment in segments:
        if segment.start > offset:
            break
        if segment.end > offset:
            found.append(segment)
            offset = segment.end
    return found


@dataclass
class Window:
    """The moments to which a backup can be restored, except those within `late`."""

    first_ms: int
    last_ms: int
    segments: list[list[Segment]]  # the segments of each shard
    late: list[tuple[int, int]]

    def periods(self) -> list[tuple[int, int]]:
        """The periods of time to which the backup can be restored."""
        found = []
        begin_ms = self.first_ms
        for from_ms, to_ms in sorted(self.late):
            if from_ms > begin_ms:
                found.append((begin_ms, min(from_ms, self.last_ms)))
            begin_ms = max(begin_ms, to_ms)
        found.append((begin_ms, self.last_ms))
        return [(begin, end) for begin, end in found if begin <= end]

    def holds(self, at_ms: int) -> bool:
        return any(begin <= at_ms <= end for begin, end in self.periods())


def late_in(files: list[str]) -> list[tuple[int, int]]:
    """The periods in which the stream was late. A note with an end replaces the note without one."""
    ends: dict[int, int] = {}
    for file in files:
        parts = file.rpartition("/")[2].split("-")
        if parts[0] == "late" and len(parts) == 3:
            ends[int(parts[1])] = min(int(parts[2]), ends.get(int(parts[1]), UNENDING_MS))
    return sorted(ends.items())


def window_of(store: Store, manifest: Manifest) -> Window | None:
    """The window of a backup; None if no stream was archived after it."""
    if not manifest.follows:
        return None
    files = store.files(f"{manifest.name}/stream")
    chains = []
    for index, shard in enumerate(manifest.shards):
        folder = stream_folder(manifest.name, index) + "/"
        chains.append(chain([file for file in files if file.startswith(folder)], shard.offset))
    if not all(chains):
        return None
    first_ms = max(shard.taken_ms for shard in manifest.shards)
    last_ms = min(segments[-1].last_ms for segments in chains)
    window = Window(first_ms, last_ms, chains, late_in(list(files)))
    return window if window.periods() else None


def frames_of(
    store: Store, segments: list[Segment], offset: int, until_ms: int, key: bytes | None
) -> Iterator[bytes]:
    """The stream after an offset, up to and including what arrived at `until_ms`."""
    for segment in segments:
        if segment.first_ms > until_ms:
            return
        reader = SealedReader(store.open(segment.file), segment.file, key)
        at = segment.start
        try:
            while head := exactly(reader, FRAME.size):
                at_ms, size = FRAME.unpack(head)
                if at_ms > until_ms:
                    return
                data = exactly(reader, size)
                if at + size > offset:
                    yield data[max(0, offset - at) :]
                    offset = at + size
                at += size
        finally:
            reader.close()


def exactly(reader: SealedReader, size: int) -> bytes:
    """Exactly `size` bytes, or none at the end."""
    data = b""
    while len(data) < size:
        more = reader.read(size - len(data))
        if not more:
            assert not data, "a segment ends within a frame"
            break
        data += more
    return data
