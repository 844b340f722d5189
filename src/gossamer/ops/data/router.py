"""Delivers commands to the node that has their key, through redirections, lost connections and failovers.

Owns the connections and their selected databases. Must not know what the commands do: the caller says whether
they may be repeated.
"""

from __future__ import annotations

import contextlib
import itertools
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Final, Self, TypeVar

from gossamer.base.crc16 import SLOT_COUNT, key_slot
from gossamer.ops.common import runtime
from gossamer.ops.common.client import (
    Connection,
    Refused,
    Reply,
    Unreachable,
    Word,
    address_in,
    is_expired_login,
    text_of,
)
from gossamer.ops.common.discovery import Connect, System, discover
from gossamer.ops.common.errors import ErrorCause, NeedsOperator, cause_of
from gossamer.ops.common.link_limits import info_at
from gossamer.ops.common.outages import lack_of_quorum
from gossamer.ops.common.parallel import in_parallel
from gossamer.ops.common.refusals import is_from_standby, lacks_quorum, reply_cause
from gossamer.ops.common.suppress import cleanup_on_error
from gossamer.ops.common.targets import Access, Address, Target
from gossamer.ops.common.waiting import Counters, attempts
from gossamer.ops.data.dataset import DataError, key_text
from gossamer.ops.data.server_clock import ServerClock, read_clock
from gossamer.ops.data.shards import check_coverage, data_shards, own_entry
from gossamer.ops.topology.failover_check import FAILOVER_WAIT_S, FailoverCheck
from gossamer.ops.topology.tracking import tracked, tracker_of
from gossamer.rdb.transfer.entries import Entry
from gossamer.rdb.transfer.entry_batches import entries_by_node, keys_by_node
from gossamer.resp.reply_reader import ErrorReply

REPLY_TIMEOUT_S: Final = 120.0
WAIT_LIMIT_S: Final = FAILOVER_WAIT_S
PAUSE_S: Final = 0.2
CLOCK_VALID_S: Final = 5.0
DROPS_MAX: Final = 5  # after this many lost connections, the request itself is assumed to be the cause
TRANSIENT: Final = frozenset((b"TRYAGAIN", b"CLUSTERDOWN", b"LOADING", b"BUSY", b"MASTERDOWN", b"READONLY"))

T = TypeVar("T")


def is_transient(error: ErrorReply) -> bool:
    """Whether the command did not run, and may succeed later or on another primary."""
    return (error.code() in TRANSIENT and not is_from_standby(error.message)) or lacks_quorum(error.message)


def scan_page(reply: Reply, node: Address) -> tuple[bytes, list[bytes]]:
    """The cursor and the keys in a reply to SCAN."""
    match reply:
        case [bytes(cursor), list(keys)]:
            return cursor, keys
    raise DataError(f"{node}: unexpected reply to SCAN")


class Interrupted(DataError):
    """A request may or may not have been executed."""


@dataclass(slots=True)
class Request:
    """Commands about one key, or about keys of one slot."""

    db_index: int
    key: bytes
    commands: Sequence[Sequence[Word]]
    replies: Sequence[Reply] = ()  # none if the connection was lost
    asked: Address | None = None  # where an ASK redirection points
    drops: int = 0
    problem: str = ""  # why it has to be sent again; empty once it was answered
    cause: ErrorCause | None = None  # of `problem`

    def error(self) -> ErrorReply | None:
        return next((reply for reply in self.replies if isinstance(reply, ErrorReply)), None)


def unanswered(requests: Sequence[Request], is_repeatable: bool) -> list[Request]:
    """The requests to send again. Raises Interrupted if one of them must not be."""
    requests = [request for request in requests if request.problem]
    for request in requests:
        has_started = request.drops or not all(isinstance(r, ErrorReply) for r in request.replies)
        if request.drops >= DROPS_MAX or (has_started and not is_repeatable):
            raise Interrupted(f"key {key_text(request.key)}: {request.problem}", request.cause)
    return requests


class Pipeline:
    """Requests that were sent together, and whose replies may not have been read yet."""

    def __init__(self, link: RouterLink, count: int) -> None:
        self.link = link
        self.count = count
        self.replies: list[Reply] | None = None

    def wait(self) -> list[Reply] | None:
        """The replies; None if the connection was lost, so that any of the requests may have been executed."""
        while self in self.link.in_flight:
            self.link.receive_oldest()
        return self.replies


