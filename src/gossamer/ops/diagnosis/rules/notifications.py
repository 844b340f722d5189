"""The rule for clients that wait for keyspace notifications which the server does not send."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from gossamer.ops.diagnosis.finding import NOTICE, WARNING, Finding, Kind
from gossamer.ops.diagnosis.rule import server_rule
from gossamer.ops.diagnosis.server_view import Server
from gossamer.ops.sampling.event_channels import EVENT_CHANNELS

NOTIFICATIONS_OFF: Final = Kind(
    "notifications-off", "Clients have subscribed to events that `notify-keyspace-events` does not enable."
)

SETTING: Final = "notify-keyspace-events"
CLASSES: Final = {"expired": "x", "evicted": "e", "del": "g", "expire": "g", "set": "$", "hset": "h"}


def missing_flags(channel: str, flags: str) -> set[str]:
    needed = {"K" if channel.startswith("__keyspace") else "E"}
    if "A" not in flags:
        needed.update(CLASSES.get(channel.partition(":")[2], "" if set(flags) - set("KE") else "A"))
    return needed - set(flags)


@server_rule(rank=220)
def notifications(server: Server) -> Iterator[Finding]:
    if (flags := server.settings.get(SETTING)) is None:
        return
    silent = [each for each in EVENT_CHANNELS.result(server.node) or [] if missing_flags(each, flags)]
    is_off = not (set(flags) & set("KE") and set(flags) - set("KE"))
    if silent:
        severity, why = WARNING, f"Clients have subscribed to {silent[0]}"
        added = "".join(sorted({flag for each in silent for flag in missing_flags(each, flags)}))
    elif (
        is_off
        and (flags or server.number("expired_keys"))
        and server.number("pubsub_patterns")
        and not server.total("publish")
    ):
        severity, why = NOTICE, "Clients have subscribed to patterns, and no client has ever published here"
        added = "KEA"
    else:
        return
    yield server.finding(
        severity, NOTIFICATIONS_OFF, "Keyspace notifications are off",
        f"{why}, but {SETTING} is {flags or 'empty'}.{server.difference(SETTING)}",
        server.config_set(SETTING, flags + added, "If they need these events, enable them"),
        who="; ".join(each.label for each in server.clients.subscribers),
    )  # fmt: skip
