"""The RDB and DUMP formats of the probabilistic types, and their memory estimates."""

import math
import struct
from collections.abc import Iterator
from typing import Final

from gossamer.base.numbers import INT64_MAX
from gossamer.modules.api import FieldReader, FieldWriter
from gossamer.modules.codecs import RoundTripCodec, require, write_unsigned
from gossamer.modules.probabilistic.bloom import (
    HASH_64,
    MAX_COUNT,
    NONSCALING,
    BloomFilter,
    Layer,
    bits_per_item,
)
from gossamer.modules.probabilistic.count_min import COUNTER_BYTES, CountMinSketch
from gossamer.modules.probabilistic.cuckoo import (
    MAX_BUCKET_SIZE,
    MAX_EXPANSION,
    MAX_ITERATIONS,
    MAX_TABLES,
    CuckooFilter,
)
from gossamer.modules.probabilistic.t_digest import MAX_COMPRESSION, MAX_WEIGHT, TDigest
from gossamer.modules.probabilistic.top_k import BUCKET_BYTES, TopK, fingerprint_of

# An entry of a top-k heap: fingerprint, length, an unused pointer, count, padding. The first entry's padding holds
# TopK.draws, the state of the random number generator.
HEAP_ENTRY: Final = struct.Struct("<II8xII")
_NODE: Final = struct.Struct("<dd")
_MAX_HASHES: Final = 1100  # more than the smallest error rate needs
_OBJECT_BYTES: Final = 160  # an object with one list or buffer


def _pairs(**fields: object) -> list[bytes]:
    return [text.encode() for name, value in fields.items() for text in (name, repr(value))]


def check_layer(capacity: int, error: float, hashes: int, bits: int, exponent: int, size: int) -> None:
    require(capacity > 0 and 0.0 < error < 1.0 and 0 < hashes <= _MAX_HASHES, "Bloom filter settings")
    require(
        0 < bits <= size * 8 and exponent < 64 and (exponent == 0 or bits == 1 << exponent), "bitmap size"
    )


def check_bloom(bloom: BloomFilter, items: int) -> None:
    require(bloom.flags < 16 and bloom.flags & HASH_64 != 0, "Bloom filter flags")
    require((0 if bloom.flags & NONSCALING else 1) <= bloom.expansion <= 0xFFFFFFFF, "expansion")
    require(0 < sum(layer.capacity for layer in bloom.layers) <= 2 * MAX_COUNT, "capacity")
    require(bloom.items == items <= MAX_COUNT, "number of items")


class BloomCodec(RoundTripCodec):
    def read(self, reader: FieldReader, version: int) -> BloomFilter:
        items, layers = reader.unsigned(), reader.count()
        bloom = BloomFilter(reader.unsigned(), reader.unsigned())
        for _ in range(layers):
            capacity, error, hashes = reader.unsigned(), reader.double(), reader.unsigned()
            reader.double()  # bits per item, which follow from the error rate
            bits, exponent, data = reader.unsigned(), reader.unsigned(), reader.string()
            check_layer(capacity, error, hashes, bits, exponent, len(data))
            layer = Layer(capacity, error, hashes, bits, bytearray(data))
            layer.items = reader.unsigned()
            bloom.extend(layer)
        check_bloom(bloom, items)
        return bloom

    def write_in_steps(self, writer: FieldWriter, content: BloomFilter) -> Iterator[None]:
        write_unsigned(writer, content.items, len(content.layers), content.flags, content.expansion)
        for layer in content.layers:
            writer.unsigned(layer.capacity)
            writer.double(layer.error)
            writer.unsigned(layer.hashes)
            writer.double(bits_per_item(layer.error))
            write_unsigned(writer, layer.bits, 0)
            yield from writer.string_steps(layer.data)
            writer.unsigned(layer.items)

    def memory_bytes(self, content: BloomFilter) -> int:
        return _OBJECT_BYTES * (1 + len(content.layers)) + content.data_bytes

    def length(self, content: BloomFilter) -> int:
        return content.items

    def pairs(self, content: BloomFilter) -> list[bytes]:
        pairs = _pairs(items=content.items, flags=content.flags, expansion=content.expansion)
        for index, layer in enumerate(content.layers):
            settings = (layer.capacity, layer.error, layer.hashes, layer.items)
            pairs += [b"filter %d" % index, b"capacity=%d error=%r hashes=%d items=%d" % settings]
            pairs += [b"bits %d" % index, bytes(layer.data)]
        return pairs


