"""The definitions that belong to the whole cluster, such as search indexes. Every node has a copy.

An entry has a name, a version and a content, which is empty after a deletion. Copies merge entry by entry: the greater
version wins, and the contents of equal versions are joined. A version is a Unix time in milliseconds, raised above the
version that it replaces.

file:  "GOSSAMER-DEFINITIONS 1\\n" | digest of the rest, 8 bytes | the entries (encoding.py)
"""

from collections.abc import Callable
from typing import Final, TypeAlias, final

from gossamer.base.errors import ProtocolError
from gossamer.modules.shards.encoding import decode, encode

Entries: TypeAlias = dict[bytes, tuple[int, bytes]]
# Makes one content from two of a named entry. The result must not depend on their order.
Join: TypeAlias = Callable[[bytes, bytes, bytes], bytes]

SIGNATURE: Final = b"GOSSAMER-DEFINITIONS 1\n"
DIGEST_BYTES: Final = 8
EMPTY_DIGEST: Final = b"\xff" * DIGEST_BYTES
DELETIONS_KEPT_MS: Final = 30 * 86_400_000  # a node that is down for longer brings back what was deleted


def digest_of(data: bytes) -> bytes:
    from hashlib import sha256

    return sha256(data).digest()[:DIGEST_BYTES]


def read_file(data: bytes) -> Entries:
    """Raises ProtocolError."""
    start = len(SIGNATURE) + DIGEST_BYTES
    if len(data) < start or data[:start] != SIGNATURE + digest_of(data[start:]):
        raise ProtocolError(b"its checksum is wrong")
    entries: Entries = decode(data[start:])
    return entries


@final
class Definitions:
    """Never changed: merged() returns a new one."""

    def __init__(self, entries: Entries) -> None:
        self.entries: Entries = dict(sorted(entries.items()))
        self.digest: bytes = digest_of(encode(self.entries)) if entries else EMPTY_DIGEST

    def file_content(self) -> bytes:
        return SIGNATURE + self.digest + encode(self.entries) if self.entries else b""

    def merged(self, others: Entries, now_ms: int, join: Join) -> "Definitions":
        entries = dict(self.entries)
        for name, entry in others.items():
            own = entries.get(name)
            if own is None or own[0] < entry[0]:
                entries[name] = entry
            elif own[0] == entry[0] and own[1] != entry[1]:
                entries[name] = own[0], join(name, own[1], entry[1])
        oldest_ms = now_ms - DELETIONS_KEPT_MS
        entries = {name: entry for name, entry in entries.items() if entry[1] or entry[0] > oldest_ms}
        return self if entries == self.entries else Definitions(entries)

    def successors(self, contents: dict[bytes, bytes], now_ms: int) -> Entries:
        """The entries that replace the present ones with these contents."""
        return {
            name: (max(now_ms, self.entries[name][0] + 1) if name in self.entries else now_ms, content)
            for name, content in contents.items()
        }
