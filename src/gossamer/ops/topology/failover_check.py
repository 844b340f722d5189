"""Finds out whether a failover is replacing, or has replaced, the primaries that a tool writes to.

A replaced primary goes on acknowledging writes until it is demoted, and then discards them. With redis-sentinel that
takes about ten seconds, and only the leader of the failover knows of it at first. So every Sentinel is asked, even
if the user named a server. Without a Sentinel that answers, the known replicas and the target's other seeds are
asked whether one was promoted. A cluster's nodes report their own failovers, so discovery is enough there.
A primary that has just crashed is still named as the primary everywhere, so it must also answer after the writes.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Final, TypeVar

from gossamer.ops.common import runtime
from gossamer.ops.common.client import Connection, LoginRefused, Refused, Unreachable, pairs, text_of
from gossamer.ops.common.console import print_error
from gossamer.ops.common.discovery import (
    HELLO_CHANNEL,
    Connect,
    DiscoveredNode,
    SeveralPrimaries,
    System,
    as_list,
    next_hello,
    read_sentinel,
)
from gossamer.ops.common.errors import DataError
from gossamer.ops.common.inquiries import info_of
from gossamer.ops.common.replication import ReplicationStatus
from gossamer.ops.common.reports import NO_INFO, Info
from gossamer.ops.common.targets import Address, Target
from gossamer.ops.common.timeouts import has_timed_out
from gossamer.ops.common.waiting import attempts
from gossamer.ops.topology.tracking import tracked, tracker_of

FAILOVER_WAIT_S: Final = 45.0  # longer than a failover with the default settings of Cluster and Sentinel
POLL_S: Final = 0.2
RETRY_S: Final = 60.0  # a node that refused a request is asked again after this time
RESUBSCRIBE_S: Final = 0.3  # at the end of a failover, a Sentinel reconnects to all servers within 0.1 s
BACKOFF_FACTOR: Final = 20  # a node that timed out is skipped for this multiple of the time that it took

T = TypeVar("T")


class FailoverInProgress(DataError):
    """The primary may discard what is written to it now."""


def is_replaced[T](before: Mapping[T, Info], after: Mapping[T, Info]) -> bool:
    """Whether a primary is no longer one, or was a replica in between. The values are the primaries' INFO."""
    return any(
        name not in after
        or ReplicationStatus(after[name]).promoted_from not in (None, ReplicationStatus(fields).promoted_from)
        for name, fields in before.items()
    )


def info_or_hello(connection: Connection) -> Info:
    """A server's INFO. If that is denied, its role and this client's ID from HELLO, which no ACL can deny."""
    try:
        return info_of(connection)
    except Refused as error:
        if not error.is_denial():
            raise
    hello = pairs(
        as_list(connection.call_each([["HELLO", 2]])[0])
    )  # even an error shows that the server is up
    role = text_of(hello.get("role"))
    return Info({"role": role, "client_id": text_of(hello.get("id"))}, connection.address)


def failover_by_sentinels(views: list[System], primary: DiscoveredNode, run_id: str | None) -> str:
    """How the Sentinels are replacing this primary; empty if they are not. Outdated Sentinels do not count."""

    def is_ours(node: DiscoveredNode) -> bool:  # behind NAT, the addresses differ
        return node.address == primary.address or bool(run_id and node.run_id == run_id)

    epoch = max(view.sentinel_epoch for view in views)
    named = []
    for view in views:
        if view.sentinel_epoch == epoch:
            node = view.shards[0].primary
            if "failover_in_progress" in node.flags:
                promoted = [each for each in view.shards[0].replicas if "promoted" in each.flags]
                if not any(map(is_ours, promoted)):
                    return f"the Sentinel {view.sentinels[0]} is replacing {primary.address}"
                node = promoted[0]
            named.append(node)
    if any(map(is_ours, named)):
        return ""
    return f"the Sentinels have replaced {primary.address} by {named[0].address}"


