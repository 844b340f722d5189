"""The target's side of a key-by-key move from a shard with `durability quorum` (server/cluster/stale_copies.py).

    CLUSTER SYNCSLOTS KEYS-FROM group        this connection replaces the previous one of that quorum group
    CLUSTER SYNCSLOTS DISCARD db key ...     delete these keys, which the source still has
    CLUSTER SYNCSLOTS CLOSE slot             stop importing the slot, unless keys of it are here

Invariant: a group has one connection at a time, so a delayed RESTORE of a deposed primary overwrites nothing.

The source's shard is a Raft group (docs/design/quorum.md). It moves keys with MIGRATE, which sends RESTORE commands.
"""

from __future__ import annotations

from typing import Final, final

from mypy_extensions import i64

from gossamer.engine.client import Client

HAS_KEYS: Final = b"ERR This node has keys of the slot"


def fence_request(group: bytes) -> list[bytes]:
    return [b"CLUSTER", b"SYNCSLOTS", b"KEYS-FROM", group]


def close_request(slot: i64) -> list[bytes]:
    return [b"CLUSTER", b"SYNCSLOTS", b"CLOSE", b"%d" % slot]


@final
class KeySources:
    def __init__(self) -> None:
        self.clients: dict[bytes, Client] = {}

    def register(self, group: bytes, client: Client) -> None:
        previous = self.clients.get(group)
        if previous is not None and previous is not client and not previous.closed:
            previous.transport.close()
        self.clients = {name: each for name, each in self.clients.items() if not each.closed}
        self.clients[group] = client

    def close_all(self) -> None:
        """Close all connections at the start of a term, as the sources may have registered with another leader."""
        for client in self.clients.values():
            if not client.closed:
                client.transport.close()
        self.clients = {}
