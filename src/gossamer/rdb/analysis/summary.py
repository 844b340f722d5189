"""Sums over the keys of a snapshot, by type, prefix, slot, time to live and size, and the largest keys.

Owns the sums, in memory that does not grow with the file. Must not know how they are shown, nor the clock.

A prefix is what comes before the last separator of a key, with `*` for each part that looks like a number or
an identifier: `user:*:` for `user:1042:name`. Where a file has more prefixes than `PREFIXES_MAX`, those with the least
memory are merged into their parents (`user:*:` into `user:`).

If an identifier follows punctuation in the rest of the key, the prefix also has the stem before it, and then ends with
`*`: `session_*` for `session_12345`, `app:user.*` for `app:user.42.cart`. A key without separators that begins with an
identifier has the prefix `*`. Only the first `STEMS_MAX` stems are counted separately.
"""

import heapq
from typing import Final, final

from librt.vecs import vec
from mypy_extensions import i64

from gossamer.base.crc16 import SLOT_COUNT, key_slot
from gossamer.rdb.analysis.measure import ENCODINGS, KINDS, KeyStats, KeyStatsVisitor
from gossamer.rdb.reader import KeyAttributes

PREFIXES_MAX: Final = 20000
STEMS_MAX: Final = 5000
PREFIX_MAX_BYTES: Final = 200
KEY_MAX_BYTES: Final = 1000  # the names of the largest keys are truncated to this
IDENTIFIER_BYTES: Final = 8  # a hexadecimal part of this length counts as an identifier
TOKEN_BYTES: Final = 12  # so does a word of this length with digits in two places, such as a ULID
SIZES: Final = 48  # powers of two

OTHER: Final = 0
DIGIT: Final = 1
HEXADECIMAL: Final = 2  # a letter of a hexadecimal number
SEPARATOR: Final = 3
HYPHEN: Final = 4  # punctuation that is also a part of a UUID
PUNCTUATION: Final = 5

# The number of TTL ranges.
TTL_GROUPS: Final = 8
HOUR_MS: Final = 3600000
DAY_MS: Final = 86400000
WEEK_MS: Final = 604800000
MONTH_MS: Final = 2592000000
YEAR_MS: Final = 31536000000


@final
class Tally:
    """The sums over some keys."""

    def __init__(self) -> None:
        self.keys: i64 = 0
        self.memory_bytes: i64 = 0
        self.expiring: i64 = 0
        self.elements: i64 = 0

    def add(self, stats: KeyStats, is_expiring: bool) -> None:
        self.keys += 1
        self.memory_bytes += stats.memory_bytes
        self.elements += stats.elements
        if is_expiring:
            self.expiring += 1

    def add_summary(self, other: Tally) -> None:
        self.keys += other.keys
        self.memory_bytes += other.memory_bytes
        self.elements += other.elements
        self.expiring += other.expiring

    def row(self) -> list[int]:
        return [int(self.keys), int(self.memory_bytes), int(self.expiring), int(self.elements)]


def character_classes(separators: bytes) -> bytes:
    """A table from each byte to its class in a key name: OTHER, DIGIT and so on."""
    classes = bytearray(256)
    for code in b"0123456789":
        classes[code] = DIGIT
    for code in b"abcdefABCDEF":
        classes[code] = HEXADECIMAL
    for code in b" #$&(),./:;=?@[\\]_{|}~":
        classes[code] = PUNCTUATION
    classes[ord("-")] = HYPHEN
    for code in separators:
        classes[code] = SEPARATOR
    return bytes(classes)


def _identifier_start(key: bytes, start: i64, classes: bytes) -> i64:
    """Where the first word from `start` on begins that is a number or an identifier; -1 if there is none."""
    size: i64 = len(key)
    position: i64 = start
    digit_runs: i64 = 0
    letters: i64 = 0
    others: i64 = 0
    previous: i64 = PUNCTUATION
    while position <= size:
        meaning: i64 = PUNCTUATION
        if position < size:
            meaning = classes[key[position]]
        if meaning == OTHER:
            others += 1
        elif meaning == HEXADECIMAL:
            letters += 1
        elif meaning == DIGIT:
            if previous != DIGIT:
                digit_runs += 1
        else:
            length = position - start
            if others == 0 and length > 0 and (letters == 0 or length >= IDENTIFIER_BYTES):
                return start
            if digit_runs > 1 and length >= TOKEN_BYTES:
                return start
            start = position + 1
            digit_runs = 0
            letters = 0
            others = 0
        previous = meaning
        position += 1
    return -1


