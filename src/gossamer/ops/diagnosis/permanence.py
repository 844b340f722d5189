"""Adds the steps with which a changed setting, user or role outlasts a restart. No rule writes such a step itself.

It recognizes a change by a step's action. Sentinels and cluster nodes save what SENTINEL and CLUSTER change, a group
saves its users and shared settings, and `gossamer config set` and `gossamer failover` rewrite the configuration files.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from functools import cached_property
from typing import Final, NamedTuple

from gossamer.config.shared import is_shared
from gossamer.ops.admin.replication_login import PRIMARY_PASSWORD
from gossamer.ops.common.acl_saving import loads_as_default
from gossamer.ops.common.commands import Command, cli_command
from gossamer.ops.diagnosis.actions import USERS, Change, Condition, KeepChanges, RunDoctor
from gossamer.ops.diagnosis.config_commands import setting_names
from gossamer.ops.diagnosis.finding import Finding
from gossamer.ops.diagnosis.key_counts import successes
from gossamer.ops.diagnosis.rules.sites import READ_ONLY_ROLES
from gossamer.ops.diagnosis.steps import KEEP, PREVENT, REPAIR, Step, with_alternatives
from gossamer.ops.diagnosis.system_view import NAMED_MAX, listed
from gossamer.ops.diagnosis.window import WINDOW_S, Window
from gossamer.ops.sampling.samples import SENTINEL, NodeSample
from gossamer.ops.sampling.setting_changes import all_settings
from gossamer.ops.sampling.standby_view import statuses

ROLE: Final = "replicaof"
REWRITE: Final = ("CONFIG", "REWRITE")
SAVE_USERS: Final = ("ACL", "SAVE")
BY_HAND: Final = ()
# For each step that rewrites a file. No server reports its command line.
OVERRIDDEN: Final = "a command-line option overrides the rewritten file"

Choice = tuple[Step, ...]  # a step and its alternatives


class Changed(NamedTuple):
    server: str
    directive: str
    is_rewritten: bool = False  # the command itself rewrites the configuration file, if there is one


def with_permanence(findings: Sequence[Finding], window: Window) -> list[Finding]:
    """Complete the findings of the window's latest sample."""
    keeper = Keeper(findings, window)
    return [keeper.completed(finding) for finding in findings]


