"""Reads the whole of a cell of which a collection's page showed only the beginning.

A position may hold another element by now, and a long member has no short address. So the page names what it showed by
a checksum, and other bytes are refused.
"""

from __future__ import annotations

from dataclasses import dataclass

from gossamer.ops.browse.editing.versions import version_of
from gossamer.ops.browse.elements import Collection, size_of_key
from gossamer.ops.browse.source import Key
from gossamer.ops.browse.text import BrowseError, Clipped, Document, size_of
from gossamer.ops.browse.values import COLLECTIONS, PageRequest, bytes_page, read_element, whole_value


@dataclass(frozen=True)
class CellAddress:
    kind: str
    name: bytes
    name_checksum: str  # instead of a name that was not shown whole; it is then looked for on `page`
    page: PageRequest
    column: int  # the index among the element's values; -1 for its name
    checksum: str  # empty for the current value, whatever it is
    confirmed: bool


def gone() -> BrowseError:
    return BrowseError("This element has changed or moved since it was shown. Reload the key.")


def name_on_page(key: Key, address: CellAddress) -> bytes:
    kind, page = address.kind, address.page
    if kind not in COLLECTIONS:
        raise BrowseError(f"A {kind} has no elements.")
    collection = Collection(key, kind, size_of_key(key, kind), page.confirmed, page.search, page.descending)
    for element in collection.page(page.position).elements:
        if version_of(element.name) == address.name_checksum:
            return element.name
    raise gone()


def read_cell(key: Key, address: CellAddress) -> bytes:
    """The bytes, which the key's connection may have clipped."""
    name = name_on_page(key, address) if address.name_checksum else address.name
    data: bytes | None
    if address.column < 0:
        data = name
    elif isinstance(name, Clipped):
        raise BrowseError("The name of this element is too long to read its value here.")
    elif address.kind == "stream":
        fields = [each for _, entry in key.call("XRANGE", name, name, "COUNT", 1) for each in entry]
        data = fields[address.column] if address.column < len(fields) else None
    elif address.kind == "vectorset":
        data = key.call("VGETATTR", name)
    else:
        data = read_element(key, address.kind, name, address.confirmed)
    if data is None or address.checksum not in ("", version_of(data)):
        raise gone()
    return data


def page_at(data: bytes, offset: int) -> Document:
    """A page of bytes that were read already. The first one has them decoded."""
    page = bytes_page(data[offset:], offset, size_of(data)) if offset else whole_value(data, size_of(data))
    return page | {"size": size_of(data)}


def cell_page(key: Key, address: CellAddress, offset: int) -> Document:
    """A page of the cell. The pages end where the connection clips it."""
    data = read_cell(key, address)
    page = page_at(data, offset)
    is_last = page["next"] is None or len(data) - int(page["next"]) < 4 * isinstance(data, Clipped)
    return page | {"checksum": version_of(data), "next": None if is_last else page["next"]}
