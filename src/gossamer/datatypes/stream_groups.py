"""Consumer groups: which consumers share a stream, how far they have read, and which entries are pending.

Owns groups, consumers and their pending entries; knows neither the stream nor keys and clients.

    row of a group's pending entries:     id | delivery time in ms | delivery count | number of the consumer
    row of a consumer's pending entries:  id

In a PackedStream (stream_packing.py), a group is stored as one `bytes` with the layout below. A command unpacks only
the consumers that it needs.

    group:     size u32 | name size u32 | name | last id | entries read | next number | pending | row ... | consumer ...
    consumer:  size u32 | name size u32 | name | number | seen time | active time | row ...       numbers are i64

Invariants: every pending entry of a group is pending for exactly one consumer, the one whose number is in its
row, or has the number NO_CONSUMER and is in `released` (by XNACK); a group never reuses a consumer's number.
"""

from typing import Final, final

from librt.strings import BytesWriter, read_i64_le, write_i64_le
from mypy_extensions import i64, mypyc_attr

from gossamer.base.intrinsics import cut, detached, load, same_bytes, write_number, write_span
from gossamer.datatypes.delivery_heap import DeliveryHeap
from gossamer.datatypes.pending_rows import PendingRows, Tally
from gossamer.datatypes.stream_ids import ID_BYTES
from gossamer.datatypes.value import BYTES_OVERHEAD, OBJECT_BYTES

ENTRIES_READ_UNKNOWN: Final = -1
NEVER_MS: Final = -1
NO_CONSUMER: Final = -1  # the consumer number of a pending entry that has no owner
RELEASED_BYTES: Final = BYTES_OVERHEAD + ID_BYTES + 56

SIZE_BYTES: Final = 4
GROUP_ROW_BYTES: Final = ID_BYTES + 3 * 8
# The objects behind a group and behind a consumer, with their share of the dictionaries.
GROUP_BYTES: Final = 3 * OBJECT_BYTES + BYTES_OVERHEAD + 6 * 64 + 400
CONSUMER_BYTES: Final = 2 * OBJECT_BYTES + BYTES_OVERHEAD + 2 * 64 + 200

_NONE_RELEASED: Final[dict[bytes, None]] = {}  # shared by all groups without released entries; never filled


def name_end(packed: bytes, at: i64) -> i64:
    """Where the name of the packed group or consumer at an offset ends."""
    return at + 2 * SIZE_BYTES + load(packed, at + SIZE_BYTES, SIZE_BYTES)


def name_at(packed: bytes, at: i64) -> bytes:
    return cut(packed, at + 2 * SIZE_BYTES, name_end(packed, at))


def has_name(packed: bytes, at: i64, name: bytes) -> bool:
    start: i64 = at + 2 * SIZE_BYTES
    return name_end(packed, at) - start == len(name) and same_bytes(packed, start, name, 0, len(name))


@final
@mypyc_attr(acyclic=True)
class PendingEntry:
    """The delivery state of one entry that was delivered and not acknowledged."""

    def __init__(self, delivery_time_ms: i64, delivery_count: i64, consumer_number: i64) -> None:
        self.delivery_time_ms: i64 = delivery_time_ms
        self.delivery_count: i64 = delivery_count
        self.consumer_number: i64 = consumer_number

    @staticmethod
    def of_row(row: bytes) -> PendingEntry:
        return PendingEntry(read_i64_le(row, 16), read_i64_le(row, 24), read_i64_le(row, 32))

    def row(self, stream_id: bytes) -> bytes:
        writer = BytesWriter()
        writer.write(stream_id)
        write_i64_le(writer, self.delivery_time_ms)
        write_i64_le(writer, self.delivery_count)
        write_i64_le(writer, self.consumer_number)
        return writer.getvalue()


@final
@mypyc_attr(acyclic=True)
class Consumer:
    """A member of a group; `active_time_ms` is NEVER_MS until the consumer gets an entry."""

    def __init__(
        self, name: bytes, number: i64, seen_time_ms: i64, active_time_ms: i64, tally: Tally
    ) -> None:
        self.name: bytes = name
        self.number: i64 = number
        self.seen_time_ms: i64 = seen_time_ms
        self.active_time_ms: i64 = active_time_ms
        self.pending: PendingRows = PendingRows(ID_BYTES, tally)

    def pack(self, out: BytesWriter) -> None:
        write_number(out, SIZE_BYTES, 2 * SIZE_BYTES + len(self.name) + 24 + self.pending.count * ID_BYTES)
        write_number(out, SIZE_BYTES, len(self.name))
        out.write(self.name)
        write_i64_le(out, self.number)
        write_i64_le(out, self.seen_time_ms)
        write_i64_le(out, self.active_time_ms)
        self.pending.write(out)


