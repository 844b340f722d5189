"""Imports of libraries that need the global interpreter lock, on a Python that may run without it."""

import sys
import warnings
from importlib import import_module
from typing import Any, Final

FREE_THREADED: Final[bool] = "free-threading" in sys.version  # sysconfig is slow to import


def import_with_lock(name: str) -> Any:
    """A free-threaded Python turns the lock on for such a library. Its warning would fail under `-W error`."""
    if not FREE_THREADED or name in sys.modules:
        return import_module(name)
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", "The global interpreter lock .* has been enabled", RuntimeWarning)
        return import_module(name)
