"""Says when a backed-up system was flushed, and which command restores the last moment before that.

An archive has the time of each flush (flush_watch.py). Without one, only the backups on both sides of it are known.
"""

from __future__ import annotations

import json
import os
import shlex
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Final

from gossamer.ops.backup.archive import (
    NO_END_MS,
    Flush,
    ShardFlush,
    Window,
    frames_of,
    moment_text,
    shard_flush_marker,
)
from gossamer.ops.backup.evidence import ALL_SLOTS
from gossamer.ops.backup.flush_watch import FLUSH_REQUEST, SIMULTANEOUS_MS
from gossamer.ops.common.advice import PLAIN_PRINTER, CommandPrinter
from gossamer.ops.common.commands import restore_command
from gossamer.ops.stores.backup_records import Manifest, has_other_key, mask_ranges, mask_text, slot_mask
from gossamer.ops.stores.stores import Absent, Store, StoreError

SEARCHED_BYTES: Final = 256 << 20  # of an archive without markers
PRECISION_MS: Final = 1000  # of the times in an archive
OVERLAP_BYTES: Final = 32  # a request's first lines may span two frames


@dataclass(frozen=True)
class Request:
    """What a recommended restore takes from the command that recommends it."""

    key: bytes | None = None
    key_file: str = ""
    replay_server: str = ""
    target: str = ""  # empty: the system that was backed up
    options: tuple[str, ...] | None = None  # None: add the missing keys, and overwrite nothing
    db_index: int = -1  # flushes of other databases do not matter
    slots: int = 0  # a `slot_mask`; unless it is 0, flushes of other slots do not matter
    printer: CommandPrinter = PLAIN_PRINTER  # has the login of `target`; an address from a store gets none


@dataclass(frozen=True)
class Recovery:
    """A flush or another loss of keys, and the last restorable state before it."""

    backup: Manifest
    window: Window | None
    after_ms: int  # the loss is later than this, and no later than `until_ms`
    until_ms: int
    to_ms: int  # the time to replay the archive to; 0: only the snapshot can be restored
    db_index: int = -1
    is_exact: bool = True  # `until_ms` is the time of a flush
    slots: int = 0  # the `slot_mask` of the shards that have lost keys; 0 if those are unknown
    newest: Manifest | None = None  # the system's newest backup, which has its present address

    def concerns(self, request: Request) -> bool:
        if request.slots and self.slots and not request.slots & self.slots:
            return False
        return request.db_index < 0 or self.db_index in (-1, request.db_index)

    def slot_words(self) -> list[str]:
        return [] if self.slots in (0, ALL_SLOTS) else ["--slots", mask_text(self.slots)]

    def source_words(self, store: Store) -> list[str]:
        where = store.where(self.backup.name)
        to = ["--to", moment_text(self.to_ms, "milliseconds")] if self.to_ms else []
        return [where, *to]

    def command(self, store: Store, request: Request) -> str:
        backup, (where, *to) = self.backup, self.source_words(store)
        named = backup if backup.source.startswith("@") else self.newest or backup
        address = named.source if named.source.startswith("@") else named.primary or named.source
        source = where if "://" in where else os.path.abspath(where)
        words = list(to)
        if request.options is not None:
            words += request.options
        else:
            words += ["--keys", "*"] if self.db_index < 0 else ["--db", str(self.db_index)]
            words += self.slot_words()
        if backup.encrypted:
            fits = request.key_file and not has_other_key(store, backup, request.key)
            words += ["--key-file", os.path.abspath(request.key_file) if fits else "KEY_FILE"]
        if to and (request.replay_server or (self.window and self.window.has_unknown_commands)):
            words += ["--replay-server", request.replay_server or "COMMAND"]
        return request.printer.line(restore_command(source, request.target or address, *words))

    def slots_advice(self, request: Request) -> str:
        """A sentence for a command that would also restore intact shards."""
        if len(self.backup.shards) == 1 or self.slots == ALL_SLOTS or request.slots:
            return ""
        if not self.slots:
            return (
                ". The command covers all slots, so it also brings back keys that were since deleted in intact shards. "
                "If you know which slots lost keys, name them in --slots"
            )
        if request.options is None:
            return ""
        return f". If the target's other slots are intact, add {shlex.join(self.slot_words())}"

    def line(self, store: Store, request: Request) -> str:
        """The command comes last, so that it can be copied up to the end of the line."""
        what = (
            self.backup.system if self.db_index < 0 else f"database {self.db_index} of {self.backup.system}"
        )
        if self.slot_words():
            what = f"a part of {what}"
        if self.is_exact:
            event = f"{what} was flushed at {moment_text(self.until_ms, 'milliseconds')}"
            if self.until_ms - self.after_ms > PRECISION_MS:
                event += f", and the writes between {moment_text(self.after_ms)} and then cannot be restored"
        else:
            event = f"{what} lost keys between {moment_text(self.after_ms)} and {moment_text(self.until_ms)}"
        event += self.slots_advice(request)
        overwrites = not {"--replace", "--exact"}.isdisjoint(request.options or ())
        action = "overwrite the target with" if overwrites else "get the missing keys from"
        return f"{event}. To {action} the last moment before that, run: {self.command(store, request)}"

    def document(self, store: Store, request: Request) -> dict[str, object]:
        return {
            "at_ms": self.until_ms if self.is_exact else None,
            "at": moment_text(self.until_ms, "milliseconds") if self.is_exact else None,
            "between_ms": [self.after_ms, self.until_ms],
            "database": self.db_index if self.db_index >= 0 else None,
            "slots": mask_ranges(self.slots) or None,
            "restorable_ms": self.to_ms or self.backup.begun_ms,
            "command": self.command(store, request),
        }


