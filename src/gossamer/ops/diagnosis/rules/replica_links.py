"""The rules for the link between a replica and its primary: why it is down, loops or does not advance."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from gossamer.base.compat import RELEASES, series_of
from gossamer.ops.common.amounts import number_of, size_text
from gossamer.ops.common.client import LOGIN_REFUSED
from gossamer.ops.common.commands import cli_command
from gossamer.ops.common.console import printable
from gossamer.ops.common.link_limits import BUFFER, OVERFLOWS, allows_disk, replica_limits_in
from gossamer.ops.diagnosis.best_copy import (
    FETCHING,
    QUEUED,
)
from gossamer.ops.diagnosis.finding import CRITICAL, NOTICE, WARNING, Finding, Kind, Place
from gossamer.ops.diagnosis.outages import unlinked_since
from gossamer.ops.diagnosis.recovery.role_steps import await_sync_step, relink_steps
from gossamer.ops.diagnosis.rule import system_rule
from gossamer.ops.diagnosis.server_view import SEE_THE_LOG
from gossamer.ops.diagnosis.steps import SAVE, Step
from gossamer.ops.diagnosis.system_view import SystemWindow, in_file, listed, on_each
from gossamer.ops.diagnosis.window import part_of
from gossamer.ops.sampling.acl_log import denials
from gossamer.ops.sampling.replication_settings import settings_of
from gossamer.ops.sampling.samples import DEAD, PRIMARY, REPLICA, NodeSample, Sample, version_of
from gossamer.ops.sampling.setting_changes import all_settings

CUT_OFF: Final = Kind(
    "cut-off",
    "A replica is not connected to its primary. While it connects or loads its data, this is usually a notice.",
)
MASTERAUTH: Final = Kind(
    "masterauth",
    "A replica cannot log in to its primary, or a server's `masterauth` would fail at its next login.",
)
GUARDED: Final = Kind("guarded", "`safe-start-guard` on a primary is stopping writes or a sync.")
SYNC_LOOP: Final = Kind(
    "sync-loop", "A full sync keeps failing, for example at `client-output-buffer-limit`."
)
SYNC_FAILED: Final = Kind("sync-failed", "A replica cannot load its primary's snapshot.")
SYNC_REFUSED: Final = Kind("sync-refused", "`safe-start-guard` on a replica refuses the primary's data.")
STALLED: Final = Kind("stalled", "A replica's link is up, but it applies no writes although it lacks some.")
DIVERGED: Final = Kind("diverged", "A replica could not apply a write.")
UNREACHABLE: Final = Kind(
    "unreachable", "A replica does not answer the tool, but its primary has just heard from it."
)

STALL_MIN_S: Final = 1.5
ATTEMPTS_MIN: Final = 3
TIMEOUT_S: Final = 60  # the default repl-timeout
VALKEY_READS: Final = 11  # the last RDB version that it shares with Redis
CONSEQUENCES: Final = ("min-replicas", "wait", "failover-stuck", "no-candidate", "lag", "backlog")
LOGIN_ERRORS: Final = ("NOAUTH", "WRONGPASS", "NOPERM")
DENIALS: Final = ("denied-logins", "denied-commands", "connection-churn")  # what refused logins lead to
HANDSHAKE: Final = ("replconf", "psync")


def unreachable(node: NodeSample, sample: Sample) -> Finding | None:
    """The alert for a replica that does not answer us, although its primary hears from it."""
    primary = sample.primary_of(node)
    if primary is None or node.problem.startswith(LOGIN_REFUSED):
        return None
    if not any(
        str(each) == node.address and primary.status.hears_from(each) for each in primary.status.entries
    ):
        return None
    return Finding(
        NOTICE, UNREACHABLE, Place.of(node), "This replica cannot be reached from here",
        f"{node.problem}. {primary.address} reports it online; the rest of its state is unknown.",
        steps=(Step("Run the tools where they can reach it, or leave it out with --allowed-peers"),),
    )  # fmt: skip


@system_rule(rank=760)
def links(system: SystemWindow) -> Iterator[Finding]:
    for node in system.servers:
        if node.role != REPLICA:
            yield from refused_strangers(system, node)
            yield from unlisted_sync_loop(system, node)
        elif alert := sync_loop(system, node) or broken_link(system, node) or stalled(system, node):
            suffering = system.suffering([node], "MASTERDOWN")
            yield replace(
                alert,
                severity=CRITICAL if suffering and not system.has_new_role(node.shard) else alert.severity,
                why=alert.why + suffering,
                explains=(*alert.explains, "MASTERDOWN", "NOMASTERLINK"),
                leads_to=(*CONSEQUENCES, *alert.leads_to) if alert.severity != NOTICE else (),
            )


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
    status, upstream = node.status, system.upstream_of(node)
    if not status.is_link_down:
        return None

    def alert(severity: str, kind: Kind, why: str, *steps: Step) -> Finding:
        text = "The replica has no link to its primary"
        return Finding(severity, kind, Place.of(node), text, why, unlinked_since(node), steps=steps)

    if status.refusal and not status.is_syncing:
        keys = "keys" if (count := node.info.known_key_count()) is None else number_of(count, "key")
        return alert(
            CRITICAL, SYNC_REFUSED,
            f"safe-start-guard keeps its {keys}, and refuses the data of {status.primary}: "
            f"{status.refusal}.",
        )  # fmt: skip
    if upstream is not None and upstream.status.guard_refuses_replicas and not status.is_syncing:
        why = f"safe-start-guard on {upstream.address} is in the state {upstream.status.guard}."
        return alert(WARNING, GUARDED, why)
    # After a refused PSYNC, Redis and Valkey send SYNC, and report a synchronization that the primary knows nothing of.
    if upstream is not None and system.entry_of(node) is None:
        if system.lasts(node, lambda each: each.status.is_link_down):
            if refused := refused_login(system, node, upstream):
                return refused
    if ahead := transfers_ahead(system, node):
        why = f"{status.primary} makes one snapshot at a time, and {listed(ahead)} has not received its own yet."
        return replace(alert(NOTICE, CUT_OFF, why, await_sync_step(node)), text=QUEUED)
    if is_loading_data(system, node):
        loading = alert(NOTICE, CUT_OFF, f"From {status.primary}.", await_sync_step(node))
        return replace(loading, text=FETCHING)
    if upstream is not None and (
        system.has_begun(node, lambda each: each.status.is_link_down) or system.has_new_role(node.shard)
    ):
        return alert(NOTICE, CUT_OFF, f"It is connecting to {status.primary}.", await_sync_step(node))
    state = f"has been unreachable for {status.unlinked_s} s" if status.unlinked_s else "is unreachable"
    why = f"{status.primary} {state}. Reads return stale data."
    remedy = f"Repair the link of {node.address}; {SEE_THE_LOG}"
    primary = system.primary_of(node)
    if upstream is not None:
        why += f" {upstream.address} answers from here."
        remedy += ". Check the firewall, its tls-replication, and the primary's bind and protected-mode"
    elif primary is not None and system.kind != "cluster" and not status.quorum.state:
        return alert(
            WARNING, CUT_OFF, f"{why} The primary is {primary.address}.", *relink_steps(node, primary)
        )
    elif primary is None and (named := system.nodes.get(str(status.primary))):
        if named.role == PRIMARY and named.state == DEAD:  # `recovery.py` has the steps
            return alert(WARNING, CUT_OFF, why)
    return alert(WARNING, CUT_OFF, why, Step(remedy))


def refused_login(system: SystemWindow, node: NodeSample, upstream: NodeSample) -> Finding | None:
    """A replica repeats its handshake every second, so the primary's counters show why it fails."""
    refused = [name for name in HANDSHAKE if system.calls(upstream, name, part="rejected_calls")]
    wrong = system.calls(upstream, "auth", part="failed_calls")
    is_answered = bool(system.errors(upstream, *LOGIN_ERRORS))
    is_needless = wrong and system.calls(upstream, "replconf") and system.errors(upstream, "ERR")
    if not ((is_answered and (refused or wrong)) or is_needless):
        return None
    user = settings_of(node).get("masteruser")
    login = f"masterauth for the masteruser {user}" if user else "masterauth"
    setting = ("CONFIG", "SET", "masterauth")
    step = Step(
        f"Give {node.address} the primary's password", cli_command(node.address, *setting, "PASSWORD")
    )
    changed = node
    if not is_answered:
        why = f"It sends its {login}, but {upstream.address} has no password."
        step = Step(f"Remove the masterauth of {node.address}", cli_command(node.address, *setting, ""))
    elif wrong:
        why = f"{upstream.address} refuses logins, so its {login} is probably wrong."
    elif system.errors(upstream, "NOPERM") and refused:
        if user == "":
            user = "default"
        why = f"{upstream.address} denies {' and '.join(map(str.upper, refused))} to its user {user or '(masteruser)'}."
        rights = cli_command(
            upstream.address, "ACL", "SETUSER", user or "USER", "+psync", "+replconf", "+ping"
        )
        step, changed = Step("Allow the commands of a replica", rights), upstream
    else:
        why = f"{upstream.address} requires a password, and it sends none: masterauth is not set."
    return Finding(
        WARNING, MASTERAUTH, Place.of(node), "The replica cannot log in to its primary",
        f"{why} Reads return stale data.", unlinked_since(node), user or "",
        explains=LOGIN_ERRORS if is_answered else ("ERR",), leads_to=DENIALS, steps=(step, *in_file(changed)),
    )  # fmt: skip


