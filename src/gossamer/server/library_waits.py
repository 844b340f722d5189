"""Work that needs a large library waits while a thread imports it, and the server serves other clients."""

import sys
from collections.abc import Callable
from typing import Any, Final, final

from mypy_extensions import i64

from gossamer.engine.waits.lifecycle import Waits
from gossamer.engine.waits.reasons import LIBRARY

POLL_MS: Final = 5


@final
class LibraryWaits:
    """Implements `KeyspaceState.awaits_library`. One library is imported at a time."""

    def __init__(self, waits: Waits, add_timer: Callable[[i64, Callable[[], int]], None]) -> None:
        self.waits: Waits = waits
        self.add_timer: Callable[[i64, Callable[[], int]], None] = add_timer
        self.tried: set[str] = set()  # their imports have ended, perhaps with an error
        self.importer: Any = None
        self.has_timer: bool = False

    def is_pending(self, library: str, wait_s: float) -> bool:
        if not library or library in self.tried:
            return False
        if not self.is_importing() and not self.start(library):
            self.tried.add(library)
            return False
        self.importer.join(wait_s)
        if not self.has_timer:
            self.has_timer = True
            self.add_timer(POLL_MS, self.poll)
        return True

    def is_importing(self) -> bool:
        if self.importer is not None and not self.importer.is_alive():
            self.tried.add(self.importer.library)
            self.importer = None
        return self.importer is not None

    def start(self, library: str) -> bool:
        """False if nothing is left to import, or if the system refuses a thread."""
        if library in self.tried or all([name in sys.modules for name in library.split()]):
            return False
        from gossamer.system.importer import Importer

        importer = Importer(library)
        try:
            importer.start()
        except RuntimeError:
            return False
        self.importer = importer
        return True

    def poll(self) -> int:
        if self.is_importing():
            return POLL_MS
        self.has_timer = False
        for client, _ in self.waits.waiting_for(LIBRARY):
            self.waits.wake(client)
        return -1
