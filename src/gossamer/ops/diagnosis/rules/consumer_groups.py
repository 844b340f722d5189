"""The rule for consumer groups that do not process the entries of their stream."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

from gossamer.ops.common.amounts import number_of
from gossamer.ops.diagnosis.actions import Task
from gossamer.ops.diagnosis.finding import NOTICE, WARNING, Finding, Kind
from gossamer.ops.diagnosis.rule import server_rule
from gossamer.ops.diagnosis.rules.queues import LONG, USED_S, consumer_step, survey_name
from gossamer.ops.diagnosis.server_view import Server, duration
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.sampling.key_survey import Group, survey_of

CONSUMER_GROUP: Final = Kind(
    "consumer-group",
    "A stream's consumers have stopped, do not acknowledge their entries, or keep getting the same one.",
)

ACKS: Final = ("xack", "xackdel")
CLAIMS: Final = ("xclaim", "xautoclaim")
MANY_PENDING: Final = 100
LATE_S: Final = 5
STUCK_S: Final = 300
DELIVERIES: Final = 10
ATTEMPTS: Final = 5


class GroupFault(NamedTuple):
    variant: str
    is_harmful: bool
    title: str
    evidence: str  # whole sentences
    step: Step


def has_group_symptom(server: Server) -> bool:
    """Whether INFO suggests a fault of a consumer group, so that a survey should look for it."""
    uses_groups = server.total("xreadgroup", "xgroup|create", "xgroup") > 0
    if uses_groups and server.total("xadd") - server.total(*ACKS) >= MANY_PENDING:
        return True
    return server.successes("xreadgroup", *CLAIMS) >= ATTEMPTS and not server.successes(*ACKS)


@server_rule(rank=190)
def consumer_groups(server: Server) -> Iterator[Finding]:
    """Report the group with the most harmful fault."""
    faults = [(group, fault) for group in survey_of(server.node).groups if (fault := fault_of(server, group))]
    if not faults:
        return
    group, fault = max(faults, key=lambda each: each[1].is_harmful)
    yield server.finding(
        WARNING if fault.is_harmful else NOTICE,
        CONSUMER_GROUP,
        fault.title,
        f"In {group_label(group)}, {number_of(group.pending, 'entry is', 'entries are')} pending, "
        f"and {number_of(group.unread, 'is', 'are')} unread. {fault.evidence}",
        [fault.step],
        variant=fault.variant,
    )


def group_label(group: Group) -> str:
    return f"the group {survey_name(group.name)} of the stream {survey_name(group.stream, group.database)}"


def fault_of(server: Server, group: Group) -> GroupFault | None:
    name, consumer, reads = group_label(group), survey_name(group.consumer), server.successes("xreadgroup")
    has_many_pending = group.pending >= MANY_PENDING
    if group.deliveries >= DELIVERIES:
        return GroupFault(
            "redelivered",
            bool(reads or server.successes(*CLAIMS)),
            "An entry is delivered again and again",
            f"The oldest was delivered {number_of(group.deliveries, 'time')}, last to {consumer}.",
            Step(
                f"Make the consumers in {name} set failing entries aside with XACK",
                Task("acknowledge-entries"),
            ),
        )
    if has_many_pending and reads > 1 and not server.total(*ACKS):
        return GroupFault(
            "unacknowledged",
            True,
            "Consumers do not acknowledge their entries",
            "The server has counted no XACK.",
            Step(
                f"Make the consumers in {name} send XACK for each processed entry",
                Task("acknowledge-entries"),
            ),
        )
    if group.idle_s >= (LATE_S if has_many_pending else STUCK_S):
        return GroupFault(
            "pending",
            group.idle_s >= STUCK_S and has_many_pending,
            "Entries stay pending",
            f"The consumer {consumer} got the oldest {duration(group.idle_s)} ago, and has not acknowledged it. "
            "A consumer that has claimed entries reads them with XREADGROUP and the ID 0.",
            claim_step(server, group),
        )
    if group.unread >= LONG:
        # A busy consumer reads nothing for as long as its entry takes, which can be longer than the window.
        is_busy = group.deliveries > 0 and group.idle_s <= USED_S
        return GroupFault(
            "behind",
            not (reads or is_busy) and server.successes("xadd") > 1,
            "A consumer group is behind",
            f"Clients have sent {server.successes('xadd')} XADD and {reads} XREADGROUP {server.span}.",
            consumer_step(name),
        )
    return None


def claim_step(server: Server, group: Group) -> Step:
    names = (each.encode("latin-1").decode("utf-8", "surrogateescape") for each in (group.stream, group.name))
    database = ("-n", group.database) if group.database else ()
    if (
        group.idle_s < STUCK_S
    ):  # a slow consumer may still be at work, and a claim would have its entries done twice
        return Step(
            "Check whether their consumers still run", server.cli(*database, "XINFO", "CONSUMERS", *names)
        )
    return Step(
        f"Give the entries to a running CONSUMER, {LONG} at a time",
        server.cli(*database, "XAUTOCLAIM", *names, "CONSUMER", 1000 * STUCK_S, 0, "COUNT", LONG, "JUSTID"),
    )
