"""The rule for messages that are published on a replica, which does not pass them on to its primary."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from gossamer.ops.common.amounts import number_of
from gossamer.ops.diagnosis.actions import Task
from gossamer.ops.diagnosis.finding import NOTICE, WARNING, Finding, Kind, Place
from gossamer.ops.diagnosis.rule import system_rule
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.diagnosis.system_view import SystemWindow
from gossamer.ops.sampling.samples import REPLICA, NodeSample

REPLICA_PUBLISH: Final = Kind(
    "replica-publish", "Clients publish on a replica without subscribers, while its primary has some."
)

MESSAGE_MIN_BYTES: Final = 29  # in the replication stream
REPEATED: Final = 3


def has_subscribers(node: NodeSample) -> bool:
    return bool(node.number("pubsub_channels") or node.number("pubsub_patterns"))


def has_only_subscribers_elsewhere(system: SystemWindow, replica: NodeSample, primary: NodeSample) -> bool:
    """Whether a replica was linked throughout the window, and the messages on it reach no subscriber."""
    if replica.status.quorum.state or replica.status.connected_replicas or not has_subscribers(primary):
        return False
    return all(
        each.status.is_linked and not has_subscribers(each) for each in system.window.answers_of(replica)
    )


def own_messages(system: SystemWindow, replica: NodeSample, primary: NodeSample) -> int:
    """How many messages clients have published on a replica within the window, at least."""
    # The replica also counts the primary's messages, including those that were on their way.
    sent_before, received_before = (
        system.window.answers_of(each)[0].status.known_offset or 0 for each in (primary, replica)
    )
    sent, received = (each.status.known_offset or 0 for each in (primary, replica))
    pending_bytes = max(0, sent_before - received_before) + max(0, received - sent)
    replicated = system.calls(primary, "publish") + pending_bytes // MESSAGE_MIN_BYTES
    return system.calls(replica, "publish") - replicated


@system_rule(rank=810, topology="replication")
def unheard_messages(system: SystemWindow) -> Iterator[Finding]:
    """Messages that reach nobody. A cluster passes them on, and Sentinels subscribe where they publish."""
    for node in system.servers:
        primary = system.primary_of(node)
        if (
            node.role != REPLICA
            or primary is None
            or not has_only_subscribers_elsewhere(system, node, primary)
        ):
            continue
        if (count := own_messages(system, node, primary)) >= REPEATED:
            text = f"Point the publishers at {primary.address}, the primary, and have them reconnect"
            yield Finding(
                NOTICE if system.has_new_role(node.shard) else WARNING,
                REPLICA_PUBLISH,
                Place.of(node),
                "Clients publish on a replica, where nobody subscribes",
                f"At least {number_of(count, 'message has', 'messages have')} reached nobody: "
                f"the subscribers are on {primary.address}.",
                who=system.senders(node, ["publish"]),
                steps=[Step(text, Task("point-clients", primary.address))],
            )
