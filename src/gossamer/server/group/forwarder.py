"""A member's forwarding: its link to the primary, the links from other members, and the clients that wait for one.

engine/dispatch/forwarding.py decides which clients wait. Must not know how the primary is chosen.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.engine.access.confirming import is_login_valid
from gossamer.engine.client import CLIENT_NO_DATA_ACCESS, is_blocked
from gossamer.engine.deferring.backlog import (
    Stage,
)
from gossamer.engine.deferring.budgets import SHORT, Budget
from gossamer.engine.dispatch.forwarding import Forwarding, is_movable, stays_local
from gossamer.engine.engine import Engine
from gossamer.engine.waits.reasons import PRIMARY, SHUTDOWN
from gossamer.replication.group.confirmation import is_confirmed
from gossamer.replication.group.elector import Elector
from gossamer.replication.group.heartbeat import UNREPORTED
from gossamer.replication.primary_link import PrimaryLink
from gossamer.server.group.downlink import Downlink, recall
from gossamer.server.group.suspensions import Suspensions
from gossamer.server.group.uplink import Uplink
from gossamer.server.network.connection import connection_of
from gossamer.server.replication import ServerEnvironment

DEPOSED_TICKS: Final = 5  # how long a former primary has to say that it returns the clients


@final
class Forwarder(Stage):
    def __init__(self, environment: ServerEnvironment, link: PrimaryLink, elector: Elector) -> None:
        self.environment: ServerEnvironment = environment
        self.link: PrimaryLink = link
        self.elector: Elector = elector
        self.engine: Engine = environment.engine
        self.forwarding: Forwarding = environment.engine.forwarding
        self.uplinks: list[Uplink] = []  # the last is the newest
        self.downlinks: list[Downlink] = []
        self.suspensions: Suspensions = Suspensions(self.engine)
        self.budget: Budget = Budget(self.engine.loop_state.budgets, SHORT)
        self.engine.loop_state.backlog.stages.append(self)

    def mark(self) -> None:
        for downlink in self.downlinks:
            downlink.sync()

    def has_passed_mark(self) -> bool:
        return not any([each.is_behind() for each in self.downlinks])

    def uplink(self) -> Uplink | None:
        """The link that takes clients, if any."""
        return self.uplinks[-1] if self.uplinks and self.uplinks[-1].takes_clients() else None

    def outgoing_clients(self) -> int:
        return sum([len(each.clients) for each in self.uplinks])

    def incoming_clients(self) -> int:
        return sum([len(each.connections) for each in self.downlinks])

    def connect(self, address: bytes) -> None:
        """Open a link to the primary, unless there is one. One that was refused is replaced after the next tick."""
        if not self.uplinks or self.uplinks[-1].address != address or self.uplinks[-1].is_retired:
            for uplink in self.uplinks:
                if not uplink.clients:
                    uplink.close()
            self.uplinks.append(
                Uplink(self.environment, self.link, address, self.elector.process, self.suspensions)
            )

    def tick(self, primary: bytes) -> None:
        """`primary` is the address of the member that leads, which may be this one; empty if none is known."""
        for uplink in self.uplinks:
            uplink.silent_ticks += 1
            is_deposed: bool = primary != b"" and primary != uplink.address and not uplink.is_retired
            uplink.deposed_ticks = uplink.deposed_ticks + 1 if is_deposed else i64(0)
            if self.is_useless(uplink):
                uplink.close()
            elif uplink.is_ready:
                uplink.keep_alive()
        self.uplinks = [each for each in self.uplinks if not each.is_closed()]
        for downlink in self.downlinks:
            downlink.silent_ticks += 1
            if self.has_vanished(downlink):
                downlink.close()
        self.downlinks = [each for each in self.downlinks if not each.connection.is_closed()]
        self.suspensions.tick()
        oldest_us = self.engine.loop_state.now_us - self.engine.config.settings.quorum_timeout * 1_000_000
        for client, wait in list(self.forwarding.waiting.items()):
            if wait.since_us <= oldest_us:
                client.transport.close()  # clients take an error as final, but reconnect

    def is_useless(self, uplink: Uplink) -> bool:
        view = self.elector.views.get(uplink.address)
        if view is None or not self.elector.is_reachable(view) or uplink.deposed_ticks > DEPOSED_TICKS:
            return True
        if not uplink.is_ready:
            return uplink.silent_ticks > self.elector.timeout_ticks
        return uplink.is_retired and not uplink.clients

    def has_vanished(self, downlink: Downlink) -> bool:
        """Whether the entry is silent, and not merely busy. Its blocked clients would pop what nobody receives.

        Only a member that this one reaches keeps its link when its login is revoked.
        """
        if downlink.process and not is_confirmed(self.elector, downlink.process):
            return True
        is_valid: bool = is_login_valid(self.engine, downlink.user, downlink.credential)
        if is_valid and downlink.silent_ticks < self.elector.timeout_ticks:
            return False
        return not any([each.heartbeat.process == downlink.process for each in self.elector.peers()])

    def can_move_pushes(self) -> bool:
        """Whether no member is of release 0.7.0 or older, which would ignore a session's subscriptions."""
        heartbeats = [each.heartbeat for each in self.elector.views.values()]
        others = [each for each in heartbeats if each.process not in (b"", self.elector.process)]
        return all([each.sentinel_port != UNREPORTED for each in others])

    def flush(self) -> None:
        if self.suspensions.clients and not self.can_move_pushes():
            self.suspensions.close_suspended()
        if self.suspensions.redirecting and not self.engine.loop_state.runs_command():
            self.suspensions.connect_redirects(False)
        if self.forwarding.waiting and not self.engine.loop_state.runs_command():
            self.move_waiting()
        if self.forwarding.idle and not self.engine.loop_state.runs_command():
            self.move_idle()
        for uplink in self.uplinks:
            uplink.flush()
        for downlink in self.downlinks:
            downlink.flush()

    def move_waiting(self) -> None:
        uplink = self.uplink()
        if uplink is None and not self.downlinks:
            return
        self.budget.start()
        for client in list(self.forwarding.waiting):
            connection = connection_of(client)
            if connection is None or connection.processing:
                continue
            if client.is_forwarded:
                recall(connection)  # never forwarded twice, so that links form no loop
            elif uplink is None:
                continue
            elif not self.budget.allows():
                self.engine.loop_state.is_behind = True
                break
            elif is_movable(client):
                uplink.forward(connection)
            else:
                connection.close()
        self.budget.stop()

    def move_idle(self) -> None:
        uplink = self.uplink()
        if uplink is None or self.engine.loop_state.resumed:
            return
        idle = self.forwarding.idle
        self.budget.start()
        while idle and self.budget.allows():
            client = idle.pop()
            connection = connection_of(client)
            if connection is not None and not (is_blocked(client) or stays_local(client)):
                uplink.forward(connection)
        self.budget.stop()
        if idle:
            self.engine.loop_state.is_behind = True

    def stop_serving(self, is_handover: bool, can_move_sessions: bool, has_shared_scripts: bool) -> None:
        """Prepare the clients of a former primary for the next one. Those with unconfirmed replies are gone.

        A client is closed if it may rely on something that the next primary lacks.
        """
        engine = self.engine
        self.suspensions.stop_serving(is_handover and self.can_move_pushes())
        for client, wait in engine.waits.blocked():
            if wait.reason.moves and client.is_waiting() and not stays_local(client):
                engine.waits.hold(client, PRIMARY, wait.command, wait.argv)
        for client in list(engine.clients.values()):
            if stays_local(client):
                continue
            has_used_data: bool = client.flags & CLIENT_NO_DATA_ACCESS == 0
            is_losing: bool = (has_used_data and not can_move_sessions) or (
                client.uses_scripts and not has_shared_scripts
            )
            if not is_movable(client) or (is_losing and not client.waits_for(SHUTDOWN)):
                client.transport.close()
            elif client.knows_its_id and not client.is_forwarded:
                self.forwarding.idle.append(client)
        for downlink in self.downlinks:
            downlink.retire()

    def take_clients_back(self) -> None:
        """Before this server stops: get the replies to all that its clients have sent."""
        for uplink in self.uplinks:
            uplink.retire()

    def close_clients(self) -> None:
        """Close the clients that would wait for this server, which is about to stop."""
        for client in list(self.engine.clients.values()):
            command = None if client.wait is None else client.wait.command
            if not stays_local(client) and (command is None or command.name != b"shutdown"):
                if client is not self.engine.loop_state.running:
                    client.transport.flush()
                    client.transport.close()
        self.flush()
        self.environment.loop.closing.finish()

    def drop_clients(self) -> None:
        """Close the clients and the other members' links without a reply, because this primary is about to block."""
        if not self.engine.loop_state.runs_command():
            for downlink in self.downlinks:
                downlink.close()
            for client in list(self.engine.clients.values()):
                if not stays_local(client):
                    client.transport.close()
            self.environment.loop.closing.finish()

    def close(self) -> None:
        self.engine.loop_state.backlog.remove_stage(self)
        self.suspensions.stop_serving(False)
        self.suspensions.close_suspended()
        self.forwarding.idle = []
        for client in list(self.forwarding.waiting):
            client.close_soon()
        for uplink in self.uplinks:
            uplink.close()
        for downlink in self.downlinks:
            downlink.writer.flush()
            downlink.close()
        self.uplinks = []
        self.downlinks = []