class Keeper:
    def __init__(self, findings: Sequence[Finding], window: Window) -> None:
        self.findings, self.window = findings, window

    @cached_property
    def nodes(self) -> dict[str, NodeSample]:
        """By each address that a step may use."""
        nodes = {node.address: node for node in self.window.latest.nodes}
        for system in self.window.latest.systems:
            nodes |= {seed: nodes[address] for address, seed in system.reached_at.items() if address in nodes}
        return nodes

    @cached_property
    def data_servers(self) -> dict[str, list[str]]:
        """By system."""
        servers: dict[str, list[str]] = {}
        for node in self.window.latest.nodes:
            if node.role != SENTINEL:
                servers.setdefault(node.system, []).append(node.address)
        return servers

    @cached_property
    def left_early(self) -> set[str]:
        """The systems whose plans may end before their last phase."""
        return {
            finding.place.system
            for finding in self.findings
            if any(isinstance(step.action, RunDoctor) for step in finding.steps)
        }

    @cached_property
    def rewritten(self) -> set[str]:
        """The servers whose configuration files some step may rewrite."""
        return {
            change.server
            for finding in self.findings
            for _, changes in self.lasting_changes(finding)
            for change in changes
            if self.node_at(change.server).info.get("config_file")
        }

    def node_at(self, address: str) -> NodeSample:
        return self.nodes.get(address) or NodeSample(address)

    # -- what a step changes ----------------------------------------------------------------------------------

    def changes(self, step: Step, finding: Finding) -> list[Changed]:
        action, system = step.action, finding.place.system
        if isinstance(action, Change):
            own = () if finding.is_risk else finding.place.servers  # equal risks of a system are joined
            servers = [action.server] if action.server else own
            return [
                Changed(server, name)
                for server in servers or self.data_servers.get(system, ())
                for name in action.directives
            ]
        if not isinstance(action, Command):
            return []
        if action.subcommand == "config set":
            names = setting_names(action.arguments)
            return [Changed(each, name, True) for each in self.data_servers.get(system, ()) for name in names]
        if action.subcommand == "failover":
            return [Changed(each, ROLE, True) for each in self.servers_with_configured_roles(system)]
        own_changes = [Changed(action.server, name) for name in self.requested_directives(action)]
        return own_changes + self.copied_passwords(action)

    def copied_passwords(self, command: Command) -> list[Changed]:
        """A replica's saved masterauth fails after a restart, unless the primary has saved that password too."""
        if command.arguments[-2:] != ("masterauth", PRIMARY_PASSWORD):
            return []
        primary = self.nodes.get(str(self.node_at(command.server).status.primary))
        return (
            [Changed(primary.address, "requirepass")]
            if primary and successes(primary, ["config|set"])
            else []
        )

    def servers_with_configured_roles(self, system: str) -> list[str]:
        """Those whose roles a failover changes, unless Sentinels or a cluster would tell them after a restart."""
        if any(
            each.name == system and each.kind in ("sentinel", "cluster")
            for each in self.window.latest.systems
        ):
            return []
        return [each for each in self.data_servers.get(system, ()) if self.node_at(each).fields]

    def undoes_unsaved_change(self, change: Changed, step: Step) -> bool:
        """Whether a step restores the value from before a CONFIG SET that we have watched, and nobody has saved."""
        node = self.node_at(change.server)
        recent = self.window.settings.recent.get(node.address, {}).get(change.directive)
        if (
            recent is None
            or step.command is None
            or step.command.arguments[-2:] != (change.directive, recent.old)
        ):
            return False
        return (node.number("uptime_in_seconds") or 0) > node.at - recent.at + WINDOW_S and not has_rewritten(
            node
        )

    def requested_directives(self, command: Command) -> list[str]:
        request = command.arguments[command.request_start() :]
        rights = command.rights() if command.subcommand == "cli" else ()
        if rights == ("config|set",):
            return setting_names(request[2:])
        if rights in (("acl|setuser",), ("acl|deluser",)):
            return [USERS]
        if rights != ("replicaof",):
            return []
        names_primary = str(request[-1]).isdecimal()
        return [ROLE] if names_primary or may_start_as_replica(self.node_at(command.server)) else []

    def lasting_changes(
        self, finding: Finding, rewritten: Collection[str] = ()
    ) -> list[tuple[Choice, list[Changed]]]:
        """Each choice of a finding, with those of its changes that have to be saved.

        A directive that is changed twice under one condition is back at its former value. That needs saving only if
        the plan may have `rewritten` the server's file in between.
        """
        choices = [
            (choice, list(dict.fromkeys(each for step in choice for each in self.changes(step, finding))))
            for choice in with_alternatives(finding.steps)
        ]
        counts = Counter((each, choice[0].condition) for choice, changes in choices for each in changes)

        def is_lasting(step: Step, change: Changed) -> bool:
            may_be_saved = step.phase >= PREVENT and change.server in rewritten
            is_temporary = counts[change, step.condition] > 1 or self.undoes_unsaved_change(change, step)
            return not is_temporary or change.directive == USERS or may_be_saved

        return [
            (choice, [each for each in changes if is_lasting(choice[0], each)]) for choice, changes in choices
        ]

    # -- how it is kept ---------------------------------------------------------------------------------------

    def saving_requests(self, change: Changed) -> Iterator[tuple[str, ...]]:
        """The requests that save a change, or BY_HAND; none if it is saved anyway."""
        node, name = self.node_at(change.server), change.directive
        quorum, has_file = node.status.quorum, bool(node.info.get("config_file"))
        if node.role == SENTINEL or (quorum.has_member_key and (name == USERS or is_shared(name))):
            return
        if name == ROLE and (quorum.is_self_electing or (not has_file and self.has_sentinels(node))):
            return  # the others tell it its role
        if self.must_not_be_saved(node):
            yield REWRITE if change.is_rewritten and has_file else BY_HAND  # our tools rewrite it safely
            return
        acl_file = all_settings(node).get("aclfile")
        if acl_file and name in (USERS, "requirepass"):  # that file overrides requirepass
            yield SAVE_USERS
        if name == USERS and acl_file != "":
            yield from () if acl_file else [BY_HAND]
        elif not has_file or node.address in self.window.evidence.without_config:
            yield BY_HAND
        else:
            yield REWRITE

    def must_not_be_saved(self, node: NodeSample) -> bool:
        """Whether a plain CONFIG REWRITE or ACL SAVE would make it lose data at a restart: see `acl_saving.py`."""
        site = statuses(self.window.latest).get(node.system)
        return site is not None and site["role"] in READ_ONLY_ROLES and loads_as_default(node.info)

    def has_sentinels(self, node: NodeSample) -> bool:
        return any(
            each.name == node.system and each.kind == "sentinel" for each in self.window.latest.systems
        )

    def completed(self, finding: Finding) -> Finding:
        if not any(self.changes(step, finding) for step in finding.steps):
            return finding
        choices = self.lasting_changes(finding, self.rewritten)
        # Changes that share their phase and condition are saved together, after the last of them.
        groups: dict[tuple[int, Condition | None], list[Changed]] = {}
        last = {}
        for index, (choice, changes) in enumerate(choices):
            if changes:
                key = self.phase_after(choice[0], finding), condition_after(choice, changes)
                groups.setdefault(key, []).extend(changes)
                last[key] = index
        steps: list[Step] = []
        for index, (choice, _) in enumerate(choices):
            steps += (self.with_caveat(step, finding) for step in choice)
            for phase, condition in (key for key in groups if last[key] == index):
                keeping = self.keeping_steps(groups[phase, condition])
                steps += (replace(step, phase=phase, condition=condition) for step in keeping)
        return replace(finding, steps=steps)

    def with_caveat(self, step: Step, finding: Finding) -> Step:
        """`gossamer config set` needs no further step, but has the same limit as CONFIG REWRITE."""
        if step.command is None or step.command.subcommand != "config set":
            return step
        rewrites = any(REWRITE in self.saving_requests(each) for each in self.changes(step, finding))
        return replace(step, caveat=OVERRIDDEN) if rewrites else step

    def phase_after(self, step: Step, finding: Finding) -> int:
        """Saving waits for the end of the plan, unless the operator may take this step and never get there."""
        is_reached = step.phase in (REPAIR, PREVENT) and finding.place.system not in self.left_early
        return KEEP if is_reached else step.phase

    def keeping_steps(self, changes: Sequence[Changed]) -> Iterator[Step]:
        by_request: dict[tuple[str, ...], list[Changed]] = {}
        for change in changes:
            for request in self.saving_requests(change):
                if request != REWRITE or not change.is_rewritten:
                    by_request.setdefault(request, []).append(change)
        for request, own in by_request.items():
            yield from saving_steps(request, own) if request else [self.step_by_hand(own)]

    def step_by_hand(self, changes: Sequence[Changed]) -> Step:
        servers, directives = servers_and_directives(changes)
        nodes = list(map(self.node_at, servers))
        lack_files = all(node.fields.get("config_file") == "" for node in nodes)
        if USERS in directives:
            lack_files &= all(all_settings(node).get("aclfile") == "" for node in nodes)
        where = "on the command line" if lack_files else "in the files or on the command line"
        text = f"Change {names_text(directives)} {where} of {listed(servers)} too, or a restart undoes the change"
        return Step(text, KeepChanges(servers, directives))


