"""Keyspace events: the classes of `notify-keyspace-events`, and the listener to which the keyspace reports."""

from typing import Final

from mypy_extensions import i64, mypyc_attr

from gossamer.base.lazy import Lazy

NOTIFY_KEYSPACE: Final = 1 << 0  # K
NOTIFY_KEYEVENT: Final = 1 << 1  # E
NOTIFY_GENERIC: Final = 1 << 2  # g
NOTIFY_STRING: Final = 1 << 3  # $
NOTIFY_LIST: Final = 1 << 4  # l
NOTIFY_SET: Final = 1 << 5  # s
NOTIFY_HASH: Final = 1 << 6  # h
NOTIFY_ZSET: Final = 1 << 7  # z
NOTIFY_EXPIRED: Final = 1 << 8  # x
NOTIFY_EVICTED: Final = 1 << 9  # e
NOTIFY_STREAM: Final = 1 << 10  # t
NOTIFY_KEY_MISS: Final = 1 << 11  # m, not part of A
NOTIFY_MODULE: Final = 1 << 13  # d
NOTIFY_NEW: Final = 1 << 14  # n, not part of A
NOTIFY_ARRAY: Final = 1 << 15  # a
NOTIFY_OVERWRITTEN: Final = 1 << 20  # o, not part of A
NOTIFY_TYPE_CHANGED: Final = 1 << 21  # c, not part of A
NOTIFY_REPLACEMENTS: Final = 3 << 20  # o or c
NOTIFY_SUBKEYSPACE: Final = 1 << 22  # S
NOTIFY_SUBKEYEVENT: Final = 1 << 23  # T
NOTIFY_SUBKEYSPACE_ITEM: Final = 1 << 24  # I
NOTIFY_SUBKEYSPACE_EVENT: Final = 1 << 25  # V
NOTIFY_SUBKEYS: Final = 15 << 22  # any of the four
NOTIFY_ALL: Final = 0xA7FC  # A: g$lshzxetda

_LETTERS: Final = (
    (b"g", NOTIFY_GENERIC),
    (b"$", NOTIFY_STRING),
    (b"l", NOTIFY_LIST),
    (b"s", NOTIFY_SET),
    (b"h", NOTIFY_HASH),
    (b"z", NOTIFY_ZSET),
    (b"x", NOTIFY_EXPIRED),
    (b"e", NOTIFY_EVICTED),
    (b"t", NOTIFY_STREAM),
    (b"d", NOTIFY_MODULE),
    (b"a", NOTIFY_ARRAY),
    (b"n", NOTIFY_NEW),
    (b"o", NOTIFY_OVERWRITTEN),
    (b"c", NOTIFY_TYPE_CHANGED),
)
_EXTRA_LETTERS: Final = (
    (b"K", NOTIFY_KEYSPACE),
    (b"E", NOTIFY_KEYEVENT),
    (b"m", NOTIFY_KEY_MISS),
    (b"S", NOTIFY_SUBKEYSPACE),
    (b"T", NOTIFY_SUBKEYEVENT),
    (b"I", NOTIFY_SUBKEYSPACE_ITEM),
    (b"V", NOTIFY_SUBKEYSPACE_EVENT),
)


def parse_event_classes(text: bytes) -> int | None:
    """Parse a notify-keyspace-events value into a mask; None if a letter is unknown."""
    mask = 0
    for i in range(len(text)):
        letter = text[i : i + 1]
        if letter == b"A":
            mask |= NOTIFY_ALL
            continue
        for known, value in _LETTERS + _EXTRA_LETTERS:
            if letter == known:
                mask |= value
                break
        else:
            return None
    return mask


def format_event_classes(mask: int) -> bytes:
    """The canonical spelling of a mask, as CONFIG GET shows it (Redis omits n when A is present)."""
    text = b""
    if mask & NOTIFY_ALL == NOTIFY_ALL:
        text = b"A"
    else:
        for letter, value in _LETTERS:
            if mask & value:
                text += letter
    for letter, value in _EXTRA_LETTERS:
        if mask & value:
            text += letter
    return text


@mypyc_attr(allow_interpreted_subclasses=True)
class KeyspaceListener:
    """The keyspace's callbacks into the engine. The defaults do nothing."""

    def on_event(self, event_class: i64, event: bytes, key: bytes, db_index: i64) -> None:
        """A keyspace event whose class is enabled."""

    def on_field_event(self, event: bytes, key: bytes, fields: list[bytes], db_index: i64) -> None:
        """The fields or members that an event affects, for the notifications that name them (classes S, T, I and V)."""

    def on_modified(self, key: bytes, db_index: i64) -> None:
        """A key changed in a way that affects WATCH, client tracking and blocked clients."""

    def on_overwritten(self, key: bytes, db_index: i64) -> None:
        """Like on_modified(), for a key whose value was replaced."""
        self.on_modified(key, db_index)

    def on_removal_timed(self, event: bytes, elapsed_us: i64) -> None:
        """The duration of an expiry or eviction; `event` is the latency monitor's event name."""

    def on_ready(self, key: bytes, db_index: i64) -> None:
        """Wake the clients blocked on a key, without affecting WATCH or client tracking."""

    def on_state_needed(self, state_class: Lazy) -> None:
        """A value of a built-in module was stored; the module now needs a state of this class (module_states.py)."""

    def wants_effects(self) -> bool:
        """Whether an AOF or replicas are attached. If not, a command need not build what it would propagate."""
        return True

    def on_emptying(self, db_index: i64) -> None:
        """A database is about to be flushed."""

    def on_flushed_all(self) -> None:
        """FLUSHALL has emptied every database, so a snapshot in progress is obsolete."""

    def before_flush_reply(self, argv: list[bytes]) -> None:
        """FLUSHDB or FLUSHALL has run, and is about to reply."""

    def on_swapping(self, first: i64, second: i64) -> None:
        """Two databases are about to be swapped."""

    def on_swapped(self, first: i64, second: i64) -> None:
        """Two databases were swapped: clients may be blocked on keys that now exist."""

    def is_writing(self) -> bool:
        """Whether the running command is a write."""
        return False

    def add_effect(self, db_index: i64, argv: list[bytes]) -> None:
        """Propagate a command for a change, other than expiry or eviction, that no client requested."""

    def on_removed_by_server(self, key: bytes, db_index: i64, evicted: bool) -> None:
        """A key was expired or evicted: propagate a DEL."""

    def on_fields_removed_by_server(self, key: bytes, fields: list[bytes], db_index: i64) -> None:
        """Hash fields expired: propagate an HDEL."""

    def on_members_removed_by_server(self, key: bytes, members: list[bytes], db_index: i64) -> None:
        """Set members expired: propagate an SREM."""
