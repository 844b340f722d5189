"""Makes a node an empty primary that keeps its ID.

CLUSTER RESET empties a replica's memory, but not its files. After a crash it would load its former shard's keys and
claim their slots. While the others know its ID, they would accept that claim if its config epoch is the higher one.
That holds without persistence too, because a full sync leaves its snapshot on the disk.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial

from gossamer.ops.cluster.view import Member
from gossamer.ops.common.client import Refused, Unreachable, Word
from gossamer.ops.common.console import print_error
from gossamer.ops.common.replication import status_of
from gossamer.ops.common.saving import await_rewrite, await_saves, has_aof, is_saving
from gossamer.ops.common.session import Stop, stop_on
from gossamer.ops.common.waiting import STALL_S, retry_refused
from gossamer.resp.reply_reader import ErrorReply


def reset_softly(member: Member, others: Iterable[Member] = ()) -> None:
    """Reset a node without slots, empty its files, and introduce it to the `others` again."""
    if is_saving(member):  # the new files would have to wait for it
        was_linked = status_of(member).is_linked
        await_saves(member)
        if was_linked and not status_of(member).is_linked:
            raise Stop(
                f"[ERR] {member} has lost its primary, so it is not reset; run the same command again."
            )
    save = "BGREWRITEAOF" if has_aof(member) else "SAVE"
    meets: list[list[Word]] = [["CLUSTER", "MEET", *other.bus()] for other in others if other is not member]
    member.check_again()
    risk = (
        ". It may restart with its former shard's keys, claim their slots, and replace newer data. If it has crashed "
        "and that shard works, delete its snapshot and AOF before it restarts. Then run the same command again."
    )
    with stop_on(Unreachable, suffix=risk):
        reset_and_save(member, save, meets)


def reset_and_save(member: Member, save: str, meets: list[list[Word]]) -> None:
    reset, saved, *met = member.connection.call_each([["CLUSTER", "RESET", "SOFT"], [save], *meets])
    for reply in (reset, *met):
        if isinstance(reply, ErrorReply):
            raise Refused(member.address, reply)
    try:
        if isinstance(saved, ErrorReply):
            if saved.code() == b"NOPERM":
                raise Refused(member.address, saved)
            await_saves(member)
            retry_refused(partial(member.call, save), lambda error: "in progress" in error.text, STALL_S)
        problem = "" if save == "SAVE" else await_rewrite(member)
    except Refused as error:
        problem = error.text
    if problem:
        print_error(f"warning: {member} may load its old keys after a crash, until {save}: {problem}")