def refused_strangers(system: SystemWindow, primary: NodeSample) -> Iterator[Finding]:
    """A replica that cannot log in is not listed by its primary, so we may not know it."""
    if not system.errors(primary, *LOGIN_ERRORS) or not system.calls(
        primary, *HANDSHAKE, part="rejected_calls"
    ):
        return
    answers = (each for node in system.shards[primary.shard] for each in system.window.answers_of(node))
    if not any(each.status.is_link_down for each in answers):
        yield Finding(
            WARNING, MASTERAUTH, Place.of(primary), "A replica cannot log in to this primary",
            "The primary keeps refusing a replica's handshake: its masterauth or masteruser is wrong or missing, "
            "or that user lacks the rights +psync and +replconf.",
            who=listed(each.client for each in denials(primary)[:1]),
            steps=(
                Step("Find the replica's host", cli_command(primary.address, "ACL", "LOG"), phase=SAVE),
                Step(
                    "Run the doctor on that replica before you repair its login, because it then drops its own data",
                    phase=SAVE,
                ),
            ),
            explains=LOGIN_ERRORS, leads_to=(*CONSEQUENCES, *DENIALS),
        )  # fmt: skip


def sync_loop(system: SystemWindow, node: NodeSample) -> Finding | None:
    """A replica whose full synchronization begins again and again."""
    answers, upstream = system.window.answers_of(node), system.upstream_of(node)
    if upstream is None or node.status.refusal or not any(each.status.is_link_down for each in answers):
        return None
    total, overflows = upstream.number("sync_full") or 0, upstream.number(OVERFLOWS) or 0
    shard = [each for each in system.shards[node.shard] if each.role == REPLICA]
    begun = system.window.growth(upstream, "sync_full") or 0
    cannot_save = upstream.info.get("rdb_last_bgsave_status") == "err"
    attempts = node.number("master_current_sync_attempts")
    # The attempts include those that did not connect, so they alone may be from an outage that is over.
    has_failed = overflows >= ATTEMPTS_MIN - 1 or cannot_save or (attempts is not None and total >= attempts)
    is_repeated = total >= len(shard) + ATTEMPTS_MIN - 1 and (attempts is None or attempts >= ATTEMPTS_MIN)
    has_history = (has_failed or bool(unreadable_snapshot(node, upstream))) and is_repeated
    is_seen = begun > max(len(shard), upstream.status.connected_replicas)
    is_trying = begun or is_loading_data(system, node)
    if not is_seen and not (
        has_history and is_trying and system.lasts(node, lambda each: each.status.is_link_down)
    ):
        return None
    return loop_alert(node, upstream)