def prefix_of(key: bytes, classes: bytes) -> bytes:
    """The prefix under which a key is counted."""
    size: i64 = len(key)
    position: i64 = 0
    start: i64 = 0  # where the current part begins
    kept: i64 = 0  # the key up to this position is already in `pieces`
    digits: i64 = 0
    letters: i64 = 0
    others: i64 = 0
    pieces: list[bytes] = []
    while position < size:
        meaning: i64 = classes[key[position]]
        if meaning == SEPARATOR:
            length = position - start
            if digits > 0 and others == 0 and (letters == 0 or length >= IDENTIFIER_BYTES):
                pieces.append(key[kept:start])
                kept = position
            start = position + 1
            digits = 0
            letters = 0
            others = 0
        elif meaning == DIGIT:
            digits += 1
        elif meaning == HEXADECIMAL or meaning == HYPHEN:
            letters += 1
        else:
            others += 1
        position += 1
    is_identifier = others == 0 and (letters == 0 or size - start >= IDENTIFIER_BYTES)
    if digits > 0 and (start == 0 or not is_identifier):
        stem_end = _identifier_start(key, start, classes)
        if stem_end > start or stem_end == 0:
            pieces.append(key[kept:stem_end])
            kept = start
    if not pieces:
        return key[:start]
    pieces.append(key[kept:start])
    return b"*".join(pieces)


def has_stem(prefix: bytes, classes: bytes) -> bool:
    """Whether a prefix ends with a stem and `*`, and not with a separator."""
    return len(prefix) > 0 and classes[prefix[len(prefix) - 1]] != SEPARATOR


def prefix_above(prefix: bytes, classes: bytes) -> bytes:
    """The prefix without its last part."""
    position: i64 = len(prefix) - 1
    while position > 0 and classes[prefix[position - 1]] != SEPARATOR:
        position -= 1
    return prefix[:position] if position > 0 else b""


