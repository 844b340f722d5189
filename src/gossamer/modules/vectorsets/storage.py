"""Vector sets in RDB files, as inferred from dumps of Redis 8.8. A float in an integer field is stored as its 32 bits.

dimensions, count, M << 8 | quantization, flags, [input dimensions, projection matrix]
each element: name, [attributes], vector, number of integers that follow:
    id, layout << 24 | level
    each layer: links, capacity, the id of each neighbor, [longest distance << 32 | its position]
    peak << 32 | norm

`norm` is the vector's original length. `peak` is the component that 127 stands for in an INT8 vector.
"""

import copy
import struct
from array import array
from collections.abc import Iterator
from hashlib import sha1
from typing import Final

import numpy as np

from gossamer.modules.api import Codec, FieldReader, FieldWriter
from gossamer.modules.vectorsets.graph import MAX_LEVEL, MAX_M, MIN_M, ROW, Graph
from gossamer.modules.vectorsets.sets import VectorSet
from gossamer.modules.vectorsets.vectors import BINARY, INT8, MAX_DIMENSIONS, QUANTIZATION_NAMES, Encoded

_HAS_PROJECTION: Final = 1
_HAS_ATTRIBUTES: Final = 2
_LAYOUT: Final = 1  # layout 0, which is also read, lacks the longest-link field
_TWO_FLOATS: Final = struct.Struct("<ff")


def _read_header(reader: FieldReader) -> tuple[VectorSet, int, bool]:
    dimensions, count, settings, flags = (
        reader.unsigned(),
        reader.count(),
        reader.unsigned(),
        reader.unsigned(),
    )
    m, quantization = divmod(settings, 256)
    if quantization > BINARY or flags > _HAS_PROJECTION | _HAS_ATTRIBUTES:
        raise reader.unsupported("a vector set with an unknown quantization or flag")
    if not (count and 0 < dimensions <= MAX_DIMENSIONS and MIN_M <= m <= MAX_M):
        raise reader.fail("Invalid size or M of a vector set")
    projection = None
    if flags & _HAS_PROJECTION:
        inputs, matrix = reader.unsigned(), reader.string()
        if not inputs or len(matrix) != 4 * inputs * dimensions:
            raise reader.fail("Invalid projection of a vector set")
        projection = np.frombuffer(matrix, "<f4").reshape(dimensions, inputs)
    return VectorSet(dimensions, quantization, m, projection), count, bool(flags & _HAS_ATTRIBUTES)


def _neighbor_ids(reader: FieldReader, numbers: array[int]) -> list[array[int]]:
    layout, top = divmod(numbers[1], 1 << 24)
    if layout > _LAYOUT:
        raise reader.unsupported("a vector set with a newer layout of links")
    layers = []
    at = 2
    for _ in range(min(top, MAX_LEVEL) + 1):
        layers.append(numbers[at + 2 : at + 2 + numbers[at]])
        at += 2 + numbers[at] + layout
    if at != len(numbers) - 1 or top > MAX_LEVEL or max(map(len, layers)) > 4 * MAX_M:
        raise reader.fail("Invalid links in a vector set")
    return layers


def _link(reader: FieldReader, graph: Graph, rows: dict[int, int], neighbors: list[list[array[int]]]) -> None:
    """Create the graph's links. Each is created at the lower-numbered row, and checked against the other row's list."""
    for row, layers in enumerate(neighbors):
        probe = graph.probe_of(row)
        for layer, ids in zip(graph.layers, layers, strict=False):
            others = {rows.get(each, -1) for each in ids}
            later = [other for other in others if other > row and other in layer]
            if len(others) != len(ids) or others.difference(later) != {hit & ROW for hit in layer[row]}:
                raise reader.fail("A link in a vector set is repeated or not mutual")
            if later:
                for hit in graph.measure(probe, np.array(later)).tolist():
                    graph.link(layer, row, hit)
        layers.clear()


