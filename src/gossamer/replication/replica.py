"""The state of one replica of this server (docs/design/replication.md), and what it has announced."""

from collections.abc import Callable
from typing import Final, final

from mypy_extensions import i64

from gossamer.base.copies import Copy
from gossamer.datatypes.back_lengths import LONG, UNKNOWN
from gossamer.engine.client import Client

HANDSHAKE: Final = 0
WAIT_START: Final = 1
WAIT_END: Final = 2
BULK: Final = 3
ONLINE: Final = 4
TRANSMITTED: Final = 5  # rdb-only: its snapshot has been sent
STATE_NAMES: Final = (
    b"wait_bgsave", b"wait_bgsave", b"wait_bgsave", b"send_bulk", b"online", b"rdb_transmitted",
)  # fmt: skip

# The reply of a primary with safe-start-guard to the capability below.
SEND_KEY_COUNT: Final = b"OK send-key-count"
STOPS_AT_ERRORS: Final = b"stops-at-errors"  # REPLCONF capa of Gossamer replicas; other servers ignore it

WITHOUT_DATA: Final = 1  # bits of Replica.filter
WITHOUT_FUNCTIONS: Final = 2


@final
class LimitTimer:
    """Applies a hard limit, and a soft one that may be exceeded for some seconds. 0 is no limit."""

    def __init__(self) -> None:
        self.since_us: i64 = 0  # when the soft limit was exceeded

    def is_exceeded(self, pending: i64, hard: int, soft: int, seconds: int, now_us: i64) -> bool:
        if not soft or pending < soft:
            self.since_us = 0
        elif self.since_us == 0:
            self.since_us = now_us
        if hard and pending >= hard:
            return True
        return self.since_us != 0 and now_us - self.since_us > seconds * 1_000_000


@final
class Replica:
    def __init__(self, client: Client) -> None:
        self.client: Client = client
        self.state: i64 = HANDSHAKE
        self.supports_eof: bool = False
        self.supports_psync2: bool = False
        self.port: i64 = 0
        self.address: bytes = b""
        self.filter: i64 = 0
        self.rdb_only: bool = False
        self.reports_valkey: bool = False  # it sent REPLCONF version, which Redis does not
        self.valkey_version: i64 = 0  # its major version
        # Its listpack back-length encoding (datatypes/back_lengths.py), inferred from its version or commands.
        self.back_lengths: i64 = UNKNOWN
        self.is_server: bool = False  # it announced a listening port, which tools do not
        self.stops_at_errors: bool = False
        self.is_write_protected: bool = False  # at its handshake
        self.keys: i64 = -1  # its key count; -1 if it was not asked
        self.reported_keys: i64 = -1  # from REPLCONF key-count, which makes a request unnecessary
        self.key_count_error: str = ""  # its reply, if it refused to reveal the count
        self.is_key_count_late: bool = False  # it accepted the connection, but did not reply in time
        self.is_unreachable: bool = False  # its client port cannot be reached, or leads to another server
        self.copy: Copy | None = None  # its key count and history, if it has safe-start-guard
        self.quorum_log: bytes = b""  # the end of its log (quorum/messages.py), if it has `durability quorum`
        self.supported: set[bytes] | None = None  # see requirements.py; None: it is sent everything
        self.is_identified: bool = False  # `supported` was asked for (probe.py) rather than assumed
        self.is_being_probed: bool = False
        self.next_probe_us: i64 = 0
        self.wanted_id: bytes = b""  # the arguments of a PSYNC that waits for the probe
        self.wanted_offset: i64 = 0
        self.version: int = 0  # RDB version of its snapshot
        self.has_acknowledged: bool = False  # it has sent an ACK
        self.acknowledges: bool = True  # false for a replica that used SYNC
        self.position: i64 = 0  # the next byte of the stream to send
        # Set while that byte is older than the backlog, and comes from the AOF (QuorumHooks.log_reader).
        self.read_log: Callable[[i64], bytes | None] | None = None
        self.acknowledged: i64 = 0
        self.durable: i64 = 0
        self.acknowledged_us: i64 = 0
        self.left_of_snapshot: i64 = 0  # forwarded bytes that its connection has not sent yet
        self.progress_us: i64 = 0  # when that last changed
        self.since_us: i64 = 0  # when it started waiting for a snapshot
        self.awaits_acknowledgement: bool = False  # the stream starts after its first ACK
        self.withheld_seconds: i64 = 0  # how long its snapshot has waited for a quorum commit
        self.buffer_limit: LimitTimer = LimitTimer()  # for `client-output-buffer-limit replica` alone
        self.disk_limit: LimitTimer = LimitTimer()  # for that limit as the backlog on disk extends it
        self.is_far_behind: bool = False  # beyond the former, where Redis would have disconnected it
        self.seen_input_bytes: i64 = 0  # of its connection, at its last ACK or keepalive
        self.keepalives: i64 = 0  # the seconds in which it sent one
        self.keepalive_us: i64 = 0
        self.checked_progress: i64 = 0  # see lag_limits.py
        self.stalled_seconds: i64 = 0

    def host(self) -> bytes:
        """The address that it announces, or the one that it connects from."""
        return self.address or self.client.address.rpartition(b":")[0]

    def endpoint(self) -> bytes:
        """The host:port where it listens; empty if it announced no port."""
        return b"" if self.port == 0 else self.host() + b":%d" % self.port

    def is_online(self) -> bool:
        return self.state == ONLINE

    def needs_stream(self) -> bool:
        """Whether the backlog must keep the stream from its position on."""
        return self.state in (WAIT_END, BULK, ONLINE) and not self.rdb_only

    def record_keepalive(self, now_us: i64) -> None:
        """Notice the newlines that a replica sends instead of ACKs while it loads. They never reach a command."""
        if self.client.input_total_bytes != self.seen_input_bytes:
            self.seen_input_bytes = self.client.input_total_bytes
            self.keepalives += 1
            self.keepalive_us = now_us

    def skips_errors(self) -> bool:
        """Whether it would skip a write that it cannot apply, and keep acknowledging."""
        return self.is_server and not self.stops_at_errors and not self.rdb_only

    def has_data(self) -> bool:
        """Whether it has been given the data set."""
        return self.has_acknowledged or self.state == BULK or self.state == ONLINE

    def wanted_back_lengths(self) -> i64:
        """The back-length encoding to send. Every Gossamer release reads the long form."""
        return LONG if self.stops_at_errors else self.back_lengths

    def shares_snapshot_with(self, other: Replica) -> bool:
        return (
            self.filter == other.filter
            and self.version == other.version
            and self.wanted_back_lengths() == other.wanted_back_lengths()
            and self.supported == other.supported
            and bool(self.quorum_log) == bool(other.quorum_log)
        )

    def label(self) -> str:
        return f"{self.host().decode('utf-8', 'replace')}:{self.port or '<unknown-port>'}"
