"""The rule for clients that wait for keyspace notifications which the server does not send."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from gossamer.ops.diagnosis.actions import Condition, Task
from gossamer.ops.diagnosis.changed_settings import is_shortened
from gossamer.ops.diagnosis.finding import NOTICE, WARNING, Finding, Kind
from gossamer.ops.diagnosis.rule import server_rule
from gossamer.ops.diagnosis.server_view import Server
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.sampling.event_channels import EVENT_CHANNELS

SETTING: Final = "notify-keyspace-events"
NOTIFICATIONS_OFF: Final = Kind(
    "notifications-off",
    "Clients have subscribed to events that `notify-keyspace-events` does not enable.",
    caused_by={SETTING: is_shortened},
)

CLASSES: Final = {"expired": "x", "evicted": "e", "del": "g", "expire": "g", "set": "$", "hset": "h"}


def missing_flags(channel: str, flags: str) -> set[str]:
    needed = {"K" if channel.startswith("__keyspace") else "E"}
    if "A" not in flags:
        needed.update(CLASSES.get(channel.partition(":")[2], "" if set(flags) - set("KE") else "A"))
    return needed - set(flags)


def has_silent_patterns(server: Server, flags: str) -> bool:
    """Whether clients have subscribed to patterns that can get neither a notification nor a message."""
    is_on = bool(set(flags) & set("KE") and set(flags) - set("KE"))
    may_need_events = bool(flags or server.number("expired_keys"))
    return (
        not is_on and may_need_events and server.number("pubsub_patterns") > 0 and not server.total("publish")
    )


@server_rule(rank=220)
def notifications(server: Server) -> Iterator[Finding]:
    if (flags := server.settings.get(SETTING)) is None:
        return
    if silent := [each for each in EVENT_CHANNELS.result(server.node) or [] if missing_flags(each, flags)]:
        severity, why = WARNING, f"Clients have subscribed to {silent[0]}"
        added = "".join(sorted({flag for each in silent for flag in missing_flags(each, flags)}))
        needed = Condition("events-needed", "If they need these events")
        steps = server.config_set(SETTING, flags + added, "Enable them", condition=needed)
    elif has_silent_patterns(server, flags):
        severity, why = NOTICE, "Clients have subscribed to patterns, and no client has ever published here"
        text = (
            "Check in these clients whether the patterns begin with __key, which the server does not report"
        )
        steps = (Step(text, Task("check-clients")),)
    else:
        return
    yield server.finding(
        severity,
        NOTIFICATIONS_OFF,
        "Keyspace notifications are off",
        f"{why}, but {SETTING} is {flags or 'empty'}.{server.difference(SETTING)}",
        steps,
        who="; ".join(each.label for each in server.clients.subscribers),
    )
