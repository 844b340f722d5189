"""The RDB and DUMP format of time series.

Version 8 is written. Version 7 lacks the two IGNORE settings. It is known from one file of RedisTimeSeries 1.8, so
what that file does not show is refused, unless the value itself confirms it.
"""

import struct
from collections.abc import Iterator
from typing import Any, Final

from librt.strings import BytesWriter

from gossamer.base.numbers import INT64_MAX
from gossamer.modules.api import FieldReader, FieldWriter
from gossamer.modules.codecs import RoundTripCodec, require, write_unsigned
from gossamer.modules.timeseries.aggregation import (
    AVG,
    COUNT,
    COUNT_ALL,
    COUNT_NAN,
    FIRST,
    MAX,
    MIN,
    NO_TIME,
    RANGE,
    STD_P,
    TWA,
    Accumulator,
    Buckets,
)
from gossamer.modules.timeseries.chunks import MAX_CHUNK_BYTES, MIN_CHUNK_BYTES, SLACK_BYTES, Chunk, pack
from gossamer.modules.timeseries.labels import label_pairs, pack_labels
from gossamer.modules.timeseries.samples import SAMPLE_BYTES, is_ascending
from gossamer.modules.timeseries.series import POLICIES, Rule, Series, with_one_nan

_UNCOMPRESSED: Final = 1
_COMPRESSED: Final = 2
_COUNTS: Final = (COUNT, COUNT_NAN, COUNT_ALL)
_WORD: Final = 1 << 64


def _natural(reader: FieldReader) -> int:
    value = reader.unsigned()
    require(value <= INT64_MAX, "timestamp or count")
    return value


def _read_area(reader: FieldReader, state: Accumulator) -> None:
    state.total, _, state.value = reader.double(), reader.unsigned(), reader.double()
    _, _, state.since, state.until, _, state.count, _ = (reader.signed() for _ in range(7))


def _read_state(reader: FieldReader, state: Accumulator) -> None:
    state.count = 1  # for the kinds that store no count
    if state.kind == TWA:
        _read_area(reader, state)
    elif state.kind in (MIN, MAX, RANGE):
        state.high, state.low = reader.double(), reader.double()
    elif state.kind in _COUNTS:
        state.count = int(reader.double())
    else:
        state.total = reader.double()
        if state.kind == AVG:
            state.count, state.overflowed = int(reader.double()), bool(reader.unsigned())
        elif state.kind == FIRST:
            state.count = 0 if reader.unsigned() else 1
        elif state.kind >= STD_P:
            state.squares, state.count = reader.double(), reader.unsigned()


def _state_fields(rule: Rule) -> tuple[Any, ...]:
    state = rule.accumulator
    if rule.kind == TWA:
        if rule.start == NO_TIME:
            return 0.0, 0, 0.0, 0, 0, 0, 0, 1, 0, 0
        end = rule.buckets.start_of(rule.start) + rule.buckets.duration
        span = (rule.start, end, state.since, state.until, int(state.since != rule.start))
        return state.total, state.until, state.value, *span, state.count, 0
    if rule.kind in (MIN, MAX, RANGE):
        return state.high, state.low
    if rule.kind in _COUNTS:
        return (float(state.count),)
    if rule.kind == AVG:
        return state.total, float(state.count), int(state.overflowed)
    if rule.kind == FIRST:
        return state.total, int(state.count == 0)
    return (state.total, state.squares, state.count) if rule.kind >= STD_P else (state.total,)


