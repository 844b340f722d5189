"""Asks the Sentinels to which server they send clients, for `backup follow`. Changes nothing.

After SENTINEL FAILOVER, the old primary accepts writes for about 10 s more, and nothing in its INFO proves that it was
replaced. The Sentinel that got the command names the new primary first, in GET-MASTER-ADDR-BY-NAME, with a higher
`config-epoch`. Its SENTINEL MASTER, which discovery reads, has the old address until all replicas are reconfigured.

Invariants: the answer with the highest epoch counts, also after its Sentinel has fallen silent. No call waits longer
than ANSWER_S, so a Sentinel that is down delays no confirmation.
"""

from __future__ import annotations

from concurrent.futures import Future
from contextlib import suppress
from dataclasses import replace
from typing import Final, NamedTuple

from gossamer.ops.common import runtime
from gossamer.ops.common.client import Connection, Refused, Unreachable, address_in, pairs, text_of
from gossamer.ops.common.discovery import Connect, DiscoveredNode, Shard, System, as_list
from gossamer.ops.common.errors import ErrorCause
from gossamer.ops.common.parallel import GrowingPool
from gossamer.ops.common.quorum import number
from gossamer.ops.common.stalls import needs_operator
from gossamer.ops.common.suppress import cleanup_on_error
from gossamer.ops.common.targets import Access, Address, Target
from gossamer.ops.topology.tracking import tracker_of

ANSWER_S: Final = 0.4  # a later answer counts for the next confirmation
REDISCOVER_S: Final = 10.0


class Answer(NamedTuple):
    epoch: int
    primary: Address


class SentinelLink:
    """The connection to one Sentinel. It has at most one request under way."""

    def __init__(self, address: Address, access: Access, connect: Connect) -> None:
        self.address = address
        self.access = access
        self.connect = connect
        self.connection: Connection | None = None
        self.request: Future[None] | None = None
        self.answer: Answer | None = None  # the last one
        self.problem = ""  # why the last request has failed

    def ask(self, system: System) -> None:
        try:
            self.answer, self.problem = self.read(system), ""
        except (Unreachable, Refused) as error:
            self.problem = str(error)

    def read(self, system: System) -> Answer:
        if self.connection is not None:
            with suppress(Unreachable):  # a new connection shows whether the Sentinel is down
                return answer_of(self.connection, system.sentinel_name)
            self.disconnect()
        connection = self.connect(self.address, self.access)
        with cleanup_on_error(connection.close):
            answer = answer_of(connection, system.sentinel_name)
            if answer.primary not in [node.address for node in system.nodes()]:  # addresses are reused
                reason = f"it names {answer.primary}, which is no known server of this system"
                raise Unreachable(self.address, reason, cause=ErrorCause.OTHER_SERVER)
        self.connection = connection
        return answer

    def disconnect(self) -> None:
        if self.connection is not None:
            self.connection.close()
        self.connection = None

    def close(self) -> None:
        if self.request is not None:
            self.request.add_done_callback(lambda _: self.disconnect())


def answer_of(sentinel: Connection, name: str) -> Answer:
    """The epoch is read first, so that a new epoch never comes with the old address."""
    epoch = number(text_of(pairs(sentinel.call("SENTINEL", "MASTER", name)).get("config-epoch")))
    reply = as_list(sentinel.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", name))
    if len(reply) != 2 or (primary := address_in(*reply)) is None:
        raise sentinel.lost(f"it names no primary for {name}")
    return Answer(epoch, primary)


class SentinelWatch:
    """Follows the Sentinels of a tracked target."""

    def __init__(self, target: Target, connect: Connect) -> None:
        self.tracker = tracker_of(target)
        self.access = target.access.untracked()  # the tracker cannot tell whose Sentinel answers
        self.connect = connect
        self.pool = GrowingPool([self.access])
        self.links: dict[Address, SentinelLink] = {}
        self.primary = self.tracker.system.shards[0].primary.address
        self.discovery: Future[System] | None = None
        self.rediscover_s = runtime.monotonic() + REDISCOVER_S
        self.failure: Unreachable | Refused | None = None  # of the last discovery, if it needs an operator

    def current_shard(self) -> Shard:
        """The servers, with the primary that the Sentinels name now. Raises Unreachable and Refused."""
        system = self.tracker.system
        self.ask_all(system)
        answers = [link.answer for each in system.sentinels if (link := self.links[each]).answer]
        answers.append(Answer(system.sentinel_epoch, system.shards[0].primary.address))
        self.primary = max(answers, key=lambda answer: answer.epoch).primary  # the first of equals
        self.rediscover()
        others = [replace(node, role="replica") for node in system.nodes() if node.address != self.primary]
        return Shard(DiscoveredNode(self.primary), others)

    def ask_all(self, system: System) -> None:
        for address in self.links.keys() - system.sentinels:
            self.links.pop(address).close()
        requests = []
        for address in dict.fromkeys(system.sentinels):
            link = self.links.setdefault(address, SentinelLink(address, self.access, self.connect))
            if link.request is not None:
                if not link.request.done():
                    continue
                link.request.result()
            link.request = self.pool.submit(link.ask, system)
            requests.append(link.request)
        runtime.wait_for_futures(requests, ANSWER_S)

    def rediscover(self) -> None:
        """Look for new Sentinels and replicas in the background, because discovery waits for silent Sentinels."""
        if self.discovery is not None and self.discovery.done():
            discovery, self.discovery, self.failure = self.discovery, None, None
            try:
                discovery.result()
            except (Unreachable, Refused) as error:  # `problem` reports the other errors
                self.failure = error if needs_operator(error) else None
        if self.discovery is None and (self.failure or runtime.monotonic() >= self.rediscover_s):
            self.rediscover_s = runtime.monotonic() + REDISCOVER_S
            self.discovery = self.pool.submit(self.tracker.discover, self.connect)
        if self.failure is not None:
            raise self.failure

    def problem(self) -> str:
        """Why no Sentinel answers; empty if one does."""
        problems = [link.problem for link in self.links.values()]
        return problems[0] if problems and all(problems) else ""

    def close(self) -> None:
        while self.links:
            self.links.popitem()[1].close()
