"""A Sentinel's state: the primaries that it monitors, the replicas and other Sentinels of each, the links.

Owns the data and its constants (flags, states, defaults). Must not know when anything changes (monitoring,
hello, voting, failover), nor the file format (config.py).

Invariants: `primary.replicas` is keyed by announced `ip:port`, `primary.sentinels` by run id, and
`SentinelState.primaries` by name; `by_address` has every primary under its present address. Sentinels with the same
run id share one InstanceLink. Times are in milliseconds; 0 means never.
"""

from __future__ import annotations

from collections import deque
from typing import Final

# Kinds and conditions: Instance.flags. The order is the one in which SENTINEL MASTER prints their names.
SUBJECTIVELY_DOWN: Final = 1 << 0
OBJECTIVELY_DOWN: Final = 1 << 1
PRIMARY: Final = 1 << 2
REPLICA: Final = 1 << 3
SENTINEL: Final = 1 << 4
# "disconnected" is printed here; it is the link's state, not a flag
PRIMARY_DOWN: Final = 1 << 5  # set on another Sentinel that reports the primary as down
FAILOVER_IN_PROGRESS: Final = 1 << 6
PROMOTED: Final = 1 << 7
RECONF_SENT: Final = 1 << 8
RECONF_IN_PROGRESS: Final = 1 << 9
RECONF_DONE: Final = 1 << 10
FORCE_FAILOVER: Final = 1 << 11
SCRIPT_KILL_SENT: Final = 1 << 12
PRIMARY_REBOOT: Final = 1 << 13  # the primary restarted (new run id) and has not answered a PING since

# Instance.failover_state
FAILOVER_NONE: Final = 0
FAILOVER_WAIT_START: Final = 1
FAILOVER_SELECT_SLAVE: Final = 2
FAILOVER_SEND_SLAVEOF_NOONE: Final = 3
FAILOVER_WAIT_PROMOTION: Final = 4
FAILOVER_RECONF_SLAVES: Final = 5
FAILOVER_UPDATE_CONFIG: Final = 6

# Connection.purpose
COMMANDS: Final = 0
MESSAGES: Final = 1

ROLE_PRIMARY: Final = b"master"
ROLE_REPLICA: Final = b"slave"

PING_PERIOD_MS: Final = 1000
INFO_PERIOD_MS: Final = 10_000
ASK_PERIOD_MS: Final = 1000
PUBLISH_PERIOD_MS: Final = 2000
DEFAULT_DOWN_AFTER_MS: Final = 30_000
DEFAULT_FAILOVER_TIMEOUT_MS: Final = 180_000
DEFAULT_PARALLEL_SYNCS: Final = 1
DEFAULT_REPLICA_PRIORITY: Final = 100
TILT_TRIGGER_MS: Final = 2000
TILT_PERIOD_MS: Final = 30_000
MIN_LINK_RECONNECT_MS: Final = 15_000
RECONF_TIMEOUT_MS: Final = 10_000
ELECTION_TIMEOUT_MS: Final = 10_000
MAX_DESYNC_MS: Final = 1000  # maximum random delay added to a failover's start time, to avoid split votes
MAX_PENDING_COMMANDS: Final = 100
MAX_SENTINELS: Final = 100  # per primary: any client that may publish can forge hello messages
MAX_REPLICAS: Final = 500  # per primary
EPOCH_MAX: Final = 1 << 62  # more failovers than can ever happen; a greater epoch is invalid

# The timings that SENTINEL DEBUG can change, by their argument names.
DEBUG_TIMINGS: Final = (
    b"info-period", b"ping-period", b"ask-period", b"publish-period", b"default-down-after",
    b"default-failover-timeout", b"tilt-trigger", b"tilt-period", b"slave-reconf-timeout",
    b"min-link-reconnect-period", b"election-timeout", b"script-max-runtime", b"script-retry-delay",
)  # fmt: skip


