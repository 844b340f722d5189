"""Waits for a remote store that is unavailable, and reports the wait on standard error.

Owns the retry period and the pauses. Each kind of store decides which of its errors are temporary.

A store that has never accepted a connection from this process is more likely mistyped than down, so it gets a
short period, unless $GOSSAMER_STORE_RETRY sets one.
"""

from __future__ import annotations

import os
import re
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final, TypeVar

from gossamer.ops.common.console import print_error
from gossamer.ops.common.errors import ErrorCause, ToolError
from gossamer.ops.common.progress import duration_text
from gossamer.ops.common.targets import without_passwords

RETRY_VARIABLE: Final = "GOSSAMER_STORE_RETRY"
RETRY_S: Final = 300.0
FIRST_CONTACT_S: Final = 10.0
FIRST_PAUSE_S: Final = 0.25
PAUSE_MAX_S: Final = 5.0
SLOW_S: Final = 5.0  # a request that takes longer is reported
REPORT_EVERY_S: Final = 30.0

REACHED: Final[set[str]] = set()  # the stores that have answered; a job may open the same store many times

T = TypeVar("T")


class TemporaryFailure(ToolError):
    """The request may succeed later. It may or may not have been carried out."""

    def __init__(
        self, reason: str, is_connected: bool = True, cause: ErrorCause | None = None, status: int = 0
    ) -> None:
        super().__init__(reason, cause)
        self.status = status  # of the HTTP reply, if there was one
        self.is_connected = is_connected


def configured_period_s() -> float | None:
    text = os.environ.get(RETRY_VARIABLE, "").strip()
    if text and not re.fullmatch(r"[0-9]{1,7}(\.[0-9]+)?", text):
        raise ValueError(f"{RETRY_VARIABLE} must be a number of seconds, not {text}")
    return float(text) if text else None


class Retries:
    """The retry policy of one open store. Setting `stop` ends the waiting."""

    def __init__(self, location: str) -> None:
        self.location = without_passwords(location.partition("?")[0])
        given_s = configured_period_s()
        self.period_s = RETRY_S if given_s is None else given_s
        self.first_contact_s = FIRST_CONTACT_S if given_s is None else given_s
        self.stop = threading.Event()
        self.report: Callable[[str], None] = print_error
        self.reported_s: float | None = None

    def run(self, step: Callable[[], T]) -> T:
        """Repeat a step while it raises TemporaryFailure, for the retry period after its first failure."""
        failed_s: float | None = None
        pause_s = FIRST_PAUSE_S
        while True:
            try:
                with self.watching():
                    result = step()
            except TemporaryFailure as failure:
                is_first, now_s = failed_s is None, time.monotonic()
                failed_s = now_s if failed_s is None else failed_s
                is_known = failure.is_connected or self.location in REACHED
                period_s = self.period_s if is_known else min(self.period_s, self.first_contact_s)
                left_s = failed_s + period_s - now_s
                if left_s <= 0 or self.stop.is_set():
                    waited = "" if is_first else f" (gave up after {duration_text(now_s - failed_s)})"
                    raise TemporaryFailure(f"{failure}{waited}") from failure
                self.warn(f"{failure}; retrying for up to {duration_text(left_s)}", is_first)
                self.stop.wait(min(pause_s, left_s))
                pause_s = min(2 * pause_s, PAUSE_MAX_S)
            else:
                REACHED.add(self.location)
                if failed_s is not None:
                    self.report(f"{self.location} works again")
                return result

    @contextmanager
    def watching(self) -> Iterator[None]:
        """Print a warning while the block is slow, because a hanging request raises nothing until its timeout."""
        started_s, done = time.monotonic(), threading.Event()

        def watch() -> None:
            while not done.wait(SLOW_S):
                self.warn(
                    f"slow or unavailable; still waiting after {duration_text(time.monotonic() - started_s)}"
                )

        threading.Thread(target=watch, name="store-watch", daemon=True).start()
        try:
            yield
        finally:
            done.set()

    def warn(self, text: str, at_once: bool = False) -> None:
        now_s = time.monotonic()
        if at_once or self.reported_s is None or now_s - self.reported_s >= REPORT_EVERY_S:
            self.reported_s = now_s
            self.report(f"warning: {self.location}: {text}")
