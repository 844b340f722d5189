"""The routes of the data browser's Console view, and publishing for its Channels view."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from gossamer.ops.browse.console import command_help, reconnect_if_closed, run_command
from gossamer.ops.browse.text import Document, escape
from gossamer.ops.common.client import Refused
from gossamer.web.browse.parameters import Parameters, Route


def run(given: Parameters) -> Document:
    document, changed = run_command(
        given.source(), given.database(), given.text("line"), given.flag("confirmed")
    )
    if changed is None:
        given.workspace.keys_changed()
    for key in changed or ():
        given.workspace.key_changed(given.database(), key)
    return document


def commands(given: Parameters) -> Document:
    """The help on all commands, and the names of the search indexes."""
    indexes: object = []
    with suppress(Refused), given.source().router() as router:
        indexes = router.call(0, b"", "FT._LIST")
    return {
        "commands": command_help(),
        "indexes": list(map(escape, indexes)) if isinstance(indexes, list) else [],
    }


def publish(given: Parameters) -> Document:
    given.source().check_writable()
    with given.source().router() as router:
        link = router.link(router.addresses[0])
        reconnect_if_closed(router, link.address)
        return {"receivers": link.open().call_integer("PUBLISH", given.name("channel"), given.cell("value"))}


ROUTES: Final[dict[str, Route]] = {"console": run, "console/commands": commands, "change/publish": publish}
