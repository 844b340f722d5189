"""--keystats: the memory use and length of one server's keys, with their distributions. The layout is redis-cli's."""

from __future__ import annotations

import heapq
from collections import Counter, defaultdict
from dataclasses import dataclass
from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.client import Connection, Refused, Word, text_of
from gossamer.ops.common.console import printable
from gossamer.ops.common.refusals import is_denial
from gossamer.ops.shell.key_sampling import PAUSE_EVERY, key_text, print_line, sizes_of, unit_of
from gossamer.resp.reply_reader import ErrorReply

PERCENTILES: Final = (50, 75, 90, 99, 100)
EXACT_BITS: Final = 14  # larger sizes are rounded in the distribution, which bounds its memory


@dataclass
class TypeStatistics:
    count: int = 0
    size: int = 0
    length: int = 0
    biggest: tuple[int, bytes] = (-1, b"")
    longest: tuple[int, bytes] = (-1, b"")


def size_text(size: float) -> str:
    for unit, suffix in ((1 << 30, "G"), (1 << 20, "M"), (1 << 10, "K")):
        if size >= unit:
            return f"{size / unit:.2f}{suffix}"
    return f"{int(size)}B"


def length_text(kind: str, length: int) -> str:
    return size_text(length) if kind == "string" else f"{length} {unit_of(kind, -1)}"


def rounded(size: int) -> int:
    shift = max(0, size.bit_length() - EXACT_BITS)
    return size >> shift << shift


def print_distribution(title: str, counts: Counter[int]) -> None:
    print_line(f"\n{title} Percentile Total keys\n{'-' * len(title)} ---------- -----------")
    total, below, pending = counts.total(), 0, list(PERCENTILES)
    for size in sorted(counts):
        below += counts[size]
        if pending[0] * total <= 100 * below:
            print_line(f"{size_text(size):>{len(title)}} {100 * below / total:9.4f}% {below:11}")
            pending = [each for each in pending if each * total > 100 * below]


class KeyStatistics:
    """The totals of the keys seen so far, and the `top` biggest of them."""

    def __init__(self, top: int) -> None:
        self.top = top
        self.biggest: list[tuple[int, bytes, str]] = []  # a heap
        self.types: defaultdict[str, TypeStatistics] = defaultdict(TypeStatistics)
        self.sizes: Counter[int] = Counter()
        self.name_lengths: Counter[int] = Counter()

    def add(self, key: bytes, kind: str, size: int, length: int) -> None:
        totals = self.types[kind]
        totals.count += 1
        totals.size += size
        totals.length += length
        totals.biggest = max(totals.biggest, (size, key))
        totals.longest = max(totals.longest, (length, key))
        self.sizes[rounded(size)] += 1
        self.name_lengths[rounded(len(key))] += 1
        heapq.heappush(self.biggest, (size, key, kind))
        if len(self.biggest) > self.top:
            heapq.heappop(self.biggest)

    def measure(self, connection: Connection, keys: list[bytes], samples: int) -> None:
        kinds = [printable(text_of(each)) for each in connection.call_each([["TYPE", key] for key in keys])]
        sizes, lengths = sizes_of(connection, keys, kinds, samples), sizes_of(connection, keys, kinds, -1)
        for reply in [*sizes, *lengths]:
            if isinstance(reply, ErrorReply) and reply.code() != b"WRONGTYPE" and is_denial(reply.message):
                raise Refused(connection.address, reply)
        for key, kind, size, length in zip(keys, kinds, sizes, lengths, strict=True):
            # Otherwise the key is gone, or has another type now.
            if kind != "none" and isinstance(size, int) and not isinstance(length, ErrorReply):
                self.add(key, kind, size, length if isinstance(length, int) else 0)

    def report(self) -> None:
        types, count = self.types.items(), self.sizes.total()
        print_line(f"Keys sampled: {count}\nKeys size:    {size_text(sum(each.size for _, each in types))}")
        if not count:
            return
        print_line(f"\n--- Top {self.top} key sizes ---")
        for rank, (size, key, kind) in enumerate(sorted(self.biggest, reverse=True), 1):
            print_line(f"{rank:3} {size_text(size):>8} {kind:<10} {key_text(key)}")
        print_line("\n--- Top size per type ---")
        for kind, each in types:
            print_line(f"{kind:<10} {key_text(each.biggest[1])} is {size_text(each.biggest[0])}")
        print_line("\n--- Top length and cardinality per type ---")
        for kind, each in types:
            print_line(f"{kind:<10} {key_text(each.longest[1])} has {length_text(kind, each.longest[0])}")
        print_distribution("Key size", self.sizes)
        print_distribution("Key name length", self.name_lengths)
        print_line("\nType        Total keys  Keys % Tot size Avg size  Total length/card Avg ln/card")
        print_line("--------- ------------ ------- -------- -------- ------------------ -----------")
        for kind, each in types:
            mean = each.length / each.count
            print_line(
                f"{kind:<10} {each.count:11} {100 * each.count / count:6.2f}% {size_text(each.size):>8} "
                f"{size_text(each.size / each.count):>8} {length_text(kind, each.length):>18} "
                f"{size_text(mean) if kind == 'string' else f'{mean:.2f}':>11}"
            )


def key_statistics(
    connection: Connection, cursor: bytes, options: list[Word], interval_s: float, samples: int, top: int
) -> None:
    """Scan from `cursor` with these options of SCAN. After Ctrl-C, report what was seen and where to continue."""
    statistics = KeyStatistics(top)
    requests = 0
    try:
        while not requests or cursor != b"0":
            following, keys = connection.scan(cursor, *options)
            statistics.measure(connection, keys, samples)
            cursor = following
            requests += 1
            if interval_s and requests % PAUSE_EVERY == 0:
                runtime.sleep(interval_s)
    except KeyboardInterrupt:
        statistics.report()
        print_line(f"\nThe scan was interrupted. To continue it, pass --cursor {printable(text_of(cursor))}")
        raise
    statistics.report()
