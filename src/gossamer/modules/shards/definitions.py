"""The definitions that belong to the whole cluster, such as search indexes. Every node has a copy.

An entry has a name, a version and a content, which is empty after a deletion. Copies merge entry by entry: the greater
version wins, and the contents of equal versions are joined. A version is a Unix time in milliseconds, raised above the
version that it replaces.

file:  "GOSSAMER-DEFINITIONS 1\\n" | digest of the rest, 8 bytes | the entries (encoding.py)
"""

from collections.abc import Callable
from typing import Final, final

from gossamer.base.errors import ProtocolError
from gossamer.modules.shards.encoding import decode, encode
from gossamer.modules.shards.messages import Message

type Entries = dict[bytes, tuple[int, bytes]]
# Makes one content from two of a named entry. The result must not depend on their order.
type Join = Callable[[bytes, bytes, bytes], bytes]

SIGNATURE: Final = b"GOSSAMER-DEFINITIONS 1\n"
DIGEST_BYTES: Final = 8
EMPTY_DIGEST: Final = b"\xff" * DIGEST_BYTES
NEVER_MS: Final = 2**61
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


def packed_entries(entries: Entries) -> Message:
    return {
        "versions": {name: version for name, (version, _) in entries.items()},
        "contents": {name: content for name, (_, content) in entries.items()},
    }


def unpacked_entries(message: Message) -> Entries:
    versions: dict[bytes, int] = message.get("versions", {})
    contents: dict[bytes, bytes] = message.get("contents", {})
    return {name: (version, contents[name]) for name, version in versions.items()}


def _hash(name: bytes, entry: tuple[int, bytes]) -> int:
    return int.from_bytes(digest_of(encode((name, entry))), "big")


@final
class Definitions:
    """Merging takes time for the given entries only, since a dictionary can have 100,000."""

    def __init__(self, entries: Entries) -> None:
        self.entries: Entries = {}
        self.hashes: int = 0  # those of all entries, combined by XOR
        self.digest: bytes = EMPTY_DIGEST
        self.oldest_deletion_ms: int = NEVER_MS  # or earlier
        for name, entry in entries.items():
            self.put(name, entry)

    def put(self, name: bytes, entry: tuple[int, bytes] | None) -> None:
        replaced = self.entries.pop(name, None)
        if replaced is not None:
            self.hashes ^= _hash(name, replaced)
        if entry is not None:
            self.entries[name] = entry
            self.hashes ^= _hash(name, entry)
            if not entry[1]:
                self.oldest_deletion_ms = min(self.oldest_deletion_ms, entry[0])
        self.digest = self.hashes.to_bytes(DIGEST_BYTES, "big") if self.entries else EMPTY_DIGEST

    def file_content(self) -> bytes:
        data = encode(self.entries)
        return SIGNATURE + digest_of(data) + data if self.entries else b""

    def merge(self, others: Entries, now_ms: int, join: Join) -> list[bytes]:
        """Returns the names of the entries that have changed."""
        oldest_ms = now_ms - DELETIONS_KEPT_MS
        changed: list[bytes] = []
        for name, entry in others.items():
            own = self.entries.get(name)
            if own is not None and own[0] >= entry[0]:
                is_rival = own[0] == entry[0] and own[1] != entry[1]
                entry = (own[0], join(name, own[1], entry[1])) if is_rival else own
            kept = entry if entry[1] or entry[0] > oldest_ms else None
            if kept != own:
                self.put(name, kept)
                changed.append(name)
        if self.oldest_deletion_ms <= oldest_ms:
            changed += self.forget_deletions(oldest_ms)
        return changed

    def forget_deletions(self, until_ms: int) -> list[bytes]:
        deletions = {name: entry[0] for name, entry in self.entries.items() if not entry[1]}
        names = [name for name, version in deletions.items() if version <= until_ms]
        for name in names:
            self.put(name, None)
        self.oldest_deletion_ms = min(
            [each for each in deletions.values() if each > until_ms], default=NEVER_MS
        )
        return names

    def successors(self, contents: dict[bytes, bytes], now_ms: int) -> Entries:
        """The entries that replace the present ones with these contents."""
        return {
            name: (max(now_ms, self.entries[name][0] + 1) if name in self.entries else now_ms, content)
            for name, content in contents.items()
        }
