"""Turns accepted connections into clients, and applies the connection limits.

Owns: maxclients, protected mode, TLS of accepted connections, output buffer limits. Must not know
commands and data; a Sentinel uses it as well.
"""

import socket
from collections.abc import Callable
from typing import Final, final

from mypy_extensions import i64

from gossamer.base.errors import ConfigError, TlsConfigError
from gossamer.config.config import Config
from gossamer.config.directives import RELOADING
from gossamer.engine.access.users import Acl
from gossamer.engine.client import Client
from gossamer.engine.dispatch.probation import why_full
from gossamer.engine.engine import Engine
from gossamer.engine.observation.info_values import InfoFields
from gossamer.server.log import Log
from gossamer.server.loop import EARLY_FLUSH_BYTES, GATHER_BYTES, Loop
from gossamer.server.network.certificate_reload import CertificateReload
from gossamer.server.network.connection import FREE_REPLY_BYTES, TlsError, Transport, adopt
from gossamer.server.network.descriptors import DESCRIPTORS_RESERVED
from gossamer.server.network.output_limits import OutputLimits
from gossamer.server.network.peer_places import PeerPlaces
from gossamer.system.local_sockets import UNIX_FAMILY

TLS_DIRECTIVES: Final = (
    *RELOADING, "tls-port", "tls-key-file-pass", "tls-client-key-file-pass", "tls-auth-clients", "tls-cluster",
    "tls-replication", "tls-protocols", "tls-ciphers", "tls-ciphersuites", "tls-groups", "tls-prefer-server-ciphers",
    "tls-session-caching",
)  # fmt: skip

DENIED: Final = (
    b"-DENIED Redis is running in protected mode because protected mode is enabled and no password is set for the "
    b"default user. In this mode connections are only accepted from the loopback interface. If you want to connect "
    b"from external computers to Redis you may adopt one of the following solutions: 1) Just disable protected mode "
    b"sending the command 'CONFIG SET protected-mode no' from the loopback interface by connecting to Redis from the "
    b"same host the server is running, however MAKE SURE Redis is not publicly accessible from internet if you do "
    b"so. Use CONFIG REWRITE to make this change permanent. 2) Alternatively you can just disable the protected mode "
    b"by editing the Redis configuration file, and setting the protected mode option to 'no', and then restarting "
    b"the server. 3) If you started the server manually just for testing, restart it with the '--protected-mode no' "
    b"option. 4) Setup a an authentication password for the default user. NOTE: You only need to do one of the above "
    b"things in order for the server to start accepting connections from the outside.\r\n"
)
DENIED_BY_VALKEY: Final = (
    b"-DENIED Running in protected mode because protected mode is enabled and no password is set for the default user. "
    b"In this mode connections are only accepted from the loopback interface. If you want to connect from external "
    b"computers, you may adopt one of the following solutions: 1) Just disable protected mode sending the command "
    b"'CONFIG SET protected-mode no' from the loopback interface by connecting from the same host the server is "
    b"running, however MAKE SURE it's not publicly accessible from internet if you do so. Use CONFIG REWRITE to make "
    b"this change permanent. 2) Alternatively you can just disable the protected mode by editing the configuration "
    b"file, and setting the protected mode option to 'no', and then restarting the server. 3) If you started the "
    b"server manually just for testing, restart it with the '--protected-mode no' option. 4) Set up an authentication "
    b"password for the default user. NOTE: You only need to do one of the above things in order for the server to "
    b"start accepting connections from the outside.\r\n"
)


