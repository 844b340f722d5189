"""Tells from INFO whether servers advance in work that grows with their data: saving, loading and synchronizing.

Invariant: no server advances for ever. Work that keeps starting over stops counting, and so does a replica that does
not gain on its primary.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable
from typing import Final

from gossamer.ops.common.client import Connection
from gossamer.ops.common.console import print_error
from gossamer.ops.common.discovery import Connect
from gossamer.ops.common.inquiries import ServerInfo
from gossamer.ops.common.link_limits import LinkEvidence, info_at
from gossamer.ops.common.replication import ReplicationStatus, status_of
from gossamer.ops.common.reports import Info
from gossamer.ops.common.session import Session
from gossamer.ops.common.targets import Access, Address
from gossamer.ops.common.waiting import CHECK_S, PASSES, Counters, wait_for

UNMEASURED_S: Final = 3600  # for a snapshot of a server that reports no progress: Redis before 6.2


def saved_so_far(info: Info) -> int | None:
    """A number that grows while a snapshot or an AOF rewrite advances."""
    if "current_save_keys_processed" in info:
        return info.number("current_save_keys_processed")
    elapsed_s = info.number("rdb_current_bgsave_time_sec") or info.number("aof_current_rewrite_time_sec")
    return min(elapsed_s or 0, UNMEASURED_S)


class CatchUp:
    """A replica's way to its primary's offset. Each goal is the primary's offset, and is nearer than the last."""

    def __init__(self, offset: int, goal: int) -> None:
        self.offset, self.goal, self.distance = offset, goal, goal - offset

    def has_advanced(self, offset: int, end: int) -> bool:
        has_advanced = self.offset < min(offset, self.goal)
        self.offset = max(self.offset, offset)
        if offset >= self.goal and end - offset < self.distance:
            self.goal, self.distance = end, end - offset
        return has_advanced


class WorkWatch:
    """Watches servers for one wait. It uses its own connections, because a busy server may not answer in time."""

    def __init__(
        self, access: Access, connect: Connect = Connection, warn: Callable[[str], None] = print_error
    ) -> None:
        self.access, self.connect, self.warn = access, connect, warn
        self.counters = Counters()
        self.last: dict[Address, ReplicationStatus] = {}
        self.links: dict[Address, LinkEvidence] = {}  # by primary
        self.syncs: Counter[Address] = Counter()  # how often a primary was seen to begin full syncs
        self.drops: Counter[Address] = Counter()
        self.catch_ups: dict[tuple[Address, Address, int], CatchUp] = {}

    def has_advanced(self, addresses: Iterable[Address]) -> bool:
        """Whether any server has advanced since the last call. Warns of a limit that has ended a replica's link."""
        has_advanced = False
        for address in dict.fromkeys(addresses):
            if info := info_at(address, self.access, self.connect):
                status = ReplicationStatus(info)
                self.check_links(address, status)
                has_advanced |= self.has_worked(address, status) | self.have_replicas_gained(address, status)
                self.last[address] = status
        return has_advanced and max(self.drops.values(), default=0) < 2

    def has_worked(self, address: Address, status: ReplicationStatus) -> bool:
        info = status.info
        # A periodic save counts only if a replica or the AOF waits for it.
        is_rewriting = "1" in (info.get("aof_rewrite_in_progress"), info.get("aof_rewrite_scheduled"))
        is_awaited = is_rewriting or not all(is_online for _, is_online in status.replicas)
        work = {
            "received": info.number("master_sync_read_bytes"),
            "loaded": info.number("loading_loaded_bytes"),
            "saved": saved_so_far(info) if is_awaited else None,
            "fetched": info.number("quorum_log_offset") if status.quorum.state == "electing" else None,
        }
        recovery = info.parts("recovery_progress")
        for phase in ("checking", "loading", "rewriting"):
            work[phase] = recovery.number("done_bytes") if recovery.get("phase") == phase else None
        return self.counters.have_grown({(address, name): count for name, count in work.items()})

    def have_replicas_gained(self, address: Address, status: ReplicationStatus) -> bool:
        have_gained = False
        for replica, entry in status.entries.items():
            if (offset := entry.number("offset")) and (end := status.known_offset):
                key = address, replica, min(self.syncs[address], PASSES)
                have_gained |= self.catch_ups.setdefault(key, CatchUp(offset, end)).has_advanced(offset, end)
        return have_gained

    def check_links(self, address: Address, status: ReplicationStatus) -> None:
        info, last = status.info, self.last.get(address, status)
        fresh = LinkEvidence(address, self.access, info, self.connect)
        link = self.links.setdefault(address, fresh)
        has_new_sync = bool(info.growth_since(last.info, "sync_full"))
        self.syncs[address] += has_new_sync
        # A replica may reconnect between two readings.
        has_reconnected = has_new_sync and status.connected_replicas <= last.connected_replicas
        if lost := [each for at, each in last.entries.items() if has_reconnected or at not in status.entries]:
            lags_s = [each.number("lag") or 0 for each in lost if each.get("state") == "online"]
            link.pause_s = max(lags_s, default=0) + CHECK_S
            began = link.before.number("master_repl_offset") or 0
            began -= link.before.number("mem_clients_slaves") or 0  # the sync may be older than this watch
            reached = min(each.number("offset") or began for each in lost)
            if limit := link.exceeded(info, (status.known_offset or 0) - reached):
                self.drops[address] += 1
                self.warn(f"*** {address} has closed the link of a replica: {limit}")
                self.links[address] = fresh
        self.links[address].observe(info)


def watch_work(session: Session, access: Access, addresses: Iterable[Address]) -> Callable[[], bool]:
    """The `has_advanced` of a wait for --wait. A time that the user has given is never extended."""
    watch, watched = WorkWatch(access, session.connect, session.print_error), list(addresses)
    return lambda: watch.has_advanced(watched) and session.options.extends_wait


def wait_for_work(
    session: Session,
    condition: Callable[[], bool],
    servers: Iterable[ServerInfo],
    each: Callable[[], None] | None = None,
) -> bool:
    """Wait for a condition that may depend on these servers' work. Returns False after --wait, at once in a dry run."""
    connections = [server.open() for server in servers]
    has_advanced = watch_work(session, connections[0].access, [link.address for link in connections])
    return wait_for(condition, 0 if session.options.dry_run else session.options.wait_s, each, has_advanced)


def await_small_lag(session: Session, primary: ServerInfo, replica: ServerInfo) -> None:
    """Before a handover, which pauses writes until the replica has them all. It is no error if the lag stays."""

    def is_near() -> bool:
        theirs, ours = status_of(primary, "replication"), status_of(replica, "replication")
        return not (ours.is_linked and ours.is_far_behind(theirs))

    if not is_near():
        session.print_line(f">>> Waiting for {replica} to catch up with {primary}")
        wait_for_work(session, is_near, [primary, replica])
