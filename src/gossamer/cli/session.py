"""The `Session` of the subcommands of `cluster` and of the administration tools, such as `doctor` and `failover`."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import fields, replace
from typing import TYPE_CHECKING, Final

from gossamer.cli.options import Arguments, Option
from gossamer.cli.values import duration_s
from gossamer.ops.common.session import Session, SessionOptions

if TYPE_CHECKING:
    from _typeshed import DataclassInstance

Job = Callable[[Session], int]

WAIT: Final = Option(
    "--wait",
    dest="wait_s",
    type=duration_s,
    metavar="DURATION",
    help="time limit of each step (default: 60s without progress)",
    harmless=True,
    overridable=True,
)


def fields_of[Options: DataclassInstance](kind: type[Options], arguments: Arguments) -> Options:
    """Build a dataclass of options: each option sets the field that its `dest` names."""
    values = {each.name: getattr(arguments, each.name, None) for each in fields(kind)}
    return kind(**{name: value for name, value in values.items() if value is not None})


def options_of(arguments: Arguments) -> SessionOptions:
    return replace(
        fields_of(SessionOptions, arguments), extends_wait=getattr(arguments, "wait_s", None) is None
    )


def session_of(arguments: Arguments) -> Session:
    return Session(options_of(arguments))
