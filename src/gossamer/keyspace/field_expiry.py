"""Expiring fields of the hashes of one database: they are removed or hidden when their time is over.

Values, keys and accounts stay the Storage's; timed_hashes.py knows when which hash is to be searched. Must not know
clients.
"""

from typing import Final, final

from mypy_extensions import i64

from gossamer.datatypes.field_expiry import remove_due
from gossamer.datatypes.hashes import Hash
from gossamer.keyspace.events import NOTIFY_GENERIC, NOTIFY_HASH
from gossamer.keyspace.storage import Storage

LOOKUP_BUCKETS: Final = 64  # of a hash, searched for due fields when a command wants it


@final
class FieldExpiry:
    """Part of one Database."""

    def __init__(self, database: Storage) -> None:
        self.database: Storage = database

    # -- what is due --------------------------------------------------------------------------------------

    def without_due_fields(self, key: bytes, value: Hash) -> Hash | None:
        """The hash at key as commands may see it: due fields are removed or hidden. None where none is left."""
        state = self.database.state
        value.hidden_before_ms = 0
        if value.next_check_ms() >= state.now_ms:
            return value
        if state.removes_expired() and not self.database.is_hidden(key):
            if not self.expire_fields(key, value, LOOKUP_BUCKETS):
                return value if value.length() > 0 else None
        elif not state.hides_expired:
            return value
        value.hidden_before_ms = state.now_ms
        return value

    def expire_fields(self, key: bytes, value: Hash, buckets: i64) -> bool:
        """Remove due fields of the hash at key, and say so; False when none is left. The last takes the key along.

        It looks at about so many buckets of a large hash, so the caller may have to come again.
        """
        table = value.table
        assert table is not None
        database = self.database
        removed: list[bytes] = []
        more: bool = remove_due(table, database.state.now_ms, buckets, removed)
        is_empty: bool = table.count == 0
        if is_empty:
            if database.locate(key):
                database.discard_found()
        else:
            value.scheduled_ms = 0
            if value.ref < 0:
                database.locate(key)
                database.table.new_extra = database.table.at_extra
                database.replace_found_value(key, value, database.table.at_expire)
            else:
                database.account(value)
                database.timed_hashes.schedule(key, value)
            if value.scheduled_ms == 0:
                database.timed_hashes.unschedule(key, value)
        if removed:
            self.announce_removed(key, removed)
            if is_empty:
                database.state.notify(NOTIFY_GENERIC, b"del", key, database.index)
        return more and not is_empty

    def expire_hidden(self, key: bytes, value: Hash, field: bytes) -> None:
        """Remove a field if it is hidden, before it is created anew: replicas must not see the old one."""
        if value.hidden_before_ms != 0 and value.hides(field):
            assert value.table is not None
            value.table.remove(field)
            self.announce_removed(key, [field])

    def announce_removed(self, key: bytes, fields: list[bytes]) -> None:
        """Count fields that have expired, and report them to the listener."""
        database = self.database
        state = database.state
        state.expired_fields += i64(len(fields))
        state.listener.on_fields_removed_by_server(key, fields, database.index)
        state.notify(NOTIFY_HASH, b"hexpired", key, database.index)
        state.notify_fields(b"hexpired", key, fields, database.index)
        state.listener.on_modified(key, database.index)

    def expire_at(self, key: bytes, buckets: i64) -> None:
        """expire_fields() for a key that `hashes` says must be looked at."""
        there: bool = self.database.locate(key)
        assert there, "what is scheduled is stored"
        held = self.database.found_value()
        assert isinstance(held, Hash), "what is scheduled is a hash"
        self.expire_fields(key, held, buckets)
