"""The rule for clients that a server disconnects because their buffers exceed a limit."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

from gossamer.ops.common.amounts import size_text
from gossamer.ops.diagnosis import kinds
from gossamer.ops.diagnosis.actions import Change, Condition, Task
from gossamer.ops.diagnosis.finding import WARNING, Finding, Kind
from gossamer.ops.diagnosis.recovery.sync_steps import disk_backlog_remedy, keeps_backlog_on_disk
from gossamer.ops.diagnosis.rule import server_rule
from gossamer.ops.diagnosis.server_log import ClosedClient, closed_clients
from gossamer.ops.diagnosis.server_view import NAMED, Server, command_text, duration
from gossamer.ops.diagnosis.steps import Step

OUTPUT_SETTING: Final = "client-output-buffer-limit"

PUBSUB_HARD_BYTES: Final = 32 << 20  # the defaults
PUBSUB_SOFT_BYTES: Final = 8 << 20


class LimitValues(NamedTuple):
    present: str  # in words
    raised: str  # a better value for the setting; empty if none is known


class BufferLimit(NamedTuple):
    kind: Kind
    counter: str
    setting: str
    reason: str
    advice: str
    values: Callable[[Server, str], LimitValues]  # takes the setting's value


class OutputClass(NamedTuple):
    """The output limits of one class of clients. 0 means no limit."""

    name: str
    hard_bytes: int
    soft_bytes: int
    soft_s: int

    def text(self) -> str:
        parts = [size_text(self.hard_bytes)] if self.hard_bytes else []
        if self.soft_bytes:
            parts.append(f"{size_text(self.soft_bytes)} for {self.soft_s} s")
        return f"{' or '.join(parts)} in the class {self.name}"

    def raised(self) -> str:
        """The class with its default limits, if one of its own is lower. Replicas have their own rules."""
        if self.name == "normal":
            return "normal 0 0 0"
        hard = max(self.hard_bytes, PUBSUB_HARD_BYTES) if self.hard_bytes else 0
        soft = max(self.soft_bytes, PUBSUB_SOFT_BYTES) if self.soft_bytes else 0
        is_low = (hard, soft) != (self.hard_bytes, self.soft_bytes)
        return f"pubsub {hard} {soft} 60" if self.name == "pubsub" and is_low else ""


def output_classes(value: str) -> list[OutputClass]:
    """The classes that have a limit in this value of client-output-buffer-limit."""
    listed = re.findall(r"(\w+) (\d+) (\d+) (\d+)", value)
    classes = [OutputClass(name, int(hard), int(soft), int(seconds)) for name, hard, soft, seconds in listed]
    return [each for each in classes if each.hard_bytes or each.soft_bytes]


def has_lost_replicas(server: Server) -> bool:
    return server.number("sync_full") + server.number("sync_partial_ok") > server.number("connected_slaves")


def output_values(server: Server, value: str) -> LimitValues:
    """Describe the classes that can be the cause: those of which this server has clients."""
    is_used = {"normal": True, "pubsub": server.total("subscribe", "psubscribe", "ssubscribe") > 0}
    classes = [each for each in output_classes(value) if is_used.get(each.name, has_lost_replicas(server))]
    return LimitValues(
        ", and ".join(each.text() for each in classes),
        " ".join(filter(None, (each.raised() for each in classes))),
    )


def byte_values(server: Server, value: str) -> LimitValues:
    if not value.isdecimal():
        return LimitValues(value, "")
    return LimitValues(size_text(int(value)), f"{max(64, 4 * int(value) >> 20)}mb")


BUFFER_LIMITS: Final = (
    BufferLimit(
        kinds.OUTPUT_LIMIT,
        "client_output_buffer_limit_disconnections",
        OUTPUT_SETTING,
        "for unread replies",
        "Make them read faster or ask for less",
        output_values,
    ),
    BufferLimit(
        kinds.QUERY_LIMIT,
        "client_query_buffer_limit_disconnections",
        "client-query-buffer-limit",
        "for large requests",
        "Make them send smaller values and transactions",
        byte_values,
    ),
    BufferLimit(
        kinds.EVICTED_CLIENTS,
        "evicted_clients",
        "maxmemory-clients",
        "to free memory",
        "Make them use smaller values and pipelines",
        byte_values,
    ),
)


@server_rule(rank=170)
def disconnections(server: Server) -> Iterator[Finding]:
    for limit in BUFFER_LIMITS:
        if count := server.growth(limit.counter):
            yield disconnection_finding(server, limit, WARNING, f"{count:.0f} {server.span}")


def disconnection_finding(
    server: Server,
    limit: BufferLimit,
    severity: str,
    amount: str,
    *,
    is_past: bool = False,
    since: float = 0.0,
) -> Finding:
    """Report disconnections. `amount` says how many there were and when, such as `3 in 2 s`."""
    values = limit.values(server, server.settings.get(limit.setting) or "")
    last = next(iter(closed_clients(server, limit.kind)), None)
    why = f"{amount} exceeded {limit.setting}"
    why += f", which is {values.present}." if values.present else "."
    if last is None:
        why += " The server's log names them."
    else:
        why += f" The last was closed {duration(max(1, server.node.at - last.at))} ago."
    why += server.difference(limit.setting)
    uses_disk = (
        limit.kind == kinds.OUTPUT_LIMIT and has_lost_replicas(server) and keeps_backlog_on_disk(server.node)
    )
    steps = limit_steps(server, limit, values.raised, may_raise=not uses_disk)
    if uses_disk:
        disk_cause, disk_steps = disk_backlog_remedy(server.node)
        why += f" {disk_cause}"
        steps += disk_steps
    return server.finding(
        severity,
        limit.kind,
        f"Clients {'were' if is_past else 'are'} disconnected {limit.reason}",
        why,
        steps,
        who=disconnected_clients(server, limit, last),
        since=since,
        variant="past" if is_past else "",
    )


def limit_steps(server: Server, limit: BufferLimit, raised: str, may_raise: bool) -> list[Step]:
    """Raise the limit if a better value is known. `may_raise` says whether to suggest that even without one."""
    text, has_room = f"Raise {limit.setting}", Condition("has-memory", "If the host has room")
    if raised:
        return list(server.config_set(limit.setting, raised, text, condition=has_room))
    steps = [Step(limit.advice, Task("fix-client"))]
    if may_raise:
        task = Change("raise-buffer-limit", server.node.address, (limit.setting,))
        steps.append(Step(text, task, is_alternative=True, condition=has_room))
    return steps


def disconnected_clients(server: Server, limit: BufferLimit, last: ClosedClient | None) -> str:
    """For `Finding.who`. The closed clients are gone, so only the server's log names them for certain."""
    if last is None:
        return suspected_clients(server, limit)
    others = ""
    if not last.has_details:
        others = suspected_clients(server, limit)
    elif last.limit_class == "pubsub" and server.total("publish"):
        others = server.senders(["publish"])
    return f"{last.label}; {others}" if others else last.label


def suspected_clients(server: Server, limit: BufferLimit) -> str:
    if limit.kind == kinds.QUERY_LIMIT:
        return ""
    if limit.kind == kinds.OUTPUT_LIMIT and server.growth("sync_full"):
        return "probably a replica"
    if suspects := server.clients.buffered[:NAMED] or server.clients.subscribers:
        return "; ".join(f"probably {command_text(each.command)} from {each.label}" for each in suspects)
    return server.senders(server.time_us)
