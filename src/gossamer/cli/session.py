"""Runs the subcommands of `cluster` and the administration tools, such as `doctor` and `failover`.

Each is a `Job`: a function that prints and prompts through a `Session`, and returns the exit status.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import fields
from typing import TYPE_CHECKING, Final, TypeVar

from gossamer.cli.options import Arguments, Option, flag
from gossamer.cli.values import duration_s
from gossamer.ops.common.client import Refused, Unreachable
from gossamer.ops.common.guard import DryRunStop, ReadOnlyError
from gossamer.ops.common.outages import lack_of_quorum
from gossamer.ops.common.session import Session, SessionOptions, Stop

if TYPE_CHECKING:
    from _typeshed import DataclassInstance

Job = Callable[[Session], int]
Options = TypeVar("Options", bound="DataclassInstance")

JSON: Final = flag("--json", help="print one JSON document; other output goes to standard error")
WAIT: Final = Option(
    "--wait",
    dest="wait_s",
    type=duration_s,
    metavar="DURATION",
    help="time limit of each step (default: 60s)",
    harmless=True,
    overridable=True,
)


def fields_of(kind: type[Options], arguments: Arguments) -> Options:
    """Build a dataclass of options: each option sets the field that its `dest` names."""
    values = {each.name: getattr(arguments, each.name, None) for each in fields(kind)}
    return kind(**{name: value for name, value in values.items() if value is not None})


def options_of(arguments: Arguments) -> SessionOptions:
    return fields_of(SessionOptions, arguments)


def run_session(options: SessionOptions, job: Job) -> int:
    """Run the job and print its JSON document, however it ends. Returns the exit status."""
    session = Session(options)
    try:
        return job(session)
    except Stop as stop:
        text = str(stop)
        session.document["error"] = text.strip()
        if text and stop.to_stderr:
            session.print_error(text)
        elif text:
            session.print_line(text)
    except Refused as error:
        session.print_line(f"[ERR] {error.address}: {error.text}")
    except Unreachable as error:
        if outage := lack_of_quorum(error):
            session.print_line(f"[ERR] {outage}")
        else:
            session.print_error_for(error)
    except DryRunStop as stop:
        session.document["next_step"] = str(stop)
        raise
    except ReadOnlyError as error:
        session.document["error"] = str(error)
        raise
    finally:
        session.finish()
    return 1
