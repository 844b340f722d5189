"""Background work frees blocks in the order of their addresses, and pays for the allocator's sorting itself."""

import gc
import random
import sys

from gossamer.keyspace.free_blocks import BLOCKS_PER_STEP, REGION_SHIFT, BlocksToFree
from gossamer.keyspace.lazyfree import LazyFree
from gossamer.modules.search.indexing.documents import Documents
from gossamer.modules.search.indexing.postings import InvertedIndex


class Block(bytes):
    """Reports when it is freed."""

    def __del__(self):
        self.freed.append(self.place)


def block(freed, place=0):
    made = Block(1000)
    made.freed, made.place = freed, place
    return made


def test_a_step_frees_few_blocks_of_the_lowest_region():
    freed, blocks = [], BlocksToFree()
    regions = [3, 70_000, 4, 1 << 25] * 300
    random.Random(1).shuffle(regions)
    for number, region in enumerate(regions):
        blocks.add((region << REGION_SHIFT) + number * 16, block(freed, region))
    while not blocks.is_empty():
        before = len(freed)
        blocks.free_step()
        assert len(set(freed[before:])) == 1 and len(freed) - before <= BLOCKS_PER_STEP
    assert freed == sorted(regions)


def test_the_blocks_of_a_structure_are_freed_once_all_are_known():
    freed, lazyfree = [], LazyFree()
    lazyfree.free_later([block(freed) for _ in range(3000)])
    while lazyfree.garbage.objects:
        assert freed == []
        assert lazyfree.free_step()
    while lazyfree.free_step():
        pass
    assert len(freed) == 3000 and lazyfree.pending() == 0


def test_work_that_keeps_arriving_does_not_hold_back_the_collected_blocks():
    freed, lazyfree = [], LazyFree()
    lazyfree.free_later([block(freed) for _ in range(10_000)])
    for _ in range(5):
        lazyfree.free_step()
    for _ in range(1000):
        lazyfree.free_later([[]])
        lazyfree.free_step()
    assert len(freed) >= 1000


def test_freeing_an_index_grows_no_list_with_the_number_of_its_terms():
    """Every term refers to the name of its language. A list of those references would be copied in one step."""
    index, language, terms = InvertedIndex(Documents()), b"english", 10_000
    for number in range(terms):
        index.term(b"%d" % number, False).stem_language = language
    lazyfree = LazyFree()
    lazyfree.free_later(index)
    del index
    references = sys.getrefcount(language)
    while lazyfree.garbage.objects:
        lazyfree.free_step()
    lengths = [len(holder) for holder in gc.get_referrers(language) if isinstance(holder, list)]
    assert max(lengths) <= BLOCKS_PER_STEP
    while lazyfree.free_step():
        pass
    assert sys.getrefcount(language) == references - terms
