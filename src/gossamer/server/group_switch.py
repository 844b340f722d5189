"""The directive `group-members` at start-up and in CONFIG SET. server/group/ is imported only once it is set."""

from typing import TYPE_CHECKING, final

from gossamer.base.errors import ConfigError
from gossamer.config.config import Config
from gossamer.config.group import IMPLIED, NOT_IN_CLUSTER
from gossamer.engine.engine import Engine
from gossamer.engine.observation.info_values import INFO_REPLICATION, InfoFields
from gossamer.engine.server_flags import SERVER_LOADING
from gossamer.replication.quorum.machine import TICK_MS
from gossamer.replication.quorum.service import QuorumService
from gossamer.replication.shutdown import Shutdown
from gossamer.server.network.acceptor import Acceptor
from gossamer.server.network.listening import Listening
from gossamer.server.replication import ServerEnvironment

if TYPE_CHECKING:
    from gossamer.server.group.node import GroupNode
    from gossamer.server.group.sentinel_port import SentinelPort


@final
class GroupSwitch:
    def __init__(
        self, quorum: QuorumService, environment: ServerEnvironment, acceptor: Acceptor, listening: Listening
    ) -> None:
        self.engine: Engine = quorum.engine
        self.config: Config = quorum.engine.config
        self.quorum: QuorumService = quorum
        self.environment: ServerEnvironment = environment
        self.acceptor: Acceptor = acceptor
        self.listening: Listening = listening
        self.node: GroupNode | None = None
        self.sentinel_port: SentinelPort | None = None
        listening.accept_as_sentinel = acceptor.accept_as_sentinel
        for name in ("group-sentinel-port", "group-sentinel-login"):
            self.config.on_change(name, self.apply_sentinel_directives)
        for name in ("group-members", "group-election-timeout", "group-busy-timeout"):
            self.config.on_change(name, self.apply_directives)
        for implied, _ in IMPLIED:  # first, so that nothing is switched off before the refusal
            self.config.listeners.setdefault(implied.decode(), []).insert(0, self.check_implied)
        self.engine.backends.add_info_source(INFO_REPLICATION, self.add_info_fields)

    def connect(self, shutdown: Shutdown) -> None:
        shutdown.hand_over = self.hand_over
        shutdown.has_handed_over = self.has_handed_over
        shutdown.turn_clients_away = self.turn_clients_away
        shutdown.when_cancelled.append(self.cancel_stop)

    def start(self) -> None:
        """Begin before the data set is loaded, so that clients are forwarded meanwhile."""
        if self.config.settings.group_members and self.node is None:
            from gossamer.server.group import node, sentinel_port

            self.node = node.GroupNode(self.quorum, self.environment, self.acceptor)
            self.sentinel_port = sentinel_port.SentinelPort(self.node)
        self.apply_sentinel_directives()

    def apply_sentinel_directives(self) -> None:
        settings = self.config.settings
        if self.sentinel_port is not None:
            self.sentinel_port.apply_login()
        if settings.group_sentinel_port and not settings.group_members:
            self.engine.backends.log.warning("group-sentinel-port stays closed until group-members is set")

    def close_sentinel_port(self) -> None:
        if self.sentinel_port is not None:
            self.sentinel_port.close()
            self.sentinel_port = None

    def stop_listening(self) -> None:
        """Make the clients of Sentinel queries, and all new ones, turn to another member."""
        self.listening.suspend()
        if self.sentinel_port is not None:
            self.sentinel_port.close_clients()

    def close(self) -> None:
        self.close_sentinel_port()
        node = self.node
        self.node = None
        if node is not None:
            node.close()

    def check_implied(self) -> None:
        for name, value in IMPLIED:
            if (
                self.config.settings.group_members
                and self.node
                and self.config.choice(name.decode()) != value
            ):
                raise ConfigError(f"group-members needs {name.decode()} {value.decode()}: unset it first")

    def apply_directives(self) -> None:
        """CONFIG SET. Raises ConfigError."""
        engine = self.engine
        node = self.node
        caller = engine.loop_state.running
        is_wanted: bool = self.config.settings.group_members != b""
        if is_wanted and node is not None:
            node.configure()
        elif is_wanted or node is not None:
            if engine.backends.cluster is not None:
                raise ConfigError(NOT_IN_CLUSTER)
            if engine.server_flags.bits & SERVER_LOADING or engine.loop_state.depth > 0:
                raise ConfigError(
                    "group-members cannot be set or unset while loading, or inside a transaction"
                )
            if is_wanted:
                self.switch_on()
            elif caller is not None and caller.is_forwarded:
                self.environment.add_timer(TICK_MS, self.switch_off)  # after its reply
            else:
                self.switch_off()

    def switch_on(self) -> None:
        from gossamer.server.group.sentinel_queries import COMMANDS

        self.config.set(list(IMPLIED))
        if b"sentinel" not in self.engine.commands.by_name:
            self.engine.add_commands(COMMANDS)
        self.start()

    def switch_off(self) -> int:
        node = self.node
        if node is not None and not self.config.settings.group_members:
            self.node = None
            self.close_sentinel_port()
            node.leave()
        return -1

    def add_info_fields(self, info_fields: InfoFields) -> None:
        node = self.node
        if node is not None:
            node.add_info_fields(info_fields)

    # -- a planned stop -----------------------------------------------------------------------------------

    def hand_over(self) -> bool:
        node = self.node
        if node is not None:
            node.handover.begin_stop()
        return node is not None

    def has_handed_over(self) -> bool:
        node = self.node
        return node is None or node.handover.may_stop()

    def turn_clients_away(self) -> None:
        """Waiting for replicas and saving may take long."""
        node = self.node
        if node is not None:
            self.stop_listening()
            node.forwarder.close_clients()
            node.resign()

    def cancel_stop(self) -> None:
        node = self.node
        if node is not None:
            node.elector.is_stopping = False
            self.resume()

    def resign_until_unblocked(self) -> None:
        """Before a primary blocks on a full disk: let the members and the clients go on as if it had crashed."""
        node = self.node
        if node is not None and not node.has_resigned:
            self.stop_listening()
            node.forwarder.drop_clients()
            node.resign()
            self.environment.add_timer(0, self.resume)

    def resume(self) -> int:
        node = self.node
        if node is not None:
            node.resume()
        self.listening.resume()
        return -1
