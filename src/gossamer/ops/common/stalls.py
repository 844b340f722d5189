"""What a long-running tool does while it makes no progress: it repeats the reason, and ends if it needs an operator.

Owns which errors those are. A retry loop hands each result to a `RetryLimit`, and its reason to a `StatusLog`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from gossamer.base.errors import CorruptError
from gossamer.ops.common import runtime
from gossamer.ops.common.client import LoginRefused, Refused, Unreachable
from gossamer.ops.common.errors import CERTIFICATE_FAILURES, DataError, ErrorCause, NeedsOperator
from gossamer.ops.common.refusals import is_access_error

GIVE_UP_S: Final = 20.0  # a new password or ACL may reach the servers and the tool at different moments
REPEAT_S: Final = 30.0


class GaveUp(DataError):
    """An error that needs an operator has lasted. No retry loop may continue after this."""


def needs_operator(error: BaseException | None) -> bool:
    """Whether an error, or its cause, is known not to pass by itself."""
    if error is None:
        return False
    if isinstance(error, NeedsOperator | LoginRefused | CorruptError):
        return True
    if isinstance(error, Refused):
        return is_access_error(error.error.message)
    if isinstance(error, Unreachable) and error.cause in {*CERTIFICATE_FAILURES, ErrorCause.TLS_OPTIONS}:
        return True
    return needs_operator(error.__cause__)


class RetryLimit:
    """Ends one retry loop if all its attempts for GIVE_UP_S have failed with errors that need an operator."""

    def __init__(self) -> None:
        self.since_s: float | None = None

    def is_counting(self) -> bool:
        return self.since_s is not None

    def record(self, error: BaseException | None) -> None:
        """Take the error of an attempt, or None after a success. Raises GaveUp."""
        if isinstance(error, GaveUp):
            raise error
        if not needs_operator(error):
            self.since_s = None
        elif self.since_s is None:
            self.since_s = runtime.monotonic()
        elif runtime.monotonic() - self.since_s >= GIVE_UP_S:
            raise GaveUp(str(error)) from error


class StatusLog:
    """Prints a status when it changes, and a problem again every REPEAT_S. An empty text ends the last status."""

    def __init__(self, print_line: Callable[[str], None]) -> None:
        self.print_line = print_line
        self.last = ""
        self.printed_s = 0.0

    def __call__(self, text: str, is_problem: bool = True) -> None:
        is_due = is_problem and runtime.monotonic() - self.printed_s >= REPEAT_S
        if text and (text != self.last or is_due):
            self.printed_s = runtime.monotonic()
            self.print_line(text)
        self.last = text
