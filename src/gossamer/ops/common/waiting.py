"""Polling with a time limit, for all tools.

A wait for work that grows with the data passes `has_advanced`, and its limit is then for the time without progress.
`server_work.py` measures the progress of servers.
"""

from __future__ import annotations

import itertools
from collections import Counter
from collections.abc import Callable, Hashable, Iterator, Mapping
from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.client import Refused

POLL_S: Final = 0.05
CHECK_S: Final = 1.0  # between two calls of `has_advanced`
STALL_S: Final = 60.0  # work has stalled after this long without progress
PASSES: Final = 4  # for example a periodic save, a replica's snapshot, its repetition, and an AOF rewrite


class Counters:
    """Measures of work, such as loaded bytes. One that keeps starting over is a loop, and counts for PASSES passes."""

    def __init__(self) -> None:
        self.last: dict[Hashable, int] = {}
        self.restarts: Counter[Hashable] = Counter()

    def have_grown(self, counts: Mapping[Hashable, int | None]) -> bool:
        """Whether any has grown since the last call."""
        have_grown = False
        for name, count in counts.items():
            growth = (count or 0) - self.last.get(name, count or 0)
            self.last[name] = count or 0
            self.restarts[name] += growth < 0
            have_grown |= growth > 0 and self.restarts[name] < PASSES
        return have_grown


def growth_of(measure: Callable[[], int | None]) -> Callable[[], bool]:
    """The `has_advanced` for a single measure."""
    counters = Counters()
    return lambda: counters.have_grown({"": measure()})


def attempts(
    timeout_s: float,
    pause_s: float = POLL_S,
    at_least: int = 1,
    has_advanced: Callable[[], bool] | None = None,
) -> Iterator[float]:
    """Yield the elapsed seconds at once, and again after each pause, until an attempt ends after the timeout.

    The timeout begins again whenever `has_advanced` returns True.
    """
    started_s = advanced_s = checked_s = runtime.monotonic()
    yield 0.0
    for count in itertools.count(1):
        if (
            has_advanced is not None
            and timeout_s
            and runtime.monotonic() - checked_s >= min(CHECK_S, timeout_s / 4)
        ):
            if has_advanced():
                advanced_s = runtime.monotonic()
            checked_s = runtime.monotonic()
        if count >= at_least and runtime.monotonic() - advanced_s >= timeout_s:
            return
        runtime.sleep(pause_s)
        yield runtime.monotonic() - started_s


def wait_for(
    condition: Callable[[], bool],
    timeout_s: float,
    each: Callable[[], None] | None = None,
    has_advanced: Callable[[], bool] | None = None,
) -> bool:
    """Wait until the condition holds; returns False after the timeout. Calls `each` about once a second."""
    reported_s = 0.0
    for elapsed_s in attempts(timeout_s, has_advanced=has_advanced):
        if condition():
            return True
        if each is not None and elapsed_s - reported_s >= 1:
            reported_s = elapsed_s
            each()
    return False


def retry_refused[T](
    request: Callable[[], T],
    is_temporary: Callable[[Refused], bool],
    timeout_s: float,
    pause_s: float = POLL_S,
) -> T:
    """Repeat a request while it is refused for a temporary reason. Raises the last refusal after the timeout."""
    for _ in attempts(timeout_s, pause_s):
        try:
            return request()
        except Refused as error:
            if not is_temporary(error):
                raise
            refusal = error
    raise refusal
