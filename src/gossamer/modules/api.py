"""The server interface that the built-in modules are implemented against.

A key of a module's type (a DataType) holds a ModuleValue, whose `content` is the module's own object. A write is
"replayed" if it comes from a primary, an AOF or a slot import.
"""

from collections.abc import Iterable
from typing import Any, Final, cast

from mypy_extensions import mypyc_attr

from gossamer.base.errors import CommandError
from gossamer.commands.session import Session
from gossamer.config.settings import Settings
from gossamer.datatypes.module_values import DataType, ModuleValue
from gossamer.datatypes.value import Value
from gossamer.engine.access.rules import READ, READ_WRITE, Selector
from gossamer.engine.client import CLIENT_ACL_RESTRICTED
from gossamer.engine.engine import Caller
from gossamer.keyspace.database import Database
from gossamer.keyspace.events import NOTIFY_MODULE
from gossamer.keyspace.keyspace import Keyspace
from gossamer.keyspace.module_states import ModuleHooks, store_again, stored
from gossamer.rdb.output import run_steps
from gossamer.rdb.types.module_fields import FieldReader, FieldWriter
from gossamer.resp.errors import WRONGTYPE

__all__: Final = [
    "NOTIFY_MODULE", "AuxCodec", "Codec", "CommandError", "Database", "FieldReader", "FieldWriter", "Keyspace",
    "ModuleState", "ModuleValue", "Session", "Value", "is_live", "lookup", "may_access_prefixes", "may_read_key",
    "creation_settings", "follows_others", "has_foreign_replica", "module_state", "require_all_slots", "save",
    "slot_is_split", "store_again", "stored",
]  # fmt: skip

FOREIGN_CLUSTER: Final = b"a cluster with Redis, Valkey or older Gossamer nodes"


@mypyc_attr(allow_interpreted_subclasses=True)
class Codec:
    """The operations on the content of one DataType's values. Command-line tools use it too, without a server."""

    def read(self, reader: FieldReader, version: int) -> Any:
        """Decode untrusted bytes; any exception counts as damage."""
        raise NotImplementedError

    def write(self, writer: FieldWriter, content: Any) -> None:
        """Encode the content. Override this or, if values can be large, `write_in_steps`."""
        run_steps(self.write_in_steps(writer, content))

    def write_in_steps(self, writer: FieldWriter, content: Any) -> Iterable[None]:
        """`write` as short steps. Commands may read the content between two steps, but not change it."""
        self.write(writer, content)
        return []

    def memory_bytes(self, content: Any) -> int:
        """The estimated memory use. It is called after every change, so it must take constant time."""
        raise NotImplementedError

    def copy(self, content: Any) -> Any:
        raise NotImplementedError

    def length(self, content: Any) -> int:
        return 1

    def linked_keys(self, content: Any) -> list[bytes]:
        """A new list of the other keys that a write to this value may read or change."""
        return []

    def pairs(self, content: Any) -> list[bytes]:
        """Alternating names and values, for digests and exports. Equal data gives equal pairs, whoever wrote it."""
        raise NotImplementedError

    def commands(self, key: bytes, content: Any) -> Iterable[list[bytes]] | None:
        """The commands that rebuild a value; None if RESTORE has to be used."""
        return None


@mypyc_attr(allow_interpreted_subclasses=True)
class AuxCodec:
    """The codec of an AuxType: a module's RDB data outside keys. `when` is 1 before the keys and 2 after them."""

    def read(self, reader: FieldReader, version: int, when: int) -> Any:
        """Decode a record; None if it is empty."""
        raise NotImplementedError

    def write(self, writer: FieldWriter, content: Any, when: int) -> None:
        raise NotImplementedError

    def check_libraries(self, content: Any) -> None:
        """Raise MissingExtra if the content needs a library that is not installed.

        The server checks this before discarding its old data.
        """

    def commands(self, content: Any) -> Iterable[list[bytes]]:
        """The public commands that recreate the content. Equal data gives equal commands, whoever wrote it."""
        raise NotImplementedError


@mypyc_attr(allow_interpreted_subclasses=True)
class ModuleState(ModuleHooks):
    """A module's per-server state outside the keys, such as search indexes."""

    def __init__(self, keyspace: Keyspace) -> None:
        super().__init__()
        self.keyspace: Keyspace = keyspace