class Timings:
    """Periods and limits in ms that are constants in production; SENTINEL DEBUG changes them for tests."""

    def __init__(self) -> None:
        self.info_period: int = INFO_PERIOD_MS
        self.ping_period: int = PING_PERIOD_MS
        self.ask_period: int = ASK_PERIOD_MS
        self.publish_period: int = PUBLISH_PERIOD_MS
        self.default_down_after: int = DEFAULT_DOWN_AFTER_MS
        self.default_failover_timeout: int = DEFAULT_FAILOVER_TIMEOUT_MS
        self.tilt_trigger: int = TILT_TRIGGER_MS
        self.tilt_period: int = TILT_PERIOD_MS
        self.slave_reconf_timeout: int = RECONF_TIMEOUT_MS
        self.min_link_reconnect_period: int = MIN_LINK_RECONNECT_MS
        self.election_timeout: int = ELECTION_TIMEOUT_MS
        self.script_max_runtime: int = 60_000
        self.script_retry_delay: int = 30_000


class Address:
    """Where a server listens: its host as given (a name or an IP address), its IP address, and its port.

    A name may have several IP addresses, `ips`. Each identifies the server, and `ip` is the one that accepted last.
    """

    def __init__(self, hostname: bytes, ip: bytes, port: int, ips: tuple[bytes, ...] = ()) -> None:
        self.hostname: bytes = hostname
        self.ip: bytes = ip
        self.port: int = port
        self.ips: tuple[bytes, ...] = ips

    def copy(self) -> Address:
        return Address(self.hostname, self.ip, self.port, self.ips)

    def same_as(self, other: Address) -> bool:
        """Whether both have the same port, and share an IP address or the host name: a name's address can change."""
        if self.port != other.port:
            return False
        if self.ips or other.ips:
            return not set(self.set_keys()).isdisjoint(other.set_keys())
        return self.ip.lower() == other.ip.lower() or self.hostname.lower() == other.hostname.lower()

    def set_keys(self) -> list[tuple[str, bytes, int]]:
        """For look-ups in a set: two addresses share one of these if they are the `same_as` each other."""
        keys = [("ip", ip.lower(), self.port) for ip in self.ips or (self.ip,)]
        return [*keys, ("name", self.hostname.lower(), self.port)]


class Request:
    """A command that awaits its reply. It is passed to SentinelBackend.send, and comes back with the reply.

    `kind` is one of the REQUEST_ constants; only the state machine reads the fields.
    """

    def __init__(self, kind: int, instance: Instance) -> None:
        self.kind: int = kind
        self.instance: Instance = instance
        self.address: Address = (
            instance.primary or instance
        ).address  # the primary's address when the request was sent
        self.epoch: int = 0  # in which it asks for a vote


REQUEST_IGNORED: Final = 0
REQUEST_PING: Final = 1
REQUEST_INFO: Final = 2
REQUEST_PUBLISH: Final = 3
REQUEST_IS_DOWN: Final = 4


class Connection:
    """One attempt at one TCP connection. The state machine creates a new object for each attempt.

    The server or the simulator may keep an object of its own in `handle`. `instance` gives host and port
    (`instance.address.ip`, `.port`) at the time of opening; a link that is shared keeps the instance that
    opened it.
    """

    def __init__(self, link: InstanceLink, instance: Instance, purpose: int, opened_ms: int) -> None:
        self.link: InstanceLink = link
        self.instance: Instance = instance
        self.purpose: int = purpose
        self.opened_ms: int = opened_ms
        self.is_established: bool = False  # the other side has accepted it
        # Messages connection only: handshake replies still expected before any message.
        self.greetings: int = 0
        self.handle: object | None = None


class InstanceLink:
    """The two connections to one instance: commands, and for servers also messages (a subscription to hello).

    `disconnected` is true until all connections that are needed were opened, and again after one of them is
    lost.
    """

    def __init__(self, now_ms: int) -> None:
        self.users: set[Instance] = set()  # the instances that share it
        self.disconnected: bool = True
        # the Sentinel at the other end has answered at least once, in any run
        self.has_ever_answered: bool = False
        self.commands: Connection | None = None
        self.messages: Connection | None = None
        self.pending_commands: int = 0  # sent and not answered
        self.pending_votes: int = 0  # requests for a vote among them
        self.unasked: deque[Instance] = deque()  # the users whose request for a vote is not sent yet
        self.last_reconnect_ms: int = 0
        self.queued_ms: int = 0  # since when its first attempt to reconnect has waited for other links
        self.timed_out_attempts: int = 0  # consecutive connection attempts that timed out
        self.last_message_ms: int = 0  # when anything last arrived on `messages`
        self.last_available_ms: int = now_ms  # the last good answer to a PING
        # The time of the oldest PING without a valid reply, or of the loss of the link; 0 if no reply is outstanding.
        self.oldest_ping_ms: int = now_ms
        self.last_ping_ms: int = 0
        self.last_pong_ms: int = now_ms  # the last answer of any kind to a PING