class RouterLink:
    """The connection to one node, opened when it is needed."""

    def __init__(self, address: Address, access: Access, connect: Connect) -> None:
        self.address = address
        self.access = access
        self.connect = connect
        self.connection: Connection | None = None
        self.loss: Unreachable | None = None  # how the last exchange failed
        self.db_index = -1
        self.in_flight: deque[Pipeline] = deque()
        self.rejected_versions: set[int] = set()  # RDB versions that RESTORE refused on this connection

    def send(self, db_index: int, data: bytes, count: int) -> Pipeline:
        """Send `count` encoded requests without waiting for their replies."""
        pipeline, connection = Pipeline(self, count), self.connection
        try:
            if (
                connection is None
                or db_index != self.db_index
                or connection.has_new_password()
                or connection.needs_check()
            ):
                connection = self.select(db_index)
                connection.refresh_login()
            connection.send_bytes(data)
        except Unreachable:
            self.close()
        else:
            self.in_flight.append(pipeline)
        return pipeline

    def receive_oldest(self) -> None:
        assert self.connection is not None
        pipeline = self.in_flight.popleft()
        try:
            pipeline.replies = self.connection.receive_many(pipeline.count)
        except Unreachable:
            pass
        finally:
            # Close after an interrupt, or the unread replies would be taken for those of other requests.
            # Also close after an expired login: a new connection logs in again.
            if pipeline.replies is None or any(map(is_expired_login, pipeline.replies[-1:])):
                self.close()

    def open(self) -> Connection:
        """The connection, with no reply pending."""
        while self.in_flight:
            self.receive_oldest()
        if self.connection is not None and self.connection.needs_check():
            with cleanup_on_error(self.close):
                self.connection.check_system()
        if self.connection is None:
            self.connection = self.connect(self.address, self.access)
            self.connection.set_timeout(REPLY_TIMEOUT_S)
            self.db_index = 0
        return self.connection

    def select(self, db_index: int) -> Connection:
        """Select a database. SELECT is never pipelined: if it failed, later commands would use the wrong one."""
        connection = self.open()
        if db_index != self.db_index:
            try:
                connection.call("SELECT", db_index)
            except Refused as error:
                if is_transient(error.error):
                    raise Unreachable(self.address, text_of(error.error.message)) from None
                raise NoDatabase(f"cannot use database {db_index} of {error}") from None
            self.db_index = db_index
        return connection

    def call(self, *words: Word) -> Reply:
        """The reply to a repeatable command. A connection that the server has closed is opened again."""
        drops = 0
        while True:
            try:
                return self.open().call(*words)
            except Unreachable:
                drops += 1 if self.connection else 2
                self.close()
                if drops >= DROPS_MAX:
                    raise

    def close(self) -> None:
        if self.connection is not None:
            self.connection.close()
        self.connection = None
        self.in_flight.clear()
        self.rejected_versions.clear()  # the server may come back with a newer release


class NoDatabase(DataError, NeedsOperator):
    """The server refuses to select a database."""


