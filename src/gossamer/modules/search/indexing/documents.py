"""The documents of an index, and sets of them.

A document's id is its row in the columns of `Documents`, and is reused. Its stamp is `serial << ID_BITS | id`, where
`serial` counts the documents ever added, so a stamp is never reused. Postings (the entries of an inverted index,
postings.py) hold stamps, so appending keeps them sorted; a posting whose stamp is no longer in `Documents` is dead.

On a cluster node, a query can hide the documents that another shard answers for.
"""

from typing import Final, final

from librt.strings import BytesWriter
from librt.vecs import append, pop, vec
from mypy_extensions import i64, u8

from gossamer.base.crc16 import key_slot
from gossamer.modules.search.indexing.split_dict import SplitDict

ID_BITS: Final = 26
ID_MASK: Final = 0x3FFFFFF
LAST_SERIAL: Final = 0x1FFFFFFFFF
BYTES_OVERHEAD: Final = 41  # size of a bytes object, with the allocator's average rounding
_ROW_BYTES: Final = 80
SLOT_BITS: Final = 14
_SLOT_MASK: Final = 0x3FFF
_HEAD_BYTES: Final = 5
_LONG_KEY: Final = 255


def _has_slot(bitmap: bytes, slot: i64) -> bool:
    return i64(bitmap[slot >> 3]) >> (slot & 7) & 1 != 0


def key_order(keys: list[bytes]) -> list[int]:
    """The positions of keys in the order of ties in a cluster: by length, then by bytes, so doc:2 precedes doc:12."""
    order = sorted(range(len(keys)), key=keys.__getitem__)
    order.sort(key=[len(key) for key in keys].__getitem__)
    return order


@final
class Hits:
    """Distinct documents in any order, with their scores."""

    def __init__(self, capacity: i64) -> None:
        self.docs: vec[i64] = vec[i64]([0] * capacity)
        self.scores: vec[float] = vec[float]([0.0] * capacity)
        self.count: i64 = 0
        # Equals `Documents.last_mark` while `Documents.marked_positions` holds the positions of these hits.
        self.mark: i64 = -1

    def add(self, doc: i64, score: float) -> None:
        at: i64 = self.count
        self.docs[at] = doc
        self.scores[at] = score
        self.count = at + 1

    def without_scores(self) -> Hits:
        other = Hits(0)
        other.docs = self.docs
        other.scores = vec[float]([0.0] * self.count)
        other.count = self.count
        return other


