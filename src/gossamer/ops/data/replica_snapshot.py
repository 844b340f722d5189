"""Gets a snapshot from a live server as a replica does, if possible without the disk of either side.

Owns the handshake, and the framing of the snapshot. Must not know what the snapshot holds, nor why this node
was chosen.

    we:      REPLCONF capa eof ... | REPLCONF rdb-only 1 | PSYNC ? -1
    server:  +FULLRESYNC <replication id> <offset>, "\\n" while it prepares, then one of
             $<size>            followed by that many bytes
             $EOF:<40 bytes>    followed by the data, up to the same 40 bytes again: the size was unknown

With `continues`, the connection stays open, also after `close`, and delivers the replication stream from
`offset` on. `rest` holds the part of the stream that was already read. Until `end_keepalives`, a thread sends the
newlines by which a loading replica shows that it is alive.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.client import Connection, Unreachable
from gossamer.ops.common.errors import DISCONNECTIONS, TIMEOUTS, ToolError
from gossamer.ops.common.inquiries import lacks_right
from gossamer.ops.common.link_limits import Limit, LinkEvidence
from gossamer.ops.common.memory_sizes import uncompressed_memory
from gossamer.ops.common.messages import Message
from gossamer.ops.common.refusals import is_denial, reply_cause
from gossamer.ops.common.reports import NO_INFO, Info
from gossamer.ops.common.suppress import cleanup_on_error
from gossamer.ops.common.targets import Address

MARK_BYTES: Final = 40
LINE_MAX_BYTES: Final = 1024
PREPARING_TIMEOUT_S: Final = 120.0  # a server sends an empty line each second while it prepares
PAUSE_S: Final = 1.0  # the smallest repl-timeout: a longer pause in reading may end the transfer
KEEPALIVE_S: Final = 0.5
OBSERVE_S: Final = 2.0  # between two readings of the server's progress
READ_BYTES: Final = 1 << 18
KNOWN_VERSION: Final = "9.1.0"  # we announce this version, and Valkey sends no features that are newer


class SnapshotRefused(ToolError):
    """The server refuses to give a snapshot; the text contains its reason. `reply` is its error, if it sent one."""

    def __init__(self, text: str, reply: bytes = b"") -> None:
        super().__init__(text, reply_cause(reply) if reply else None)
        self.reply = reply

    def is_denial(self) -> bool:
        return bool(self.reply) and is_denial(self.reply)


class ClosedOnRequest(Unreachable):
    """The server closed the connection instead of answering the request for a snapshot."""


class SnapshotDropped(Unreachable):
    """The server ended the transfer. `limit` is the setting that explains it, if one does."""

    def __init__(self, address: Address, reason: str, limit: Limit | None) -> None:
        super().__init__(address, f"{reason}: {limit}" if limit else reason)
        self.limit = limit
        self.message = limit.message().after(f"{address}: {reason}: ") if limit else Message((str(self),))


class ReadTooSlowly(SnapshotDropped):
    """The server ended the transfer after we had paused, for example while a backup store was unavailable."""


def are_options_denied(connection: Connection) -> bool:
    """Whether our user may not send REPLCONF options. Trying them would add an entry to ACL LOG at every backup."""
    if connection.access.user in ("", "default"):
        return False
    server = connection.call_each([["INFO", "server"]])[0]
    if not isinstance(server, bytes) or b"gossamer_version:" in server:
        return False
    return lacks_right(connection, "REPLCONF", "capa", "eof")


def send_options(connection: Connection, continues: bool) -> bool:
    """Send the REPLCONF options, and return whether the server accepted our version.

    A server may refuse any of them. Without `capa eof` it sends the snapshot through its RDB file.
    """
    if are_options_denied(connection):
        return False
    options = [["capa", "eof", "capa", "psync2"], ["version", KNOWN_VERSION]]
    if not continues:
        options.append(["rdb-only", "1"])
    return connection.call_each([["REPLCONF", *each] for each in options])[1] == b"OK"


def next_line(
    connection: Connection, received: bytes = b"", while_waiting: Callable[[], None] | None = None
) -> tuple[bytes, bytes]:
    """The next line of the answer to PSYNC that is not empty, and the bytes that came after it.

    `while_waiting` is called whenever only empty lines have arrived. With TLS, one read may return just a part of
    what has arrived, so the connection is checked for more first.
    """
    while True:
        line, end, rest = received.partition(b"\n")
        if end and line.strip():
            return line.strip(), rest
        if end:
            received = rest
        elif len(received) > LINE_MAX_BYTES:
            raise connection.lost("the answer to PSYNC is no line")
        else:
            received += connection.receive_bytes()
            if while_waiting and not received.strip() and not connection.has_bytes(0):
                while_waiting()


class ReplicaSnapshot:
    """A snapshot that is being received. `read(size)` returns up to `size` bytes, none at the end."""

    def __init__(
        self,
        connection: Connection,
        continues: bool = False,
        info: Info = NO_INFO,
        while_waiting: Callable[[], None] | None = None,
    ) -> None:
        """`info` is the server's INFO from just before.

        `while_waiting` is called about once a second until the server begins the snapshot. With it, only `read` waits
        for the first bytes, which a server that writes to its disk sends when the file is complete.
        """
        self.evidence = LinkEvidence(connection.address, connection.access, info)
        self.socket_lock = runtime.new_lock()  # a TLS socket allows one thread at a time
        self.is_loaded = runtime.new_event()
        self.keepalive_s = runtime.monotonic()
        self.size_bytes, self.received_bytes = -1, 0
        self.connection = connection
        self.continues = continues
        self.buffer = b""
        self.remaining = -1  # bytes still to come; -1 if a mark ends the data
        self.mark = b""
        self.is_complete = False
        self.rest = b""
        connection.set_timeout(PREPARING_TIMEOUT_S)
        try:
            self.has_version = send_options(connection, continues)
            connection.send(["PSYNC", "?", "-1"])
            self.replication_id, self.offset = self.read_answer(while_waiting)
        except Unreachable as lost:
            if lost.cause in DISCONNECTIONS:
                raise ClosedOnRequest(lost.address, lost.reason, cause=lost.cause) from None
            raise
        self.has_begun = False
        if while_waiting is None:
            self.begin()

    def begin(self) -> None:
        self.has_begun = True
        with cleanup_on_error(self.end_keepalives), self.receiving():
            if (
                self.continues
            ):  # otherwise the server closes the connection, and unread newlines would reset it
                runtime.new_thread(target=self.keep_alive, name="keepalive", daemon=True).start()
            self.size_bytes = self.read_size()

    def keep_alive(self) -> None:
        observed_s = runtime.monotonic()
        while not self.is_loaded.wait(KEEPALIVE_S):
            if self.socket_lock.acquire(blocking=False):
                try:
                    self.send_keepalive()
                finally:
                    self.socket_lock.release()
            if not self.is_complete and runtime.monotonic() - observed_s >= OBSERVE_S:
                self.evidence.observe(self.evidence.info())
                observed_s = runtime.monotonic()

    def send_keepalive(self) -> None:
        is_due = runtime.monotonic() - self.keepalive_s >= KEEPALIVE_S
        if is_due and self.continues and not self.is_loaded.is_set():
            self.keepalive_s = runtime.monotonic()
            with suppress(OSError):  # reading reports that, after the data that has arrived
                self.connection.socket.sendall(b"\n")

    def end_keepalives(self) -> None:
        with self.socket_lock:
            self.is_loaded.set()

    @contextmanager
    def receiving(self) -> Iterator[None]:
        """If the connection ends within the block, the error names the limit that the server has applied."""
        try:
            with self.socket_lock:
                yield
        except Unreachable as lost:
            self.end_keepalives()
            limit = None if lost.cause in TIMEOUTS else self.exceeded_limit()
            if self.evidence.pause_s > PAUSE_S:
                reason = f"{lost.reason} after a pause in reading its snapshot"
                raise ReadTooSlowly(lost.address, reason, limit) from None
            if limit:
                raise SnapshotDropped(lost.address, f"{lost.reason} during its snapshot", limit) from None
            raise
        finally:
            self.read_s = runtime.monotonic()

    def exceeded_limit(self) -> Limit | None:
        evidence = self.evidence
        if not self.continues:  # the server keeps no writes for us
            return evidence.exceeded_timeout()
        if self.size_bytes > 0:
            evidence.share = self.received_bytes / self.size_bytes
        elif memory_bytes := uncompressed_memory(evidence.before):  # a snapshot is smaller than that
            evidence.share = max(evidence.share, self.received_bytes / memory_bytes)
        now = evidence.info()
        is_same = now.get("master_replid") == self.replication_id
        return (
            evidence.exceeded(now, (now.number("master_repl_offset") or 0) - self.offset) if is_same else None
        )

    def receive(self) -> bytes:
        self.evidence.pause_s = max(self.evidence.pause_s, runtime.monotonic() - self.read_s)
        with self.receiving():
            self.send_keepalive()
            data = self.connection.receive_bytes(READ_BYTES)
        self.received_bytes += len(data)
        return data

    def read_line(self, while_waiting: Callable[[], None] | None = None) -> bytes:
        line, self.buffer = next_line(self.connection, self.buffer, while_waiting)
        return line

    def read_answer(self, while_waiting: Callable[[], None] | None) -> tuple[str, int]:
        words = self.read_line(while_waiting).decode("latin-1").split()
        if len(words) == 3 and words[0] == "+FULLRESYNC" and words[2].isdigit():
            return words[1], int(words[2])
        self.connection.close()
        reply = " ".join(words).lstrip("-")
        raise SnapshotRefused(f"{self.connection.address}: no snapshot: {reply}", reply.encode("latin-1"))

    def read_size(self) -> int:
        """Read the size of the snapshot; -1 if the server does not know it yet."""
        line = self.read_line()
        if line.startswith(b"$EOF:") and len(line) == 5 + MARK_BYTES:
            self.mark = line[5:]
            return -1
        if not line.startswith(b"$") or not line[1:].isdigit():
            raise self.connection.lost(f"no snapshot follows: {line.decode('latin-1')}")
        self.remaining = int(line[1:])
        return self.remaining

    def read(self, size: int) -> bytes:
        if not self.has_begun:
            self.begin()
        if self.is_complete or size <= 0:
            return b""
        return self.read_marked(size) if self.mark else self.read_counted(size)

    def read_counted(self, size: int) -> bytes:
        if not self.buffer and self.remaining > 0:
            self.buffer = self.receive()
        data = self.buffer[: min(size, self.remaining)]
        self.buffer = self.buffer[len(data) :]
        self.remaining -= len(data)
        if self.remaining == 0:
            self.finish(self.buffer)
        return data

    def read_marked(self, size: int) -> bytes:
        """Read data that ends with a mark. The last 40 bytes are held back: they may be part of the mark."""
        while True:
            position = self.buffer.find(self.mark)
            ready = position if position >= 0 else len(self.buffer) - MARK_BYTES + 1
            if ready > 0:
                data = self.buffer[: min(size, ready)]
                self.buffer = self.buffer[len(data) :]
                return data
            if position == 0:
                self.finish(self.buffer[MARK_BYTES:])
                return b""
            self.buffer += self.receive()

    def finish(self, rest: bytes) -> None:
        self.is_complete = True
        self.rest = rest
        self.buffer = b""
        self.close()

    def close(self) -> None:
        if not self.continues:
            self.connection.close()
