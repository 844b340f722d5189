"""CLUSTERSCAN: iterate over all keys of a cluster, slot by slot, even while slots move (as in Valkey 9.1).

A cursor is fingerprint-{tag}-position. The tag hashes to the next slot to scan, so clients route the command
by the usual rules and MOVED redirects them. The position refers to one server process's hash table for that slot, and
the fingerprint identifies that process. If it is not this process, the scan of the slot restarts.
"""

from __future__ import annotations

from typing import Final

from mypy_extensions import i64

from gossamer.base.crc16 import SLOT_COUNT, key_slot
from gossamer.base.errors import CommandError
from gossamer.base.numbers import is_int64, to_int64
from gossamer.cluster.core import Core
from gossamer.cluster.slot_commands import core_of, router_of, slot_argument
from gossamer.commands.scan import SCAN_KEYSPACE, matching_keys, parse_scan_options
from gossamer.engine.engine import Caller
from gossamer.resp.errors import SYNTAX

START: Final = b"0"
BAD_CURSOR: Final = b"ERR Invalid cursor"
SLOTS_A_CALL: Final = 4096


class SlotTags:
    """A short hash tag for each slot, computed on first use."""

    def __init__(self) -> None:
        self.found: dict[int, bytes] = {}
        self.next: int = 0

    def tag(self, slot: i64) -> bytes:
        while int(slot) not in self.found:
            text = b"%x" % self.next
            self.next += 1
            self.found.setdefault(int(key_slot(text)), text)
        return self.found[int(slot)]


TAGS: Final = SlotTags()


def cursor_at(fingerprint: bytes, slot: i64, slot_cursor: i64) -> bytes:
    """The cursor that resumes at position `slot_cursor` in the slot."""
    return b"%b-{%b}-%d" % (fingerprint if slot_cursor else START, TAGS.tag(slot), slot_cursor)


def parse_cursor(text: bytes) -> tuple[bytes, i64, i64]:
    """Parse a cursor into its fingerprint, slot and position. Raises CommandError."""
    fingerprint, dash, rest = text.partition(b"-")
    end = rest.rfind(b"}")
    slot_cursor = rest[end + 2 :]
    if not dash or not rest.startswith(b"{") or rest[end + 1 : end + 2] != b"-" or not slot_cursor.isdigit():
        raise CommandError(BAD_CURSOR)
    if not is_int64(slot_cursor):
        raise CommandError(BAD_CURSOR)
    return fingerprint, key_slot(text), to_int64(slot_cursor)


def slot_option(argv: list[bytes]) -> tuple[i64, list[bytes]]:
    """The slot that SLOT names, or -1, and the other arguments. Raises CommandError."""
    wanted: i64 = -1
    others: list[bytes] = []
    index: i64 = 0
    while index < len(argv):
        if index >= 2 and argv[index].lower() == b"slot" and (index - len(others)) % 2 == 0:
            if index + 1 == len(argv):
                raise CommandError(SYNTAX)
            if wanted >= 0:
                raise CommandError(b"ERR SLOT option can only be specified once")
            wanted = slot_argument(argv[index + 1])
            index += 2
            continue
        others.append(argv[index])
        index += 1
    return wanted, others


def is_served(core: Core, slot: i64) -> bool:
    """Whether this node's shard serves the slot."""
    return core.state.owners[slot] is core.state.my_primary()


def clusterscan(client: Caller, argv: list[bytes]) -> None:
    """CLUSTERSCAN cursor [MATCH pattern] [COUNT count] [TYPE type] [SLOT slot]"""
    core = core_of(client)
    wanted, words = slot_option(argv)
    compat = client.limits.compat
    options = parse_scan_options(words, 2, SCAN_KEYSPACE, compat)
    fingerprint = router_of(client).fingerprint
    names: list[bytes] = []
    if argv[1] == START:
        following = cursor_at(START, max(wanted, 0), 0)
    else:
        cursor_fingerprint, slot, slot_cursor = parse_cursor(argv[1])
        if wanted not in (-1, slot):
            raise CommandError(b"ERR Cursor slot mismatch with SLOT argument")
        if cursor_fingerprint != fingerprint:
            slot_cursor = 0
        steps: i64 = SLOTS_A_CALL
        following = START
        while True:
            slot_cursor = client.db.scan_slot(slot, slot_cursor, names)
            is_enough: bool = i64(len(names)) >= options.count
            if slot_cursor == 0:
                slot += 1
                steps -= 1
                if wanted >= 0 or slot == SLOT_COUNT:
                    break
                is_enough = is_enough or steps == 0 or not is_served(core, slot)
            if is_enough:
                following = cursor_at(fingerprint, slot, slot_cursor)
                break
    reply = client.reply
    reply.array(2)
    reply.bulk(following)
    reply.bulk_array(matching_keys(client.db, names, options, compat))
