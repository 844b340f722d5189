"""The findings for a server that refuses this tool, or that the tool cannot ask. `down_servers.py` calls them."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.commands import cli_command, file_command
from gossamer.ops.common.errors import ErrorCause
from gossamer.ops.diagnosis.actions import USERS, Change, Condition, Task
from gossamer.ops.diagnosis.finding import CRITICAL, Finding, Place
from gossamer.ops.diagnosis.recovery.unconfirmed_primary import is_unconfirmed_primary
from gossamer.ops.diagnosis.rules.availability import BUSY_SCRIPT, LOGIN, RUN_DOCTOR_ON_REPLICA
from gossamer.ops.diagnosis.rules.clients import (
    DEFAULT_MAXCLIENTS,
    PROTECTED_MODE,
    PROTECTED_STEPS,
    REJECTED,
    file_limit_steps,
)
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.diagnosis.window import Window
from gossamer.ops.sampling.local_host import RESERVED_FILES, FileLimit
from gossamer.ops.sampling.samples import NodeSample

SCRIPT_COMMANDS: Final = {
    "SCRIPT": "EVAL, EVALSHA",
    "FUNCTION": "FCALL",
}  # by the command that has their KILL
HAS_WRITTEN: Final = Condition("script-has-written", "If that is refused because the script has written")
NEVER_ENDS: Final = Condition("script-never-ends", "If it never ends")
LOCAL_REMEDIES: Final[dict[ErrorCause | None, str]] = {
    ErrorCause.TLS_OPTIONS: "Correct this tool's TLS options, or the files that they name",
    ErrorCause.TUNNEL: "Check that ssh can log in to the jump host of --via, and reach the server from there",
    ErrorCause.OUT_OF_FILES: "Run this tool with a higher limit of open files",
}


def busy_script(node: NodeSample, _: Window) -> Finding:
    """A script, a function or a module's command blocks the server."""
    reply = node.problem  # for this cause, the server's own words
    container = next((name for name in SCRIPT_COMMANDS if f"{name} KILL" in reply), "")
    waiting = Task("await-script", node.address)
    steps = [Step("Wait for the module's command to end", waiting)]
    if container:
        steps = [
            Step("Abort the script", cli_command(node.address, container, "KILL")),
            Step("Wait for it to end, which keeps all data", waiting, condition=HAS_WRITTEN),
            Step(
                "Stop the server with its automatic restart off",
                cli_command(node.address, "SHUTDOWN", "NOSAVE"),
                loses="the writes that are only in its memory",
                condition=NEVER_ENDS,
            ),
            RUN_DOCTOR_ON_REPLICA,
        ]
    return Finding(
        CRITICAL,
        BUSY_SCRIPT,
        Place.of(node),
        "A script blocks the server",
        f"Every command gets: {reply} The slow log names its client once it has ended.",
        who=SCRIPT_COMMANDS.get(container, ""),
        steps=steps,
        explains=("BUSY",),
    )


def full_server(node: NodeSample, window: Window) -> Finding:
    """The server has reached maxclients. If it may open as many files as the default needs, a leak is more likely."""
    holders = window.evidence.connection_holders.get(node.address, "")
    limit = window.evidence.file_limits.get(node.address)
    if limit and limit.files < DEFAULT_MAXCLIENTS:
        why = (
            f"Its process may open only {number_of(limit.files, 'file')} (ulimit -n), which limits maxclients to "
            f"{limit.files - RESERVED_FILES}. It rejects this tool too."
        )
        steps = more_files_steps(node.address, limit)
    else:
        why = f"It has reached maxclients, which a low ulimit -n lowers, and rejects this tool too: {node.problem}."
        steps = fewer_connections_steps(node.address, are_holders_known=bool(holders))
    title = "The server accepts no more connections"
    return Finding(CRITICAL, REJECTED, Place.of(node), title, why, who=holders, steps=steps, variant="full")


