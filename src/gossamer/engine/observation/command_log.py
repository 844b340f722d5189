"""Logs of expensive commands: slow ones, large requests and large replies.

Owns the entries and the thresholds. Independent of the COMMANDLOG and SLOWLOG commands.
"""

import marshal
from typing import Final, final

from mypy_extensions import i64

NEVER: Final = 1 << 62
# Each entry is stored as one block too large for CPython's small-object allocator. A small object would share a
# 1 MiB arena with keys and values, and keep that arena allocated after they are deleted.
RECORD_MIN_BYTES: Final = 512


class LogEntry:
    """One command, with its arguments truncated as SLOWLOG GET shows them. The cost is in microseconds or bytes."""

    def __init__(
        self, number: i64, at_s: i64, cost: i64, argv: list[bytes], peer: bytes, name: bytes
    ) -> None:
        self.number: i64 = number
        self.at_s: i64 = at_s
        self.cost: i64 = cost
        self.argv: list[bytes] = argv
        self.peer: bytes = peer
        self.name: bytes = name


def shortened(argv: list[bytes], max_arguments: int, max_bytes: int) -> list[bytes]:
    """Truncate the argument list and each argument, noting how much was omitted."""
    count = len(argv)
    kept: list[bytes] = []
    for i in range(min(count, max_arguments)):
        if i == max_arguments - 1 and count > max_arguments:
            kept.append(b"... (%d more arguments)" % (count - max_arguments + 1))
            break
        argument = argv[i]
        if len(argument) > max_bytes:
            left = len(argument) - max_bytes
            argument = argument[:max_bytes] + b"... (%d more bytes)" % left
        kept.append(argument)
    return kept


def wire_bytes(argv: list[bytes]) -> i64:
    """The size of a request as an array of bulk strings."""
    size: i64 = 3 + i64(len(b"%d" % len(argv)))
    for word in argv:
        length: i64 = len(word)
        size += length + 5 + i64(len(b"%d" % length))
    return size


@final
class CommandLog:
    """One log of commands whose cost reached a threshold.

    `records` is newest first. `watch_above` is the lowest cost that this log or the latency monitor records.
    """

    def __init__(self, threshold: i64) -> None:
        self.threshold: i64 = threshold  # negative: off
        self.max_len: i64 = 128
        self.max_arguments: int = 32
        self.max_argument_bytes: int = 128
        self.records: list[bytes] = []
        self.next_number: i64 = 0
        self.watch_above: i64 = threshold

    def configure(self, threshold: i64, max_len: i64, monitor_above: i64 = NEVER) -> None:
        """Set the log's threshold, and that of the latency monitor, which uses the same measurement.

        As in Redis, a smaller `max_len` takes effect when the next command is recorded.
        """
        self.threshold = threshold
        self.max_len = max_len
        self.watch_above = min(threshold if threshold >= 0 else NEVER, monitor_above)

    def record(self, argv: list[bytes], cost: i64, now_us: i64, peer: bytes, name: bytes) -> None:
        """Record a command if its cost reaches the threshold."""
        if self.threshold < 0 or cost < self.threshold or self.max_len <= 0:
            return
        kept = shortened(argv, self.max_arguments, self.max_argument_bytes)
        record = marshal.dumps((self.next_number, now_us // 1_000_000, cost, kept, peer, name))
        self.next_number += 1
        self.records.insert(0, record.ljust(RECORD_MIN_BYTES))
        while i64(len(self.records)) > self.max_len:
            self.records.pop()

    def entries(self, count: int = -1) -> list[LogEntry]:
        """The newest entries, all of them for -1."""
        records = self.records if count == -1 else self.records[:count]
        return [LogEntry(*marshal.loads(record)) for record in records]
