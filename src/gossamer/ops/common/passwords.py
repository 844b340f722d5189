"""Passwords that change while a tool runs: tokens from a command, and files that are rotated.

The command or file is read again only after a refused login, and shortly before a JSON Web Token expires,
because a command may prompt its user for confirmation.
"""

from __future__ import annotations

from gossamer.ops.common import runtime

TYPE_CHECKING = False
if TYPE_CHECKING:
    import threading
    from collections.abc import Callable
    from typing import Final

RETRY_S: Final = 1.0  # the pause between two reads while no server accepts the password
EXPIRY_MARGIN_S: Final = 240.0  # Azure asks for a new AUTH three minutes before expiry
EXPIRY_RETRY_S: Final = 20.0  # a command may return its cached token


class RenewablePassword(str):
    """A password that can be fetched again. Its string value is the first one; all threads share `latest`."""

    fetch: Callable[[], str]
    failure: type[Exception]  # what `fetch` raises
    path: str  # the file that `fetch` reads; empty for a command
    latest: str
    problem: str  # why the last read failed
    lock: threading.Lock
    retry_at_s: float
    refresh_at_s: float  # by the wall clock

    def __new__(cls, fetch: Callable[[], str], failure: type[Exception], path: str = "") -> RenewablePassword:
        value = fetch()
        self = super().__new__(cls, value)
        self.path = path
        self.fetch, self.failure, self.latest, self.problem = fetch, failure, value, ""
        self.lock, self.retry_at_s, self.refresh_at_s = runtime.new_lock(), 0.0, refresh_time_s(value)
        return self

    def renew(self, stale: str) -> bool:
        """Fetch the password, unless another connection just has. Returns whether `latest` differs from `stale`."""
        with self.lock:
            if self.latest == stale and runtime.monotonic() >= self.retry_at_s:
                try:
                    self.latest, self.problem = self.fetch(), ""
                except self.failure as error:
                    self.problem = str(error)
                self.retry_at_s = runtime.monotonic() + RETRY_S
                self.refresh_at_s = refresh_time_s(self.latest)
            return self.latest != stale

    def is_expiring(self) -> bool:
        return runtime.unix_time() >= self.refresh_at_s and not self.lock.locked()


def refresh_time_s(token: str) -> float:
    """When to replace a JSON Web Token; never for any other password."""
    import re

    found = re.fullmatch(r"eyJ[\w-]+\.([\w-]+)\.[\w-]*", token, re.ASCII)
    if found is None or len(found[1]) % 4 == 1:
        return float("inf")
    import base64

    expiry = re.search(rb'"exp"\s*:\s*([0-9]{1,12})', base64.urlsafe_b64decode(found[1] + "=="))
    if expiry is None:
        return float("inf")
    now_s = runtime.unix_time()
    left_s = int(expiry[1]) - now_s
    return now_s + max(left_s - EXPIRY_MARGIN_S, min(left_s / 2, EXPIRY_RETRY_S), RETRY_S)


def current(password: str) -> str:
    """The value to send now. May run the password command."""
    if not isinstance(password, RenewablePassword):
        return password
    if password.is_expiring():
        password.renew(password.latest)
    return password.latest


def file_of(password: str) -> str:
    """The regular file that a password was read from; empty for any other source."""
    return password.path if isinstance(password, RenewablePassword) else ""


def renewed(password: str, refused: str) -> bool:
    """Whether there is another value to try after a server has refused one."""
    return isinstance(password, RenewablePassword) and password.renew(refused)


def record_accepted(password: str) -> None:
    """Record a successful login, so that the next refusal fetches the password again without delay."""
    if isinstance(password, RenewablePassword):
        password.retry_at_s = 0.0
