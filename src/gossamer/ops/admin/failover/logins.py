"""Checks before a handover that the clients and the other servers could log in to the successor. Changes nothing."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from gossamer.ops.admin.failover.plan import FailoverRun
from gossamer.ops.admin.replication_login import (
    PRIMARY_PASSWORD,
    REPLICA_RIGHTS,
    USER_PASSWORD,
    doubtful_login,
    is_refused,
    user_in,
)
from gossamer.ops.cluster.quorum_checks import quorum_of
from gossamer.ops.cluster.view import Member
from gossamer.ops.common.acl_rules import is_own
from gossamer.ops.common.advice import target_text
from gossamer.ops.common.client import Refused, text_of, unless_denied
from gossamer.ops.common.commands import Argument, cli_command, tool_command
from gossamer.ops.common.console import printable
from gossamer.ops.common.discovery import as_list
from gossamer.ops.common.replication import status_of
from gossamer.ops.common.reports import NO_SETTINGS, Report
from gossamer.ops.common.session import Stop
from gossamer.ops.common.system_nodes import ConnectedServer, InspectedServer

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
    user = user_in(theirs)
    link: list[Argument] = (
        ["masteruser", user, "masterauth", USER_PASSWORD] if user else ["masterauth", PRIMARY_PASSWORD]
    )
    set_link, set_both = (
        setting_command(run, *link),
        setting_command(run, "requirepass", PRIMARY_PASSWORD, *link),
    )
    if lacks_password(successor, primary):
        raise Stop(
            f"[ERR] {successor} has no password, so it would refuse the logins of the clients of {primary}, and "
            f"admit anyone else. Run {set_both}, and then the same command again."
        )
    if missing := missing_users(primary, successor):
        run.session.print_error(
            f"warning: {successor} lacks users of {primary}, so their clients could not log in: "
            f"{printable(', '.join(missing))}. Users are not replicated. Create them there, as ACL LIST shows them."
        )
    if not status_of(successor).is_linked and not quorum_of(successor).has_member_key:
        login = doubtful_login(theirs, settings_if_allowed(primary), run.target.access)
        if login is not None and is_refused(primary.address, login, run.session.connect):
            raise Stop(
                f"[ERR] {successor} has no link to {primary}, which does not accept its masterauth. Run {set_link}, "
                "and the same command again once it is in sync."
            )
    # A server may be logged in by its certificate, which we cannot try.
    is_certain = theirs.get("tls-auth-clients-user") in (None, "off") or not run.target.access.tls
    for server in [primary, *replicas]:
        if server is successor or quorum_of(server).has_member_key:
            continue
        login = doubtful_login(settings_if_allowed(server), theirs, run.target.access)
        if login is None:
            continue
        if is_refused(successor.address, login, run.session.connect):
            problem = f"{server} has no masterauth, which {successor} requires"
            if login.password:
                problem = f"{successor} does not accept the masterauth of {server}"
            remedy = f"Run {set_link}"
            if login.user:
                remedy = f"Give {successor} the user {login.user} with that password"
            elif login.password and theirs.get("requirepass") == "":
                remedy = f"Run {set_both}"
        elif login.user and denies_psync(successor, login.user):
            problem = f"{successor} denies PSYNC to the user {login.user}, as which {server} replicates"
            allow = cli_command(str(successor.address), "ACL", "SETUSER", login.user, *REPLICA_RIGHTS)
            remedy = f"Run {run.session.printer.quoted(allow)}, and save its users"
        else:
            continue
        if server is primary and sends_failover and is_certain:
            raise Stop(
                f"[ERR] {problem}, so the failover would be aborted. {remedy}, and then the same command again."
            )
        run.session.print_error(f"warning: {problem}, so {server} may be unable to follow it. {remedy}.")


def missing_users(primary: ConnectedServer, successor: ConnectedServer) -> list[str]:
    """Empty if we may not list them. No application needs the users that `gossamer standby` makes."""
    with suppress(Refused):
        ours, theirs = (
            set(map(text_of, as_list(each.connection.call("ACL", "USERS")))) for each in (primary, successor)
        )
        return sorted(name for name in ours - theirs if not is_own(name))
    return []


def denies_psync(server: ConnectedServer, user: str) -> bool:
    """False if that is unknown, as before Redis 7.0."""
    with suppress(Refused):
        return server.connection.call("ACL", "DRYRUN", user, "PSYNC", "?", -1) != b"OK"
    return False


def settings_if_allowed(server: ConnectedServer) -> Report:
    with unless_denied():
        return server.settings()
    return NO_SETTINGS


def setting_command(run: FailoverRun, *settings: Argument) -> str:
    """The command that changes all servers, for use within a sentence."""
    return run.session.printer.quoted(tool_command("config set", target_text(run.target), *settings))
