"""The shipped elector, on the model of `simulator.py`: what server/group/node.py and peers.py do for it.

`group_run.py` and `group_scenarios.py` decide what goes wrong. No role survives a restart, and no operator sets one.
"""

from __future__ import annotations

import functools
from collections.abc import Callable
from typing import Any

from gossamer.persistence.sync_times import SyncTimes
from gossamer.replication.group.confirmation import is_confirmed
from gossamer.replication.group.elector import Elector, ElectorBackend
from gossamer.replication.group.heartbeat import (
    COPIED_DATA,
    LEADING,
    NO_DATA,
    OWN_DATA,
    SEEKING,
    STATE_NAMES,
    decode_heartbeat,
)
from gossamer.replication.group.identity import Identity
from gossamer.replication.group.preference import OPERATOR, SHUTDOWN, Preference
from gossamer.replication.quorum.machine import TICK_MS
from gossamer.replication.quorum.messages import Member
from gossamer.replication.shutdown import HANDING_OVER_MS
from gossamer.server.group.peers import REFUSED_RETRY_TICKS, UNANSWERED_MAX
from sim.quorum.simulator import Connection, Entry, Node, Process, Simulator

BUSY_TIMEOUT_MS = 5000  # `group-busy-timeout`; the default would only make the seeds longer

AUTOMATIC_HANDOVER_MS = 1500
IDENTITY = Identity(b"", b"", b"")

decode = functools.lru_cache(64)(decode_heartbeat)


class GroupNode(Node):
    process: GroupProcess | None

    def __init__(self, simulator: Simulator, number: int) -> None:
        super().__init__(simulator, number)
        self.listed: list[bytes] = []  # `group-members`
        self.priority = 100  # `replica-priority`
        self.sync_delay_ms = 0  # for which each sync of the log blocks the event loop
        self.has_power = True  # without a process it then refuses connections, instead of being silent

    def new_process(self) -> GroupProcess:
        return GroupProcess(self)

    def stop(self, is_power_failure: bool = True) -> None:
        process = self.process
        super().stop(is_power_failure)
        if process is None:
            return
        self.has_power = not is_power_failure
        for connection in [] if is_power_failure else process.watchers:
            if not connection.socket.is_closed:
                connection.down.send(connection.client.on_closed)

    def set_listed(self, nodes: list[GroupNode]) -> None:
        self.listed = [each.address for each in nodes]
        if self.process is not None:
            self.process.run(self.process.elector.set_members, self.listed)


class WatchConnection(Connection):
    def __init__(self, client: GroupProcess, server: GroupProcess, socket: Socket) -> None:
        super().__init__(client, server)
        self.socket = socket


class Socket:
    """One attempt to connect to a member, for heartbeats or for echoes. Its event loop answers the handshake."""

    def __init__(self, process: GroupProcess, node: GroupNode, is_for_echoes: bool = False) -> None:
        self.address = node.address
        self.is_for_echoes = is_for_echoes
        self.is_ready = False
        self.silent_ticks = 0
        self.unanswered = 0
        simulator, here, server = process.simulator, process.node.number, node.process
        is_cut = simulator.is_cut(here, node.number) or simulator.is_cut(node.number, here)
        self.is_closed = server is None and node.has_power and not is_cut
        if server is not None and not is_cut:
            self.server = server
            self.connection = WatchConnection(process, server, self)
            server.watchers.append(self.connection)
            process.later(simulator.up_to(2 * simulator.latency_ms), self.connection.up.send, server.on_login)

    def close(self) -> None:
        self.is_ready = False
        self.is_closed = True

    def ask(self, has_news: bool) -> None:
        if self.is_ready and self.unanswered < UNANSWERED_MAX:
            self.unanswered += 1
            self.connection.up.send(self.server.on_asked, has_news)


