"""Host names for a Sentinel: threads resolve them, so that it need not wait for a name server that is gone.

When machines fail, name servers may fail too. A Sentinel that waits for them stands still (TILT) just when it
is needed.

Owns: the cache, and when the system is asked again.
Invariants: the first request for a name waits for the answer. A later request gets the last answer at once,
and if that is older than FRESH_S, another look-up begins. A look-up that fails does not remove an address
that was found before, but the answer that there is no such name does. At most NAMES_MAX names are kept.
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
        """The address of a name, or nothing."""
        entry = self.known.get(name)
        if entry is None:
            if len(self.known) >= NAMES_MAX:
                del self.known[next(iter(self.known))]
            entry = self.known[name] = Name()
            self.look_again(name, entry, None)
        elif self.clock_s() - entry.asked_s >= FRESH_S:
            self.look_again(name, entry, 0.0 if entry.address else WAIT_LIMIT_S)
        return entry.address

    def look_again(self, name: str, entry: Name, wait_limit_s: float | None) -> None:
        """Let a thread look a name up, unless one does already; wait `wait_limit_s` for it (None: no limit)."""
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
