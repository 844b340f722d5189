"""All databases of a server, and the operations that span them."""

from typing import final

from mypy_extensions import i64

from gossamer.base.intrinsics import is_interpreted
from gossamer.datatypes.packed_table import EMPTY_BYTES
from gossamer.keyspace.database import Database
from gossamer.keyspace.events import NOTIFY_GENERIC
from gossamer.keyspace.module_states import ModuleStates
from gossamer.keyspace.slot_tables import by_group
from gossamer.keyspace.state import KeyspaceState


@final
class Keyspace:
    """The databases by index, over one shared state."""

    def __init__(self, state: KeyspaceState, count: i64) -> None:
        self.state: KeyspaceState = state
        self.databases: list[Database] = [Database(i64(i), state) for i in range(count)]
        self.modules: ModuleStates = ModuleStates(self.databases)
        self.departures: i64 = 0  # keys that were removed because another server has them

    def keep_by_slot(self) -> None:
        """Switch to per-slot tables, as cluster mode requires. The databases must be empty."""
        for database in self.databases:
            database.keep_by_slot()

    def is_by_slot(self) -> bool:
        """Whether this is a cluster node's keyspace, where each command uses a single slot."""
        return self.databases[0].by_slot is not None

    def swap(self, first: i64, second: i64) -> None:
        """Exchange the contents of two databases; clients keep the index that they selected."""
        self.modules.deliver()
        a = self.databases[first]
        b = self.databases[second]
        a.mark_used()
        b.mark_used()
        exchange_tables(a, b)
        a.values_bytes, b.values_bytes = b.values_bytes, a.values_bytes
        a.timed_hashes.exchange(b.timed_hashes)
        self.modules.reloaded(first)
        self.modules.reloaded(second)

    def exchange(self, other: Keyspace) -> None:
        """Exchange all databases with those of another keyspace over the same state."""
        for i in range(len(self.databases)):
            a = self.databases[i]
            b = other.databases[i]
            exchange_tables(a, b)
            a.values_bytes, b.values_bytes = b.values_bytes, a.values_bytes
            a.timed_hashes.exchange(b.timed_hashes)

    def retire(self, survivor: Keyspace) -> None:
        """Break the reference cycles of a temporary keyspace that is empty and will not be used again."""
        for database in self.databases:
            database.forget_compressed()
            database.field_expiry = survivor.databases[0].field_expiry

    def delete_slots(self, slots: list[int]) -> None:
        """Another node serves these slots now: delete their keys, here and on the replicas."""
        state = self.state
        groups = by_group(slots)
        for database in self.databases:
            tables = database.by_slot
            if tables is None:
                continue
            for group in groups:
                for key in tables.keys_in_slots(group):
                    if database.locate(key):
                        database.discard_found()
                        self.departures += 1
                        state.dirty += 1
                        state.listener.on_removed_by_server(key, database.index, False)
                        state.notify(NOTIFY_GENERIC, b"del", key, database.index)
                        state.listener.on_modified(key, database.index)

    def expiring_sets(self) -> int:
        """Number of sets with expiring members."""
        total: i64 = 0
        for database in self.databases:
            total += database.timed_hashes.sets
        return total

    def used_count(self) -> i64:
        """How many of the first databases may have keys. Under `maxmemory`, every write loops over them."""
        used: i64 = min(self.state.used_databases, i64(len(self.databases)))
        if is_interpreted():
            assert all([database.size() == 0 for database in self.databases[used:]]), "call mark_used()"
        return used

    def used_bytes(self) -> i64:
        """Accounted memory of all keys, values and indexes."""
        total: i64 = self.modules.used_bytes() if self.modules.active else i64(0)
        used: i64 = self.used_count()
        total += (i64(len(self.databases)) - used) * EMPTY_BYTES
        for i in range(used):
            if self.databases[i].by_slot is None and self.databases[i].table.count == 0:
                total += self.databases[i].table.bytes_used
            else:
                total += self.databases[i].used_bytes()
        return total

    def saved_bytes(self) -> i64:
        """How much more memory the data would take without compression."""
        total: i64 = 0
        for database in self.databases:
            total += database.compressed.saved_bytes
        return total

    def protected_keys(self) -> i64:
        """Number of keys in all databases that are protected from eviction."""
        total: i64 = 0
        for database in self.databases:
            total += database.protected.count()
        return total

    def size(self) -> i64:
        """Number of keys in all databases."""
        total: i64 = 0
        for database in self.databases:
            total += database.size()
        return total


def exchange_tables(a: Database, b: Database) -> None:
    a.table, b.table = b.table, a.table
    a.expire_sample.invalidate()
    b.expire_sample.invalidate()
    a.by_slot, b.by_slot = b.by_slot, a.by_slot
    a.capture, b.capture = b.capture, a.capture
    a.held_streams, b.held_streams = b.held_streams, a.held_streams
    a.stream_objects, b.stream_objects = b.stream_objects, a.stream_objects
    a.held_module_values, b.held_module_values = b.held_module_values, a.held_module_values
    a.held_arrays, b.held_arrays = b.held_arrays, a.held_arrays
    a.protected, b.protected = b.protected, a.protected
    a.compressed, b.compressed = b.compressed, a.compressed
    a.packed_arrays, b.packed_arrays = b.packed_arrays, a.packed_arrays
