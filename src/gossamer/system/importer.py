"""Imports a large third-party library in a thread, which holds the GIL only for short stretches."""

import os
import sys
import threading
from collections.abc import Sequence
from contextlib import suppress
from importlib.machinery import ExtensionFileLoader, PathFinder
from typing import Final

from gossamer.base.free_threading import import_with_lock
from gossamer.system.resources import c_library

# Each time the event loop has released the GIL for a system call, it waits this long to get it back.
SWITCH_INTERVAL_S: Final = 0.0002


class Importer(threading.Thread):
    """It is no daemon, because a process must not exit while a library's constructors run."""

    def __init__(self, library: str) -> None:
        super().__init__(name="gossamer-import")
        self.library: str = library

    def start(self) -> None:
        super().start()
        if sys.platform != "win32":
            os.register_at_fork(before=self.join)  # a child would inherit the import's locks

    def run(self) -> None:
        interval_s = sys.getswitchinterval()
        sys.setswitchinterval(SWITCH_INTERVAL_S)
        sys.meta_path = [self, *sys.meta_path]  # a new list, because another thread may be iterating
        try:
            with suppress(Exception):  # the code that needs the library gets the error from its own import
                for name in self.library.split():
                    import_with_lock(name)
        finally:
            sys.meta_path = [finder for finder in sys.meta_path if finder is not self]
            sys.setswitchinterval(interval_s)

    def find_spec(self, name: str, path: Sequence[str] | None, target: object = None) -> None:
        """Load an extension's shared libraries first: an import holds the GIL in dlopen(), and ctypes does not."""
        if sys.platform == "linux" and threading.current_thread() is self:
            spec = PathFinder.find_spec(name, path)
            if spec is not None and isinstance(spec.loader, ExtensionFileLoader):
                c_library().dlopen(os.fsencode(spec.loader.path), sys.getdlopenflags())
