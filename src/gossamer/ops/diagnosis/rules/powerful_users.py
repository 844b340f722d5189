"""The doctor's check for restricted users who can make others send a password to an address of their choice."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from gossamer.base.peers import restricts_hellos
from gossamer.ops.common.reports import NO_SETTINGS, Report
from gossamer.ops.diagnosis.acl_users import restricted_users
from gossamer.ops.diagnosis.finding import NOTICE, WARNING, Kind
from gossamer.ops.diagnosis.legacy_risk import Risk
from gossamer.ops.sampling.samples import SENTINEL, NodeSample

POWERFUL_USER: Final = Kind(
    "powerful-user",
    "A restricted ACL user can make others [send their passwords](acl.md#replicas-sentinels-and-backups) "
    "to an address of its choice.",
)


def powerful_users(
    nodes: Sequence[NodeSample], users: Mapping[str, list[str]], settings: Mapping[str, Report]
) -> Iterator[Risk]:
    """`users` and `settings` are ACL LIST and CONFIG GET by address. The replicas' own user is a member."""
    members = {each.get("masteruser") or each.get("primaryuser") for each in settings.values()}
    monitored = {node.system for node in nodes if node.role == SENTINEL}
    for node in nodes:
        is_checked = restricts_hellos(node.info.get("gossamer_version") or "")
        has_list = bool(settings.get(node.address, NO_SETTINGS).get("allowed-peers"))
        # Unless the target names the Sentinels, only a subscription hints at them.
        may_be_monitored = node.system in monitored or (
            node.status.connected_replicas
            and node.number("pubsub_channels") != 0
            and not node.number("cluster_enabled")
        )
        for user in restricted_users(users.get(node.address, [])):
            if user.name not in members and not has_list and user.may_announce_replica(is_checked):
                yield Risk(
                    WARNING if user.is_tool_user() else NOTICE, "powerful-user", node.address,
                    f"The user {user.name} can announce a replica",
                    "Sentinels and tools send their passwords to the address that a replica announces.",
                    f"Unless replicas log in with it: `ACL SETUSER {user.name} -replconf +replconf|ack`.",
                )  # fmt: skip
            if may_be_monitored and not is_checked and user.may_publish_hello():
                yield Risk(
                    WARNING if node.system in monitored else NOTICE, "powerful-user", node.address,
                    f"The user {user.name} can publish Sentinel's hello messages",
                    "Redis and Valkey Sentinels believe them: they switch the primary, and send their passwords there.",
                    f"Allow only its own channels: `ACL SETUSER {user.name} resetchannels &PREFIX*`.",
                )  # fmt: skip
