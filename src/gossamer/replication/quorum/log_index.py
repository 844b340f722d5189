"""Where positions lie in the log that a member has loaded, and where that log's terms end.

log_check.py fills it while it verifies the files, and log_reader.py starts at its marks.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.replication.quorum.messages import LogPosition, no_position

MARK_BYTES: Final = 1 << 20  # the distance between marks, which a search reads at once


@final
class Mark:
    """The end of a checksum line, and the position of the batch before it."""

    def __init__(self, name: str, file_bytes: i64, position: LogPosition) -> None:
        self.name: str = name
        self.file_bytes: i64 = file_bytes
        self.position: LogPosition = position


@final
class LogIndex:
    def __init__(self) -> None:
        self.marks: list[Mark] = []
        # The last batch of each earlier term. The next batch may begin with more writes of that term.
        self.term_ends: list[LogPosition] = []
        self.end: LogPosition = no_position()
        self.first_offset: i64 = 1  # the files have the stream from here to `end`

    def add(self, name: str, file_bytes: i64, position: LogPosition, has_edits: bool) -> None:
        """Record a checksum line. Batches of releases up to 0.8.0 have no edits, and so no stream."""
        before = self.end
        self.end = position
        if position.group != before.group or not position.group:
            self.marks = []
            self.term_ends = []
        elif position.term != before.term:
            self.term_ends.append(before)
        if not self.marks or (position.offset != before.offset and not has_edits):
            self.first_offset = position.offset + 1
        if not position.group:
            return
        if (
            not self.marks
            or self.marks[-1].name != name
            or file_bytes >= self.marks[-1].file_bytes + MARK_BYTES
        ):
            self.marks.append(Mark(name, file_bytes, position))

    def has_stream(self, offset: i64) -> bool:
        """Whether the files have the stream from this offset on. What was appended since the start follows."""
        return len(self.marks) > 0 and self.first_offset <= offset <= self.end.offset + 1

    def mark_before(self, offset: i64) -> Mark | None:
        """The last mark that is not beyond this offset."""
        for mark in reversed(self.marks):
            if mark.position.offset <= offset:
                return mark
        return None
