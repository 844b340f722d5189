"""Draws a random sample of the stored values of all databases, from which a dictionary is trained.

Every key is equally likely, and so is every node of a long list, so each kind of value has about the share of the
sample that it has of the data. Commands run between the steps; a draw that finds nothing any more is skipped.
"""

from bisect import bisect_right
from typing import Final, final

from mypy_extensions import i64

from gossamer.base.intrinsics import cut
from gossamer.base.rng import Random64
from gossamer.datatypes.buckets import META_KIND, META_OBJECT
from gossamer.datatypes.lists import List
from gossamer.datatypes.packed_table import find_random
from gossamer.datatypes.quicklist import Quicklist
from gossamer.datatypes.value import KIND_OBJECT
from gossamer.keyspace.compression.compressor import Compressor
from gossamer.keyspace.compression.dictionaries import SAMPLES_MIN
from gossamer.keyspace.compression.entries import own_length
from gossamer.keyspace.database import Database
from gossamer.keyspace.keyspace import Keyspace

SAMPLES_BYTES: Final = 1 << 20  # less data than this would not repay the memory of a dictionary
# A dictionary that may last gets this much. With 1 MiB, the size of pages from two dozen templates varies by a fifth
# between trainings. A load trains often, and is followed by another trial, so it takes the smaller sample.
LASTING_SAMPLES_BYTES: Final = 4 << 20
SAMPLE_MAX_BYTES: Final = 8 << 10
SAMPLED_VALUE_MAX_BYTES: Final = 64 << 10  # a longer value gains little from a dictionary
DRAWS_MAX: Final = 1 << 16  # most keys may be too short to compress


@final
class Sampler:
    """Call step() until is_done(). It keeps no value itself, so FLUSHALL need not know it."""

    def __init__(self, keyspace: Keyspace, compressor: Compressor, rng: Random64) -> None:
        self.compressor: Compressor = compressor
        self.rng: Random64 = rng
        self.sources: list[tuple[Database, bytes | None]] = []  # each database, and the key of each long list
        self.ends: list[int] = []  # for each source, the number of keys and nodes up to its end
        self.population: i64 = 0
        self.draws: i64 = 0
        self.sampled_bytes: i64 = 0
        for database in keyspace.databases[: keyspace.used_count()]:
            self.add(database, None, database.size())
            for key in list(database.compressed.long_lists):
                quicklist = list_at(database, key)
                if quicklist is None:
                    database.compressed.long_lists.remove(key)
                else:
                    self.add(database, key, quicklist.node_count())

    def add(self, database: Database, key: bytes | None, count: i64) -> None:
        if count > 0:
            self.population += count
            self.sources.append((database, key))
            self.ends.append(self.population)

    def is_done(self) -> bool:
        wanted_bytes: i64 = i64(SAMPLES_BYTES if self.compressor.is_loading else LASTING_SAMPLES_BYTES)
        return self.sampled_bytes >= wanted_bytes or self.draws >= min(self.population, i64(DRAWS_MAX))

    def has_found_enough(self, samples: list[bytes]) -> bool:
        """Whether the data is large enough for a dictionary, judging by the draws."""
        least_bytes: i64 = i64(0) if self.compressor.is_eager else i64(SAMPLES_BYTES)
        return (
            len(samples) >= SAMPLES_MIN and self.sampled_bytes * self.population >= least_bytes * self.draws
        )

    def step(self, samples: list[bytes]) -> None:
        """Draw a value, and add a piece of it to `samples` if it is one that the server compresses."""
        self.draws += 1
        database, key = self.sources[bisect_right(self.ends, self.rng.below(self.population))]
        if key is None and database.size() > 0:
            database.enter_random(self.rng)
            find_random(database.table, self.rng)
            key = database.table.found_key()
        data = b"" if key is None else self.value_at(database, key)
        if len(data) >= database.state.compressed_min_bytes and not self.compressor.looks_random(data):
            samples.append(cut(data, 0, min(i64(len(data)), i64(SAMPLE_MAX_BYTES))))
            self.sampled_bytes += len(samples[-1])

    def value_at(self, database: Database, key: bytes) -> bytes:
        """The value, or a random node of a list. Empty if there is nothing to compress."""
        table = database.table_of(key)
        if not table.find(key):
            return b""
        if database.is_found_compressed():
            return (
                database.compressed.decompress(table) if own_length(table) <= SAMPLED_VALUE_MAX_BYTES else b""
            )
        kind: i64 = table.at_meta & META_KIND
        if kind != KIND_OBJECT:
            data = table.found_payload() if table.found_length() <= SAMPLED_VALUE_MAX_BYTES else b""
            return b"" if self.compressor.is_used_in_parts(kind, data) else data
        quicklist = list_at(database, key)
        if quicklist is None or quicklist.node_count() == 0:
            return b""
        node = quicklist.nodes[quicklist.first + self.rng.below(quicklist.node_count())]
        return node.content() if node.size <= SAMPLED_VALUE_MAX_BYTES else b""


def list_at(database: Database, key: bytes) -> Quicklist | None:
    table = database.table_of(key)
    if not table.find(key) or table.at_meta & (META_KIND | META_OBJECT) != KIND_OBJECT | META_OBJECT:
        return None
    held = table.found_object()
    return held.quicklist if isinstance(held, List) else None