def _read_rule(reader: FieldReader) -> Rule:
    destination, buckets, kind = (
        reader.string(),
        Buckets(_natural(reader), _natural(reader)),
        reader.unsigned(),
    )
    require(buckets.duration > 0 and MIN <= kind <= COUNT_ALL, "compaction rule")
    rule = Rule(destination, kind, buckets)
    rule.start = reader.signed()
    state = Accumulator(kind)
    _read_state(reader, state)
    require(rule.start >= NO_TIME and 0 <= state.count <= INT64_MAX // 2, "open bucket")
    if rule.start != NO_TIME:
        rule.accumulator = state
    return rule


def _write_rule(writer: FieldWriter, rule: Rule) -> None:
    writer.string(rule.destination)
    for field in (rule.buckets.duration, rule.buckets.alignment, rule.kind, rule.start, *_state_fields(rule)):
        if isinstance(field, float):
            writer.double(with_one_nan(field))
        else:
            writer.unsigned(field % _WORD)


def _read_compressed(reader: FieldReader) -> list[Chunk]:
    chunk = Chunk(True, _natural(reader))
    chunk.count, chunk.bits, chunk.first_value = _natural(reader), _natural(reader), reader.signed()
    chunk.first_time, chunk.last_time, chunk.interval = _natural(reader), _natural(reader), _natural(reader)
    chunk.last_value, chunk.leading, chunk.trailing = reader.signed(), _natural(reader), _natural(reader)
    data = reader.string()
    require(
        len(data) == chunk.capacity and 2 * (chunk.count - 1) <= chunk.bits <= 8 * len(data), "chunk size"
    )
    used, spare = divmod(chunk.bits, 8)
    chunk.data = bytearray(data[: used + bool(spare)] + bytes(SLACK_BYTES))
    chunk.data[used] &= (1 << spare) - 1  # Redis leaves the bits of a sample that did not fit
    chunk.allocated = len(chunk.data)
    return [chunk] if chunk.count else []


def _read_uncompressed(reader: FieldReader) -> list[Chunk]:
    _, count, capacity, data = reader.unsigned(), reader.unsigned(), reader.unsigned(), reader.string()
    require(count * SAMPLE_BYTES <= len(data) == capacity, "chunk size")
    return pack(data, 0, count, False, capacity)


def _write_chunk(writer: FieldWriter, chunk: Chunk) -> None:
    if chunk.compressed:
        write_unsigned(writer, chunk.capacity, chunk.count, chunk.bits, int(chunk.first_value) % _WORD)
        write_unsigned(writer, chunk.first_time, chunk.last_time, chunk.interval)
        write_unsigned(writer, int(chunk.last_value) % _WORD, chunk.leading, chunk.trailing)
    else:
        write_unsigned(writer, chunk.first_time, chunk.count, chunk.capacity)
    content = BytesWriter()
    chunk.write_content(content)
    writer.string(content.getvalue().ljust(chunk.capacity, b"\0"))


class SeriesCodec(RoundTripCodec):
    def read(self, reader: FieldReader, version: int) -> Series:
        series = Series(reader.string())
        series.retention, series.chunk_size = _natural(reader), reader.unsigned()
        options = reader.unsigned()
        series.compressed = not options & _UNCOMPRESSED
        last_time, last_value, count = reader.unsigned(), reader.double(), reader.unsigned()
        series.policy = reader.unsigned()
        require(
            MIN_CHUNK_BYTES <= series.chunk_size <= MAX_CHUNK_BYTES and series.chunk_size % 8 == 0,
            "chunk size",
        )
        require(series.policy < len(POLICIES), "duplicate policy")
        series.source = reader.string() if reader.unsigned() else None
        if version != 7:
            series.ignore_time, series.ignore_value = _natural(reader), reader.double()
        series.labels = pack_labels([(reader.string(), reader.string()) for _ in range(reader.count())])
        rule_count = reader.count()
        if version == 7:
            require(options in (_COMPRESSED, _UNCOMPRESSED), "options")
            if rule_count or series.source is not None or series.policy:
                raise reader.unsupported(
                    "compaction rules and DUPLICATE_POLICY are not supported in encoding version 7"
                )
        series.rules = [_read_rule(reader) for _ in range(rule_count)]
        for _ in range(reader.count()):
            for chunk in _read_compressed(reader) if series.compressed else _read_uncompressed(reader):
                require(is_ascending(chunk.samples_until(INT64_MAX), series.last_time()), "order of samples")
                series.add_chunk(chunk)
        if version == 7 and not series.compressed:
            require(series.count == count, "number of samples")
            require(
                not count or (series.last_time(), series.last_value()) == (last_time, last_value),
                "last sample",
            )
        return series

    def write_in_steps(self, writer: FieldWriter, content: Series) -> Iterator[None]:
        writer.string(content.name)
        encoding = _COMPRESSED if content.compressed else _UNCOMPRESSED
        write_unsigned(writer, content.retention, content.chunk_size, encoding, max(content.last_time(), 0))
        writer.double(content.last_value())
        write_unsigned(writer, content.count, content.policy, int(content.source is not None))
        if content.source is not None:
            writer.string(content.source)
        writer.unsigned(content.ignore_time)
        writer.double(content.ignore_value)
        labels = label_pairs(content.labels)
        writer.unsigned(len(labels))
        for name, value in labels:
            writer.string(name)
            writer.string(value)
        writer.unsigned(len(content.rules))
        for rule in content.rules:
            _write_rule(writer, rule)
        chunks = content.reported_chunks()
        writer.unsigned(len(chunks))
        for chunk in chunks:
            _write_chunk(writer, chunk)
            yield None

    def copy(self, content: Series) -> Series:
        series: Series = super().copy(content)
        series.source, series.rules = None, []
        return series

    def memory_bytes(self, content: Series) -> int:
        return content.memory_bytes()

    def length(self, content: Series) -> int:
        return content.count

    def linked_keys(self, content: Series) -> list[bytes]:
        sources = [] if content.source is None else [content.source]
        return sources + [rule.destination for rule in content.rules]

    def pairs(self, content: Series) -> list[bytes]:
        """The settings, labels and samples. Rules are left out, since Redis's DUMP omits them."""
        pairs = [b"retention", b"%d" % content.retention, b"duplicate_policy", POLICIES[content.policy]]
        pairs += [b"ignore", b"%d %r" % (content.ignore_time, content.ignore_value)]
        for name, text in label_pairs(content.labels):
            pairs += [b"label " + name, text]
        for time, value in struct.iter_unpack("<qd", content.read(0, INT64_MAX)):
            pairs += [b"%d" % time, b"%r" % value]
        return pairs
