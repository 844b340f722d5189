"""Reads a value by ordinary commands, a piece at a time, and encodes it as RDB does. `pieces.py` writes one so.

The key is watched meanwhile (watched_key.py), so the result is a state that it really had. The encodings are the plain
ones, which every server loads.

No command limits a reply by bytes, and MEMORY USAGE does not bound one: it samples, and counts compressed bytes.
In a list, sorted set or stream, a run of much larger elements can begin anywhere. So a piece never has more than
`Pace.unseen` consecutive elements of unknown size. A scan needs no such rule, because hashing spreads those elements.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Iterator
from itertools import accumulate
from typing import Any, Final

from gossamer.base.limits import Limits
from gossamer.datatypes.stream_ids import ID_MAX, format_id, next_id, parse_id
from gossamer.datatypes.streams import Stream
from gossamer.ops.common.inquiries import info_of
from gossamer.ops.common.reports import Info
from gossamer.ops.data.key_sizes import content_bytes
from gossamer.ops.data.key_snapshot import SingleCopy
from gossamer.ops.data.server_info import expiring_hashes, may_have_expiring_sets
from gossamer.ops.data.stream_state import apply_state, read_state, without_contacts
from gossamer.ops.data.watched_key import Changed, NotInPieces, WatchedKey
from gossamer.rdb.format import (
    TYPE_HASH,
    TYPE_HASH_2,
    TYPE_HASH_METADATA,
    TYPE_LIST,
    TYPE_SET,
    TYPE_SET_METADATA,
    TYPE_STRING,
    TYPE_ZSET_2,
)
from gossamer.rdb.output import Output
from gossamer.rdb.types.streams import stream_type, write_stream

PIECE_BYTES: Final = 1 << 20
PIECE_ELEMENTS: Final = 8192
GROWTH: Final = 4  # of the number of elements, from piece to piece
OVERHEAD_BYTES: Final = 128  # the most memory that an element needs besides its content
TYPICAL_ELEMENTS: Final = 64  # these show the usual size of an element
CAUTIOUS_ELEMENTS: Final = 16  # in a piece, while much larger elements are still to come
UNSEEN_BYTES: Final = 64 << 10  # assumed of an unseen element; the free memory has room for four times that
# The distances between probes. Each finds a run with a few of its elements. They are primes, so that no pattern, such
# as alternating IDs and payloads, hides between the probes.
STRIDES: Final = (2039, 509, 127, 31, 13, 5)
PROBES: Final = 256  # in one request; each may decompress a list's node
NEVER: Final = -1
EXPIRED: Final = -2


class HugeElements(NotInPieces):
    def __init__(self) -> None:
        super().__init__("it has very large elements")


class Pace:
    """Chooses the number of elements for each piece, from the sizes of those that were read and of the rest.

    No command returns part of an element. So unless `accepts_huge`, this raises HugeElements if `size_bytes`
    suggests elements that are much larger than `limit_bytes`.
    """

    def __init__(self, length: int, size_bytes: int, limit_bytes: int, accepts_huge: bool) -> None:
        self.length, self.size_bytes, self.limit_bytes = length, size_bytes, limit_bytes
        self.accepts_huge = accepts_huge
        self.piece_bytes = min(PIECE_BYTES, limit_bytes // 2)
        self.unseen = max(limit_bytes // UNSEEN_BYTES, STRIDES[-1])
        self.strides = STRIDES[: 1 + sum(stride > self.unseen for stride in STRIDES)]
        self.count = 1  # for the next piece
        self.read, self.read_bytes = 0, 0
        if size_bytes > length * limit_bytes // 2 and not accepts_huge:
            raise HugeElements

    def add(self, count: int, size_bytes: int) -> None:
        self.read += count
        self.read_bytes += size_bytes
        left = max(self.length - self.read, 1)
        left_bytes = self.size_bytes - self.read_bytes - OVERHEAD_BYTES * self.length
        most = min(GROWTH * self.count, PIECE_ELEMENTS)
        if (
            self.read >= TYPICAL_ELEMENTS
            and left_bytes - 2 * left * self.read_bytes // self.read > self.limit_bytes
        ):
            if not self.accepts_huge:
                raise HugeElements
            most = CAUTIOUS_ELEMENTS
        mean_bytes = self.read_bytes // max(self.read, 1)  # a scan's last piece may have had no large element
        element_bytes = max(size_bytes // max(count, 1), mean_bytes, left_bytes // left, 1)
        self.count = max(1, min(most, self.piece_bytes // element_bytes))

    def look_ahead(self, measure: Callable[[range], list[int]]) -> None:
        """End the next piece before a run of larger elements. `measure` gives the sizes of those at some indexes.

        Each probe is the last of `stride` elements, and stands for them.
        """
        self.count = min(self.count, self.length - self.read, PROBES * self.strides[-1])
        for stride in self.strides:
            if self.count >= stride:
                sizes = measure(range(self.read + stride - 1, self.read + self.count, stride))
                if sum(sizes) * stride > self.limit_bytes:
                    blocks = bisect_right(list(accumulate(sizes)), self.limit_bytes // stride)
                    # If even the first probe is large, shorter strides find where the run begins.
                    is_last = stride == self.strides[-1]
                    self.count = stride * blocks or (
                        max(self.limit_bytes // sizes[0], 1) if is_last else stride
                    )


class PieceReader:
    """One attempt to read one key. Raises NotInPieces, Refused and Unreachable.

    `on_moment` is called once, at a time when the key has the value that is returned.
    """

    def __init__(
        self,
        key: WatchedKey,
        size_bytes: int,
        limit_bytes: int,
        accepts_huge: bool,
        on_moment: Callable[[], None],
    ) -> None:
        self.key, self.size_bytes, self.limit_bytes = key, size_bytes, limit_bytes
        self.accepts_huge, self.on_moment = accepts_huge, on_moment
        self.value = SingleCopy()  # a sink that referred to this object would keep the value in a cycle
        self.output = Output(sink=self.value.add)

    def read(self) -> tuple[int, bytes] | None:
        """The value's type and encoding; None if the key is absent."""
        readers = {
            b"string": self.read_string, b"list": self.read_list, b"set": self.read_set, b"zset": self.read_zset,
            b"hash": self.read_hash, b"stream": self.read_stream,
        }  # fmt: skip
        kind = self.key.ask("TYPE")
        if kind != b"none" and kind not in readers:
            raise NotInPieces("its type has no commands for that")
        value_type = readers[kind]() if kind in readers else None
        if kind != b"stream":
            self.on_moment()
        self.key.confirm()
        self.output.flush()
        return None if value_type is None else (value_type, self.value.pop_bytes())

    def pace(self, command: str) -> Pace:
        if not (length := self.key.ask(command)) and command != "XLEN":
            raise Changed
        copies = 2 if command == "ZCARD" else 1  # Gossamer stores each member twice
        return Pace(length, self.size_bytes // copies if length else 0, self.limit_bytes, self.accepts_huge)

    def info(self) -> Info:
        """Read while the key is watched, so it counts this key's expiring elements."""
        return info_of(self.key.connections[0])

    def write_strings(self, items: list[bytes]) -> None:
        write = self.output.string
        for item in items:
            write(item)
        self.output.flush()

    def read_string(self) -> int:
        length, step = self.key.ask("STRLEN"), min(PIECE_BYTES, self.limit_bytes // 2)
        self.output.length(length)
        for start in range(0, length, step):
            self.output.copy(self.key.ask("GETRANGE", start, start + step - 1))
        return TYPE_STRING

    def ranges(self, pace: Pace, command: str, *options: str) -> Iterator[list[bytes]]:
        def measure(indexes: range) -> list[int]:
            return list(
                map(content_bytes, self.key.ask_each(*((command, self.key.key, i, i) for i in indexes)))
            )

        self.output.length(pace.length)
        while pace.read < pace.length:
            pace.look_ahead(measure)
            if not (items := self.key.ask(command, pace.read, pace.read + pace.count - 1, *options)):
                raise Changed
            pace.add(len(items) // (1 + len(options)), sum(map(len, items)))
            yield items

    def read_list(self) -> int:
        for items in self.ranges(self.pace("LLEN"), "LRANGE"):
            self.write_strings(items)
        return TYPE_LIST

    def read_zset(self) -> int:
        output = self.output
        for items in self.ranges(self.pace("ZCARD"), "ZRANGE", "WITHSCORES"):
            for member, score in zip(items[::2], items[1::2], strict=True):
                output.string(member)
                output.double(float(score))  # servers print as many digits as identify the number
            output.flush()
        return TYPE_ZSET_2

    def scan(self, pace: Pace, command: str, width: int) -> Iterator[list[bytes]]:
        """A scan returns each element at least once, so the right number of them shows that none came twice."""
        cursor = None
        while cursor != b"0":
            cursor, items = self.key.ask(command, cursor or b"0", "COUNT", pace.count)
            pace.add(len(items) // width, sum(map(len, items)))
            if items:
                yield items
        if pace.read != pace.length:
            raise Changed

    def read_set(self) -> int:
        pace = self.pace("SCARD")
        if may_have_expiring_sets(self.info()):
            is_plain = self.read_expiring(pace, "SSCAN", 1, ("SPEXPIRETIME", "MEMBERS"), False)
            return TYPE_SET if is_plain else TYPE_SET_METADATA
        self.output.length(pace.length)
        for items in self.scan(pace, "SSCAN", 1):
            self.write_strings(items)
        return TYPE_SET

    def read_hash(self) -> int:
        pace, info = self.pace("HLEN"), self.info()
        if expiring_hashes(info) != 0:
            is_valkey = "valkey_version" in info
            is_plain = self.read_expiring(pace, "HSCAN", 2, ("HPEXPIRETIME", "FIELDS"), is_valkey)
            return TYPE_HASH if is_plain else TYPE_HASH_2 if is_valkey else TYPE_HASH_METADATA
        self.output.length(pace.length)
        for items in self.scan(pace, "HSCAN", 2):
            self.write_strings(items)
        return TYPE_HASH

    def read_expiring(
        self, pace: Pace, command: str, width: int, asking: tuple[str, str], is_valkey: bool
    ) -> bool:
        """Returns whether no element expires. The pieces are kept, because the encoding depends on all times."""
        pieces: list[tuple[list[bytes], list[int]]] = []
        for items in self.scan(pace, command, width):
            times_ms = self.key.ask(asking[0], asking[1], len(items) // width, *items[::width])
            if EXPIRED in times_ms:
                raise Changed
            pieces.append((items, times_ms))
        output = self.output
        earliest = min((time for _, times_ms in pieces for time in times_ms if time != NEVER), default=NEVER)
        if earliest != NEVER and not is_valkey:
            output.int64(earliest)
        output.length(pace.length)
        while pieces:
            items, times_ms = pieces.pop()
            if earliest == NEVER:
                self.write_strings(items)
                continue
            for index, time_ms in enumerate(times_ms):
                if not is_valkey:
                    output.length(0 if time_ms == NEVER else time_ms - earliest + 1)
                for item in items[width * index : width * (index + 1)]:
                    output.string(item)
                if is_valkey:
                    output.int64(time_ms)
            output.flush()
        return earliest == NEVER

    def read_stream(self) -> int:
        stream, limits, pace = Stream(), Limits(), self.pace("XLEN")
        start = b"-"
        while pace.read < pace.length:
            # Entries have no indexes, so they cannot be probed.
            entries: list[Any] = self.key.ask("XRANGE", start, "+", "COUNT", min(pace.count, pace.unseen))
            if not entries:
                raise Changed
            size_bytes = 0
            for text, words in entries:
                size_bytes += (entry_bytes := sum(map(len, words)))
                stream.append(parse_id(text, 0, True), words, 0, entry_bytes, limits)
            pace.add(len(entries), size_bytes)
            start = format_id(ID_MAX if stream.last_id == ID_MAX else next_id(stream.last_id))
        # WATCH does not cover consumer groups. They only advance, so two equal readings show that they stood still.
        state = read_state(self.key)
        self.on_moment()
        if without_contacts(read_state(self.key)) != without_contacts(state):
            raise Changed
        output = Output(apply_state(stream, state), sink=self.value.add)
        write_stream(output, stream)
        if output.is_ambiguous:
            raise NotInPieces("releases encode some of its entries differently")
        output.flush()
        return int(stream_type(output.version))
