"""The routes of the data browser's value pane, which shows one key.

A "cell" is a string as the page sends and receives it: a JSON object with its text (ops/browse/text.py).
"""

from __future__ import annotations

from typing import Final

from gossamer.ops.browse import values
from gossamer.ops.browse.editing import pending
from gossamer.ops.browse.scans.name_search import NameSearch
from gossamer.ops.browse.source import Key, SourceRouter
from gossamer.ops.browse.text import Document
from gossamer.ops.browse.whole_elements import CellAddress, cell_page, read_cell
from gossamer.web.browse.parameters import Parameters, Route


def page_request(given: Parameters) -> values.PageRequest:
    return values.PageRequest(
        given.text("position"),
        NameSearch(given.text("search")) if given.text("search") else None,
        given.flag("descending"),
        given.text("path", "$"),
        given.flag("confirmed"),
    )


def describe(given: Parameters) -> Document:
    with given.key() as key:
        return values.describe(key, page_request(given))


def cell_address(given: Parameters) -> CellAddress:
    return CellAddress(
        given.text("type"),
        given.cell("name"),
        given.text("name_checksum"),
        page_request(Parameters(given.workspace, given.typed("page", {}))),
        -1 if given.flag("is_name") else given.integer("column"),
        given.text("checksum"),
        given.flag("confirmed"),
    )


def element(given: Parameters) -> Document:
    with given.key() as key:
        return cell_page(key, cell_address(given), given.integer("offset"))


def download(given: Parameters) -> bytes:
    """The bytes of an element, through a connection that does not clip them."""
    given.source().check_ready()
    with SourceRouter(given.source()) as router:
        return read_cell(Key(router, given.database(), given.name("key")), cell_address(given))


def decode(given: Parameters) -> Document:
    """Decode bytes that the page already has: a member, a field of a stream entry, or a message."""
    data = given.cell("value")
    return values.whole_value(data, max(len(data), given.integer("size")))


def editable(given: Parameters) -> Document:
    with given.key() as key:
        return values.editable(key, given.text("type"), given.cell("name"))


def group(given: Parameters) -> Document:
    with given.key() as key:
        return pending.stream_group(key, given.name("group"), given.text("position"))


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
