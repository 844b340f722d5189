"""Lists, acknowledges and claims the pending entries of a stream's consumer group.

WATCH does not see deliveries and claims. An entry is as it was shown if it has the same consumer and delivery count,
and its idle time has grown by the time that has passed. XCLAIM checks the idle time again as it writes; XACK has no
condition, so its check is one round trip earlier.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

from gossamer.ops.browse.editing.changes import Shown, check_key, transact
from gossamer.ops.browse.editing.transactions import Commands
from gossamer.ops.browse.editing.versions import version_of
from gossamer.ops.browse.elements import PAGE_ELEMENTS
from gossamer.ops.browse.source import Key
from gossamer.ops.browse.text import BrowseError, Document
from gossamer.ops.browse.values import flat_text, records
from gossamer.ops.common import runtime
from gossamer.ops.common.client import Word

ROUNDING_MS: Final = 20  # a server's cached clock lags a little
CLOCK_RATE_MIN: Final = 0.999  # of the server's clock against ours
VERSION: Final = re.compile(r"(\d{1,20}-\d{1,20}) (\w+) (\d{1,20}) (\d{1,20}) (\d{1,20})", re.ASCII)


def monotonic_ms() -> int:
    return int(runtime.monotonic() * 1000)


@dataclass(frozen=True)
class Delivery:
    """A pending entry as it was shown. The page holds it as a version, which is valid within one process."""

    id: str
    consumer_version: str
    count: int
    idle_ms: int
    read_at_ms: int

    @staticmethod
    def of_version(version: object) -> Delivery:
        if not isinstance(version, str) or (found := VERSION.fullmatch(version)) is None:
            raise BrowseError("This is not the version of a pending entry.")
        return Delivery(found[1], found[2], int(found[3]), int(found[4]), int(found[5]))

    def version(self) -> str:
        return f"{self.id} {self.consumer_version} {self.count} {self.idle_ms} {self.read_at_ms}"

    def is_current(self, consumer: bytes, idle_ms: int, count: int, asked_at_ms: int) -> bool:
        least_ms = self.idle_ms + (asked_at_ms - self.read_at_ms) * CLOCK_RATE_MIN - ROUNDING_MS
        has_waited = idle_ms >= least_ms or idle_ms < 0  # an entry that XNACK has released has no idle time
        return has_waited and (version_of(consumer), count) == (self.consumer_version, self.count)


def stream_group(key: Key, group: bytes, position: str) -> Document:
    """The consumers of a group, and a page of its pending entries with their versions."""
    found = key.call("XPENDING", group, position or "-", "+", PAGE_ELEMENTS + 1)
    read_at_ms, pending = monotonic_ms(), found[:PAGE_ELEMENTS]
    consumers = key.call("XINFO CONSUMERS", group)
    return {
        "consumers": records(consumers),
        "consumer_count": len(consumers),
        "pending": [list(map(flat_text, entry)) for entry in pending],
        "versions": [
            Delivery(entry_id.decode(), version_of(consumer), count, max(idle_ms, 0), read_at_ms).version()
            for entry_id, consumer, idle_ms, count in pending
        ],
        "next": flat_text(found[-1][0]) if len(found) > PAGE_ELEMENTS else None,
    }


def change_current(
    key: Key, group: bytes, shown: Sequence[Delivery], command: Callable[[str, int], Sequence[Word]]
) -> Document:
    """Run `command(id, idle_ms)` for each entry that is as shown, and report the others as skipped."""
    if not 0 < len(shown) <= PAGE_ELEMENTS:
        raise BrowseError(f"Choose 1 to {PAGE_ELEMENTS} entries.")
    planned: dict[str, Sequence[Word]] = {}

    def plan() -> Commands:
        check_key(key, Shown("stream", ""))
        planned.clear()
        asked_at_ms = monotonic_ms()
        replies = key.call_each([("XPENDING", key.name, group, each.id, each.id, 1) for each in shown])
        for delivery, reply in zip(shown, replies, strict=True):
            for _, consumer, idle_ms, count in reply:
                if delivery.is_current(consumer, idle_ms, count, asked_at_ms):
                    planned[delivery.id] = command(delivery.id, idle_ms)
        return [("TYPE", key.name), *planned.values()]  # a request needs one command

    replies = transact(key, plan, insists=True)[1:]
    changed = {entry_id for entry_id, reply in zip(planned, replies, strict=True) if reply}
    return {"changed": len(changed), "skipped": [each.id for each in shown if each.id not in changed]}


def acknowledge(key: Key, group: bytes, shown: Sequence[Delivery]) -> Document:
    return change_current(key, group, shown, lambda entry_id, _: ("XACK", key.name, group, entry_id))


def claim(key: Key, group: bytes, shown: Sequence[Delivery], consumer: bytes) -> Document:
    """Give entries to a consumer. JUSTID leaves their delivery counts, because nothing is delivered."""

    def command(entry_id: str, idle_ms: int) -> Sequence[Word]:
        # A least idle time of 0 would switch the server's check off.
        return "XCLAIM", key.name, group, consumer, max(idle_ms, 1), entry_id, "JUSTID"

    return change_current(key, group, shown, command)