@final
@mypyc_attr(acyclic=True)
class ConsumerGroup:
    """A consumer group. `entries_read` is the logical position of `last_id` in the stream, or ENTRIES_READ_UNKNOWN."""

    def __init__(self, last_id: bytes, entries_read: i64, tally: Tally) -> None:
        self.last_id: bytes = last_id
        self.entries_read: i64 = entries_read
        self.tally: Tally = tally
        self.pending: PendingRows = PendingRows(GROUP_ROW_BYTES, tally)
        self.consumers: dict[bytes, Consumer] = {}
        self.numbered: dict[i64, Consumer] = {}
        self.packed_consumers: bytes = b""  # if not empty, used instead of the two dicts above
        self.asked_for: list[Consumer] = []  # unpacked consumers, which supersede their packed form
        self.next_number: i64 = 0
        self.released: dict[bytes, None] = _NONE_RELEASED  # ids released by XNACK, oldest first
        # The pending ids by delivery time, built when XREADGROUP CLAIM needs them. It may hold outdated items.
        self.deliveries: DeliveryHeap | None = None

    def add_consumer(self, name: bytes, seen_time_ms: i64, active_time_ms: i64) -> Consumer:
        """Add a consumer under a name that is free."""
        self.unpack_consumers()
        consumer = Consumer(name, self.next_number, seen_time_ms, active_time_ms, self.tally)
        self.next_number += 1
        self._put_consumer(consumer)
        return consumer

    def _put_consumer(self, consumer: Consumer) -> None:
        self.consumers[consumer.name] = consumer
        self.numbered[consumer.number] = consumer
        self.tally.bytes += CONSUMER_BYTES + len(consumer.name)

    def named_consumer(self, name: bytes) -> Consumer | None:
        packed = self.packed_consumers
        if len(packed) == 0:
            return self.consumers.get(name)
        at: i64 = 0
        while at < len(packed):
            if has_name(packed, at, name):
                return self._consumer_at(at)
            at += load(packed, at, SIZE_BYTES)
        return None

    def _owner(self, number: i64) -> Consumer:
        packed = self.packed_consumers
        if len(packed) == 0:
            return self.numbered[number]
        at: i64 = 0
        while read_i64_le(packed, name_end(packed, at)) != number:
            at += load(packed, at, SIZE_BYTES)
        return self._consumer_at(at)

    def _asked_for_at(self, at: i64) -> Consumer | None:
        number: i64 = read_i64_le(self.packed_consumers, name_end(self.packed_consumers, at))
        for consumer in self.asked_for:
            if consumer.number == number:
                return consumer
        return None

    def _consumer_at(self, at: i64) -> Consumer:
        consumer = self._asked_for_at(at)
        if consumer is None:
            consumer = unpack_consumer(self.packed_consumers, at, self.tally)
            self.asked_for.append(consumer)
        return consumer

    def unpack_consumers(self) -> None:
        """Fill `consumers`, in the order of their creation."""
        packed = self.packed_consumers
        at: i64 = 0
        while at < len(packed):
            self._put_consumer(self._asked_for_at(at) or unpack_consumer(packed, at, self.tally))
            at += load(packed, at, SIZE_BYTES)
        self.packed_consumers = b""
        self.asked_for.clear()

    def pack(self, out: BytesWriter, name: bytes) -> None:
        """Append the group without its released entries; the caller fills in the size."""
        write_number(out, SIZE_BYTES, 0)
        write_number(out, SIZE_BYTES, len(name))
        out.write(name)
        out.write(self.last_id)
        write_i64_le(out, self.entries_read)
        write_i64_le(out, self.next_number)
        write_i64_le(out, self.pending.count)
        self.pending.write(out)
        packed = self.packed_consumers
        if len(packed) == 0:
            for each in self.consumers.values():
                each.pack(out)
        at: i64 = 0
        while at < len(packed):
            end: i64 = at + load(packed, at, SIZE_BYTES)
            consumer = self._asked_for_at(at)
            if consumer is None:
                write_span(out, packed, at, end)
            else:
                consumer.pack(out)
            at = end

    def remove_consumer(self, consumer: Consumer) -> None:
        """Remove a consumer and forget its pending entries."""
        for stream_id in consumer.pending.rows():
            self.pending.remove(stream_id)
        consumer.pending.clear()
        del self.consumers[consumer.name]
        del self.numbered[consumer.number]
        self.tally.bytes -= CONSUMER_BYTES + len(consumer.name)

    def owner_name(self, entry: PendingEntry) -> bytes:
        """The name of the consumer that owns an entry; empty for a released entry."""
        return b"" if entry.consumer_number == NO_CONSUMER else self._owner(entry.consumer_number).name

    def _unassign(self, stream_id: bytes, entry: PendingEntry) -> None:
        if entry.consumer_number != NO_CONSUMER:
            self._owner(entry.consumer_number).pending.remove(stream_id)
        elif stream_id in self.released:
            del self.released[stream_id]
            self.tally.bytes -= RELEASED_BYTES

    def release(self, stream_id: bytes, entry: PendingEntry) -> None:
        """Keep an entry pending without an owner, so that any consumer can claim it at once."""
        self._unassign(stream_id, entry)
        self.pending.put(PendingEntry(0, entry.delivery_count, NO_CONSUMER).row(stream_id))
        if self.released is _NONE_RELEASED:
            self.released = {}
        self.released[stream_id] = None
        self.tally.bytes += RELEASED_BYTES

    def find_pending(self, stream_id: bytes) -> PendingEntry | None:
        row = self.pending.find(stream_id)
        return None if row is None else PendingEntry.of_row(row)

    def assign(self, stream_id: bytes, entry: PendingEntry, consumer: Consumer) -> None:
        """Make an entry pending for a consumer, and no longer for the one that had it before."""
        if entry.consumer_number != consumer.number:
            self._unassign(stream_id, entry)
            entry.consumer_number = consumer.number
            consumer.pending.put(stream_id)
        self.pending.put(entry.row(stream_id))
        self._record_delivery(stream_id, entry.delivery_time_ms)

    def deliver(self, stream_id: bytes, consumer: Consumer, now_ms: i64) -> None:
        """Make an entry pending for the consumer that gets it, with a delivery count of 1."""
        pending = self.pending
        if pending.count > 0 and stream_id <= pending.last_id():
            known = self.find_pending(stream_id)
            if known is not None and known.consumer_number != consumer.number:
                self._unassign(stream_id, known)
        pending.put(PendingEntry(now_ms, 1, consumer.number).row(stream_id))
        consumer.pending.put(stream_id)
        self._record_delivery(stream_id, now_ms)

    def _record_delivery(self, stream_id: bytes, time_ms: i64) -> None:
        heap = self.deliveries
        if heap is None:
            return
        if heap.count == heap.capacity or heap.count > 2 * self.pending.count + 64:
            self.deliveries = None  # full or mostly outdated: it is rebuilt when needed
        else:
            heap.push(time_ms, stream_id, 0)

    def _new_deliveries(self) -> DeliveryHeap:
        """A heap of the pending entries, with room for as many more, which amortizes the cost of building it."""
        heap = DeliveryHeap(2 * self.pending.count + 16)
        for i in range(i64(len(self.pending.chunks))):
            chunk = detached(self.pending.chunks[i])
            at: i64 = 0
            while at < len(chunk):
                heap.push(read_i64_le(chunk, at + ID_BYTES), chunk, at)
                at += GROUP_ROW_BYTES
        return heap

    def pop_idle(self, until_ms: i64) -> bytes | None:
        """The id of the longest-idle owned entry, if it was delivered by `until_ms`. The caller must reassign it."""
        heap = self.deliveries
        if heap is None:
            heap = self._new_deliveries()
            self.deliveries = heap
        while heap.count > 0 and heap.first_time_ms() <= until_ms:
            time_ms: i64 = heap.first_time_ms()
            stream_id = heap.pop()
            entry = self.find_pending(stream_id)
            if (
                entry is not None
                and entry.consumer_number != NO_CONSUMER
                and entry.delivery_time_ms == time_ms
            ):
                return stream_id
        return None

    def acknowledge(self, stream_id: bytes) -> bool:
        """Forget a pending entry; False if it is not pending."""
        row = self.pending.pop(stream_id)
        if row is None:
            return False
        self._unassign(stream_id, PendingEntry.of_row(row))
        return True

    def copy(self, tally: Tally) -> ConsumerGroup:
        """A deep copy whose memory is counted in `tally`."""
        clone = ConsumerGroup(self.last_id, self.entries_read, tally)
        for name, consumer in self.consumers.items():
            clone.next_number = consumer.number
            other = clone.add_consumer(name, consumer.seen_time_ms, consumer.active_time_ms)
            other.pending = consumer.pending.copy(tally)
        clone.next_number = self.next_number
        clone.pending = self.pending.copy(tally)
        clone.released = self.released.copy()
        tally.bytes += RELEASED_BYTES * len(self.released)
        return clone


def unpack_consumer(packed: bytes, at: i64, tally: Tally) -> Consumer:
    pos = name_end(packed, at)
    seen_time_ms: i64 = read_i64_le(packed, pos + 8)
    active_time_ms: i64 = read_i64_le(packed, pos + 16)
    consumer = Consumer(name_at(packed, at), read_i64_le(packed, pos), seen_time_ms, active_time_ms, tally)
    consumer.pending.fill(packed, pos + 24, at + load(packed, at, SIZE_BYTES))
    return consumer


def packed_pending_count(packed: bytes) -> i64:
    return read_i64_le(packed, name_end(packed, 0) + ID_BYTES + 16)


def unpack_group(packed: bytes, tally: Tally) -> ConsumerGroup:
    """A group whose consumers are still packed."""
    at: i64 = name_end(packed, 0) + ID_BYTES
    group = ConsumerGroup(cut(packed, at - ID_BYTES, at), read_i64_le(packed, at), tally)
    group.next_number = read_i64_le(packed, at + 8)
    end: i64 = at + 24 + packed_pending_count(packed) * GROUP_ROW_BYTES
    group.pending.fill(packed, at + 24, end)
    group.packed_consumers = cut(packed, end, len(packed))
    return group
