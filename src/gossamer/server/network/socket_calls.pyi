"""socket_calls.c, which is built with the compiled modules. Its threads belong to the process.

A batch has at most 256 calls, on different non-blocking sockets.
"""

def set_threads(count: int, must_offload: bool) -> None:
    """Have `count` threads, including the main one. With `must_offload`, it leaves all calls to the others.

    Raises OSError if a thread cannot be started; those before it keep running.
    """

def count_threads() -> int:
    """The running threads, including the main one."""

def receive_all(descriptors: list[int], size: int) -> None:
    """Call recv() for up to `size` bytes on each descriptor. The results stay until the next call of this function."""

def take_received(index: int) -> bytes | None:
    """The result of one recv(), or its OSError. None if the call was not made, because the buffer was full."""

def send_all(descriptors: list[int], outputs: list[bytes | list[bytes]]) -> list[int]:
    """Send each output, of at most 64 pieces, in one call. Returns the bytes that each sent, or its negated errno."""

def last_saved_ns() -> int:
    """How much longer the main thread alone would have taken for the last batch, at the CPU time of its own calls."""

def calls_made(thread: int) -> tuple[int, int]:
    """The reads and writes of a thread. The main one is number 0."""

def reset_counts() -> None: ...
