"""The data set that is browsed: its servers, the connections to them, and the limit on the scan rate.

Every view reads from a server; `snapshots.py` loads a file or a backup into a temporary one. A router
(`ops/data/router.py`) holds the connections, and sends each command to the primary that owns its key.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial
from typing import Any, Final

from gossamer.ops.browse.connections import ClippingConnection
from gossamer.ops.browse.text import BrowseError, Document
from gossamer.ops.common import runtime
from gossamer.ops.common.client import Connection, Refused, Reply, Unreachable, Word, unless_denied
from gossamer.ops.common.discovery import Connect, DiscoveredNode, Shard, System, discover, read_cluster
from gossamer.ops.common.inquiries import databases_of, info_of
from gossamer.ops.common.reports import NO_INFO, Info
from gossamer.ops.common.targets import Access, Address, Target
from gossamer.ops.data.dataset import DataError, now_ms
from gossamer.ops.data.live_source import named_replica
from gossamer.ops.data.replica_target import replica_refusal
from gossamer.ops.data.router import Request, Router, SystemRouter
from gossamer.ops.topology.failover_check import FailoverCheck, FailoverInProgress
from gossamer.ops.topology.tracking import tracked, tracker_of
from gossamer.resp.reply_reader import ErrorReply

ROUTERS_MAX: Final = 6
WAIT_LIMIT_S: Final = 15.0
DISCOVERY_PERIOD_S: Final = 5.0
FAILURES: Final = (BrowseError, DataError, Refused, Unreachable)


def system_of(target: Target, connect: Connect) -> System:
    """The system of a target, also for a user who may not run INFO."""
    try:
        return discover(target, connect)
    except Refused as error:
        if not error.is_denial() or target.sentinel_name:
            raise
        address = error.address
    with connect(address, target.access) as connection, unless_denied():
        return read_cluster(connection)
    return System("single", [Shard(DiscoveredNode(address))])


def info_if_allowed(connection: Connection, section: str) -> Info:
    with unless_denied():
        return info_of(connection, section)
    return NO_INFO


def databases_if_allowed(connection: Connection) -> dict[int, int] | None:
    with unless_denied():
        return databases_of(connection)
    return None


class DataSource:
    """A live system, or the temporary server of a snapshot. Any number of threads may use it."""

    target: Target
    failover_check: FailoverCheck

    def __init__(self, name: str, kind: str, scan_rate: int) -> None:
        self.name = name
        self.kind = kind  # "live", "file", "backup" or "directory"
        self.scan_rate = scan_rate
        self.frozen_ms = 0  # the time of a snapshot
        self.loaded_keys = 0
        self.loaded_share: float | None = None
        self.is_ready = False
        self.error = ""  # why a snapshot could not be loaded
        self.refusal = ""  # why nothing may be changed, although --allow-actions was given
        self.notes: list[str] = []
        self.server = ""  # product and version
        self.destination = name  # how a confirmation names the servers
        self.lock = runtime.new_lock()
        self.closed = runtime.new_event()
        self.next_scan_s = 0.0
        self.idle: list[SourceRouter] = []
        self.free = runtime.new_semaphore(ROUTERS_MAX)

    def attach(self, target: Target) -> None:
        """Find the servers. Raises Unreachable and Refused."""
        self.target = target = tracked(target, system_of)
        discover(target)
        if self.system.kind == "replication" and named_replica(target, self.system):
            self.notes.append(f"{target} is a replica; the keys shown are those of its primary.")
            self.destination = f"the primary of {self.name}"
        elif target.sentinel_name and not target.name:
            self.destination = f"{target.sentinel_name} (Sentinel {self.name})"
        elif self.system.kind == "cluster":
            self.destination = f"the cluster of {self.name}"
        self.failover_check = FailoverCheck(target, self.system, Connection)
        if not target.read_only and (refusal := replica_refusal(self.failover_check)):
            self.target = replace(target, access=replace(target.access, read_only=True))
            self.refusal = f"This page is read-only: {refusal}."
            self.notes.append(self.refusal)
        with suppress(Unreachable), Connection(self.system.shards[0].primary.address, target.access) as first:
            fields = info_if_allowed(first, "server")
            for product in ("gossamer", "valkey", "redis"):
                if not self.server and (version := fields.get(f"{product}_version")):
                    self.server = f"{product.title()} {version}"
        self.process = self.system.primary_process  # that the last change went to
        if self.system.kind != "single":
            keep_current = partial(tracker_of(target).keep_current, self.closed, DISCOVERY_PERIOD_S)
            runtime.new_thread(target=keep_current, name="discovery", daemon=True).start()
        self.is_ready = True

    @property
    def system(self) -> System:
        return tracker_of(self.target).system

    def check_ready(self) -> None:
        if not self.is_ready:
            raise BrowseError(self.error or f"{self.name} is still being loaded.")

    def is_writable(self) -> bool:
        return self.is_ready and not self.target.read_only

    def check_writable(self) -> None:
        if self.kind != "live":
            raise BrowseError("Files and backups are never changed.")
        if not self.is_writable():
            raise BrowseError(
                self.refusal or "This page is read-only: it was started without --allow-actions."
            )

    @contextmanager
    def changing(self) -> Iterator[None]:
        """Check that a change is allowed, and that it went to the current primaries."""
        self.check_writable()
        try:
            before = self.failover_check.primaries(waits=False)
        except FailoverInProgress as error:
            raise BrowseError(f"Nothing was written, because {error}. Try again.") from None
        last, self.process = self.process, self.system.primary_process or self.process
        if self.system.kind == "single" and last and self.process.has_restarted_since(last):
            raise BrowseError(
                f"Nothing was written, because {self.name} has restarted, or another server has taken its address. "
                "Check the data, and try again."
            )
        yield
        if reason := self.failover_check.failover_since(before):
            raise BrowseError(f"The change may have been lost, because {reason}. Check the data.")

    def is_gossamer(self) -> bool:
        return self.server.startswith("Gossamer")

    def database_of_indexes(self, db_index: int) -> int:
        """Where the keys of a search index are, for a client in `db_index`. Only Valkey indexes other databases."""
        return db_index if self.server.startswith("Valkey") else 0

    def now_ms(self) -> int:
        return self.frozen_ms or now_ms()

    def scan_delay_s(self, keys: int) -> float:
        """Count examined keys against the rate that all scans share. Returns how long to pause."""
        with self.lock:
            now_s = runtime.monotonic()
            self.next_scan_s = max(self.next_scan_s, now_s - 0.1) + keys / self.scan_rate
            return max(self.next_scan_s - now_s, 0)

    @contextmanager
    def router(self) -> Iterator[SourceRouter]:
        """Borrow a router from a small pool. It keeps only the beginning of long replies (connections.py)."""
        self.check_ready()
        if not self.free.acquire(timeout=WAIT_LIMIT_S):
            raise BrowseError("Too many requests are waiting for the server.")
        try:
            with self.lock:
                router = self.idle.pop() if self.idle else None
            router = router or SourceRouter(self, ClippingConnection)
            try:
                if router.system is not self.system:
                    router.adopt_latest()
                yield router
            except BaseException as error:
                if not isinstance(error, BrowseError | Refused):
                    router.close()  # a reply may be pending
                raise
            finally:
                with self.lock:
                    self.idle.append(router)
        finally:
            self.free.release()

    @contextmanager
    def key(self, db_index: int, name: bytes) -> Iterator[Key]:
        with self.router() as router:
            yield Key(router, db_index, name)

    def description(self) -> Document:
        found: Document = {
            "name": self.name,
            "destination": self.destination,
            "kind": self.kind,
            "ready": self.is_ready,
            "error": self.error,
            "notes": self.notes,
            "frozen_ms": self.frozen_ms,
            "loaded_keys": self.loaded_keys,
            "loaded_share": self.loaded_share,
            "writable": self.is_writable(),
        }
        if self.is_ready:
            database = self.target.database if self.target.names_database else None
            shards = sum(bool(shard.primary.slots) for shard in self.system.shards)
            found.update(topology=self.system.kind, shards=shards, server=self.server, database=database)
            found["group"] = self.system.sentinel_name
        return found

    def close(self) -> None:
        self.closed.set()
        for router in self.idle:
            router.close()


class SourceRouter(SystemRouter):
    """A router that shares the topology of its source, and whose reads leave the LRU and LFU data unchanged."""

    wait_limit_s = WAIT_LIMIT_S

    def __init__(self, source: DataSource, connect: Connect = Connection, trusted: bool = False) -> None:
        """`trusted` skips the read-only guard's parsing of each request, for a caller that sends only fixed reads."""

        def connect_without_touch(connect: Connect, address: Address, access: Access) -> Connection:
            connection = connect(address, access)
            with suppress(Refused):  # before Redis 7.2, or denied
                connection.call("CLIENT", "NO-TOUCH", "ON")
            return connection

        access = replace(source.target.access, read_only=False) if trusted else source.target.access
        Router.__init__(self, source.target.seeds[0], access, partial(connect_without_touch, Connection))
        self.connect_link = partial(connect_without_touch, connect)
        self.source, self.target, self.failover_check = source, source.target, source.failover_check
        self.problem = ""  # why requests are being repeated, such as CLUSTERDOWN; read by other threads
        self.adopt(source.system)

    def attempt(self, requests: Sequence[Request]) -> None:
        super().attempt(requests)
        self.problem = next((request.problem for request in requests if request.problem), "")

    def run(self, requests: Sequence[Request], is_repeatable: bool = True) -> None:
        try:
            super().run(requests, is_repeatable)
        finally:
            self.problem = ""


