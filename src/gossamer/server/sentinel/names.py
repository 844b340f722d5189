"""Host name resolution for a Sentinel, in threads, so that an unreachable DNS server does not block it.

DNS may fail in the same outage as the monitored servers. A Sentinel blocked on DNS would enter TILT mode just when it
is needed.

Owns: the cache and its refresh. Invariants: the first request for a name waits for the result. Later requests get
the cached result immediately, and start a refresh if it is older than FRESH_S. A failed look-up keeps the cached
address, but "no such name" removes it. At most NAMES_MAX names are cached.
"""

import socket
import threading
import time
from collections.abc import Callable
from typing import Final

NAMES_MAX: Final = 1024
FRESH_S: Final = 1.0
WAIT_LIMIT_S: Final = 0.1  # how long to wait for a name that was not found the last time


def look_up(name: str) -> str | None:
    """The first address that the system has for a name; empty if the look-up fails, None if there is no such name."""
    try:
        found = socket.getaddrinfo(name, None, type=socket.SOCK_STREAM)
        return str(found[0][4][0])
    except socket.gaierror as error:
        return None if error.errno == socket.EAI_NONAME else ""
    except (OSError, UnicodeError, ValueError):
        return ""


class Name:
    """What is known of one name; `address` is empty if none was found."""

    def __init__(self) -> None:
        self.address = ""
        self.asked_s = 0.0
        self.thread: threading.Thread | None = None


class Names:
    """Resolves names; `ask` is the look-up, which may take long."""

    def __init__(
        self, ask: Callable[[str], str | None] = look_up, clock_s: Callable[[], float] = time.monotonic
    ) -> None:
        self.ask = ask
        self.clock_s = clock_s
        self.known: dict[str, Name] = {}

    def resolve(self, name: str) -> str:
        """The address of a name, or empty."""
        entry = self.known.get(name)
        if entry is None:
            if len(self.known) >= NAMES_MAX:
                del self.known[next(iter(self.known))]
            entry = self.known[name] = Name()
            self.refresh(name, entry, None)
        elif self.clock_s() - entry.asked_s >= FRESH_S:
            self.refresh(name, entry, 0.0 if entry.address else WAIT_LIMIT_S)
        return entry.address

    def refresh(self, name: str, entry: Name, wait_limit_s: float | None) -> None:
        """Start a look-up thread unless one is running, and wait up to `wait_limit_s` for it (None: no limit)."""
        thread = entry.thread
        if thread is None or not thread.is_alive():
            entry.asked_s = self.clock_s()
            thread = threading.Thread(target=self.answer, args=(name, entry), daemon=True)
            entry.thread = thread
            thread.start()
        if wait_limit_s != 0.0:
            thread.join(wait_limit_s)

    def answer(self, name: str, entry: Name) -> None:
        """The look-up, in its thread."""
        found = self.ask(name)
        if found != "":
            entry.address = found or ""
