"""In-memory snapshots of a server, taken and restored in one step.

Owns what belongs to a snapshot: keys with expire times, function libraries, users and directives, but no
clients and no statistics.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from gossamer.config.kinds import IMMUTABLE
from gossamer.persistence.loading import SnapshotLoading
from gossamer.server.server import Server
from gossamer.testing.runtime.host import Bytes

Execute = Callable[..., Any]  # runs a command without a client; the reply is bytes, numbers and lists
LOCATION_DIRECTIVES = ("bind", "port", "dir")  # the server's location is not restored


class Snapshot:
    """Opaque: made by snapshot(), and accepted by rollback() of any server with the same `compat`."""

    def __init__(self, dump: bytes, users: list[bytes], settings: dict[bytes, bytes]) -> None:
        self.dump = dump
        self.users = users
        self.settings = settings


def capture(inside: Server, execute: Execute) -> Snapshot:
    """Take a snapshot of `inside`, the actual server that a `gossamer.Server` wraps."""
    pieces: list[bytes] = []
    inside.engine.begin_iteration()
    inside.persistence.snapshots.content.write(
        pieces.append, int(inside.engine.loop_state.unix_us()) // 1_000_000, False
    )
    return Snapshot(b"".join(pieces), execute("ACL", "LIST"), settings_of(inside))


def settings_of(inside: Server) -> dict[bytes, bytes]:
    """Every directive that a running server can change."""
    config = inside.config
    found = config.get([b"*"])
    return {
        name: value
        for name, value in found
        if not config.names[name.decode()].flags & IMMUTABLE and name.decode() not in LOCATION_DIRECTIVES
    }


def share_definitions(inside: Server) -> None:
    """Make a cluster node's search indexes and dictionaries those of its cluster, which would else undo a rollback."""
    shards = inside.cluster.shards if inside.cluster is not None else None
    if shards is not None and shards.keeper.definitions.entries:
        from gossamer.modules.search.shards.entries import (
            all_index_names,
            all_word_names,
            index_contents,
            word_contents,
        )

        client, definitions = shards.client, shards.keeper.definitions
        local = index_contents(client, all_index_names(client)) | word_contents(
            client, all_word_names(client)
        )
        contents = dict.fromkeys(definitions.entries, b"") | local
        shards.keeper.store(definitions.successors(contents, int(inside.engine.state.now_ms)))


def restore(inside: Server, execute: Execute, snapshot: Snapshot) -> None:
    """Restore a snapshot. Replicas and the AOF receive the full data set; clients blocked on a restored key are
    served."""
    if inside.engine.is_replica:
        raise RuntimeError("this server holds what its primary does: roll the primary back")
    now = settings_of(inside)
    for name, value in snapshot.settings.items():
        if now.get(name) != value:
            execute("CONFIG", "SET", name, value)
    kept = [line.split(b" ", 2) for line in snapshot.users]
    for name in execute("ACL", "USERS"):
        if name != b"default" and name not in [words[1] for words in kept]:
            execute("ACL", "DELUSER", name)
    for _, name, rules in kept:
        execute("ACL", "SETUSER", name, "reset", *rules.split(b" "))
    replicas, persistence = inside.replication.replicas, inside.persistence
    inside.engine.begin_iteration()
    replicas.safe_start.decide()  # or a cluster's replica, which has another history now, would take over
    if replicas.stream.backlog is not None:
        replicas.disconnect_replicas()
        replicas.close_stream()
    persistence.suspend_appending()
    persistence.empty_databases()
    inside.engine.keyspace.modules.reset()
    inside.engine.functions.clear()
    loading = SnapshotLoading(Bytes(snapshot.dump), inside.engine.keyspace)
    while not loading.step():
        pass
    loading.close()
    inside.engine.functions.load_all(loading.target.functions)
    share_definitions(inside)
    inside.engine.blocking.serve_ready()
    persistence.resume_appending()
    while persistence.rewrites.in_progress():
        persistence.rewrites.cron()
    inside.engine.end_iteration()
