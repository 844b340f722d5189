"""One thing that an operator does to end an incident, and the order of such steps."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

from gossamer.ops.common.advice import PLAIN_PRINTER, CommandPrinter
from gossamer.ops.common.commands import Command
from gossamer.ops.common.console import printable
from gossamer.ops.diagnosis.actions import Action, Condition

# The phases of a plan, in their order.
VERIFY: Final = -1  # decides whether the plan applies at all
SAVE: Final = 0  # keeps a copy of the data that time or a later step would destroy
PROMOTE: Final = 1  # gives a shard a primary
REPAIR: Final = 2
REJOIN: Final = 3  # brings the other servers and the saved keys back
PREVENT: Final = 4  # keeps the incident from returning
KEEP: Final = 5  # saves the changed settings and users: see permanence.py


@dataclass(frozen=True)
class Step:
    """One instruction with at most one condition.

    A step is the same in every sample of an incident, so it quotes no count or age that changes.
    """

    text: str  # one imperative sentence, without a condition and without its full stop
    action: Command | Action
    loses: str = ""  # the data that it can lose, such as "the writes that 10.0.0.2:6379 has not received"
    phase: int = REPAIR
    is_alternative: bool = False  # it is done instead of the step before it
    condition: Condition | None = None
    caveat: str = ""  # a clause that says how far its effect reaches

    @property
    def command(self) -> Command | None:
        return self.action if isinstance(self.action, Command) else None

    def instruction(self) -> str:
        """The text with its condition and its caveat."""
        text = f"{self.text} ({self.caveat})" if self.caveat else self.text
        return printable(f"{self.condition.text}, {continued(text)}" if self.condition else text)

    def heading(self) -> str:
        """All that the step says, except its command."""
        text = f"Or, {continued(self.instruction())}" if self.is_alternative else self.instruction()
        return f"{text}, which loses {printable(self.loses)}" if self.loses else text

    def sentence(self, printer: CommandPrinter = PLAIN_PRINTER, system: str = "") -> str:
        if self.command is None:
            return f"{self.heading()}."
        note = login_note(printer.lacks_rights(self.command, system))
        return f"{self.heading()}{note}: {printer.quoted(self.command, system)}."


def login_note(lacks_rights: bool) -> str:
    """The words before a command that is printed without the user's login, because that may not run it."""
    return " (add an administrator's login)" if lacks_rights else ""


def continued(sentence: str) -> str:
    """A sentence as it is written after a comma."""
    return sentence[:1].lower() + sentence[1:]


def with_alternatives(steps: Iterable[Step]) -> list[tuple[Step, ...]]:
    """Each step once, together with those that can replace it."""
    choices: list[tuple[Step, ...]] = []
    for step in steps:
        if step.is_alternative and choices:
            choices[-1] += (step,)
        else:
            choices.append((step,))
    return list(dict.fromkeys(choices))


def in_order(steps: Iterable[Step]) -> tuple[Step, ...]:
    """Sort steps by their phases. An alternative stays behind the step that it replaces."""
    choices = sorted(with_alternatives(steps), key=lambda choice: choice[0].phase)
    return tuple(step for choice in choices for step in choice)
