"""Removes one fix at a time; the sweep must then break a rule. Each module of scenarios/ lists its `MUTANTS`."""

from typing import NamedTuple

from sim.simulation import patched
from sim.tools.histories import Case, play, scenario_modules


class Mutant(NamedTuple):
    name: str
    patches: list  # see `sim.simulation.edit`
    case: Case  # a history that detects it
    rule: str
    is_in_server: bool = False  # then it needs the interpreted mode

    def is_detected(self):
        with patched(self.patches):
            return any(violation.startswith(self.rule) for violation in play(self.case).violations)


def mutants():
    return [mutant for module in scenario_modules() for mutant in getattr(module, "MUTANTS", ())]
