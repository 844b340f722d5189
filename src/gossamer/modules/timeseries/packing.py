"""Packs a small time series into one byte string: the settings, the compaction rules, then the chunks.

The series is kept in this form between commands (see datatypes/module_packing.py).
"""

from typing import Final, final

from librt.strings import BytesWriter, write_f64_le, write_i64_le
from mypy_extensions import i64

from gossamer.datatypes.module_packing import Fields, Packer, write_string
from gossamer.modules.timeseries.aggregation import Buckets
from gossamer.modules.timeseries.chunks import Chunk
from gossamer.modules.timeseries.series import Rule, Series

SMALL_BYTES: Final = 7168  # as Series.memory_bytes() counts

_COMPRESSED: Final = 1
_HAS_SOURCE: Final = 2
_POLICY_SHIFT: Final = 2
_CHUNK_SIZE_SHIFT: Final = 8
_RULES_SHIFT: Final = 32


def _pack_rule(rule: Rule, out: BytesWriter) -> None:
    write_string(out, rule.destination)
    write_i64_le(out, rule.kind)
    write_i64_le(out, rule.buckets.duration)
    write_i64_le(out, rule.buckets.alignment)
    write_i64_le(out, rule.start)
    state = rule.accumulator
    write_i64_le(out, state.count)
    write_f64_le(out, state.total)
    write_f64_le(out, state.squares)
    write_f64_le(out, state.low)
    write_f64_le(out, state.high)
    write_i64_le(out, int(state.overflowed))
    write_i64_le(out, state.since)
    write_i64_le(out, state.until)
    write_f64_le(out, state.value)


def _unpack_rule(fields: Fields) -> Rule:
    rule = Rule(fields.string(), fields.number(), Buckets(fields.number(), fields.number()))
    rule.start = fields.number()
    state = rule.accumulator
    state.count = fields.number()
    state.total = fields.double()
    state.squares = fields.double()
    state.low = fields.double()
    state.high = fields.double()
    state.overflowed = fields.number() != 0
    state.since = fields.number()
    state.until = fields.number()
    state.value = fields.double()
    return rule


def _pack_chunk(chunk: Chunk, out: BytesWriter) -> None:
    write_i64_le(out, chunk.capacity)
    write_i64_le(out, chunk.bits << 16 | chunk.leading << 8 | chunk.trailing)
    write_i64_le(out, chunk.count)
    write_i64_le(out, chunk.first_time)
    write_i64_le(out, chunk.last_time)
    write_i64_le(out, chunk.first_value)
    write_i64_le(out, chunk.last_value)
    write_i64_le(out, chunk.interval)
    chunk.write_content(out)


def _unpack_chunk(fields: Fields, compressed: bool) -> Chunk:
    chunk = Chunk(compressed, fields.number())
    widths = fields.number()
    chunk.bits = widths >> 16
    chunk.leading = widths >> 8 & 0xFF
    chunk.trailing = widths & 0xFF
    chunk.count = fields.number()
    chunk.first_time = fields.number()
    chunk.last_time = fields.number()
    chunk.first_value = fields.number()
    chunk.last_value = fields.number()
    chunk.interval = fields.number()
    chunk.leave_in(fields.data, fields.at)
    fields.at += chunk.used_bytes()
    return chunk


@final
class SeriesPacker(Packer):
    def is_small(self, content: Series) -> bool:
        return content.memory_bytes() <= SMALL_BYTES

    def pack(self, content: Series, out: BytesWriter) -> None:
        write_string(out, content.name)
        write_string(out, content.labels)
        source = content.source
        settings: i64 = i64(len(content.rules)) << _RULES_SHIFT | i64(content.chunk_size) << _CHUNK_SIZE_SHIFT
        settings |= i64(content.policy) << _POLICY_SHIFT
        if content.compressed:
            settings |= _COMPRESSED
        if source is not None:
            settings |= _HAS_SOURCE
        write_i64_le(out, settings)
        write_i64_le(out, content.retention)
        write_i64_le(out, content.ignore_time)
        write_f64_le(out, content.ignore_value)
        if source is not None:
            write_string(out, source)
        for rule in content.rules:
            _pack_rule(rule, out)
        for chunk in content.chunks:
            _pack_chunk(chunk, out)

    def unpack(self, fields: Fields) -> Series:
        series = Series(fields.string())
        series.labels = fields.string()
        settings = fields.number()
        series.compressed = settings & _COMPRESSED != 0
        series.policy = (settings & 0xFF) >> _POLICY_SHIFT
        series.chunk_size = settings >> _CHUNK_SIZE_SHIFT & 0xFFFFFF
        series.retention = fields.number()
        series.ignore_time = fields.number()
        series.ignore_value = fields.double()
        if settings & _HAS_SOURCE:
            series.source = fields.string()
        for _ in range(settings >> _RULES_SHIFT):
            series.rules.append(_unpack_rule(fields))
        while fields.has_more():
            series.add_chunk(_unpack_chunk(fields, series.compressed))
        return series

    def settle(self, content: Series) -> None:
        for chunk in content.chunks:
            chunk.fetch()
