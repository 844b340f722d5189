"""Repeats a step's ACL SETUSER on the other servers of the system. No rule for a server writes those steps itself.

Users are not replicated, so a repair of one server would end with the next failover. A server gets the step only if
its ACL LIST shows the same fault.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final

from gossamer.ops.common.commands import Command, cli_command
from gossamer.ops.diagnosis.acl_users import LOGIN_RULES, PERMISSION_RULES, listed_user, rules_of
from gossamer.ops.diagnosis.actions import USERS
from gossamer.ops.diagnosis.finding import Finding
from gossamer.ops.diagnosis.permanence import changed_condition
from gossamer.ops.diagnosis.recovery.unconfirmed_primary import is_unconfirmed_primary
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.diagnosis.window import Window

SORTS: Final = {
    "+": ("+", "-"),
    "~": ("~", "%"),
    "&": ("&",),
}  # how the rules for commands, keys and channels begin


def with_peer_users(findings: Sequence[Finding], window: Window) -> list[Finding]:
    """A finding for a whole system has chosen its servers itself."""
    return [
        replace(finding, steps=[each for step in finding.steps for each in repeated(step, finding, window)])
        if finding.place.servers and any(sets_user(step.command) for step in finding.steps)
        else finding
        for finding in findings
    ]


def sets_user(command: Command | None) -> bool:
    return command is not None and command.subcommand == "cli" and command.rights() == ("acl|setuser",)


def has_same_fault(ours: Sequence[str], theirs: Sequence[str], user: str, rules: Sequence[str]) -> bool:
    """Whether a user on another server needs these rules too. `ours` and `theirs` are ACL LIST; empty if unknown."""
    if not ours or not theirs:
        return False
    if "on" in rules:
        return rules_of(ours, user, LOGIN_RULES) == rules_of(theirs, user, LOGIN_RULES)
    listed = next((each for each in map(listed_user, theirs) if each.name == user), None)
    if listed is None:
        return False
    # Releases have different defaults, as for channels, so only the sort that changes is compared.
    sort = SORTS.get(rules[0][:1], PERMISSION_RULES)
    lacks_command = any(rule.startswith("+") and not listed.may_run(rule[1:]) for rule in rules)
    return lacks_command or rules_of(ours, user, sort) == rules_of(theirs, user, sort)


def repeated(step: Step, finding: Finding, window: Window) -> Iterator[Step]:
    """The step for each server. Findings at several of them get equal steps, which a plan lists once."""
    command = step.command
    if command is None or not sets_user(command):
        yield step
        return
    request = command.arguments[command.request_start() :]
    user, *rules = map(str, request[2:])
    users = window.evidence.users
    ours = users.get(command.server, [])
    servers = [
        node.address
        for node in window.latest.nodes
        if node.system == finding.place.system
        and has_same_fault(ours, users.get(node.address, []), user, rules)
        if not node.status.quorum.has_member_key  # a group shares its users
        if node.address == command.server or not is_unconfirmed_primary(node, window.latest)
    ]
    if command.server not in servers or len(servers) == 1:
        yield step
        return
    if step.is_alternative:  # only one step can replace another
        yield step
        servers.remove(command.server)
        step = replace(step, is_alternative=False, condition=changed_condition([USERS]))
    for server in servers:
        action = cli_command(server, *request)
        if rules_of(ours, user, LOGIN_RULES):
            yield replace(step, action=action, caveat="each server has its own users")
        else:
            yield Step(
                f"Create the user {user} on {server}", action, phase=step.phase, condition=step.condition
            )
