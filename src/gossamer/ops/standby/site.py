"""One site of a pair: reads and writes its records (records.py) and role marks (marks.py), and decides which process
may change it.

Fencing: a process names each connection through which it changes the site, and then checks that the site's state still
has the owner that it expects. A new owner stores its token first, and then kills all connections with other names.
So an old process either has its connection closed by the server, or sees the new owner before it sends anything.
If the records are lost, a role mark of a later generation stops it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from contextlib import closing, suppress
from dataclasses import replace
from typing import Final

from gossamer.ops.common import runtime
from gossamer.ops.common.acl_saving import Reading
from gossamer.ops.common.client import Connection, Refused, Unreachable, Word, text_of
from gossamer.ops.common.discovery import System
from gossamer.ops.common.inquiries import info_of
from gossamer.ops.common.parallel import in_parallel
from gossamer.ops.common.suppress import cleanup_on_error
from gossamer.ops.common.targets import Access, Address
from gossamer.ops.data.dataset import DataError
from gossamer.ops.data.destination import InfoSnapshot
from gossamer.ops.data.router import Request, SystemRouter
from gossamer.ops.sampling.client_list import STANDBY_CLIENT, client_fields
from gossamer.ops.standby.full_memory import write_record, write_records
from gossamer.ops.standby.logins import SET_AT_RUN_TIME, rewrite_warnings
from gossamer.ops.standby.marks import (
    combined,
    is_later,
    is_same,
    latest,
    mark_of,
    needs_mark,
    state_in,
)
from gossamer.ops.standby.protection import NodeProtection, WriteProtection, admit
from gossamer.ops.standby.records import (
    ACTIVE,
    ANCHOR,
    STANDBY,
    STATE_PREFIX,
    Heartbeat,
    Record,
    SiteState,
    encode_slots,
    placement,
    record_key,
)
from gossamer.ops.standby.watch import RoleWatch
from gossamer.ops.topology.tracking import tracker_of

CLIENT_PREFIX: Final = STANDBY_CLIENT
OWNER_TIMEOUT_MS: Final = 3000
STALLED_MS: Final = 10_000  # the timeout where a mistake costs more: for a switchover, and for the status
REPLICA_WAIT_MS: Final = 300
REPLICA_TIMEOUT_S: Final = 1.0


class Superseded(Exception):
    """Another process has taken the site over."""

    def __init__(self, site: Site) -> None:
        super().__init__(f"another `gossamer standby` command has taken {site} over")


class StandbyChanged(Exception):
    """A node of the standby may lack writes that it has acknowledged."""


def new_token() -> str:
    return runtime.token_hex(8)


def clients_in(reply: object) -> list[dict[str, str]]:
    return [client_fields(line) for line in text_of(reply).splitlines() if line.strip()]


def nodes_of(system: System) -> list[Address]:
    known = [node.address for node in system.nodes() if not node.flags & {"handshake", "noaddr"}]
    return list(dict.fromkeys([*known, *system.quorum_members]))


def primary_names(system: System) -> list[str]:
    """Empty if no failover can take a site's state back."""
    if system.quorum_members or not any(shard.replicas for shard in system.shards):
        return []
    return [shard.primary.node_id or str(shard.primary.address) for shard in system.shards]


