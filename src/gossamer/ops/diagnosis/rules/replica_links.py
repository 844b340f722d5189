"""The rules for the link between a replica and its primary: why it is down, loops or does not advance."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Final

from gossamer.ops.admin.replication_login import PRIMARY_PASSWORD, REPLICA_RIGHTS, USER_PASSWORD
from gossamer.ops.common.amounts import number_of, size_text
from gossamer.ops.common.commands import Secret, cli_command, tool_command
from gossamer.ops.common.errors import ErrorCause
from gossamer.ops.common.link_limits import OVERFLOWS
from gossamer.ops.diagnosis import kinds
from gossamer.ops.diagnosis.actions import Condition, Resynchronize, RunDoctor, Task
from gossamer.ops.diagnosis.finding import CRITICAL, NOTICE, WARNING, Finding, Kind, Place
from gossamer.ops.diagnosis.key_counts import successes
from gossamer.ops.diagnosis.outages import unlinked_since
from gossamer.ops.diagnosis.recovery.role_steps import await_sync_step, relink_steps
from gossamer.ops.diagnosis.recovery.sync_steps import cannot_save, sync_loop_remedy, unreadable_snapshot
from gossamer.ops.diagnosis.rule import system_rule
from gossamer.ops.diagnosis.rules.availability import PAUSED
from gossamer.ops.diagnosis.server_log import REPLICATION_LINK, log_name, logged_error
from gossamer.ops.diagnosis.server_view import Server
from gossamer.ops.diagnosis.steps import SAVE, Step
from gossamer.ops.diagnosis.system_view import SystemWindow, listed
from gossamer.ops.diagnosis.window import part_of
from gossamer.ops.sampling.acl_log import denials
from gossamer.ops.sampling.replication_settings import settings_of
from gossamer.ops.sampling.samples import DEAD, PRIMARY, REPLICA, NodeSample, Sample

SYNC_FAILED: Final = Kind("sync-failed", "A replica cannot load its primary's snapshot.")
DIVERGED: Final = Kind("diverged", "A replica could not apply a write.")
UNREACHABLE: Final = Kind(
    "unreachable", "A replica does not answer the tool, but its primary has just heard from it."
)

STALL_MIN_S: Final = 1.5
FIRST_CONNECTION_S: Final = 3  # after its start, a replica waits a second before it connects
ATTEMPTS_MIN: Final = 3
CONSEQUENCES: Final = (
    kinds.MIN_REPLICAS,
    kinds.WAIT,
    kinds.FAILOVER_STUCK,
    kinds.NO_CANDIDATE,
    kinds.LAG,
    kinds.BACKLOG,
)
LOGIN_ERRORS: Final = ("NOAUTH", "WRONGPASS", "NOPERM")
DENIALS: Final = (
    kinds.DENIED_LOGINS,
    kinds.DENIED_COMMANDS,
    kinds.CONNECTION_CHURN,
)  # what refused logins lead to
OVERFLOW_EFFECTS: Final = (kinds.OUTPUT_LIMIT, kinds.CLIENT_BUFFERS)
HANDSHAKE: Final = ("replconf", "psync")
NO_LINK: Final = "The replica has no link to its primary"


@dataclass(frozen=True)
class FullSync:
    """A fact: the replica receives a snapshot or waits for one, and will load it without any repair."""


def unreachable(node: NodeSample, sample: Sample) -> Finding | None:
    """The finding for a replica that does not answer us, although its primary hears from it."""
    primary = sample.primary_of(node)
    if primary is None or node.cause == ErrorCause.LOGIN:
        return None
    if not any(
        str(each) == node.address and primary.status.hears_from(each) for each in primary.status.entries
    ):
        return None
    return Finding(
        NOTICE,
        UNREACHABLE,
        Place.of(node),
        "This replica cannot be reached from here",
        f"{node.problem}. {primary.address} reports it online; the rest of its state is unknown.",
        steps=reach_steps(node),
    )


def reach_steps(node: NodeSample) -> list[Step]:
    address = node.address
    if node.cause == ErrorCause.NOT_ALLOWED:
        wanted = Condition("wants-check", "If you want it checked", (address,))
        return [Step("Add it to allowed-peers", Task("allow-server", address), condition=wanted)]
    return [
        Step("Run the tools where they can reach it", Task("move-tools", address)),
        Step("Leave it out with --allowed-peers", Task("exclude-server", address), is_alternative=True),
    ]


@system_rule(rank=760)
def links(system: SystemWindow) -> Iterator[Finding]:
    """At most one fault for the link of each replica, and the faults of those that only their primary shows."""
    for node in system.servers:
        if node.role != REPLICA:
            yield from unlisted_refused_login(system, node)
            yield from unlisted_sync_loop(system, node)
        elif finding := sync_loop(system, node) or broken_link(system, node) or stalled_link(system, node):
            yield finding


def link_finding(
    system: SystemWindow,
    node: NodeSample,
    severity: str,
    kind: Kind,
    text: str,
    why: str,
    steps: Sequence[Step] = (),
    *,
    since: float = 0.0,
    who: str = "",
    explains: tuple[str, ...] = (),
    leads_to: tuple[Kind, ...] = (),
    variant: str = "",
    facts: tuple[object, ...] = (),
) -> Finding:
    """A finding for a replica's link, which is critical if clients get errors. It begins when the link was lost."""
    suffering = system.errors_sentence([node], "MASTERDOWN")
    return Finding(
        CRITICAL if suffering and not system.has_new_role(node.shard) else severity,
        kind,
        Place.of(node),
        text,
        why + suffering,
        since=since or unlinked_since(node),
        who=who,
        explains=(*explains, "MASTERDOWN", "NOMASTERLINK"),
        leads_to=() if severity == NOTICE else (*CONSEQUENCES, *leads_to),
        steps=steps,
        variant=variant,
        facts=facts,
    )


