"""Decides whether a server's data is stale: it is a replica or a standby site that no longer receives writes.

`standby/records.py` owns the format of a site's record. A backup finds that record in the snapshot and in the
replication stream, so its user needs no right to read keys.
"""

from __future__ import annotations

import json
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from gossamer.base.copies import Copy
from gossamer.base.limits import Limits
from gossamer.datatypes.hashes import Hash
from gossamer.ops.common.client import Connection, text_of
from gossamer.ops.common.discovery import DiscoveredNode, Shard
from gossamer.ops.common.replication import ReplicationStatus
from gossamer.ops.common.targets import Access
from gossamer.ops.data.dataset import ANCHOR_KEY
from gossamer.ops.data.shards import is_current, status_if_reachable
from gossamer.rdb.payload import restore
from gossamer.rdb.transfer.entries import Entry, ValueJoiner
from gossamer.rdb.transfer.entry_batches import keys_of

STOPPED_MS: Final = 10_000  # without a heartbeat, as in `gossamer standby status`
LAG_MAX_MS: Final = 60_000
RECORD_MAX_BYTES: Final = 4 << 20


@dataclass(frozen=True)
class Staleness:
    reason: str
    age_ms: int | None = None  # since the data was last current; None: unknown
    replica: Copy | None = None  # the position of a stale replica


def broken_link(status: ReplicationStatus, shard: Shard, access: Access) -> ReplicationStatus | None:
    """The first replica, from this server up to its primary, that has lost its link or has diverged."""
    nodes = {node.address: node for node in shard.nodes()}
    while status.is_replica:
        if status.is_link_down or status.divergence:
            return status
        if status.primary is None or status.primary not in nodes:
            break
        status = status_if_reachable(nodes.pop(status.primary), access)
    return None


def replica_staleness(
    node: DiscoveredNode, status: ReplicationStatus, shard: Shard, access: Access
) -> Staleness | None:
    """`status` is from just before the node's snapshot. A link that breaks later does not make that stale."""
    if (broken := broken_link(status, shard, access)) is None:
        return None
    name = f"the replica {node.address}"
    if broken is not status:
        if status_if_reachable(shard.primary, access).is_primary and is_current(node, shard.primary, access):
            return None
        name += f" follows {broken.info.address}, which"
    unlinked_s = -1 if broken.unlinked_s is None else broken.unlinked_s  # -1: never linked since its start
    return Staleness(
        f"{name} is not in sync with its primary: {broken.divergence or 'the link is down'}",
        unlinked_s * 1000 if unlinked_s >= 0 else None,
        status.info.history(),
    )


class RecordJoiner(ValueJoiner):
    """Discards the values that are too large to be a site's record."""

    size_bytes = 0

    def add(self, piece: bytes) -> None:
        self.size_bytes += len(piece)
        if self.size_bytes <= RECORD_MAX_BYTES:
            self.pieces.append(piece)
        else:
            self.pieces.clear()

    def pop_bytes(self) -> bytes:
        self.size_bytes = 0
        return super().pop_bytes()


class SiteRecord:
    """The record in slot 0 of a site of `gossamer standby`. For any other system it has no fields."""

    def __init__(self) -> None:
        self.fields: dict[bytes, bytes] = {}

    def update(self, flat: list[bytes]) -> None:
        self.fields = self.fields | dict(zip(flat[::2], flat[1::2], strict=True))

    def fetch(self, connection: Connection) -> bool:
        """Returns False if the server does not give it. A dry run comes first, to keep a denial out of ACL LOG."""
        user, request = connection.access.user, [b"HGETALL", ANCHOR_KEY]
        if user not in ("", "default") and connection.call_each([["ACL", "DRYRUN", user, *request]]) != [
            b"OK"
        ]:
            return False
        if isinstance(reply := connection.call_each([request])[0], list):
            self.update([text_of(each).encode() for each in reply])
        return isinstance(reply, list)

    def find_in(self, entries: list[Entry]) -> None:
        for entry in entries if ANCHOR_KEY in keys_of(entries) else ():
            if (entry.db_index, entry.key) == (0, ANCHOR_KEY) and entry.value:
                if isinstance(value := restore(entry.payload(), Limits()), Hash):
                    self.update(value.items())

    def apply(self, argv: list[bytes]) -> None:
        """Apply a replicated write to the record's key, or a flush of its database."""
        if argv[0] in (b"HSET", b"HSETNX"):
            self.update(argv[2:])
        elif argv[0] == b"HDEL":
            self.fields = {name: value for name, value in self.fields.items() if name not in argv[2:]}
        elif argv[0] in (b"DEL", b"UNLINK", b"FLUSHALL", b"FLUSHDB"):
            self.fields = {}

    def staleness(self, now_ms: int, allows_restart: bool = False) -> Staleness | None:
        """`now_ms` is by the site's clock. With `allows_restart`, a copy that has stopped counts only by its lag."""
        fields = self.fields
        with suppress(
            ValueError, KeyError, TypeError
        ):  # no site, or damage that `gossamer standby status` reports
            states = [json.loads(text) for name, text in fields.items() if name.startswith(b"state:")]
            state = max(states, key=lambda each: each["version"])
            if state["role"] == "active":
                return None
            if state["role"] != "standby":
                return Staleness(f"this site receives no writes since {state['peer']} was promoted")
            text = f"this site is the standby of {state['peer']}, and"
            saved = json.loads(fields[b"saved"]) if b"saved" in fields else None
            if saved is None or not saved["was_complete"]:
                return Staleness(f"{text} its first copy has not ended")
            since, _, until = fields.get(b"idle", b"").partition(b" ")
            complete_ms = int(until) if since == b"%d" % saved["complete_ms"] else saved["complete_ms"]
            if not complete_ms:
                return Staleness(f"{text} has lost data that has not been copied again")
            lag_ms = now_ms - complete_ms
            beat_ms = json.loads(fields[b"heartbeat"])["at_ms"] if b"heartbeat" in fields else complete_ms
            if now_ms - beat_ms > STOPPED_MS and not allows_restart:
                return Staleness(f"{text} `gossamer standby run` has stopped", lag_ms)
            if lag_ms > LAG_MAX_MS:
                return Staleness(f"{text} is more than {LAG_MAX_MS // 1000} s behind", lag_ms)
        return None
