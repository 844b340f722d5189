"""Cluster mode: connects the state machine in cluster/ to sockets, the clock, nodes.conf and replication.

Owns the wiring only: the backend delegates each call to the responsible subsystem.

Invariant: nodes.conf is durable when save() returns.
"""

from __future__ import annotations

import io
import os
import socket
from typing import Final, final

from mypy_extensions import i64

from gossamer.base.crc16 import SLOT_COUNT
from gossamer.base.errors import ConfigError
from gossamer.cluster import former_shard, left_keys, stepping_down, unsynced
from gossamer.cluster.interfaces import ClusterBackend
from gossamer.cluster.machine import TICK_MS, TICKS_A_SECOND, Cluster
from gossamer.cluster.nodes import Link, Node, State, new_myself
from gossamer.cluster.nodes_file import file_text, open_slots_text, read_open_slots
from gossamer.cluster.routing import Router
from gossamer.cluster.wire import NO_DEFINITIONS, Message
from gossamer.config.config import Config
from gossamer.engine.clients.pausing import BY_FAILOVER
from gossamer.engine.engine import Engine
from gossamer.engine.interfaces import WriteFeed
from gossamer.engine.memory import MemoryAccount
from gossamer.engine.observation.info_values import (
    INFO_CLIENTS,
    INFO_CLUSTER,
    INFO_MEMORY,
    INFO_STATS,
    InfoFields,
)
from gossamer.modules.shards.service import Shards
from gossamer.replication.primary_link import PrimaryLink
from gossamer.replication.quorum.service import QuorumService
from gossamer.server.cluster.bus import Bus, BusConnection
from gossamer.server.cluster.durability import ServerShardGroup
from gossamer.server.cluster.file import NodesFile
from gossamer.server.cluster.node_request import NodeRequest
from gossamer.server.cluster.restart import Restart, endpoint_of
from gossamer.server.cluster.settings import CONFIG_NAMES, apply_settings, bus_port
from gossamer.server.cluster.shard_network import SystemShardNetwork
from gossamer.server.cluster.slot_export import FLUSHING, SystemExportLinks
from gossamer.server.cluster.twins import is_other_host, refuse_twin
from gossamer.server.host import Host
from gossamer.server.log import Log
from gossamer.server.loop import Loop
from gossamer.server.network.acceptor import TLS_DIRECTIVES
from gossamer.server.network.connection import TlsError
from gossamer.server.network.listener import Listener
from gossamer.server.network.listening import with_ip_address

OPEN_SLOTS: Final = b"cluster-slot-states"  # RDB aux fields; Valkey also knows the first
IMPORTS: Final = b"cluster-slot-imports"
PORT_MAX: Final = 65535