# -- a link that is down ------------------------------------------------------------------------------------


def is_loading_data(system: SystemWindow, node: NodeSample) -> bool:
    """Whether a replica receives its primary's snapshot, or the primary prepares it."""
    entry = system.entry_of(node)
    is_awaited = entry is not None and entry.get("state") != "online"
    return node.status.is_syncing or node.status.is_loading or is_awaited


def transfers_ahead(system: SystemWindow, node: NodeSample) -> list[str]:
    """The replicas for whose snapshot this one waits. The primary reports `wait_bgsave` for both sorts."""
    upstream, own = system.upstream_of(node), system.entry_of(node)
    if upstream is None or own is None or own.get("state") != "wait_bgsave":
        return []
    if node.status.is_syncing or node.status.is_loading or not upstream.number("rdb_bgsave_in_progress"):
        return []
    return [
        str(address)
        for address, entry in upstream.status.entries.items()
        if entry is not own
        and entry.get("state") != "online"
        and ((other := system.answering(address)) is None or other.status.is_syncing)
    ]


def broken_link(system: SystemWindow, node: NodeSample) -> Finding | None:
    if not node.status.is_link_down:
        return None
    return (
        guarded_link(system, node)
        or refused_login(system, node)
        or pending_link(system, node)
        or lost_link(system, node)
    )


def guarded_link(system: SystemWindow, node: NodeSample) -> Finding | None:
    """A link that `safe-start-guard` prevents, on the replica or on its primary."""
    status, upstream = node.status, system.upstream_of(node)
    if status.is_syncing:
        return None
    if status.refusal:
        keys = "keys" if (count := node.info.known_key_count()) is None else number_of(count, "key")
        why = (
            f"safe-start-guard keeps its {keys}, and refuses the data of {status.primary}: {status.refusal}."
        )
        return link_finding(system, node, CRITICAL, kinds.SYNC_REFUSED, NO_LINK, why)
    if upstream is not None and upstream.status.guard_refuses_replicas:
        why = f"safe-start-guard on {upstream.address} is in the state {upstream.status.guard}."
        return link_finding(system, node, WARNING, kinds.GUARDED, NO_LINK, why, variant="replica")
    return None


