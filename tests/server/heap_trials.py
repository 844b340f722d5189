"""Trials of Heap for test_heap.py. Each needs a process of its own, because it changes glibc's settings."""

import ctypes
import random
import resource
import sys

from gossamer.server.process.heap import BLOCKS_PER_STEP, LINK_BYTES, STEP_BYTES, Heap, take_over_heap
from gossamer.system.resources import resident_bytes


def release_returns_holes_in_short_steps(heap: Heap) -> None:
    """Other blocks keep their content, even those that are allocated between the steps."""
    rng = random.Random(1)
    sizes = [int(600 * 400 ** rng.random()) for _ in range(3000)]
    blocks = {number: bytes([number % 255 + 1]) * size for number, size in enumerate(sizes)}
    for number in list(blocks):
        if 1000 < number < 2000 or rng.random() < 0.6:
            del blocks[number]
    discard, discarded = heap.discard, []
    heap.discard = lambda start, end: (discarded.append(end - start), discard(start, end))
    heap.start()
    while heap.step():
        assert len(discarded) <= BLOCKS_PER_STEP and sum(discarded) <= 2 * STEP_BYTES + LINK_BYTES
        discarded.clear()
        heap.lend()
        number = rng.choice(list(blocks))
        blocks[number] = bytes([number % 255 + 1]) * sizes[number]
    assert all(block == bytes([number % 255 + 1]) * sizes[number] for number, block in blocks.items())
    heap.start()
    while heap.step():
        pass
    left = resident_bytes()
    ctypes.CDLL(None).malloc_trim(0)
    assert left - resident_bytes() < sum(sizes) // 50


def releases_do_not_enlarge_the_heap(heap: Heap) -> None:
    blocks = [bytes(100_000) for _ in range(400)]
    del blocks[:-1]
    end = heap.library.sbrk(0)
    for _ in range(20):
        heap.start()
        while heap.step():
            if len(heap.large) > heap.lent:
                heap.lend()
                blocks.append(bytes(100_000))
        del blocks[1:]
    assert heap.library.sbrk(0) - end < 1 << 20


def lending_does_not_end_a_release_early(heap: Heap) -> None:
    before = resident_bytes()
    blocks = [b"x" * (100_000 + number) for number in range(2000)]
    blocks = blocks[:1000:70] + blocks[1000::20]
    heap.start()
    while heap.step():
        heap.lend()
    assert resident_bytes() - before < sum(map(len, blocks)) + 5_000_000


def claimed_blocks_are_freed_in_address_order(heap: Heap) -> None:
    starts = [heap.library.malloc(10_000) for _ in range(3000)]
    heap.held = random.Random(1).sample(starts, len(starts))
    freed = []
    heap.library.free = freed.append
    for _ in heap.free_held():
        pass
    assert freed == sorted(starts) and not heap.held


def small_holes_make_no_long_list(heap: Heap) -> None:
    starts = [heap.library.malloc(10_000) for _ in range(6000)]
    for start in starts[::2]:
        heap.library.free(start)
    heap.start()
    while heap.step():
        assert len(heap.held) < 100
    end = heap.library.sbrk(0)
    assert all(heap.library.malloc(10_000) < end for _ in range(2500))  # the holes are free again


def is_in_heap(heap: Heap, address: int) -> bool:
    """`realloc` may copy a block there. It remaps any other."""
    return heap.first_address <= address < heap.library.sbrk(0)


def matrices_grow_without_a_copy_and_touch_only_their_new_rows(heap: Heap) -> None:
    import numpy as np

    from gossamer.base.growth import COPIED_MAX_BYTES
    from gossamer.modules.search.arguments import Arguments
    from gossamer.modules.search.vectors.field import parse_options
    from gossamer.modules.search.vectors.space import Space
    from gossamer.modules.search.vectors.table import Table
    from gossamer.modules.vectorsets.vectors import FLOAT32, Vectors

    options = parse_options(Arguments(b"FLAT 6 TYPE FLOAT32 DIM 4096 DISTANCE_METRIC IP".split(), 0))
    table, vectors = Table(Space(options)), Vectors(4096, FLOAT32)
    for row in range(1000):
        vector = np.full((1, 4096), row, np.float32)
        faults = resource.getrusage(resource.RUSAGE_SELF).ru_minflt
        table.append([row], vector)
        vectors.resize(row + 1)
        vectors.codes[row] = vector
        if row * vector.nbytes > 2 * COPIED_MAX_BYTES:
            assert resource.getrusage(resource.RUSAGE_SELF).ru_minflt - faults < 64
            assert not any(is_in_heap(heap, each.ctypes.data) for each in (table.matrix, vectors.codes))
    for matrix in (table.matrix, vectors.codes):
        assert (matrix[:1000] == np.arange(1000)[:, None]).all()


def a_table_grows_without_a_copy(heap: Heap) -> None:
    from gossamer.base.build import compiled
    from gossamer.base.growth import COPIED_MAX_ITEMS
    from gossamer.datatypes.arena import Arena
    from gossamer.datatypes.packed_table import PackedTable

    table, arena = PackedTable(0), Arena()
    for number in range(2 * COPIED_MAX_ITEMS):
        table.grow()
        assert table.hold(number) == arena.add(b"%d" % number) == number
    assert table.overflow.objects == list(range(arena.count)) and len(table.buckets) == arena.count + 1
    assert all(arena.get(number) == b"%d" % number for number in range(arena.count))
    for items in (table.buckets, table.overflow.objects):
        array = ctypes.c_size_t.from_address(id(items) + list.__basicsize__ - 16).value  # `ob_item`
        assert not is_in_heap(heap, array) and sys.getsizeof(items) < 10 * len(items)
    if compiled():
        assert not is_in_heap(heap, ctypes.addressof(ctypes.c_char.from_buffer(arena.locations)))
        assert sys.getsizeof(arena.locations) < 10 * arena.count


def a_graph_grows_without_a_copy(heap: Heap) -> None:
    import numpy as np

    from gossamer.base.growth import COPIED_MAX_BYTES
    from gossamer.modules.search.arguments import Arguments
    from gossamer.modules.search.vectors.field import parse_options
    from gossamer.modules.search.vectors.graph import Graph
    from gossamer.modules.search.vectors.space import Space

    words = b"HNSW 10 TYPE FLOAT32 DIM 4096 DISTANCE_METRIC L2 M 4 EF_CONSTRUCTION 4".split()
    options = parse_options(Arguments(words, 0))
    graph = Graph(Space(options), options)
    vectors = np.random.default_rng(1).random((1500, 4096), np.float32)
    for first in range(0, len(vectors), 10):
        graph.reserve(10, heap.reserve)
        is_large = graph.matrix.nbytes >= COPIED_MAX_BYTES
        address = graph.matrix.ctypes.data
        graph.append(list(range(first, first + 10)), vectors[first : first + 10])
        assert not is_large or (address == graph.matrix.ctypes.data and not is_in_heap(heap, address))
    assert is_large and (graph.matrix == vectors).all()
    assert sum(pages.left for pages in graph.foreign_pages()) > vectors.nbytes


if __name__ == "__main__":
    taken = take_over_heap()
    assert taken is not None
    globals()[sys.argv[1]](taken)
