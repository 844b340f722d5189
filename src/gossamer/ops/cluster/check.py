"""`check` and `info`: what the nodes report, and where they disagree.

Owns the lines that scripts search for: `M:` and `S:` lines, [OK], [ERR], [WARNING]. Changes nothing.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final

from gossamer.ops.cluster.quorum_checks import describe_quorum, quorum_of
from gossamer.ops.cluster.search_warnings import warn_of_unusable_indexes
from gossamer.ops.cluster.view import ClusterView, Member, open_view, ranges_text, slots_of
from gossamer.ops.common import runtime
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.client import Refused
from gossamer.ops.common.discovery import SLOTS, DiscoveredNode, covered_slots
from gossamer.ops.common.session import Session

SKEW_S: Final = 1.0  # a larger difference between clocks is reported


@dataclass
class Findings:
    """What a check found. As with redis-cli, only `errors` make the exit status 1, not other differences."""

    session: Session
    errors: list[str] = field(default_factory=list)
    differences: list[str] = field(default_factory=list)

    def is_healthy(self) -> bool:
        return not self.errors

    def error(self, text: str, is_shown_as_warning: bool = False) -> None:
        self.errors.append(text)
        if is_shown_as_warning:
            self.session.print_line(f"[WARNING] {text}")
        else:
            self.session.report_error(text)

    def warn(self, text: str) -> None:
        self.differences.append(text)
        self.session.print_line(f"[WARNING] {text}")


def run_check(session: Session, search_multiple_owners: bool) -> int:
    with open_view(session) as view:
        report_keys(session, view)
        findings = check(session, view)
        report_strays(session, view, findings)
        report_quorums(session, view, findings)
        if search_multiple_owners:
            report_multiple_owners(session, view, findings)
        session.document.update(
            healthy=findings.is_healthy(),
            errors=findings.errors,
            differences=findings.differences,
            nodes=[node_json(view, member) for member in view.members],
            absent=[f"{node.node_id} {node.address}" for node in view.absent],
        )
        return 0 if findings.is_healthy() else 1


def run_info(session: Session) -> int:
    with open_view(session) as view:
        session.document["keys"] = report_keys(session, view)
        session.document["nodes"] = [node_json(view, member) for member in view.members]
        return 0


def report_keys(session: Session, view: ClusterView) -> int:
    """Print a line for each primary, and the sum. Returns the number of keys."""
    for member in view.members:
        if not member.is_primary and all(member.me.primary != other.node_id for other in view.members):
            session.print_line(
                f"*** WARNING: {member} claims to be slave of unknown node ID {member.me.primary}."
            )
    total = 0
    for member in view.primaries():
        keys = sum(member.databases().values())
        total += keys
        session.print_line(
            f"{member} ({member.node_id[:8]}...) -> {keys} keys | {member.me.slot_count()} slots | "
            f"{len(view.replicas_of(member.node_id))} {session.replicas}."
        )
    session.print_line(f"[OK] {total} keys in {len(view.primaries())} {session.primaries}.")
    session.print_line(f"{total / SLOTS:.2f} keys per slot on average.")
    return total


def describe(view: ClusterView, member: Member) -> list[str]:
    """The lines about a node, as redis-cli prints them."""
    node = member.me
    kind = "master" if member.is_primary else "slave"
    ranges = ranges_text(slots_of(node), "[{}]")
    lines = [
        f"{'M' if member.is_primary else 'S'}: {node.node_id} {member}",
        f"   slots:{ranges} ({node.slot_count()} slots) {kind}",
    ]
    if not member.is_primary:
        lines.append(f"   replicates {node.primary}")
    replicas = len(view.replicas_of(node.node_id))
    if replicas:
        lines.append(f"   {replicas} additional replica(s)")
    return lines


def node_json(view: ClusterView, member: Member) -> dict[str, object]:
    return {
        "id": member.node_id,
        "address": str(member),
        "role": member.me.role,
        "primary": member.me.primary or None,
        "slots": ranges_text(slots_of(member.me)),
        "slot_count": member.me.slot_count(),
        "replicas": len(view.replicas_of(member.node_id)),
        "epoch": member.me.config_epoch,
    }


def check(session: Session, view: ClusterView, quiet: bool = False) -> Findings:
    """Run the whole check. `quiet` omits the list of nodes."""
    findings = Findings(session)
    session.print_line(f">>> Performing Cluster Check (using node {view.members[0]})")
    if not quiet:
        for member in view.members:
            session.print_line("\n".join(describe(view, member)))
    if view.agrees():
        session.print_line("[OK] All nodes agree about slots configuration.")
    else:
        findings.error("Nodes don't agree about configuration!")
    findings.differences = [*slot_differences(view), *member_differences(view), *clock_differences(view)]
    for line in findings.differences:
        session.print_line(f"    {line}")
    session.print_line(">>> Check for open slots...")
    report_open_slots(session, view, findings)
    session.print_line(">>> Check slots coverage...")
    if view.uncovered():
        findings.error(f"Not all {SLOTS} slots are covered by nodes.")
        session.print_line()
    else:
        session.print_line(f"[OK] All {SLOTS} slots covered.")
    warn_of_unusable_indexes(session, view)
    return findings


def report_open_slots(session: Session, view: ClusterView, findings: Findings) -> None:
    for member in view.members:
        for state, slots in (("migrating", member.me.migrating), ("importing", member.me.importing)):
            if slots:
                listed = ",".join(str(slot) for slot in sorted(slots))
                session.print_line(f"[WARNING] Node {member} has slots in {state} state {listed}.")
    for member in view.primaries():
        if fenced := member.fenced_slots():
            findings.error(
                f"Node {member} has {number_of(fenced, 'slot')} in an unfinished handover.",
                is_shown_as_warning=True,
            )
    if open_slots := view.open_slots():
        findings.error(
            f"The following slots are open: {','.join(map(str, open_slots))}.", is_shown_as_warning=True
        )


def report_strays(session: Session, view: ClusterView, findings: Findings) -> None:
    """Report keys that no client can reach. Only a warning, because a migration that is running has such keys too."""
    for member in view.primaries():
        try:
            if not member.may_have_strays():
                continue
            counts = member.counts(sorted(set(range(SLOTS)) - member.slots() - set(view.open_slots())))
        except Refused as error:
            session.print_line(f"*** The keys in the slots of {member} cannot be counted: {error}")
            continue
        if counts:
            findings.warn(
                f"{member} has {number_of(sum(counts.values()), 'key')} in slots that it does not own: "
                f"{ranges_text(counts)}. "
                f"Unless a migration is running, {member.recommend('cluster fix')} returns them to their owners."
            )


def report_quorums(session: Session, view: ClusterView, findings: Findings) -> None:
    """Report the quorum of each shard.

    This is not part of `check`: `add-node` runs only if `check` passes, and is needed to repair a broken quorum.
    """
    statuses = {member.node_id: quorum_of(member) for member in view.members}
    if not any(status.state for status in statuses.values()):
        return
    session.print_line(">>> Check quorum durability...")
    for member in view.members:
        status = statuses[member.node_id]
        if not status.state:
            findings.warn(f"{member} lacks durability quorum.")
        elif status.is_follower:
            if not status.is_member:
                findings.warn(f"{member} is no member: {status.problem or 'it has not joined yet'}.")
        elif status.is_unavailable and member.me.slots:
            findings.error(f"{member} has no quorum: {describe_quorum(member)}.")
        elif status.is_serving and not status.offline():
            session.print_line(f"[OK] {member}: {status.summary()}.")
        elif status.is_serving and not status.failures_tolerated:
            findings.warn(f"{member}: {describe_quorum(member)}. One more failure stops writes.")
        else:
            findings.warn(f"{member}: {describe_quorum(member)}.")


def find_multiple_owners(session: Session, view: ClusterView) -> dict[int, list[Member]]:
    """The slots that several primaries claim. Prints the heading, and the result if there are none."""
    session.print_line(">>> Check for multiple slot owners...")
    several = {slot: owners for slot, owners in view.owners().items() if len(owners) > 1}
    if not several:
        session.print_line("[OK] No multiple owners found.")
    return several


def report_multiple_owners(session: Session, view: ClusterView, findings: Findings) -> None:
    for slot, owners in find_multiple_owners(session, view).items():
        text = f"Slot {slot} has {len(owners)} owners:"
        findings.errors.append(f"{text} {', '.join(map(str, owners))}")
        session.print_line(f"[WARNING] {text}")
        for owner in owners:
            session.print_line(f"    {owner}")


# -- disagreements ------------------------------------------------------------------------------------------


def slot_differences(view: ClusterView) -> list[str]:
    """The ranges of slots for which the nodes name different owners, and which node names which owner."""
    if view.agrees():
        return []
    signatures = [member.signature() for member in view.members]
    numbers = {signature: number for number, signature in enumerate(dict.fromkeys(signatures))}
    owner_tables = [  # one for all members with the same view
        {slot: node_id for node_id, ranges in signature for slot in covered_slots(ranges)}
        for signature in numbers
    ]
    tables_of_members = [numbers[signature] for signature in signatures]
    lines: list[str] = []
    groups: dict[tuple[str, ...], list[int]] = {}
    for slot in range(SLOTS):
        reported_owners = tuple(slot_owners.get(slot, "") for slot_owners in owner_tables)
        if len(set(reported_owners)) > 1:
            groups.setdefault(reported_owners, []).append(slot)
    for reported_owners, slots in groups.items():
        witnesses: dict[str, list[str]] = {}
        for member, number in zip(view.members, tables_of_members, strict=True):
            witnesses.setdefault(reported_owners[number], []).append(str(member))
        parts = [f"{name_of(view, o)} according to {listing(who)}" for o, who in sorted(witnesses.items())]
        lines.append(f"slots {ranges_text(slots)}: {'; '.join(parts)}")
    return lines


def name_of(view: ClusterView, node_id: str) -> str:
    return f"of {view.find(node_id) or node_id}" if node_id else "nobody's"


def listing(names: Sequence[str]) -> str:
    return (
        ", ".join(names)
        if len(names) <= 4
        else f"{', '.join(names[:3])} and {number_of(len(names) - 3, 'other')}"
    )


def member_differences(view: ClusterView) -> list[str]:
    """Nodes that do not know another node, or see it as failed or in another role."""
    lines: list[str] = []
    all_nodes: dict[str, DiscoveredNode] = {}
    for member in view.members:
        for node in member.known:
            if "handshake" not in node.flags:
                all_nodes.setdefault(node.node_id, node)
    views = [(member, {node.node_id: node for node in member.known}) for member in view.members]
    for node_id, node in all_nodes.items():
        seen = [(member, known.get(node_id)) for member, known in views]
        unaware = [str(member) for member, found in seen if found is None]
        failing = [str(member) for member, found in seen if found is not None and found.is_failing()]
        roles = {found.role for _, found in seen if found is not None}
        if unaware:
            lines.append(f"{node.address} ({node_id[:8]}...) is not known to {listing(unaware)}")
        if failing:
            lines.append(f"{node.address} ({node_id[:8]}...) is failing according to {listing(failing)}")
        if len(roles) > 1:
            lines.append(f"{node.address} ({node_id[:8]}...) is a primary to some and a replica to others")
    return lines


def clock_differences(view: ClusterView) -> list[str]:
    """Clocks that differ from the first node's: expire times shift if a node with another clock takes over."""
    offsets = []
    for member in view.members:
        started_s = runtime.unix_time()
        try:
            reply = member.call("TIME")
        except Refused:
            return []
        assert isinstance(reply, list)
        offsets.append(int(reply[0]) + int(reply[1]) / 1e6 - (started_s + runtime.unix_time()) / 2)
    return [
        f"the clock of {member} is {abs(offset - offsets[0]):.1f} s "
        f"{'ahead of' if offset > offsets[0] else 'behind'} that of {view.members[0]}"
        for member, offset in zip(view.members, offsets, strict=True)
        if abs(offset - offsets[0]) > SKEW_S
    ]