def servers_and_directives(changes: Sequence[Changed]) -> tuple[tuple[str, ...], tuple[str, ...]]:
    servers = dict.fromkeys(each.server for each in changes)
    directives = dict.fromkeys(each.directive for each in changes)
    return tuple(servers), tuple(directives)


def saving_steps(request: Sequence[str], changes: Sequence[Changed]) -> list[Step]:
    servers, directives = servers_and_directives(changes)
    what = names_text([USERS] if request == SAVE_USERS else directives)
    if len(servers) > NAMED_MAX:
        text = f"Send {' '.join(request)} to {listed(servers)}, or a restart undoes the change of {what}"
        return [Step(text, KeepChanges(servers, directives))]
    caveat = "" if request == SAVE_USERS else OVERRIDDEN
    return [
        Step(f"Keep {what} for the next start of {server}", cli_command(server, *request), caveat=caveat)
        for server in servers
    ]


def has_rewritten(node: NodeSample) -> bool:
    """Whether it may have rewritten its file since its start. Redis 6.2 does not count subcommands."""
    return successes(node, ("config|rewrite", "config")) > 0


def may_start_as_replica(node: NodeSample) -> bool:
    """Whether a replica's role may be in its configuration: it has not been given at runtime, or was saved since."""
    is_unsaved = successes(node, ("replicaof", "slaveof")) and not has_rewritten(node)
    return node.status.is_replica and not is_unsaved


def condition_after(choice: Sequence[Step], changes: Sequence[Changed]) -> Condition | None:
    """The condition under which the operator has made these changes."""
    if len(choice) == 1:
        return choice[0].condition
    return changed_condition([each.directive for each in changes])


def changed_condition(directives: Collection[str]) -> Condition:
    return Condition("changed", f"If you have changed {names_text(directives)}")


def names_text(directives: Collection[str]) -> str:
    return " and ".join("the users" if name == USERS else name for name in dict.fromkeys(directives))
