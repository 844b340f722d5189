"""Collects the monitor's data: polls every server of a system, and follows its changes.

Owns the polling rounds, each of which gives one sample (`samples.py`), and a link to each server (`monitor_link.py`).
It sends INFO, CLUSTER INFO, the probes (`probes.py`) and, to a few nodes, CLUSTER NODES; never
MONITOR. Must not know who uses the samples, nor what their numbers mean.

Invariant: every round has a time limit. All servers are asked at the same time. A server that does not
answer, or cannot be reached, is reported as such, and delays the others by `timeout_s` only once. Other
threads make the new connections, and wait for late answers, which a later round then reports.
"""

from __future__ import annotations

import math
import selectors
from collections.abc import Collection
from concurrent.futures import Future
from dataclasses import replace
from functools import partial
from typing import Any, Final

from gossamer.ops.common import runtime
from gossamer.ops.common.client import (
    Connection,
    LoginRefused,
    Refused,
    Unreachable,
    Word,
)
from gossamer.ops.common.discovery import SeveralPrimaries, System, discover
from gossamer.ops.common.errors import TIMEOUTS, ErrorCause
from gossamer.ops.common.membership import NOT_IN_LOG, NotAMember, status_at
from gossamer.ops.common.parallel import GrowingPool, in_parallel
from gossamer.ops.common.targets import Access, Address, Target
from gossamer.ops.sampling import round_trips
from gossamer.ops.sampling.all_probes import PROBES
from gossamer.ops.sampling.discoveries import Discoveries
from gossamer.ops.sampling.followed import Answer, FollowedSystem
from gossamer.ops.sampling.joining import join_parts
from gossamer.ops.sampling.monitor_link import (
    CLUSTER_NODES,
    SLOW_WAIT_S,
    SLOWLOG_LEN,
    MonitorLink,
)
from gossamer.ops.sampling.patience import (
    PatientConnection,
    connect_briefly,
    is_stall,
)
from gossamer.ops.sampling.probes import Question
from gossamer.ops.sampling.samples import (
    PATIENCE_S,
    Sample,
)
from gossamer.ops.sampling.standby_watch import OpenSource, SiteWatch
from gossamer.ops.sampling.survey_watch import SurveyWatch

TIMED_SERVERS: Final = 32  # whose round trips are timed at once


def discover_patiently(target: Target) -> System:
    """Waits for the seeds. The other servers need not answer."""

    def connect(address: Address, access: Access) -> Connection:
        return (
            PatientConnection(address, access)
            if address in target.seeds
            else connect_briefly(address, access)
        )

    return discover(target, connect)


