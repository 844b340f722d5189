"""Objects imported on first use, so that a server pays only for the built-in modules that it uses."""

from collections.abc import Callable
from importlib import import_module
from typing import Any, Final, final

from gossamer.base.errors import MissingExtra
from gossamer.base.extras import EXTRAS, install_command
from gossamer.base.restrictions import RESTRICTIONS

# Takes a large library (module names, separated by spaces; may be empty) and the seconds for which it may block.
# It starts the import in the background, and returns True while that lasts. The caller must then ask again later.
AwaitsLibrary = Callable[[str, float], bool]
# For a caller that asks again at once: compiled code lets another thread run only while it blocks.
IMPORT_TURN_S: Final = 0.001


def awaits_no_library(library: str, wait_s: float) -> bool:
    """The AwaitsLibrary of a process in which code imports a library when it needs it."""
    return False


@final
class Lazy:
    """The object at `path`, which is `file:name` within `package`. `extra` is the pip extra that it needs."""

    def __init__(self, path: str, package: str = "gossamer.modules") -> None:
        self.path: str = path
        self.package: str = package
        self.extra: str = ""
        self.loaded: Any = None
        self.missing: str = ""  # the missing library; retrying the import for every key would be too slow

    def get(self) -> Any:
        """Import the object if necessary and return it; raises MissingExtra."""
        if self.loaded is None and not self.missing:
            file, _, name = self.path.partition(":")
            try:
                self.loaded = getattr(import_module(f"{self.package}.{file}"), name)
            except ImportError as error:
                library = (error.name or "gossamer").partition(".")[0]
                if library == "gossamer" or not self.extra:
                    raise
                self.missing = library
        if self.missing:
            if self.missing in RESTRICTIONS.libraries:
                raise MissingExtra(b"ERR " + RESTRICTIONS.libraries[self.missing].encode())
            raise MissingExtra(
                f"ERR the library {self.missing} is not installed: install the extra {self.extra} and restart: "
                f"{install_command(EXTRAS[self.extra])}".encode()
            )
        return self.loaded