def unlisted_sync_loop(system: SystemWindow, primary: NodeSample) -> Iterator[Finding]:
    """Between two attempts, a primary does not list the replica, so we may not know it."""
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
    if online[-1] == min(online) and not any(sync_loop(system, each) for each in replicas):
        yield replace(loop_alert(primary, primary), text="A replica's full synchronization keeps failing")


def unreadable_snapshot(node: NodeSample, upstream: NodeSample) -> str:
    """Why a replica cannot load the RDB version of Redis; else empty. Valkey and Gossamer adapt to their replicas."""

    def known_version(server: NodeSample) -> int:
        found = re.match(r"Redis (\d+\.\d+)", version_of(server))
        releases = [
            (series_of(text.decode()), rdb) for name, text, rdb in RELEASES if name.startswith("redis")
        ]
        return (
            max((rdb for series, rdb in releases if series <= series_of(found[1])), default=9) if found else 0
        )

    reads = VALKEY_READS if version_of(node).startswith("Valkey") else known_version(node)
    if not 0 < reads < known_version(upstream) or all_settings(node).get("rdb-version-check") == "relaxed":
        return ""
    return f"The replica runs {version_of(node)}, which cannot load the newer RDB version of {version_of(upstream)}."


def loop_alert(node: NodeSample, upstream: NodeSample) -> Finding:
    total, overflows = upstream.number("sync_full") or 0, upstream.number(OVERFLOWS) or 0
    cannot_save = upstream.info.get("rdb_last_bgsave_status") == "err"
    settings = settings_of(upstream)
    timeouts = {each.address: settings_of(each).number("repl-timeout") for each in (upstream, node)}
    short = [address for address, seconds in timeouts.items() if seconds is not None and seconds < TIMEOUT_S]
    if cause := unreadable_snapshot(node, upstream):
        steps = [
            Step(
                f"Replace {node.address} with {version_of(upstream)}; to migrate, use gossamer restore --follow"
            )
        ]
    elif cannot_save and settings.get("repl-diskless-sync") != "yes":
        cause = "The primary cannot save the snapshot to its disk."
        diskless = cli_command(upstream.address, "CONFIG", "SET", "repl-diskless-sync", "yes")
        steps = [Step("Send the snapshot without the disk", diskless)]
    elif overflows and keeps_backlog_on_disk(upstream):
        cause, steps = disk_backlog_remedy(upstream)
    elif overflows or (OVERFLOWS not in upstream.fields and not short):
        limit = max(replica_limits(upstream)[:2], default=0)
        wanted_mb = max(512, (4 * limit) >> 20)
        cause = (
            (
                f"The primary has closed {number_of(overflows, 'connection at its', 'connections at their')}"
                if overflows
                else "The usual cause is the"
            )
            + " client-output-buffer-limit"
            + (f", which is {size_text(limit)} for replicas." if limit else ".")
        )
        raised = cli_command(
            upstream.address, "CONFIG", "SET", "client-output-buffer-limit", f"replica {wanted_mb}mb 0 0"
        )
        steps = [
            Step(
                f"If the primary has {size_text(wanted_mb << 20)} of memory to spare, raise the limit", raised
            )
        ]
    elif short:
        cause = f"repl-timeout is only {timeouts[short[0]]} s on {short[0]}."
        steps = [*on_each(short, "Raise the timeout", "CONFIG", "SET", "repl-timeout", 300)]
    else:
        steps = [Step(f"Let {node.address} store and load the snapshot; {SEE_THE_LOG}")]
    return Finding(
        WARNING, SYNC_LOOP, Place.of(node), "The replica's full synchronization keeps failing",
        f"{upstream.address} has begun {number_of(total, 'full synchronization')}. {cause}".rstrip(),
        unlinked_since(node),
        steps=tuple(steps), leads_to=("output-limit", "client-buffers"),
    )  # fmt: skip