class Monitor:
    """Follows one or several systems. `poll()` returns a sample; `close()` ends the monitor."""

    def __init__(
        self,
        targets: list[Target],
        timeout_s: float = 1.0,
        finds_others: bool = True,
        is_thorough: bool = False,
    ) -> None:
        """Discover the targets' systems.

        Raises the error of the discovery if no system is found, unless a seed is slow or `is_thorough`.
        """
        self.timeout_s = timeout_s
        self.is_thorough = is_thorough
        self.undiscovered: dict[str, Exception] = {}  # by the system's name; only its seeds are asked
        self.probes = PROBES
        self.collects_slow_log = False
        self.request_lock = runtime.new_lock()  # keeps a poll from running inside a batch of key sampling
        self.links: dict[Address, MonitorLink] = {}
        self.pool = GrowingPool(target.access for target in targets)
        self.searches: dict[str, Future[System]] = {}
        self.systems: list[FollowedSystem] = []
        self.sites: dict[str, SiteWatch] = {}  # by the system's name
        self.surveys = SurveyWatch()
        self.copies: list[NotAMember] = []  # targets that are watched without the servers that they report
        self.add_systems(targets, finds_others)
        if not any(system.kind or self.is_stalled(system) for system in self.systems):
            for problem in self.undiscovered.values():
                if not is_thorough or isinstance(problem, SeveralPrimaries):
                    self.close()
                    raise problem

    def add_systems(self, targets: list[Target], finds_others: bool) -> None:
        """Follow the system of each target once; without `finds_others`, only the target's own seeds."""
        targets = list(targets)  # grows by the replicas that only their own address leads to
        discoveries = Discoveries(targets, self.pool, self.discover_first)
        for target in targets:
            if not finds_others:
                self.systems.append(system := FollowedSystem(target))
                system.accept_seeds(target.seeds)
            elif not any(self.knows(seed) for seed in target.seeds):
                system = self.discover_system(target, discoveries)
                if not self.merge(system):
                    self.systems.append(system)
                if system.kind in ("single", "replication"):
                    targets += self.unlinked_among(target, system.shards[0].primary.role != "primary")

    def discover_system(self, target: Target, discoveries: Discoveries) -> FollowedSystem:
        """The system of a target. If its discovery fails, it has only the seeds, and no kind."""
        system = FollowedSystem(target)
        try:
            system.accept_discovered(found := discoveries.system_of(target, self.is_thorough))
            if found.is_copy:
                self.copies.append(NotAMember(found.shards[0].primary.address, NOT_IN_LOG))
        except (Unreachable, Refused, SeveralPrimaries) as error:
            if isinstance(error, NotAMember):
                self.copies.append(error)
            else:
                self.undiscovered[system.name] = error
            if self.is_thorough and isinstance(error, LoginRefused) and error.address in target.seeds:
                # Each further attempt would be logged like an application's failed login.
                self.links[error.address] = MonitorLink(error.address, target.access)
                self.links[error.address].fail(error.reason, error.cause, math.inf)
            system.accept_seeds(target.seeds)
            system.kind = ""
        return system

    def discover_first(self, target: Target) -> System:
        try:
            return discover(target, connect_briefly)
        except Unreachable as error:
            if self.is_thorough or not is_stall(error) or error.access is not None:
                raise
        # A port without TLS never ends the handshake, which is a usage error.
        return discover_patiently(target)

    def is_stalled(self, system: FollowedSystem) -> bool:
        """Whether it is undiscovered only because its seed is slow."""
        error = self.undiscovered.get(system.name)
        if system.kind or not isinstance(error, Unreachable):
            return False
        return is_stall(error) and (self.is_thorough or error.access is not None)

    def merge(self, system: FollowedSystem) -> bool:
        """If another target has led to the same servers, add to its system what this one knows."""
        same = [each for each in self.systems if each is not system and each.overlaps(system)]
        # `join_parts` removes a seed that is down.
        same = [each for each in same if each.kind or self.is_stalled(each)]
        for known in same:
            known.seeds += [seed for seed in system.seeds if seed not in known.seeds]
            if self.is_stalled(known) and system.kind:
                known.accept_discovered(
                    System(system.kind, system.shards, system.sentinels, system.primary_name)
                )
            elif system.kind == "replication":
                known.add_replicas(system.shards[0])
        return bool(same)

    def unlinked_among(self, target: Target, lacks_primary: bool) -> list[Target]:
        """The seeds that no server lists: replicas without a link, and the successor of a primary that is down."""
        seeds = [seed for seed in target.seeds[1:] if not self.knows(seed)]
        found = in_parallel(
            lambda seed: status_at(seed, target.access, connect_briefly), seeds, target.access
        )
        return [
            replace(target, seeds=(seed,), name="")
            for seed, status in zip(seeds, found, strict=True)
            if (status.is_link_down or (lacks_primary and status.is_primary))
            and not status.quorum.is_self_electing
        ]

    def watch_sites(self, open_source: OpenSource, are_expected: bool) -> None:
        """Add the status of `gossamer standby` to the samples."""
        for system in self.systems:
            # A status asks all of a system's servers.
            if system.follows or self.is_stalled(system) or are_expected:
                self.sites[system.name] = SiteWatch(open_source(system.target, connect_briefly), are_expected)

    def knows(self, address: Address) -> bool:
        return any(address in system.addresses() for system in self.systems)

    def find(self, address: str) -> MonitorLink:
        """A server by the address that its sample has. Raises Unreachable."""
        for each, link in list(self.links.items()):
            if str(each) == address:
                return link
        raise Unreachable(Address(address), "it left the system")

    def close(self) -> None:
        for link in self.links.values():
            link.close()
        self.pool.cancel_waiting()
        for site in self.sites.values():
            site.close()

    # -- a round ------------------------------------------------------------------------------------------

    def poll(self) -> Sample:
        """Ask every server, and return the sample."""
        sample = self.run_round()
        for system in self.systems:
            has_new_seed = any(seed not in self.links for seed in system.extra_seeds)
            if has_new_seed and not any(node.fields for node in sample.nodes if node.system == system.name):
                return self.run_round()  # the cluster would seem dead, although a seed may answer
        return sample

    def time_round_trips(self, limit_s: float) -> None:
        """Between two rounds, time the servers that answer slowly; if `is_thorough`, the others too."""
        now, limit_s = runtime.monotonic(), min(limit_s, round_trips.SERIES_S)
        links = [
            link
            for link in self.links.values()
            if link.connection is not None and link.is_serving and not link.is_slow
            if link.answer_ms < round_trips.STALL_MS and (self.is_thorough or link.needs_timing(now))
        ]
        if limit_s < round_trips.QUICK_TRIPS * round_trips.GAP_S:
            return
        links = sorted(links, key=lambda link: (link.is_delaying, link.answer_ms))[-TIMED_SERVERS:]
        for link in links:
            link.run_in_background(self.pool, partial(link.time_round_trips, limit_s))
        runtime.wait_for_futures(
            [link.background[1] for link in links if link.background], limit_s + self.timeout_s
        )
        for link in links:
            link.collect_background()
            link.is_slow = link.background is not None

    def wait_for(self, addresses: Collection[str]) -> bool:
        """Wait for the late answers of these servers, and for a discovery from them. False if none is under way."""
        links = [link for link in self.links.values() if str(link.address) in addresses]
        pending: list[Future[Any]] = [link.background[1] for link in links if link.background]
        pending += [link.attempt for link in links if link.attempt]
        for system in filter(self.is_stalled, self.systems):
            if system.name in self.searches and any(
                link.info and link.address in system.seeds for link in links
            ):
                pending.append(self.searches[system.name])
        runtime.wait_for_futures(pending, PATIENCE_S)
        for link in links:
            link.collect_connection(runtime.monotonic())
        return bool(pending)

    def run_round(self) -> Sample:
        self.collect_searches()
        began = runtime.unix_time()
        self.renew_links()
        self.count_denied_readings()
        has_lock = self.request_lock.acquire(timeout=self.timeout_s)
        try:
            connected = [link for link in self.links.values() if link.connection is not None]
            answers = self.ask(self.links)
            answers |= self.ask_again([*connected, *self.heard_links()])
        finally:
            if has_lock:
                self.request_lock.release()
        answers |= self.answers_behind_silent_tunnels(answers)
        sample = Sample(began)
        for system in self.systems:
            members = {address: answers[address] for address in system.addresses() if address in answers}
            self.search_again(system, members)
            system.learn(members, runtime.monotonic())
        self.systems = join_parts(self.systems, answers)
        for system in self.systems:
            sample.systems.append(system.system_sample())
            sample.nodes += (nodes := system.node_samples(answers))
            if site := self.sites.get(system.name):
                site.update(system, nodes, self.pool)
        if not self.is_thorough:
            readers = (link for link in self.links.values() if link.access.user in ("", "default"))
            self.surveys.update(sample, {str(link.address): link.connect for link in readers}, self.pool)
        return sample

    def answers_behind_silent_tunnels(self, answers: dict[Address, Answer]) -> dict[Address, Answer]:
        """Until some server answers through a jump host, a timeout is no evidence that a server behind it is dead."""
        jump_hosts = {address: link.access.via for address, link in self.links.items() if address in answers}
        working = {"", *(via for address, via in jump_hosts.items() if answers[address].fields)}
        return {
            address: Answer(problem=f"ssh tunnel: {answers[address].problem}", cause=ErrorCause.TUNNEL)
            for address, via in jump_hosts.items()
            if via not in working and answers[address].cause in TIMEOUTS and not answers[address].sign_of_life
        }

    def count_denied_readings(self) -> None:
        for site in self.sites.values():
            while site.denied_by:
                if link := self.links.get(site.denied_by.pop()):
                    link.own.update(("errorstat_NOPERM.count", "cmdstat_hgetall.rejected_calls"))

    def heard_links(self) -> list[MonitorLink]:
        """Those that were refused, although other servers hear from theirs. It may just have started again."""
        heard = (self.links.get(address) for system in self.systems for address in system.signs)
        return [link for link in heard if link is not None and link.cause is ErrorCause.REFUSED]

    def ask_again(self, links: list[MonitorLink]) -> dict[Address, Answer]:
        """Reconnect to the servers that have closed our connection, and ask them again.

        They need not be down: a Sentinel's failover disconnects all clients.
        """
        closed = [
            link for link in dict.fromkeys(links) if link.connection is None and link.cause not in TIMEOUTS
        ]
        if not closed:
            return {}
        for link in closed:
            link.begin_wait()
            link.attempt = link.attempt or self.pool.submit(link.connect)
        runtime.wait_for_futures([link.attempt for link in closed if link.attempt], self.timeout_s)
        for link in closed:
            link.collect_connection(runtime.monotonic())
        return self.ask({link.address: link for link in closed})

    def search_again(self, system: FollowedSystem, answers: dict[Address, Answer]) -> None:
        """If no server answers, search the system again from the seeds."""
        if self.is_thorough and isinstance(self.undiscovered.get(system.name), LoginRefused):
            return
        if system.name in self.searches:
            return
        if not system.kind:
            self.searches[system.name] = self.pool.submit(discover_patiently, system.target)
        elif not any(answer.fields or 0 < answer.silent_s < PATIENCE_S for answer in answers.values()):
            self.searches[system.name] = self.pool.submit(discover, system.target, connect_briefly)

    def collect_searches(self) -> None:
        for system in self.systems:
            if (search := self.searches.get(system.name)) is None or not search.done():
                continue
            del self.searches[system.name]
            if search.exception() is None:
                was_stalled = self.is_stalled(system)
                system.accept_discovered(search.result())
                if was_stalled and self.merge(system):
                    self.systems = [each for each in self.systems if each is not system]

    def renew_links(self) -> None:
        """Close connections to servers that left, open missing ones, and wait a moment for the new ones."""
        wanted = {address: each.target.access for each in self.systems for address in each.addresses()}
        for address in [address for address in self.links if address not in wanted]:
            self.links.pop(address).close()
        now = runtime.monotonic()
        fresh = []
        for address, access in wanted.items():
            if (link := self.links.get(address)) is None:
                link = self.links[address] = MonitorLink(address, access)
            link.collect_connection(now)
            if link.needs_connection() and link.attempt is None and now >= link.retry_at:
                link.begin_wait()
                link.attempt = self.pool.submit(link.connect)
                if not link.problem:
                    fresh.append(link.attempt)
        if fresh:
            self.await_connections(fresh)
        for link in self.links.values():
            if link.background is None:
                link.certificate.update(link.connection, self.pool, now)

    def await_connections(self, attempts: list[Future[Connection]]) -> None:
        """Wait a moment for these attempts to connect."""
        runtime.wait_for_futures(attempts, self.timeout_s)
        for link in self.links.values():
            link.collect_connection(runtime.monotonic())
            # No later round may learn why, for example that its login hangs.
            if self.is_thorough and link.connection is None and link.attempt in attempts:
                link.note_timeout()

    def requests(self, address: Address, in_clusters: set[Address]) -> list[tuple[Word, ...]]:
        """The requests for one server."""
        words: list[tuple[Word, ...]] = [("INFO", "all")]
        if self.collects_slow_log and self.links[address].has_slow_log:
            words.append(SLOWLOG_LEN)
        if address in in_clusters:
            words.append(("CLUSTER", "INFO"))
            if any(address in system.view_sources for system in self.systems):
                words.append(CLUSTER_NODES)
        return words

    def cluster_addresses(self) -> set[Address]:
        return {address for each in self.systems if each.kind == "cluster" for address in each.addresses()}

    def ask(self, links: dict[Address, MonitorLink]) -> dict[Address, Answer]:
        """Send all requests, then collect the answers as they arrive.

        The time that the monitor itself needs for the other servers makes none of them late.
        """
        with runtime.new_selector() as selector:
            self.send_requests(links, selector)
            answers = self.receive_answers(selector)
            late = [key.data for key in selector.get_map().values()]
        for link in late:
            link.run_in_background(self.pool, link.receive_late)
        return {address: link.outcome(answers.get(address)) for address, link in links.items()}

    def send_requests(self, links: dict[Address, MonitorLink], selector: selectors.BaseSelector) -> None:
        """Begin a round on each open connection, and register it with the selector."""
        in_clusters = self.cluster_addresses()
        names = {address: each.primary_name for each in self.systems for address in each.sentinels}
        for address, link in links.items():
            if link.connection is None:
                continue
            question = Question(
                info=link.info,
                is_sentinel=address in names,
                is_in_cluster=address in in_clusters,
                primary_name=names.get(address, ""),
                before=link.info_before,
                is_thorough=self.is_thorough,
            )
            try:
                link.send(self.requests(address, in_clusters), self.probes, question)
                selector.register(link.connection.socket, selectors.EVENT_READ, link)
            except Unreachable as error:
                link.fail(error.reason, error.cause, 0.0)

    def receive_answers(self, selector: selectors.BaseSelector) -> dict[Address, Answer]:
        """The answers that arrive in time. The links that are late stay registered."""
        answers: dict[Address, Answer] = {}
        began, left = runtime.monotonic(), self.timeout_s
        while selector.get_map() and left > 0:
            are_slow = all(key.data.is_slow for key in selector.get_map().values())
            left = max(began + (SLOW_WAIT_S if are_slow else self.timeout_s) - runtime.monotonic(), 0)
            for key, _ in selector.select(left):
                link = key.data
                assert link.connection is not None
                try:
                    if (answer := link.receive(link.connection)) is None:
                        continue
                    answers[link.address], link.waiting_since = answer, None
                except Unreachable as error:
                    link.fail(error.reason, error.cause, 0.0)
                selector.unregister(key.fileobj)
        return answers
