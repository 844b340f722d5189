"""What writes must respect while the event loop copies data in steps: for a forkless snapshot, or a slot export.

A large value is "frozen" from the moment at which it must be copied until the copy is complete. Reads go on. A client
that wants to change it waits (engine/dispatch/snapshot_waits.py); a change that cannot wait completes the copy first.

Invariants: a frozen value does not change, and lazy free does not take it apart; `is_on` while anything copies.
"""

from collections.abc import Callable
from typing import Final, final

from mypy_extensions import i64

from gossamer.datatypes.value import Value
from gossamer.keyspace.lazyfree import LazyFree

STEPWISE_BYTES: Final = 64 * 1024  # a value of this size is frozen, and copied in steps
AWAITED_BYTES: Final = 512 * 1024  # a smaller one is copied too quickly to make its client wait


@final
class FrozenValue:
    """`complete` finishes the copy at once, and releases the value."""

    def __init__(
        self, key: bytes, value: bytes | Value, size: i64, complete: Callable[[FrozenValue], None]
    ) -> None:
        self.key: bytes = key
        self.value: bytes | Value = value
        self.size: i64 = size
        self.complete: Callable[[FrozenValue], None] = complete
        self.is_awaited: bool = False  # a client is waiting to change it
        self.is_removed: bool = False  # no database has it any more, so its memory is not accounted


@final
class ChangeGuard:
    """The frozen values of one server, and the reasons why writes must wait."""

    def __init__(self, lazyfree: LazyFree) -> None:
        self.lazyfree: LazyFree = lazyfree
        self.users: i64 = 0
        self.is_on: bool = False
        self.frozen: dict[bytes, list[FrozenValue]] = {}  # by key, in any database
        self.awaited: i64 = 0  # the number of those that clients wait for
        self.removed_bytes: i64 = 0  # the size of those that were removed
        self.may_freeze: bool = False  # False if the running snapshot has no large value
        self.is_backlogged: bool = False  # the disk is behind: writes to unsaved keys wait, as does expiry
        self.is_out_of_room: bool = (
            False  # unsaved data that was deleted takes the room: writes that add data wait
        )
        # Asked before each write, because one pipeline can add much between two slices.
        self.lacks_room: Callable[[], bool] | None = None
        self.defers_eviction: bool = False  # until the backlog ends; writes that add data wait meanwhile
        # While a write command runs that only reads some of its keys: the others.
        self.changed_keys: list[bytes] | None = None
        self.has_news: bool = False  # waiting writes must be tried again

    def enter(self) -> None:
        self.users += 1
        self.is_on = True

    def leave(self) -> None:
        self.users -= 1
        self.is_on = self.users > 0

    def hold_writes(self, is_backlogged: bool, is_out_of_room: bool) -> None:
        if (self.is_backlogged and not is_backlogged) or (self.is_out_of_room and not is_out_of_room):
            self.has_news = True
        self.is_backlogged = is_backlogged
        self.defers_eviction = self.defers_eviction and is_backlogged
        self.is_out_of_room = is_out_of_room

    def freeze(self, frozen: FrozenValue) -> None:
        self.frozen.setdefault(frozen.key, []).append(frozen)
        if isinstance(frozen.value, Value):
            self.lazyfree.pin(frozen.value)

    def release(self, frozen: FrozenValue) -> None:
        same_key = self.frozen[frozen.key]
        same_key.remove(frozen)
        if not same_key:
            del self.frozen[frozen.key]
        if isinstance(frozen.value, Value):
            self.lazyfree.unpin(frozen.value)
        if frozen.is_removed:
            self.removed_bytes -= frozen.size
        if frozen.is_awaited:
            self.awaited -= 1
            self.has_news = True

    def find(self, key: bytes, value: object) -> list[FrozenValue]:
        """The unfinished copies of a key's value."""
        return [frozen for frozen in self.frozen.get(key, []) if frozen.value is value]

    def await_value(self, frozen: FrozenValue) -> None:
        if not frozen.is_awaited:
            frozen.is_awaited = True
            self.awaited += 1

    def record_removal(self, key: bytes, value: object) -> None:
        """A key is about to be removed, which its copy need not wait for."""
        for frozen in self.find(key, value):
            if not frozen.is_removed:
                frozen.is_removed = True
                self.removed_bytes += frozen.size
