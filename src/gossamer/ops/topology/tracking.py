"""Keeps a tool with the system that it found first, whatever becomes of the addresses that the user named.

`tracked` puts a TrackedSystem into a target's Access. From then on `discover` finds only that system, through any of
its nodes, and a `Connection` to a server of another system fails as if that server were down. identity.py weighs the
evidence. Changes nothing.
"""

from __future__ import annotations

import math
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.client import Connection, Refused, Unreachable, text_of
from gossamer.ops.common.console import print_error
from gossamer.ops.common.discovery import Connect, SeveralPrimaries, System, discover, is_other_process
from gossamer.ops.common.errors import ErrorCause, NeedsOperator
from gossamer.ops.common.inquiries import databases_of, info_of
from gossamer.ops.common.replication import ReplicationStatus
from gossamer.ops.common.reports import Info
from gossamer.ops.common.targets import Address, Target
from gossamer.ops.topology.identity import Identity, Match, is_no_restart, node_ids_of, was_replica
from gossamer.ops.topology.own_key import OwnKey

DETACHED_S: Final = 60.0  # a replica's promotion is no failover if it left the primary longer ago than this
CHECK_VALID_S: Final = 3.0  # a server can change systems without closing its connections

Find = Callable[[Target, Connect], System]


class OtherSystem(Unreachable):
    def __init__(self, address: Address) -> None:
        super().__init__(
            address,
            "it is not part of the system that this command began with, or has restarted with other data; "
            "if it is the right server, start the command again",
            cause=ErrorCause.OTHER_SERVER,
        )


class SystemReplaced(OtherSystem, NeedsOperator):
    """An address that the user named leads to another system, and no known address leads to the tracked one."""


class SystemSplit(Unreachable, NeedsOperator):
    """The nodes have formed two clusters."""


@dataclass
class Candidate:
    seed: Address
    system: System
    match: Match


def tracked(target: Target, find: Find = discover, system: System | None = None) -> Target:
    """The target, bound to `system` or else to what its next discovery finds. One that is bound stays so."""
    if target.access.tracker is None:
        target = replace(target, access=replace(target.access, tracker=TrackedSystem(target, find)))
    if system is not None and tracker_of(target).identity is None:
        tracker_of(target).adopt(system, runtime.monotonic())
    return target


def tracker_of(target: Target) -> TrackedSystem:
    assert isinstance(target.access.tracker, TrackedSystem)
    return target.access.tracker