def replica_limits(primary: NodeSample) -> tuple[int, ...]:
    return replica_limits_in(settings_of(primary).get(BUFFER))


def keeps_backlog_on_disk(primary: NodeSample) -> bool:
    """If so, a larger output buffer would take the place of the disk."""
    return allows_disk(replica_limits(primary)) and bool(primary.number("repl_backlog_disk_limit"))


def disk_backlog_remedy(primary: NodeSample) -> tuple[str, list[Step]]:
    if error := primary.info.get("repl_backlog_disk_error"):
        step = Step(f"Give {primary.address} a working disk with free space for twice its data and 2 GB")
        return f"The primary could not keep the replica's writes on disk: {printable(error)}.", [step]
    limit = int(primary.number("repl_backlog_disk_limit") or 0)
    wanted_mb = max(1024, (4 * limit) >> 20)
    raised = cli_command(primary.address, "CONFIG", "SET", "repl-backlog-disk-size", f"{wanted_mb}mb")
    step = Step(
        f"If the primary has {size_text(wanted_mb << 20)} of disk space to spare, raise the limit", raised
    )
    return f"The primary keeps at most {size_text(limit)} of writes on disk (repl-backlog-disk-size).", [step]


def stalled(system: SystemWindow, node: NodeSample) -> Finding | None:
    """A replica that calls its link up, but has not applied what its primary had sent some time ago."""
    upstream, offset = system.upstream_of(node), node.status.known_offset
    if upstream is None or offset is None or node.status.replication_id != upstream.status.replication_id:
        return None
    unchanged = [
        each.at
        for each in system.window.answers_of(node)
        if each.status.is_linked and each.status.known_offset == offset
    ]
    ahead = [
        each.at for each in system.window.answers_of(upstream) if (each.status.known_offset or 0) > offset
    ]
    if (
        not node.status.is_linked
        or not ahead
        or node.at - (since := max(unchanged[0], ahead[0])) < STALL_MIN_S
    ):
        return None
    why = f"It lacks {size_text((upstream.status.known_offset or 0) - offset)}, and reads return stale data."
    is_paused = node.info.get("paused_actions") not in (None, "none")
    if is_paused or (node.number("slave_read_repl_offset") or 0) > offset:
        why += " It receives the writes but does not apply them, as during CLIENT PAUSE."
        step = Step("End the pause", cli_command(node.address, "CLIENT", "UNPAUSE"))
    else:
        silent_s = node.number("master_last_io_seconds_ago") or 0
        since = min(since, node.at - silent_s)
        why += f" Nothing has arrived from {upstream.address} for {silent_s:.0f} s."
        reconnection = cli_command(node.address, "CLIENT", "KILL", "TYPE", "master")
        step = Step(f"Repair the network to {node.address}, and have it reconnect", reconnection)
    if part_of(upstream.fields.get("cmdstat_wait", ""), "calls"):
        why += " WAIT does not count it."
    return Finding(
        WARNING, STALLED, Place.of(node), "The replica applies no writes", why, since, steps=(step,)
    )


