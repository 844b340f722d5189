"""The routes of the data browser's Channels view."""

from __future__ import annotations

from typing import Final

from gossamer.ops.browse.console import reconnect_if_closed
from gossamer.ops.browse.text import Document, size_of
from gossamer.ops.browse.values import bytes_page, whole_value
from gossamer.web.browse.parameters import Parameters, Route


def poll(given: Parameters) -> Document:
    """The messages after the number `after` of the subscription `id`. Another `id` in the answer is a new one."""
    subscription = given.workspace.subscription(given.source(), given.pattern(), given.text("id"))
    return subscription.update(given.integer("after") if subscription.id == given.text("id") else 0)


def large_message(given: Parameters) -> bytes:
    return given.workspace.subscriptions.get(given.text("id")).large_message(given.integer("number"))


def message(given: Parameters) -> Document:
    data, offset = large_message(given), given.integer("offset")
    page = bytes_page(data[offset:], offset, size_of(data)) if offset else whole_value(data, size_of(data))
    return {**page, "size": size_of(data)}


def stop(given: Parameters) -> Document:
    subscriptions = given.workspace.subscriptions
    if subscription := subscriptions.find(lambda each: each.id == given.text("id")):
        subscriptions.drop(subscription)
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
