"""The rules of `gossamer doctor` for the settings of a shard with `durability quorum`.

Current problems, such as a lost majority, are found by `ops/diagnosis/evaluator.py`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.reports import NO_SETTINGS, Report
from gossamer.ops.diagnosis.finding import CRITICAL, NOTICE, WARNING, Kind
from gossamer.ops.diagnosis.legacy_risk import Risk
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


def quorum_findings(nodes: Sequence[NodeSample], settings: Mapping[str, Report]) -> Iterator[Risk]:
    shards: dict[tuple[str, int], list[NodeSample]] = {}
    for node in nodes:
        shards.setdefault((node.system, node.shard), []).append(node)
    for shard in shards.values():
        if any(node.status.quorum.is_self_electing for node in shard):
            yield from self_electing(shard)
        if any(node.status.quorum.state for node in shard):
            for node in shard:
                if node.status.is_starting:
                    continue
                if not node.status.quorum.state:
                    yield from without_directive(node, settings.get(node.address, NO_SETTINGS))
                    continue
                yield from with_directive(node)
                if node.role == PRIMARY:
                    yield from membership(node)


def self_electing(shard: Sequence[NodeSample]) -> Iterator[Risk]:
    """Compare the views of the members. One that the doctor cannot reach either is reported as `down`."""
    members = {
        node.address: status
        for node in shard
        if (status := node.status.quorum).is_self_electing or status.is_member
    }
    lists = {address: ",".join(sorted(map(str, status.listed()))) for address, status in members.items()}
    names = {address: status.group_name for address, status in members.items() if status.is_self_electing}
    for directive, values, why in (
        ("group-members", lists, "After a failover or a lost disk, a member may not find the others."),
        ("group-name", names, "Sentinel clients find the primary only through some of them."),
    ):
        if len(set(values.values())) > 1:
            counts = Counter(values.values())
            odd = min((counts[value], address) for address, value in values.items())[1]
            shown = "; ".join(f"{address} has {value or 'none'}" for address, value in values.items())
            yield Risk(
                WARNING, "group-differs", odd, f"The members differ in {directive}",
                f"{why} {shown}.", f"`gossamer config set TARGET {directive} ...`",
            )  # fmt: skip
    for differing, address in {status.differing: address for address, status in members.items()}.items():
        if differing:
            yield Risk(
                WARNING, "group-differs", address, f"The members differ in {differing}",
                "They differed when they began to share users and settings, so each has kept its own.",
                "Choose for the group: send ACL SETUSER, ACL DELUSER or CONFIG SET to any member.",
            )  # fmt: skip
    for address, status in members.items():
        for host in status.refused_hosts:
            yield Risk(
                WARNING, "group-refused", address, f"A server on {host} keeps connecting as a member, and is refused",
                "It does not answer at a member's address: it runs on a copy of a member's files, is not in "
                "group-members, or cannot be reached.",
                "If it is a copy, stop it and run `gossamer quorum clone` on its directory. If it is a member, check "
                "group-members and the network.",
            )  # fmt: skip


def without_directive(node: NodeSample, settings: Report) -> Iterator[Risk]:
    if node.role == PRIMARY:
        yield Risk(
            CRITICAL, "quorum-off", node.address, "The primary lacks durability quorum, which its replicas have",
            "It acknowledges writes that a failover can lose.", "`gossamer config set TARGET durability quorum`",
        )  # fmt: skip
        return
    if "gossamer_version" in node.fields:
        yield Risk(
            WARNING, "quorum-off", node.address, "This replica lacks durability quorum",
            "It receives the writes, but does not count as a member.",
            "`gossamer config set TARGET durability quorum`; for a mere read replica --ignore quorum-off.",
        )  # fmt: skip
    if node.fields.get("cluster_enabled") == "1":
        is_promotable, remedy = (
            settings.get("cluster-replica-no-failover") == "no",
            "cluster-replica-no-failover yes",
        )
    else:
        is_promotable, remedy = node.info.number("slave_priority") not in (None, 0), "replica-priority 0"
    if is_promotable:
        yield Risk(
            CRITICAL, "quorum-promotable", node.address, "A replica that is no member can be promoted",
            "It may lack acknowledged writes, and the members would refuse to follow it.",
            f"Set `{remedy}` on this server.",
        )  # fmt: skip


def with_directive(node: NodeSample) -> Iterator[Risk]:
    if node.status.quorum.is_unsaved:
        yield Risk(
            WARNING, "quorum-unsaved", node.address, "durability quorum is not in the configuration file",
            "It was set by CONFIG SET only. After a restart this server is no member.",
            "Run CONFIG REWRITE, or add the directive to the server's command line.",
        )  # fmt: skip
    if files := node.status.quorum.damaged_files:
        yield Risk(
            WARNING, "quorum-damaged", node.address, "This member has found its log damaged",
            f"It keeps the files in {files}, and takes the data from the other members.",
            "Check its disk. Delete these files once `gossamer quorum status` shows all members online.",
        )  # fmt: skip
    policy = node.info.get("maxmemory_policy")
    if policy not in (None, "noeviction") and node.number("maxmemory"):
        yield Risk(
            WARNING, "quorum-eviction", node.address, "Acknowledged writes can be evicted",
            f"At maxmemory, the policy {policy} deletes keys on all members.",
            "`gossamer config set TARGET maxmemory-policy noeviction`",
        )  # fmt: skip


def membership(primary: NodeSample) -> Iterator[Risk]:
    status = primary.status.quorum
    for twin in status.twins:
        yield Risk(
            CRITICAL if twin.is_refused else NOTICE, "quorum-twin", primary.address,
            "A server runs on a copy of a member's directory", f"{twin}.",
            "Stop it, and copy its directory if it has writes of its own, which it will lose. Then delete its "
            "*.quorum file, and start it again." if twin.is_refused
            else "If it is not meant to be a member, stop it and run `gossamer quorum remove`.",
        )  # fmt: skip
    count = len(status.members)
    if count > 2 and count % 2 == 0:
        yield Risk(
            NOTICE, "quorum-even", primary.address, f"The quorum has {number_of(count, 'member')}",
            f"They tolerate no more failures than {count - 1}, and each write waits for one more.",
            "Add a replica, or stop one and run `gossamer quorum remove`.",
        )  # fmt: skip
