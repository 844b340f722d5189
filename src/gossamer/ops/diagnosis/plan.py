"""One plan for each system: its servers, the causes of its findings, and the numbered steps that remove them.

Must not know what a step does. The rules give the steps for their own faults, and `recovery/planner.py` those that
concern roles and copies. Invariant: whichever findings are left out, the steps that save data precede the others.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import groupby

from gossamer.ops.common.advice import PLAIN_PRINTER, CommandPrinter
from gossamer.ops.common.console import printable
from gossamer.ops.diagnosis import kinds
from gossamer.ops.diagnosis.actions import Action, Task
from gossamer.ops.diagnosis.causes import Cause, by_cause
from gossamer.ops.diagnosis.finding import NOTICE, Finding
from gossamer.ops.diagnosis.groups import listed
from gossamer.ops.diagnosis.steps import KEEP, PREVENT, REPAIR, Step, login_note, with_alternatives
from gossamer.ops.sampling.samples import SENTINEL, NodeSample, Sample


@dataclass(frozen=True)
class ServerFacts:
    """A row of the plan's table. None stands for what is unknown, or does not apply."""

    address: str
    role: str
    shard: int
    state: str
    reached_at: str | None
    round_trip_ms: float | None
    since: float | None  # its start; if it does not answer, since when that is known
    keys: int | None
    offset: int | None
    replication_id: str | None
    primary: str | None
    is_linked: bool | None
    unlinked_s: float | None


@dataclass(frozen=True)
class PlannedStep:
    """A step at its position in a plan."""

    number: int  # an alternative has the number of the step that it replaces
    step: Step
    command: str  # as it is typed into a shell; empty if the step is done by hand
    kinds: tuple[str, ...]  # of the findings that ask for it
    lacks_rights: bool = False  # the command needs another login than the user's
    servers: tuple[str, ...] = ()  # if it stands for the same step on each of them
    skipped: int = 0  # the earlier steps that were merged, by which its number in JSON is higher

    @property
    def heading(self) -> str:
        """The line above the command."""
        label = f"{self.number}."
        if self.step.is_alternative:
            label = " " * len(label)
        end = ":" if self.command else "."
        where = f" (for each of {listed(self.servers)})" if len(self.servers) > 1 else ""
        return f"{label} {self.step.heading()}{where}{login_note(self.lacks_rights)}{end}"

    def document(self) -> dict[str, object]:
        step = self.step
        return {
            "number": self.number,
            "text": step.instruction() + login_note(self.lacks_rights),
            "command": self.command,
            "loses": printable(step.loses),
            "is_alternative": step.is_alternative,
            "kinds": self.kinds,
            "action": step.action.document() if isinstance(step.action, Action) else None,
            "condition": step.condition.document() if step.condition else None,
        }


@dataclass(frozen=True)
class Plan:
    """A healthy system has neither causes nor steps."""

    system: str
    servers: list[ServerFacts]
    causes: list[Cause]
    steps: list[PlannedStep]

    def document(self) -> dict[str, object]:
        def named(finding: Finding) -> dict[str, object]:
            return {"kind": finding.kind, "where": finding.where}

        return {
            "system": self.system,
            "servers": [vars(each) for each in self.servers],
            "causes": [
                {**named(each.finding), "consequences": [*map(named, each.consequences)]}
                for each in self.causes
            ],
            "steps": [each.document() for each in self.steps],
        }


def plans_of(
    sample: Sample, findings: Sequence[Finding], printer: CommandPrinter = PLAIN_PRINTER
) -> list[Plan]:
    """Make a plan for each system, from findings in the order of `causes_first`. Notices are in no plan."""
    serious = [finding for finding in findings if finding.severity != NOTICE]
    by_system: dict[str, list[Finding]] = {}
    for finding in serious:
        by_system.setdefault(finding.place.system, []).append(finding)
    down_since = {finding.place.server: finding.since for finding in serious if finding.kind == kinds.DOWN}
    reached_at = {address: seed for each in sample.systems for address, seed in each.reached_at.items()}
    tables: dict[str, dict[str, ServerFacts]] = {system: {} for system in by_system}
    for node in sample.nodes:
        facts = facts_of(node, reached_at.get(node.address), down_since.get(node.address))
        tables.setdefault(node.system, {})[node.address] = facts
    plans = []
    for system, table in tables.items():
        causes = by_cause(by_system[system], sample) if system in by_system else []
        plans.append(Plan(system, list(table.values()), causes, numbered_steps(causes, printer)))
    return plans