def pending_link(system: SystemWindow, node: NodeSample) -> Finding | None:
    """A link that will come up without a repair."""
    primary, steps = node.status.primary, [await_sync_step(node)]
    if ahead := transfers_ahead(system, node):
        text = "The replica waits for the synchronization of another replica"
        why = f"{primary} makes one snapshot at a time, and {listed(ahead)} has not received its own yet."
        return link_finding(
            system, node, NOTICE, kinds.CUT_OFF, text, why, steps, variant="queued", facts=(FullSync(),)
        )
    if is_loading_data(system, node):
        text, why = "The replica is loading the data set", f"From {primary}."
        return link_finding(
            system, node, NOTICE, kinds.CUT_OFF, text, why, steps, variant="loading", facts=(FullSync(),)
        )
    is_new = system.has_begun(node, lambda each: each.status.is_link_down) or system.has_new_role(node.shard)
    is_new |= len(system.window.answers_of(node)) == 1 < len(system.window.samples)  # it has just joined
    uptime_s = node.number("uptime_in_seconds")
    has_just_started = uptime_s is not None and uptime_s < FIRST_CONNECTION_S
    upstream = system.upstream_of(node)
    # A replica serves none of its own while it has no link, and they retry only once a second.
    was_refused = upstream is not None and any(each.status.is_link_down for each in system.recent(upstream))
    if upstream is not None and (is_new or has_just_started or was_refused):
        return link_finding(
            system, node, NOTICE, kinds.CUT_OFF, NO_LINK, f"It is connecting to {primary}.", steps
        )
    return None


def lost_link(system: SystemWindow, node: NodeSample) -> Finding:
    """A link that is down for no reason that the counters show."""
    status, upstream, primary = node.status, system.upstream_of(node), system.primary_of(node)
    state = f"has been unreachable for {status.unlinked_s} s" if status.unlinked_s else "is unreachable"
    why = f"{status.primary} {state}. Reads return stale data."
    named = system.nodes.get(str(status.primary))
    if upstream is None and primary is not None and system.kind != "cluster" and not status.quorum.state:
        why += f" The primary is {primary.address}."
        return link_finding(system, node, WARNING, kinds.CUT_OFF, NO_LINK, why, relink_steps(node, primary))
    if primary is None and named is not None and (named.role, named.state) == (PRIMARY, DEAD):
        return link_finding(system, node, WARNING, kinds.CUT_OFF, NO_LINK, why)  # the planner has the steps
    if upstream is not None:
        why += f" {upstream.address} answers from here."
    server = Server(system.window, node)
    if error := logged_error(server, REPLICATION_LINK):
        return link_finding(
            system, node, WARNING, kinds.CUT_OFF, NO_LINK, f"{why} {error.sentence}", [error.step]
        )
    if upstream is not None:
        why += " The usual causes are a firewall, tls-replication, and the primary's bind and protected-mode."
    text = f"Repair the link of {node.address}; {log_name(server)} says why it fails"
    return link_finding(
        system, node, WARNING, kinds.CUT_OFF, NO_LINK, why, [Step(text, Task("repair-link", node.address))]
    )


# -- logins -------------------------------------------------------------------------------------------------


def refused_login(system: SystemWindow, node: NodeSample) -> Finding | None:
    """A replica that cannot log in. It repeats its handshake every second, so the primary's counters show why."""
    upstream = system.upstream_of(node)
    # After a refused PSYNC, Redis and Valkey send SYNC, and report a synchronization that the primary knows nothing of.
    if upstream is None or system.entry_of(node) is not None:
        return None
    if not system.lasts(node, lambda each: each.status.is_link_down):
        return None
    if (fault := login_fault(system, node, upstream)) is None:
        return None
    why, steps = fault
    return link_finding(
        system,
        node,
        WARNING,
        kinds.MASTERAUTH,
        "The replica cannot log in to its primary",
        f"{why} Reads return stale data.",
        steps,
        who=settings_of(node).get("masteruser") or "",
        explains=LOGIN_ERRORS if system.errors(upstream, *LOGIN_ERRORS) else ("ERR",),
        leads_to=DENIALS,
    )