def module_state[State: ModuleState](session: Session, state_class: type[State]) -> State:
    """The server's state of that class, up to date with the keys. Fetch it again in each command."""
    return cast(State, session.keyspace.modules.get(state_class))


def lookup(
    session: Session, key: bytes, data_type: DataType, for_write: bool, wrong_type: bytes = WRONGTYPE
) -> ModuleValue | None:
    """The value at a key; raises `wrong_type` if it is of another type."""
    value = session.db.lookup_write(key) if for_write else session.db.lookup_read(key)
    if value is None:
        return None
    if isinstance(value, ModuleValue) and value.data_type is data_type:
        return value
    raise CommandError(wrong_type)


def save(session: Session, key: bytes, value: ModuleValue, event: bytes) -> None:
    """Store a new or changed value, keeping the key's expiry, and report the change."""
    session.db.store(key, value)
    session.changed(key, NOTIFY_MODULE, event)


def creation_settings(session: Session) -> Settings | None:
    """The directives with the defaults for a new value; None if the built-in defaults apply.

    A replayed write must not depend on this server's configuration. So a command that takes a default other than
    the built-in one from here propagates it as an explicit option.
    """
    if isinstance(session, Caller) and not session.state.is_replaying():
        return session.engine.config.settings
    return None


def is_live(db: Database, key: bytes) -> bool:
    """Whether a key exists, has not expired, and its slot is not being imported. A replayed write sees every key."""
    if not db.locate(key):
        return False
    if db.state.is_replaying():
        return True
    expire_ms = db.found_expire(key)
    return (expire_ms == 0 or expire_ms >= db.state.now_ms) and not db.is_hidden(key)


def follows_others(session: Session) -> bool:
    """Whether the running command is replayed, or is this node's part of one that spans shards."""
    shards = session.engine.backends.shards if isinstance(session, Caller) else None
    is_own = shards is not None and isinstance(session, Caller) and shards.is_own(session)
    return is_own or session.state.is_replaying()


def require_all_slots(session: Session, name: bytes) -> None:
    """Refuse a command that would see only a part of a cluster's keys, because it cannot ask the other shards."""
    cluster = session.engine.backends.cluster if isinstance(session, Caller) else None
    if cluster is not None and not cluster.holds_all_slots() and not follows_others(session):
        place = b"a transaction or script" if session.deny_blocking else FOREIGN_CLUSTER
        raise CommandError(
            b"ERR %b is not supported in %b unless this shard serves all slots: its result would be partial"
            % (name, place)
        )


def slot_is_split(session: Session, key: bytes) -> bool:
    """Whether other keys of this key's slot may be on another node. Never for a write that is replayed."""
    cluster = session.engine.backends.cluster if isinstance(session, Caller) else None
    return cluster is not None and cluster.is_slot_open(key) and not session.state.is_replaying()


def has_foreign_replica(session: Session) -> bool:
    """Whether the running write may reach a Redis or Valkey replica: one has attached since the server started."""
    running = session.last_command if isinstance(session, Caller) else None
    return running is not None and running.needs_replica_support


def selectors_of(session: Session, argv: list[bytes], db_index: int) -> list[Selector] | None:
    """The ACL selectors that allow the running request in a database; None if the client is not restricted."""
    if (
        not isinstance(session, Caller)
        or session.flags & CLIENT_ACL_RESTRICTED == 0
        or session.last_command is None
    ):
        return None
    running = session.last_command
    return [
        each
        for each in session.user.all_selectors()
        if each.allows_command(running, argv) and (each.databases is None or db_index in each.databases)
    ]


def may_read_key(session: Session, argv: list[bytes], key: bytes) -> bool:
    """Whether the request may read a key that is not among its arguments."""
    selectors = selectors_of(session, argv, int(session.db.index))
    return selectors is None or any([each.allows_key(key, ("access",)) for each in selectors])


def may_access_prefixes(
    session: Session, argv: list[bytes], db_index: int, prefixes: list[bytes], for_write: bool
) -> bool:
    """Whether one selector lets the request read, or also write, all keys with these prefixes in a database."""
    selectors = selectors_of(session, argv, db_index)
    if selectors is None:
        return True
    needed = READ_WRITE if for_write else READ
    return any([all([each.allows_prefix(prefix, needed) for prefix in prefixes]) for each in selectors])
