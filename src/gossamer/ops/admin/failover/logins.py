"""Checks before a handover that the clients and the other servers could log in to the successor. Changes nothing."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from gossamer.ops.admin.failover.plan import FailoverRun
from gossamer.ops.admin.replication_login import doubtful_login, is_refused
from gossamer.ops.cluster.quorum_checks import quorum_of
from gossamer.ops.cluster.view import Member
from gossamer.ops.common.advice import target_text
from gossamer.ops.common.client import unless_denied
from gossamer.ops.common.commands import Argument, Secret, tool_command
from gossamer.ops.common.reports import NO_SETTINGS, Report
from gossamer.ops.common.session import Stop
from gossamer.ops.common.system_nodes import ConnectedServer, InspectedServer

PASSWORD: Final = Secret("PRIMARY_PASSWORD")
USER_PASSWORD: Final = Secret("MASTERUSER_PASSWORD")
Server = InspectedServer | Member


def lacks_password(replica: ConnectedServer, primary: ConnectedServer) -> bool:
    return replica.connection.is_password_unused and not primary.connection.is_password_unused


def check_logins(
    run: FailoverRun,
    primary: Server,
    successor: Server,
    replicas: Sequence[Server],
    sends_failover: bool = False,
) -> None:
    """Raise Stop if the successor would refuse the clients, or the login that FAILOVER begins with.

    A server that only could not follow it afterwards gets a warning.
    """
    theirs = settings_if_allowed(successor)
    # All servers get the login with which the successor replicates now, so that its link stays intact.
    user = theirs.get("masteruser") or theirs.get("primaryuser")
    link: list[Argument] = (
        ["masteruser", user, "masterauth", USER_PASSWORD] if user else ["masterauth", PASSWORD]
    )
    set_link, set_both = setting_command(run, *link), setting_command(run, "requirepass", PASSWORD, *link)
    if lacks_password(successor, primary):
        raise Stop(
            f"[ERR] {successor} has no password, so it would refuse the logins of the clients of {primary}, and "
            f"admit anyone else. Run {set_both}, and then the same command again."
        )
    # A server may be logged in by its certificate, which we cannot try.
    is_certain = theirs.get("tls-auth-clients-user") in (None, "off") or not run.target.access.tls
    for server in [primary, *replicas]:
        if server is successor or quorum_of(server).has_member_key:
            continue
        login = doubtful_login(settings_if_allowed(server), theirs, run.target.access)
        if login is None or not is_refused(successor.address, login, run.session.connect):
            continue
        problem = f"{server} has no masterauth, which {successor} requires"
        if login.password:
            problem = f"{successor} does not accept the masterauth of {server}"
        remedy = f"Run {set_link}"
        if login.user:
            remedy = f"Give {successor} the user {login.user} with that password"
        elif login.password and theirs.get("requirepass") == "":
            remedy = f"Run {set_both}"
        if server is primary and sends_failover and is_certain:
            raise Stop(
                f"[ERR] {problem}, so the failover would be aborted. {remedy}, and then the same command again."
            )
        run.session.print_error(f"warning: {problem}, so {server} may be unable to follow it. {remedy}.")


def settings_if_allowed(server: ConnectedServer) -> Report:
    with unless_denied():
        return server.settings()
    return NO_SETTINGS


def setting_command(run: FailoverRun, *settings: Argument) -> str:
    """The command that changes all servers, for use within a sentence."""
    return run.session.printer.quoted(tool_command("config set", target_text(run.target), *settings))
