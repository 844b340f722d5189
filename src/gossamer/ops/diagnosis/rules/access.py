"""The rules for logins and commands that one server denies."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.key_names import name_text
from gossamer.ops.diagnosis.finding import NOTICE, WARNING, Finding, Kind
from gossamer.ops.diagnosis.rule import server_rule
from gossamer.ops.diagnosis.server_view import (
    NAMED,
    RECENT_S,
    Server,
    command_text,
    duration,
    of_application,
)
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.sampling.acl_log import PERMISSIONS, TEXT_MAX, Denial, denials, may_be_monitoring
from gossamer.ops.sampling.samples import REFUSED_UNTIL

DENIED_LOGINS: Final = Kind(
    "denied-logins", "Logins of a user fail repeatedly, or clients send a password to a server that has none."
)
DENIED_COMMANDS: Final = Kind(
    "denied-commands", "An ACL user is repeatedly denied a command, a key or a channel."
)

WRONG_OR_OFF: Final = "The password is wrong, or the user is off"
WAS_DENIED: Final = "Commands of an ACL user were denied"
REPEATED: Final = 3  # fewer are a person's typing errors
UNLOGGED_LOGINS: Final = 6  # a tool that tries a password first fails a few times on a server without one
PAUSED_S: Final = 30  # clients that have failed may wait this long before they try again


def severity_of(server: Server, denial: Denial, errors: int, has_recovered: bool) -> str:
    """Empty if it is not worth a finding. `errors` is the number of such errors within the window."""
    quiet_s = server.node.at - denial.last_at
    if denial.times < REPEATED or quiet_s > RECENT_S:
        return ""
    earlier = next((each.times for each in denials(server.first) if each[:3] == denial[:3]), 0)
    if errors and denial.times > earlier and denial.last_at >= server.first.at - 1:
        return WARNING
    if has_recovered:
        return NOTICE
    period_s = (denial.last_at - denial.first_at) / (denial.times - 1) if denial.first_at else 0
    return WARNING if quiet_s <= max(PAUSED_S, 2 * period_s) else NOTICE


def most_severe(judged: Sequence[tuple[str, Denial]]) -> tuple[str, list[Denial]]:
    for severity in (WARNING, NOTICE):
        if found := [denial for each, denial in judged if each == severity]:
            return severity, found
    return "", []


def history(server: Server, found: Sequence[Denial]) -> str:
    ago = duration(max(1, server.node.at - found[0].last_at))
    return f"{number_of(sum(each.times for each in found), 'time')}, last {ago} ago"


@server_rule(rank=150)
def denied_logins(server: Server) -> Iterator[Finding]:
    def has_recovered(denial: Denial) -> bool:
        age_s = server.clients.youngest_s.get(denial.user)
        has_logged_in = age_s is not None and server.clients.at - age_s >= denial.last_at
        return has_logged_in or server.successes("auth") >= REPEATED

    errors = server.errors.get("WRONGPASS", 0)
    own_until = server.number(REFUSED_UNTIL)  # the failures before that may be the monitor's own
    logins = [each for each in denials(server.node) if each.reason == "auth" and each.last_at > own_until]
    severity, found = most_severe(
        [(severity_of(server, each, errors, has_recovered(each)), each) for each in logins]
    )
    text, steps = "Clients cannot log in", [Step("Give these clients the current user name and password")]
    if found:
        first = found[0]
        why = WRONG_OR_OFF
        if first.user_exists:
            accept = server.cli("ACL", "SETUSER", first.user, "on", ">PASSWORD")
            steps.append(
                Step("If they are yours, enable the user with their password", accept, is_alternative=True)
            )
        else:
            why = "The user does not exist"
            create = (
                "If a restart or a failover has lost the user, create it, and add it to all servers' files"
            )
            steps.append(Step(create, is_alternative=True))
        yield server.finding(
            severity, DENIED_LOGINS, text if severity == WARNING else "Logins were denied",
            f"{why}: WRONGPASS {history(server, found)}.", steps, since=first.first_at, is_lower_bound=True,
            who="; ".join(f"user {each.user or '(hidden)'} from {each.client}" for each in found[:NAMED]),
            explains=["NOAUTH"] if severity == WARNING else [], leads_to=["connection-churn"],
        )  # fmt: skip
    has_own = bool(own_until) and server.first.at <= own_until
    if not found and not has_own and (failed := max(errors, server.failed.get("auth", 0))) >= UNLOGGED_LOGINS:
        why = f"{number_of(failed, 'login')} got WRONGPASS {server.span}."
        if not errors:
            why = (
                f"AUTH failed {number_of(failed, 'time')} {server.span}: clients send a password, "
                "but the server has none."
            )
            steps = [Step("Set requirepass again, or take the password out of the clients' settings")]
        yield server.finding(
            WARNING, DENIED_LOGINS, text, why, steps, who=server.senders(["auth"]), explains=["NOAUTH"],
            leads_to=["connection-churn"],
        )  # fmt: skip


@server_rule(rank=160)
def denied_commands(server: Server) -> Iterator[Finding]:
    """The general rule for errors reports what the log does not show, such as denials of ever different keys."""
    errors = server.errors.get("NOPERM", 0)
    logged = [each for each in denials(server.node) if each.reason in PERMISSIONS]
    # The log has one entry for each key, so those of one user and command count together.
    groups: dict[tuple[str, str, str], list[Denial]] = {}
    for denial in logged:
        groups.setdefault((denial.reason, denial.user, denial.command), []).append(denial)
    judged = []
    for group in groups.values():
        joined = group[0]._replace(times=sum(each.times for each in group), first_at=group[-1].first_at)
        is_failing = joined.command in server.rejected or bool(
            of_application(server.failed)
        )  # or in a script
        severity = severity_of(server, joined, errors * is_failing, server.successes(joined.command) > 0)
        if not may_be_monitoring(joined) or is_needed(server, joined):
            judged.append((severity, joined))
    severity, found = most_severe(judged)
    if not found:
        return
    first = found[0]
    steps = [Step("Change the client, or the user's rules")]
    if first.user_exists and (rule := granting_rule(first)):
        grant = server.cli("ACL", "SETUSER", first.user, rule)
        steps = [Step("If the user should have this right, grant it", grant)]
    yield server.finding(
        severity, DENIED_COMMANDS, "An ACL user lacks a permission" if severity == WARNING else WAS_DENIED,
        f"It got NOPERM {history(server, found)}.", steps,
        who="; ".join(map(denial_text, found[:NAMED])), since=first.first_at, is_lower_bound=True,
        explains=["NOPERM"] if severity == WARNING else [],
    )  # fmt: skip


def is_needed(server: Server, denial: Denial) -> bool:
    """Whether an application keeps trying a command. A monitor tries several, and does without them."""
    tried = {
        each.denied.partition("|")[0]
        for each in denials(server.node)
        if each.user == denial.user and may_be_monitoring(each)
    }
    is_monitor = len(tried) > 1 or "exporter" in denial.client
    return server.rejected.get(denial.command, 0) >= REPEATED and not is_monitor


def granting_rule(denial: Denial) -> str:
    if denial.reason == "command":
        return f"+{denial.denied}"
    prefix = {"key": "~", "channel": "&"}.get(denial.reason)
    pattern = name_text(denial.denied.encode("utf-8", "surrogateescape"))
    is_exact = " " not in pattern and "\\x" not in pattern and len(denial.denied) < TEXT_MAX
    return prefix + pattern if prefix and is_exact else ""


def denial_text(denial: Denial) -> str:
    on = "" if denial.reason == "command" else f" on the {denial.reason} {denial.denied}"
    return f"{command_text(denial.command)}{on} by user {denial.user} from {denial.client}"
