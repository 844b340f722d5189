"""Enforces dry runs and read-only targets in the shared layer, so that no tool can forget them.

`Connection` checks every request before it is sent. Code that writes a file or a store, or starts or stops a
process, calls `check_change` first. Temporary files and temporary servers that a tool removes again are exempt.

A dry run is a state of the whole process on purpose: it must also hold for threads and for connections that
were given no options. Read-only is a property of one target, and is stored in its `Access`.

The same checks tell the runner whether an interrupted run may have changed anything (`ChangeWatch`).
"""

from __future__ import annotations

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Final

_DRY_RUNS: Final[list[None]] = []  # one entry for each open `dry_run` block
_WATCHES: Final[set[ChangeWatch]] = set()  # those that have seen no change yet


class Blocked(BaseException):
    """A change was prevented. Like KeyboardInterrupt, it bypasses the handlers that retry or wrap errors."""


class DryRunStop(Blocked):
    """A dry run reached its first change. The text completes "would ..."."""


class ReadOnlyError(Blocked):
    """A change to a read-only target was refused."""


class dry_run:
    """Within this block, every change raises DryRunStop."""

    def __enter__(self) -> None:
        _DRY_RUNS.append(None)

    def __exit__(self, *_: object) -> None:
        _DRY_RUNS.pop()


def is_dry_run() -> bool:
    return bool(_DRY_RUNS)


class ChangeWatch:
    """Notices the first change that is attempted within the block. After it, requests need no inspection."""

    def __init__(self, is_enabled: bool) -> None:
        self.is_enabled = is_enabled
        self.has_changed = False

    def __enter__(self) -> None:
        if self.is_enabled:
            _WATCHES.add(self)

    def __exit__(self, *_: object) -> None:
        _WATCHES.discard(self)


def awaits_change() -> bool:
    return bool(_WATCHES)


def record_change() -> None:
    for watch in list(_WATCHES):
        watch.has_changed = True
        _WATCHES.discard(watch)


def check_change(action: str, is_deferred: bool = False) -> None:
    """Call this before a change, as in `check_change(f"write {path}")`. Raises DryRunStop.

    `is_deferred`: the change takes effect only later, and the caller calls `record_change` before that.
    """
    if _DRY_RUNS:
        raise DryRunStop(action)
    if not is_deferred:
        record_change()
