"""Why a subcommand has failed: the kind, the message and the next step, for people and for JSON.

The kind and the next step follow from the error's cause (`common/errors.py`), never from its message.

Only a run that fails imports this. Invariant: no text that leaves here has a password.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Final

from gossamer.cli.subcommand import Subcommand
from gossamer.ops.common.client import Refused, Unreachable
from gossamer.ops.common.console import print_error
from gossamer.ops.common.discovery import SeveralPrimaries
from gossamer.ops.common.errors import NO_CONTACT, NO_LISTENER, ErrorCause, cause_of, foremost_cause, hint_of
from gossamer.ops.common.guard import ReadOnlyError
from gossamer.ops.common.outages import lack_of_quorum
from gossamer.ops.common.outcome import Outcome
from gossamer.ops.common.session import ERROR_MARK, Session, SessionOptions, Stop, without_error_marks
from gossamer.ops.common.targets import LocationError, without_passwords

UNCHANGED: Final = "Nothing was changed."
EXPECTED: Final = (
    LocationError,
    MemoryError,
    OSError,
    ReadOnlyError,
    Refused,
    SeveralPrimaries,
    Stop,
    Unreachable,
)
ERROR_KINDS: Final = {
    ErrorCause.USAGE: "usage",
    ErrorCause.LOGIN: "login",
    ErrorCause.PERMISSION: "permission",
    **dict.fromkeys(NO_LISTENER | NO_CONTACT, "unreachable"),
}


@dataclass
class Failure:
    kind: str
    text: str
    hint: str = ""  # the next step, unless the text has it

    def fields(self) -> dict[str, object]:
        text = without_error_marks(self.text)
        return {"error": without_passwords(text), "error_kind": self.kind, "hint": self.hint or None}

    def report(self, program: str) -> None:
        text = str(self.fields()["error"])
        for line in join_sentences(text, self.hint).split("\n"):
            print_error(f"{program}: {line}")


def join_sentences(first: str, *others: str) -> str:
    """A message, and the sentences that follow it."""
    rest = " ".join(filter(None, others))
    return f"{first.removesuffix('.')}. {rest}" if rest else first


def usage_failure(text: str, argv: Sequence[str]) -> Failure:
    """The failure for a wrong command line, without the values of its password options.

    The parser repeats what it does not understand, which may be the value of a misplaced option.
    """
    joined = [(word.partition("=")[0], word.partition("=")[2]) for word in argv]
    for flag, value in [*pairwise(argv), *joined]:
        if value and re.fullmatch(r"-a|-(?!-askpass|-no-|-remove-)[\w-]*(pass(wo?r?d)?|auth)", flag):
            text = text.replace(repr(value), "'***'")
            text = re.sub(rf"(?<=[ =]){re.escape(value)}(?![^ ;,])", "***", text)
    return Failure("usage", without_passwords(text))


def failure_of(subcommand: Subcommand, text: str, cause: ErrorCause | None, hint: str | None) -> Failure:
    """The failure with this message and cause. Without a `hint` of its own, it gets the usual one for its kind."""
    kind = "failed" if cause is None else ERROR_KINDS.get(cause, "failed")
    return Failure(kind, text, usual_hint(subcommand, kind) if hint is None else hint)


def usual_hint(subcommand: Subcommand, kind: str) -> str:
    """The next step after a failure of this kind; empty if there is none, or the subcommand logs in to no server."""
    password_flags = [each.flags[0] for each in subcommand.connection_options() if each.dest == "password"]
    if not password_flags:
        return ""
    hints = {
        "login": f"Give the password with {password_flags[0]}, --password-file or $REDISCLI_AUTH, and an ACL user with "
        "--user (for Sentinels: --sentinel-pass).",
        "permission": f"`gossamer acl {subcommand.name}` prints the permissions that it needs.",
        "unreachable": "Check the address, and that the server is running.",
    }
    return hints.get(kind, "")


def error_text(error: BaseException) -> str:
    if isinstance(error, MemoryError):
        return "out of memory; the largest value must fit into this process"
    if isinstance(error, OSError) and error.strerror:
        filename = error.filename2 or error.filename
        return f"{filename}: {error.strerror}" if filename else error.strerror
    return str(error)


def report_error(
    subcommand: Subcommand, error: BaseException, outcome: Outcome, uses_valkey_wording: bool
) -> Failure:
    """Print the error that has ended a subcommand, and return its failure."""
    notes = getattr(error, "__notes__", ())
    if isinstance(error, Unreachable) and (missing_quorum := lack_of_quorum(error)):
        error = Stop(f"{ERROR_MARK}{missing_quorum}")
    text = error_text(error)
    if not text:
        return printed_failure(subcommand, outcome)
    failure = failure_of(subcommand, join_sentences(text, *notes), cause_of(error), hint_of(error))
    if subcommand.has_redis_cli_errors and isinstance(error, (Stop, Refused, Unreachable)):
        print_like_redis_cli(error, uses_valkey_wording)
        if failure.hint and failure.kind != "unreachable":  # there, standard error equals that of redis-cli
            print_error(failure.hint)
        return failure
    if not isinstance(error, Stop):  # only a Stop has lines; any other newline is part of a name
        failure.text = failure.text.replace("\n", "\\n")
    failure.report(f"gossamer {subcommand.name}")
    return failure


def print_like_redis_cli(error: Stop | Refused | Unreachable, uses_valkey_wording: bool) -> None:
    """Print an error in the words of redis-cli, and on the same stream."""
    session = Session(SessionOptions(valkey=uses_valkey_wording))
    if isinstance(error, Unreachable):
        session.print_error_for(error)
    elif isinstance(error, Refused):
        session.report_error(f"{error.address}: {error.text}")
    elif error.to_stderr:
        session.print_error(without_passwords(str(error)))
    else:
        session.print_line(without_passwords(str(error)))


def printed_failure(subcommand: Subcommand, outcome: Outcome) -> Failure:
    """The failure of a tool that has printed its errors itself."""
    text = "\n".join(map(str, outcome.errors)) or "it has failed; standard error has the details"
    cause = foremost_cause(error.cause for error in outcome.errors)
    hint = next((error.hint for error in outcome.errors if error.cause is cause), None)
    return failure_of(subcommand, text, cause, hint)


def report_interruption(subcommand: Subcommand, interrupt: KeyboardInterrupt, has_changed: bool) -> Failure:
    print(file=sys.stderr)  # ends the line of a question, of the progress, or of the terminal's ^C
    if not subcommand.if_interrupted:
        return Failure("interrupted", "interrupted")
    notes = getattr(interrupt, "__notes__", [subcommand.if_interrupted]) if has_changed else [UNCHANGED]
    failure = Failure("interrupted", join_sentences("interrupted", *notes))
    failure.report(f"gossamer {subcommand.name}")
    return failure


def report_unconfirmed(subcommand: Subcommand, reason: str, has_changed: bool) -> Failure:
    changes = (
        "That step was skipped, but the changes of any other steps remain." if has_changed else UNCHANGED
    )
    failure = Failure(
        "unconfirmed", f"not confirmed: {reason}. {changes}", "To proceed, answer yes or pass --yes."
    )
    failure.report(f"gossamer {subcommand.name}")
    return failure
