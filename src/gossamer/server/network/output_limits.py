"""client-output-buffer-limit: how many bytes of replies a client may leave unread."""

from typing import Final, final

from mypy_extensions import i64

from gossamer.config.config import MOST, NORMAL, PUBSUB, Config
from gossamer.engine.client import CLIENT_NEEDS_AUTH, CLIENT_PUBSUB, SHARD_LINK_BYTES, Client, LoopState

UNAUTHENTICATED_OUTPUT_BYTES: Final = 17 * 1024  # as in Redis and Valkey since 2025


@final
class OutputLimits:
    """One server's limits by client class. replication/replication.py enforces the limit for replicas."""

    def __init__(self, loop_state: LoopState, config: Config) -> None:
        self.loop_state: LoopState = loop_state
        self.config: Config = config
        self.by_class: list[tuple[int, int, int]] = []  # hard limit, soft limit, soft limit seconds

    def follow(self) -> None:
        """Read the limits from the configuration."""
        self.by_class = [self.config.output_buffer_limit(i) for i in range(3)]

    def smallest_bytes(self) -> int:
        """No reply below this size exceeds any limit."""
        return min(
            [limit for hard, soft, _ in self.by_class for limit in (hard, soft) if limit], default=MOST
        )

    def check_pending(self, client: Client, pending_bytes: i64) -> bool:
        """Check a client's pending output against its limits; True if it must be closed.

        An unauthenticated client is limited to UNAUTHENTICATED_OUTPUT_BYTES.
        """
        if client.is_replica:
            return False  # replication/replication.py applies the limit of replicas
        if client.flags & CLIENT_NEEDS_AUTH and pending_bytes > UNAUTHENTICATED_OUTPUT_BYTES:
            return True
        if client.is_shard_link():
            return pending_bytes > SHARD_LINK_BYTES
        hard, soft, seconds = self.by_class[PUBSUB if client.flags & CLIENT_PUBSUB else NORMAL]
        if hard and pending_bytes >= hard:
            return True
        if not soft or pending_bytes < soft:
            client.soft_limit_since_us = 0
            return False
        now_us: i64 = self.loop_state.now_us
        if client.soft_limit_since_us == 0:
            client.soft_limit_since_us = now_us
        return now_us - client.soft_limit_since_us > seconds * 1_000_000
