"""Checks keys and changes them in one step: WATCH, the caller's checks, then MULTI/EXEC. This needs no scripts.

Nothing is sent twice: after a lost connection the error says that the outcome is unknown.

A transaction is impossible on a full server, in a slot that is being migrated, for a user who lacks the commands, and
on a key that is written during every attempt. A caller that `insists` then gets its checks one round trip before its
commands, so that such keys can still be deleted.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import Final

from gossamer.base.crc16 import key_slot
from gossamer.ops.browse.source import SourceRouter, checked
from gossamer.ops.browse.text import BrowseError
from gossamer.ops.common.client import Refused, Reply, Unreachable, Word
from gossamer.ops.common.refusals import is_from_standby
from gossamer.ops.common.suppress import cleanup_on_error
from gossamer.ops.data.router import Request

ATTEMPTS: Final = 20

Commands = list[Sequence[Word]]
Replies = dict[bytes, Sequence[Reply]]


class Contended(BrowseError):
    """Every attempt at a transaction was aborted."""


@dataclass
class Transaction:
    """`plan` reads keys through `router`, and returns the commands for those that pass its checks."""

    router: SourceRouter
    db_index: int
    plan: Callable[[list[bytes]], dict[bytes, Commands]]
    insists: bool

    def run(self, keys: list[bytes]) -> Replies:
        """The replies for each key that got commands. They may be errors."""
        slots: dict[int, list[bytes]] = {}
        for key in keys:
            slots.setdefault(key_slot(key) if self.router.is_cluster() else 0, []).append(key)
        return {key: replies for group in slots.values() for key, replies in self.run_in_slot(group).items()}

    def run_in_slot(self, keys: list[bytes]) -> Replies:
        for _ in range(ATTEMPTS):
            try:
                if (replies := self.attempt(keys)) is not None:
                    return replies
            except Refused as error:
                is_migrating = error.code() in ("ASK", "TRYAGAIN")
                if is_from_standby(error.error.message):
                    raise
                if error.code() in ("MOVED", "READONLY", "WRONGTYPE"):  # the last: replaced during the checks
                    self.router.refresh()
                    continue
                if self.insists and (is_migrating or error.code() == "OOM" or error.is_denial()):
                    return self.run_unwatched(keys)
                if is_migrating:
                    raise BrowseError(
                        "The key's slot is being migrated, so nothing was written. Try again."
                    ) from None
                raise
            if half := len(keys) // 2:  # one busy key must not hold up the others
                return self.run_in_slot(keys[:half]) | self.run_in_slot(keys[half:])
        if self.insists:
            return self.run_unwatched(keys)
        raise Contended("The key changes too often, or has no primary now. Nothing was written.")

    def attempt(self, keys: list[bytes]) -> Replies | None:
        """None if nothing was written because a key may have changed since `plan` began to read it."""
        # This follows redirections, and replaces a connection that the server has closed.
        self.router.call(self.db_index, keys[0], "TYPE", keys[0])
        link = self.router.link(self.router.owner_of(keys[0]))
        connection = link.select(self.db_index)
        with cleanup_on_error(link.close):  # ends WATCH and MULTI
            connection.call("WATCH", *keys)
            planned = self.plan(keys)
            if link.connection is not connection or self.router.owner_of(keys[0]) != link.address:
                link.close()  # the checks ran on a connection that watches nothing
                return None
            connection.call("MULTI")
            if commands := [command for each in planned.values() for command in each]:
                checked(link.address, connection.call_each(commands))
            try:
                replies = connection.call("EXEC")
            except Unreachable as error:
                raise BrowseError(f"{error}. The change may or may not have been made; reload.") from None
        if not isinstance(replies, list):
            return None
        remaining = iter(replies)
        return {key: list(islice(remaining, len(each))) for key, each in planned.items()}

    def run_unwatched(self, keys: list[bytes]) -> Replies:
        """Check, and then write, in two pipelines. The keys may be in any slots."""
        requests = [Request(self.db_index, key, commands) for key, commands in self.plan(keys).items()]
        self.router.run(requests, is_repeatable=False)
        return {request.key: request.replies for request in requests}
