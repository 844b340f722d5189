"""The data browser's routes that change data. Each is refused unless its data source is writable.

A "cell" is a string as the page sends and receives it: a JSON object with its text (ops/browse/text.py).
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from gossamer.ops.browse.editing import changes, pending
from gossamer.ops.browse.source import Key
from gossamer.ops.browse.text import BrowseError, Document
from gossamer.web.browse.parameters import Parameters, Route


def of_key(change: Callable[[Key, Parameters], Document | None]) -> Route:
    def route(given: Parameters) -> Document:
        with given.source().changing(), given.key() as key:
            result = change(key, given)
        given.workspace.key_changed(key.db_index, key.name)
        if given.values.get("to") is not None:
            given.workspace.key_changed(key.db_index, given.name("to"))
        return result or {}

    return route


def shown(given: Parameters) -> changes.Shown:
    neighbors = given.typed("neighbors", {})
    if len(neighbors) > 2 or not all(index.isascii() and index.isdigit() for index in neighbors):
        raise BrowseError("The parameter neighbors must have at most two indexes.")
    versions = [(index.encode(), str(version)) for index, version in neighbors.items()]
    return changes.Shown(given.text("type"), given.text("version"), versions, given.flag("confirmed"))


def edit(key: Key, given: Parameters) -> None:
    changes.edit(key, shown(given), given.cell("name"), given.cell("value"))


def add(key: Key, given: Parameters) -> None:
    name, value = given.cell("name"), given.cell("value")
    changes.add(key, given.text("type"), name, value, given.flag("creates"), given.integer("ttl_ms"))


def remove(key: Key, given: Parameters) -> None:
    changes.remove(key, shown(given), given.cell("name"))


def deliveries(given: Parameters) -> list[pending.Delivery]:
    return [pending.Delivery.of_version(each) for each in given.typed("versions", [])]


def acknowledge(key: Key, given: Parameters) -> Document:
    return pending.acknowledge(key, given.name("group"), deliveries(given))


def claim(key: Key, given: Parameters) -> Document:
    return pending.claim(key, given.name("group"), deliveries(given), given.name("consumer"))


def job_status(given: Parameters) -> Document:
    return given.workspace.changes.poll(given.text("id"), given.flag("stop"))


ROUTES: Final[dict[str, Route]] = {
    "change/edit": of_key(edit),
    "change/add": of_key(add),
    "change/remove": of_key(remove),
    "change/acknowledge": of_key(acknowledge),
    "change/claim": of_key(claim),
    "change/rename": of_key(lambda key, given: changes.rename(key, shown(given), given.name("to"))),
    "change/ttl": of_key(lambda key, given: changes.set_ttl(key, shown(given), given.integer("ttl_ms"))),
    "change/delete": of_key(lambda key, given: changes.delete(key, shown(given))),
    "change/status": job_status,
}
