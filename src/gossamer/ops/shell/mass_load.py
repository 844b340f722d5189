"""`gossamer cli --pipe`: sends requests from standard input as fast as the server accepts them.

Sends and receives at the same time, so that neither side waits for the other. An ECHO after all requests
marks the end. Replies are counted, and errors are printed; texts and exit codes are redis-cli's.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from typing import Final

from gossamer.base.text_files import UTF8_MARK
from gossamer.ops.common import runtime
from gossamer.ops.common.client import REPLY_LIMIT_BYTES, Connection, encode, reason_of
from gossamer.ops.shell.reply_text import ERROR
from gossamer.resp.reply_reader import KindReply, ReplyReader
from gossamer.system.sockets import is_ready

READ_BYTES: Final = 1 << 18
SLOW_KINDS: Final = (b"$", b"-", b"*", b"%", b"~", b">", b"|", b"_", b"#", b",", b"(", b"=", b"!")
NOT_READY: Final = frozenset(("BlockingIOError", "SSLWantReadError", "SSLWantWriteError"))


class Counter:
    """Counts replies. Data of only `+OK` and `:1` lines, which is the usual case, is counted by lines."""

    def __init__(self, mark: bytes) -> None:
        self.mark = mark
        self.reader = ReplyReader(REPLY_LIMIT_BYTES, True)
        self.replies = 0
        self.errors = 0
        self.is_complete = False
        self.rest = b""

    def feed(self, data: bytes) -> None:
        data = self.rest + data
        self.rest = b""
        if not self.reader.buffered_bytes() and not self.reader.frames:
            end = data.rfind(b"\r\n") + 2
            if end > 1 and not any(kind in data for kind in SLOW_KINDS):
                self.replies += data.count(b"\r\n")
                self.rest = data[end:]
                return
        self.reader.feed(data)
        while isinstance(reply := self.reader.next(), KindReply):
            if reply.text == self.mark:
                self.is_complete = True
                return
            self.replies += 1
            if reply.kind == ERROR:
                self.errors += 1
                sys.stderr.write(reply.text.decode("utf-8", "surrogateescape") + "\n")


def chunks_of(descriptor: int) -> Iterator[bytes]:
    """The input without a byte order mark. Other encodings are refused: converting would change binary values."""
    head = b""
    while len(head) <= len(UTF8_MARK) and (data := os.read(descriptor, READ_BYTES)):
        head += data
    if head.startswith((b"\xff\xfe", b"\xfe\xff")):
        raise OSError("the input is UTF-16; save it as UTF-8")
    if b"\r" in head.partition(b"\n")[0].strip():
        raise OSError("the input has CR line endings; save it with LF or CRLF")
    yield head.removeprefix(UTF8_MARK)
    yield from iter(lambda: os.read(descriptor, READ_BYTES), b"")


def load(connection: Connection, timeout_s: float) -> int:
    """Send all of standard input. Returns the exit status.

    It is an error if no reply comes for `timeout_s` after the end of the input; 0: wait for ever.
    """
    connection.check_write("the input of --pipe")  # the input bypasses the connection's own read-only check
    mark = runtime.token_hex(10).encode()
    counter = Counter(mark)
    sock = connection.socket
    sock.setblocking(False)
    chunks = chunks_of(sys.stdin.fileno())
    pending = memoryview(b"")
    at_end = False
    last_reply_s = runtime.monotonic()
    while not counter.is_complete:
        if not pending and not at_end:
            data = next(chunks, b"")
            if not data:
                at_end = True
                data = b"\r\n" + encode(["ECHO", mark])
                print("All data transferred. Waiting for the last reply...", flush=True)
                last_reply_s = runtime.monotonic()
            pending = memoryview(data)
        is_ready(sock, 1.0, writes=bool(pending))
        try:
            if pending:
                pending = pending[sock.send(pending) :]
        except OSError as error:
            if type(error).__name__ not in NOT_READY:
                print(f"Error writing to the server: {reason_of(error)}", file=sys.stderr)
                return 1
        try:
            data = sock.recv(READ_BYTES)
            if not data:
                raise OSError("Server closed the connection")
            counter.feed(data)
            last_reply_s = runtime.monotonic()
        except OSError as error:
            if type(error).__name__ not in NOT_READY:
                print(f"Error reading from the server: {reason_of(error)}", file=sys.stderr)
                return 1
        if at_end and timeout_s and runtime.monotonic() - last_reply_s > timeout_s:
            print(f"No replies for {timeout_s:g} seconds: exiting.", file=sys.stderr)
            counter.errors += 1
            break
    if counter.is_complete:
        print("Last reply received from server.")
    print(f"errors: {counter.errors}, replies: {counter.replies}")
    return 1 if counter.errors else 0
