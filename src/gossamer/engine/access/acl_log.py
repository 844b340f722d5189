"""ACL LOG: requests and logins that were denied, newest first.

Must not know users or rules. Invariant: no more than `max_len` entries (acllog-max-len); equal denials within a
minute share one entry with a count.
"""

from typing import Final, final

from mypy_extensions import i64

GROUPING_MAX_MS: Final = 60_000
ENTRIES_COMPARED: Final = 10


@final
class AclLogEntry:
    """One denial, or several identical ones."""

    def __init__(
        self, reason: i64, context: bytes, denied: bytes, user: bytes, now_ms: i64, client: bytes
    ) -> None:
        self.number: i64 = 0
        self.count: i64 = 1
        self.reason: i64 = reason  # a DENIED_* constant from users.py
        self.context: bytes = context  # toplevel, multi, lua
        self.denied: bytes = denied  # the command, key or channel
        self.user: bytes = user
        self.created_ms: i64 = now_ms
        self.updated_ms: i64 = now_ms
        self.client: bytes = client  # the client's CLIENT LIST line

    def is_like(self, other: AclLogEntry) -> bool:
        return (
            self.reason == other.reason
            and self.context == other.context
            and self.denied == other.denied
            and self.user == other.user
            and other.updated_ms - self.updated_ms <= GROUPING_MAX_MS
        )


@final
class AclLog:
    """One server's ACL log and its INFO counters."""

    def __init__(self) -> None:
        self.max_len: i64 = 128
        self.entries: list[AclLogEntry] = []
        self.next_number: i64 = 0
        self.denials: list[int] = [0] * 6  # by reason

    def add(self, entry: AclLogEntry) -> None:
        """Record a denial: merge it into a recent matching entry, or add a new entry."""
        self.denials[entry.reason] += 1
        for position, known in enumerate(self.entries[:ENTRIES_COMPARED]):
            if known.is_like(entry):
                known.count += 1
                known.updated_ms = entry.updated_ms
                known.client = entry.client
                self.entries.insert(0, self.entries.pop(position))
                return
        entry.number = self.next_number
        self.next_number += 1
        self.entries.insert(0, entry)
        self.trim()

    def set_max_len(self, max_len: i64) -> None:
        """Set acllog-max-len. As in Redis, the log is trimmed only when the next entry is added."""
        self.max_len = max_len

    def trim(self) -> None:
        del self.entries[max(0, int(self.max_len)) :]
