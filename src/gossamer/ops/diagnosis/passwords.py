"""The steps that give a server a password, without locking out those that log in to the rest of its system."""

from __future__ import annotations

from typing import Final

from gossamer.ops.admin.replication_login import PRIMARY_PASSWORD, user_in
from gossamer.ops.common.commands import NEW_PASSWORD, Secret
from gossamer.ops.diagnosis.acl_users import LOGIN_RULES, rules_of
from gossamer.ops.diagnosis.actions import USERS, Change, Condition, Task
from gossamer.ops.diagnosis.recovery.unconfirmed_primary import is_unconfirmed_primary
from gossamer.ops.diagnosis.risks import reported_settings, setting_steps
from gossamer.ops.diagnosis.server_view import Server
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.diagnosis.system_view import has_sentinel_clients, request_steps
from gossamer.ops.sampling.samples import PRIMARY, SENTINEL

# A Sentinel does not report that option. With it, auth-pass is the password of that user.
USES_DEFAULT_USER: Final = Condition("no-auth-user", "Unless the Sentinels have an auth-user")


def protected_peers(server: Server) -> list[str]:
    """The other servers of its system that have not admitted us without a login, except a possible stranger's."""
    window, evidence = server.window, server.window.evidence
    return [
        peer.address
        for peer in server.peers
        if peer.address not in evidence.passwordless and not is_unconfirmed_primary(peer, window.latest)
    ]


def password_steps(server: Server, alternative: Step | None = None) -> list[Step]:
    """Give it the password that its peers have, because their clients know no other. Without one, set a new one."""
    peers = protected_peers(server)
    if not peers:
        sentinels = auth_pass_steps(server, NEW_PASSWORD)
        return (
            setting_of_all(server, "Set a password", NEW_PASSWORD, None if sentinels else alternative)
            + sentinels
        )
    if not have_one_password(server, peers):  # requirepass would replace their passwords
        copy = Change("copy-users", server.node.address, (USERS,))
        return [Step(f"Give {server.node.address} the passwords and users of {peers[0]}", copy)]
    steps = setting_of_all(server, f"Set the password that {peers[0]} already has", PRIMARY_PASSWORD)
    # The Sentinels may have done without a password if the primary needs none.
    return steps + (auth_pass_steps(server, PRIMARY_PASSWORD) if server.node.role == PRIMARY else [])


def have_one_password(server: Server, peers: list[str]) -> bool:
    """Whether the default user is enabled on all these servers, with the same single password."""
    users = server.window.evidence.users
    first, *others = (rules_of(users.get(peer), "default", LOGIN_RULES) or set() for peer in peers)
    return (
        "on" in first
        and sum(rule.startswith("#") for rule in first) == 1
        and all(each == first for each in others)
    )


def setting_of_all(
    server: Server, text: str, password: Secret, alternative: Step | None = None
) -> list[Step]:
    """With a masteruser, masterauth is the password of that user, and stays."""
    window, node = server.window, server.node
    has_user = any(user_in(reported_settings(window, each)) for each in (node, *server.peers))
    link = () if has_user else ("masterauth", password)
    return setting_steps(window, node.system, text, *link, "requirepass", password, alternative=alternative)


def auth_pass_steps(server: Server, password: Secret) -> list[Step]:
    """Give the Sentinels a new password of the servers. Otherwise their next connection fails."""
    sample, system = server.window.latest, server.node.system
    name = next((each.primary_name for each in sample.systems if each.name == system), "")
    sentinels = [each.address for each in sample.nodes if each.system == system and each.role == SENTINEL]
    if name and sentinels and server.node.role != SENTINEL:
        request = ("SENTINEL", "SET", name, "auth-pass", password)
        return list(request_steps(sentinels, "Set that password", *request, condition=USES_DEFAULT_USER))
    if has_sentinel_clients([server.node, *server.peers]):
        text = "Give each Sentinel that password: `SENTINEL SET NAME auth-pass PASSWORD`"
        return [Step(text, Task("set-sentinel-options"), condition=USES_DEFAULT_USER)]
    return []