def facts_of(node: NodeSample, reached_at: str | None, down_since: float | None) -> ServerFacts:
    status, uptime_s = node.status, node.number("uptime_in_seconds")
    return ServerFacts(
        address=node.address,
        role=node.role,
        shard=node.shard,
        state=node.state,
        reached_at=node.address if node.fields else reached_at,
        round_trip_ms=round(node.answer_ms, 1) if node.fields else None,
        since=down_since if uptime_s is None else node.at - uptime_s,
        keys=None if node.role == SENTINEL else node.info.known_key_count(),
        offset=status.known_offset,
        replication_id=status.replication_id,
        primary=str(status.primary) if status.primary else None,
        is_linked=status.is_linked if status.is_replica else None,
        unlinked_s=status.unlinked_s if (status.unlinked_s or 0) > 0 else None,
    )


def needed_choices(cause: Cause, finding: Finding) -> list[tuple[Step, ...]]:
    """The steps of a cause, or of one of its consequences, which needs no repair of its own if the cause has one."""
    choices = with_alternatives((*finding.precautions, *finding.steps))
    if finding is cause.finding or not cause.finding.steps:
        return choices
    return [choice for choice in choices if choice[0].phase not in (REPAIR, PREVENT, KEEP)]


def numbered_steps(causes: Sequence[Cause], printer: CommandPrinter = PLAIN_PRINTER) -> list[PlannedStep]:
    """Each step of these causes once, in the order of the phases."""
    askers: dict[tuple[Step, ...], list[Finding]] = {}
    for cause in causes:
        for finding in (cause.finding, *cause.consequences):
            for choice in needed_choices(cause, finding):
                askers.setdefault(choice, []).append(finding)
    planned = []
    for number, choice in enumerate(sorted(askers, key=lambda choice: choice[0].phase), 1):
        kinds = tuple(dict.fromkeys(str(finding.kind) for finding in askers[choice]))
        system = askers[choice][0].place.system
        for index, step in enumerate(choice):
            command = printer.line(step.command, system) if step.command else ""
            lacks_rights = step.command is not None and printer.lacks_rights(step.command, system)
            step = replace(step, is_alternative=index > 0)
            planned.append(PlannedStep(number, step, command, kinds, lacks_rights))
    return planned


def notice_steps(notices: Sequence[Finding], printer: CommandPrinter = PLAIN_PRINTER) -> list[PlannedStep]:
    """The notices' own steps. Their precautions belong to another finding, and are in its plan."""
    return shown_steps(numbered_steps([Cause(replace(each, precautions=())) for each in notices], printer))


def shown_steps(steps: Sequence[PlannedStep]) -> list[PlannedStep]:
    """The steps for people: tasks that read the same are one. A program gets each task with its own server.

    A task is never moved across a command or another action, on which it may depend.
    """
    shown: list[PlannedStep] = []
    tasks: dict[tuple[str, ...], int] = {}  # their positions, by their lines
    for _, members in groupby(steps, lambda each: each.number):
        choice = list(members)
        actions = [each.step.action for each in choice]
        if not all(isinstance(action, Task) for action in actions):
            tasks.clear()
        elif (at := tasks.setdefault(tuple(each.step.heading() for each in choice), len(shown))) < len(shown):
            servers = filter(None, (*shown[at].servers, task_server(shown[at]), task_server(choice[0])))
            shown[at] = replace(shown[at], servers=tuple(dict.fromkeys(servers)))
            continue
        number = shown[-1].number + 1 if shown else 1
        shown += [replace(each, number=number, skipped=each.number - number) for each in choice]
    return shown


def task_server(planned: PlannedStep) -> str:
    return planned.step.action.server if isinstance(planned.step.action, Task) else ""
