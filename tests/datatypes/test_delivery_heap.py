"""Pending entries are claimed in order of delivery time, then of id."""

import heapq
import random

from gossamer.datatypes.delivery_heap import DeliveryHeap
from gossamer.datatypes.pending_rows import Tally
from gossamer.datatypes.stream_groups import ConsumerGroup
from gossamer.datatypes.stream_ids import ID_MIN, NUMBER_MAX, make_id


def test_the_order_is_that_of_times_and_unsigned_ids() -> None:
    rng = random.Random(1)
    numbers = (0, 1, 2, 2**63 - 113, 2**63 - 1, 2**63, NUMBER_MAX - 112, NUMBER_MAX)
    heap, model = DeliveryHeap(100), []
    for step in range(4000):
        if not model or (len(model) < 100 and rng.random() < (0.3 if step // 500 % 2 else 0.7)):
            time_ms = rng.choice((-(2**63), -113, 0, 5, 6, 2**63 - 1))
            stream_id = make_id(rng.choice(numbers), rng.choice(numbers))
            heap.push(time_ms, b"ab" + stream_id, 2)
            heapq.heappush(model, (time_ms, stream_id))
        else:
            assert (heap.first_time_ms(), heap.pop()) == heapq.heappop(model)
        assert heap.count == len(model)


def test_the_longest_idle_entry_is_found_while_the_group_grows_and_shrinks() -> None:
    rng = random.Random(2)
    group = ConsumerGroup(ID_MIN, 0, Tally())
    consumer = group.add_consumer(b"c", 0, 0)
    model: dict[bytes, int] = {}
    for now_ms in range(4000):
        stream_id = make_id(rng.randrange(300), 0)
        if now_ms % 7 == 0:
            idle = [(time_ms, each) for each, time_ms in model.items() if time_ms <= now_ms - 40]
            found = group.pop_idle(now_ms - 40)
            assert found == (min(idle)[1] if idle else None)
            stream_id = found or stream_id
        elif rng.random() < (0.95 if now_ms // 1000 % 2 else 0.1):
            assert group.acknowledge(stream_id) == (model.pop(stream_id, None) is not None)
            continue
        group.deliver(stream_id, consumer, now_ms)
        model[stream_id] = now_ms