@system_rule(rank=750)
def diverged(system: SystemWindow) -> Iterator[Finding]:
    """Alerts for a replica that could not apply what its primary sent."""
    text = "The replica could not apply a write"
    for node in system.servers:
        if node.role != REPLICA:
            continue
        step = Step(
            f"Remove the cause that the log of {node.address} names, and force a full resynchronization",
            loses="what only the replica has",
        )
        if reason := node.status.divergence:
            why = f"{reason}. Its data differs from the primary's, so it will not be promoted."
            yield Finding(CRITICAL, DIVERGED, Place.of(node), text, why, steps=(step,))
        elif count := node.number("unexpected_error_replies"):
            has_healed = "gossamer_version" in node.fields  # Redis and Valkey continue without the write
            state = (
                "It has resynchronized since"
                if has_healed
                else "Unless it has resynchronized since, its data differs"
            )
            why = f"unexpected_error_replies is {count:.0f}. {state}."
            yield Finding(
                NOTICE if has_healed else WARNING, DIVERGED, Place.of(node), text, why, steps=(step,)
            )
        if error := node.status.sync_error:
            yield Finding(
                CRITICAL, SYNC_FAILED, Place.of(node), "The replica cannot load its primary's snapshot", error,
                unlinked_since(node),
                steps=(Step(f"Upgrade {node.address}, or remove what it cannot load from the primary"),),
                leads_to=("sync-loop", "cut-off"),
            )  # fmt: skip
