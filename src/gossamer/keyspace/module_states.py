"""State that built-in modules keep alongside the keys, such as indexes, and how it is kept up to date.

When a key changes, only its name is recorded, because the command or cycle that changed it is still using the hash
table. The change is "delivered" (passed to the modules) before a module reads its state, or otherwise at the end of
the event loop iteration. "Aux" data is what a module saves in an RDB file outside any key, such as index definitions.
"""

from typing import Any, final

from mypy_extensions import i64, mypyc_attr

from gossamer.base.lazy import Lazy
from gossamer.datatypes.module_values import AuxType, stored_types
from gossamer.datatypes.value import Value
from gossamer.keyspace.database import Database


def stored(db: Database, key: bytes) -> bytes | Value | None:
    """The value of a key, even an expired one, without any side effect."""
    return db.found_value(key) if db.locate(key) else None


def store_again(db: Database, key: bytes, value: Value) -> None:
    """Store a change to a value returned by stored(), without any side effect."""
    if value.ref >= 0:
        db.account(value)
    elif db.locate(key):
        db.table.new_extra = db.table.at_extra
        db.replace_found_value(key, value, db.found_expire(key))


@mypyc_attr(allow_interpreted_subclasses=True)
class ModuleHooks:
    """Callbacks on a module's state. Only `key_renamed` may change a key's visible value."""

    def __init__(self) -> None:
        self.watching: bool = False  # whether key_changed() is called

    def key_changed(self, db: Database, key: bytes, value: bytes | Value | None) -> None:
        """A key now has this value; None if it was removed."""

    def key_renamed(self, db: Database, old: bytes, new: bytes) -> None:
        """Called within RENAME, so that replicas and the AOF repeat what this hook writes."""

    def flushed(self, db_index: int) -> None:
        """A database is about to be flushed."""

    def reloaded(self, db_index: int) -> None:
        """The keys of a database were loaded or swapped, without key_changed()."""

    def step(self) -> bool:
        """Do about a millisecond of background work; True if more is left."""
        return False

    def is_building(self) -> bool:
        """Whether queries would miss keys that step() has yet to reach."""
        return False

    def memory_bytes(self) -> int:
        return 0

    def info(self) -> list[tuple[str, int | str]]:
        """Fields for INFO."""
        return []

    def aux(self, name: bytes) -> Any:
        """The content to save under an AuxType; None for nothing."""
        return None

    def load_aux(self, name: bytes, content: Any) -> None:
        """Replace the auxiliary data of this name with loaded content."""


