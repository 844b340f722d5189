"""Keeps a primary that restarts with less data from overwriting its replicas.

Owns the evidence: what the replicas report, and the time that they have. It turns that into the events of
start_states.py. A cluster node always protects the replicas that it had when it stopped; `safe-start-guard` protects
any replica, in any topology. A server is "guarded" if it has that directive on. Its "copy" is a summary of its data
set: key count and replication history (base/copies.py).

Invariant: a primary that has served a client's write since its start never becomes outdated. A replica that then
reports more data is overwritten, as in Redis. A guarded primary refuses it instead, which INFO shows as a conflict.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, final

from mypy_extensions import i64

from gossamer.base.copies import BEHIND, CONTINUES, UNRELATED, Copy, objection, relation
from gossamer.base.errors import CommandError
from gossamer.base.event_log import EventLog
from gossamer.commands.table import WRITE
from gossamer.engine.clients.pausing import BY_SAFE_START
from gossamer.engine.engine import Engine
from gossamer.engine.observation.info_values import InfoFields
from gossamer.engine.server_flags import SERVER_GUARDED, SERVER_LOADING, SERVER_OUTDATED
from gossamer.replication.history import REASSIGNED, History, decode, encode, sync_refusal
from gossamer.replication.position import OFFSET_MAX, is_replication_id
from gossamer.replication.replica import Replica
from gossamer.replication.start_states import (
    CLUSTER_START,
    CONFIRMED,
    DECISION,
    DELAYS_SYNCS,
    DELAYS_WRITES,
    GUARDED_START,
    KEEPS_CLUSTER_DOWN,
    KEEPS_SLOTS,
    REFUSES_WRITES,
    REPLICA_AHEAD,
    REPLICA_GONE,
    REPORT_MISSING,
    STATES,
    STEPS_DOWN,
    WAIT_OVER,
    WRITTEN,
)
from gossamer.replication.stream import ReplicationStream

# A refused replica that is silent this long is gone; replicas retry once a second.
ASKS_WITHIN_US: Final = 10_000_000
# How long the guard lasts after the start of a cluster node, or of a server that Sentinels monitor.
CLUSTER_GUARD_US: Final = 60_000_000
# How long a running replica needs to report. It retries every second.
REPORT_US: Final = 2_000_000
REPLICAS_MAX: Final = 1024  # most replicas remembered
LATER: Final = b"NOMASTERLINK Safe start: this server has less than you may have, and waits for a decision"
OUTDATED: Final = b"NOMASTERLINK Safe start: another replica has more than this server"
WAITING: Final = b"NOMASTERLINK Safe start: this server waits for its replicas to report what they hold"


def count_write_calls(engine: Engine) -> i64:
    """The successful write commands since the last CONFIG RESETSTAT."""
    count: i64 = 0
    for command in engine.commands.requested():
        if command.flags & WRITE:
            count += command.calls - command.failed_calls
    return count


@final
class SafeStart:
    """One primary's safe-start state."""

    def __init__(
        self, engine: Engine, stream: ReplicationStream, disconnect_replicas: Callable[[], None]
    ) -> None:
        self.engine: Engine = engine
        self.stream: ReplicationStream = stream
        self.disconnect_replicas: Callable[[], None] = disconnect_replicas
        self.log: EventLog = engine.backends.log
        self.history: History = History(engine, stream)
        self.state: str = "serving"
        self.has_resumed: bool = False  # a replica has confirmed that this data set continues its history
        self.started_empty: bool = False
        self.reported: set[bytes] = set()  # the replicas that have reported during the wait
        self.refused: dict[bytes, str] = {}  # endpoint -> replication ID of each replica that has more data
        self.expected: frozenset[bytes] = frozenset()  # endpoints of a cluster node's former replicas
        self.asked: dict[bytes, i64] = {}  # by endpoint: the PSYNC offset of each replica that has more
        self.overruled: frozenset[bytes] = frozenset()  # those that have missed the guard, for nodes.conf
        self.candidate: bytes = b""  # the replica that gets an empty partial resync; see resumes_candidate()
        self.candidate_has_resumed: bool = False
        self.since_us: i64 = engine.loop_state.now_us  # when the data was loaded
        self.deadline_us: i64 = 0  # for the reports of `expected`
        self.asked_us: i64 = 0  # when a refused replica last retried
        self.loading_until_us: dict[bytes, i64] = {}  # by endpoint: when a loading replica counts as gone
        self.seen_changes: i64 = 0  # as of the last take_writes()
        self.seen_write_calls: i64 = 0

    # -- the state ----------------------------------------------------------------------------------------

    def restricts(self, restriction: i64) -> bool:
        return STATES[self.state].restrictions & restriction != 0

    def is_decided(self) -> bool:
        return self.state == "decided"

    def handle(self, event: str) -> bool:
        """Follow the table, and apply the new state's restrictions. Returns whether the state has changed."""
        name = STATES[self.state].transitions.get(event, "")
        if not name:
            return False
        engine = self.engine
        self.state = name
        self.candidate = b""
        if name == "unconfirmed":
            self.take_writes()
        engine.server_flags.set(SERVER_GUARDED, self.restricts(REFUSES_WRITES))
        # After a failed PING, Redis and Valkey send no PSYNC, so a cluster node would take such a replica for gone.
        engine.server_flags.set(
            SERVER_OUTDATED, self.restricts(STEPS_DOWN) and engine.backends.cluster is None
        )
        if self.restricts(DELAYS_WRITES):
            engine.pausing.hold_writes(BY_SAFE_START)
        else:
            engine.pausing.release_writes(BY_SAFE_START)
        return True

    def advance(self) -> None:
        """Raise the events that time and clients' writes cause."""
        if not self.restricts(KEEPS_SLOTS):
            return
        now_us: i64 = self.engine.loop_state.now_us
        if self.restricts(DELAYS_SYNCS):
            self.advance_delay()
        is_gone: bool = not self.asked or now_us - self.asked_us > ASKS_WITHIN_US
        if is_gone and self.engine.backends.cluster is not None and self.handle(REPLICA_GONE):
            self.log.notice("Safe start: the replica that may have more is gone; going on without it.")
        if not self.expected or (now_us > self.deadline_us and not self.awaits_load()):
            self.handle(CONFIRMED)
        elif self.state == "unconfirmed" and self.take_writes():
            self.handle(WRITTEN)
        if not self.restricts(KEEPS_SLOTS) and not self.engine.config.settings.safe_start_guard:
            self.overruled = self.expected

    def take_writes(self) -> bool:
        """Whether a client has written since the last call. A DEL of a missing key counts: a replica may have it."""
        changes: i64 = self.engine.state.total_changes()
        calls: i64 = count_write_calls(self.engine)
        has_written: bool = changes != self.seen_changes or calls > self.seen_write_calls
        self.seen_changes = changes
        self.seen_write_calls = calls
        return has_written

    # -- the wait of safe-start-guard ---------------------------------------------------------------------

    def begin(self, fields: dict[bytes, bytes]) -> None:
        """Restore the history from the loaded file's auxiliary fields. A primary then waits for its replicas."""
        self.history.restore(fields)
        self.started_empty = self.engine.keyspace.size() == 0 and self.history.held().offset == 0
        if not self.engine.is_replica:
            self.since_us = self.engine.clock.now_us()
            self.handle(GUARDED_START)
            self.advance()

    def advance_delay(self) -> None:
        """End the wait when it is over. Writes are delayed for `safe-start-delay`, and refused after that."""
        settings = self.engine.config.settings
        waited_us: i64 = max(0, self.engine.loop_state.now_us - self.since_us)
        have_all: bool = 0 < settings.safe_start_replicas <= len(self.reported)
        if not have_all and waited_us < settings.safe_start_delay * 1_000_000:
            return
        if have_all or not self.expects_replicas(waited_us):
            self.log.notice(f"Safe start: accepting writes; {len(self.reported)} replicas have reported.")
            self.handle(WAIT_OVER)
        elif self.handle(REPORT_MISSING):
            self.log.warning(
                "Safe start: this server started empty, and refuses writes until its replicas have reported. "
                "REPLICAOF NO ONE ends the wait."
            )

    def expects_replicas(self, waited_us: i64) -> bool:
        """Whether a server that started empty must keep waiting for its replicas.

        A first start and a lost disk look the same to the server: only its replicas can tell them apart.
        """
        if self.engine.keyspace.size() > 0 or self.history.held().offset > 0:
            return False
        if self.engine.config.settings.safe_start_replicas > 0 or self.awaits_load():
            return True
        if self.reported or waited_us > CLUSTER_GUARD_US:
            return False
        clients = self.engine.clients.values()
        return len(self.expected) > 0 or any([client.name.startswith(b"sentinel-") for client in clients])

    # -- replicas -----------------------------------------------------------------------------------------

    def exchange(self, replica: Replica, text: bytes) -> bytes:
        """REPLCONF copy: a guarded replica reports its copy and gets ours in reply. Raises CommandError."""
        copy = decode(text)
        if copy is None:
            raise CommandError(b"ERR REPLCONF copy: malformed replication history")
        replica.copy = copy
        offered = self.history.offered()
        if not self.engine.is_replica and not self.engine.server_flags.bits & SERVER_LOADING:
            reason = sync_refusal(offered, copy, text.endswith(REASSIGNED))
            self.assess(replica, copy, reason or self.unrelated_refusal(copy))
        return encode(offered)

    def unrelated_refusal(self, copy: Copy) -> str:
        """Why an unrelated replica with a higher offset or more keys must not be overwritten; empty if it may.

        This applies only before the primary's first write, which sets `history.unchanged` to None.
        """
        if self.is_decided() or self.history.unchanged is None or copy.keys == 0:
            return ""
        if relation(self.history.offered(), copy) != UNRELATED or not self.is_outranked_by(copy):
            return ""
        return "it has another replication history, which is shorter"

    def is_outranked_by(self, copy: Copy) -> bool:
        own = self.history.held()
        if copy.offset > own.offset or (own.offset == 0 and copy.keys > own.keys):
            return True
        return objection(own, copy) != ""

    def refusal(self, replica: Replica, replication_id: bytes, offset: i64) -> bytes:
        """The error for a PSYNC with these arguments; empty if it may proceed."""
        if self.engine.is_replica:
            return b""
        if not self.engine.config.settings.safe_start_guard:
            if self.refuses_for_cluster(replica.endpoint(), replication_id, offset):
                return LATER
            if not self.restricts(STEPS_DOWN):
                return b""
            return LATER if offset > self.stream.offset() + 1 else OUTDATED
        if replica.copy is None and replica.is_server:
            self.assess_unguarded(replica, replication_id, offset)
        if replica.is_server and replica.endpoint() in self.refused:
            return LATER
        if self.restricts(STEPS_DOWN):
            return OUTDATED
        if self.restricts(DELAYS_SYNCS) and (replica.is_server or self.engine.keyspace.size() == 0):
            return WAITING
        self.history.is_shared = True
        self.stop_expecting(replica.endpoint())
        return b""

    def needs_key_count(self, replica: Replica, offset: i64) -> bool:
        """Whether to ask an unguarded replica that offers no history for its key count."""
        if not self.engine.config.settings.safe_start_guard or self.engine.is_replica or self.is_decided():
            return False
        if self.has_resumed and self.history.unchanged is None and replica.endpoint() not in self.refused:
            return False
        return replica.copy is None and replica.is_server and offset <= 1 and replica.keys < 0

    def assess_unguarded(self, replica: Replica, replication_id: bytes, offset: i64) -> None:
        """Assess an unguarded replica from its PSYNC arguments, or else from its key count."""
        has_followed: bool = is_replication_id(replication_id) and 1 < offset <= OFFSET_MAX
        copy = Copy(0, replication_id.decode(), offset - 1) if has_followed else Copy(max(replica.keys, 0))
        reason = "" if has_followed else sync_refusal(self.history.offered(), copy, False)
        if has_followed and not self.is_decided():
            offered = self.history.offered()
            reason = objection(offered, copy)
            if relation(offered, copy) == UNRELATED and (not self.has_resumed or self.is_refused(copy)):
                reason = "it has another replication history"
        elif not reason and self.started_empty and not self.is_decided():
            reason = self.unknown_count_objection(replica)
        self.assess(replica, copy, reason)

    def unknown_count_objection(self, replica: Replica) -> str:
        """Why a server that started empty must not assume that this replica is empty too; empty if it may.

        An unreachable replica looks the same at a first start and after a lost disk, however often it retries. So it
        is refused only while `safe-start-replicas` demands its report.
        """
        unknown = "this server started empty, and the replica does not reveal whether it has keys"
        if replica.key_count_error:
            return (
                f"{unknown}: it replies {replica.key_count_error} to this server's masterauth and requirepass"
            )
        if replica.is_key_count_late:
            return f"{unknown}: it has not replied to INFO in time, and is asked again"
        if not replica.is_unreachable:
            return ""
        if self.restricts(DELAYS_SYNCS) and self.engine.config.settings.safe_start_replicas > 0:
            return f"{unknown}: its client port cannot be reached"
        if not self.restricts(STEPS_DOWN):
            self.log.warning(
                f"Safe start: the client port of replica {replica.label()} cannot be reached, so it is assumed to be "
                "empty. Set safe-start-replicas to protect such replicas."
            )
        return ""

    def is_refused(self, copy: Copy) -> bool:
        return copy.replication_id in self.refused.values()

    def assess(self, replica: Replica, copy: Copy, reason: str) -> None:
        """Act on a replica's report. `reason` is why this server's data set must not replace it, if any."""
        endpoint = replica.endpoint()
        if not reason:
            self.refused.pop(endpoint, "")
            if copy.offset > 0 and relation(self.history.offered(), copy) == CONTINUES:
                self.has_resumed = True
            if self.restricts(DELAYS_SYNCS) and replica.is_server and len(self.reported) < REPLICAS_MAX:
                self.reported.add(endpoint)
                self.advance()
            return
        if endpoint not in self.refused:
            if len(self.refused) >= REPLICAS_MAX:
                del self.refused[next(iter(self.refused))]
            self.log.warning(
                f"Safe start: this server's data set does not replace that of replica {replica.label()}: {reason}. "
                "REPLICAOF NO ONE on this server confirms its data set and discards the replica's."
            )
        self.refused[endpoint] = copy.replication_id
        own = self.history.held()
        is_unexpected: bool = self.engine.backends.cluster is not None and endpoint not in self.expected
        if is_unexpected and own.keys > 0 and relation(own, copy) == UNRELATED:
            return  # a replica of another shard, whose primary once had this address
        if own.offset > 0 and relation(own, copy) != BEHIND:
            self.history.add_rival(copy.replication_id)  # so that a failover keeps this server's writes too
        if not self.is_decided() and self.history.unchanged is not None and self.is_outranked_by(copy):
            self.yield_to_replica(endpoint, copy.offset + 1)

    def yield_to_replica(self, endpoint: bytes, offset: i64) -> None:
        self.asked_us = self.engine.loop_state.now_us
        if endpoint in self.expected or len(self.asked) < REPLICAS_MAX:
            self.asked[endpoint] = offset
        if self.handle(REPLICA_AHEAD):
            self.disconnect_replicas()  # otherwise their offsets would keep growing
            until = (
                "this server is made a replica, or REPLICAOF NO ONE says that its data set is the right one"
            )
            if self.engine.backends.cluster is not None:
                address = endpoint.decode("utf-8", "replace")
                until = f"a replica takes over. If none does, `gossamer doctor {address}` names the best one"
            self.log.notice(
                "Safe start: a replica has a history that this server has not, or more of it. Writes are refused until "
                f"{until}."
            )

    # -- cluster mode -------------------------------------------------------------------------------------

    def expect(self, endpoints: frozenset[bytes]) -> None:
        """A cluster node has loaded its data, and one of these former replicas may have more."""
        self.expected = endpoints
        self.since_us = self.engine.clock.now_us()
        self.deadline_us = self.since_us + CLUSTER_GUARD_US
        self.handle(CLUSTER_START)
        self.advance()

    def keeps_cluster_down(self, running: dict[bytes, i64]) -> bool:
        """Whether a node that could serve now must wait, since the first write would cost a replica its data.

        `running` has the replicas that answer on the bus, with their offsets there. One that has restarted shows 0.
        """
        self.advance()
        if not self.restricts(KEEPS_CLUSTER_DOWN):
            return False
        offsets = [offset for endpoint, offset in running.items() if endpoint in self.expected]
        is_missing: bool = self.awaits_load()
        if offsets and not is_missing:
            if self.engine.loop_state.now_us - self.since_us < REPORT_US:
                return True
            has_loaded_nothing: bool = self.stream.second_offset <= 0 and self.engine.keyspace.size() == 0
            is_missing = has_loaded_nothing or max(offsets) > self.stream.offset()
        if not is_missing:
            self.handle(WAIT_OVER)
        elif self.handle(REPORT_MISSING):
            self.log.warning(f"Safe start: {STATES[self.state].reason}.")
        return is_missing

    def on_replica_loading(self, endpoint: bytes, copy: Copy | None) -> None:
        """A replica has replied LOADING, which it does only between two steps of its load. It may not know `copy`."""
        if copy is None or self.is_ahead(copy.replication_id.encode(), copy.offset + 1):
            self.loading_until_us[endpoint] = self.engine.loop_state.now_us + ASKS_WITHIN_US
        else:
            self.loading_until_us.pop(endpoint, 0)

    def awaits_load(self) -> bool:
        now_us: i64 = self.engine.loop_state.now_us
        return any([now_us < self.loading_until_us.get(endpoint, 0) for endpoint in self.expected])

    def on_replica_position(self, endpoint: bytes, copy: Copy) -> None:
        """The polled position of a replica that has had time to log in stands for its PSYNC."""
        now_us: i64 = self.engine.loop_state.now_us
        is_overdue: bool = self.since_us + REPORT_US <= now_us <= self.deadline_us
        if is_overdue and not self.engine.config.settings.safe_start_guard:
            self.refuses_for_cluster(endpoint, copy.replication_id.encode(), copy.offset + 1)

    def stop_expecting(self, endpoint: bytes) -> None:
        self.expected = frozenset([each for each in self.expected if each != endpoint])

    def refuses_for_cluster(self, endpoint: bytes, replication_id: bytes, offset: i64) -> bool:
        """Without `safe-start-guard`: whether a former replica has another history, or is ahead of this node."""
        self.advance()
        if not self.restricts(KEEPS_SLOTS) or endpoint not in self.expected:
            return False
        if self.is_ahead(replication_id, offset):
            self.yield_to_replica(endpoint, offset)
            return True
        self.stop_expecting(endpoint)
        self.asked.pop(endpoint, 0)  # it may have restarted since it was ahead
        if self.can_resume(replication_id, offset):
            # It may have restarted from a snapshot that is just as old, so the others still get time to report.
            self.has_resumed = True
            self.deadline_us = min(self.deadline_us, self.engine.loop_state.now_us + REPORT_US)
        return False

    def can_resume(self, replication_id: bytes, offset: i64) -> bool:
        return 1 < offset <= self.stream.offset() + 1 and self.stream.shares_history(replication_id, offset)

    def is_ahead(self, replication_id: bytes, offset: i64) -> bool:
        """Whether the arguments of a former replica's PSYNC show writes that this node has lost."""
        stream = self.stream
        if replication_id == b"?" or offset <= 1 or self.can_resume(replication_id, offset):
            return False
        history = replication_id.decode("latin-1")
        if history in stream.past.ancestors and history not in stream.past.restarts:
            return False  # a failover has discarded whatever else it has
        # Offsets continue through failovers. But after a diskless load, the snapshot may be of another shard.
        is_comparable: bool = self.engine.config.settings.repl_diskless_load == b"disabled"
        if is_comparable and offset <= stream.second_offset:
            return False  # it has missed the failover that promoted this node
        # Once another replica has resumed, nothing shows that an unrelated history is the later one.
        return not self.has_resumed or self.restricts(STEPS_DOWN) or replication_id == stream.second_id

    def resumes_candidate(self, replica: Replica, offset: i64) -> bool:
        """Whether to accept this refused PSYNC once, and close the link before a byte of the stream is sent.

        A replica holds no election unless it has been connected to its primary recently. This one has just proved
        that it misses nothing.
        """
        if self.candidate_has_resumed or replica.endpoint() != self.candidate or offset <= 1:
            return False
        self.candidate_has_resumed = True
        return True

    # -- ending the guard ---------------------------------------------------------------------------------

    def confirm(self) -> None:
        """REPLICAOF NO ONE: treat this history as the continuation of the refused replicas' histories."""
        if self.refused:
            past = self.stream.past.at(0, "", 0)
            past.rivals = []
            for replication_id in self.refused.values():
                if replication_id:
                    past.add_ancestor(replication_id, OFFSET_MAX, False)
            self.stream.past = past
            self.history.unchanged = None
        self.decide()

    def decide(self) -> None:
        """End the guard, because this server's data set is confirmed or the server has become a replica."""
        self.refused = {}
        self.handle(DECISION)

    def add_info_fields(self, info_fields: InfoFields) -> None:
        state = STATES[self.state]
        if state.reason:
            info_fields[b"safe_start_state"] = state.shown_as
            info_fields[b"safe_start_reason"] = state.reason.encode()
        elif self.engine.config.settings.safe_start_guard and not self.engine.is_replica:
            info_fields[b"safe_start_state"] = b"conflict" if self.refused else state.shown_as
