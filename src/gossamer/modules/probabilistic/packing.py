"""Packs small values of the probabilistic types into flat bytes (see datatypes/module_packing.py)."""

from typing import Final, final

from librt.strings import BytesWriter, write_f64_le, write_i64_le

from gossamer.datatypes.module_packing import Fields, Packer, write_buffer, write_string
from gossamer.modules.probabilistic.bloom import BloomFilter, Layer
from gossamer.modules.probabilistic.count_min import CountMinSketch
from gossamer.modules.probabilistic.cuckoo import CuckooFilter
from gossamer.modules.probabilistic.t_digest import TDigest
from gossamer.modules.probabilistic.top_k import SMALL_K, TopK

SMALL_BYTES: Final = 6144
SMALL_NODES: Final = 128  # for t-digests; low, because each read of a packed digest recomputes its centroids


@final
class BloomPacker(Packer):
    def is_small(self, content: BloomFilter) -> bool:
        return content.data_bytes <= SMALL_BYTES

    def pack(self, content: BloomFilter, out: BytesWriter) -> None:
        write_i64_le(out, content.flags)
        write_i64_le(out, content.expansion)
        for layer in content.layers:
            write_i64_le(out, layer.capacity)
            write_f64_le(out, layer.error)
            write_i64_le(out, layer.hashes)
            write_i64_le(out, layer.bits)
            write_buffer(out, layer.data)
            write_i64_le(out, layer.items)

    def unpack(self, fields: Fields) -> BloomFilter:
        bloom = BloomFilter(fields.number(), fields.number())
        while fields.has_more():
            layer = Layer(fields.number(), fields.double(), fields.number(), fields.number(), fields.buffer())
            layer.items = fields.number()
            bloom.extend(layer)
        return bloom


@final
class CuckooPacker(Packer):
    def is_small(self, content: CuckooFilter) -> bool:
        return content.data_bytes <= SMALL_BYTES

    def pack(self, content: CuckooFilter, out: BytesWriter) -> None:
        write_i64_le(out, content.bucket_size)
        write_i64_le(out, content.iterations)
        write_i64_le(out, content.expansion)
        write_i64_le(out, content.items)
        write_i64_le(out, content.deletions)
        for table in content.tables:
            write_buffer(out, table.data)

    def unpack(self, fields: Fields) -> CuckooFilter:
        cuckoo = CuckooFilter(fields.number(), fields.number(), fields.number())
        cuckoo.items = fields.number()
        cuckoo.deletions = fields.number()
        while fields.has_more():
            cuckoo.extend(fields.buffer())
        return cuckoo


@final
class CountMinPacker(Packer):
    def is_small(self, content: CountMinSketch) -> bool:
        return len(content.data) <= SMALL_BYTES

    def pack(self, content: CountMinSketch, out: BytesWriter) -> None:
        write_i64_le(out, content.width)
        write_i64_le(out, content.depth)
        write_i64_le(out, content.total)
        write_buffer(out, content.data)

    def unpack(self, fields: Fields) -> CountMinSketch:
        return CountMinSketch(fields.number(), fields.number(), fields.number(), fields.buffer())


@final
class TopKPacker(Packer):
    def is_small(self, content: TopK) -> bool:
        return len(content.items) <= SMALL_K and len(content.data) + content.item_bytes <= SMALL_BYTES

    def pack(self, content: TopK, out: BytesWriter) -> None:
        write_i64_le(out, len(content.items))
        write_i64_le(out, content.width)
        write_i64_le(out, content.depth)
        write_f64_le(out, content.decay)
        write_buffer(out, content.data)
        write_i64_le(out, content.draws)
        for position, item in enumerate(content.items):
            write_i64_le(out, content.counts[position] * 2 + int(item is not None))
            if item is not None:
                write_string(out, item)

    def unpack(self, fields: Fields) -> TopK:
        top = TopK(fields.number(), fields.number(), fields.number(), fields.double(), fields.buffer())
        top.draws = fields.number()
        for position in range(len(top.items)):
            marked = fields.number()
            top.restore(position, fields.string() if marked & 1 else None, marked >> 1)
        return top


@final
class TDigestPacker(Packer):
    def is_small(self, content: TDigest) -> bool:
        return content.count <= SMALL_NODES

    def pack(self, content: TDigest, out: BytesWriter) -> None:
        write_i64_le(out, content.compression)
        write_string(out, content.sorted_nodes)
        write_buffer(out, content.pending)
        write_i64_le(out, content.count)
        write_f64_le(out, content.minimum)
        write_f64_le(out, content.maximum)
        write_f64_le(out, content.total)
        write_i64_le(out, content.compressions)
        write_i64_le(out, content.merged_count)
        write_f64_le(out, content.merged_total)

    def unpack(self, fields: Fields) -> TDigest:
        digest = TDigest(fields.number())
        digest.sorted_nodes = fields.string()
        digest.pending = fields.buffer()
        digest.count = fields.number()
        digest.minimum = fields.double()
        digest.maximum = fields.double()
        digest.total = fields.double()
        digest.compressions = fields.number()
        digest.merged_count = fields.number()
        digest.merged_total = fields.double()
        return digest