def login_fault(
    system: SystemWindow, node: NodeSample, upstream: NodeSample
) -> tuple[str, list[Step]] | None:
    """A sentence that says why the primary refuses a replica's handshake, and the repair; None if it does not."""
    refused = [name for name in HANDSHAKE if system.calls(upstream, name, part="rejected_calls")]
    is_wrong = system.calls(upstream, "auth", part="failed_calls") > 0
    user = settings_of(node).get("masteruser")
    login = f"masterauth for the masteruser {user}" if user else "masterauth"
    if not system.errors(upstream, *LOGIN_ERRORS):
        if not (is_wrong and system.calls(upstream, "replconf") and system.errors(upstream, "ERR")):
            return None
        why = f"It sends its {login}, but {upstream.address} has no password."
        return why, masterauth_steps(node, f"Remove the masterauth of {node.address}", "")
    give_password = password_steps(node, user)
    if is_wrong and user and any(each.user == user and not each.user_exists for each in denials(upstream)):
        return f"{upstream.address} does not have its masteruser {user}.", [
            replication_user_step(upstream.address, user)
        ]
    if is_wrong:
        return f"{upstream.address} refuses logins, so its {login} is probably wrong.", give_password
    if not refused:
        return None
    if not system.errors(upstream, "NOPERM"):
        return (
            f"{upstream.address} requires a password, and it sends none: masterauth is not set.",
            give_password,
        )
    return missing_rights(upstream, "default" if user == "" else user, refused)


def masterauth_steps(node: NodeSample, text: str, value: str | Secret) -> list[Step]:
    return [Step(text, cli_command(node.address, "CONFIG", "SET", "masterauth", value))]


def password_steps(node: NodeSample, user: str | None) -> list[Step]:
    """`user` is the server's masteruser; None if we may not read it."""
    if user:
        return masterauth_steps(node, f"Give {node.address} the password of its user {user}", USER_PASSWORD)
    whose = "the primary's password" if user == "" else "the primary's password, or that of its masteruser"
    return masterauth_steps(node, f"Give {node.address} {whose}", PRIMARY_PASSWORD)


def replication_user_step(address: str, user: str) -> Step:
    command = cli_command(
        address, "ACL", "SETUSER", user, "on", replace(USER_PASSWORD, prefix=">"), *REPLICA_RIGHTS
    )
    return Step(f"Create the user {user} on {address}", command)


def missing_rights(primary: NodeSample, user: str | None, refused: Sequence[str]) -> tuple[str, list[Step]]:
    """The cause and the repair if a replica's user lacks rights. `user` is None if we may not read `masteruser`."""
    why = f"{primary.address} denies {' and '.join(map(str.upper, refused))} to its user {user or '(masteruser)'}."
    user = user or next((each.user for each in denials(primary) if each.denied in HANDSHAKE), "")
    if not user:
        return why, [
            Step("Find the name of that user in the replica's configuration", Task("check-settings"))
        ]
    rights = cli_command(primary.address, "ACL", "SETUSER", user, *REPLICA_RIGHTS)
    return why, [Step("Allow the commands of a replica", rights)]


def unlisted_refused_login(system: SystemWindow, primary: NodeSample) -> Iterator[Finding]:
    """A replica that cannot log in, and that we do not know, because its primary does not list it."""
    if not system.errors(primary, *LOGIN_ERRORS) or not system.calls(
        primary, *HANDSHAKE, part="rejected_calls"
    ):
        return
    answers = (each for node in system.shards[primary.shard] for each in system.window.answers_of(node))
    if any(each.status.is_link_down for each in answers):
        return
    has_failed_login = system.calls(primary, "auth", part="failed_calls") > 0
    logged = [
        each
        for each in denials(primary)
        if each.denied in HANDSHAKE or (has_failed_login and each.reason == "auth")
    ]
    if has_failed_login or system.errors(primary, "NOPERM"):
        cause = "its masterauth or masteruser is wrong or missing, or that user lacks +psync and +replconf."
    else:
        cause = "it sends no password, because its masterauth is not set. The primary does not record its address."
    steps, which = [], f"each server whose replicaof names {primary.address}"
    if logged:
        steps, which = (
            [Step("Find the replica's host", cli_command(primary.address, "ACL", "LOG"), phase=SAVE)],
            "that replica",
        )
    examine = f"Run the doctor on {which} before you repair its login, because it then drops its own data"
    yield Finding(
        WARNING,
        kinds.MASTERAUTH,
        Place.of(primary),
        "A replica cannot log in to this primary",
        f"The primary keeps refusing a replica's handshake: {cause}",
        who=listed(each.client for each in logged[:1]),
        steps=[*steps, Step(examine, RunDoctor(), phase=SAVE)],
        explains=LOGIN_ERRORS,
        leads_to=(*CONSEQUENCES, *DENIALS),
        variant="primary",
    )


# -- a full synchronization that keeps failing --------------------------------------------------------------