@final
class Acceptor:
    """Accepts the clients of one server. Call `follow_config()` once, before the first arrives."""

    def __init__(self, engine: Engine, loop: Loop, config: Config, log: Log) -> None:
        self.engine: Engine = engine
        self.loop: Loop = loop
        self.config: Config = config
        self.log: Log = log
        self.maxclients: i64 = config.settings.maxclients
        self.certificates: dict[bytes, tuple[int, bytes]] = {}
        self.tls_context: object = None
        self.protected: bool = True
        self.places: PeerPlaces = PeerPlaces(loop)
        self.bus_links: Callable[[], int] | None = None  # set in a cluster; they count towards maxclients
        self.forwarded: Callable[[], int] | None = None  # set in a group: the clients without a descriptor
        self.is_member_host: Callable[[bytes], bool] | None = None  # set in a group
        self.output_limits: OutputLimits = OutputLimits(engine.loop_state, config)

    # -- configuration ------------------------------------------------------------------------------------

    def follow_config(self) -> None:
        """Apply the directives about connections, now and whenever one changes."""
        config = self.config
        for names, listener in (
            (("protected-mode",), self.apply_access),
            (("maxclients",), self.apply_maxclients),
            (("client-output-buffer-limit",), self.apply_output_limits),
            (TLS_DIRECTIVES, self.apply_tls),
            (("tls-auto-reload-interval",), CertificateReload(config, self.loop, self.log).start_if_wanted),
        ):
            for name in names:
                config.on_change(name, listener)
            listener()

    def apply_access(self) -> None:
        self.protected = self.config.settings.protected_mode

    def apply_maxclients(self) -> None:
        wanted = self.config.settings.maxclients
        granted = self.loop.host.grant_descriptors(wanted + DESCRIPTORS_RESERVED) - DESCRIPTORS_RESERVED
        if granted < wanted and wanted > self.maxclients:
            raise ConfigError(
                "The operating system is not able to handle the specified number of clients, "
                f"try with {granted}"
            )
        self.maxclients = wanted

    def apply_output_limits(self) -> None:
        self.output_limits.follow()
        smallest = max(FREE_REPLY_BYTES, self.output_limits.smallest_bytes())
        self.loop.gather_bytes = min(GATHER_BYTES, smallest)
        self.loop.reply_watch_bytes = min(EARLY_FLUSH_BYTES, smallest)

    def raise_descriptor_limit(self) -> None:
        """Raise the open file limit for maxclients, or lower maxclients to what the system allows."""
        granted = (
            self.loop.host.grant_descriptors(int(self.maxclients) + DESCRIPTORS_RESERVED)
            - DESCRIPTORS_RESERVED
        )
        if granted < self.maxclients:
            self.maxclients = max(1, granted)
            self.config.put("maxclients", int(self.maxclients))
            self.log.warning(
                f"maxclients has been reduced to {self.maxclients} to fit the limit of open files."
            )

    # -- sockets ------------------------------------------------------------------------------------------

    def accept_connection(self, sock: socket.socket, peer: bytes, local: bytes, over_tls: bool) -> None:
        """Create a client for an accepted socket, or reject it."""
        is_unix = sock.family == UNIX_FAMILY
        descriptor: i64 = sock.fileno()
        is_surplus: bool = self.is_full() or not self.has_descriptor(descriptor)
        refusal = self.refusal(
            self.engine.acl, peer, is_unix, is_surplus and not self.has_surplus_place(descriptor)
        )
        if refusal:
            refuse(sock, refusal)
            return
        client = self.new_client(sock, peer, local, over_tls)
        if client is not None:
            client.over_unix_socket = is_unix
            if is_surplus:
                self.places.add(client)

    def accept_as_sentinel(self, sock: socket.socket, peer: bytes, local: bytes, over_tls: bool) -> None:
        """The same for `group-sentinel-port`. Protected mode goes by that port's own users."""
        sentinel_clients = self.engine.sentinel_clients
        is_full: bool = self.is_full() or not self.has_descriptor(sock.fileno())
        refusal = self.refusal(sentinel_clients.acl, peer, False, is_full)
        if refusal:
            refuse(sock, refusal)
            return
        client = self.new_client(sock, peer, local, over_tls)
        if client is not None:
            sentinel_clients.admit(client)

    def new_client(self, sock: socket.socket, peer: bytes, local: bytes, over_tls: bool) -> Client | None:
        """Create the client of a socket; if TLS cannot be set up, close the socket instead."""
        transport: Transport | None = None
        if over_tls:
            try:
                transport = self.new_transport()
            except TlsError as error:
                self.log.warning(str(error))
                sock.close()
                return None
            self.loop.handshakes.arrivals += 1
        self.engine.statistics.connections_received += 1
        connection = adopt(self.loop, sock, peer, local)
        connection.tls = transport
        return connection.client

    def is_full(self) -> bool:
        bus_links = self.bus_links
        return len(self.engine.clients) + (0 if bus_links is None else bus_links()) >= int(self.maxclients)

    def direct_clients(self) -> i64:
        forwarded = self.forwarded
        return len(self.engine.clients) - (0 if forwarded is None else forwarded())

    def has_descriptor(self, descriptor: i64) -> bool:
        """Whether a new client leaves enough descriptors for links and files."""
        if self.loop.descriptors.admits_client(descriptor, self.direct_clients()):
            return True
        self.loop.descriptors.warn("Refusing clients below maxclients")
        return False

    def refusal(self, acl: Acl, peer: bytes, is_unix: bool, is_full: bool) -> bytes:
        """The error line for a new client, if it is rejected."""
        engine = self.engine
        line = b""
        if is_full:
            line = b"-ERR %b\r\n" % why_full(engine.backends)
        elif self.protected and acl.default.needs_no_password and not is_unix and not is_loopback(peer):
            is_member_host = self.is_member_host
            if is_member_host is None or not is_member_host(peer):
                line = DENIED_BY_VALKEY if engine.limits.compat.valkey_wording else DENIED
        if line:
            engine.statistics.connections_rejected += 1
        return line

    def has_surplus_place(self, descriptor: i64) -> bool:
        descriptors = self.loop.descriptors
        return descriptors.admits_link(descriptor) and self.places.make_room(
            descriptors.admits_client(descriptor, self.direct_clients())
        )

    def load_tls(self) -> None:
        from gossamer.server.network import certificates, tls

        tls.check_client_certificate(self.config)
        self.tls_context = tls.server_context(self.config)
        self.certificates = certificates.configured_certificates(self.config)

    def add_info_fields(self, info_fields: InfoFields) -> None:
        for role, (expires_s, serial) in self.certificates.items():
            info_fields[b"tls_" + role + b"_cert_serial"] = serial
            info_fields[b"tls_" + role + b"_cert_expires_in_seconds"] = max(
                0, expires_s - int(self.engine.state.now_ms) // 1000
            )

    def new_transport(self) -> Transport:
        """A TLS transport for a new connection, with the current settings."""
        from gossamer.server.network import tls

        if self.tls_context is None:
            self.load_tls()
        return tls.new_transport(self.tls_context)

    def apply_tls(self) -> None:
        """The certificates or their settings changed: rebuild the context, immediately if anything uses TLS.

        If that fails the old context stays in use.
        """
        if not wants_tls(self.config):
            self.tls_context = None
            self.certificates = {}
            return
        try:
            self.load_tls()
        except TlsError as error:
            self.log.warning(str(error))
            raise TlsConfigError("Unable to update TLS configuration. Check server logs.") from error


def refuse(sock: socket.socket, message: bytes) -> None:
    """Send the reason, as far as possible without blocking, and close."""
    try:
        sock.setblocking(False)
        sock.send(message)
    except OSError:
        pass
    sock.close()


def is_loopback(peer: bytes) -> bool:
    return peer.startswith(b"127.") or peer.startswith((b"[::1]", b"[::ffff:127."))


def wants_tls(config: Config) -> bool:
    """Whether the configuration requires certificates."""
    return config.settings.tls_port != 0 or config.settings.tls_replication or config.settings.tls_cluster