def cuckoo_from_header(fields: list[int]) -> tuple[CuckooFilter, list[int]]:
    """A filter that has no tables yet, and the size in bytes of each table that it must be given."""
    tables, buckets, items, deletions, bucket_size, iterations, expansion = fields
    require(0 < bucket_size <= MAX_BUCKET_SIZE and 0 < iterations <= MAX_ITERATIONS, "Cuckoo filter settings")
    require(expansion <= MAX_EXPANSION and expansion.bit_count() <= 1, "expansion")
    require(0 < tables <= {0: 1, 1: MAX_TABLES}.get(expansion, 64), "number of filters")
    require(buckets.bit_count() == 1 and max(items, deletions) <= MAX_COUNT, "number of buckets or items")
    cuckoo = CuckooFilter(bucket_size, iterations, expansion)
    cuckoo.items, cuckoo.deletions = items, deletions
    return cuckoo, [buckets * bucket_size * expansion**index for index in range(tables)]


class CuckooCodec(RoundTripCodec):
    def read(self, reader: FieldReader, version: int) -> CuckooFilter:
        cuckoo, sizes = cuckoo_from_header([reader.unsigned() for _ in range(7)])
        for size in sizes:
            buckets, data = reader.unsigned(), reader.string()
            require(len(data) == size == buckets * cuckoo.bucket_size, "table size")
            cuckoo.extend(bytearray(data))
        return cuckoo

    def write_in_steps(self, writer: FieldWriter, content: CuckooFilter) -> Iterator[None]:
        write_unsigned(
            writer, len(content.tables), content.tables[0].buckets, content.items, content.deletions
        )
        write_unsigned(writer, content.bucket_size, content.iterations, content.expansion)
        for table in content.tables:
            writer.unsigned(table.buckets)
            yield from writer.string_steps(table.data)

    def memory_bytes(self, content: CuckooFilter) -> int:
        return _OBJECT_BYTES * (1 + len(content.tables)) + content.data_bytes

    def length(self, content: CuckooFilter) -> int:
        return content.items

    def pairs(self, content: CuckooFilter) -> list[bytes]:
        pairs = _pairs(items=content.items, deletions=content.deletions, bucket_size=content.bucket_size)
        pairs += _pairs(max_iterations=content.iterations, expansion=content.expansion)
        for index, table in enumerate(content.tables):
            pairs += [b"filter %d" % index, bytes(table.data)]
        return pairs


class CountMinCodec(RoundTripCodec):
    def read(self, reader: FieldReader, version: int) -> CountMinSketch:
        width, depth, total, data = reader.unsigned(), reader.unsigned(), reader.unsigned(), reader.string()
        require(0 < len(data) == width * depth * COUNTER_BYTES, "number of counters")
        return CountMinSketch(width, depth, min(total, INT64_MAX), bytearray(data))

    def write_in_steps(self, writer: FieldWriter, content: CountMinSketch) -> Iterator[None]:
        write_unsigned(writer, content.width, content.depth, content.total)
        yield from writer.string_steps(content.data)

    def memory_bytes(self, content: CountMinSketch) -> int:
        return _OBJECT_BYTES + len(content.data)

    def length(self, content: CountMinSketch) -> int:
        return content.width * content.depth

    def pairs(self, content: CountMinSketch) -> list[bytes]:
        pairs = _pairs(width=content.width, depth=content.depth, count=content.total)
        return [*pairs, b"counters", bytes(content.data)]


