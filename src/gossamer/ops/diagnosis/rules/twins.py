"""The risks of servers that run on a copy of another's files. `doctor/twins.py` finds them."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from gossamer.ops.common.commands import file_command, tool_command
from gossamer.ops.common.membership import NotAMember
from gossamer.ops.diagnosis.actions import Condition, CopyDirectory, DeleteFiles, Stop, Task
from gossamer.ops.diagnosis.evidence import Twins
from gossamer.ops.diagnosis.finding import CRITICAL, Finding, Kind, Place
from gossamer.ops.diagnosis.risks import place_at
from gossamer.ops.diagnosis.rule import sample_rule
from gossamer.ops.diagnosis.rules.quorums import QUORUM_ISOLATED
from gossamer.ops.diagnosis.steps import SAVE, Step
from gossamer.ops.diagnosis.window import Window

TWIN: Final = Kind(
    "twin",
    "A Sentinel or a cluster node runs on "
    "[a copy of another's files](copies.md#twins-that-cannot-be-prevented), or the target is "
    "[a copy of a member](copies.md#tools-that-are-pointed-at-a-copy).",
)

IS_COPY: Final = Condition("copy", "If it runs on a copy")
THE_COPY: Final = "COPY"  # stands for its address: only the operator knows which twin it is


@sample_rule(rank=65, is_risk=True)
def copied_servers(window: Window) -> Iterator[Finding]:
    for outsider in window.evidence.outsiders:
        place = place_at(window, outsider.address)
        yield copied_member(place, outsider) if outsider.is_copy else unplaced_member(place, outsider)
    for twins in window.evidence.twins:
        place = place_at(window, *twins.addresses)
        yield twin_sentinels(place, twins) if twins.are_sentinels else twin_nodes(place, twins)


def copied_member(place: Place, outsider: NotAMember) -> Finding:
    return Finding(
        CRITICAL,
        TWIN,
        place,
        "This server is no member of the system whose addresses it has",
        f"The tools do not go on to that system, because {outsider.evidence}.",
        steps=[
            Step("Stop it", Stop(place.servers), condition=IS_COPY),
            Step(
                "Prepare its files for other addresses",
                file_command("quorum clone", "DIR"),
                condition=Condition("new-group", "If the copy is for a new group"),
            ),
            Step(
                "Delete its nodes.conf",
                DeleteFiles(place.server, "nodes.conf"),
                condition=Condition("new-node", "If the copy is for a new cluster node"),
            ),
            Step(
                "List its address on the others",
                Task("list-member", place.server),
                condition=Condition("moved", "If it is a member that has moved"),
            ),
        ],
        variant="outsider",
    )


def unplaced_member(place: Place, outsider: NotAMember) -> Finding:
    return Finding(
        CRITICAL,
        QUORUM_ISOLATED,
        place,
        "This server has not found its place in its group",
        f"The tools do not go on to that group, because {outsider.evidence}. Its entry in group-members must lead "
        "to it from the other members, and before release 0.7.0 also from its own host.",
        steps=[
            Step(
                "Check its entry in group-members, its bind and the firewall",
                Task("check-network", place.server),
            ),
            Step("Stop it", Stop(place.servers), condition=IS_COPY),
        ],
        variant="unplaced",
    )


def twin_nodes(place: Place, twins: Twins) -> Finding:
    steps = [Step(f"Save the data of {each}", CopyDirectory(each), phase=SAVE) for each in place.servers]
    steps += [
        Step("Stop the copy", Stop((THE_COPY,))),
        Step("Delete its nodes.conf", DeleteFiles(THE_COPY, "nodes.conf")),
        Step("Check the data of the shard", tool_command("compare", "PRIMARY", "REPLICA")),
    ]
    return Finding(
        CRITICAL,
        TWIN,
        place,
        "A cluster node runs on a copy of another's files",
        f"Both have the ID {twins.identifier}. The others switch between them: writes go to either, and replicas "
        "can load the copy's data. So each may have writes that the other lacks.",
        steps=steps,
        variant="cluster node",
    )


def twin_sentinels(place: Place, twins: Twins) -> Finding:
    text = "Delete its lines `sentinel myid`, `sentinel known-*` and `sentinel *-epoch`"
    return Finding(
        CRITICAL,
        TWIN,
        place,
        "A Sentinel runs on a copy of another's files",
        f"Both have the ID {twins.identifier}. They count as one but vote separately, and the copy can reconfigure "
        "the original's replicas.",
        steps=[Step("Stop the copy", Stop((THE_COPY,))), Step(text, Task("fix-configuration-file"))],
        variant="sentinel",
    )