class VectorSetCodec(Codec):
    def read(self, reader: FieldReader, version: int) -> VectorSet:
        content, count, has_attributes = _read_header(reader)
        vectors = content.vectors
        rows: dict[int, int] = {}
        neighbors = []
        for row in range(count):
            name = reader.string()
            attributes = reader.string() if has_attributes else b""
            code = np.frombuffer(reader.string(), vectors.codes.dtype)
            numbers = array("Q", [reader.unsigned() for _ in range(reader.count())])
            if len(code) != vectors.codes.shape[1] or name in content.rows or numbers[0] in rows:
                raise reader.fail("An element of a vector set is repeated or has the wrong size")
            if vectors.quantization == BINARY and int(code[-1]) >> (vectors.dimensions % 64 or 64):
                raise reader.fail("A binary vector has more bits than dimensions")
            norm, peak = _TWO_FLOATS.unpack(numbers[-1].to_bytes(8, "little"))
            # Without INT8, Redis writes arbitrary bits as the peak.
            content.append(
                name, Encoded(code, norm, peak if vectors.quantization == INT8 else 0.0), attributes
            )
            rows[numbers[0]] = row
            neighbors.append(_neighbor_ids(reader, numbers))
            for level in range(len(neighbors[-1])):
                content.graph.enter(row, level)
        with np.errstate(all="ignore"):
            _link(reader, content.graph, rows, neighbors)
        return content

    def write_in_steps(self, writer: FieldWriter, content: VectorSet) -> Iterator[None]:
        vectors, graph = content.vectors, content.graph
        flags = _HAS_PROJECTION * (content.projection is not None) | _HAS_ATTRIBUTES * bool(
            content.attribute_count
        )
        for number in (vectors.dimensions, vectors.count, graph.m << 8 | vectors.quantization, flags):
            writer.unsigned(number)
        if content.projection is not None:
            writer.unsigned(content.input_dimensions())
            writer.string(content.projection.tobytes())
        for row, name in enumerate(content.names):
            code, norm, peak = vectors.get(row)
            writer.string(name)
            if content.attribute_count:
                writer.string(content.attributes[row])
            writer.string(code.tobytes())
            layers = graph.links_of(row)
            numbers = [row + 1, _LAYOUT << 24 | len(layers) - 1]
            for level, hits in enumerate(map(sorted, layers)):
                numbers += (len(hits), max(len(hits), graph.capacity(level)))
                numbers += [(hit & ROW) + 1 for hit in hits]
                numbers.append(hits[-1] & ~ROW | len(hits) - 1 if hits else 0)
            numbers.append(int.from_bytes(_TWO_FLOATS.pack(norm, peak), "little"))
            for number in (len(numbers), *numbers):
                writer.unsigned(number)
            yield None

    def memory_bytes(self, content: VectorSet) -> int:
        return content.memory_bytes()

    def length(self, content: VectorSet) -> int:
        return len(content.names)

    def copy(self, content: VectorSet) -> VectorSet:
        vectors = content.vectors
        clone = VectorSet(vectors.dimensions, vectors.quantization, content.graph.m, content.projection)
        for row, name in enumerate(content.names):
            clone.append(name, vectors.get(row), content.attributes[row])
        clone.graph.layers = copy.deepcopy(content.graph.layers)
        clone.graph.links = content.graph.links
        return clone

    def pairs(self, content: VectorSet) -> list[bytes]:
        """The settings and elements, without the graph, which differs between servers that hold the same elements."""
        vectors = content.vectors
        pairs = [b"quant-type", QUANTIZATION_NAMES[vectors.quantization], b"hnsw-m", b"%d" % content.graph.m]
        if content.projection is not None:
            pairs += (b"projection-sha1", sha1(content.projection.tobytes()).hexdigest().encode())
        pattern = b",".join([b"%.9g"] * vectors.dimensions)
        with np.errstate(all="ignore"):
            for name, row in sorted(content.rows.items()):
                pairs += (b"vector:" + name, pattern % tuple(vectors.decode(row).tolist()))
                if content.attributes[row]:
                    pairs += (b"attributes:" + name, content.attributes[row])
        return pairs
