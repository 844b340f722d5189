"""The protocol of a forwarding link: the connections of many clients on one connection between two members.

A frame is a kind (1 byte), the ID of a stream and the length of the payload (8 bytes each, little-endian), and the
payload. A stream is one client's connection; the entry is the member that the client has connected to.

    from the entry        OPEN     the client's session (sessions.py)
                          DATA     requests
                          CREDIT   the number of reply bytes that the client has taken
                          END      the client sends no more
                          ALIVE    the entry's process ID, at every tick
                          RELEASE  no more DATA follows: return the session
    from the primary      DATA     replies; at most WINDOW_BYTES beyond the last CREDIT
                          RECALL   send RELEASE; for the stream ALL, also open no more streams on this link
                          RETURN   the session with the requests that have not run; it ends the stream
                          STOP     read nothing from the client; only if its session has the field `stoppable`
                          GO       read it again
    from either           CLOSE    the connection is closed

A message for many clients crosses the link once, if the entry has sent SYNC after its first ALIVE. Releases up to 0.6.0
do not send that frame, and ignore it. Only REPEAT names a stream; numbers have 8 bytes.

    from the primary      SHARE    a message to keep; they are numbered from 0
                          REPEAT   the numbers of messages, which count as DATA but may exceed the window by one
                          FORGET   drop the oldest message
                          SYNC     answer when all earlier output has had its turn at the clients' sockets
    from the entry        SYNC     that answer
"""

from typing import Final, final

from librt.strings import BytesWriter, read_i64_le, write_i64_le
from mypy_extensions import i64, mypyc_attr, u8

from gossamer.base.errors import ProtocolError
from gossamer.server.network.outgoing import OutgoingConnection

OPEN: Final = 1
DATA: Final = 2
CREDIT: Final = 3
END: Final = 4
RELEASE: Final = 5
RECALL: Final = 6
RETURN: Final = 7
CLOSE: Final = 8
ALIVE: Final = 9
STOP: Final = 10
GO: Final = 11
SHARE: Final = 12
REPEAT: Final = 13
FORGET: Final = 14
SYNC: Final = 15
ALL: Final = 0

HEADER_BYTES: Final = 17
NUMBER_BYTES: Final = 8
WINDOW_BYTES: Final = 1 << 20
SESSION_MARGIN_BYTES: Final = 1 << 20


@final
@mypyc_attr(acyclic=True)
class Frame:
    def __init__(self, kind: i64, stream_id: i64, payload: bytes) -> None:
        self.kind: i64 = kind
        self.stream_id: i64 = stream_id
        self.payload: bytes = payload


@final
class FrameReader:
    """Splits the bytes of a link into `frames`. A declared length allocates nothing."""

    def __init__(self) -> None:
        self.frames: list[Frame] = []
        self.taken: i64 = 0
        self.pieces: list[bytes] = []
        self.held: i64 = 0
        self.needed: i64 = HEADER_BYTES

    def feed(self, data: bytes, query_buffer_limit_bytes: i64) -> None:
        """Raises ProtocolError. A session is at most one running request and one query buffer."""
        if self.held != 0 or i64(len(data)) < self.needed:
            self.pieces.append(data)
            self.held += len(data)
            if self.held < self.needed:
                return
            data = b"".join(self.pieces)
        size: i64 = len(data)
        position: i64 = 0
        self.needed = HEADER_BYTES
        while size - position >= HEADER_BYTES:
            length: i64 = read_i64_le(data, position + 9)
            if length < 0 or (length - SESSION_MARGIN_BYTES) // 2 > query_buffer_limit_bytes:
                raise ProtocolError(b"invalid frame length")
            start: i64 = position + HEADER_BYTES
            if length > size - start:
                self.needed = HEADER_BYTES + length
                break
            stream_id: i64 = read_i64_le(data, position + 1)
            self.frames.append(Frame(i64(data[position]), stream_id, data[start : start + length]))
            position = start + length
        self.held = size - position
        self.pieces = [data[position:]] if position < size else []

    def next(self) -> Frame | None:
        """The oldest frame that has not been taken yet."""
        if self.taken == len(self.frames):
            self.clear()
            return None
        self.taken += 1
        return self.frames[self.taken - 1]

    def clear(self) -> None:
        self.frames = []
        self.taken = 0


@final
class FrameWriter:
    """Collects the frames of one loop iteration, so that they are sent in one system call."""

    def __init__(self, connection: OutgoingConnection) -> None:
        self.connection: OutgoingConnection = connection
        self.out: BytesWriter = BytesWriter()

    def put(self, kind: i64, stream_id: i64, payload: bytes) -> None:
        out = self.out
        out.append(u8(kind & 0xFF))
        write_i64_le(out, stream_id)
        write_i64_le(out, len(payload))
        out.write(payload)

    def unsent_bytes(self) -> i64:
        return i64(len(self.out)) + self.connection.unsent.size

    def flush(self) -> None:
        size: i64 = len(self.out)
        if size > 0:
            self.connection.send(self.out.getvalue())
            if size > WINDOW_BYTES:
                self.out = BytesWriter()
            else:
                self.out.truncate(0)