def sync_loop(system: SystemWindow, node: NodeSample) -> Finding | None:
    """A replica whose full synchronization begins again and again."""
    upstream = system.upstream_of(node)
    if upstream is None or not is_in_sync_loop(system, node):
        return None
    why, steps = sync_loop_cause(system, node, upstream)
    text = "The replica's full synchronization keeps failing"
    return link_finding(system, node, WARNING, kinds.SYNC_LOOP, text, why, steps, leads_to=OVERFLOW_EFFECTS)


def is_in_sync_loop(system: SystemWindow, node: NodeSample) -> bool:
    answers, upstream = system.window.answers_of(node), system.upstream_of(node)
    if upstream is None or node.status.refusal or not any(each.status.is_link_down for each in answers):
        return False
    replicas = sum(each.role == REPLICA for each in system.shards[node.shard])
    begun = system.window.growth(upstream, "sync_full") or 0
    if begun > max(replicas, upstream.status.connected_replicas):
        return True
    is_trying = bool(begun) or is_loading_data(system, node)
    is_still_down = system.lasts(node, lambda each: each.status.is_link_down)
    return is_trying and is_still_down and has_failed_repeatedly(node, upstream, replicas)


def has_failed_repeatedly(node: NodeSample, upstream: NodeSample, replicas: int) -> bool:
    """Whether the counters since the servers' start show several failed synchronizations of a replica."""
    total, overflows = upstream.number("sync_full") or 0, upstream.number(OVERFLOWS) or 0
    attempts = node.number("master_current_sync_attempts")
    if total < replicas + ATTEMPTS_MIN - 1 or (attempts is not None and attempts < ATTEMPTS_MIN):
        return False
    # The attempts include those that did not connect, so they alone may be from an outage that is over.
    have_all_connected = attempts is not None and total >= attempts
    has_cause = (
        overflows >= ATTEMPTS_MIN - 1 or cannot_save(upstream) or bool(unreadable_snapshot(node, upstream))
    )
    return has_cause or have_all_connected


def unlisted_sync_loop(system: SystemWindow, primary: NodeSample) -> Iterator[Finding]:
    """A loop of a replica that we do not know, because its primary does not list it between two attempts."""
    if not all(
        system.window.growth(primary, name) and (primary.number(name) or 0) >= ATTEMPTS_MIN
        for name in ("sync_full", OVERFLOWS)
    ):
        return
    replicas = [each for each in system.shards[primary.shard] if each.role == REPLICA and each.fields]
    answers = system.window.answers_of(primary)
    online = [
        sum(entry.get("state") == "online" for entry in each.status.entries.values()) for each in answers
    ]
    if online[-1] == min(online) and not any(is_in_sync_loop(system, each) for each in replicas):
        why, steps = sync_loop_cause(system, primary, primary)
        text = "A replica's full synchronization keeps failing"
        yield Finding(
            WARNING,
            kinds.SYNC_LOOP,
            Place.of(primary),
            text,
            why,
            steps=steps,
            leads_to=OVERFLOW_EFFECTS,
            variant="primary",
        )


def sync_loop_cause(system: SystemWindow, node: NodeSample, upstream: NodeSample) -> tuple[str, list[Step]]:
    """The evidence for a loop, with its cause, and the repair."""
    cause, steps = sync_loop_remedy(Server(system.window, node), upstream)
    total = number_of(upstream.number("sync_full") or 0, "full synchronization")
    return f"{upstream.address} has begun {total}. {cause}".rstrip(), steps


# -- a link that is up --------------------------------------------------------------------------------------


def stalled_since(system: SystemWindow, node: NodeSample, upstream: NodeSample) -> float | None:
    """Since when a linked replica has stayed at an offset that its primary has passed; None if it has not."""
    offset = node.status.known_offset
    if (
        not node.status.is_linked
        or offset is None
        or node.status.replication_id != upstream.status.replication_id
    ):
        return None
    ours, theirs = system.window.answers_of(node), system.window.answers_of(upstream)
    unchanged = [each.at for each in ours if each.status.is_linked and each.status.known_offset == offset]
    ahead = [each.at for each in theirs if (each.status.known_offset or 0) > offset]
    return max(unchanged[0], ahead[0]) if ahead else None


