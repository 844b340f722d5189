"""The annotations that make an AOF the log of a quorum member (a server with `durability quorum`).

    #QUORUM:61 5347 0 8c1f...e2 m\\r\\n     the next 61 bytes are one batch; after it the replication offset is 5347 in
                                         that history, with database 0 selected; "m": the membership follows
    #MEMBERS:3fa9... 7 - 0 0 3 ...\\r\\n    the membership, in as many lines as it takes
    #STREAM-EDITS:0+61\\r\\n              the replication stream up to that offset (stream_edits.py), likewise
    *3\\r\\n$3\\r\\nSET\\r\\n...

A batch is either loaded completely or truncated (aof_format.py), so the data set matches its position exactly.
Every file begins with a batch that has the membership. A command outside any batch invalidates the position. Redis
skips these lines.

The position is the replication ID, offset and selected database. The membership lists the members of the quorum group
(replication/quorum/messages.py).

`gossamer quorum clone` appends a batch that ends the membership. Its content says where the original group's log ended
in this copy, and holds until the next batch or command:

    #CLONE:3fa9... 7 5347\\r\\n            the group, the term and the offset
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.persistence.aof_format import BATCH_MARK, batch_bytes

MEMBERS_MARK: Final = b"#MEMBERS:"
# Long enough that no line of edits can pass for a damaged checksum line.
EDITS_MARK: Final = b"#STREAM-EDITS:"
MEMBERSHIP_FIELD: Final = b"quorum-membership"
CLONE_MARK: Final = b"#CLONE:"
CLONE_FIELD: Final = b"quorum-cloned-at"
LINE_TEXT_BYTES: Final = 900  # Redis reads annotations of up to 1,023 bytes


def batch_header(
    size: i64, offset: i64, database: i64, replication_id: bytes, membership: bytes | None, edits: bytes = b""
) -> bytes:
    """The header lines for `size` bytes of commands. `membership` is None if unchanged, empty if there is none."""
    lines = _lines(MEMBERS_MARK, membership or b"") + _lines(EDITS_MARK, edits)
    flag = b"" if membership is None else b" m"
    head = b"%d %d %d %b%b\r\n" % (size + len(lines), offset, database, replication_id, flag)
    return BATCH_MARK + head + lines


def _lines(mark: bytes, text: bytes) -> bytes:
    starts = range(0, len(text), LINE_TEXT_BYTES)
    return b"".join([mark + text[start : start + LINE_TEXT_BYTES] + b"\r\n" for start in starts])


@final
class Batch:
    """The parts of one batch. `body` is what follows its #QUORUM line."""

    def __init__(self, line: bytes, body: bytes) -> None:
        self.header: list[bytes] = line[len(BATCH_MARK) :].split()
        membership, edits_start = _read_lines(MEMBERS_MARK, body, 0)
        edits, commands_start = _read_lines(EDITS_MARK, body, edits_start)
        self.membership: bytes | None = membership if len(self.header) > 4 else None
        self.edits: bytes = edits
        self.commands: bytes = body[commands_start:]
        self.checked_bytes: i64 = 0  # the end of its checksum line in the file; a crash may have cut that off


def _read_lines(mark: bytes, body: bytes, start: i64) -> tuple[bytes, i64]:
    """The text of the lines with this mark that begin at `start`, and their end."""
    parts: list[bytes] = []
    while body[start : start + len(mark)] == mark:
        end: i64 = body.find(b"\r\n", start)
        if end < 0:
            break
        parts.append(body[start + len(mark) : end])
        start = end + 2
    return b"".join(parts), start


def clone_batch(position: bytes) -> bytes:
    line = CLONE_MARK + position + b"\r\n"
    return batch_header(len(line), 0, 0, b"-", b"") + line


@final
class LoadedBatches:
    """Tracks the quorum position and membership while an AOF is being loaded."""

    def __init__(self) -> None:
        self.header: list[bytes] = []
        self.membership: bytes = b""
        self.cloned_at: bytes = b""
        self.batch_end: i64 = 0  # where the current batch ends in the current file

    def begin_file(self) -> None:
        self.batch_end = 0

    def read_annotation(self, line: bytes, end_offset: i64) -> None:
        if line.startswith(MEMBERS_MARK):
            self.membership += line[len(MEMBERS_MARK) : -2]
        elif line.startswith(CLONE_MARK):
            self.cloned_at = line[len(CLONE_MARK) : -2]
        elif line.startswith(BATCH_MARK):
            self.cloned_at = b""
            self.header = line[len(BATCH_MARK) :].split()
            self.batch_end = end_offset + batch_bytes(line)
            if len(self.header) > 4:
                self.membership = b""

    def void(self) -> None:
        """Invalidate the position: a command outside any batch was written without `durability quorum`."""
        self.membership = b""
        self.cloned_at = b""

    def fields(self) -> dict[bytes, bytes]:
        """The position after the last batch, as a snapshot's auxiliary fields; empty if there is none."""
        if not self.membership or len(self.header) < 4:
            return {}
        return {
            b"repl-offset": self.header[1],
            b"repl-stream-db": self.header[2],
            b"repl-id": self.header[3],
            MEMBERSHIP_FIELD: self.membership,
        }
