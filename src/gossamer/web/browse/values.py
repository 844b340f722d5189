"""The routes of the data browser's value pane, which shows one key.

A "cell" is a string as the page sends and receives it: a JSON object with its text (ops/browse/text.py).
"""

from __future__ import annotations

from typing import Final

from gossamer.ops.browse import values
from gossamer.ops.browse.text import Document, size_of
from gossamer.web.browse.parameters import Parameters, Route


def describe(given: Parameters) -> Document:
    request = values.PageRequest(
        given.text("position"),
        given.pattern(),
        given.flag("descending"),
        given.text("path", "$"),
        given.flag("confirmed"),
    )
    with given.key() as key:
        return values.describe(key, request)


def element(given: Parameters) -> Document:
    with given.key() as key:
        data = values.read_element(key, given.text("type"), given.cell("name"), given.flag("confirmed"))
    return values.whole_value(data, size_of(data))


def decode(given: Parameters) -> Document:
    """Decode bytes that the page already has: a member, a field of a stream entry, or a message."""
    data = given.cell("value")
    return values.whole_value(data, max(len(data), given.integer("size")))


def editable(given: Parameters) -> Document:
    with given.key() as key:
        return values.editable(key, given.text("type"), given.cell("name"))


def group(given: Parameters) -> Document:
    with given.key() as key:
        return values.stream_group(key, given.name("group"), given.text("position"))


def vector(given: Parameters) -> Document:
    with given.key() as key:
        return values.vector(key, given.cell("name"))


ROUTES: Final[dict[str, Route]] = {
    "value": describe,
    "value/element": element,
    "value/decode": decode,
    "value/editable": editable,
    "value/group": group,
    "value/vector": vector,
}