class Instance:
    """A monitored primary, a replica of one, or another Sentinel of one."""

    def __init__(
        self, kind: int, name: bytes, address: Address, primary: Instance | None, now_ms: int
    ) -> None:
        self.flags: int = kind
        self.name: bytes = name
        self.run_id: bytes = b""  # empty: not known yet
        self.address: Address = address
        self.primary: Instance | None = primary  # None for a primary
        self.link: InstanceLink = InstanceLink(now_ms)
        self.link.users.add(self)
        self.removed: bool = False  # no longer part of the state: its answers are dropped
        self.down_after_ms: int = DEFAULT_DOWN_AFTER_MS
        self.config_epoch: int = 0
        # times
        self.last_publish_ms: int = now_ms
        self.last_hello_ms: int = now_ms  # only for a Sentinel
        self.last_primary_down_reply_ms: int = now_ms  # only for a Sentinel
        self.subjectively_down_since_ms: int = 0
        self.objectively_down_since_ms: int = 0
        self.info_refreshed_ms: int = 0
        self.asked_ms: int = 0  # when a server was last sent the periodic INFO, or a Sentinel its question
        self.visited_ms: int = 0  # only for a primary: when a tick last ran its steps
        # from INFO
        self.info: bytes = b""
        self.role_reported: bytes = ROLE_REPLICA if kind & REPLICA else ROLE_PRIMARY
        self.role_reported_ms: int = now_ms
        self.replica_configuration_changed_ms: int = now_ms
        self.primary_link_down_ms: int = 0  # for how long it has had no link to its primary
        self.replica_priority: int = DEFAULT_REPLICA_PRIORITY
        self.replica_announced: bool = True
        self.replica_reconf_sent_ms: int = 0
        self.replica_primary_host: bytes = b""  # empty: not known
        self.replica_primary_port: int = 0
        self.replica_primary_link_up: bool = False
        self.replica_offset: int = 0
        self.keys: int = 0
        self.replication_id: str = ""
        self.stream_offset: int = 0  # under that ID, in either role
        self.far_behind_since_ms: int = 0  # since when Redis would have kept this replica disconnected, or 0
        self.refuses_primary: bool = False  # INFO has master_sync_refused: the replica refuses to sync
        self.has_quorum_log: bool = False  # it belongs to a group of `durability quorum`
        self.is_unguarded_restart: bool = False  # it started a short while ago, without safe-start-guard
        self.primary_reboot_since_ms: int = 0
        # primaries only: directives
        self.quorum: int = 0
        self.parallel_syncs: int = DEFAULT_PARALLEL_SYNCS
        self.failover_timeout_ms: int = DEFAULT_FAILOVER_TIMEOUT_MS
        self.primary_reboot_down_after_ms: int = 0
        self.auth_user: bytes = b""
        self.auth_password: bytes = b""
        self.notification_script: bytes = b""
        self.client_reconfig_script: bytes = b""
        self.renamed_commands: dict[bytes, bytes] = {}  # by upper-case name
        # primaries only: replicas and the other Sentinels
        self.replicas: dict[bytes, Instance] = {}
        self.sentinels: dict[bytes, Instance] = {}
        # Announced Sentinels that are not trusted yet, by host and port. They are only sent hello messages.
        self.unconfirmed: dict[tuple[bytes, int], Instance] = {}
        self.gets_password: bool = True  # false for an unconfirmed Sentinel without a valid signature
        # Votes. On a primary: this Sentinel's own vote. On another Sentinel: the vote that it reported.
        self.leader: bytes = b""  # a run id; empty: no vote
        self.leader_epoch: int = 0
        self.voted_ms: int = 0  # when this Sentinel last voted about this primary
        self.last_vote_epoch: int = 0  # other Sentinels only: the epoch of the last reported vote
        self.last_vote_reported_ms: int = 0
        self.answered_epoch: int = 0  # other Sentinels only: of the last request for a vote that it answered
        self.is_unasked: bool = False  # other Sentinels only: it is in `link.unasked`
        # replicas only: a deposed primary is a former primary that has not yet reported role:slave
        self.is_deposed: bool = False
        self.votes_asked_ms: int = 0
        # the failover of a primary
        self.failover_epoch: int = 0
        self.failover_state: int = FAILOVER_NONE
        self.failover_state_changed_ms: int = 0
        self.failover_start_ms: int = 0
        self.failover_delay_logged_ms: int = 0
        self.split_votes: int = 0  # consecutive elections that nobody won
        self.split_wait_ms: int = 0  # how long the present election lasts if nobody can win it
        self.found_no_replica: bool = False  # in the last failover that this Sentinel led
        self.promoted_replica: Instance | None = None
        self.switched_ms: int = 0  # when the primary's address last changed


