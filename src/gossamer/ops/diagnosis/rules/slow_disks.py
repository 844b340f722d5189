"""The rule for members of a group whose fsyncs stay slow. The others report it too, since it may not answer in time."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from gossamer.ops.diagnosis import kinds
from gossamer.ops.diagnosis.actions import Task
from gossamer.ops.diagnosis.finding import WARNING, Finding, Kind
from gossamer.ops.diagnosis.rule import system_rule
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.diagnosis.system_view import SystemWindow

QUORUM_SLOW_DISK: Final = Kind(
    "quorum-slow-disk", "The fsyncs of a group's member [stay slow](groups.md#which-member-leads)."
)


@system_rule(rank=820)
def slow_disks(system: SystemWindow) -> Iterator[Finding]:
    statuses = [node.status.quorum for node in system.servers]
    slow = {address: sync_us for status in statuses for address, sync_us in status.slow_disks.items()}
    names = {node.status.quorum.own_address: node.address for node in system.servers}
    for address, sync_us in slow.items():
        where = names.get(address, str(address))
        effect = (
            "Clients that connect to it wait for these, and all writes do if too few other members are fast"
        )
        if any(status.is_leading and status.own_address == address for status in statuses):
            effect = "It is the primary, so all commands wait for these"
        steps = (
            Step(
                f"Check the disk of {where} for throttling, errors and other users", Task("check-disk", where)
            ),
            Step("Replace it", Task("replace-disk", where), is_alternative=True),
        )
        yield Finding(
            WARNING,
            QUORUM_SLOW_DISK,
            system.place(where),
            "The member's disk is slow",
            f"Its fsyncs take {sync_us // 1000} ms. {effect}.",
            steps=steps,
            leads_to=(kinds.QUORUM_LAG, kinds.SLOW_ANSWERS, kinds.SLOW_DISK, kinds.STALLS),
        )