@final
class SystemClusterBackend(ClusterBackend):
    """Carries out the state machine's requests through this server's subsystems."""

    def __init__(self, node: ClusterNode) -> None:
        self.node: ClusterNode = node

    # -- links --------------------------------------------------------------------------------------------

    def connect(self, link: Link) -> bool:
        self.node.bus.source_address = self.node.config.settings.bind_source_addr
        return self.node.bus.connect(link)

    def close(self, link: Link) -> None:
        connection = self.node.bus.connections.get(link)
        if connection is not None:
            connection.close()

    def send(self, link: Link, message: Message) -> None:
        connection = self.node.bus.connections.get(link)
        if connection is not None:
            connection.send(message)

    def unsent_bytes(self, link: Link) -> i64:
        connection = self.node.bus.connections.get(link)
        return connection.unsent_bytes() if connection is not None else 0

    def flush(self) -> None:
        self.node.bus.flush()

    def is_backlogged(self) -> bool:
        return self.node.bus.turns_before_fail > 0

    # -- the file -----------------------------------------------------------------------------------------

    def save(self) -> None:
        self.node.save()

    def save_soon(self) -> None:
        node = self.node
        node.on_state_changed()
        node.file.write(file_text(node.state), False)

    def save_in_background(self) -> bool:
        node = self.node
        if node.file.is_busy():
            return False
        node.on_state_changed()
        node.file.write_in_background(file_text(node.state))
        return True

    # -- replication --------------------------------------------------------------------------------------

    def follow(self, ip: bytes, port: i64) -> None:
        node = self.node
        link = node.replication
        if node.is_loaded and (not link.has_primary() or link.host != ip or link.port != port):
            node.engine.backends.role.follow(ip, port)

    def primary_moved(self, ip: bytes, port: i64) -> None:
        link = self.node.replication
        had_data: bool = link.has_data
        was_reassigned: bool = link.guard.is_reassigned
        self.follow(ip, port)
        link.has_data = had_data
        link.guard.is_reassigned = was_reassigned

    def promote(self) -> None:
        self.node.engine.backends.role.promote()

    def has_primary(self) -> bool:
        return not self.node.is_loaded or self.node.replication.has_primary()

    def offset(self) -> i64:
        replication = self.node.replication
        if replication.has_primary() and not replication.has_data and not replication.is_electable():
            return 0
        return self.node.engine.backends.replication.offset()

    def has_diverged(self) -> bool:
        return self.node.replication.health.is_unpromotable()

    def data_age_ms(self) -> i64:
        return self.node.replication.silence_ms()

    def ask_to_take_over(self, replica: Node, option: bytes) -> None:
        node = self.node
        argv = [b"CLUSTER", b"FAILOVER", option] if option else [b"CLUSTER", b"FAILOVER"]
        NodeRequest(node.loop, node.config, argv, self.on_refused).begin(replica)

    def on_refused(self, reason: str) -> None:
        self.node.log.warning(f"The replica cannot be asked to take over: {reason}. Trying the cluster bus.")
        self.node.machine.core.takeover.has_failed = True

    def resume_candidate(self, replica: Node) -> None:
        safe_start = self.node.replication.replicas.safe_start
        safe_start.candidate = endpoint_of(replica)
        safe_start.candidate_has_resumed = False

    def has_candidate_resumed(self) -> bool:
        return self.node.replication.replicas.safe_start.candidate_has_resumed

    def is_loading(self) -> bool:
        return not self.node.is_loaded

    def lacks_data(self) -> bool:
        return self.node.restart.lacks_data()

    def awaits_replicas(self) -> bool:
        return self.node.restart.awaits_replicas()

    def confirm_data(self) -> bool:
        return self.node.restart.confirm_data()

    def can_catch_up(self, replica: Node) -> bool:
        return self.node.restart.can_catch_up(replica)

    def has_shard_data(self, node: Node) -> bool:
        link = self.node.replication
        myself = self.node.state.myself
        if link.replicas.quorum.is_on():
            return True  # the group's own rules apply
        if node is myself:
            return link.has_data
        online = [each.endpoint() for each in link.replicas.attached() if each.is_server and each.is_online()]
        are_all_online: bool = node.primary is myself and len(online) >= len(myself.replicas)
        return are_all_online or endpoint_of(node) in online

    def forget_replicas(self) -> None:
        self.node.replication.replicas.safe_start.decide()

    def forget_history(self) -> None:
        link = self.node.replication
        if self.node.is_loaded and not link.has_data and not link.replicas.quorum.is_on():
            link.drop_history()
            link.guard.is_reassigned = True

    def offset_asked_by(self, replica: Node) -> i64:
        return self.node.replication.replicas.safe_start.asked.get(endpoint_of(replica), 0)

    def pause_writes(self, until_ms: i64) -> None:
        self.node.engine.pausing.hold_writes(BY_FAILOVER)

    def resume_writes(self) -> None:
        self.node.engine.pausing.release_writes(BY_FAILOVER)

    # -- the data set -------------------------------------------------------------------------------------

    def holds_keys(self, slot: i64) -> bool:
        for database in self.node.engine.keyspace.databases:
            if database.has_keys_in_slot(slot):
                return True
        return False

    def delete_keys(self, slots: list[int]) -> None:
        group = self.node.group
        is_candidate: bool = self.node.engine.is_replica and group.service.is_on()
        if is_candidate or (group.exists() and not group.is_leading()):
            return  # with `durability quorum`, the next leader deletes the keys, according to its log
        self.node.engine.keyspace.delete_slots(slots)
        self.node.router.usage.reset(slots)

    def empty_data(self) -> None:
        for database in self.node.engine.keyspace.databases:
            self.node.engine.keyspace.modules.flushed(database.index)
            database.clear()
        if self.node.config.settings.appendonly:
            self.node.engine.effects.add(0, [b"FLUSHALL"])  # otherwise the AOF would restore the keys

    def slots_changed(self, slots: list[int]) -> None:
        self.node.engine.blocking.slots_moved = True
        self.node.router.slot_jobs.check_owners()
        self.node.engine.tracking.invalidate_slots(slots)
        self.node.leave_channels(slots)
        self.node.router.usage.reset(slots)
        self.node.stream_watch.switch(self.node.is_replica())

    def keep_arriving(self, slots: list[int]) -> None:
        self.node.keep_arriving(slots)

    def handovers_changed(self) -> None:
        self.node.router.slot_jobs.on_handovers_changed()

    def on_slot_migrating(self, slot: i64) -> None:
        self.node.engine.tracking.invalidate_slots([int(slot)])

    def state_changed(self, is_ok: bool) -> None:
        self.node.engine.blocking.slots_moved = True

    def publish(self, channel: bytes, message: bytes, is_sharded: bool) -> None:
        pubsub = self.node.engine.pubsub
        if is_sharded:
            self.node.router.usage.record_shard_message(channel, message)
            pubsub.publish_shard(channel, message)
        else:
            pubsub.publish(channel, message)

    # -- other --------------------------------------------------------------------------------------------

    def normal_address(self, text: bytes) -> bytes:
        name = text.decode("latin-1")
        for family in (socket.AF_INET, socket.AF_INET6):
            try:
                return socket.inet_ntop(family, socket.inet_pton(family, name)).encode()
            except OSError, ValueError:
                continue
        return b""

    def random_below(self, limit: i64) -> i64:
        return self.node.engine.state.rng.below(limit)

    def random_id(self) -> bytes:
        return self.node.loop.host.new_identity()


