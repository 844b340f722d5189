"""What `gossamer doctor` and `gossamer stat` report: a finding, its kind and its place.

Invariant: only the rule that makes a finding writes its sentences, and nothing reads them but a printer. Code that
has to know more about a finding than its kind and its place asks for a fact.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import groupby
from typing import Final, Protocol, Self, TypeVar

from gossamer.ops.common.advice import PLAIN_PRINTER, CommandPrinter
from gossamer.ops.common.console import printable
from gossamer.ops.diagnosis.steps import Step, in_order
from gossamer.ops.sampling.samples import NodeSample

CRITICAL: Final = "critical"
WARNING: Final = "warning"
NOTICE: Final = "notice"
SEVERITIES: Final = (CRITICAL, WARNING, NOTICE)
SAVE_FIRST: Final = "First save the endangered data, as the plan for this system says."

Fact = TypeVar("Fact")
IsWorse = Callable[[str, str], bool]  # takes the former value of a setting and the present one


class Kind(str):
    """The stable name of a sort of finding, for programs and for `--ignore`. Declare each once, beside its rule or in
    `kinds.py`, and refer to it by that value, so that a misspelling fails the type check."""

    description: str
    replaces: tuple[Kind, ...]
    caused_by: Mapping[str, IsWorse]

    def __new__(
        cls,
        name: str,
        description: str,
        *,
        replaces: Iterable[Kind] = (),
        caused_by: Mapping[str, IsWorse] | None = None,
    ) -> Self:
        """`description` is the kind's row in the manual: one or two sentences of Markdown.

        `replaces` names the kinds that a finding of this one disproves at the same place. `caused_by` has the
        settings whose recent change can be the cause.
        """
        kind = super().__new__(cls, name)
        kind.description, kind.replaces, kind.caused_by = description, tuple(replaces), caused_by or {}
        return kind


@dataclass(frozen=True)
class Place:
    """Where a finding is: at some servers of a system, at one of its shards or hosts, or in the whole system."""

    system: str
    servers: tuple[str, ...] = ()  # their addresses
    shard: int = 0
    host: str = ""

    @classmethod
    def of(cls, first: NodeSample, *others: NodeSample) -> Self:
        return cls(first.system, tuple(node.address for node in (first, *others)))

    @property
    def server(self) -> str:
        """The address, if the place is exactly one server; otherwise empty."""
        return self.servers[0] if len(self.servers) == 1 else ""

    def __str__(self) -> str:
        if self.servers:
            return ", ".join(self.servers)
        return self.host or (f"{self.system} shard {self.shard}" if self.shard else self.system)


class SettingChange(Protocol):
    """A recent change of a setting, as `changed_settings.py` finds it."""

    def sentence(self) -> str: ...


@dataclass(frozen=True)
class Finding:
    """One thing that is wrong now, or a risk. A sample has at most one of the former for each kind and place."""

    severity: str
    kind: Kind
    place: Place
    text: str  # what is wrong, as a title
    why: str  # the evidence and the cause, in whole sentences
    since: float = 0.0  # in seconds since the epoch; if a rule leaves it 0, when it was first seen
    who: str = ""  # the command, key, user or client address that causes it, if that is known
    explains: tuple[
        str, ...
    ] = ()  # error codes, such as OOM, that need no finding of their own in its system
    leads_to: tuple[Kind, ...] = ()  # the kinds of its consequences, which are listed after it in its system
    is_lower_bound: bool = False  # it may have begun before `since`
    steps: Sequence[Step] = ()  # how to repair this fault alone
    variant: str = ""  # tells the titles of one kind apart: findings of one variant are shown as a group
    facts: tuple[object, ...] = ()  # values of small frozen dataclasses, for other rules and the planner
    # The evaluator sets these.
    is_risk: bool = False  # nothing fails yet, and `since` stays 0
    precautions: tuple[Step, ...] = ()  # save the data that another fault endangers
    changes: tuple[SettingChange, ...] = ()  # recent ones at its server, which may be the cause

    def __post_init__(self) -> None:
        object.__setattr__(self, "steps", in_order(self.steps))
        for name in ("text", "why", "who"):  # they quote what servers have reported
            object.__setattr__(self, name, printable(getattr(self, name)))

    @property
    def where(self) -> str:
        """The place as it is printed."""
        return str(self.place)

    def explanation(self) -> str:
        """`why` as it is printed: followed by the recent changes of settings."""
        return printable(" ".join([self.why, *(change.sentence() for change in self.changes)]))

    def fact(self, sort: type[Fact]) -> Fact | None:
        """The fact of this class, if the finding has one."""
        return next((each for each in self.facts if isinstance(each, sort)), None)

    def own_remedy(self, printer: CommandPrinter = PLAIN_PRINTER) -> str:
        """The steps as one paragraph, with the commands in backticks."""
        sentences = (step.sentence(printer, self.place.system) for step in self.steps)
        return " ".join(sentence for sentence, _ in groupby(sentences))  # several servers can share one

    def remedy(self, printer: CommandPrinter = PLAIN_PRINTER) -> str:
        """The field `remedy` in JSON. It is read without the plan, so it mentions the precautions."""
        paragraph = self.own_remedy(printer)
        return f"{SAVE_FIRST} {paragraph}" if self.precautions and paragraph else paragraph

    def document(self, printer: CommandPrinter = PLAIN_PRINTER) -> dict[str, object]:
        return {
            "severity": self.severity,
            "kind": str(self.kind),
            "where": self.where,
            "text": self.text,
            "why": self.explanation(),
            "remedy": self.remedy(printer),
            "since": self.since,
            "who": self.who,
            "is_lower_bound": self.is_lower_bound,
        }