class TrackedSystem:
    """The current topology of one system. Any thread may use it. No lock is held during a request."""

    system: System  # of the last discovery; nobody changes it

    def __init__(self, target: Target, find: Find) -> None:
        self.target = target  # as the user gave it; its connections are not checked
        self.find = find
        self.lock = runtime.new_lock()
        self.identity: Identity | None = None
        self.discovered_s = 0.0  # when the discovery of `identity` began
        self.changed_s = 0.0  # when a change of its members or primaries was last seen
        # The seeds that led elsewhere while the system answered, with the first and the last such time.
        self.departed: dict[Address, tuple[float, float]] = {}
        self.addresses = set(target.seeds)  # all that the user or the system has ever named
        self.replicas_until_s: dict[Address, float] = {}  # until when the promotion of each is a failover
        self.run_id = ""  # of the last primary that was accepted
        self.own_key: OwnKey | None = None
        self.monitored_history: str | None = None  # of the Sentinels' primary; they do not report it

    def seeds(self) -> tuple[Address, ...]:
        return tuple(dict.fromkeys([*self.target.seeds, *(self.identity.seeds if self.identity else ())]))

    def recent_replicas(self) -> set[Address]:
        now_s = runtime.monotonic()
        return {address for address, until_s in self.replicas_until_s.items() if until_s > now_s}

    @contextmanager
    def recognizing_data(self, own_key: OwnKey) -> Iterator[None]:
        """For a tool that keeps a key in the system: that tells a restart from another server."""
        self.own_key = own_key
        try:
            yield
        finally:
            self.own_key = None

    # -- discovery ------------------------------------------------------------------------------------------

    def discover(self, connect: Connect, *further_seeds: Address) -> System:
        """The system as it is now. Raises Unreachable or Refused if no known address leads to it."""
        began_s, known = runtime.monotonic(), self.identity
        if known is None:
            system = self.find(self.target, connect)
            self.adopt(system, began_s)
            return system
        candidates = self.candidates(known, connect, further_seeds)
        best = max(candidates, key=lambda each: (each.match, known.shared_nodes(each.system)))
        for other in candidates:
            if other.match == best.match == Match.RELATED and known.are_rivals(best.system, other.system):
                raise SystemSplit(
                    best.seed, f"it and {other.seed} are now in separate clusters; start the command again"
                )
        if best.match > Match.INCOMPLETE:
            self.adopt(best.system, began_s)
        if best.match >= Match.RELATED:
            self.record_departures(best, candidates)
        return best.system

    def refresh(self, connect: Connect = Connection) -> System:
        """Like `discover`, but a failure leaves the last result: the tool's own requests will report it."""
        with suppress(Unreachable, Refused):
            return self.discover(connect)
        return self.system

    def candidates(self, known: Identity, connect: Connect, further: tuple[Address, ...]) -> list[Candidate]:
        """What the seeds lead to, until one is certain. At least one matches."""
        found: list[Candidate] = []
        problems: list[Unreachable | Refused] = []
        covered: set[Address] = set()
        foreign: list[Address] = []
        name = self.target.sentinel_name or known.sentinel_name
        for seed in dict.fromkeys([*self.seeds(), *further]):
            if seed in covered:
                continue
            try:
                system = self.find(replace(self.target, seeds=(seed,), sentinel_name=name), connect)
                match = self.judge(known, seed, system, connect)
            except (Unreachable, Refused) as error:
                problems.append(error)
                continue
            except SeveralPrimaries:  # this Sentinel no longer monitors it
                foreign.append(seed)
                continue
            found.append(Candidate(seed, system, match))
            if match == Match.SAME:
                break
            if match >= Match.RELATED:
                covered.update(system.seeds())
            elif match == Match.NONE:
                foreign.append(seed)
        if any(each.match for each in found):
            return found
        if found:
            self.changed_s = runtime.monotonic()
        if refusals := [each for each in problems if isinstance(each, Refused)]:
            raise refusals[0]  # that may be the system, for example while it is loading
        if named := [seed for seed in foreign if seed in self.target.seeds]:
            raise SystemReplaced(named[0])
        raise OtherSystem(foreign[0]) if foreign else problems[-1]

    def judge(self, known: Identity, seed: Address, system: System, connect: Connect) -> Match:
        match = known.match(system, self.target.seeds)
        if match in (Match.NONE, Match.SAME):
            return match
        if (apart := self.departed.get(seed)) is not None:
            # In a failover, the old and the new primary run side by side for a moment.
            if match != Match.PROMOTED or apart[1] - apart[0] > DETACHED_S:
                return Match.NONE
        elif match not in (Match.REBUILT, Match.RESTARTED):
            return match
        is_other: Callable[[Connection], bool] | None = None
        if match == Match.REBUILT:
            is_other = None if system.is_managed and self.has_own_key(system, connect) else holds_keys
        elif system.kind != "cluster" and (self.own_key or self.may_be_replaced(system.primary_process)):
            is_other = self.is_other_server
        for shard in system.shards:
            if is_other is not None and self.probe(shard.primary.address, is_other, connect):
                return Match.NONE
        return match

    def has_own_key(self, cluster: System, connect: Connect) -> bool:
        own_key = self.own_key
        return own_key is not None and any(
            self.probe(node.address, own_key.is_in, connect)
            for node in cluster.nodes()
            if any(first <= own_key.slot <= last for first, last in node.slots)
        )

    def may_be_replaced(self, process: Info) -> bool:
        return is_no_restart(self.system.primary_process, process, runtime.monotonic() - self.discovered_s)

    def is_other_server(self, connection: Connection) -> bool:
        """A running primary also begins a new history: when its first replica connects, or long after its last."""
        info, own_key = info_of(connection), self.own_key
        if info.run_id == self.run_id and not ReplicationStatus(info).promoted_from:
            return False
        if own_key is not None:
            is_other = own_key.holds_other_data(connection)
        else:
            is_other = not was_replica(info) and holds_keys(connection)
        if not is_other:
            self.run_id = info.run_id or ""
        return is_other

    def probe(self, address: Address, question: Callable[[Connection], bool], connect: Connect) -> bool:
        """Ask about the data of a server that is in doubt. Raises Unreachable."""
        with unreachable_if_refused(), connect(address, self.target.access) as connection:
            if ReplicationStatus(info_of(connection, "persistence")).is_loading:
                raise Unreachable(address, "it is loading its data")
            return question(connection)

    def adopt(self, system: System, began_s: float) -> None:
        with self.lock:
            if began_s < self.discovered_s:  # another thread has a later result
                return
            old, new = self.identity, Identity.of(system, self.identity)
            if old is None or (old.members, old.primaries) != (new.members, new.primaries):
                self.changed_s = runtime.monotonic()
            self.system, self.identity, self.discovered_s = system, new, began_s
            self.addresses.update(system.seeds())
            if system.shards and (old is None or system.kind != "sentinel"):  # Sentinels accept any server
                self.run_id = system.shards[0].primary.run_id or self.run_id
            until_s = runtime.monotonic() + DETACHED_S
            earlier = {each: min(self.replicas_until_s[each], until_s) for each in self.recent_replicas()}
            current = {node.address: math.inf for shard in system.shards for node in shard.replicas}
            self.replicas_until_s = earlier | current

    def record_departures(self, best: Candidate, candidates: list[Candidate]) -> None:
        now_s, members = runtime.monotonic(), set(best.system.seeds())
        with self.lock:
            self.departed = {
                seed: times
                for seed, times in self.departed.items()
                if seed != best.seed and seed not in members
            }
            for each in candidates:
                seed = each.seed
                if seed in self.target.seeds and seed not in members and are_apart(best, each):
                    if seed not in self.departed:
                        print_error(
                            f"warning: {seed} is now separate from {best.seed}, with which this command continues"
                        )
                    self.departed[seed] = self.departed.get(seed, (now_s,))[0], now_s

    # -- connections ----------------------------------------------------------------------------------------

    def is_due(self, connection: Connection) -> bool:
        return connection.checked_s < max(self.changed_s, runtime.monotonic() - CHECK_VALID_S)

    def check(self, connection: Connection) -> None:
        """Raise Unreachable if the server is not part of the system. No reply may be pending."""
        if (known := self.identity) is None:
            return
        try:
            is_member = self.is_cluster_node if known.kind == "cluster" else self.is_server
            if not is_member(known, connection):
                raise OtherSystem(connection.address)
        except Refused as error:
            if "cluster support disabled" in error.text:
                raise OtherSystem(connection.address) from None
            if not error.is_denial():  # the caller's own request meets the same error, such as LOADING
                return
        connection.checked_s = runtime.monotonic()

    def refreshed(self, *further_seeds: Address) -> Identity:
        with unreachable_if_refused():
            return Identity.of(self.discover(Connection, *further_seeds), self.identity)

    def is_cluster_node(self, known: Identity, connection: Connection) -> bool:
        # Parsing the whole view of every node would take seconds in a large cluster.
        lines = [line.split(" ", 8) for line in text_of(connection.call("CLUSTER", "NODES")).splitlines()]
        nodes = [words for words in lines if len(words) > 7 and "handshake" not in words[2]]
        ids, owners = {words[0] for words in nodes}, {words[0] for words in nodes if len(words) > 8}
        if ids == known.node_ids:
            return True
        known = self.refreshed(connection.address)
        if 2 * len(ids & known.node_ids) > len(known.node_ids):
            return True
        # A node that has just joined knows few others.
        return ids <= known.node_ids and (not owners or len(ids) > 1)

    def is_server(self, known: Identity, connection: Connection) -> bool:
        address, status = connection.address, ReplicationStatus(info_of(connection, "replication"))
        if status.replication_id is None:  # a Sentinel, or a service without IDs
            own_key, is_new = self.own_key, connection.checked_s == -math.inf
            if own_key is not None and own_key.is_set and is_new and address in known.primaries:
                return not self.probe(address, own_key.holds_other_data, Connection)
            return True
        if known.kind == "sentinel":
            return self.is_monitored(known, connection, status)
        is_joining = status.is_link_down or (status.quorum.is_self_electing and not status.quorum.group)
        if known.match_history(status) == Match.SAME or (is_joining and address in known.members):
            return True
        if known.group and status.quorum.group == known.group:
            return True
        known = self.refreshed()
        match = known.match_history(status)
        is_replica = address in known.members and (is_joining or match > Match.NONE)
        return match == Match.SAME or is_replica or address in known.primaries

    def is_monitored(self, known: Identity, connection: Connection, status: ReplicationStatus) -> bool:
        """The Sentinels take whatever server answers at an address for the one that they know."""
        address, last = connection.address, self.monitored_history
        if status.replication_id == last:
            return True
        if address not in known.members or (last and status.is_primary) or connection.is_password_unused:
            with suppress(Unreachable):  # without any Sentinel, their last word counts
                known = self.refreshed()
        if any(is_other_process(connection, node) for node in self.system.nodes() if node.address == address):
            return False
        if address in known.primaries and status.is_primary:
            is_in_doubt = self.own_key and last not in (None, status.promoted_from)
            if is_in_doubt and self.probe(address, self.is_other_server, Connection):
                return False
            self.monitored_history = status.replication_id
        return address in known.members

    def keep_current(self, stop: threading.Event, period_s: float) -> None:
        """For a tool that may be idle while all nodes are replaced."""
        while not stop.wait(period_s):
            self.refresh()


def holds_keys(connection: Connection) -> bool:
    return any(databases_of(connection).values())


def are_apart(best: Candidate, other: Candidate) -> bool:
    """Whether two seeds led to separate systems, and not to two views of one."""
    if other.match in (Match.NONE, Match.INCOMPLETE):
        return other.match == Match.NONE
    if best.system.kind == "cluster":
        return not node_ids_of(best.system) & node_ids_of(other.system)
    return other.match < best.match


@contextmanager
def unreachable_if_refused() -> Iterator[None]:
    """A server that is in doubt must not be used before the doubt is resolved."""
    try:
        yield
    except Refused as error:
        raise Unreachable(error.address, error.text) from error
