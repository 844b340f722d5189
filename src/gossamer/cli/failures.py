"""Why a subcommand has failed: the kind, the message and the next step, for people and for JSON.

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
from gossamer.ops.common.channel import tls_hint
from gossamer.ops.common.client import LOGIN_REFUSED, Refused, Unreachable
from gossamer.ops.common.console import print_error
from gossamer.ops.common.discovery import SeveralPrimaries
from gossamer.ops.common.guard import ReadOnlyError
from gossamer.ops.common.outages import lack_of_quorum
from gossamer.ops.common.outcome import Outcome
from gossamer.ops.common.session import ERROR_MARK, Session, SessionOptions, Stop
from gossamer.ops.common.targets import LocationError, without_passwords

UNCHANGED: Final = "Nothing was changed."
EXPECTED: Final = (
    LocationError, MemoryError, OSError, ReadOnlyError, Refused, SeveralPrimaries, Stop, Unreachable,
)  # fmt: skip
# The tools wrap an error in others, or store it as text, so only its text tells the kind. "with error:" begins the
# reply of another server to MIGRATE.
KINDS: Final = {
    "usage": r"^\[ERR\] Wrong number of arguments for",
    "login": rf"(?<!with error): (NOAUTH|WRONGPASS) |{LOGIN_REFUSED}",
    "permission": r"(?<!with error): NOPERM ",
    "unreachable": r"(?i):\d+( does not answer)?: (connection refused|no answer in time|no route to host|"
    r"network is unreachable|name or service not known|temporary failure in name|no connection could be made)",
}


@dataclass
class Failure:
    kind: str
    text: str
    hint: str = ""  # the next step, unless the text has it

    def fields(self) -> dict[str, object]:
        text = re.sub(f"(?m)^{re.escape(ERROR_MARK)}", "", self.text.strip())
        return {"error": without_passwords(text), "error_kind": self.kind, "hint": self.hint or None}

    def report(self, program: str) -> None:
        text = str(self.fields()["error"])
        for line in sentences(text, self.hint).split("\n"):
            print_error(f"{program}: {line}")


def sentences(first: str, *others: str) -> str:
    rest = " ".join(filter(None, others))
    return f"{first.removesuffix('.')}. {rest}" if rest else first


def usage_failure(text: str, argv: Sequence[str]) -> Failure:
    """The parser repeats what it does not understand, which may be the value of a misplaced password option."""
    joined = [(word.partition("=")[0], word.partition("=")[2]) for word in argv]
    for flag, value in [*pairwise(argv), *joined]:
        if value and re.fullmatch(r"-a|-(?!-askpass|-no-|-remove-)[\w-]*(pass(wo?r?d)?|auth)", flag):
            text = text.replace(repr(value), "'***'")
            text = re.sub(rf"(?<=[ =]){re.escape(value)}(?![^ ;,])", "***", text)
    return Failure("usage", without_passwords(text))


def classified(subcommand: Subcommand, text: str) -> Failure:
    kind = next((kind for kind, pattern in KINDS.items() if re.search(pattern, text)), "failed")
    password = next(
        (each.flags[0] for each in subcommand.connection_options() if each.dest == "password"), ""
    )
    hints = {
        "login": f"Give the password with {password}, --password-file or $REDISCLI_AUTH, and an ACL user with --user "
        "(for Sentinels: --sentinel-pass).",
        "permission": f"`gossamer acl {subcommand.name}` prints the permissions that it needs.",
        "unreachable": "Check the address, and that the server is running.",
    }
    has_advice = re.search(r" --[a-z]|gossamer [a-z]|\bagain\b", text)
    return Failure(kind, text, hints.get(kind, "") if password and not has_advice else "")


def error_text(error: BaseException) -> str:
    if isinstance(error, MemoryError):
        return "out of memory; the largest value must fit into this process"
    if isinstance(error, Unreachable):
        return lack_of_quorum(error) or str(error)
    if isinstance(error, OSError) and error.strerror:
        return f"{error.filename2 or error.filename or ''}: {error.strerror}".removeprefix(": ")
    return str(error)


def report_error(
    subcommand: Subcommand, error: BaseException, outcome: Outcome, uses_valkey_wording: bool
) -> Failure:
    text = error_text(error)
    if not text:
        return printed_failure(subcommand, outcome)
    failure = classified(subcommand, sentences(text, *getattr(error, "__notes__", ())))
    if outcome.targets and not failure.hint:
        failure.hint = tls_hint(text, all(each.access.tls for each in outcome.targets))
    if not (subcommand.has_redis_cli_errors and isinstance(error, (Stop, Refused, Unreachable))):
        if not isinstance(error, Stop):  # only a Stop has lines; any other newline is part of a name
            failure.text = failure.text.replace("\n", "\\n")
        failure.report(f"gossamer {subcommand.name}")
        return failure
    session = Session(SessionOptions(valkey=uses_valkey_wording))
    if isinstance(error, Stop):
        (session.print_error if error.to_stderr else session.print_line)(without_passwords(text))
    elif isinstance(error, Refused):
        session.print_line(f"{ERROR_MARK}{error.address}: {error.text}")
    elif text == str(error):
        session.print_error_for(error)
    else:
        session.print_line(f"{ERROR_MARK}{text}")
    if failure.hint and failure.kind != "unreachable":  # there, standard error equals that of redis-cli
        print_error(failure.hint)
    return failure


def printed_failure(subcommand: Subcommand, outcome: Outcome) -> Failure:
    """The failure of a tool that has printed its errors itself."""
    return classified(
        subcommand, "\n".join(outcome.errors) or "it has failed; standard error has the details"
    )


def report_interruption(subcommand: Subcommand, interrupt: KeyboardInterrupt, has_changed: bool) -> Failure:
    print(file=sys.stderr)  # ends the line of a question, of the progress, or of the terminal's ^C
    if not subcommand.if_interrupted:
        return Failure("interrupted", "interrupted")
    notes = getattr(interrupt, "__notes__", [subcommand.if_interrupted]) if has_changed else [UNCHANGED]
    failure = Failure("interrupted", sentences("interrupted", *notes))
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
