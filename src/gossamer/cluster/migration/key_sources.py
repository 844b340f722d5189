"""The target's side of a key-by-key move from a shard with `durability quorum` (server/cluster/stale_copies.py).

    CLUSTER SYNCSLOTS KEYS-FROM group        this connection replaces the previous one of that quorum group
    CLUSTER SYNCSLOTS DISCARD db key ...     delete these keys of importing slots: the source still has them

Invariant: a group has one connection at a time, so a delayed RESTORE of a deposed primary overwrites nothing.
"""

from __future__ import annotations

from typing import final

from gossamer.engine.client import Client


def fence_request(group: bytes) -> list[bytes]:
    return [b"CLUSTER", b"SYNCSLOTS", b"KEYS-FROM", group]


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
        """Close all connections when a new term begins: the sources may have registered with another leader
        meanwhile.
        """
        for client in self.clients.values():
            if not client.closed:
                client.transport.close()
        self.clients = {}
