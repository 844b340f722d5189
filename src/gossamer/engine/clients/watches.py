"""WATCH: the keys that clients watch, and the clients whose next EXEC must fail.

Invariant: `count` is the number of watches in `watched_keys`; each is also in its client's `watches`.
"""

from typing import final

from mypy_extensions import i64

from gossamer.engine.client import Client, Watch
from gossamer.keyspace.keyspace import Keyspace


@final
class Watches:
    """The watched keys of all databases."""

    def __init__(self, keyspace: Keyspace) -> None:
        self.keyspace: Keyspace = keyspace
        self.watched_keys: list[dict[bytes, dict[Client, Watch]]] = [{} for _ in keyspace.databases]
        self.count: i64 = 0
        self.watching_clients: i64 = 0

    def add(self, client: Client, key: bytes) -> None:
        """Watch a key: the client's next EXEC fails if the key changes first."""
        db_index: i64 = client.db.index
        by_key = self.watched_keys[db_index]
        watching = by_key.get(key)
        if watching is None:
            watching = {}
            by_key[key] = watching
        elif client in watching:
            return
        watch = Watch(client, db_index, key, self.is_stale(db_index, key))
        if not client.watches:
            self.watching_clients += 1
        client.watches.append(watch)
        watching[client] = watch
        self.count += 1

    def is_stale(self, db_index: i64, key: bytes) -> bool:
        """Whether a key has expired but is not deleted yet."""
        database = self.keyspace.databases[db_index]
        if not database.locate(key):
            return False
        return 0 < database.found_expire(key) < self.keyspace.state.now_ms

    def forget(self, client: Client) -> None:
        """Unwatch all of the client's keys."""
        for watch in client.watches:
            by_key = self.watched_keys[watch.db_index]
            watching = by_key[watch.key]
            del watching[client]
            if not watching:
                del by_key[watch.key]
            self.count -= 1
        if client.watches:
            client.watches = []
            self.watching_clients -= 1
        client.watch_dirty = False

    def touch(self, key: bytes, db_index: i64) -> None:
        watching = self.watched_keys[db_index].get(key)
        if watching is None:
            return
        for watch in list(watching.values()):
            if watch.was_expired and not self.keyspace.databases[db_index].locate(key):
                # The key had already expired when it was watched, so its deletion is not a change.
                watch.was_expired = False
                continue
            self.mark_dirty(watch.client)

    def mark_dirty(self, client: Client) -> None:
        """Make the client's next EXEC fail because a watched key has changed, and drop its watches."""
        self.forget(client)
        client.watch_dirty = True
        client.free_queued_commands()

    def touch_all(self, db_index: i64, other: i64) -> None:
        """Touch the watched keys of a database that is about to be flushed (`other` < 0) or swapped.

        An expired key counts as absent: removing it does not fail a transaction.
        """
        databases = self.keyspace.databases
        for key, watching in self.watched_keys[db_index].items():
            exists_before: bool = databases[db_index].locate(key)
            exists_after: bool = other >= 0 and databases[other].locate(key)
            if not exists_before and not exists_after:
                continue
            is_stale_after: bool = exists_after and self.is_stale(other, key)
            for watch in watching.values():
                if watch.was_expired and not exists_after:
                    watch.was_expired = False
                elif watch.was_expired and is_stale_after:
                    continue
                elif not watch.was_expired and not exists_before and is_stale_after:
                    watch.was_expired = True
                else:
                    watch.client.watch_dirty = True
                    watch.client.free_queued_commands()
