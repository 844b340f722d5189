"""The clock of a server. It decides when that server's keys expire, whatever the time is on the tool's host."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.client import Reply, text_of, unless_denied
from gossamer.ops.common.progress import duration_text
from gossamer.ops.common.reports import NO_ADDRESS, Info

CLOCK_TOLERANCE_MS: Final = 1000
SLOW_REPLY_MS: Final = 100
ATTEMPTS: Final = 3
DIGITS_MAX: Final = 18


def monotonic_ms() -> int:
    return int(runtime.monotonic() * 1000)


@dataclass(frozen=True, order=True)
class ServerClock:
    """One reading of a clock, continued by the monotonic clock. A clock that is ahead compares as greater."""

    offset_ms: int
    error_ms: int = 0  # the real clock may be ahead by this much
    is_assumed: bool = False  # it is this host's clock

    @staticmethod
    def starting_at(unix_ms: int) -> ServerClock:
        return ServerClock(unix_ms - monotonic_ms())

    @staticmethod
    def of_host() -> ServerClock:
        return ServerClock(int(runtime.unix_time() * 1000) - monotonic_ms(), is_assumed=True)

    def now_ms(self) -> int:
        return monotonic_ms() + self.offset_ms

    def lead_ms(self, other: ServerClock) -> int:
        """How far this clock is ahead of the other; 0 if they agree within the tolerance."""
        lead_ms = self.offset_ms - other.offset_ms
        return lead_ms if abs(lead_ms) > CLOCK_TOLERANCE_MS + max(self.error_ms, other.error_ms) else 0


def read_clock(call: Callable[..., Reply]) -> ServerClock:
    """The clock of the server behind `call`; this host's if the server does not report its time."""
    for _ in range(ATTEMPTS):
        asked_ms = monotonic_ms()
        if not (unix_ms := reported_ms(call)):
            return ServerClock.of_host()
        clock = ServerClock(unix_ms - monotonic_ms(), monotonic_ms() - asked_ms)
        if clock.error_ms < SLOW_REPLY_MS:
            break
    return clock


def reported_ms(call: Callable[..., Reply]) -> int:
    """A server's time, or 0. INFO comes first, because the tools' ACL users may lack TIME."""
    for words in (["INFO", "server"], ["TIME"]):
        with unless_denied():
            match reply := call(*words):
                case [seconds, microseconds]:
                    text = text_of(seconds) + text_of(microseconds).zfill(6)
                case _:
                    text = Info.parse(reply, NO_ADDRESS).get("server_time_usec") or ""
            if text.isascii() and text.isdigit() and len(text) <= DIGITS_MAX:
                return int(text) // 1000
    return 0


def warn_of_clocks(clocks: Iterable[ServerClock], print_line: Callable[[str], None]) -> None:
    """Warn if the servers of a job do not report their time, or disagree about it."""
    for line in clock_warnings(clocks):
        print_line(f"warning: {line}")


def clock_warnings(clocks: Iterable[ServerClock]) -> list[str]:
    ordered = sorted(clocks)
    if any(clock.is_assumed for clock in ordered):
        return ["a server does not report its time, so this host's clock decides what has expired"]
    if ordered and (lead_ms := ordered[-1].lead_ms(ordered[0])):
        lead = duration_text(lead_ms / 1000)
        return [f"the servers' clocks differ by {lead}, so equal expiry times give different TTLs"]
    return []
