"""The installed Gossamer package that an embedded server runs from. A deployment may replace or delete it meanwhile."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import gossamer
from gossamer.base.errors import CommandError
from gossamer.system.processes import import_path

REPLACED = "the installation that the embedded server was started from has been removed or replaced"
NOT_RUN = f"the command did not run: {REPLACED}"
IS_FROZEN = bool(getattr(sys, "frozen", False))
PACKAGE_FILE = os.path.realpath(gossamer.__file__)
CODE_FILE = os.path.realpath(sys.executable) if IS_FROZEN else PACKAGE_FILE  # a deployment replaces it


def identity() -> tuple[int, int] | None:
    """The inode and modification time of CODE_FILE; None if it is gone."""
    try:
        status = os.stat(CODE_FILE)
    except OSError:
        return None
    return status.st_ino, status.st_mtime_ns


IMPORTED = identity()


def is_installed() -> bool:
    """Whether a new process could import Gossamer from where this one did."""
    return identity() is not None


def is_replaced() -> bool:
    return identity() != IMPORTED


def python_program() -> str:
    """This interpreter. Inside uWSGI and similar hosts, sys.executable names the host."""
    if os.path.basename(sys.executable).lower().startswith(("python", "pypy")):
        return sys.executable
    return os.path.join(sys.exec_prefix, "bin", "python3")


def module_path() -> str:
    """The PYTHONPATH of a server: the standard library, installed packages, and only then the application's files.

    Symbolic links are resolved, so that the server keeps its release when a deployment repoints a link.
    """
    library = os.path.realpath(os.path.dirname(os.__file__))
    own = os.path.dirname(os.path.dirname(PACKAGE_FILE))

    def rank(entry: str) -> int:
        if entry == library or os.path.basename(entry) in ("lib-dynload", "DLLs"):
            return 0
        return 1 if entry == own or any(Path(entry).glob("*.dist-info")) else 2

    ranks: dict[str, int] = {}
    for entry in [*import_path(), own]:
        with suppress(OSError):  # a working directory that was deleted, or one that cannot be read
            real = os.path.realpath(entry)
            ranks[real] = rank(real)
    return os.pathsep.join(sorted(ranks, key=ranks.__getitem__))


class ImportGuard:
    """A `sys.meta_path` finder that refuses imports once the package is replaced: they would fail or mix releases."""

    def __init__(self, is_in_script: Callable[[], bool]) -> None:
        self.is_in_script = is_in_script

    def find_spec(self, name: str, path: object = None, target: object = None) -> None:
        if name.partition(".")[0] not in sys.stdlib_module_names and is_replaced():
            problem = REPLACED if self.is_in_script() else NOT_RUN
            raise CommandError(
                f"ERR {problem}; close all clients of the directory, or send SHUTDOWN".encode()
            )
