"""Host name resolution in threads, for servers and pods. No module of the server asks DNS, which may take many seconds.

Owns the cache and its refresh. A caller asks `is_pending()` until that is false, and then takes `addresses()`.
Several threads may share a Resolver if they call only `wait()` and `addresses()`.

Invariants: a name has at most one look-up at a time. A failed look-up keeps the last addresses, but "no such name"
removes them, because they may now be another server's. At most `names_max` names are cached.
"""

from __future__ import annotations

import errno
import math
import os
import socket
import time
from _thread import allocate_lock
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from gossamer.system.connecting import ip_text

if TYPE_CHECKING:
    import threading

NAMES_MAX: Final = 1024
FRESH_S: Final = 1.0  # how long an answer is used without asking again
REFRESH_WAIT_S: Final = 0.5  # how long a look-up may take before the last addresses are used
WAIT_MAX_S: Final = 3600.0
POLL_MS: Final = 5
NO_ANSWER: Final = "The name server has not answered"


def family_of(host: bytes) -> int | None:
    """The address family of an IP address; None for a name."""
    for family, text in ((socket.AF_INET, host), (socket.AF_INET6, host.partition(b"%")[0])):
        try:
            socket.inet_pton(family, text.decode("ascii"))
        except OSError, ValueError:
            continue
        return family
    return None


def look_up(host: bytes) -> list[bytes]:
    """Ask the system for the IP addresses of a name, and wait. Raises OSError."""
    try:
        found = socket.getaddrinfo(os.fsdecode(host), None, type=socket.SOCK_STREAM)
    except ValueError:
        raise OSError(errno.EINVAL, "Invalid host name") from None
    return [ip_text(address).encode() for *_, address in found]


class Name:
    """What is known of one name."""

    def __init__(self) -> None:
        self.addresses: list[bytes] = []
        self.problem = NO_ANSWER  # why there is no address
        self.asked_s = -math.inf
        self.answered_s = -math.inf
        self.thread: threading.Thread | None = None  # the look-up in progress


class Resolver:
    """The names of one server or tool. Every method also accepts an IP address."""

    def __init__(
        self,
        ask: Callable[[bytes], list[bytes]] = look_up,
        clock_s: Callable[[], float] = time.monotonic,
        fresh_s: float = FRESH_S,
    ) -> None:
        self.ask = ask
        self.clock_s = clock_s
        self.fresh_s = fresh_s
        self.lock = allocate_lock()
        self.names: dict[bytes, Name] = {}
        self.names_max = NAMES_MAX
        self.first_choices: dict[tuple[str, int], str] = {}  # see connecting.Candidates
        # For the test kit, whose virtual clock does not wait for threads: names are resolved when they are used.
        self.is_blocking = False

    def known(self, host: bytes) -> list[bytes]:
        """The last known IP addresses, if any."""
        if self.is_blocking and host:
            self.wait(host)
        return [host] if family_of(host) is not None else self.names.get(host, Name()).addresses

    def addresses(self, host: bytes) -> list[bytes]:
        """The last known IP addresses. Raises OSError if there is none."""
        addresses = self.known(host)
        if not addresses:
            raise OSError(errno.EHOSTUNREACH, self.names.get(host, Name()).problem)
        return addresses

    def is_new(self, host: bytes) -> bool:
        """Whether no look-up of this name has ended yet."""
        return self.names.get(host, Name()).answered_s == -math.inf

    def is_pending(self, host: bytes, limit_s: float = math.inf) -> bool:
        """Refresh a name, and return whether its look-up is running and younger than `limit_s`."""
        return not self.is_blocking and self.refresh(host, limit_s) > 0

    def wait(self, host: bytes, limit_s: float = math.inf) -> None:
        """Block while the name is pending: at start-up, and inside a transaction or script."""
        with self.lock:
            left_s = self.refresh(host, limit_s)
            thread = self.names[host].thread if left_s > 0 else None
        if thread is not None:
            thread.join(min(left_s, WAIT_MAX_S))

    def refresh(self, host: bytes, limit_s: float = math.inf) -> float:
        """Start a look-up unless the answer is fresh. Returns how many more seconds it is worth waiting for."""
        if family_of(host) is not None or (host not in self.names and not self._make_room()):
            return 0.0
        name = self.names.setdefault(host, Name())
        if name.thread is None and self.clock_s() - name.answered_s >= self.fresh_s:
            self._start(host, name)
        if name.thread is None:
            return 0.0
        return name.asked_s + (min(limit_s, REFRESH_WAIT_S) if name.addresses else limit_s) - self.clock_s()

    def _make_room(self) -> bool:
        """If the cache is full, drop an idle name: first those without an address, then the least recently used."""
        if len(self.names) < self.names_max:
            return True
        idle = [
            (bool(name.addresses), name.asked_s, host) for host, name in self.names.items() if not name.thread
        ]
        if idle:
            del self.names[min(idle)[2]]
        return bool(idle)

    def _start(self, host: bytes, name: Name) -> None:
        import threading

        thread = threading.Thread(target=self._answer, args=(host, name), name="gossamer-dns", daemon=True)
        name.asked_s = self.clock_s()
        name.thread = thread
        try:
            thread.start()
        except RuntimeError as error:
            name.problem = str(error)
            name.thread = None

    def _answer(self, host: bytes, name: Name) -> None:
        """The look-up, in its thread."""
        try:
            name.addresses = self.ask(host)
        except OSError as error:
            name.problem = error.strerror or str(error)
            if isinstance(error, socket.gaierror) and error.errno == socket.EAI_NONAME:
                name.addresses = []
        finally:
            name.answered_s = self.clock_s()
            name.thread = None
