"""The routes of the data browser's Console view."""

from __future__ import annotations

from typing import Final

from gossamer.ops.browse.console import ask_each, command_help, run_command
from gossamer.ops.browse.text import Document, escape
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
    with given.source().router() as router:  # one attempt, so that the help does not wait for a busy server
        (indexes,) = ask_each(router, router.addresses[:1], 0, [b"FT._LIST"]).values()
    return {
        "commands": command_help(),
        "indexes": list(map(escape, indexes)) if isinstance(indexes, list) else [],
    }


def select(given: Parameters) -> Document:
    """Check that the servers accept a database. The page names it in each later request."""
    with given.source().router() as router:
        router.on_primaries(lambda link: link.select(given.database()))
    return {}


ROUTES: Final[dict[str, Route]] = {"console": run, "console/commands": commands, "console/select": select}