def recovery_from(backup: Manifest, window: Window, flush: Flush) -> Recovery:
    before_ms = flush.at_ms - 1
    to_ms = max((min(end, before_ms) for begin, end in window.periods() if begin <= before_ms), default=0)
    return Recovery(backup, window, to_ms or backup.begun_ms, flush.at_ms, to_ms, flush.db_index)


def flushed_slots(store: Store, backup: Manifest, part: ShardFlush) -> int:
    """The `slot_mask` of a shard when it was flushed; 0 if that is unknown."""
    if not part.has_slots:
        return slot_mask(backup.shards[part.shard].slots)
    try:
        return slot_mask(json.loads(store.get(shard_flush_marker(backup.name, part))) or ())
    except (Absent, ValueError, TypeError):
        return 0  # the advice then covers all slots, and says so


def shard_recoveries(store: Store, backup: Manifest, window: Window, flush: Flush) -> list[Recovery]:
    """One recovery for each time at which a flush has reached some shards, limited to their slots.

    It is not limited if those are unknown, or if the archive ends too soon to show that the other shards were spared.
    """
    whole = recovery_from(backup, window, flush)
    slots: dict[int, int] = {}  # by time
    for part in sorted(each for each in window.shard_flushes if each.flush_ms == flush.at_ms):
        if not (mask := flushed_slots(store, backup, part)):
            return [whole]
        slots[part.at_ms] = slots.get(part.at_ms, 0) | mask
    if flush.at_ms not in slots or window.last_ms < flush.at_ms + SIMULTANEOUS_MS:
        return [whole]
    return [
        replace(recovery_from(backup, window, replace(flush, at_ms=at_ms)), slots=mask)
        for at_ms, mask in slots.items()
    ]


def flushes_in(store: Store, backup: Manifest, window: Window, key: bytes | None) -> Sequence[Flush]:
    """The flushes in an archive, by time. If they have no markers, as up to 0.5.0, the first one is searched for."""
    size_bytes = sum(segment.end - segment.start for segments in window.segments for segment in segments)
    if window.flushes or not window.has_flush or size_bytes > SEARCHED_BYTES or backup.encrypted != bool(key):
        return window.flushes
    found = []
    for shard, segments in zip(backup.shards, window.segments, strict=True):
        tail = b""
        with suppress(StoreError):  # the callers report damage
            for at_ms, data in frames_of(store, segments, shard.offset, NO_END_MS, key):
                if FLUSH_REQUEST.search(tail := tail[-OVERLAP_BYTES:] + data):
                    found.append(Flush(at_ms, 0, -1))
                    break
    return sorted(found)[:1]


def worst_flush(flushes: Sequence[Flush], db_index: int, shards: int) -> Flush | None:
    """The last flush of a database before which the source was full: within half a shard of its largest key count."""
    flushes = [each for each in flushes if each.db_index in (-1, db_index)] or flushes
    most = max((each.keys for each in flushes), default=0)
    return next((each for each in reversed(flushes) if 2 * shards * (most - each.keys) <= most), None)
