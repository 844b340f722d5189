"""An OS pipe from a child process to the server."""

import os
from collections.abc import Callable
from typing import final

from gossamer.base.processes import ChildPipe
from gossamer.server.network.endpoint import Endpoint


@final
class PipeEnd(Endpoint):
    """The server's end, registered with the event loop."""

    def __init__(self, call: Callable[[], None]) -> None:
        self.call: Callable[[], None] = call

    def on_readable(self) -> None:
        self.call()


@final
class SystemPipe(ChildPipe):
    """Two descriptors; each process closes the one that it does not use."""

    def __init__(self, add: Callable[[int, Endpoint], None], remove: Callable[[int], None]) -> None:
        self.add: Callable[[int, Endpoint], None] = add
        self.remove: Callable[[int], None] = remove
        self.watched: bool = False
        self.reader: int = -1
        self.writer: int = -1
        self.reader, self.writer = os.pipe()
        os.set_blocking(self.reader, False)  # type: ignore[attr-defined,unused-ignore]

    def write(self, data: bytes) -> None:
        if self.reader >= 0:
            os.close(self.reader)  # so that writing fails when the server is gone
            self.reader = -1
        view = memoryview(data)
        while view:
            # A separate statement: inside the slice, mypyc would call os.write() twice.
            written = os.write(self.writer, view)
            view = view[written:]

    def begin_reading(self) -> None:
        os.close(self.writer)
        self.writer = -1

    def read(self, size: int) -> bytes | None:
        try:
            return os.read(self.reader, size)
        except BlockingIOError:
            return None

    def watch(self, call: Callable[[], None] | None) -> None:
        if call is not None and not self.watched:
            self.watched = True
            self.add(self.reader, PipeEnd(call))
        elif call is None and self.watched:
            self.watched = False
            self.remove(self.reader)

    def close(self) -> None:
        self.watch(None)
        for descriptor in (self.reader, self.writer):
            if descriptor >= 0:
                os.close(descriptor)
        self.reader = self.writer = -1