class Peer:
    """As in server/group/peers.py."""

    def __init__(self, process: GroupProcess, node: GroupNode) -> None:
        self.process = process
        self.node = node
        self.heartbeats = Socket(process, node)
        self.echoes: Socket | None = None

    def refresh(self) -> None:
        if self.heartbeats.is_closed and self.heartbeats.silent_ticks > 0:
            self.heartbeats = Socket(self.process, self.node)
        else:
            self.heartbeats.ask(False)

    def tick(self) -> None:
        heartbeats, process = self.heartbeats, self.process
        heartbeats.silent_ticks += 1
        elector = process.elector
        is_busy = elector.is_reachable(elector.views[self.node.address])
        limit = max(elector.timeout_ticks, elector.busy_ticks // 3 if is_busy else 0)
        if heartbeats.is_closed or heartbeats.silent_ticks >= limit:
            heartbeats.close()
            self.heartbeats = Socket(process, self.node)
        elif heartbeats.is_ready:
            if heartbeats.unanswered == 0:
                heartbeats.ask(False)
            self.tick_echoes()
        if self.echoes is not None and self.echoes.is_ready:
            process.later(process.simulator.up_to(2 * process.simulator.latency_ms), self.echo, self.echoes)

    def tick_echoes(self) -> None:
        echoes = self.echoes
        if echoes is not None:
            echoes.silent_ticks += 1
            limit = REFUSED_RETRY_TICKS if echoes.is_closed else self.process.elector.timeout_ticks
            if echoes.silent_ticks < limit:
                return
            echoes.close()
        self.echoes = Socket(self.process, self.node, True)

    def echo(self, echoes: Socket) -> None:
        """The end of a byte's round trip, which needs the peer's process but not its event loop."""
        server, cuts = echoes.server, self.process.simulator.cuts
        if self.node.process is server and (server.deferred is None or server.is_busy):
            if echoes.connection.up.pair not in cuts and echoes.connection.down.pair not in cuts:
                echoes.silent_ticks = 0
                self.process.elector.on_echo(echoes.address)

    def close(self) -> None:
        self.heartbeats.close()
        if self.echoes is not None:
            self.echoes.close()


class Backend(ElectorBackend):
    def __init__(self, process: GroupProcess) -> None:
        self.process = process

    def primary(self) -> bytes:
        primary = self.process.primary
        return primary.address if primary else b""

    def follow(self, address: bytes) -> None:
        if address != self.primary():
            self.process.end_handover()
        self.process.change_role(self.process.node_at(address))

    def promote(self) -> None:
        self.process.simulator.counts["candidacies"] += 1
        self.process.end_handover()
        self.process.change_role(None)

    def data(self) -> int:
        if not self.process.log.state:
            return NO_DATA
        return COPIED_DATA if self.process.source else OWN_DATA

    def random_below(self, limit: int) -> int:
        return self.process.simulator.random.randrange(limit)

    def notice(self, text: str) -> None:
        self.process.notice(text)


class GroupProcess(Process):
    node: GroupNode

    def __init__(self, node: GroupNode) -> None:
        super().__init__(node)
        self.backend = Backend(self)
        self.elector = Elector(self.backend, self.machine, self.new_id())
        self.elector.busy_ticks = BUSY_TIMEOUT_MS // TICK_MS
        self.preference = Preference(self.elector, SyncTimes())
        self.peers: dict[bytes, Peer] = {}
        self.watchers: list[WatchConnection] = []
        self.is_busy = False  # it is paused, but its thread echoes
        self.is_due = False
        self.announced_state = -1
        self.handover_until_ms = 0  # FAILOVER waits for a member to catch up
        self.handover_began_ms = 0
        self.handover_reason = b""
        self.handover_target: Node | None = None
        self.requests_failover = False  # it has sent, or will send, PSYNC ... FAILOVER

    def begin(self) -> None:
        self.elector.set_members(self.node.listed)
        super().begin()
        self.later(0, self.tick_elector)

    def node_at(self, address: bytes) -> Any:
        return self.simulator.nodes[int(address.partition(b":")[2])]

    # -- the event loop -----------------------------------------------------------------------------------

    def run(self, handler: Callable[..., None], *arguments: Any) -> None:
        Process.run(self, handler, *arguments)
        if (self.is_due or self.handover_until_ms) and self.deferred is None:
            Process.run(self, self.flush)

    def flush(self) -> None:
        if self.handover_until_ms:
            self.advance_handover()
        if self.is_due:
            self.elector.advance()
            self.after_decisions()

    def tick_elector(self) -> None:
        self.later(TICK_MS, self.tick_elector)
        elector = self.elector
        elector.tick()
        self.preference.set_priority(self.node.priority)
        self.preference.tick()
        self.follow_preference()
        wanted = [
            each.address for each in elector.views.values() if each.heartbeat.process != elector.process
        ]
        for address in [each for each in self.peers if each not in wanted]:
            self.peers.pop(address).close()
        for address in wanted:
            if address in self.peers:
                self.peers[address].tick()
            else:
                self.peers[address] = Peer(self, self.node_at(address))
        self.after_decisions()
        if elector.is_stopping and self.has_handed_over():
            self.simulator.after(0, self.exit)

    def after_decisions(self) -> None:
        self.is_due = False
        if self.elector.state != self.announced_state:
            self.announced_state = self.elector.state
            self.simulator.log(f"node {self.node.number} is {STATE_NAMES[self.elector.state].decode()}")
            for peer in self.peers.values():
                peer.heartbeats.ask(True)

    def pause(self, is_busy: bool = False) -> None:
        if self.deferred is None:
            self.is_busy = is_busy
            self.simulator.log(f"node {self.node.number} is {'busy' if is_busy else 'paused'}")
            self.deferred = []

    def change_role(self, primary: Node | None) -> None:
        if primary is not None:
            super().change_role(primary)
            self.elector.on_followed()
        elif self.primary is not None:
            self.elector.on_promoted()
            self.preference.on_promoted()
            super().change_role(None)
        self.is_due = True

    def service_changed(self) -> None:
        super().service_changed()
        self.is_due = True

    def may_join(self, member: Member) -> bool:
        return self.elector.may_join(member)

    def on_report(self, connection: Connection, text: bytes) -> None:
        if is_confirmed(self.elector, connection.client.elector.process):
            super().on_report(connection, text)
        else:
            connection.down.send(connection.client.on_closed)

    def on_psync(self, link: Connection, message: tuple[bytes, Entry]) -> None:
        if is_confirmed(self.elector, link.client.elector.process):
            super().on_psync(link, message)
        else:
            link.down.send(link.client.on_closed)

    # -- the disk -----------------------------------------------------------------------------------------

    def sync(self) -> None:
        if self.node.sync_delay_ms:
            self.pause(True)
            self.simulator.after(self.node.sync_delay_ms, self.end_slow_sync, self.now_us())
        else:
            self.end_sync(self.now_us())

    def end_slow_sync(self, began_us: int) -> None:
        if self.deferred is None:
            self.run(self.end_sync, began_us)
        else:
            self.deferred.insert(0, (self.end_sync, (began_us,)))
            self.resume()

    def end_sync(self, began_us: int) -> None:
        self.preference.disk.record(began_us, self.now_us(), 0)
        super().sync()
        if self.preference.disk.is_slow():
            self.follow_preference()

    # -- heartbeats ---------------------------------------------------------------------------------------

    def on_login(self, connection: WatchConnection, _: None) -> None:
        connection.down.send(connection.client.on_ready)

    def on_ready(self, connection: WatchConnection, _: None) -> None:
        socket = connection.socket
        if not socket.is_closed:
            socket.is_ready = True
            socket.silent_ticks = 0
            if not socket.is_for_echoes:
                socket.ask(True)

    def on_asked(self, connection: WatchConnection, has_news: bool) -> None:
        heartbeat = self.elector.heartbeat()
        heartbeat.identity = IDENTITY
        heartbeat.can_write = not self.elector.is_stopping
        self.preference.describe(heartbeat)
        connection.down.send(connection.client.on_heartbeat, heartbeat.encode())
        if has_news:
            for peer in self.peers.values():
                peer.refresh()

    def on_heartbeat(self, connection: WatchConnection, text: bytes) -> None:
        socket = connection.socket
        if not socket.is_closed:
            socket.silent_ticks = 0
            socket.unanswered -= 1
            self.elector.on_heartbeat(socket.address, decode(text))
            self.is_due = True

    def on_closed(self, connection: Connection, _: None) -> None:
        if isinstance(connection, WatchConnection):
            connection.socket.close()
        else:
            super().on_closed(connection, None)

    # -- FAILOVER, a planned stop and REPLCONF QUORUM FORCE -----------------------------------------------

    def request(self, is_write: bool) -> None:
        if not (is_write and self.handover_until_ms):
            super().request(is_write)

    def begin_handover(self, is_stopping: bool) -> None:
        self.notice("SHUTDOWN" if is_stopping else "FAILOVER")
        self.elector.is_stopping |= is_stopping
        if self.elector.state == LEADING and self.is_writing and self.replicas:
            self.begin_failover(SHUTDOWN if is_stopping else OPERATOR)

    def begin_failover(self, reason: bytes, target: Node | None = None) -> None:
        if reason != self.preference.reason:
            self.preference.drop_plan()
        self.handover_reason, self.handover_target = reason, target
        self.handover_began_ms = now = self.simulator.now
        self.handover_until_ms = now + (AUTOMATIC_HANDOVER_MS if self.preference.reason else HANDING_OVER_MS)

    def follow_preference(self) -> None:
        """As in server/group/handover.py."""
        preference = self.preference
        if self.handover_until_ms:
            if preference.reason and not preference.plan_holds(0):
                self.end_handover()
        elif self.machine.is_serving and self.replicas and preference.plan_handover():
            self.begin_failover(preference.reason)

    def may_succeed(self, member: Member) -> bool:
        if self.handover_target is not None:
            return member.address == self.handover_target.address
        return self.preference.accepts(
            member.member_id, (self.simulator.now - self.handover_began_ms) // TICK_MS
        )

    def advance_handover(self) -> None:
        if self.simulator.now > self.handover_until_ms:
            self.end_handover()
        elif self.machine.committed >= self.log.offset and not self.held:
            members = [each for each in self.machine.attached_members() if self.may_succeed(each.sender)]
            ready = [each.sender.address for each in members if each.acknowledged == self.log.offset]
            targets = [link.client.node for link in self.replicas if link.client.node.address in ready]
            if targets:
                self.handover_until_ms = 0
                self.requests_failover = True
                self.simulator.counts["handovers"] += 1
                self.preference.on_resigned(targets[0].address, self.handover_reason)
                self.change_role(targets[0])

    def end_handover(self) -> None:
        self.preference.drop_plan()
        self.handover_until_ms = 0
        self.requests_failover = False

    def send_psync(self, link: Connection) -> None:
        if self.requests_failover:
            link.up.send(link.server.on_take_over, self.log)
        super().send_psync(link)

    def on_take_over(self, link: Connection, theirs: Entry) -> None:
        is_accepted = self.primary is not None and theirs.membership is self.log.membership
        if is_accepted:
            self.change_role(None)
        link.down.send(link.client.on_taken_over, is_accepted)

    def on_taken_over(self, link: Connection, is_accepted: bool) -> None:
        if link is self.link and self.requests_failover:
            self.end_handover()
            if not is_accepted:
                self.change_role(None)

    def has_handed_over(self) -> bool:
        elector = self.elector
        if elector.state == SEEKING:
            return True
        if self.handover_until_ms or self.requests_failover:
            return False
        return self.machine.is_serving or elector.state == LEADING or elector.leader() is not None

    def exit(self) -> None:
        if self.node.process is self:
            self.node.stop(False)

    def force(self) -> None:
        self.notice("REPLCONF QUORUM FORCE")
        self.backend.promote()
        self.machine.force()
