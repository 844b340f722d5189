"""Reads single keys of a live system: by DUMP, unless they are large (large_values.py).

Only a null reply means that a key is absent.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from gossamer.base.errors import CorruptError
from gossamer.ops.common.client import text_of
from gossamer.ops.common.refusals import is_denial, reply_cause
from gossamer.ops.common.targets import Address
from gossamer.ops.data.dataset import TIME_MAX_MS, DataError, KeyTally, Name, key_text, label
from gossamer.ops.data.key_sizes import BATCH_BYTES, KeySizes, fitting
from gossamer.ops.data.large_values import LargeValues
from gossamer.ops.data.router import Interrupted, Request, Router
from gossamer.ops.data.server_info import may_have_protected_keys
from gossamer.rdb.format import (
    PAYLOAD_FOOTER_BYTES,
    TYPE_HASH,
    VERSION_VALKEY,
    VERSION_WITH_MEMBER_EXPIRY,
    at_least,
    type_of_byte,
)
from gossamer.rdb.input import Input
from gossamer.rdb.loss import Loss
from gossamer.rdb.reader import KeyAttributes
from gossamer.rdb.transfer.entries import Entry
from gossamer.rdb.types.templates import as_plain_hash, is_templated
from gossamer.resp.errors import NO_SUCH_KEY
from gossamer.resp.pipelines import key_requests
from gossamer.resp.reply_reader import ErrorReply

FIRST_BATCH_KEYS: Final = 4
BATCH_KEYS: Final = 1000
NO_KEY: Final = -2
UNKNOWN_PROTECTION: Final = Loss(
    "keys that may have lost their protection from eviction (BLESS GET is denied)"
)


def make_entry(
    name: Name,
    value_type: int,
    value: bytes,
    expire_at_ms: int = -1,
    idle_s: int = -1,
    frequency: int = -1,
    is_protected: bool = False,
) -> Entry:
    attributes = KeyAttributes()
    attributes.db_index = name[0]
    attributes.value_type = value_type
    attributes.expire_at_ms = expire_at_ms
    attributes.idle_seconds = idle_s
    attributes.frequency = frequency
    attributes.is_protected = is_protected
    return Entry(name[1], value, attributes)


def entry_of_payload(name: Name, payload: bytes, expire_at_ms: int = -1) -> Entry:
    """Build an entry from a DUMP payload. Raises DataError for a damaged hash in the template encoding."""
    is_valkey = int.from_bytes(payload[-10:-8], "little") >= VERSION_VALKEY
    value_type, value = type_of_byte(payload[0], is_valkey), payload[1:-PAYLOAD_FOOTER_BYTES]
    if is_templated(value_type) and not is_valkey:
        try:
            value_type, value = TYPE_HASH, as_plain_hash(Input(value), value_type)
        except CorruptError as error:
            raise DataError(f"cannot decode key {key_text(name[1])}: {error.reason}") from None
    return make_entry(name, value_type, value, expire_at_ms)


class KeyReader:
    """Reads keys in pipelined batches. `version` is the RDB version of the last value read.

    `tally` gets a note of the keys whose protection from eviction cannot be read.
    For `holds_streams`, see `LargeValues`.
    """

    def __init__(
        self,
        router: Router,
        tally: KeyTally | None = None,
        holds_streams: bool = False,
        sizes: KeySizes | None = None,
    ) -> None:
        self.sizes = sizes or KeySizes(router)
        self.large = LargeValues(self.sizes, holds_streams)
        self.router = router
        self.tally = tally
        self.expiry_command = "PEXPIRETIME"  # exact, but absent before Redis 7
        self.version = 0
        self.protecting: dict[Address, bool] = {}  # whether each node may have keys that BLESS protects
        self.lacks_protection = False  # such a node has denied BLESS GET
        self.most_keys = BATCH_KEYS
        self.batch_keys = FIRST_BATCH_KEYS  # grows while the values are small

    def read(self, names: Sequence[Name]) -> Iterator[tuple[Name, Entry | None]]:
        """Each name with its entry, in order. Raises DataError."""
        for first in range(0, len(names), self.most_keys):
            left = names[first : first + self.most_keys]
            sizes = self.sizes.of(left)
            while left:
                count = fitting(sizes[: self.batch_keys], self.sizes.batch_bytes())
                if self.sizes.is_large(left[0], sizes[0]):
                    count = 1
                    yield from self.read_large({left[0]: sizes[0]})
                else:
                    entries = self.dump(left[:count])
                    self.adapt(count, sum(len(entry.value) for entry in entries if entry))
                    yield from zip(left[:count], entries, strict=True)
                left, sizes = left[count:], sizes[count:]

    def read_one(self, name: Name) -> Entry | None:
        ((_, entry),) = self.read([name])
        return entry

    def read_large(self, sizes: Mapping[Name, int]) -> Iterator[tuple[Name, Entry | None]]:
        """Keys that may be large, one at a time and in any order, so that they can share a snapshot."""
        left = dict(sizes)
        for reading in self.large.read({n: size for n, size in left.items() if self.sizes.is_large(n, size)}):
            del left[reading.name]
            if reading.entry is not None:
                self.version = at_least(self.version, self.large.version)
                if self.may_be_protected(*reading.name):
                    self.read_protection([reading.entry])
            yield reading.name, reading.entry
            del reading  # a value is freed before the next one is read
        for name in left:
            yield name, self.dump([name])[0]

    def adapt(self, keys: int, size_bytes: int) -> None:
        """Choose the size of the next batch from that of the last."""
        self.batch_keys = max(
            1, min(self.most_keys, 4 * self.batch_keys, BATCH_BYTES * keys // (size_bytes + 1))
        )

    def is_exact(self) -> bool:
        return self.expiry_command == "PEXPIRETIME"

    def entry_of(self, name: Name, payload: object, expiry: object, base_ms: int) -> Entry | None:
        """Build an entry from the replies to DUMP and to `expiry_command`; None unless both show an existing key."""
        if not (isinstance(payload, bytes) and isinstance(expiry, int)):
            return None
        if len(payload) <= PAYLOAD_FOOTER_BYTES or expiry == NO_KEY:
            return None
        self.version = int.from_bytes(payload[-10:-8], "little")
        return entry_of_payload(name, payload, min(base_ms + expiry, TIME_MAX_MS) if expiry >= 0 else -1)

    def dump(self, names: Sequence[Name]) -> list[Entry | None]:
        """Read keys whole, whatever their size."""
        requests = [Request(db, key, (("DUMP", key), (self.expiry_command, key))) for db, key in names]
        try:
            self.router.run(requests)
        except Interrupted as dropped:
            raise Interrupted(
                f"{dropped} (a DUMP may exceed its timeout or client-output-buffer-limit)"
            ) from None
        is_exact = self.is_exact()
        entries: list[Entry | None] = []
        for name, request in zip(names, requests, strict=True):
            payload, expiry = request.replies
            error = request.error()
            base_ms = 0 if is_exact else self.router.now_ms(name[1])
            # ASK is how a node says that it does not have a key of a slot which it is migrating.
            if payload is None or expiry == NO_KEY or (error and error.code() == b"ASK"):
                entries.append(None)
            elif (entry := self.entry_of(name, payload, expiry, base_ms)) is not None:
                entries.append(entry)
            elif is_exact and not isinstance(payload, ErrorReply):
                self.expiry_command = "PTTL"
                return self.dump(names)
            else:
                reason = text_of(error.message) if error else "unexpected reply to DUMP"
                raise DataError(
                    f"{self.router.owner_of(name[1])}: cannot read key {key_text(name[1])}: {reason}",
                    reply_cause(error.message) if error else None,
                )
        if unsure := [
            each for each in entries if each is not None and self.may_be_protected(each.db_index, each.key)
        ]:
            self.read_protection(unsure)
        return entries

    def read_pipelined(self, db_index: int, keys: list[bytes]) -> list[Entry]:
        """The keys that exist, in any order. Only those without a regular reply take the slower `dump`."""
        found: list[Entry] = []
        unread: list[bytes] = []
        for address, group in self.router.by_owner(keys).items():
            replies = None
            if self.is_exact() and self.protecting.get(address) is False:
                data = key_requests([b"DUMP", b"PEXPIRETIME"], group)
                replies = self.router.send(address, db_index, data, 2 * len(group)).wait()
            if replies is None:
                unread += group
                continue
            for key, payload, expiry in zip(group, replies[::2], replies[1::2], strict=True):
                if (entry := self.entry_of((db_index, key), payload, expiry, 0)) is not None:
                    found.append(entry)
                elif payload is not None:
                    unread.append(key)
        return found + [each for each in self.dump([(db_index, key) for key in unread]) if each]

    def may_be_protected(self, db_index: int, key: bytes) -> bool:
        """Each node is asked once. Its RDB version does not tell: Gossamer keeps the marks in every mode."""
        address = self.router.owner_of(key)
        if address not in self.protecting:
            if info := self.sizes.node_of((db_index, key)).info:
                self.protecting[address] = may_have_protected_keys(info)
            else:
                self.protecting[address] = VERSION_WITH_MEMBER_EXPIRY <= self.version < VERSION_VALKEY
        return self.protecting[address]

    def read_protection(self, entries: list[Entry]) -> None:
        """Mark the entries that are protected from eviction, which their payloads do not show."""
        requests = [Request(each.db_index, each.key, (("BLESS", "GET", each.key),)) for each in entries]
        self.router.run(requests)
        for entry, request in zip(entries, requests, strict=True):
            entry.is_protected = request.replies[0] == [b"NO-EVICT"]
            error = request.error()
            if error is not None and is_denial(error.message) and error.message != NO_SUCH_KEY:
                self.lacks_protection = True
                if self.tally is not None:
                    self.tally.notes.add(UNKNOWN_PROTECTION, label(entry.db_index, entry.key))

    def absent(self, names: Sequence[Name]) -> list[Name]:
        """Those of the keys that do not exist. Raises DataError."""
        for command, answer in (("EXISTS", 0), ("PTTL", NO_KEY)):  # either may be denied
            requests = [Request(db, key, [(command, key)]) for db, key in names]
            self.router.run(requests)
            error = next(filter(None, map(Request.error, requests)), None)
            if error is None:
                return [(each.db_index, each.key) for each in requests if each.replies[0] == answer]
        assert error is not None
        raise DataError(
            f"cannot check which keys exist: {text_of(error.message)}", reply_cause(error.message)
        )