@final
class Summary(KeyStatsVisitor):
    """Sums up the keys that it receives."""

    def __init__(self, now_ms: int, separators: bytes, largest: int) -> None:
        self.now_ms: i64 = now_ms
        self.classes: bytes = character_classes(separators)
        self.largest: i64 = largest
        self.total: Tally = Tally()
        self.unseen_bytes: i64 = 0
        self.forms: list[Tally] = [Tally() for _ in range(len(KINDS) * len(ENCODINGS))]
        self.ttl_groups: list[Tally] = [Tally() for _ in range(TTL_GROUPS)]
        self.sizes: list[Tally] = [Tally() for _ in range(SIZES)]
        self.databases: dict[int, Tally] = {}
        self.database: Tally = Tally()
        self.database_index: i64 = -1
        self.prefixes: dict[bytes, Tally] = {}
        self.stems: i64 = 0
        self.slot_keys: vec[i64] = vec[i64]([0] * SLOT_COUNT)
        self.slot_bytes: vec[i64] = vec[i64]([0] * SLOT_COUNT)
        self.heaps: list[list[tuple[int, bytes, list[int]]]] = [[] for _ in KINDS]
        self.thresholds: vec[i64] = vec[i64]([0] * len(KINDS))

    def on_key_stats(self, key: bytes, stats: KeyStats, attributes: KeyAttributes) -> None:
        memory = stats.memory_bytes
        expire_at_ms = attributes.expire_at_ms
        is_expiring: bool = expire_at_ms != -1
        self.total.add(stats, is_expiring)
        self.unseen_bytes += stats.unseen_bytes
        self.forms[stats.kind * len(ENCODINGS) + stats.encoding].add(stats, is_expiring)
        self.ttl_groups[self._ttl_group(expire_at_ms)].add(stats, is_expiring)
        power: i64 = 0
        size = memory
        while size > 1 and power < SIZES - 1:
            size >>= 1
            power += 1
        self.sizes[power].add(stats, is_expiring)
        if attributes.db_index != self.database_index:
            self._select(attributes.db_index)
        self.database.add(stats, is_expiring)
        slot = key_slot(key)
        self.slot_keys[slot] += 1
        self.slot_bytes[slot] += memory
        prefix = prefix_of(key, self.classes)
        tally = self.prefixes.get(prefix)
        if tally is None:
            tally = self._new_prefix(prefix)
        tally.add(stats, is_expiring)
        if memory > self.thresholds[stats.kind]:
            self._keep(key, stats, attributes)

    def _ttl_group(self, expire_at_ms: i64) -> i64:
        """The group: 0 never expires, 1 expired; 2 to 7 in an hour, day, week, 30 days, year, or later."""
        if expire_at_ms == -1:
            return 0
        left = expire_at_ms - self.now_ms
        if left > MONTH_MS:
            return 6 if left <= YEAR_MS else 7
        if left > DAY_MS:
            return 4 if left <= WEEK_MS else 5
        if left > 0:
            return 2 if left <= HOUR_MS else 3
        return 1

    def _select(self, index: i64) -> None:
        found = self.databases.get(int(index))
        if found is None:
            found = Tally()
            self.databases[int(index)] = found
        self.database = found
        self.database_index = index

    def _new_prefix(self, prefix: bytes) -> Tally:
        while len(prefix) > PREFIX_MAX_BYTES:
            prefix = prefix_above(prefix, self.classes)
        if has_stem(prefix, self.classes):
            self.stems += 1
            if self.stems > STEMS_MAX:
                prefix = prefix_above(prefix, self.classes)
        if len(self.prefixes) >= PREFIXES_MAX:
            self._fold()
        tally = self.prefixes.get(prefix)
        if tally is None:
            tally = Tally()
            self.prefixes[prefix] = tally
        return tally

    def _fold(self) -> None:
        """Merge the smaller half of the prefixes into their parents."""
        order = sorted([(int(tally.memory_bytes), prefix) for prefix, tally in self.prefixes.items()])
        for _, prefix in order[: len(order) // 2]:
            if not prefix:
                continue
            tally = self.prefixes.pop(prefix)
            above = prefix_above(prefix, self.classes)
            found = self.prefixes.get(above)
            if found is None:
                self.prefixes[above] = tally
            else:
                found.add_summary(tally)

    def _keep(self, key: bytes, stats: KeyStats, attributes: KeyAttributes) -> None:
        """Keep a key that is one of the largest of its type."""
        heap = self.heaps[stats.kind]
        row = [
            int(attributes.db_index),
            int(stats.encoding),
            int(stats.elements),
            int(attributes.expire_at_ms),
        ]
        entry = (int(stats.memory_bytes), key[:KEY_MAX_BYTES], row)
        if len(heap) < self.largest:
            heapq.heappush(heap, entry)
        elif heap:
            heapq.heapreplace(heap, entry)
        if len(heap) >= self.largest:
            self.thresholds[stats.kind] = heap[0][0] if heap else 1 << 62

    def export(self) -> dict[str, object]:
        """Everything as plain lists and dictionaries, which can go to another process and be added up there."""
        forms = {}
        for kind in range(len(KINDS)):
            for encoding in range(len(ENCODINGS)):
                tally = self.forms[kind * len(ENCODINGS) + encoding]
                if tally.keys > 0:
                    forms[KINDS[kind].decode(), ENCODINGS[encoding].decode()] = tally.row()
        slots = {}
        for slot in range(SLOT_COUNT):
            if self.slot_keys[slot] > 0:
                slots[slot] = [int(self.slot_keys[slot]), int(self.slot_bytes[slot])]
        largest = []
        for kind in range(len(KINDS)):
            for size, key, row in self.heaps[kind]:
                largest.append((size, KINDS[kind].decode(), key, row))
        return {
            "total": self.total.row(),
            "unseen": int(self.unseen_bytes),
            "forms": forms,
            "lives": [tally.row() for tally in self.ttl_groups],
            "sizes": [tally.row() for tally in self.sizes],
            "databases": {index: tally.row() for index, tally in self.databases.items()},
            "prefixes": {prefix: tally.row() for prefix, tally in self.prefixes.items()},
            "slots": slots,
            "largest": largest,
        }