class Router:
    """Sends everything to one node. With `asks`, ASKING precedes each command, to reach slots that it is importing."""

    wait_limit_s = 5.0

    def __init__(
        self, address: Address, access: Access, connect: Connect = Connection, asks: bool = False
    ) -> None:
        self.access = access
        self.connect = connect
        self.connect_link = connect  # only for `links`: on a standby, each closes its node's previous one
        self.is_parallel = False  # the nodes are asked at the same time, which pays off over a slow link
        self.asks = asks
        self.owners = [address]  # owner of each slot; a single entry outside a cluster
        self.addresses = [address]  # addresses of all primaries
        self.links: dict[Address, RouterLink] = {}
        self.numbered: list[Address] = []  # the owners, each once; empty until a batch needs them
        self.owner_numbers: list[int] = []  # for each slot, its owner's index in `numbered`
        self.clock_readings: dict[Address, tuple[ServerClock, float]] = {}  # each with when to read it again
        self.loading: set[Address] = set()  # the nodes that have just replied LOADING

    def is_cluster(self) -> bool:
        return len(self.owners) > 1

    def owner_of(self, key: bytes) -> Address:
        return self.owners[int(key_slot(key)) if len(self.owners) > 1 else 0]

    def number_owners(self) -> list[int]:
        if not self.numbered:
            self.owner_numbers = []
            numbers: dict[Address, int] = {}
            for _, run in itertools.groupby(self.owners, id):
                owners = list(run)
                self.owner_numbers += [numbers.setdefault(owners[0], len(numbers))] * len(owners)
            self.numbered = list(numbers)
        return self.owner_numbers

    def by_owner(self, keys: list[bytes]) -> dict[Address, list[bytes]]:
        """The keys of each node that owns any."""
        groups = keys_by_node(keys, self.number_owners(), len(self.numbered)) if self.is_cluster() else [keys]
        return self.with_owners(groups)

    def entries_by_owner(self, entries: list[Entry]) -> dict[Address, list[Entry]]:
        if not self.is_cluster():
            return self.with_owners([entries])
        return self.with_owners(entries_by_node(entries, self.number_owners(), len(self.numbered)))

    def with_owners(self, groups: list[list[T]]) -> dict[Address, list[T]]:
        owners = self.numbered if self.is_cluster() else self.owners
        return {address: group for address, group in zip(owners, groups, strict=True) if group}

    def send(self, address: Address, db_index: int, data: bytes, count: int) -> Pipeline:
        """Send encoded requests to a node, and return at once. Nothing is repeated or redirected: `run` does that."""
        return self.link(address).send(db_index, data, count)

    def link(self, address: Address) -> RouterLink:
        if address not in self.links:
            self.links[address] = RouterLink(address, self.access, self.connect_link)
        return self.links[address]

    def clock(self, address: Address) -> ServerClock:
        """A node's clock. While the node is unavailable, its last reading or another node's is used."""
        clock, until_s = self.clock_readings.get(address, (None, 0.0))
        if clock is None or runtime.monotonic() > until_s:
            try:
                self.link(address).open()  # waiting for earlier replies would make the reading imprecise
                clock = read_clock(self.link(address).call)
            except Unreachable, Refused:
                # The caller's own requests wait for the node, or report the failure.
                known = [clock] if clock else [each for each, _ in self.clock_readings.values()]
                clock = min(known or self.on_primaries(lambda link: read_clock(link.call)).values())
            self.clock_readings[address] = clock, runtime.monotonic() + CLOCK_VALID_S
        return clock

    def clocks(self) -> list[ServerClock]:
        return [self.clock(address) for address in self.addresses]

    def now_ms(self, key: bytes) -> int:
        """The time on the node that has this key."""
        return self.clock(self.owner_of(key)).now_ms()

    def refresh(self) -> None:
        """Discover the nodes again. This base class has only one, so it does nothing."""

    def redirect(self, request: Request, error: ErrorReply, origin: Address) -> bool:
        """Record a redirection. Returns whether the error is one to follow."""
        return False

    def retries(self, at_least: int = 1) -> Iterator[float]:
        """`attempts` for the time of a failover, and for as long as a restarted primary loads its data."""
        counters = Counters()

        def has_loaded_more() -> bool:
            loading, self.loading = self.loading, set()
            infos = {address: info_at(address, self.access, self.connect) for address in loading}
            return counters.have_grown(
                {at: info.number("loading_loaded_bytes") for at, info in infos.items() if info}
            )

        return attempts(self.wait_limit_s, PAUSE_S, at_least, has_loaded_more)

    def may_retry(self, address: Address, error: ErrorReply) -> bool:
        if error.code() == b"LOADING":
            self.loading.add(address)
        return is_transient(error)

    def on_primaries(self, action: Callable[[RouterLink], T], at_most: int | None = None) -> dict[Address, T]:
        """Run a repeatable action on every primary, or the first few; waits for a failover if one is down."""
        for waited_s in self.retries():
            if waited_s:
                self.refresh()
            try:
                addresses = self.addresses[:at_most]
                return dict(zip(addresses, self.on_links(action, addresses), strict=True))
            except (Unreachable, Refused) as error:
                if isinstance(error, Refused) and not self.may_retry(error.address, error.error):
                    raise
                self.link(error.address).close()
                failure = error
        raise failure

    def on_links(self, action: Callable[[RouterLink], T], addresses: Sequence[Address]) -> list[T]:
        links = [self.link(address) for address in addresses]
        if self.is_parallel and len(links) > 1:
            return in_parallel(action, links, self.access)
        return [action(link) for link in links]

    def call(self, db_index: int, key: bytes, *words: Word) -> Reply:
        """The reply to one repeatable command. Raises Refused for an error."""
        request = Request(db_index, key, [words])
        self.run_checked([request])
        return request.replies[0]

    def run_checked(self, requests: Sequence[Request], is_repeatable: bool = True) -> None:
        """Like `run`, but raises Refused for the first error."""
        self.run(requests, is_repeatable)
        for request in requests:
            if error := request.error():
                raise Refused(self.owner_of(request.key), error)

    def run(self, requests: Sequence[Request], is_repeatable: bool = True) -> None:
        """Send requests until each has its replies, which may be errors. Raises DataError if one gets none."""
        self.attempt(requests)
        if not (requests := unanswered(requests, is_repeatable)):
            return
        # One slow attempt is not enough to give up.
        for waited_s in self.retries(DROPS_MAX):
            if waited_s:
                self.refresh()
            if waited_s and any(request.drops > 1 for request in requests):
                for request in requests:  # together they may exceed a buffer limit of the server
                    self.attempt([request])
            else:
                self.attempt(requests)
            if not (requests := unanswered(requests, is_repeatable)):
                return
        raise DataError(f"key {key_text(requests[0].key)}: {requests[0].problem}", requests[0].cause)

    def attempt(self, requests: Sequence[Request]) -> None:
        """Send each request once. Those for the same node keep their order."""
        by_node: dict[Address, list[Request]] = {}
        for request in requests:
            by_node.setdefault(request.asked or self.owner_of(request.key), []).append(request)

        def send(link: RouterLink) -> None:
            for db_index, group in itertools.groupby(by_node[link.address], lambda request: request.db_index):
                self.exchange(link, db_index, list(group))

        self.on_links(send, list(by_node))

    def exchange(self, link: RouterLink, db_index: int, requests: list[Request]) -> None:
        # Without a quorum the server would close the connection again, and leave the outcome unknown.
        if link.loss is not None and (outage := lack_of_quorum(link.loss)):
            for request in requests:
                request.replies, request.asked, request.problem = (), None, outage
                request.cause = None
            return
        link.loss = None
        commands: list[Sequence[Word]] = []
        for request in requests:
            for command in request.commands:
                commands += (["ASKING"], command) if self.asks or request.asked else (command,)
        is_sent = False
        try:
            connection = link.select(db_index)
            is_sent = True
            answers = connection.call_each(commands)
            if isinstance(last := answers[-1], ErrorReply) and last.message.startswith(b"ERR Protocol error"):
                raise connection.lost(text_of(last.message))  # the server closes it after this reply
        except Unreachable as error:
            link.close()
            link.loss = error
            for request in requests:
                request.replies, request.asked, request.problem = (), None, str(error)
                request.cause = cause_of(error)
                request.drops += is_sent
            return
        replies = iter(answers)
        for request in requests:
            request.replies = []
            for _ in request.commands:
                asking = next(replies) if self.asks or request.asked else None
                reply = next(replies)
                is_cause = isinstance(asking, ErrorReply) and isinstance(reply, ErrorReply)
                request.replies.append(asking if is_cause else reply)
            request.asked, request.problem = None, ""
            refusal = request.error()
            if refusal and (
                self.may_retry(link.address, refusal) or self.redirect(request, refusal, link.address)
            ):
                request.problem = f"{link.address}: {text_of(refusal.message)}"
                request.cause = reply_cause(refusal.message)

    def close(self) -> None:
        for link in self.links.values():
            link.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class SystemRouter(Router):
    """Sends to the primaries of a server, a replication group or a cluster, and never to another system."""

    wait_limit_s = WAIT_LIMIT_S

    def __init__(self, target: Target, connect: Connect = Connection, system: System | None = None) -> None:
        """`system` saves the discovery, if another router of this target has just made it."""
        self.target = target = tracked(target, system=system)
        super().__init__(target.seeds[0], target.access, connect)
        self.adopt(system or discover(target, connect))
        self.failover_check = FailoverCheck(target, self.system, connect)
        shards = data_shards(self.system) if self.is_cluster() and system is None else []
        in_parallel(
            lambda shard: own_entry(shard.primary, self.system, self.access, connect), shards, self.access
        )

    def adopt(self, system: System) -> None:
        check_coverage(system)
        primaries = [shard.primary for shard in data_shards(system)]
        if primaries[0].role != "primary":
            raise DataError(f"{primaries[0].address} is a replica, and its primary cannot be reached")
        self.system = system
        self.numbered = []
        self.addresses = [node.address for node in primaries]
        self.owners = self.addresses[:1] * (SLOT_COUNT if system.kind == "cluster" else 1)
        for node in primaries:
            for first, last in node.slots:
                self.owners[first : last + 1] = [node.address] * (last + 1 - first)

    def adopt_latest(self) -> None:
        # In the middle of a failover the old map stays; the caller has a deadline, and reports its own error.
        with contextlib.suppress(DataError):
            self.adopt(tracker_of(self.target).system)

    def refresh(self) -> None:
        tracker_of(self.target).refresh(self.connect)
        self.adopt_latest()

    def settle(self, waits: bool = True) -> None:
        """Refresh once no failover is in progress. Raises FailoverInProgress."""
        self.failover_check.settle(waits)
        self.adopt_latest()

    def redirect(self, request: Request, error: ErrorReply, origin: Address) -> bool:
        if error.code() not in (b"MOVED", b"ASK") or not self.is_cluster():
            return False
        host, _, port = text_of(error.message).rpartition(" ")[2].rpartition(":")
        address = address_in(host.strip("?") or origin.host, port)
        if address is None:
            return False
        if error.code() == b"ASK":
            request.asked = address
        else:
            self.owners[int(key_slot(request.key))] = address
            self.numbered = []
        return True
