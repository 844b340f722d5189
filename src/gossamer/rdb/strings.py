"""Strings in RDB. A string is plain bytes and no Value, so writers handle it directly."""

from typing import final

from mypy_extensions import i64

from gossamer.base.limits import Limits
from gossamer.datatypes.value import Value
from gossamer.rdb.format import (
    TYPE_STRING,
)
from gossamer.rdb.input import Input
from gossamer.rdb.value_type import Form, ValueType


@final
class StringType(ValueType):
    def __init__(self) -> None:
        super().__init__(b"string", 0, "STRLEN", "bytes", [Form(TYPE_STRING, "string")])

    def read(self, source: Input, type_byte: i64, is_valkey: bool, limits: Limits) -> bytes | Value:
        return source.string()

    def skip(self, source: Input, type_byte: i64, is_valkey: bool) -> None:
        source.skip_string()
