"""The rules for Sentinels whose logins or commands are refused."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from gossamer.ops.common.commands import Secret
from gossamer.ops.common.discovery import HELLO_CHANNEL
from gossamer.ops.diagnosis import kinds
from gossamer.ops.diagnosis.actions import USERS, Change, Task
from gossamer.ops.diagnosis.finding import CRITICAL, WARNING, Finding
from gossamer.ops.diagnosis.recovery.sentinel_steps import SERVER_PASSWORD
from gossamer.ops.diagnosis.rule import system_rule
from gossamer.ops.diagnosis.rules.replica_links import DENIALS, LOGIN_ERRORS, STALL_MIN_S
from gossamer.ops.diagnosis.rules.sentinels import (
    CONSEQUENCES,
    FAILOVER_S,
    lasting_views,
    primary_in,
    refuses_login,
    sentinel_addresses,
)
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.diagnosis.system_view import SystemWindow, listed, request_steps
from gossamer.ops.diagnosis.window import part_of
from gossamer.ops.sampling.acl_log import denials
from gossamer.ops.sampling.samples import NodeSample
from gossamer.ops.sampling.sentinel_views import SentinelView, Watched
from gossamer.ops.sampling.setting_changes import ALL_SETTINGS

SENTINEL_PASSWORD: Final = Secret("SENTINEL_PASSWORD")
PROMOTION_COMMANDS: Final = ("multi", "slaveof", "replicaof", "config|rewrite", "client|kill")
RIGHTS: Final = (
    "+multi +slaveof +replicaof +ping +exec +subscribe +config|rewrite +role +publish +info "
    "+client|setname +client|kill +script|kill"
).split()


def login_refusers(system: SystemWindow, watched: Iterable[Watched]) -> list[Watched]:
    return [each for each in watched if refuses_login(system, each)]


@system_rule(rank=510, topology="sentinel")
def logins(system: SystemWindow) -> Iterator[Finding]:
    """Sentinels that cannot log in to the servers, or else to each other."""
    views = [view for view in system.sentinel_views if login_refusers(system, [view.primary, *view.replicas])]
    if views:
        yield server_login_finding(system, views)
    elif views := lasting_views(system, lambda view: login_refusers(system, view.peers)):
        yield peer_login_finding(system, views)


def server_login_finding(system: SystemWindow, views: Sequence[SentinelView]) -> Finding:
    refusers = login_refusers(system, (each for view in views for each in (view.primary, *view.replicas)))
    addresses, sentinels = [each.address for each in refusers], sentinel_addresses(views)
    servers = [node for node in system.servers if node.address in addresses]
    includes_primary = any(refuses_login(system, view.primary) for view in views)
    if servers and not any(system.errors(node, "NOAUTH", "WRONGPASS") for node in servers):
        cause = "The Sentinels' user lacks the right +ping."
        steps = grant_steps(servers)
    elif includes_primary:
        cause = "The Sentinels' auth-pass or auth-user is wrong or missing."
        request = ("SENTINEL", "SET", system.sample.primary_name, "auth-pass", SERVER_PASSWORD)
        steps = request_steps(sentinels, "Set the password", *request)
    else:
        cause = "The Sentinels use one password for all servers, and these have another."
        steps = tuple(
            Step(f"Give {each} the password and users of the primary", Change("copy-users", each, (USERS,)))
            for each in dict.fromkeys(addresses)
        )
    effect = "clients find no primary" if includes_primary else "cannot promote them"
    return Finding(
        CRITICAL if includes_primary else WARNING,
        kinds.SENTINEL_LOGIN,
        system.place(),
        "Sentinels cannot log in to the servers",
        f"{listed(sentinels)} cannot log in to {listed(addresses)}. {cause} "
        f"They take that for a failure, and {effect}.",
        since=system.now - max(each.silent_s for each in refusers),
        steps=steps,
        explains=LOGIN_ERRORS,
        leads_to=(*CONSEQUENCES, *DENIALS),
        variant="servers",
    )


def peer_login_finding(system: SystemWindow, views: Sequence[SentinelView]) -> Finding:
    refusers = login_refusers(system, (each for view in views for each in view.peers))
    sentinels = sentinel_addresses(views)
    # Those that have accepted our login have the same password.
    others = [each.address for each in refusers if not system.answering(each.address)]
    sharing = [Step(f"Give {listed(others)} the password of the other Sentinels", Task("share-password"))]
    request = ("SENTINEL", "CONFIG", "SET", "sentinel-pass", SENTINEL_PASSWORD)
    return Finding(
        CRITICAL if 2 * len(views) > len(system.sentinels) else WARNING,
        kinds.SENTINEL_LOGIN,
        system.place(),
        "Sentinels cannot log in to each other",
        f"{listed(each.address for each in refusers)} refuses {listed(sentinels)}, whose sentinel-pass or "
        "requirepass differs. They cannot collect the votes for a failover.",
        since=system.now - max(each.silent_s for each in refusers),
        steps=(
            *(sharing if others else ()),
            *request_steps(sentinels, "Set their common password", *request),
        ),
        leads_to=CONSEQUENCES,
        variant="peers",
    )


def grant_steps(servers: Sequence[NodeSample]) -> tuple[Step, ...]:
    """The steps that give the Sentinels' user its rights.

    A server refuses a channel for a user who has all, so that is granted only where it was denied.
    """
    logged = [(node, each) for node in servers for each in denials(node)]
    users = {each.user for _, each in logged if "sentinel-" in each.client}
    user = users.pop() if len(users) == 1 else "USER"
    denying_channel = {node.address for node, each in logged if each.denied == HELLO_CHANNEL}
    steps: list[Step] = []
    for node in servers:
        channel = f"&{HELLO_CHANNEL}"
        if "gossamer_version" in node.fields:  # it also denies the channel to a user who lacks only REPLICAOF
            channel = f"({channel} +publish +subscribe)"
        rights = [*RIGHTS, channel] if node.address in denying_channel else RIGHTS
        steps += request_steps(
            [node.address], "Give the Sentinels' user its rights", "ACL", "SETUSER", user, *rights
        )
    return tuple(steps)


@system_rule(rank=520, topology="sentinel")
def denied_commands(system: SystemWindow) -> Iterator[Finding]:
    """Servers that answer a Sentinel's PING, but not its other commands."""
    if not system.sentinel_views:
        return
    suspects = ineffective_commands(system)
    denying = [
        node for node in system.servers if system.errors(node, "NOPERM") and system.failures(node, *suspects)
    ]
    if denying:
        denied = [name.upper() for name in suspects if system.failures(denying[0], name)]
        yield Finding(
            WARNING,
            kinds.SENTINEL_COMMANDS,
            system.place(),
            "The servers deny commands that the Sentinels need",
            f"{listed(node.address for node in denying)} denies {listed(denied)}, so the Sentinels do not find the "
            "replicas or each other.",
            steps=grant_steps(system.servers),
            explains=("NOPERM",),
            leads_to=(*CONSEQUENCES, *DENIALS),
            variant="discovery",
        )
    elif replica := unpromoted_replica(system):
        yield refused_promotion_finding(system, replica)