def has_keys(engine: Engine) -> bool:
    return any([database.size() > 0 for database in engine.keyspace.databases])


class ClusterNode:
    """This server as a cluster node."""

    def __init__(
        self,
        engine: Engine,
        loop: Loop,
        config: Config,
        log: Log,
        quorum: QuorumService,
        memory: MemoryAccount,
    ) -> None:
        self.engine = engine
        self.loop = loop
        self.config = config
        self.log = log
        self.replication: PrimaryLink = quorum.link
        self.listeners: list[Listener] = []
        self.file = NodesFile(loop.host, os.fsdecode(config.settings.cluster_config_file))
        self.server_tls: object | None = None
        self.arriving_file = self.file.name + ".arriving"
        state = self.file.load(self.now_ms())
        self.is_new = state is None
        self.pings_answered_us: i64 = 0  # when PINGs were last answered within a script
        self.is_loaded = False  # the data set has been loaded at startup
        self.state: State = new_state(loop.host, self.now_ms()) if state is None else state
        myself = self.state.myself
        self.saved_address = (myself.ip, int(myself.port), int(myself.bus_port))
        self.machine = Cluster(self.state, SystemClusterBackend(self), log)
        self.restart = Restart(self.machine.core, loop, quorum.replicas, quorum.persistence)
        self.router = Router(self.machine.core, engine)
        self.group = ServerShardGroup(quorum, self.router, loop)
        self.machine.core.group = self.group
        self.export_links = SystemExportLinks(engine, loop, config, self.router)
        self.flush_watch = FlushWatch(self)
        self.stream_watch = left_keys.StreamWatch(self.machine.core, engine.effects)
        self.router.slot_jobs.links = self.export_links
        self.bus = Bus(loop, log, self.machine, self.router, memory)
        self.shard_network = SystemShardNetwork(loop, config, self.router, self.file.name + ".definitions")
        self.shards: Shards | None = None
        if engine.limits.builtin_modules:
            self.shards = Shards(engine, self.shard_network, self.shard_network.load_definitions())
        else:
            self.state.myself.definitions = NO_DEFINITIONS
        engine.backends.shards = self.shards
        engine.backends.cluster = self.router
        engine.mode = b"cluster"
        engine.keyspace.keep_by_slot()
        engine.tracking.by_slot = {}
        engine.backends.add_info_source(
            INFO_CLIENTS | INFO_MEMORY | INFO_STATS | INFO_CLUSTER, self.add_info_fields
        )
        self.follow_config()
        self.machine.start(self.now_ms())
        former_shard.update(self.machine.core)

    def now_ms(self) -> i64:
        return self.engine.loop_state.now_us // 1000

    # -- configuration ------------------------------------------------------------------------------------

    def follow_config(self) -> None:
        """Apply the directives, now and whenever they change."""
        for name in CONFIG_NAMES:
            if name in self.config.names:
                self.config.on_change(name, self.apply)
        self.apply()

    def apply(self) -> None:
        apply_settings(self.config, self.router)

    def load_certificates(self) -> None:
        """Load certificates for new bus links. On ConfigError the old ones stay in use."""
        if self.config.settings.tls_cluster:
            from gossamer.server.network import tls

            try:
                accepting = tls.server_context(self.config)
                self.bus.client_tls = tls.client_context(self.config)
            except TlsError as error:
                raise ConfigError(str(error)) from error
            self.server_tls = accepting

    # -- lifecycle ----------------------------------------------------------------------------------------

    def start(self) -> None:
        """Open the bus port and start the timer. Raises ListenError and ConfigError."""
        port = int(bus_port(self.config))
        if port > PORT_MAX:
            raise ConfigError(
                "Redis port number too high for cluster mode: the cluster bus port is 10,000 higher; "
                "lower the port or set cluster-port."
            )
        self.load_certificates()
        for name in TLS_DIRECTIVES:
            self.config.on_change(name, self.load_certificates)
        if not self.is_new and self.loop.host.has_real_sockets():
            ip, former_port, former_bus_port = self.saved_address
            unknown_id = self.loop.host.new_identity()
            refuse_twin(self.config, self.state.myself.node_id, ip, former_port, former_bus_port, unknown_id)
            self.machine.has_moved = is_other_host(ip)
        binds = [
            with_ip_address(self.loop.resolver, os.fsdecode(each), port) for each in self.config.addresses()
        ]
        for sock in self.loop.host.listen(binds, port, self.config.settings.tcp_backlog):
            listener = Listener(sock, False, self.accept_connection)
            self.listeners.append(listener)
            self.loop.add(listener.descriptor, listener)
        if self.is_new:
            self.log.notice(f"No cluster configuration found, I'm {self.state.myself.node_id.decode()}")
            self.save()
        else:
            self.log.notice(f"Node configuration loaded, I'm {self.state.myself.node_id.decode()}")
        self.loop.add_timer(TICK_MS, self.tick)

    def primary_address(self) -> tuple[bytes, i64] | None:
        """The address of the primary that this node replicates, if that is known."""
        primary = self.state.myself.primary
        if self.state.myself.is_primary() or primary is None or not primary.ip:
            return None
        return primary.ip, primary.port

    def moves(self) -> list[tuple[bytes, bytes]]:
        """The slots being migrated, as aux fields of a snapshot for replicas.

        Open slots are included only if the replica will also learn when they close. A member of a quorum reads them
        from the log once it leads.
        """
        is_replicated = self.state.settings.compat.replicates_setslot
        open_slots = open_slots_text(self.state) if is_replicated else b""
        fields = [(OPEN_SLOTS, open_slots), (IMPORTS, self.router.slot_jobs.imports_text())]
        return [field for field in fields if field[1]]

    def inherit_moves(self, fields: dict[bytes, bytes]) -> None:
        """Adopt the primary's slot migration state from its snapshot."""
        if self.state.myself.is_replica():
            self.machine.core.left_slots.clear()  # the snapshot may have brought new keys
            read_open_slots(self.state, fields.get(OPEN_SLOTS, b""))
            self.router.slot_jobs.read_imports(fields.get(IMPORTS, b""))
            self.machine.core.changed()

    def data_loaded(self) -> None:
        """The data set was loaded: check which keys belong here, and whether a replica may have more data."""
        self.is_loaded = True
        self.drop_partial_imports()
        self.router.slot_jobs.hide()
        if not self.group.exists():
            self.check_data()
        self.restart.on_loaded()
        myself = self.state.myself
        if myself.is_replica() and myself.node_id in self.state.unsynced:
            self.machine.backend.forget_history()

    def keep_arriving(self, slots: list[int]) -> None:
        """Record the slots being imported in a file next to nodes.conf. Raises OSError."""
        self.group.is_changed = True
        self.engine.effects.switch_feed(self.flush_watch, bool(slots))
        if not slots:
            os.unlink(self.arriving_file)
            return
        with open(self.arriving_file, "wb") as file:
            file.write(b" ".join([b"%d" % slot for slot in slots]))
            file.flush()
            self.loop.host.sync(file.fileno())
        self.loop.host.sync_directory(os.path.dirname(self.arriving_file) or ".")

    def drop_partial_imports(self) -> None:
        """Delete the keys of slots that were being imported when this server stopped: their owner has newer data."""
        try:
            with io.FileIO(self.arriving_file) as file:
                words = file.read().split()
        except FileNotFoundError:
            return
        myself = self.state.myself
        slots = [int(word) for word in words if word.isdigit() and int(word) < SLOT_COUNT]
        if myself.is_primary() and not self.group.exists():
            self.log.notice("Deleting the keys of slots that were still arriving when this server ended.")
            self.engine.keyspace.delete_slots([slot for slot in slots if self.state.is_stray(slot)])
        os.unlink(self.arriving_file)

    def check_data(self) -> None:
        """Check the loaded data set: every slot that has keys here must belong here, or be importing."""
        state = self.state
        if state.myself.is_replica() or not has_keys(self.engine):
            return
        changed = False
        for slot in range(SLOT_COUNT):
            owner = state.owners[slot]
            if (
                not state.is_stray(slot)
                or slot in state.importing
                or not self.machine.backend.holds_keys(slot)
            ):
                continue
            changed = True
            if owner is None:
                self.log.warning(f"I have keys for unassigned slot {slot}. Taking responsibility for it.")
                state.set_owner(slot, state.myself)
            else:
                self.log.warning(
                    f"I have keys for slot {slot}, but the slot is assigned to another node. "
                    "Setting it to importing state."
                )
                state.importing[slot] = owner
        if changed:
            self.machine.core.changed()

    def tick(self) -> int:
        self.state.unix_offset_ms = self.engine.clock.steps_us // 1000
        self.bus.deliver()  # otherwise replies received during a script would be missed
        self.machine.run_periodic_steps(self.now_ms())
        self.machine.decide(self.now_ms())
        self.group.tick()
        self.restart.poll_replicas()
        self.router.slot_jobs.tick()
        if self.shards is not None:
            self.shard_network.tick()
            self.shards.keeper.tick()
        self.stream_watch.switch(bool(self.machine.core.left_slots))
        self.check_file()
        if self.file.is_behind and not self.file.is_busy() and self.machine.ticks % TICKS_A_SECOND == 0:
            self.file.sync_in_background()
        if self.engine.blocking.slots_moved:
            self.engine.blocking.redirect()
        return TICK_MS

    def answer_cluster_pings(self, now_us: i64) -> None:
        """Answer PINGs ten times a second while a script runs. Packets are processed after it ends."""
        if now_us - self.pings_answered_us < TICK_MS * 1000:
            return
        self.pings_answered_us = now_us
        self.machine.core.now_ms = now_us // 1000  # a node that answers does not count as stalled
        self.bus.answer_pings()
        self.save_and_send()
        self.bus.flush()

    def check_file(self) -> None:
        """Write nodes.conf again if the background thread has failed to write or sync it."""
        error = self.file.take_error()
        if error is not None:
            self.log.warning(f"Cannot make the cluster configuration durable: {error.strerror}")
            self.machine.core.unsaved = True

    def before_flush(self) -> None:
        """Save this iteration's changes, then send its packets. If the save fails, the next tick retries."""
        if self.export_links.exports and not self.engine.loop_state.runs_command():
            for export in list(self.export_links.exports):
                export.settle()
        self.decide()
        self.group.before_flush()
        self.shard_network.flush()
        self.save_and_send()

    def decide(self) -> None:
        if not self.engine.loop_state.runs_command():
            self.machine.decide(self.now_ms())

    def save_and_send(self) -> None:
        self.decide()
        self.restart.record_overruled()
        if len(self.state.unsynced) > 0:
            unsynced.update(self.machine.core)
        self.machine.core.save_if_due()
        self.bus.end_iteration()
        if self.engine.blocking.slots_moved and not self.engine.loop_state.runs_command():
            self.engine.blocking.redirect()

    def hand_over(self) -> bool:
        """Before shutting down, ask a replica to take over; return whether one was asked."""
        state = self.state
        if state.migrating and not (
            state.settings.compat.replicates_setslot or self.machine.core.group.exists()
        ):
            return False  # the replica does not know of the move, and would answer for the moved keys itself
        return state.myself.votes() and state.is_ok and stepping_down.ask(self.machine.core, False)

    def is_replica(self) -> bool:
        return self.state.myself.is_replica()

    def close(self) -> None:
        for listener in self.listeners:
            self.loop.remove(listener.descriptor)
            listener.close()
        self.listeners = []
        self.file.background.drain()
        if self.file.take_error() is not None or self.machine.core.is_outdated:
            self.machine.core.save()
        self.bus.close()
        self.restart.close()
        self.shard_network.close()
        self.file.unlock()

    # -- links --------------------------------------------------------------------------------------------

    def needed_links(self) -> int:
        """The bus links of a connected node: one to each other node, and one from it."""
        return 2 * (len(self.state.nodes) - 1)

    def expects_replica(self) -> bool:
        replicas = [each for each in self.state.myself.replicas if not each.is_failed()]
        return len(replicas) > self.engine.backends.replication.count()

    def awaited_links(self) -> int:
        return self.needed_links() - len(self.bus.connections)

    def accept_connection(self, sock: socket.socket, peer: bytes, local: bytes, over_tls: bool) -> None:
        """Another node has connected to the bus port."""
        if not self.loop.descriptors.admits_link(sock.fileno()):
            sock.close()
            return
        sock.setblocking(False)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        link = Link(None, True, self.now_ms())
        connection = BusConnection(self.bus, link)
        transport = None
        if self.server_tls is not None:
            from gossamer.server.network import tls

            transport = tls.new_transport(self.server_tls)
        connection.connection.begin(sock, transport)

    def add_info_fields(self, info_fields: InfoFields) -> None:
        """Add the cluster's INFO fields."""
        connections = self.bus.connections
        jobs = self.router.slot_jobs
        sources = [job.client for job in jobs.jobs if job.client is not None]
        info_fields[b"mem_cluster_slot_import"] = sum([source.transport.input_bytes() for source in sources])
        info_fields[b"mem_cluster_slot_export"] = sum(
            [each.unsent_bytes() for each in self.export_links.exports]
        )
        info_fields[b"mem_cluster_slot_migration_input_buffer"] = info_fields[b"mem_cluster_slot_import"]
        info_fields[b"mem_cluster_slot_migration_output_buffer"] = info_fields[b"mem_cluster_slot_export"]
        info_fields[b"total_net_cluster_slot_import_bytes"] = jobs.imported_bytes
        info_fields[b"total_net_cluster_slot_export_bytes"] = self.export_links.sent_bytes
        info_fields[b"cluster_enabled"] = 1
        info_fields[b"cluster_connections"] = len(connections)
        info_fields[b"mem_cluster_links"] = int(self.bus.memory.cluster_links_bytes)

    # -- pub/sub ------------------------------------------------------------------------------------------

    def leave_channels(self, slots: list[int]) -> None:
        """Unsubscribe from shard channels whose slots moved to another node."""
        self.engine.pubsub.leave_slots(frozenset(slots))

    # -- nodes.conf ---------------------------------------------------------------------------------------

    def save(self) -> None:
        """Write nodes.conf durably; raises OSError."""
        self.on_state_changed()
        self.file.write(file_text(self.state), True)

    def on_state_changed(self) -> None:
        """Any change may leave a blocked client on the wrong node, such as the end of a slot's import."""
        self.group.is_changed = True
        self.engine.blocking.slots_moved = True


@final
class FlushWatch(WriteFeed):
    """Detects a flush of the data set during a slot import."""

    def __init__(self, node: ClusterNode) -> None:
        self.node: ClusterNode = node

    def feed(self, db_index: i64, argv: list[bytes]) -> None:
        if argv[0].lower() in FLUSHING:
            self.node.loop.add_timer(0, self.report)

    def report(self) -> int:
        self.node.router.slot_jobs.on_flushed()
        return -1


def new_state(host: Host, now_ms: i64) -> State:
    """The state of a new node, which knows no other."""
    myself = new_myself(host.new_identity(), now_ms)
    myself.shard_id = host.new_identity()
    return State(myself)