def current_address(primary: Instance) -> Address:
    """The primary's address by the newest configuration: after a promotion, the promoted replica's."""
    promoted = primary.promoted_replica
    if (
        promoted is not None
        and primary.flags & FAILOVER_IN_PROGRESS
        and primary.failover_state >= FAILOVER_RECONF_SLAVES
    ):
        return promoted.address
    return primary.address


class SentinelState:
    """Everything that one Sentinel knows, and its settings, but no sockets. sentinel.conf is read into it.

    The part that must survive a crash: my_id, current_epoch, the settings, and of each primary its directives,
    config_epoch, leader_epoch, and the addresses of its replicas and Sentinels.
    """

    def __init__(self) -> None:
        self.my_id: bytes = b""  # 40 hexadecimal digits; empty: generated at startup
        self.current_epoch: int = 0
        self.primaries: dict[bytes, Instance] = {}
        self.by_address: dict[tuple[bytes, int], list[Instance]] = {}  # by host name and by IP address
        self.sentinel_links: dict[bytes, InstanceLink] = {}  # by run id
        self.timings: Timings = Timings()
        # settings
        self.announce_ip: bytes = b""
        self.announce_port: int = 0
        self.resolve_hostnames: bool = False
        self.announce_hostnames: bool = False
        self.deny_scripts_reconfig: bool = True
        self.sentinel_user: bytes = b""
        self.sentinel_password: bytes = b""
        self.allowed_peers: bytes = b""  # the server directive
        self.requirepass: bytes = b""  # the server directive
        # the port that this Sentinel listens on; set by the server
        self.port: int = 26379
        # tilt
        self.tilt: bool = False
        self.tilt_start_ms: int = 0
        self.previous_tick_ms: int = 0
        # SENTINEL SIMULATE-FAILURE
        self.crash_after_election: bool = False
        self.crash_after_promotion: bool = False

    def index(self, primary: Instance) -> None:
        address = primary.address
        for host in {address.hostname, address.ip, *address.ips}:
            self.by_address.setdefault((host, address.port), []).append(primary)

    def unindex(self, primary: Instance) -> None:
        address = primary.address
        for host in {address.hostname, address.ip, *address.ips}:
            key = (host, address.port)
            self.by_address[key].remove(primary)
            if not self.by_address[key]:
                del self.by_address[key]

    def move(self, primary: Instance, address: Address) -> None:
        self.unindex(primary)
        primary.address = address
        self.index(primary)

    def needed_connections(self) -> int:
        """Two to each server, and one to each other Sentinel."""
        own = sum(2 + 2 * len(each.replicas) + len(each.unconfirmed) for each in self.primaries.values())
        return own + len(self.sentinel_links)

    def peer_password(self) -> bytes:
        """The password for other Sentinels. Without `sentinel-pass`, they share this one's `requirepass`."""
        return self.sentinel_password or self.requirepass

    def announced(self, address: Address) -> bytes:
        """The host as events, replies, hello messages and the file show it."""
        return address.hostname if self.announce_hostnames else address.ip

    def key_of(self, address: Address) -> bytes:
        """host:port, the name of a replica; an IPv6 address is put in brackets."""
        host = self.announced(address)
        return b"[%s]:%d" % (host, address.port) if b":" in host else b"%s:%d" % (host, address.port)