def ineffective_commands(system: SystemWindow) -> list[str]:
    """The commands whose results the Sentinels lack: INFO tells them a run ID, and hello messages their peers."""
    names = []
    if lasting_views(
        system, lambda view: not view.primary.fields.get("runid") and view.primary.silent_s < STALL_MIN_S
    ):
        names.append("info")
    if any(len(view.peers) + 1 < len(system.sentinels) or not view.peers for view in system.sentinel_views):
        names += ["publish", "subscribe"]
    return names


def unpromoted_replica(system: SystemWindow) -> NodeSample | None:
    """A replica that has refused the transaction by which a Sentinel promotes it."""
    waiting = lasting_views(
        system, lambda view: view.primary.fields.get("failover-state") == "wait_promotion"
    )
    chosen = {each.address for view in waiting for each in view.replicas if "promoted" in each.flags}
    # Between two attempts, only the replica's counters remember the refusal.
    is_overdue = any(view.primary.seconds("o-down-time") > FAILOVER_S for view in system.sentinel_views)
    for node in system.servers:
        has_refused = "errorstat_EXECABORT" in node.fields
        if has_refused and (node.address in chosen or (is_overdue and primary_in(system) is None)):
            if system.lasts(node, lambda each: each.status.is_replica):
                return node
    return None


def refused_promotion_finding(system: SystemWindow, replica: NodeSample) -> Finding:
    denied = [
        name.upper().replace("|", " ")
        for name in PROMOTION_COMMANDS
        if part_of(replica.fields.get(f"cmdstat_{name}", ""), "rejected_calls")
    ]
    if denied:
        cause = f"It denies {listed(denied)} to the Sentinels' user."
        steps = grant_steps(system.servers)
    elif "unknown command" in ALL_SETTINGS.refusal(replica):
        cause = "CONFIG is renamed or disabled there (rename-command)."
        request = ("SENTINEL", "SET", system.sample.primary_name, "rename-command", "CONFIG", "NEW-NAME")
        steps = request_steps(sentinel_addresses(system.sentinel_views), "Set the new name", *request)
    else:
        cause = "SLAVEOF, CLIENT or CONFIG may be renamed or disabled there (rename-command)."
        text = f"Compare the rename-command lines of {replica.address} with those in the Sentinels' files"
        steps = (Step(text, Task("check-settings", replica.address)),)
    return Finding(
        CRITICAL,
        kinds.SENTINEL_COMMANDS,
        system.place(),
        "The Sentinels cannot promote a replica",
        f"{replica.address} does not execute their promotion, so each failover times out. {cause}",
        steps=steps,
        explains=("NOPERM", "EXECABORT"),
        leads_to=(*CONSEQUENCES, *DENIALS, kinds.DOWN, kinds.CUT_OFF),
        variant="promotion",
    )
