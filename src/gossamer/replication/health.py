"""Whether a replica is fit to be promoted, and how soon it may ask for another full sync.

A full sync costs the primary a fork. While the same fault keeps returning, the pause between attempts doubles.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.engine.doors import Facts
from gossamer.persistence.replay_errors import printable

FIRST_PAUSE_US: Final = 500_000
LONGEST_PAUSE_US: Final = 60_000_000


@final
class ReplicaHealth:
    """Both texts are empty while all is well."""

    def __init__(self) -> None:
        self.divergence: str = ""  # why a write of the primary is missing here
        self.sync_error: str = ""  # why the last snapshot was not loaded
        self.pause_us: i64 = 0
        self.retry_at_us: i64 = 0

    def is_unfit(self) -> bool:
        return self.divergence != "" or self.sync_error != ""

    def recover(self) -> None:
        self.divergence = ""
        self.sync_error = ""

    def back_off(self, now_us: i64) -> None:
        self.retry_at_us = now_us + self.pause_us
        self.pause_us = min(max(self.pause_us * 2, FIRST_PAUSE_US), LONGEST_PAUSE_US)

    def reset_pause(self) -> None:
        self.pause_us = 0
        self.retry_at_us = 0

    def note_connected(self, now_us: i64) -> None:
        if now_us - self.retry_at_us > LONGEST_PAUSE_US:
            self.reset_pause()

    def add_facts(self, facts: Facts) -> None:
        if self.divergence:
            facts[b"replica_diverged"] = 1
            facts[b"replica_diverged_reason"] = _info_text(self.divergence)
        if self.sync_error:
            facts[b"master_sync_last_error"] = _info_text(self.sync_error)
        if self.is_unfit():
            facts[b"slave_priority"] = 0  # no Sentinel promotes such a replica


def _info_text(text: str) -> bytes:
    """Clients split a value of INFO at commas and equals signs."""
    return printable(text.encode("ascii", "replace")).replace(",", ";").replace("=", " ").encode()