@final
class Documents:
    def __init__(self) -> None:
        self.ids: SplitDict[int] = SplitDict()
        self.keys: list[bytes] = []
        # A column is copied whenever it doubles. With different capacities, no two do that at once.
        self.stamps: vec[i64] = vec[i64](capacity=8)  # 0 in a free row
        self.fingerprints: vec[i64] = vec[i64](capacity=9)  # hashes of the values that were indexed
        self.deadlines: vec[i64] = vec[i64](capacity=10)  # the key's expire time, or 0
        self.lengths: vec[float] = vec[float](capacity=11)  # the weighted word count
        self.peaks: vec[float] = vec[float](capacity=12)  # the highest frequency of a term
        self.scores: vec[float] = vec[float](capacity=13)
        # each document's position in the hits last given to mark()
        self.marked_positions: vec[i64] = vec[i64](capacity=14)
        self.free: vec[i64] = vec[i64]()
        self.count: i64 = 0
        self.expiring: i64 = 0
        self.serial: i64 = 0
        self.last_mark: i64 = 0
        self.total_length: float = 0.0
        self.key_bytes: i64 = 0
        # Only on a cluster node, where ties follow key_order():
        self.common_bytes: i64 = -1  # how many leading bytes all keys share; -1 on other servers
        # The key's length and its next five bytes, which decide most comparisons, and its slot.
        self.heads: vec[i64] = vec[i64]()
        self.checked_slots: bytes = b""  # a bitmap that has the slots of all documents, if one is known
        self.hidden: bytes = b""  # 1 for each hidden document; empty if there is none
        self.hidden_count: i64 = 0
        self.hidden_length: float = 0.0

    def add(self, key: bytes, score: float, fingerprint: i64) -> i64:
        doc: i64 = len(self.keys)
        if len(self.free):
            self.free, doc = pop(self.free)
        else:
            self.add_row()
        self.serial += 1
        self.count += 1
        self.key_bytes += len(key) + BYTES_OVERHEAD + 32
        self.ids.add(key, doc)
        self.keys[doc] = key
        self.stamps[doc] = (self.serial << ID_BITS) | doc
        self.fingerprints[doc] = fingerprint
        self.scores[doc] = score
        if self.common_bytes >= 0:
            self.set_head(doc, key)
        return doc

    def set_head(self, doc: i64, key: bytes) -> None:
        size: i64 = len(key)
        head: i64 = size if size < _LONG_KEY else _LONG_KEY
        for at in range(self.common_bytes, self.common_bytes + _HEAD_BYTES):
            head <<= 8
            if at < size < _LONG_KEY:
                head |= key[at]
        slot: i64 = key_slot(key)
        if doc == len(self.heads):
            self.heads = append(self.heads, 0)
        self.heads[doc] = head << SLOT_BITS | slot
        if len(self.checked_slots) > 0 and not _has_slot(self.checked_slots, slot):
            self.checked_slots = b""

    def hide_others(self, slots: bytes, copies: frozenset[bytes]) -> None:
        """Until show_all(), hide the documents outside a bitmap of slots, and those of these keys."""
        if slots == self.checked_slots and len(copies) == 0:
            return
        copied = {self.ids[key] for key in copies if key in self.ids}
        has_copies = len(copied) > 0
        flags = BytesWriter()
        for doc in range(len(self.stamps)):
            is_hidden = self.stamps[doc] != 0 and (
                not _has_slot(slots, self.heads[doc] & _SLOT_MASK) or (has_copies and doc in copied)
            )
            flags.append(u8(1 if is_hidden else 0))
            if is_hidden:
                self.hidden_count += 1
                self.hidden_length += self.lengths[doc]
        if self.hidden_count:
            self.hidden = flags.getvalue()
        else:
            self.checked_slots = slots

    def show_all(self) -> None:
        self.hidden = b""
        self.hidden_count = 0
        self.hidden_length = 0.0

    def is_hidden(self, doc: i64) -> bool:
        return self.hidden_count != 0 and self.hidden[doc] != 0

    def count_hidden(self, hits: Hits) -> i64:
        count: i64 = 0
        for at in range(hits.count):
            count += self.hidden[hits.docs[at]]
        return count

    def add_row(self) -> None:
        self.keys.append(b"")
        self.stamps = append(self.stamps, 0)
        self.fingerprints = append(self.fingerprints, 0)
        self.deadlines = append(self.deadlines, 0)
        self.lengths = append(self.lengths, 0.0)
        self.peaks = append(self.peaks, 0.0)
        self.scores = append(self.scores, 0.0)
        self.marked_positions = append(self.marked_positions, 0)

    def remove(self, doc: i64) -> None:
        key = self.keys[doc]
        self.ids.remove(key)
        self.count -= 1
        self.key_bytes -= len(key) + BYTES_OVERHEAD + 32
        self.keys[doc] = b""
        self.stamps[doc] = 0
        self.set_deadline(doc, 0)
        self.set_length(doc, 0.0, 0.0)
        self.free = append(self.free, doc)

    def set_length(self, doc: i64, length: float, peak: float) -> None:
        self.total_length += length - self.lengths[doc]
        self.lengths[doc] = length
        self.peaks[doc] = peak

    def set_deadline(self, doc: i64, deadline: i64) -> None:
        if self.deadlines[doc]:
            self.expiring -= 1
        if deadline:
            self.expiring += 1
        self.deadlines[doc] = deadline

    def memory_bytes(self) -> i64:
        return self.key_bytes + len(self.keys) * _ROW_BYTES + 8 * len(self.heads) + self.ids.memory_bytes()

    def live_keys(self) -> list[bytes]:
        return [self.keys[doc] for doc in range(len(self.stamps)) if self.stamps[doc] != 0]

    def everything(self) -> Hits:
        hits = Hits(self.count)
        stamps = self.stamps
        for doc in range(len(stamps)):
            if stamps[doc]:
                hits.add(doc, 0.0)
        return hits

    def visible(self, hits: Hits, now_ms: i64) -> Hits:
        """Leave out hidden documents, and keys that have expired but are still stored."""
        if not self.expiring and not self.hidden_count:
            return hits
        kept = Hits(hits.count)
        for at in range(hits.count):
            deadline: i64 = self.deadlines[hits.docs[at]]
            if (deadline == 0 or deadline >= now_ms) and not self.is_hidden(hits.docs[at]):
                kept.add(hits.docs[at], hits.scores[at])
        return kept

    def mark(self, hits: Hits) -> None:
        """Prepare position_in() for these hits. Old positions need no clearing: position_in() verifies them."""
        if hits.mark != self.last_mark:
            self.last_mark += 1
            hits.mark = self.last_mark
            marked_positions = self.marked_positions
            docs = hits.docs
            for at in range(hits.count):
                marked_positions[docs[at]] = at

    def position_in(self, hits: Hits, doc: i64) -> i64:
        """The position of a document in the hits that were marked last, or -1."""
        at: i64 = self.marked_positions[doc]
        return at if at < hits.count and hits.docs[at] == doc else -1

    def merge(self, target: Hits, source: Hits, best_only: bool) -> None:
        """Add the hits of `source` to `target`. A document in both gets the sum of its scores, or the best."""
        self.mark(target)
        for at in range(source.count):
            doc: i64 = source.docs[at]
            score = source.scores[at]
            position: i64 = self.position_in(target, doc)
            if position < 0:
                self.marked_positions[doc] = target.count
                target.add(doc, score)
            elif not best_only:
                target.scores[position] = target.scores[position] + score
            elif score > target.scores[position]:
                target.scores[position] = score

    def intersect(self, left: Hits, right: Hits) -> Hits:
        both = Hits(min(left.count, right.count))
        self.mark(left)
        for at in range(right.count):
            position: i64 = self.position_in(left, right.docs[at])
            if position >= 0:
                both.add(right.docs[at], left.scores[position] + right.scores[at])
        return both