class Site:
    """Any thread may use it. `state` and `records` are those of the last `read`, and `marked` of `read_marks`."""

    def __init__(self, router: SystemRouter, watch: RoleWatch | None = None) -> None:
        self.watch = watch or RoleWatch()
        self.router = router
        self.target = router.target
        self.lock = runtime.new_rlock()
        self.token = new_token()  # of this process
        self.state: SiteState | None = None
        self.marked: SiteState | None = None  # the latest role mark of any node
        self.records: dict[int, Record] = {}  # by slot; those that exist
        self.slots = [ANCHOR]  # where the records should be
        self.expected_owner = ""
        self.followed: list[
            SiteState
        ] = []  # those of the anchor, which may be older than those of other shards
        self.checked_s = self.read_s = 0.0
        self.had_state = False  # at that check
        self.run_ids: dict[Address, str | None] = {}  # of the primaries, at the last `claim`
        self.stored_protection: set[Address] = set()  # those of them whose files had the protection
        self.protection = WriteProtection(self.target.access, self.connect_fenced)
        self.protection.accepts_mark = self.accepts_mark
        self.inspector = WriteProtection(self.target.access, self.connect_briefly, reads_config=False)

    def __str__(self) -> str:
        """The site as a command line can name it, without a login."""
        target = self.target
        if target.sentinel_name and not target.name:
            return f"{'sentinels' if target.access.tls else 'sentinel'}://{target}/{target.sentinel_name}"
        return str(target)

    @property
    def known_state(self) -> SiteState:
        assert self.state is not None
        return self.state

    def new_router(self, connect_link: Callable[[Address, Access], Connection] = Connection) -> SystemRouter:
        router = SystemRouter(self.target, system=self.router.system)
        router.connect_link, router.is_parallel = connect_link, True
        return router

    def nodes(self) -> list[Address]:
        return nodes_of(self.router.system)

    def addresses(self) -> list[str]:
        """The seeds and the primaries, by which the other site recognizes this one."""
        return sorted({str(each) for each in (*self.target.seeds, *self.router.addresses)})

    def live_nodes(self) -> list[Address]:
        """Without the replicas that the system knows to be down, whose timeouts would delay a change of roles."""
        nodes = self.router.system.nodes()
        replicas = [node.address for node in nodes if node.is_connected and not node.is_failing()]
        return list(dict.fromkeys([*self.router.addresses, *replicas]))

    def refresh(self) -> None:
        with self.lock:
            self.router.refresh()

    def adopt_topology(self) -> None:
        """Use the last discovery of any thread."""
        with self.lock:
            self.router.adopt(tracker_of(self.target).system)

    def now_ms(self) -> int:
        with self.lock:
            return self.router.now_ms(record_key(ANCHOR))

    def read_ms(self) -> int:
        """The site's time at the last `read`."""
        return self.now_ms() - int((runtime.monotonic() - self.read_s) * 1000)

    def key_count(self) -> int:
        """Without the records of the last `read`."""
        with self.lock:
            return max(InfoSnapshot(self.router).key_count() - len(self.records), 0)

    # -- reading --------------------------------------------------------------------------------------------

    def fetch(self, slots: Iterable[int]) -> dict[int, Record]:
        requests = {slot: Request(0, record_key(slot), [("HGETALL", record_key(slot))]) for slot in slots}
        with self.lock:
            self.router.run_checked(list(requests.values()))
        replies = {slot: request.replies[0] for slot, request in requests.items()}
        return {
            slot: Record(dict(zip(reply[::2], reply[1::2], strict=True)))
            for slot, reply in replies.items()
            if isinstance(reply, list) and reply
        }

    def read(self) -> SiteState | None:
        with self.lock:
            seen = self.watch.active
            asked = set(self.slots) if self.state else {ANCHOR}
            records = self.fetch(asked)
            self.read_s = runtime.monotonic()
            if not records and self.router.is_cluster():  # the anchor's shard may have lost its data
                asked = {last for node in self.router.system.nodes() for _, last in node.slots}
                records = self.fetch(asked)
            while listed := {slot for record in records.values() for slot in record.slots()} - asked:
                asked |= listed
                records |= self.fetch(listed)
            self.records = records
            self.state = combined(self.recorded(), self.marked)
            self.observe(seen)
            self.slots = sorted({ANCHOR, *next((each.slots() for _, each in sorted(records.items())), [])})
            return self.state

    def observe(self, seen: SiteState | None) -> None:
        """A promotion that this process saw before the last `read` counts like a role mark."""
        if self.state is None:
            return
        if seen and seen.pair == self.state.pair and seen.generation > self.state.generation:
            self.marked = state_in(mark_of(seen))
            self.state = combined(self.recorded(), self.marked)
        if self.watch.active is seen:  # or another thread has a later result
            self.watch.active = self.state if self.known_state.role == ACTIVE else None
        if self.known_state.role != STANDBY:
            self.watch.watch({})

    def recorded(self) -> SiteState | None:
        states = [state for record in self.records.values() for state in record.states()]
        return max(states, key=lambda state: state.version, default=None)

    def read_marks(self, asks_all: bool = False) -> SiteState | None:
        """Like `read`, but also asks every node for its role mark. Raises Unreachable if a primary gives none."""
        with self.lock:
            self.read()  # it waits for a failover
            nodes = self.nodes() if asks_all else self.live_nodes()
            for address, node in self.inspector.read(nodes).items():
                if address in self.router.addresses:
                    raise Unreachable(address, node.problem, cause=node.cause)
            return self.adopt_marks(self.inspector)

    def adopt_marks(self, protection: WriteProtection) -> SiteState | None:
        """Use marks that were read after the records. A later one may only mean that those have changed since."""
        self.marked = latest(map(state_in, filter(None, protection.marks(self.live_nodes()).values())))
        return self.state if combined(self.recorded(), self.marked) == self.state else self.read()

    def anchor(self) -> Record:
        return self.records.get(ANCHOR, Record({}))

    def slots_with_role(self) -> set[int]:
        """Without records from an earlier generation, and those that a report has created again without a state."""
        now = self.state and (self.state.pair, self.state.generation)
        return {
            slot
            for slot, record in self.records.items()
            if any((state.pair, state.generation) == now for state in record.states())
        }

    def has_lost_records(self) -> bool:
        """Whether at most the marks have the role: the keys were flushed, evicted, or loaded from an older snapshot."""
        return not self.slots_with_role()

    def client_name(self, client_id: int) -> str:
        """The name of a connection to the anchor's node; empty if it is closed."""
        with self.lock:
            clients = clients_in(self.router.call(0, record_key(ANCHOR), "CLIENT", "LIST", "ID", client_id))
        return clients[0].get("name", "") if clients else ""

    def reporter_name(self) -> str:
        """The name of the connection on which a running copy reports to this active site; empty if there is none."""
        reporter = self.anchor().values.get(b"reporter", b"")
        name = self.client_name(int(reporter)) if reporter.isdigit() else ""
        return name if name.startswith(CLIENT_PREFIX) else ""

    def owner_heartbeat(self) -> Heartbeat | None:
        """The record keeps the heartbeat of an earlier owner until the new one sends its first."""
        heartbeat = self.anchor().heartbeat()
        return heartbeat if heartbeat and self.state and heartbeat.owner == self.state.owner else None

    def has_live_owner(self, timeout_ms: int = OWNER_TIMEOUT_MS) -> bool:
        """Whether a process is copying into this site. One that has ended is noticed at once, by its connection."""
        if self.state is None:
            return False
        heartbeat = self.owner_heartbeat()
        if heartbeat is None:
            return abs(self.read_ms() - self.state.claimed_ms) < timeout_ms
        if abs(self.read_ms() - heartbeat.at_ms) >= (STALLED_MS if heartbeat.is_switching else timeout_ms):
            return False
        try:
            return self.client_name(heartbeat.client_id).startswith(CLIENT_PREFIX + heartbeat.owner)
        except Refused:  # then the heartbeat's age is the only evidence
            return True

    def has_silent_switchover(self) -> bool:
        """Whether a switchover owns this site and is connected, but its heartbeat is too old."""
        heartbeat = self.owner_heartbeat()
        if heartbeat is None or not heartbeat.is_switching:
            return False
        return abs(self.read_ms() - heartbeat.at_ms) >= STALLED_MS and self.is_owner_connected()

    def clients(self) -> list[dict[str, str]]:
        """Of the anchor's node."""
        with self.lock:
            return clients_in(self.router.call(0, record_key(ANCHOR), "CLIENT", "LIST", "TYPE", "normal"))

    def is_owner_connected(self) -> bool:
        return any(each.get("name") == CLIENT_PREFIX + self.known_state.owner for each in self.clients())

    # -- fencing --------------------------------------------------------------------------------------------

    def follow_owner(self) -> None:
        """Allow changes for as long as the owner of the last `read` stays."""
        self.expected_owner = self.state.owner if self.state else ""
        self.followed = self.anchor().states()

    def read_as_owner(self) -> None:
        """Like `read`. Raises Superseded unless the records name this process."""
        if self.read() is None or self.known_state.owner != self.token:
            raise Superseded(self)

    def check_owner(self) -> None:
        """Raises Superseded. A flush may have removed the state, which changes no owner."""
        called_s = runtime.monotonic()
        with self.lock:
            if self.checked_s > called_s:  # threads that waited here together need only one request
                return
            began_s = runtime.monotonic()
            states = [state for record in self.fetch([ANCHOR]).values() for state in record.states()]
            last = max(states, key=lambda state: state.version, default=None)
            if last and last.owner != self.expected_owner and last not in self.followed:
                raise Superseded(self)
            self.checked_s, self.had_state = began_s, bool(states)

    def accepts_mark(self, address: Address, mark: str) -> bool:
        """Whether this process knows the generation that a node has. Raises Superseded for a primary."""
        if not mark:
            return True
        found, known = state_in(mark), self.state
        if known and (
            (found.pair, found.generation) == (known.pair, known.generation) or not is_later(found, known)
        ):
            return True
        if address in self.router.addresses:
            raise Superseded(self)
        return False

    def connect_briefly(self, address: Address, access: Access) -> Connection:
        """A replica that does not answer must not delay a change of roles."""
        if address in self.router.addresses:
            return Connection(address, access)
        return Connection(address, access, REPLICA_TIMEOUT_S)

    def connect_fenced(self, address: Address, access: Access) -> Connection:
        connection = Connection(address, access)
        with cleanup_on_error(connection.close):
            connection.call("CLIENT", "SETNAME", CLIENT_PREFIX + self.token)
            self.check_owner()
        return connection

    def connect_reporter(self, address: Address, access: Access) -> Connection:
        """A fenced connection to a site that has its role. Without that, another server may have taken the address."""
        connection = self.connect_fenced(address, access)
        if not self.had_state:
            connection.close()
            raise DataError("it has no record of its role")
        return connection

    def connect_writer(self, address: Address, access: Access) -> Connection:
        """A fenced connection that may write while applications may not."""
        if (state := self.state) and state.role == ACTIVE:  # it would bring back the user that `open` deletes
            raise Superseded(self)
        connection = self.connect_fenced(address, access)
        with cleanup_on_error(connection.close):
            if not self.had_state:  # it may also have been promoted, and then flushed
                raise StandbyChanged(f"{self} has lost its role")
            admit(connection)
        return connection

    def set_admitted(self, is_admitted: bool, processes: set[str | None] | None = None) -> None:
        """Choose whether `router` may write to protected nodes. The state's versions fence it.

        With the run IDs of the primaries, it refuses any other: that may lack what the earlier steps have done.
        """

        def connect(address: Address, access: Access) -> Connection:
            connection = Connection(address, access)
            with cleanup_on_error(connection.close):
                is_primary = address in self.router.addresses
                if processes and is_primary and info_of(connection, "server").run_id not in processes:
                    raise StandbyChanged(f"{address} has restarted or taken over, which ends this attempt")
                if is_admitted:
                    admit(connection)
            return connection

        with self.lock:
            self.router.close()
            self.router.links.clear()
            self.router.connect_link = connect

    def claim(self, state: SiteState, beats: bool = False, admits: bool = False) -> None:
        """Store a state with this process as the owner, and close the connections of all others.

        Raises Superseded if the state has changed since `read`. Afterwards `records` are final. `beats`: heartbeats
        follow. `admits`: the site will be protected. Otherwise, the users of an active site are left alone.
        """
        self.follow_owner()
        nodes = self.protection.unlock(self.router.addresses)
        readings = [self.protection.readings[at] for at, node in nodes.items() if node.is_protected is False]
        is_restricted = any(node.is_protected for node in nodes.values()) or any(
            each.has_traces() for each in readings
        )
        self.run_ids = {at: each.info.run_id for at, each in self.protection.readings.items() if at in nodes}
        self.stored_protection = {
            at for at, node in nodes.items() if node.is_protected and not node.restart_warning
        }
        self.set_admitted(state.role != ACTIVE or admits or is_restricted, set(self.run_ids.values()))
        run_id = self.run_ids.get(self.router.owners[ANCHOR]) or ""
        state = replace(state, owner=self.token, claimed_ms=self.now_ms() if beats else 0, run_id=run_id)
        self.write(state)
        in_parallel(self.kill_others, self.live_nodes(), self.target.access)
        if self.read() is None or self.known_state.version < state.version:
            self.write(state)  # the old owner was applying a flush
        elif self.known_state.owner != self.token:
            raise Superseded(self)
        self.renew_marks()

    def kill_others(self, address: Address) -> None:
        is_primary = address in self.router.addresses
        try:
            with self.connect_briefly(address, self.target.access) as connection:
                for client in clients_in(connection.call("CLIENT", "LIST", "TYPE", "normal")):
                    name = client.get("name", "")
                    if name.startswith(CLIENT_PREFIX) and not name.startswith(CLIENT_PREFIX + self.token):
                        connection.call("CLIENT", "KILL", "ID", client["id"])
        except Unreachable, Refused:
            if is_primary:  # a replica takes no writes
                raise

    # -- writing --------------------------------------------------------------------------------------------

    def write(self, state: SiteState, removes: Sequence[bytes] = ()) -> None:
        """Store the next version of the state, and remove these fields. Raises Superseded."""
        with self.lock:
            state.version = (self.state.version if self.state else 0) + 1
            key, text = record_key(ANCHOR), state.encode()
            request = Request(0, key, [("HSETNX", key, state.field_name(), text), ("HGETALL", key)])
            write_records(self.router, [request])
            values = request.replies[1]
            assert isinstance(values, list)
            record = Record(dict(zip(values[::2], values[1::2], strict=True)))
            if max(record.states(), key=lambda each: each.version) != state:
                raise Superseded(self)
            self.state, self.expected_owner, self.followed = replace(state), state.owner, []
            self.records[ANCHOR] = record
            self.spread(removes)

    def spread(self, removes: Sequence[bytes] = ()) -> None:
        """Give every shard a record with the current state, and wait a moment for its replicas."""
        with self.lock:
            state, slots = self.known_state, placement(self.slots, self.router)
            requests = []
            for slot in slots:
                key = record_key(slot)
                fields = self.records.get(slot, Record({})).values
                older = [
                    name for name in fields if name.startswith(STATE_PREFIX) and name != state.field_name()
                ]
                commands: list[Sequence[Word]] = [
                    ("HSET", key, "slots", encode_slots(slots), state.field_name(), state.encode())
                ]
                commands += [("HDEL", key, *older, *removes)] if older or removes else []
                requests.append(Request(0, key, commands))
            requests += [
                Request(0, key, [("DEL", key)]) for key in map(record_key, self.records.keys() - slots)
            ]
            write_records(self.router, requests)
            self.slots = slots
            self.wait_for_replicas()

    def wait_for_replicas(self) -> None:
        """Narrow the time in which a failover can lose what `router` has just written. A quorum has it already."""
        system = self.router.system
        counts = {
            shard.primary.address: sum(node.is_connected and not node.is_failing() for node in shard.replicas)
            for shard in system.shards
            if shard.primary.address in self.router.addresses and not system.quorum_members
        }
        with self.lock, suppress(Unreachable, Refused):
            self.router.on_links(
                lambda link: link.call("WAIT", counts[link.address], REPLICA_WAIT_MS),
                [address for address, count in counts.items() if count],
            )

    def set_fields(self, slots: Iterable[int], *words: Word) -> None:
        requests = [Request(0, key, [("HSET", key, *words)]) for key in map(record_key, slots)]
        with self.lock:
            write_records(self.router, requests)

    def current_mark(self) -> str:
        """It stays the same while only the owner changes, so that the nodes need not write their files."""
        with self.lock:
            if self.marked is None or not is_same(self.marked, self.known_state):
                self.marked = state_in(mark_of(self.known_state))
            return mark_of(self.marked)

    def renew_marks(self) -> None:
        """Give the state to the nodes that were last seen without it. `durability.py` reports where that fails."""
        if self.state is not None and needs_mark(self.state):
            nodes, mark = self.nodes(), self.current_mark()
            seen = self.inspector.marks(nodes) | self.protection.marks(nodes)
            outdated = [
                address
                for address, found in seen.items()
                if found != mark and not (found and is_later(state_in(found), self.known_state))
            ]
            self.protection.mark(outdated, mark)

    # -- write protection -----------------------------------------------------------------------------------

    def new_rewrite_warnings(self, readings: dict[Address, Reading]) -> list[str]:
        """For nodes whose users the tool saves. A process names each once."""
        new = {address: each for address, each in readings.items() if address not in self.watch.rewritten}
        self.watch.rewritten.update(new)
        return rewrite_warnings(new, SET_AT_RUN_TIME)

    def is_protected(self) -> bool:
        """Whether any primary refuses applications' writes."""
        self.follow_owner()
        return any(node.is_protected for node in self.protection.inspect(self.router.addresses).values())

    def record_if_writable(self) -> None:
        """Before a standby is protected again: the next copy must save what applications may have written."""
        nodes = self.protection.inspect(self.router.addresses)
        if any(node.is_protected is False for node in nodes.values()):
            report = replace(self.anchor().report(), needs_audit=True)
            with self.lock:
                write_record(self.router, record_key(ANCHOR), "report", report.encode())

    def open(self, nodes: Sequence[Address]) -> None:
        """Let applications write. Raises DataError unless every primary is seen to allow it."""
        self.renew_marks()
        self.require(self.protection.unprotect(nodes), False, "does not accept writes")
        self.set_admitted(False)

    def confirm_open(self) -> None:
        """Raise DataError if a restart or a failover has undone what this process has just done."""
        generation = self.known_state.generation
        with closing(Site(self.new_router())) as now:
            now.refresh()
            state = now.read_marks()
            if state is None or (state.role, state.generation) != (ACTIVE, generation) or now.is_protected():
                raise DataError(f"{self} has restarted or failed over meanwhile; run the same command again")

    def require(self, nodes: dict[Address, NodeProtection], is_protected: bool, failure: str) -> None:
        """Raise DataError unless all primaries, and all replicas that answer, are in this state."""
        for address, node in nodes.items():
            is_excused = node.is_protected is None and address not in self.router.addresses
            if node.is_protected is not is_protected and not is_excused:
                raise DataError(f"{address} {failure}: {node.problem}", node.cause)

    def close(self) -> None:
        self.protection.close()
        self.inspector.close()
        self.router.close()
