"""Polling with a time limit, for all tools."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final, TypeVar

from gossamer.ops.common import runtime
from gossamer.ops.common.client import Refused

POLL_S: Final = 0.05
T = TypeVar("T")


def attempts(timeout_s: float, pause_s: float = POLL_S, at_least: int = 1) -> Iterator[float]:
    """Yield the elapsed seconds at once, and again after each pause, until an attempt ends after the timeout."""
    started_s = runtime.monotonic()
    yield 0.0
    count = 1
    while count < at_least or runtime.monotonic() - started_s < timeout_s:
        runtime.sleep(pause_s)
        count += 1
        yield runtime.monotonic() - started_s


def wait_for(condition: Callable[[], bool], timeout_s: float, each: Callable[[], None] | None = None) -> bool:
    """Wait until the condition holds; returns False after the timeout. Calls `each` about once a second."""
    reported_s = 0.0
    for elapsed_s in attempts(timeout_s):
        if condition():
            return True
        if each is not None and elapsed_s - reported_s >= 1:
            reported_s = elapsed_s
            each()
    return False


def retry_refused(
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
