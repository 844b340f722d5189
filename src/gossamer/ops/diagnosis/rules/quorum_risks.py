"""The risks in the settings and members of a shard with `durability quorum`.

Current problems, such as a lost majority, are found by `quorums.py`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.commands import cli_command, file_command, tool_command
from gossamer.ops.diagnosis.actions import (
    USERS,
    AddReplicas,
    Change,
    Condition,
    CopyDirectory,
    DeleteFiles,
    KeepChanges,
    RunDoctor,
    Start,
    Stop,
    Task,
)
from gossamer.ops.diagnosis.finding import CRITICAL, NOTICE, WARNING, Finding, Kind, Place
from gossamer.ops.diagnosis.risks import ignore_step, reported_settings, setting_steps, system_risk
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.diagnosis.system_view import SystemWindow
from gossamer.ops.sampling.samples import PRIMARY, NodeSample

QUORUM_OFF: Final = Kind(
    "quorum-off", "A server lacks `durability quorum`, although others of its shard have it."
)
QUORUM_UNSAVED: Final = Kind(
    "quorum-unsaved", "`durability quorum` is not in the configuration file, so a restart would turn it off."
)
QUORUM_PROMOTABLE: Final = Kind(
    "quorum-promotable", "A replica that is not a member could be promoted, and may lack acknowledged writes."
)
QUORUM_EVICTION: Final = Kind("quorum-eviction", "The `maxmemory-policy` can evict acknowledged writes.")
QUORUM_EVEN: Final = Kind(
    "quorum-even", "The number of members is even, which tolerates no more failures than one member fewer."
)
QUORUM_TWIN: Final = Kind("quorum-twin", "A server runs on a copy of a member's data directory.")
QUORUM_DAMAGED: Final = Kind("quorum-damaged", "A member found its files damaged, and has set them aside.")
GROUP_DIFFERS: Final = Kind(
    "group-differs",
    "The members of a group differ in `group-members`, `group-name`, or their shared users and settings.",
)
GROUP_REFUSED: Final = Kind(
    "group-refused",
    "A server keeps connecting as a member of a group, but [does not answer at a member's "
    "address](groups.md#access-and-tls). It may run on a copy of a member's disk.",
)

IS_COPY: Final = Condition("copy", "If it is a copy")


@system_risk(rank=80)
def quorum_risks(system: SystemWindow) -> Iterator[Finding]:
    shards: dict[int, list[NodeSample]] = {}
    for node in system.servers:
        shards.setdefault(node.shard, []).append(node)
    for shard in shards.values():
        if any(node.status.quorum.is_self_electing for node in shard):
            yield from group_risks(system, shard)
        if any(node.status.quorum.state for node in shard):
            for node in shard:
                yield from server_risks(system, node)


def group_risks(system: SystemWindow, shard: Sequence[NodeSample]) -> Iterator[Finding]:
    """Compare the views of the members. One that the doctor cannot reach either is reported as `down`."""
    members = {
        node.address: status
        for node in shard
        if (status := node.status.quorum).is_self_electing or status.is_member
    }
    lists = {address: ",".join(sorted(map(str, status.listed()))) for address, status in members.items()}
    names = {address: status.group_name for address, status in members.items() if status.is_self_electing}
    yield from differing_directive(
        system,
        "group-members",
        "ADDRESSES",
        lists,
        "After a failover or a lost disk, a member may not find the others.",
    )
    yield from differing_directive(
        system, "group-name", "NAME", names, "Sentinel clients find the primary only through some of them."
    )
    for differing, address in {status.differing: address for address, status in members.items()}.items():
        if differing:
            directives = tuple(USERS if name.startswith("user") else name for name in differing.split())
            text = "Choose for the group: send ACL SETUSER, ACL DELUSER or CONFIG SET to any member"
            yield Finding(
                WARNING,
                GROUP_DIFFERS,
                system.place(address),
                f"The members differ in {differing}",
                "They differed when they began to share users and settings, so each has kept its own.",
                steps=[Step(text, Change("choose-shared-values", directives=directives))],
                variant=differing,
            )
    for address, status in members.items():
        for host in status.refused_hosts:
            yield refused_member(system.place(address), host)


def differing_directive(
    system: SystemWindow, directive: str, placeholder: str, values: Mapping[str, str], effect: str
) -> Iterator[Finding]:
    """Report a member with the rarest value, if they differ. `values` are by address."""
    counts = Counter(values.values())
    if len(counts) > 1:
        _, rarest = min((counts[value], address) for address, value in values.items())
        shown = "; ".join(f"{address} has {value or 'none'}" for address, value in values.items())
        yield Finding(
            WARNING,
            GROUP_DIFFERS,
            system.place(rarest),
            f"The members differ in {directive}",
            f"{effect} {shown}.",
            steps=setting_steps(
                system.window, system.name, "Give all the same value", directive, placeholder
            ),
            variant=directive,
        )


def refused_member(place: Place, host: str) -> Finding:
    return Finding(
        WARNING,
        GROUP_REFUSED,
        place,
        f"A server on {host} keeps connecting as a member, and is refused",
        "It does not answer at a member's address: it runs on a copy of a member's files, is not in "
        "group-members, or cannot be reached.",
        steps=[
            Step("Stop it", Stop((f"{host}:PORT",)), condition=IS_COPY),
            Step("Separate its files from the group", file_command("quorum clone", "DIR"), condition=IS_COPY),
            Step(
                "Check group-members and the network",
                Task("check-network"),
                condition=Condition("member", "If it is a member"),
            ),
        ],
    )


def server_risks(system: SystemWindow, node: NodeSample) -> Iterator[Finding]:
    """The risks of one server in a shard that has a quorum."""
    if node.status.is_starting:
        return
    if node.status.quorum.state:
        yield from member_risks(system, node)
        if node.role == PRIMARY:
            yield from membership_risks(node)
    elif node.role == PRIMARY:
        yield Finding(
            CRITICAL,
            QUORUM_OFF,
            Place.of(node),
            "The primary lacks durability quorum, which its replicas have",
            "It acknowledges writes that a failover can lose.",
            steps=setting_steps(system.window, system.name, "Turn it on", "durability", "quorum"),
        )
    else:
        yield from nonmember_risks(system, node)


def nonmember_risks(system: SystemWindow, replica: NodeSample) -> Iterator[Finding]:
    if "gossamer_version" in replica.fields:
        ignore = ignore_step(QUORUM_OFF, Condition("read-replica", "If it is only a read replica"))
        yield Finding(
            WARNING,
            QUORUM_OFF,
            Place.of(replica),
            "This replica lacks durability quorum",
            "It receives the writes, but does not count as a member.",
            steps=setting_steps(
                system.window, system.name, "Turn it on", "durability", "quorum", alternative=ignore
            ),
        )
    if replica.fields.get("cluster_enabled") == "1":
        is_promotable = reported_settings(system.window, replica).get("cluster-replica-no-failover") == "no"
        name, value = "cluster-replica-no-failover", "yes"
    else:
        is_promotable = bool(replica.status.priority_once_synced or replica.info.number("slave_priority"))
        name, value = "replica-priority", "0"
    if is_promotable:
        yield Finding(
            CRITICAL,
            QUORUM_PROMOTABLE,
            Place.of(replica),
            "A replica that is no member can be promoted",
            "It may lack acknowledged writes, and the members would refuse to follow it.",
            steps=[Step("Forbid that", cli_command(replica.address, "CONFIG", "SET", name, value))],
        )


def member_risks(system: SystemWindow, node: NodeSample) -> Iterator[Finding]:
    if node.status.quorum.is_unsaved:
        yield Finding(
            WARNING,
            QUORUM_UNSAVED,
            Place.of(node),
            "durability quorum is not in the configuration file",
            "It was set by CONFIG SET only. After a restart this server is no member.",
            steps=[saving_step(node)],
        )
    if files := node.status.quorum.damaged_files:
        cleanup = Step(
            "Run the doctor again once all members are online, before you delete these files", RunDoctor()
        )
        primary = system.primary_of(node)
        if primary is not None and primary.status.quorum.is_serving and not primary.status.quorum.offline():
            cleanup = Step("Delete these files", DeleteFiles(node.address, files))
        yield Finding(
            WARNING,
            QUORUM_DAMAGED,
            Place.of(node),
            "This member has found its log damaged",
            f"It keeps the files in {files}, and takes the data from the other members.",
            steps=[
                Step("Check its disk", Task("check-disk", node.address)),
                Step("Show the state of the members", tool_command("quorum status", node.address)),
                cleanup,
            ],
        )
    policy = node.info.get("maxmemory_policy")
    if policy not in (None, "noeviction") and node.number("maxmemory"):
        yield Finding(
            WARNING,
            QUORUM_EVICTION,
            Place.of(node),
            "Acknowledged writes can be evicted",
            f"At maxmemory, the policy {policy} deletes keys on all members.",
            steps=setting_steps(
                system.window, system.name, "Refuse writes instead", "maxmemory-policy", "noeviction"
            ),
        )


def saving_step(node: NodeSample) -> Step:
    if node.info.get("config_file"):
        return Step("Write it to that file", cli_command(node.address, "CONFIG", "REWRITE"))
    return Step("Add it to the server's command line", KeepChanges((node.address,), ("durability",)))


def membership_risks(primary: NodeSample) -> Iterator[Finding]:
    status = primary.status.quorum
    for twin in status.twins:
        yield Finding(
            CRITICAL if twin.is_refused else NOTICE,
            QUORUM_TWIN,
            Place.of(primary),
            "A server runs on a copy of a member's directory",
            f"{twin}.",
            steps=rejoin_steps(twin.address) if twin.is_refused else removal_steps(primary, twin.address),
        )
    count = len(status.members)
    if count > 2 and count % 2 == 0:
        is_unneeded = Condition("smaller-quorum", "If you want fewer members instead")
        yield Finding(
            NOTICE,
            QUORUM_EVEN,
            Place.of(primary),
            f"The quorum has {number_of(count, 'member')}",
            f"They tolerate no more failures than {count - 1}, and each write waits for one more.",
            steps=[
                Step("Add a replica", AddReplicas(primary.address)),
                Step("Stop one", Stop(("MEMBER",)), condition=is_unneeded),
                Step(
                    "Remove that one",
                    tool_command("quorum remove", primary.address, "MEMBER"),
                    condition=is_unneeded,
                ),
            ],
        )


def rejoin_steps(twin: str) -> list[Step]:
    """The steps that give a twin a member ID of its own."""
    has_own_writes = Condition("own-writes", "If it has writes of its own", (twin,))
    return [
        Step(f"Stop {twin}", Stop((twin,))),
        Step("Copy its directory", CopyDirectory(twin), condition=has_own_writes),
        Step("Delete its *.quorum file", DeleteFiles(twin, "*.quorum")),
        Step("Start it again", Start((twin,)), loses="its own writes"),
    ]


def removal_steps(primary: NodeSample, twin: str) -> list[Step]:
    """The steps that remove a twin that has become a member."""
    is_unwanted = Condition("unwanted", f"Unless {twin} is meant to be a member", (twin,))
    return [
        Step("Stop it", Stop((twin,)), condition=is_unwanted),
        Step("Remove it", tool_command("quorum remove", primary.address, twin), condition=is_unwanted),
    ]