@final
class ModuleStates:
    """One server's module states, each created on first use. Callers skip this class while `active` is false."""

    def __init__(self, databases: list[Database]) -> None:
        # The Keyspace, for the states' constructors. The engine sets it, to avoid an import cycle.
        self.keyspace: object = None
        self.databases: list[Database] = databases
        self.active: bool = False
        self.by_class: dict[object, ModuleHooks] = {}
        self.states: list[ModuleHooks] = []
        self.needed: list[Lazy] = []  # to create at the next delivery
        self.changes: dict[bytes, None] = {}  # keys of `changes_db`, in order of their last change
        self.changes_db: i64 = 0
        self.queue: list[tuple[i64, bytes]] = []  # earlier changes
        self.has_work: bool = False  # step() has work to do
        self.builds_synchronously: bool = False  # for gossamer.testing, whose loop runs only for requests
        self.measured_bytes: i64 = -1  # -1: must be measured again
        self.opaque_aux: list[bytes] = []  # aux records that this server cannot use; saved unchanged
        # Records that were loaded from another encoding version, by their encoding in ours. While the content is
        # unchanged the original is saved, so that the server that wrote it can still load it.
        self.original_aux: dict[bytes, bytes] = {}

    def reset(self) -> None:
        """Drop every state; the databases are empty."""
        self.active = self.has_work = False
        self.by_class = {}
        self.states = []
        self.needed = []
        self.changes = {}
        self.queue = []
        self.opaque_aux = []
        self.original_aux = {}

    def get(self, state_class: Any) -> ModuleHooks:
        """The instance of a state class, up to date with the keys. The caller may change it."""
        self.deliver()
        if self.builds_synchronously:
            self.finish_builds()
        return self.create(state_class)

    def create(self, state_class: Any) -> ModuleHooks:
        self.active = True
        self.touch()
        known = self.by_class.get(state_class)
        if known is not None:
            return known
        state: ModuleHooks = state_class(self.keyspace)
        self.by_class[state_class] = state
        self.states.append(state)
        return state

    def need(self, state_class: Lazy) -> None:
        """Schedule the creation of a state, if it does not exist yet."""
        if state_class.loaded not in self.by_class and state_class not in self.needed:
            self.needed.append(state_class)
            self.active = True

    def touch(self) -> None:
        """The states may have changed: schedule background work and a new memory measurement."""
        self.has_work = True
        self.measured_bytes = -1

    def is_watched(self) -> bool:
        for state in self.states:
            if state.watching:
                return True
        return len(self.needed) > 0

    def record_change(self, key: bytes, db_index: i64) -> None:
        if not self.is_watched():
            return
        if db_index != self.changes_db:
            self.enqueue()
            self.changes_db = db_index
        if key in self.changes:
            del self.changes[key]
        self.changes[key] = None

    def enqueue(self) -> None:
        for key in self.changes:
            self.queue.append((self.changes_db, key))
        self.changes = {}

    def deliver(self) -> None:
        """Deliver the recorded changes to the states. An exception for one key is raised after the others are
        delivered."""
        while self.needed:
            self.create(self.needed.pop().get())
        if len(self.changes) == 0:
            return
        self.enqueue()
        queue = self.queue
        self.queue = []
        self.touch()
        failure: Exception | None = None
        for db_index, key in queue:
            db = self.databases[db_index]
            value = stored(db, key)
            for state in self.states:
                try:
                    if state.watching:
                        state.key_changed(db, key, value)
                except Exception as bug:
                    failure = bug
        if failure is not None:
            raise failure

    def current(self) -> list[ModuleHooks]:
        """Every state, up to date with the keys. The caller may change them."""
        if self.active:
            self.deliver()
            self.touch()
        return self.states

    def renamed(self, db: Database, old: bytes, new: bytes) -> None:
        for state in self.current():
            state.key_renamed(db, old, new)

    def flushed(self, db_index: i64) -> None:
        if db_index == 0:
            self.opaque_aux = []
            self.original_aux = {}
        for state in self.current():
            state.flushed(db_index)

    def reloaded(self, db_index: i64) -> None:
        for state in self.current():
            state.reloaded(db_index)

    def work(self) -> None:
        """Deliver changes and run a slice of background work."""
        self.deliver()
        if self.has_work:
            self.has_work = False
            self.measured_bytes = -1
            for state in self.states:
                if state.step():
                    self.has_work = True

    def is_building(self) -> bool:
        return any(state.is_building() for state in self.states)

    def build(self) -> bool:
        """Run a slice of each unfinished index build; True if there was none."""
        is_built = True
        for state in self.current():
            if state.is_building():
                state.step()
                is_built = False
        return is_built

    def finish_builds(self) -> None:
        while not self.build():
            pass

    def used_bytes(self) -> i64:
        if self.measured_bytes < 0:
            self.measured_bytes = sum([state.memory_bytes() for state in self.states])
        return self.measured_bytes

    def aux(self) -> dict[AuxType, object]:
        """The auxiliary data that a snapshot must hold."""
        found: dict[AuxType, object] = {}
        for aux_type in self.aux_types():
            content = self.by_class[aux_type.state_class.get()].aux(aux_type.name)
            if content is not None:
                found[aux_type] = content
        return found

    def aux_types(self) -> list[AuxType]:
        """The aux types whose state exists. Classes are compared by name, to avoid importing the others."""
        if not self.states:
            return []
        present = [f"{type(state).__module__}:{type(state).__name__}" for state in self.states]
        return [
            each
            for each in stored_types().values()
            if isinstance(each, AuxType) and f"{each.state_class.package}.{each.state_class.path}" in present
        ]

    def keep_originals_unused(self) -> None:
        """Save the records of other versions from now on, whatever becomes of their content."""
        self.opaque_aux = self.opaque_aux + list(self.original_aux.values())
        self.original_aux = {}

    def loaded(
        self,
        aux: dict[AuxType, object],
        opaque_aux: list[bytes],
        original_aux: dict[bytes, bytes],
        merges: bool,
    ) -> None:
        """A snapshot has been loaded. Its auxiliary data replaces ours, or with `merges` only fills gaps."""
        own = self.aux()
        for aux_type in own:
            if aux_type not in aux and not merges:
                self.get(aux_type.state_class.get()).load_aux(aux_type.name, None)
        for aux_type, content in aux.items():
            if aux_type not in own or not merges:
                self.get(aux_type.state_class.get()).load_aux(aux_type.name, content)
        if not (merges and self.opaque_aux):
            self.opaque_aux = opaque_aux
        self.original_aux = original_aux | self.original_aux if merges else original_aux
        for database in self.databases:
            self.reloaded(database.index)
