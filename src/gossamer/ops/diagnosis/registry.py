"""Finds the rules and the kinds that the modules of `rules/` declare, so that no list of them is kept by hand."""

from __future__ import annotations

import pkgutil
from collections.abc import Iterable
from importlib import import_module
from typing import Final

from gossamer.ops.diagnosis import kinds, rules
from gossamer.ops.diagnosis.finding import Kind
from gossamer.ops.diagnosis.rule import Rule

# Earlier releases reported these, so `--ignore` accepts them.
RETIRED_KINDS: Final = (
    "aborted-transactions",
    "short-ttl",
    "stuck-lock",
    "wrong-database",
)


def declared_values() -> list[object]:
    """The global values of `kinds.py` and all modules of `rules/`. One that several modules import is listed once."""
    names = [f"{rules.__name__}.{module.name}" for module in pkgutil.iter_modules(rules.__path__)]
    modules = [kinds, *map(import_module, names)]
    return list({id(value): value for module in modules for value in vars(module).values()}.values())


def rules_among(values: Iterable[object]) -> list[Rule]:
    """The rules, in the order in which they run."""
    return sorted((value for value in values if isinstance(value, Rule)), key=lambda rule: rule.rank)


RULES: Final = rules_among(declared_values())
KINDS: Final = sorted(value for value in declared_values() if isinstance(value, Kind))
