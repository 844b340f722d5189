"""Makes a node an empty primary that keeps its ID.

CLUSTER RESET empties a replica's memory, but not its files. After a crash it would load its former shard's keys and
claim their slots. While the others know its ID, they would accept that claim if its config epoch is the higher one.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from typing import Final

from gossamer.ops.cluster.view import Member
from gossamer.ops.common.client import Refused, Word
from gossamer.ops.common.console import print_error
from gossamer.ops.common.saving import has_aof
from gossamer.ops.common.waiting import retry_refused
from gossamer.resp.reply_reader import ErrorReply

BUSY_S: Final = 60.0  # for a snapshot or a rewrite that began before the reset


def reset_softly(member: Member, others: Iterable[Member] = ()) -> None:
    """Reset a node without slots, empty its files, and introduce it to the `others` again."""
    save = "BGREWRITEAOF" if has_aof(member) else "SAVE"
    meets: list[list[Word]] = [["CLUSTER", "MEET", *other.bus()] for other in others if other is not member]
    member.check_again()
    reset, saved, *met = member.connection.call_each([["CLUSTER", "RESET", "SOFT"], [save], *meets])
    for reply in (reset, *met):
        if isinstance(reply, ErrorReply):
            raise Refused(member.address, reply)
    if isinstance(saved, ErrorReply):
        try:
            retry_refused(partial(member.call, save), lambda error: "in progress" in error.text, BUSY_S)
        except Refused as error:
            print_error(f"warning: {member} may load its old keys after a crash, until {save}: {error.text}")
