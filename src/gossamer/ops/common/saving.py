"""Makes a server write its present keys to its own files, so that they survive a crash."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from gossamer.ops.common.client import Refused, pairs
from gossamer.ops.common.inquiries import ServerInfo, info_of
from gossamer.ops.common.server_work import saved_so_far
from gossamer.ops.common.waiting import STALL_S, attempts, growth_of, wait_for

NO_PERSISTENCE: Final = "it has no persistence"
# Redis reports its progress only every 1,024 keys, and not while it syncs the file.
SAVE_STALL_S: Final = 600.0


def has_aof(server: ServerInfo) -> bool:
    return info_of(server, "persistence").get("aof_enabled") == "1"


def is_saving(server: ServerInfo) -> bool:
    states = ("rdb_bgsave_in_progress", "aof_rewrite_in_progress", "aof_rewrite_scheduled")
    return "1" in map(info_of(server, "persistence").get, states)


def save_progress(server: ServerInfo) -> Callable[[], bool]:
    return growth_of(lambda: saved_so_far(info_of(server, "persistence")))


def await_saves(server: ServerInfo) -> bool:
    """Wait until no snapshot or rewrite runs. False if one has stalled."""
    return wait_for(lambda: not is_saving(server), STALL_S, has_advanced=save_progress(server))


def save_keys(
    server: ServerInfo, stall_s: float = SAVE_STALL_S, on_snapshot: Callable[[], object] = lambda: None
) -> str:
    """Why the server's files lack its present keys; empty if they have them. Raises Refused and Unreachable.

    Only a server that relies on snapshots needs a new one. `on_snapshot` is called before the wait for it.
    """
    if has_aof(server):
        return ""
    if not pairs(server.call("CONFIG", "GET", "save")).get("save"):
        return NO_PERSISTENCE
    on_snapshot()
    has_begun = False
    for _ in attempts(stall_s, has_advanced=save_progress(server)):
        has_begun = has_begun or begin_snapshot(server)
        if has_begun and (info := info_of(server, "persistence"))["rdb_bgsave_in_progress"] == "0":
            return "" if info["rdb_last_bgsave_status"] == "ok" else "its snapshot failed"
    return f"its snapshot has not advanced for {stall_s:g} s"


def begin_snapshot(server: ServerInfo) -> bool:
    """False while another snapshot or a rewrite runs, which may lack the latest keys."""
    if is_saving(server):
        return False
    try:
        server.call("BGSAVE")
    except Refused as error:
        if "in progress" not in error.text and "child process" not in error.text:
            raise
        return False
    return True


def await_rewrite(server: ServerInfo) -> str:
    """After BGREWRITEAOF: why the AOF has not been rewritten; empty if it has."""
    if not await_saves(server):
        return f"the rewrite has not advanced for {STALL_S:g} s"
    has_failed = info_of(server, "persistence").get("aof_last_bgrewrite_status") == "err"
    return "the rewrite failed" if has_failed else ""
