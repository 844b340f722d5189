"""Strings in RDB. A string is plain `bytes`, not a `Value` object, so writers handle it directly."""

from typing import final

from mypy_extensions import i64

from gossamer.base.limits import Limits
from gossamer.datatypes.value import Value
from gossamer.rdb.format import (
    TYPE_BITMAP,
    TYPE_STRING,
    VERSION_WITH_BITMAPS,
)
from gossamer.rdb.input import Input
from gossamer.rdb.types.bitmaps import read_bitmap
from gossamer.rdb.value_type import Form, ValueType


@final
class StringType(ValueType):
    def __init__(self) -> None:
        forms = [Form(TYPE_STRING, "string"), Form(TYPE_BITMAP, "compressed bitmap", VERSION_WITH_BITMAPS)]
        super().__init__(b"string", 0, "STRLEN", "bytes", forms)

    def read(self, source: Input, type_byte: i64, is_valkey: bool, limits: Limits) -> bytes | Value:
        if type_byte == TYPE_BITMAP:
            return read_bitmap(source, limits.proto_max_bulk_len_bytes)
        return source.string()

    def skip(self, source: Input, type_byte: i64, is_valkey: bool) -> None:
        if type_byte == TYPE_BITMAP:
            source.length()
        source.skip_string()
