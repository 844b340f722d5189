"""Request routing: the same rules for commands, transactions, scripts and blocked clients.

    slot        result
    own         run; CROSSSLOT if the keys are in several slots
    another's   MOVED; on a replica of the owner, reads run after READONLY
    unassigned  CLUSTERDOWN
    migrating   run if all keys are here, ASK if none is, TRYAGAIN if some are
    importing   run after ASKING; TRYAGAIN if one of several keys is missing
    fenced      an atomic migration is changing its owner (migration/handover.py): writes get TRYAGAIN

Invariant: routing changes no cluster state. While a slot migrates, a key is on one of two nodes, and the
redirection sends the client there.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, final

from mypy_extensions import i64

from gossamer.base.crc16 import SLOT_COUNT, key_slot
from gossamer.base.errors import CommandError
from gossamer.cluster import info
from gossamer.cluster.core import Core
from gossamer.cluster.migration.jobs import SlotJobs
from gossamer.cluster.migration.key_sources import KeySources, fence_request
from gossamer.cluster.migration.record import ABORTED, READS_MS, Handover
from gossamer.cluster.nodes import Link, Node
from gossamer.cluster.slot_usage import SlotUsage
from gossamer.cluster.slots_reply import SlotsReplies
from gossamer.cluster.wire import NO_ID, PUBLISH, PUBLISHSHARD, SUPPORTS_LIGHT, Message
from gossamer.commands.key_positions import find_keys
from gossamer.commands.table import WRITE, Command
from gossamer.engine.client import CLIENT_ASKING, Client
from gossamer.engine.dispatch.request_flags import request_flags
from gossamer.engine.interfaces import ClusterRouting
from gossamer.engine.observation.command_log import wire_bytes
from gossamer.engine.scripts.run import RUNNING_SCRIPTS, SLOT_UNKNOWN
from gossamer.keyspace.state import KeyspaceState

if TYPE_CHECKING:
    from gossamer.engine.engine import Engine

CROSS_SLOT: Final = b"CROSSSLOT Keys in request don't hash to the same slot"
TRY_AGAIN: Final = b"TRYAGAIN Multiple keys request during rehashing of slot"
HANDING_OVER: Final = b"TRYAGAIN Slot handover in progress"
DOWN: Final = b"CLUSTERDOWN The cluster is down"
DOWN_FOR_WRITES: Final = b"CLUSTERDOWN The cluster is down and only accepts read commands"
NOT_SERVED: Final = b"CLUSTERDOWN Hash slot not served"
SCRIPT_ELSEWHERE: Final = b"ERR Script attempted to access a non local key in a cluster node"
SCRIPT_DOWN: Final = b"ERR Script attempted to execute a command while the cluster is down"
SCRIPT_DOWN_FOR_WRITES: Final = (
    b"ERR Script attempted to execute a write command while the cluster is down and readonly"
)
SCRIPT_ACROSS_SLOTS: Final = b"ERR Script attempted to access keys that do not hash to the same slot"
SHARDED_PUBSUB: Final = frozenset((b"ssubscribe", b"sunsubscribe", b"spublish"))

BYTES_OF_MULTI: Final = 15
ALL_KINDS: Final = -2
ENDPOINT_IP: Final = 0
ENDPOINT_HOSTNAME: Final = 1
ENDPOINT_UNKNOWN: Final = 2


def comes_over_ipv6(client: Client) -> bool:
    return client.address.startswith(b"[")


@final
class KeysOfRequest:
    """A summary of the keys of a request or a transaction, for routing."""

    def __init__(self) -> None:
        self.slot: i64 = -1  # -1: there are no keys
        self.first: bytes = b""
        self.differ: bool = False  # the keys are in several slots
        self.several: bool = False
        self.only_channels: bool = False  # a transaction that names shard channels but no key
        self.positions: list[bytes] = []  # the keys themselves, for a slot that is moving

    def add(self, key: bytes) -> None:
        if self.slot < 0:
            self.slot = key_slot(key)
            self.first = key
        elif key != self.first:
            self.several = True
            if key_slot(key) != self.slot:
                self.differ = True
        self.positions.append(key)


@final
class Router(ClusterRouting):
    """Decides which requests this node runs, and where the others are redirected."""

    def __init__(self, core: Core, engine: Engine) -> None:
        self.core: Core = core
        self.engine: Engine = engine
        self.keyspace: KeyspaceState = engine.state
        self.slot_jobs: SlotJobs = SlotJobs(core, engine)
        self.key_sources: KeySources = KeySources()
        # Migrating slots that are read-only, since their target may have stale keys (server/cluster/stale_copies.py).
        self.frozen_slots: set[int] = set()
        self.failed_transfers: i64 = 0
        # Identifies this process in CLUSTERSCAN cursors, whose positions are valid only here (cluster_scan.py).
        self.fingerprint: bytes = core.backend.random_id()[:8]
        self.slots_replies: SlotsReplies = SlotsReplies()
        self.usage: SlotUsage = SlotUsage(engine)
        self.request_slot: i64 = -1  # slot of the request that was checked last
        self.script_crosses: bool = False  # that request ran a script that may use several slots
        self.queued_bytes: i64 = 0  # size of the transaction that this request (EXEC) ended
        self.endpoint_type: i64 = ENDPOINT_IP
        self.lost_kind: i64 = -1
        self.closes_where_lost: bool = False
        self.caller_sent_asking: bool = False  # the client running a script or transaction sent ASKING
        self.bus_is_encrypted: bool = False  # if so, the port in replies depends on the client's TLS

    def info_text(self) -> bytes:
        return info.info_text(self.core, len(self.slot_jobs.active()))

    def run_imported(self, client: Client, argv: list[bytes]) -> None:
        self.slot_jobs.run(client, argv)

    def migrate_fence(self, key: bytes) -> list[bytes]:
        group = self.core.group
        return fence_request(group.group_id()) if group.exists() and self.is_slot_open(key) else []

    def has_lease(self) -> bool:
        return self.core.group.has_lease()

    def on_transfer_failed(self, keys: list[bytes]) -> None:
        if keys and self.core.group.exists():
            self.failed_transfers += 1
            self.frozen_slots.update([int(key_slot(key)) for key in keys])

    # -- slot statistics ----------------------------------------------------------------------------------

    def record_cost(
        self, client: Client, command: Command, argv: list[bytes], elapsed_us: i64, replied: i64
    ) -> None:
        if client.is_replay_source:
            return
        is_exec: bool = command.name == b"exec"
        slot: i64 = self.request_slot
        if command.single_key > 0:
            slot = key_slot(argv[command.single_key])
        # Find the slot again: request_slot is stale if the command was blocked meanwhile.
        elif not is_exec and command.name not in RUNNING_SCRIPTS:
            slot = self.keys_of(client, command, argv).slot
        if slot < 0:
            return
        usage = self.usage
        usage.cpu_us[slot] += elapsed_us
        usage.bytes_out[slot] += replied
        if self.script_crosses and command.name in RUNNING_SCRIPTS:  # as in Valkey
            return
        if not client.is_waiting():  # otherwise it is counted when it runs again
            usage.bytes_in[slot] += client.transport.inline_bytes(argv) or wire_bytes(argv)
        if is_exec:
            usage.bytes_in[slot] += self.queued_bytes

    def owns_slots(self) -> bool:
        return self.core.state.myself.slot_count > 0

    def primary_id(self) -> bytes:
        primary = self.core.state.myself.primary
        return b"" if primary is None else primary.node_id

    def holds_all_slots(self) -> bool:
        state = self.core.state
        primary = state.myself.primary or state.myself
        return primary.slot_count == SLOT_COUNT and not state.migrating and not state.handovers

    def is_slot_open(self, key: bytes) -> bool:
        state = self.core.state
        if not state.migrating and not state.importing:
            return False
        slot: i64 = key_slot(key)
        return slot in state.migrating or slot in state.importing

    def reset_statistics(self) -> None:
        self.usage.reset(list(range(SLOT_COUNT)))

    # -- requests -----------------------------------------------------------------------------------------

    def refusal(self, client: Client, command: Command, argv: list[bytes]) -> bytes | None:
        if client is self.engine.scripts.client:
            return self.refusal_in_script(client, command, argv)
        position: i64 = command.single_key
        if position > 0:  # nearly every request: build no lists, and let the database reuse the slot
            key = argv[position]
            slot: i64 = key_slot(key)
            self.keyspace.routed_key = key
            self.keyspace.routed_slot = slot
            state = self.core.state
            # The node's slot bitmap stays in the CPU cache; the list of all owners does not.
            if state.is_ok and state.myself.owns(slot) and not state.migrating and not state.handovers:
                return None
        self.queued_bytes = 0
        self.script_crosses = False
        keys = self.keys_of(client, command, argv)
        self.request_slot = keys.slot
        if self.engine.scripts.running is None:
            self.caller_sent_asking = client.is_asking()
        if keys.slot < 0:
            return None
        flags: i64 = request_flags(self.engine.functions, client, command, argv)
        return self.answer(client, command, keys, flags & WRITE != 0)

    def keys_of(self, client: Client, command: Command, argv: list[bytes]) -> KeysOfRequest:
        """The keys of a request; for EXEC, the keys of all queued requests."""
        keys = KeysOfRequest()
        if command.name != b"exec":
            for reference in find_keys(command, argv, True):
                keys.add(argv[reference.position])
        elif client.queued is not None:
            self.queued_bytes = BYTES_OF_MULTI + sum([wire_bytes(request) for request in client.queued])
            keys.only_channels = True
            for request in client.queued:
                queued = self.engine.commands.find(request)
                if queued is not None:
                    for reference in find_keys(queued, request, True):
                        keys.add(request[reference.position])
                        keys.only_channels = keys.only_channels and queued.name in SHARDED_PUBSUB
        return keys

    def answer(self, client: Client, command: Command, keys: KeysOfRequest, writes: bool) -> bytes | None:
        """The redirection or error for a request with these keys; None if it runs here."""
        state = self.core.state
        slot = keys.slot
        owner = state.owners[slot]
        if owner is None:
            return NOT_SERVED
        if keys.differ:
            return CROSS_SLOT
        is_channel: bool = keys.only_channels or command.name in SHARDED_PUBSUB
        if not state.is_ok:
            refusal = self.refusal_when_down(is_channel, writes)
            if refusal is not None:
                return refusal
        myself = state.myself
        if state.handovers and owner is myself and not is_channel and self.is_fenced(slot, command, writes):
            return HANDING_OVER
        on_replica: bool = myself.is_replica() and state.settings.compat.replicates_setslot
        knows_moves: bool = owner is myself or (on_replica and owner is myself.primary)
        leaves_for = state.migrating.get(slot) if knows_moves else None
        arrives: bool = leaves_for is None and slot in state.importing
        if on_replica and not client.reads_replica:
            pass  # redirect to the primary, which decides
        elif leaves_for is not None or arrives:
            if command.name == b"migrate" and not on_replica:
                return None
            missing: i64 = i64(0) if is_channel else self.count_missing(client, keys)
            if leaves_for is not None and missing:
                if missing < i64(len(keys.positions)):
                    return TRY_AGAIN
                return b"ASK " + self.moved_target(client, slot, leaves_for)
            if leaves_for is not None and int(slot) in self.frozen_slots and not is_channel:
                if writes or command.name in RUNNING_SCRIPTS:
                    return HANDING_OVER
            if arrives and (client.is_asking() or "asking" in command.flag_names):
                return TRY_AGAIN if keys.several and missing else None
        if owner is myself:
            return None
        if myself.primary is owner and not writes and (client.reads_replica or is_channel):
            return None
        return b"MOVED " + self.moved_target(client, slot, owner)

    def is_fenced(self, slot: i64, command: Command, writes: bool) -> bool:
        """Whether a request is rejected because its slot is in a handover, the last step of an atomic migration.

        Early in a handover, writes are paused instead, and routed again later.
        """
        record = self.core.state.handover_of(slot)
        if record is None:
            return False
        if writes or command.name in RUNNING_SCRIPTS:
            return not self.slot_jobs.holds_writes or self.engine.scripts.running is not None
        return self.refuses_reads(record)

    def refuses_reads(self, record: Handover) -> bool:
        if self.core.group.exists() and self.engine.clock.now_us() // 1000 - record.since_ms >= READS_MS:
            return True  # the other shard may have gone on without this node
        return record.stage == ABORTED and not record.is_source  # a restart may have lost keys

    def refusal_when_down(self, is_channel: bool, writes: bool) -> bytes | None:
        settings = self.core.state.settings
        if is_channel:
            return None if settings.allow_pubsubshard_when_down else DOWN
        if not settings.allow_reads_when_down:
            return DOWN
        return DOWN_FOR_WRITES if writes else None

    def count_missing(self, client: Client, keys: KeysOfRequest) -> i64:
        missing: i64 = 0
        for key in keys.positions:
            if not client.db.exists(key):
                missing += 1
        return missing

    # -- node addresses -----------------------------------------------------------------------------------

    def moved_target(self, client: Client, slot: i64, node: Node) -> bytes:
        return b"%d %b:%d" % (slot, self.endpoint(client, node), self.port_for(client, node))

    def endpoint(self, client: Client, node: Node) -> bytes:
        """A node's host as given to clients; empty means the host by which they reached this node."""
        if self.endpoint_type == ENDPOINT_IP:
            return node.ip_for(comes_over_ipv6(client))
        if self.endpoint_type == ENDPOINT_HOSTNAME:
            return node.hostname or b"?"
        return b""

    def port_for(self, client: Client, node: Node) -> i64:
        """A node's port as given to a client: TLS or plain, like the client's own connection."""
        announced: i64 = node.client_tls_port if client.transport.is_encrypted() else node.client_port
        if announced:
            return announced
        if self.bus_is_encrypted and node.plain_port and not client.transport.is_encrypted():
            return node.plain_port
        return node.port

    # -- messages -----------------------------------------------------------------------------------------

    def publish(self, channel: bytes, message: bytes, is_sharded: bool) -> None:
        """Send a message to all other nodes; on a sharded channel, only to those of this shard."""
        core = self.core
        myself = core.state.myself
        if is_sharded:
            self.usage.record_shard_message(channel, message)
        heavy = core.new_message(PUBLISHSHARD if is_sharded else PUBLISH)
        heavy.message_flags = 0
        light = Message(heavy.kind, NO_ID)
        light.is_light = True
        for packet in (heavy, light):
            packet.channel = channel
            packet.payload = message
        primary = core.state.my_primary()
        for node in [primary, *primary.replicas] if is_sharded else core.state.order:
            link = node.link
            if link is not None and node is not myself and not node.is_in_handshake():
                supports_light: bool = node.flags & SUPPORTS_LIGHT != 0 and link.sent > 0
                core.send(link, light if supports_light else heavy)

    # -- fault injection ----------------------------------------------------------------------------------

    def close_links(self, direction: bytes, node_id: bytes) -> None:
        core = self.core
        node = core.state.nodes.get(node_id)
        if node is None:
            raise CommandError(b"ERR Unknown node " + node_id)
        if node is core.state.myself:
            raise CommandError(b"ERR Cannot free cluster link(s) to myself")
        if direction not in (b"to", b"from", b"all"):
            raise CommandError(b"ERR Unknown direction " + direction)
        if direction != b"from" and node.link is not None:
            core.close_link(node.link)
        if direction != b"to" and node.inbound is not None:
            core.close_link(node.inbound)

    def drop_packets(self, kind: i64) -> None:
        self.lost_kind = kind

    def close_link_on_drop(self, on: bool) -> None:
        self.closes_where_lost = on

    def loses(self, link: Link, kind: i64) -> bool:
        """Whether a test has asked for packets of this type to be dropped."""
        if self.lost_kind != kind and self.lost_kind != ALL_KINDS:
            return False
        if self.closes_where_lost:
            self.core.close_link(link)
        return True

    # -- scripts and waiting clients ----------------------------------------------------------------------

    def refusal_in_script(self, client: Client, command: Command, argv: list[bytes]) -> bytes | None:
        running = self.engine.scripts.running
        assert running is not None
        keys = self.keys_of(client, command, argv)
        if keys.slot < 0:
            return None
        client.reads_replica = running.caller.reads_replica
        client.set_flag(CLIENT_ASKING, self.caller_sent_asking)
        refusal = self.answer(client, command, keys, command.flags & WRITE != 0)
        client.set_flag(CLIENT_ASKING, False)
        if refusal is not None:
            return self.script_error_for(command, refusal)
        if running.may_cross_slots():
            self.script_crosses = True
            return None
        if running.slot == SLOT_UNKNOWN:
            words = running.command  # name, script, number of keys, keys
            running.slot = key_slot(words[3]) if words[2] != b"0" else keys.slot
        self.request_slot = running.slot
        return None if running.slot == keys.slot else SCRIPT_ACROSS_SLOTS

    def script_error_for(self, command: Command, refusal: bytes) -> bytes:
        """The error that a script gets for a refusal."""
        if refusal is HANDING_OVER:
            return refusal
        if refusal is DOWN:
            return SCRIPT_DOWN
        if refusal is DOWN_FOR_WRITES:
            return SCRIPT_DOWN_FOR_WRITES
        if self.core.state.settings.compat.script_slot_errors:
            if refusal is CROSS_SLOT:
                text = b"ERR Command '%b' in script attempted to access keys that don't hash to the same slot"
                return text % command.full_name
            if refusal is TRY_AGAIN:
                text = b"ERR Unable to execute command '%b' in script because undeclared keys were accessed"
                return text % command.full_name + b" during rehashing of the slot"
            if refusal is NOT_SERVED:
                return b"ERR Script attempted to access a slot not served"
        return SCRIPT_ELSEWHERE

    def refusal_of_blocked(self, client: Client) -> bytes | None:
        state = self.core.state
        wait = client.wait
        if wait is None or not wait.keys:
            return None
        if not state.is_ok:
            return DOWN
        slot: i64 = key_slot(wait.keys[0])
        owner = state.owners[slot]
        if owner is state.myself or slot in state.importing:
            return None
        if owner is None:
            return NOT_SERVED
        command = wait.command
        if client.reads_replica and command is not None and not command.flags & WRITE:
            if state.myself.primary is owner:
                return None
        return b"MOVED " + self.moved_target(client, slot, owner)