def stalled_link(system: SystemWindow, node: NodeSample) -> Finding | None:
    """A replica that calls its link up, but has not applied what its primary had sent some time ago."""
    if (upstream := system.upstream_of(node)) is None:
        return None
    since = stalled_since(system, node, upstream)
    if since is None or node.at - since < STALL_MIN_S:
        return None
    offset = node.status.known_offset or 0
    why = f"It lacks {size_text((upstream.status.known_offset or 0) - offset)}, and reads return stale data."
    is_paused = node.info.get("paused_actions") not in (None, "none")
    if is_paused or (node.number("slave_read_repl_offset") or 0) > offset:
        why += " It receives the writes but does not apply them, as during CLIENT PAUSE."
        steps = unpause_steps(system, node, is_paused)
    else:
        silent_s = node.number("master_last_io_seconds_ago") or 0
        since = min(since, node.at - silent_s)
        why += f" Nothing has arrived from {upstream.address} for {silent_s:.0f} s."
        steps = [
            Step(f"Repair the network to {node.address}", Task("repair-network", node.address)),
            Step("Have it reconnect", cli_command(node.address, "CLIENT", "KILL", "TYPE", "master")),
        ]
    if part_of(upstream.fields.get("cmdstat_wait", ""), "calls"):
        why += " WAIT does not count it."
    return link_finding(
        system, node, WARNING, kinds.STALLED, "The replica applies no writes", why, steps, since=since
    )


def unpause_steps(system: SystemWindow, node: NodeSample, is_paused: bool) -> list[Step]:
    if system.window.has_finding(PAUSED, Place.of(node)):
        return []  # that finding says when a pause may be ended
    if is_paused or successes(node, ("client|pause", "client")):  # Redis 6.2 does not count subcommands
        return [Step("End the pause", cli_command(node.address, "CLIENT", "UNPAUSE"))]
    return [Step(f"Check what keeps {node.address} busy", Task("check-host", node.address))]


@system_rule(rank=750)
def unapplied_data(system: SystemWindow) -> Iterator[Finding]:
    """The replicas that could not apply a write or a snapshot of their primary."""
    for node in system.servers:
        if node.role == REPLICA:
            yield from filter(None, (divergence(node), failed_sync(node)))


def divergence(node: NodeSample) -> Finding | None:
    # A Valkey replica cannot replay a SETSLOT that names a node which has left since. That changes no key.
    harmless = part_of(node.fields.get("cmdstat_cluster|setslot", ""), "failed_calls")
    count = max(0, (node.number("unexpected_error_replies") or 0) - harmless)
    if reason := node.status.divergence:
        severity, why = (
            CRITICAL,
            f"{reason}. Its data differs from the primary's, so it will not be promoted.",
        )
    elif not count:
        return None
    elif "gossamer_version" in node.fields:
        severity, why = NOTICE, f"unexpected_error_replies is {count:.0f}. It has resynchronized since."
    else:  # Redis and Valkey continue without the write
        severity = WARNING
        why = (
            f"unexpected_error_replies is {count:.0f}. Unless it has resynchronized since, its data differs."
        )
    steps = [
        Step(f"Remove the cause that the log of {node.address} names", Task("fix-logged-error", node.address))
    ]
    resynchronize = Step(
        "Force a full resynchronization", Resynchronize(node.address), loses="what only the replica has"
    )
    if severity == CRITICAL:
        steps.append(resynchronize)
    elif severity == WARNING:
        steps += [
            Step("Compare it with its primary", tool_command("compare", node.status.primary, node.address)),
            replace(resynchronize, condition=Condition("data-differs", "If that finds differences")),
        ]
    return Finding(
        severity, DIVERGED, Place.of(node), "The replica could not apply a write", why, steps=steps
    )


def failed_sync(node: NodeSample) -> Finding | None:
    if not (error := node.status.sync_error):
        return None
    return Finding(
        CRITICAL,
        SYNC_FAILED,
        Place.of(node),
        "The replica cannot load its primary's snapshot",
        f"{error.rstrip('.')}. It needs a release that can load this, or the primary must do without that data.",
        since=unlinked_since(node),
        steps=[Step(f"Upgrade {node.address}", Task("upgrade-replica", node.address))],
        leads_to=(kinds.SYNC_LOOP, kinds.CUT_OFF),
    )
