"""The rule for messages that are published on a replica, which does not pass them on to its primary."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from gossamer.ops.common.amounts import number_of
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


@system_rule(rank=810)
def unheard(system: SystemWindow) -> Iterator[Finding]:
    """A cluster passes messages on. Sentinels publish on replicas, but they also subscribe there."""
    if system.kind != "replication":
        return
    for node in system.servers:
        primary, answers = system.primary_of(node), system.window.answers_of(node)
        if node.role != REPLICA or node.status.quorum.state or node.status.connected_replicas:
            continue
        if primary is None or not has_subscribers(primary) or any(map(has_subscribers, answers)):
            continue
        if not all(each.status.is_linked for each in answers):
            continue
        # The replica also counts the primary's messages, including those that were on their way.
        before = system.window.answers_of(primary)[0].status.known_offset or 0
        after = primary.status.known_offset or 0
        pending_bytes = max(0, before - (answers[0].status.known_offset or 0))
        pending_bytes += max(0, (node.status.known_offset or 0) - after)
        replicated = system.calls(primary, "publish") + pending_bytes // MESSAGE_MIN_BYTES
        if (own := system.calls(node, "publish") - replicated) >= REPEATED:
            yield Finding(
                NOTICE if system.has_new_role(node.shard) else WARNING, REPLICA_PUBLISH, Place.of(node),
                "Clients publish on a replica, where nobody subscribes",
                f"At least {number_of(own, 'message has', 'messages have')} reached nobody: "
                f"the subscribers are on {primary.address}.",
                who=system.senders(node, ["publish"]),
                steps=(Step(f"Point the publishers at {primary.address}, the primary, and have them reconnect"),),
            )  # fmt: skip