class TopKCodec(RoundTripCodec):
    def read(self, reader: FieldReader, version: int) -> TopK:
        k, width, depth, decay = reader.count(), reader.unsigned(), reader.unsigned(), reader.double()
        data, heap = reader.string(), reader.string()
        require(0 < len(data) == width * depth * BUCKET_BYTES, "number of buckets")
        require(0 < len(heap) == k * HEAP_ENTRY.size and 0.0 < decay <= 1.0, "top-k settings")
        top = TopK(k, width, depth, decay, bytearray(data))
        top.draws = HEAP_ENTRY.unpack_from(heap)[3]
        for position, (fingerprint, _, count, _) in enumerate(HEAP_ENTRY.iter_unpack(heap)):
            name = reader.string()
            require(name.endswith(b"\0"), "item")
            item = name[:-1]
            # Redis cuts items at their first NUL, so that two of them can be equal.
            if top.position_of(item) >= 0 or (not item and fingerprint != fingerprint_of(item)):
                top.restore(position, None, count)
            else:
                top.restore(position, item, count)
        return top

    def write_in_steps(self, writer: FieldWriter, content: TopK) -> Iterator[None]:
        write_unsigned(writer, len(content.items), content.width, content.depth)
        writer.double(content.decay)
        yield from writer.string_steps(content.data)
        heap = bytearray()
        for item, count in zip(content.items, content.counts, strict=True):
            identity = (0, 0) if item is None else (fingerprint_of(item), len(item))
            heap += HEAP_ENTRY.pack(*identity, count, 0 if heap else content.draws)
        writer.string(bytes(heap))
        for item in content.items:
            writer.string((item or b"") + b"\0")

    def memory_bytes(self, content: TopK) -> int:
        each = 40 if content.positions is None else 84
        listed = 16 * len(content.items) + each * content.listed + content.item_bytes
        return 3 * _OBJECT_BYTES + len(content.data) + listed

    def length(self, content: TopK) -> int:
        return content.listed

    def pairs(self, content: TopK) -> list[bytes]:
        pairs = _pairs(k=len(content.items), width=content.width, depth=content.depth, decay=content.decay)
        for item, count in sorted(content.entries()):
            pairs += [b"item " + item, b"%d" % count]
        return [*pairs, b"buckets", bytes(content.data)]


class TDigestCodec(RoundTripCodec):
    """The t-digest codec. The format cannot hold unmerged nodes, so they are saved in order among the merged ones."""

    def read(self, reader: FieldReader, version: int) -> TDigest:
        compression = reader.double()
        require(1 <= compression <= MAX_COMPRESSION, "compression")
        digest = TDigest(int(compression))
        minimum, maximum = reader.double(), reader.double()
        capacity, count, unmerged = reader.unsigned(), reader.count(), reader.unsigned()
        digest.compressions = reader.unsigned()
        require(count <= capacity == digest.capacity and digest.compressions <= MAX_COUNT, "number of nodes")
        digest.total, unmerged_total = reader.double(), reader.double()
        means = [reader.double() for _ in range(count)]
        weights = [reader.double() for _ in range(count)]
        require(all(weight >= 1 and weight.is_integer() for weight in weights), "weight")
        require(sum(weights) == digest.total <= MAX_WEIGHT, "total weight")
        if unmerged or unmerged_total:  # Redis does not merge a sole observation, and saves no node for it
            require(unmerged == unmerged_total == 1 and count == 0, "unmerged nodes")
            means, weights, digest.total = [minimum], [1.0], 1.0
        if means:
            require(all(map(math.isfinite, (minimum, maximum, *means))), "mean")
            require(minimum <= maximum and means == sorted(means), "order of nodes")
            digest.minimum, digest.maximum = minimum, maximum
        digest.replace_nodes(b"".join(map(_NODE.pack, means, weights, strict=True)))
        return digest

    def write(self, writer: FieldWriter, content: TDigest) -> None:
        for value in (float(content.compression), content.minimum, content.maximum):
            writer.double(value)
        write_unsigned(writer, content.capacity, content.count, 0, content.compressions)
        nodes = struct.unpack(f"<{2 * content.count}d", content.nodes())
        for value in (content.total, 0.0, *nodes[::2], *nodes[1::2]):
            writer.double(value)

    def memory_bytes(self, content: TDigest) -> int:
        return 2 * _OBJECT_BYTES + content.memory_bytes()

    def length(self, content: TDigest) -> int:
        return int(content.total)

    def pairs(self, content: TDigest) -> list[bytes]:
        pairs = _pairs(compression=content.compression, min=content.minimum, max=content.maximum)
        return [
            *pairs,
            b"centroids",
            b" ".join(b"%r*%d" % node for node in _NODE.iter_unpack(content.centroids())),
        ]
