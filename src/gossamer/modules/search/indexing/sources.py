"""Reading the fields of a hash or a JSON document, and converting them to what an index stores."""

import math
from importlib import import_module
from typing import Any, Final, final

from gossamer.base.errors import CommandError
from gossamer.datatypes.geo import encode
from gossamer.datatypes.hashes import Hash
from gossamer.datatypes.module_values import ModuleValue
from gossamer.modules.search.arguments import number_or_nan
from gossamer.modules.search.queries.syntax import is_valid_coordinate
from gossamer.modules.search.schema import NUMERIC, TAG, Field

_json: Final[list[Any]] = []


def json_reader() -> Any:
    """The JSON module's reader. It is imported on first use, because an index of hashes does not need it."""
    if not _json:
        _json.append(import_module("gossamer.modules.json.reader"))
    return _json[0]


def is_document(value: object, on_json: bool) -> bool:
    if on_json:
        return isinstance(value, ModuleValue) and value.data_type.name == b"ReJSON-RL"
    return isinstance(value, Hash)


@final
class Source:
    """Reads the fields of a hash or a JSON document: a value for which is_document() holds."""

    def __init__(self, value: object) -> None:
        self.hash: Hash | None = value if isinstance(value, Hash) else None
        self.reader: Any = json_reader().Reader(value.content) if isinstance(value, ModuleValue) else None

    def matches(self, path: bytes) -> list[bytes]:
        """The value of a hash field, or the JSON text of each match of a path."""
        if self.hash is not None:
            value = self.hash.get(path)
            return [] if value is None else [value]
        texts: list[bytes] = self.reader.texts(json_reader().compile_path(path))
        return texts

    def first(self, path: bytes | None) -> bytes | None:
        """The first match as plain text."""
        if path is None:
            return None
        found = self.matches(path)
        if not found:
            return None
        return found[0] if self.hash is not None else plain(found[0])


def plain(text: bytes) -> bytes | None:
    """A JSON value as a reply shows it: strings without quotes, booleans as 1 and 0."""
    if text[0] == ord('"'):
        if text.find(b"\\") < 0:
            return text[1:-1]
        decoded: str = json_reader().loads(text)
        return decoded.encode()
    if text == b"null":
        return None
    if text == b"true" or text == b"false":
        return b"1" if text == b"true" else b"0"
    return text[:-2] if text.endswith(b".0") else text


def json_scalars(field: Field, texts: list[bytes], converts: bool) -> list[bytes]:
    """The values of a TEXT, TAG, NUMERIC or GEO field in the form that a hash would have.

    With `converts`, a scalar of another JSON type is read as its text.
    """
    if len(texts) == 1 and texts[0].startswith(b"["):
        texts = [json_reader().dumps(item) for item in json_reader().loads(texts[0])]
    starts = b'"-0123456789' if converts else b"-0123456789" if field.kind == NUMERIC else b'"'
    values: list[bytes] = []
    for text in texts:
        value = plain(text)
        if value is None:
            continue
        if (converts or field.kind == TAG) and (text == b"true" or text == b"false"):
            value = text
        elif text[0] not in starts:
            raise CommandError(b"Invalid JSON type for a " + field.kind + b" field: " + text[:64])
        values.append(value)
    return values


def tags_of(field: Field, values: list[bytes]) -> list[bytes]:
    if field.separator:
        values = [tag.strip() for value in values for tag in value.split(field.separator)]
    return [tag for tag in values if tag or field.index_empty]


def number_of(value: bytes) -> float:
    number = number_or_nan(value)
    if math.isnan(number):
        raise CommandError(b"Invalid numeric value: '" + value[:64] + b"'")
    return number


def vector_in(text: str) -> list[float]:
    """The elements of a vector that is written as a string, such as "[1, 0.5]"."""
    words = text.encode().strip().removeprefix(b"[").removesuffix(b"]").split(b",")
    return [number_of(word.strip()) for word in words if word.strip()]


def geohash_of(value: bytes) -> float:
    numbers = [number_or_nan(word) for word in value.replace(b",", b" ", 1).split(None, 2)]
    if len(numbers) != 2 or not is_valid_coordinate(numbers[0], numbers[1]):
        raise CommandError(b"Invalid geo coordinates: '" + value[:64] + b"'")
    return float(encode(numbers[0], numbers[1]))
