"""Saves the values that a restore overwrites or deletes in a live system.

Invariant: a value is read and synced to a file before the request that replaces it is sent, or a warning says why not.
A client may change the key in between, and WATCH would never let a busy key be written. So that request reads the key
again, and a value that has changed is saved from its reply.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import cached_property
from typing import Final

from gossamer.ops.common.client import Refused, Reply
from gossamer.ops.common.inquiries import lacks_right
from gossamer.ops.common.reports import Info
from gossamer.ops.data.conflicts import HUGE_BYTES, both_or_neither_expire, holds_huge, value_on_disk
from gossamer.ops.data.dataset import DataError, KeyTally, PrintLine, label, loss_lines
from gossamer.ops.data.digest import same_value
from gossamer.ops.data.key_reader import KeyReader
from gossamer.ops.data.key_sizes import BATCH_BYTES
from gossamer.ops.data.key_table import KeyTable
from gossamer.ops.data.live_source import is_forbidden
from gossamer.ops.data.removed_keys import NOWHERE, WITHOUT_RULES, NoDirectory
from gossamer.ops.data.router import Interrupted, Request, Router, RouterLink
from gossamer.ops.data.series_rules import is_series, linked_keys, recover_rules
from gossamer.ops.data.server_clock import CLOCK_TOLERANCE_MS
from gossamer.ops.data.server_info import version_for_all_keys
from gossamer.ops.restore.saved_keys import SavedKeys
from gossamer.rdb.format import PAYLOAD_FOOTER_BYTES
from gossamer.rdb.transfer.entries import Entry
from gossamer.resp.pipelines import OK, key_requests
from gossamer.resp.reply_reader import ErrorReply
from gossamer.resp.requests import request_bytes

MULTI: Final = request_bytes([b"MULTI"])
EXEC: Final = request_bytes([b"EXEC"])

Changes = Mapping[bytes, Entry | None]  # the new value of each key; None deletes it


def allows_transactions(link: RouterLink) -> bool:
    if lacks_right(link.open(), "MULTI"):
        return False
    if link.open().call_each([["MULTI"], ["EXEC"]]) == [OK, []]:
        return True
    link.close()  # it may be within the transaction
    return False


class OldValues:
    """For one pass of a restore. `renews_ttls`: the restore postpones every expiry time, so that is no difference."""

    def __init__(
        self, router: Router, nodes: Sequence[Info], directory: str, renews_ttls: bool, print_line: PrintLine
    ) -> None:
        self.router = router
        self.nodes = nodes
        self.renews_ttls = renews_ttls
        self.print_line = print_line
        self.is_saving = directory != NOWHERE
        self.tally = KeyTally()
        self.reader = KeyReader(router, self.tally)
        self.saved = SavedKeys(router, directory, "removed", print_line)
        self.saved_late = SavedKeys(router, directory, "removed", print_line)
        self.on_new_file: Callable[[], None] = lambda: None  # called before its keys are changed
        self.series = KeyTable()  # see `add_rules`
        # Of the current group of keys:
        self.db_index = 0
        self.changes: Changes = {}
        self.known: dict[
            bytes, tuple[int, int] | None
        ] = {}  # hash of the value, and expiry time; None: absent
        self.late: dict[bytes, Entry] = {}

    def change(self, db_index: int, changes: Changes, apply: Callable[[list[bytes]], None]) -> int:
        """Save the keys in groups that fit into memory, and `apply` each group. Returns how many keys existed."""
        self.db_index, self.changes = db_index, changes
        keys, start, existing = list(changes), 0, 0
        while start < len(keys):
            self.known, self.late = {}, {}
            end = self.save_from(keys, start) if self.is_saving else len(keys)
            existing += end - start - list(self.known.values()).count(None)
            try:
                apply(keys[start:end])
            finally:
                self.save(self.saved_late, list(self.late.values()))
            start = end
        self.changes = {}
        return existing

    def delete(self, db_index: int, keys: list[bytes]) -> None:
        self.change(db_index, dict.fromkeys(keys), self.delete_saved)

    def finish(self) -> None:
        self.series.close()
        try:
            self.saved.merge(self.saved_late)
        except DataError as error:
            self.print_line(f"warning: the old values stay in two files: {error}")
        for tally in (self.tally, self.saved.tally, self.saved_late.tally):
            for line in (*loss_lines(tally.notes), *loss_lines(tally.losses)):
                self.print_line(f"warning: {line}")

    def paths(self) -> list[str]:
        """The files, in the order in which to restore them."""
        return self.saved.paths() + self.saved_late.paths()

    # -- before a change ------------------------------------------------------------------------------------

    def save_from(self, keys: list[bytes], end: int) -> int:
        """Save the group that begins at this index. Returns the index after it."""
        lost: list[Entry] = []
        size_bytes = 0
        while end < len(keys) and size_bytes < BATCH_BYTES and self.is_saving:
            batch = keys[end : end + self.reader.batch_keys]
            end += len(batch)
            found = self.read(batch)
            batch_bytes = sum(len(old.value) for old in found)
            self.reader.adapt(len(batch), batch_bytes)
            size_bytes += batch_bytes
            lost += filter(self.is_lost, found)
        self.save_with_rules(lost)
        return end

    def save_with_rules(self, entries: list[Entry]) -> None:
        for old in filter(is_series, entries):
            self.add_rules(old)
        self.save(self.saved, entries)

    def read(self, keys: list[bytes]) -> list[Entry]:
        """The keys that exist. Those that cannot be read are not added to `known`."""
        try:
            keys = [key for key in keys if not self.save_if_huge(key)]
            found = self.reader.read_pipelined(self.db_index, keys)
        except Interrupted as error:
            if len(keys) > 1:
                return [old for key in keys for old in self.read([key])]
            self.print_line(f"warning: a value is overwritten or deleted without being saved: {error}")
            return []
        except DataError as error:
            if not is_forbidden(error):
                raise
            self.stop_saving(error)
            return []
        self.record(keys, found)
        return found

    def record(self, keys: list[bytes], found: list[Entry]) -> None:
        self.known.update(dict.fromkeys(keys))
        self.known.update({old.key: (hash(old.value), old.expire_at_ms) for old in found})

    def save_if_huge(self, key: bytes) -> bool:
        """Keeps a huge new value and the old one from being in memory together."""
        new = self.changes[key]
        if new is None or len(new.value) < HUGE_BYTES:
            return False
        if key not in self.known:
            is_held = holds_huge(self.reader, new)
            with value_on_disk(new):
                found = self.reader.read_pipelined(self.db_index, [key])
                self.save_with_rules([old for old in found if not is_held or self.loses_ttl(old, new)])
                self.record([key], found)
                del found
        return True

    def is_lost(self, old: Entry) -> bool:
        new = self.changes[old.key]
        if new is None or self.loses_ttl(old, new):
            return True
        if old.value_type == new.value_type and old.value == new.value:
            return False
        return not same_value(old, new, self.router.now_ms(old.key))

    def loses_ttl(self, old: Entry, new: Entry) -> bool:
        shortened_ms = int(old.expire_at_ms - new.expire_at_ms)
        change_ms = shortened_ms if self.renews_ttls else abs(shortened_ms)
        return change_ms > CLOCK_TOLERANCE_MS or not both_or_neither_expire(old, new)

    def add_rules(self, old: Entry) -> None:
        """Replacing a time series ends the compaction rules of the linked ones, so those are read now too."""
        dumped, name = hash(old.value), (old.db_index, old.key)
        earlier = self.series.get(name)
        if earlier and earlier[0] == dumped:
            old.value = earlier[1]
        elif not recover_rules(self.router, old) or (earlier and not linked_keys(old)):
            self.tally.notes.add(WITHOUT_RULES, label(*name))
        for other, linked in self.reader.read(sorted(linked_keys(old) - {name})):
            if linked is not None:
                dumped = hash(linked.value)
                if recover_rules(self.router, linked):
                    self.series.add(other, (dumped, linked.value))

    def save(self, saved: SavedKeys, entries: list[Entry]) -> None:
        if not entries or not self.is_saving:
            return
        version = self.saved.files[0].version if self.saved.files else self.reader.version
        for info in self.nodes:
            version = version_for_all_keys(version, info)
        saved.directory = self.saved.directory
        count = len(saved.files)
        try:
            saved.add(entries, version)
        except DataError as error:
            if self.saved.files or not isinstance(error, NoDirectory):
                raise DataError(
                    f"the restore has stopped, because more old values cannot be saved: {error}. To finish it, "
                    f"pass --save-removed with another directory, or with {NOWHERE}"
                ) from None
            self.stop_saving(error)
        for path in saved.paths()[count:] if saved is self.saved else ():
            self.print_line(f"note: before keys are overwritten or deleted, they are saved in {path}")
            sys.stdout.flush()  # the process may be killed
            self.on_new_file()

    def stop_saving(self, error: DataError) -> None:
        self.is_saving = False
        self.print_line(f"warning: values are overwritten or deleted without being saved: {error}")
        sys.stdout.flush()

    # -- with a change --------------------------------------------------------------------------------------

    @cached_property
    def is_atomic(self) -> bool:
        """Without MULTI, another client can write between the commands for a key, although rarely."""
        return all(self.router.on_primaries(allows_transactions).values())

    def replies_per_key(self) -> int:
        return 5 if self.is_atomic else 3

    def with_reads(self, key: bytes, request: bytes) -> bytes:
        """An encoded request, preceded by those that read the key."""
        reads = key_requests([b"DUMP", self.reader.expiry_command.encode()], [key])
        return b"".join((MULTI, reads, request, EXEC)) if self.is_atomic else reads + request

    def outcomes(self, keys: list[bytes], replies: list[Reply]) -> Iterator[Reply]:
        """From the replies to `with_reads` of each key, those to the changes themselves."""
        size = self.replies_per_key()
        for key, end in zip(keys, range(size, len(replies) + 1, size), strict=True):
            results = replies[end - 1] if self.is_atomic else replies[end - size : end]
            if isinstance(results, list):
                self.check(key, *results)
                yield results[-1]
            else:  # the transaction was refused; the first error says why
                yield next((each for each in replies[end - size : end] if isinstance(each, ErrorReply)), None)

    def run(self, requests: list[Request]) -> None:
        """Like `Router.run`, for changes of one command each. They can be redirected, and so are no transactions."""
        reading = [each for each in requests if self.is_saving and each.key in self.known]
        for each in reading:
            each.commands = [("DUMP", each.key), (self.reader.expiry_command, each.key), *each.commands]
        self.router.run(requests)
        for each in reading:
            self.check(each.key, *each.replies)
            each.replies = each.replies[-1:]

    def check(self, key: bytes, payload: Reply, expiry: Reply, outcome: Reply) -> None:
        """Keep the value that a request has replaced, unless it is the one that was read before."""
        if not isinstance(payload, bytes) or isinstance(outcome, ErrorReply):
            return
        known = self.known[key]
        if known == (hash(payload[1:-PAYLOAD_FOOTER_BYTES]), expiry):
            return
        base_ms = 0 if self.reader.is_exact() else self.router.now_ms(key)
        old = self.reader.entry_of((self.db_index, key), payload, expiry, base_ms)
        if old is None or not self.is_lost(old):
            return
        if (
            not known
            or known[0] != hash(old.value)
            or abs(known[1] - int(old.expire_at_ms)) > CLOCK_TOLERANCE_MS
        ):
            self.late[key] = old
            if is_series(old) and not linked_keys(old):
                self.tally.notes.add(WITHOUT_RULES, label(self.db_index, key))

    def delete_saved(self, keys: list[bytes]) -> None:
        left = dict.fromkeys(keys)
        reading = [key for key in keys if self.is_saving and key in self.known]
        for address, group in self.router.by_owner(reading).items():
            data = b"".join(self.with_reads(key, request_bytes([b"DEL", key])) for key in group)
            pipeline = self.router.send(address, self.db_index, data, self.replies_per_key() * len(group))
            if replies := pipeline.wait():
                for key, outcome in zip(group, self.outcomes(group, replies), strict=True):
                    if isinstance(outcome, int):
                        del left[key]
        requests = [Request(self.db_index, key, [("DEL", key)]) for key in left]
        self.run(requests)
        for request in requests:
            if error := request.error():
                raise Refused(self.router.owner_of(request.key), error)