def more_files_steps(address: str, limit: FileLimit) -> list[Step]:
    return [
        *file_limit_steps(address, limit.process_id, DEFAULT_MAXCLIENTS),
        Step(
            "Stop one of its clients for a moment, so that the next step gets a connection",
            Task("free-connection", address),
        ),
        Step("Raise maxclients", cli_command(address, "CONFIG", "SET", "maxclients", DEFAULT_MAXCLIENTS)),
    ]


def fewer_connections_steps(address: str, are_holders_known: bool) -> list[Step]:
    if are_holders_known:
        text = (
            "Fix or restart the client that holds most connections: it leaks them, or its pool is too large"
        )
    else:
        text = "Restart the client that holds most connections, which ss -tn shows on the server's host"
    return [
        Step(text, Task("restart-client", address)),
        Step(
            "Send CONFIG SET maxclients on a connection that is still open",
            Change("raise-maxclients", address, ("maxclients",)),
            is_alternative=True,
        ),
    ]


def protected_server(node: NodeSample, _: Window) -> Finding:
    return Finding(
        CRITICAL,
        PROTECTED_MODE,
        Place.of(node),
        "The server refuses all clients on other hosts",
        "It has no password, so protected-mode accepts only local connections.",
        steps=PROTECTED_STEPS,
        variant="this-tool",
    )


def refused_login(node: NodeSample, window: Window) -> Finding:
    shard = window.latest.shards[node.system, node.shard]
    why = f"{node.problem.rstrip('.')}. The server is running; its state is unknown."
    other = next((each for each in shard if each.fields), None)
    if other is not None and not is_unconfirmed_primary(node, window.latest):
        why += f" {other.address} accepts this login."
        step = Step(
            f"Add the users and passwords of {other.address} to those of {node.address}",
            Change("copy-users", node.address, (USERS,)),
        )
    else:
        why += " A token that expires needs password-command."
        step = Step("Check the user and the password", Task("check-login", node.address))
    title = "The server refuses the monitor's login"
    return Finding(CRITICAL, LOGIN, Place.of(node), title, why, steps=[step], variant="password")


def refused_info(node: NodeSample, _: Window) -> Finding:
    return Finding(
        CRITICAL,
        LOGIN,
        Place.of(node),
        "The server refuses INFO to this user",
        f"{node.problem}. Its state is unknown.",
        steps=[Step("Log in as the user that this prints", file_command("acl", "doctor"))],
        variant="permission",
    )


def failed_handshake(node: NodeSample, _: Window) -> Finding:
    why = f"{node.problem}. The server is running; its state is unknown."
    text = "Check --cacert, --cert and --sni against the server's certificate"
    if node.cause is ErrorCause.TLS:  # no certificate was refused
        why += " A server that has reached maxclients also ends the handshake."
        text = "Check --cacert, --cert and --sni, and on the server's host whether it has reached maxclients"
    return Finding(
        CRITICAL,
        LOGIN,
        Place.of(node),
        "The TLS handshake fails",
        why,
        steps=[Step(text, Task("check-tls", node.address))],
        variant="tls",
    )


def local_failure(node: NodeSample, _: Window) -> Finding:
    """Nothing shows that the attempt has reached the server, so it is no evidence of an outage."""
    why = f"{node.problem.rstrip('.')}. The server's state is unknown."
    step = Step(LOCAL_REMEDIES[node.cause], Task("check-tool", node.address))
    title = "This tool cannot open a connection"
    return Finding(CRITICAL, LOGIN, Place.of(node), title, why, steps=[step], variant="this-tool")


# `certificates.py` reports the certificates that have expired.
REFUSALS: Final[dict[ErrorCause | None, Callable[[NodeSample, Window], Finding]]] = {
    ErrorCause.BUSY: busy_script,
    ErrorCause.FULL: full_server,
    ErrorCause.PROTECTED: protected_server,
    ErrorCause.LOGIN: refused_login,
    ErrorCause.PERMISSION: refused_info,
    ErrorCause.UNKNOWN_CA: failed_handshake,
    ErrorCause.CERTIFICATE_REJECTED: failed_handshake,
    ErrorCause.TLS: failed_handshake,
    **dict.fromkeys(LOCAL_REMEDIES, local_failure),
}
