"""The routes of the data browser's Channels view."""

from __future__ import annotations

from typing import Final

from gossamer.ops.browse.console import reconnect_if_closed
from gossamer.ops.browse.text import Document
from gossamer.ops.browse.whole_elements import page_at
from gossamer.web.browse.parameters import Parameters, Route


def poll(given: Parameters) -> Document:
    """The messages after the number `after` of the subscription `id`. Another `id` in the answer is a new one."""
    subscription = given.workspace.subscription(given.source(), given.pattern(), given.text("id"))
    return subscription.update(given.integer("after") if subscription.id == given.text("id") else 0)


def large_message(given: Parameters) -> bytes:
    return given.workspace.subscriptions.get(given.text("id")).large_message(given.integer("number"))


def message(given: Parameters) -> Document:
    return page_at(large_message(given), given.integer("offset"))


def stop(given: Parameters) -> Document:
    given.workspace.subscriptions.discard(given.text("id"))
    return {}


def publish(given: Parameters) -> Document:
    given.source().check_writable()
    with given.source().router() as router:
        link = router.link(router.addresses[0])
        reconnect_if_closed(router, link.address)
        return {"receivers": link.open().call_integer("PUBLISH", given.name("channel"), given.cell("value"))}


ROUTES: Final[dict[str, Route]] = {
    "channels": poll,
    "channels/message": message,
    "channels/stop": stop,
    "change/publish": publish,
}