class FailoverCheck:
    """Call `primaries` before writing, and `failover_since` afterwards. Several threads may share it."""

    wait_limit_s = FAILOVER_WAIT_S

    def __init__(self, target: Target, system: System, connect: Connect) -> None:
        self.target = tracked(target, system=system)
        self.tracker = tracker_of(self.target)
        self.connect = connect
        self.lock = runtime.new_lock()
        self.sentinels, self.sentinel_name = system.sentinels, system.sentinel_name
        self.trusts_sentinels = True  # false if an application may have announced them
        self.announced_primaries: set[Address] = set()
        self.skipped: dict[Address, float] = {}  # until when each is not asked
        self.unreplicated: set[Address] = set()  # primaries whose lack of an online replica was reported
        self.allows_wait: dict[Address, bool] = {}  # whether we may send WAIT to each primary
        self.listen_s = 0.0  # when to look for Sentinels again
        self.awaits_sentinel = True  # wait only once for a Sentinel to reconnect: most primaries have none

    @property
    def system(self) -> System:
        return self.tracker.system

    def primaries(self, waits: bool = True) -> dict[Address, Info]:
        """The current primaries, each with its `info_or_hello` if it answers. Raises FailoverInProgress."""
        found = self.settle(waits)
        if self.system.kind == "cluster":
            return {address: self.ask(address, info_or_hello) or NO_INFO for address in found}
        return found

    def settle(self, waits: bool = True) -> dict[Address, Info]:
        """Like `primaries`, but leaves out the INFO of a cluster's nodes."""
        with self.lock:
            for _ in attempts(self.wait_limit_s if waits else 0.0, POLL_S):
                system = self.tracker.refresh(self.connect)
                if system.kind == "cluster":
                    return {shard.primary.address: NO_INFO for shard in system.shards if shard.primary.slots}
                if system.sentinels:
                    self.sentinels, self.sentinel_name = system.sentinels, system.sentinel_name
                primary = system.shards[0].primary
                fields = self.inspect(primary.address)
                if not (reason := self.failover_of(primary, fields)):
                    return {primary.address: fields}
            raise FailoverInProgress(f"a failover is in progress: {reason}")

    def failover_since(self, before: Mapping[Address, Info]) -> str:
        """Why writes to these primaries may be lost; empty if they are still the primaries."""
        try:
            after = self.primaries(False)
        except FailoverInProgress as error:
            return str(error)
        if is_replaced(before, after):
            return "a failover has replaced a primary"
        for address, fields in before.items():
            if fields and not after[address]:
                return f"{address} no longer answers"
            if fields and after[address].has_restarted_since(fields):
                return f"{address} has restarted"
            if fields and ReplicationStatus(after[address]).role != ReplicationStatus(fields).role:
                return f"{address} has changed its role"
        return ""

    def inspect(self, primary: Address) -> Info:
        """The primary's `info_or_hello`, if it answers. Also finds the Sentinels that monitor it."""
        fields = NO_INFO
        with suppress(Unreachable, Refused), self.connect(primary, self.target.access) as connection:
            fields = info_or_hello(connection)
            if not self.sentinels and self.awaits_sentinel and ReplicationStatus(fields).has_lost_replicas:
                self.awaits_sentinel = False
                runtime.sleep(RESUBSCRIBE_S)
                fields = info_of(connection)
            if not self.sentinels and "client_id" not in fields and fields.number("pubsub_channels") != 0:
                self.find_sentinel(connection)
        return fields

    def find_sentinel(self, primary: Connection) -> None:
        if runtime.monotonic() < self.listen_s:
            return
        self.listen_s = runtime.monotonic() + RETRY_S
        if not any(as_list(primary.call("PUBSUB", "NUMSUB", HELLO_CHANNEL))[1:]):
            self.listen_s = 0.0
        elif hello := next_hello(primary):
            self.sentinels, self.sentinel_name = [hello.sentinel], hello.name
            self.trusts_sentinels = hello.is_trusted
            self.announced_primaries = {hello.primary}  # in case the Sentinel refuses our login

    def failover_of(self, primary: DiscoveredNode, fields: Info) -> str:
        """What is replacing the primary that has this INFO; empty if nothing is."""
        ours = ReplicationStatus(fields)
        if primary.role == "primary" and ours.is_replica:
            return f"{primary.address} has become a replica"
        if views := self.sentinel_views():
            return failover_by_sentinels(views, primary, fields.run_id)
        if not ours.replication_id or ours.quorum.is_serving:
            return ""
        others = {*self.tracker.recent_replicas(), *self.announced_primaries, *self.target.seeds}
        for address in sorted(others - {primary.address}):
            theirs = ReplicationStatus(
                self.ask(address, lambda node: info_of(node, "replication")) or NO_INFO
            )
            if theirs.is_primary and theirs.promoted_from == ours.replication_id:
                return f"the replica {address} was promoted, and {primary.address} still accepts writes"
        return ""

    def sentinel_views(self) -> list[System]:
        """The group as each Sentinel that answers sees it."""
        views: list[System] = []
        addresses = list(self.sentinels)
        for address in addresses:
            if view := self.ask(address, partial(read_sentinel, name=self.sentinel_name)):
                if not views:
                    addresses += [each for each in view.sentinels if each not in addresses]
                    self.sentinels = view.sentinels
                views.append(view)
        return views

    def ask(self, address: Address, read: Callable[[Connection], T]) -> T | None:
        """None if the node does not answer. Sentinels list dead nodes forever, which must not delay every check."""
        started_s = runtime.monotonic()
        if started_s < self.skipped.get(address, 0.0) or has_timed_out(address, self.target.access):
            return None
        is_trusted = self.trusts_sentinels or address in self.tracker.addresses
        access = self.target.access.untracked() if is_trusted else self.target.access.without_login()
        try:
            with self.connect(address, access) as connection:
                return read(connection)
        except LoginRefused:
            self.skipped[address] = started_s + RETRY_S
        except (Unreachable, Refused, SeveralPrimaries) as error:
            needs_login = isinstance(error, Refused) and error.code() == "NOAUTH"
            if needs_login and not is_trusted and address not in self.skipped:
                print_error(
                    f"warning: {address} gets no password, because an application may have announced it. To notice "
                    "every failover, name your Sentinel in a sentinel:// target, or in --allowed-peers"
                )
            self.skipped[address] = started_s + (runtime.monotonic() - started_s) * BACKOFF_FACTOR
        return None
