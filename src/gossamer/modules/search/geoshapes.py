"""The option of a GEOSHAPE field: its coordinate system. Needs no pip extra, so command-line tools can use it."""

from typing import Any, Final

from gossamer.base.lazy import Lazy
from gossamer.modules.api import FieldReader, FieldWriter
from gossamer.modules.search.arguments import Arguments

SYSTEMS: Final = (b"FLAT", b"SPHERICAL")  # in the order of their numbers in RDB files
INDEX_CLASS: Final = Lazy("search.indexing.shape_index:ShapeIndex")
INDEX_CLASS.extra = "search"


def parse_options(args: Arguments) -> bytes:
    return next((system for system in SYSTEMS if args.accept(system)), b"SPHERICAL")


def options_arguments(system: bytes) -> list[bytes]:
    return [system]


def describe(system: bytes) -> list[bytes | int | float]:
    return [b"coord_system", system]


def save_options(system: bytes, writer: FieldWriter, multi: bool) -> None:
    writer.unsigned(SYSTEMS.index(system))


def load_options(reader: FieldReader) -> bytes:
    number = reader.unsigned()
    if number >= len(SYSTEMS):
        raise reader.unsupported(f"coordinate system {number}")
    return SYSTEMS[number]


def new_index(field: Any) -> Any:
    return INDEX_CLASS.get()(field.options == b"SPHERICAL")
