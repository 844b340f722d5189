"""The risk of restricted users who can make others send a password to an address of their choice."""

from __future__ import annotations

from collections.abc import Container, Iterator
from typing import Final

from gossamer.base.peers import restricts_hellos
from gossamer.ops.diagnosis.acl_users import restricted_users
from gossamer.ops.diagnosis.actions import USERS, Change, Condition
from gossamer.ops.diagnosis.finding import NOTICE, WARNING, Finding, Kind, Place
from gossamer.ops.diagnosis.risks import reported_settings
from gossamer.ops.diagnosis.rule import sample_rule
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.diagnosis.window import Window
from gossamer.ops.sampling.samples import SENTINEL, NodeSample

POWERFUL_USER: Final = Kind(
    "powerful-user",
    "A restricted ACL user can make others [send their passwords](acl.md#replicas-sentinels-and-backups) "
    "to an address of its choice.",
)


@sample_rule(rank=70, is_risk=True)
def powerful_users(window: Window) -> Iterator[Finding]:
    settings = window.evidence.settings.values()
    replication_users = {each.get("masteruser") or each.get("primaryuser") for each in settings}
    monitored = {node.system for node in window.latest.nodes if node.role == SENTINEL}
    for node in window.latest.nodes:
        yield from risky_users(window, node, replication_users, node.system in monitored)


def risky_users(
    window: Window, node: NodeSample, replication_users: Container[str | None], is_monitored: bool
) -> Iterator[Finding]:
    is_checked = restricts_hellos(node.info.get("gossamer_version") or "")
    has_list = bool(reported_settings(window, node).get("allowed-peers"))
    believes_hellos = not is_checked and (is_monitored or may_have_sentinels(node))
    for user in restricted_users(window.evidence.users.get(node.address, [])):
        if user.name not in replication_users and not has_list and user.may_announce_replica(is_checked):
            yield announcing_user(node, user.name, WARNING if user.is_tool_user() else NOTICE)
        if believes_hellos and user.may_publish_hello():
            yield publishing_user(node, user.name, WARNING if is_monitored else NOTICE)


def may_have_sentinels(node: NodeSample) -> bool:
    """Whether a subscription hints at Sentinels that the target does not name."""
    has_subscribers = node.number("pubsub_channels") != 0
    return bool(node.status.connected_replicas) and has_subscribers and not node.number("cluster_enabled")


def announcing_user(node: NodeSample, name: str, severity: str) -> Finding:
    step = Step(
        f"Send `ACL SETUSER {name} -replconf +replconf|ack`",
        Change("edit-users", directives=(USERS,)),
        condition=Condition("no-replication-user", "Unless replicas log in with it"),
    )
    return Finding(
        severity,
        POWERFUL_USER,
        Place.of(node),
        f"The user {name} can announce a replica",
        "Sentinels and tools send their passwords to the address that a replica announces.",
        steps=[step],
        variant=f"replica {name}",
    )


def publishing_user(node: NodeSample, name: str, severity: str) -> Finding:
    step = Step(
        f"Allow only its own channels: `ACL SETUSER {name} resetchannels &PREFIX*`",
        Change("edit-users", directives=(USERS,)),
    )
    return Finding(
        severity,
        POWERFUL_USER,
        Place.of(node),
        f"The user {name} can publish Sentinel's hello messages",
        "Redis and Valkey Sentinels believe them: they switch the primary, and send their passwords there.",
        steps=[step],
        variant=f"hello {name}",
    )