class Key:
    """One key, with methods that send it commands. By default these must be safe to retry."""

    def __init__(self, router: SourceRouter, db_index: int, name: bytes) -> None:
        self.router = router
        self.db_index = db_index
        self.name = name

    def call(self, command: str, *arguments: Word) -> Any:
        """The reply to `command key arguments`; the command may have two words. Raises Refused."""
        return self.router.call(self.db_index, self.name, *command.split(), self.name, *arguments)

    def call_if_available(self, command: str, *arguments: Word) -> Any:
        """Like `call`, but returns None if the server lacks the command or denies it."""
        with unless_denied():
            return self.call(command, *arguments)
        return None

    def call_each(self, commands: Sequence[Sequence[Word]], is_repeatable: bool = True) -> list[Any]:
        """Send commands as given, without inserting the key, and return the replies. Raises Refused for an error."""
        if not commands:
            return []
        request = Request(self.db_index, self.name, commands)
        self.router.run([request], is_repeatable)
        return checked(self.router.owner_of(self.name), request.replies)

    def type(self) -> str:
        return str(self.call("TYPE").decode("latin-1"))


def checked(address: Address, replies: Sequence[Reply]) -> list[Any]:
    for reply in replies:
        if isinstance(reply, ErrorReply):
            raise Refused(address, reply)
    return list(replies)
