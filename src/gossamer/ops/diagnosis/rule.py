"""Declares a function as a rule. `registry.py` finds the rules in every module of `rules/`.

Rules run in the order of their ranks, and findings of one severity are shown in that order. So a low rank is for a
cause that explains much. A rule may look at the findings of the earlier ones, in `Window.findings`.

A rule with `is_risk` finds what can fail later. Only `gossamer doctor` runs those, once, after all others.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass
from typing import Final

from gossamer.ops.diagnosis.finding import Finding
from gossamer.ops.diagnosis.server_view import Server
from gossamer.ops.diagnosis.system_view import SystemWindow
from gossamer.ops.diagnosis.window import Window
from gossamer.ops.sampling.samples import PRIMARY, REPLICA

DEFAULT_RANK: Final = 900  # after the rules for known causes, and before the general rule for errors

ServerCheck = Callable[[Server], Iterable[Finding]]
SystemCheck = Callable[[SystemWindow], Iterable[Finding]]
SampleCheck = Callable[[Window], Iterable[Finding]]


@dataclass(frozen=True)
class ServerRule:
    check: ServerCheck
    rank: int
    is_risk: bool
    roles: Collection[str]


@dataclass(frozen=True)
class SystemRule:
    check: SystemCheck
    rank: int
    is_risk: bool
    topology: str


@dataclass(frozen=True)
class SampleRule:
    check: SampleCheck
    rank: int
    is_risk: bool


Rule = ServerRule | SystemRule | SampleRule


def server_rule(
    *, rank: int = DEFAULT_RANK, is_risk: bool = False, roles: Collection[str] = (PRIMARY, REPLICA)
) -> Callable[[ServerCheck], ServerRule]:
    """Declare a rule that is called for each server that answers and has one of these roles."""
    return lambda check: ServerRule(check, rank, is_risk, roles)


def system_rule(
    *, rank: int = DEFAULT_RANK, is_risk: bool = False, topology: str = ""
) -> Callable[[SystemCheck], SystemRule]:
    """Declare a rule that is called for each system, or only for those of a topology, such as "cluster"."""
    return lambda check: SystemRule(check, rank, is_risk, topology)


def sample_rule(*, rank: int = DEFAULT_RANK, is_risk: bool = False) -> Callable[[SampleCheck], SampleRule]:
    """Declare a rule that is called once for each sample. It can compare systems, and see servers that are down."""
    return lambda check: SampleRule(check, rank, is_risk)
