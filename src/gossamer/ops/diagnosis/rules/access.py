"""The rules for logins and commands that one server denies. They read ACL LOG, and for `doctor` also ACL LIST."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.commands import Secret
from gossamer.ops.common.key_names import name_text
from gossamer.ops.diagnosis import kinds
from gossamer.ops.diagnosis.acl_users import LOGIN_RULES, PERMISSION_RULES, rules_of
from gossamer.ops.diagnosis.actions import USERS, Change, Condition, Task
from gossamer.ops.diagnosis.finding import NOTICE, WARNING, Finding
from gossamer.ops.diagnosis.rule import server_rule
from gossamer.ops.diagnosis.rules.sites import refuses_writes_as_standby, standby_writes_finding
from gossamer.ops.diagnosis.server_view import NAMED, RECENT_S, Server, command_text, duration, of_application
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.sampling.acl_log import PERMISSIONS, TEXT_MAX, Denial, denials, may_be_monitoring
from gossamer.ops.sampling.samples import REFUSED_UNTIL

REPEATED: Final = 3  # fewer are a person's typing errors
UNLOGGED_LOGINS: Final = 6  # a tool that tries a password first fails a few times on a server without one
PAUSED_S: Final = 30  # clients that have failed may wait this long before they try again
ADD_CLIENT_PASSWORD: Final = Secret("CLIENT_PASSWORD", prefix=">")
FIX_LOGIN: Final = Step("Give these clients the current user name and password", Task("fix-client-login"))


def severity_of(server: Server, denial: Denial, is_failing: bool, has_recovered: bool) -> str:
    """Judge a denial; empty if it is not worth a finding. `is_failing`: the window has errors of its sort."""
    quiet_s = server.node.at - denial.last_at
    if denial.times < REPEATED or quiet_s > RECENT_S:
        return ""
    earlier = next((each.times for each in denials(server.first) if each[:3] == denial[:3]), 0)
    if is_failing and denial.times > earlier and denial.last_at >= server.first.at - 1:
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


def history_text(server: Server, found: Sequence[Denial]) -> str:
    ago = duration(max(1, server.node.at - found[0].last_at))
    return f"{number_of(sum(each.times for each in found), 'time')}, last {ago} ago"


def user_rules(server: Server, address: str, user: str, starts: tuple[str, ...]) -> set[str] | None:
    return rules_of(server.window.evidence.users.get(address), user, starts)


def peer_difference(server: Server, user: str, starts: tuple[str, ...]) -> str:
    """A sentence after a space, if another server of the system has other rules of this sort for a user."""
    ours = user_rules(server, server.node.address, user, starts)
    if ours is None:
        return ""
    for peer in server.peers:
        theirs = user_rules(server, peer.address, user, starts)
        if theirs and theirs != ours:
            difference = "defines this user differently" if ours else "has this user"
            return f" {peer.address} {difference}: users are not replicated."
    return ""


# -- logins -------------------------------------------------------------------------------------------------


@server_rule(rank=150)
def denied_logins(server: Server) -> Iterator[Finding]:
    is_failing = "WRONGPASS" in server.errors
    own_until = server.number(REFUSED_UNTIL)  # the failures before that may be the monitor's own
    logins = [each for each in denials(server.node) if each.reason == "auth" and each.last_at > own_until]
    severity, found = most_severe(
        [(severity_of(server, each, is_failing, has_logged_in_since(server, each)), each) for each in logins]
    )
    if found:
        yield logged_logins_finding(server, severity, found)
    elif not own_until or server.first.at > own_until:
        yield from counted_logins(server)


def has_logged_in_since(server: Server, denial: Denial) -> bool:
    age_s = server.clients.youngest_s.get(denial.user)
    has_new_client = age_s is not None and server.clients.at - age_s >= denial.last_at
    return has_new_client or server.successes("auth") >= REPEATED


def logged_logins_finding(server: Server, severity: str, found: Sequence[Denial]) -> Finding:
    first = found[0]
    return server.finding(
        severity,
        kinds.DENIED_LOGINS,
        "Clients cannot log in" if severity == WARNING else "Logins were denied",
        f"{login_fault(server, first)}: WRONGPASS {history_text(server, found)}."
        + peer_difference(server, first.user, LOGIN_RULES),
        [FIX_LOGIN, admitting_step(server, first)],
        who="; ".join(f"user {each.user or '(hidden)'} from {each.client}" for each in found[:NAMED]),
        since=first.first_at,
        is_lower_bound=True,
        explains=["NOAUTH"] if severity == WARNING else [],
        leads_to=[kinds.CONNECTION_CHURN],
    )


def login_fault(server: Server, denial: Denial) -> str:
    if not denial.user_exists:
        return "The user does not exist"
    rules = user_rules(server, server.node.address, denial.user, LOGIN_RULES)
    if rules is None:
        return "The password is wrong, or the user is off"
    return "The user is off" if "off" in rules else "The password is wrong"


def admitting_step(server: Server, denial: Denial) -> Step:
    """The alternative to changing the clients: make the server accept their login."""
    if denial.user_exists:
        return Step(
            "Enable the user with their password",
            server.cli("ACL", "SETUSER", denial.user, "on", ADD_CLIENT_PASSWORD),
            is_alternative=True,
            condition=Condition("own-clients", "If they are yours"),
        )
    return Step(
        "Create it with ACL SETUSER",
        Change("create-user", server.node.address, (USERS,)),
        is_alternative=True,
        condition=Condition("lost-user", "If a restart or a failover has lost the user"),
    )


def counted_logins(server: Server) -> Iterator[Finding]:
    """Report the failed logins that only the counters show."""
    wrong_passwords = server.errors.get("WRONGPASS", 0)
    failed = max(wrong_passwords, server.failed.get("auth", 0))
    if failed < UNLOGGED_LOGINS:
        return
    if wrong_passwords:
        why, steps = f"{number_of(failed, 'login')} got WRONGPASS {server.span}.", [FIX_LOGIN]
    else:
        why = (
            f"AUTH failed {number_of(failed, 'time')} {server.span}: "
            "clients send a password, but the server has none."
        )
        steps = [
            Step("Set requirepass again", Change("set-password", server.node.address, ("requirepass",))),
            Step(
                "Take the password out of the clients' settings",
                Task("remove-client-password"),
                is_alternative=True,
            ),
        ]
    yield server.finding(
        WARNING,
        kinds.DENIED_LOGINS,
        "Clients cannot log in",
        why,
        steps,
        who=server.senders(["auth"]),
        explains=["NOAUTH"],
        leads_to=[kinds.CONNECTION_CHURN],
    )


# -- commands -----------------------------------------------------------------------------------------------


@server_rule(rank=160)
def denied_commands(server: Server) -> Iterator[Finding]:
    """Report what ACL LOG shows. The rule for errors reports the rest, such as denials of ever different keys."""
    severity, found = most_severe(
        [
            (command_severity(server, denial), denial)
            for denial in denials_by_command(server)
            if not may_be_monitoring(denial) or is_needed(server, denial)
        ]
    )
    if not found:
        return
    first = found[0]
    who = "; ".join(map(denial_text, found[:NAMED]))
    explains = ["NOPERM"] if severity == WARNING else []
    if refuses_writes_as_standby(server):
        yield standby_writes_finding(server, who, since=first.first_at, explains=explains)
        return
    why = f"It got NOPERM {history_text(server, found)}."
    if is_granted(server, found):
        severity, why, steps = NOTICE, f"{why} It has the right now.", []
    else:
        why += peer_difference(server, first.user, PERMISSION_RULES)
        steps = [granting_step(server, first)]
    yield server.finding(
        severity,
        kinds.DENIED_COMMANDS,
        "An ACL user lacks a permission" if severity == WARNING else "Commands of an ACL user were denied",
        why,
        steps,
        who=who,
        since=first.first_at,
        is_lower_bound=True,
        explains=explains,
    )


def denials_by_command(server: Server) -> list[Denial]:
    """Add up the denials of one user and command, because the log has an entry for each key."""
    groups: dict[tuple[str, str, str], list[Denial]] = {}
    for denial in denials(server.node):
        if denial.reason in PERMISSIONS:
            groups.setdefault((denial.reason, denial.user, denial.command), []).append(denial)
    return [
        group[0]._replace(times=sum(each.times for each in group), first_at=group[-1].first_at)
        for group in groups.values()
    ]


def command_severity(server: Server, denial: Denial) -> str:
    may_fail_in_script = bool(of_application(server.failed))
    is_failing = "NOPERM" in server.errors and (denial.command in server.rejected or may_fail_in_script)
    return severity_of(server, denial, is_failing, has_recovered=server.successes(denial.command) > 0)


def is_needed(server: Server, denial: Denial) -> bool:
    """Whether an application keeps trying a command. A monitor tries several, and does without them."""
    tried = {
        each.denied.partition("|")[0]
        for each in denials(server.node)
        if each.user == denial.user and may_be_monitoring(each)
    }
    is_monitor = len(tried) > 1 or "exporter" in denial.client
    return server.rejected.get(denial.command, 0) >= REPEATED and not is_monitor


def is_granted(server: Server, found: Sequence[Denial]) -> bool:
    """Whether these are the denials of one user, which has since got every right that it was denied."""
    user = found[0].user
    rules = user_rules(server, server.node.address, user, PERMISSION_RULES)
    if not rules or any(each.user != user for each in found):
        return False
    # A later rule can take a command away again, and a selector's rules apply only together.
    if any(rule.endswith(")") or (rule.startswith("-") and rule != "-@all") for rule in rules):
        return False
    own = (each for each in denials(server.node) if each.user == user and each.reason != "auth")
    return rules.issuperset(map(granting_rule, own))


def granting_step(server: Server, denial: Denial) -> Step:
    if denial.user_exists and (rule := granting_rule(denial)):
        # Only the application's authors know the pattern of its names, and a guess could grant too much.
        only = f"Grant only this {denial.reason}, or write a pattern for all like it in its place"
        return Step(
            "Grant it" if denial.reason == "command" else only,
            server.cli("ACL", "SETUSER", denial.user, rule),
            condition=Condition("right-intended", "If the user should have this right"),
        )
    return Step("Make the client's commands and the user's rules agree", Task("fix-client"))


def granting_rule(denial: Denial) -> str:
    """The ACL rule that allows exactly what was denied; empty if there is none."""
    if denial.reason == "command":
        return f"+{denial.denied}"
    prefix = {"key": "~", "channel": "&"}.get(denial.reason)
    pattern = name_text(denial.denied.encode("utf-8", "surrogateescape"))
    is_exact = " " not in pattern and "\\x" not in pattern and len(denial.denied) < TEXT_MAX
    return prefix + pattern if prefix and is_exact else ""


def denial_text(denial: Denial) -> str:
    on = "" if denial.reason == "command" else f" on the {denial.reason} {denial.denied}"
    return f"{command_text(denial.command)}{on} by user {denial.user} from {denial.client}"
