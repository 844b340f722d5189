"""The risks of servers that differ from the others of their system in users, release or settings."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from gossamer.ops.admin.config import differences
from gossamer.ops.common.acl_rules import is_own
from gossamer.ops.common.amounts import size_text
from gossamer.ops.common.commands import tool_command
from gossamer.ops.common.memory_sizes import VALUE_COMPRESSION, compresses, expanded_data_bytes, lack_of_room
from gossamer.ops.diagnosis.actions import USERS, Change, Condition, Task, Upgrade
from gossamer.ops.diagnosis.best_copy import RESTART_RISK
from gossamer.ops.diagnosis.finding import NOTICE, WARNING, Finding, Kind
from gossamer.ops.diagnosis.risks import (
    USE_DOCTOR_USER,
    entry_server,
    reported_settings,
    setting_steps,
    system_risk,
)
from gossamer.ops.diagnosis.rules.server_risks import NO_CONFIG
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.diagnosis.system_view import SystemWindow
from gossamer.ops.sampling.samples import PRIMARY, REPLICA, NodeSample, version_of

USERS_DIFFER: Final = Kind("users-differ", "The servers have different ACL users.")
VERSIONS: Final = Kind("versions", "The servers run different versions.")
CONFIG_DIFFERS: Final = Kind(
    "config-differs", "The servers are configured differently. `gossamer config diff` shows how."
)
COMPRESSION_DIFFERS: Final = Kind(
    "compression-differs", "A replica lacks the `value-compression` of its primary, so it needs more memory."
)


@system_risk(rank=51)
def differing_users(system: SystemWindow) -> Iterator[Finding]:
    users = system.window.evidence.users
    refusing = [node.address for node in system.servers if users.get(node.address) == []]
    if refusing and len(system.servers) > 1:
        yield Finding(
            NOTICE,
            NO_CONFIG,
            system.place(*refusing),
            "The ACL users were not compared",
            "ACL LIST is disabled or denied.",
            steps=[USE_DOCTOR_USER],
            variant="users",
        )
        return
    nodes = [node for node in system.servers if node.address in users]
    differing = unshared_users(nodes, users)
    if not differing or all(node.status.quorum.differing for node in nodes):
        return  # in the latter case, `group-differs` has the remedy
    names = ", ".join(sorted({name for name, _ in differing}))
    yield Finding(
        WARNING if any(node.role == PRIMARY for _, node in differing) else NOTICE,
        USERS_DIFFER,
        system.place(),
        f"These ACL users differ between the servers: {names}",
        "Users are not replicated: after a failover, a client may be refused or have other rights.",
        steps=[Step("Run the same ACL SETUSER on every server", Change("edit-users", directives=(USERS,)))],
        variant=names,
    )


def unshared_users(
    nodes: Sequence[NodeSample], users: Mapping[str, list[str]]
) -> list[tuple[str, NodeSample]]:
    """The users whose definition is not on all servers, each with a server that has it. `users` is ACL LIST.

    Releases print the same rules differently, so between them only logins are compared.
    """
    is_one_release = len({(version_of(node), node.fields.get("redis_version")) for node in nodes}) == 1
    holders: dict[tuple[str, frozenset[str]], list[NodeSample]] = {}
    for node in nodes:
        for line in users[node.address]:
            sort, _, rest = line.partition(" ")
            name, *rules = rest.split(" ")
            if is_own(name):  # `gossamer standby` makes it only on the servers that need it
                continue
            name = name if sort == "user" else f"the {sort} {name}"
            compared = {rule for rule in rules if is_one_release or rule.startswith(("#", "on", "nopass"))}
            holders.setdefault((name, frozenset(compared - {"sanitize-payload"})), []).append(node)
    return [
        (name, node) for (name, _), having in holders.items() if len(having) < len(nodes) for node in having
    ]


@system_risk(rank=53)
def differing_servers(system: SystemWindow) -> Iterator[Finding]:
    """Compare the releases, and if they are equal, the settings."""
    versions = sorted({version_of(node) for node in system.servers if "redis_version" in node.info})
    if len(versions) > 1:
        yield Finding(
            NOTICE,
            VERSIONS,
            system.place(),
            "The servers have different versions",
            f"{', '.join(versions)}. {RESTART_RISK}",
            steps=[upgrade_step(system, versions)],
        )
        return
    known = system.window.evidence.settings
    settings = {node.address: known[node.address] for node in system.servers if node.address in known}
    if differing := differences(settings):
        command = tool_command("config diff", entry_server(system.window, system.name).address)
        yield Finding(
            NOTICE,
            CONFIG_DIFFERS,
            system.place(),
            "The servers are configured differently",
            ", ".join(differing),
            steps=[Step("Show the differences", command)],
        )


@system_risk(rank=52)
def uncompressed_replicas(system: SystemWindow) -> Iterator[Finding]:
    primaries = {
        node.shard: node for node in system.servers if node.role == PRIMARY and compresses(node.info)
    }
    for node in system.servers:
        primary = primaries.get(node.shard)
        if primary is None or node.role != REPLICA or "used_memory" not in node.info or compresses(node.info):
            continue
        needed_bytes = expanded_data_bytes(primary.info)
        if is_too_small := bool(lack_of_room(needed_bytes, [node.info])):
            why = (
                f"The data needs about {size_text(needed_bytes)} uncompressed, which is more than it may use. "
                "After a failover, it would evict keys or refuse writes."
            )
        else:
            why = "It needs more memory for the same data."
        yield Finding(
            WARNING if is_too_small else NOTICE,
            COMPRESSION_DIFFERS,
            system.place(node.address),
            "The replica does not compress values, but its primary does",
            why,
            steps=compression_steps(system, node),
        )


def compression_steps(system: SystemWindow, node: NodeSample) -> list[Step]:
    if "gossamer_version" not in node.info:
        return [Step("Give it memory for the uncompressed data", Task("add-memory"))]
    settings, quorum = reported_settings(system.window, node), node.status.quorum
    if settings and VALUE_COMPRESSION not in settings:
        return [Step("Upgrade it", Upgrade())]
    if quorum.has_member_key and VALUE_COMPRESSION not in quorum.differing.split():
        text = (
            "Install the extra `compression` there and restart it; its log says why it cannot use the setting"
        )
        return [Step(text, Task("install-extra"))]
    return setting_steps(system.window, system.name, "Let all servers compress", VALUE_COMPRESSION, "yes")


def upgrade_step(system: SystemWindow, versions: Sequence[str]) -> Step:
    products = {version.split()[0] for version in versions}
    if len(products) > 1:
        condition = Condition("no-migration", "Unless a migration is under way")
        return Step("Run one product on all servers", Upgrade(), condition=condition)
    text = "Update the older ones, replicas first"
    if any(node.slots for node in system.servers):
        return Step(
            text,
            tool_command(
                "cluster rolling",
                entry_server(system.window, system.name).address,
                "--restart-command",
                "COMMAND",
            ),
        )
    return Step(text, Upgrade())
