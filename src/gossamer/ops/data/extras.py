"""What a data set holds beside its keys: function libraries, and module aux data such as search indexes.

module aux record:  module id | UINT when (1 before the keys, 2 after) | opcode datum ... | 0
"""

from __future__ import annotations

from functools import cached_property
from typing import Final

from gossamer.base.errors import CorruptError
from gossamer.datatypes.module_values import stored_types
from gossamer.ops.data.dataset import library_name
from gossamer.rdb.input import Input
from gossamer.rdb.loss import Loss
from gossamer.rdb.transfer.conversion import Losses
from gossamer.rdb.types.modules import follows_keys, is_empty_aux, module_type_name, read_module

Commands = list[list[bytes]]

INDEX_LABEL: Final = b"index "  # precedes the name of an index in `Extras.definitions`
LOST_MODULE_DATA: Final = Loss("module data outside keys (such as search indexes)")
LOST_CONFLICT: Final = Loss("libraries or module data that differ between the sources (the first was used)")
CHANGING: Final = Loss("definitions were changing while the shards were read (the first shard's were used)")
LOST_UNREAD: Final = Loss("items that SCAN could not read from the source")
LOST_UNREAD_DATA: Final = Loss("files whose data continues beyond the snapshot")
UNREAD_AOF: Final = (
    "it is only the base of an append-only file; name its local directory, with the manifest, or its server"
)
UNREAD_COMMANDS: Final = (
    "it is an append-only file, with writes after its snapshot; "
    "name an uncompressed local copy that ends in .aof"
)
UNREAD_INCREMENTS: Final = (
    "it lacks the later writes of its append-only file, which you get by naming its directory"
)
UNREAD_ARCHIVE: Final = (
    "slots moved between the snapshots of this backup; `gossamer restore` gives their keys"
)


def describe_trailing_data(source: Input) -> str:
    """Describe the data that follows a snapshot. Padding and the end mark of a diskless sync do not count."""
    first = b"" if source.at_end() else source.read_exactly(1)
    if first in (b"*", b"#"):
        return UNREAD_COMMANDS
    return "another snapshot follows the first; name each file" if first in (b"R", b"V") else ""


class ModuleRecord:
    """One module aux record."""

    def __init__(self, raw: bytes, shard: int | None = None) -> None:
        self.raw = raw
        self.shard = (
            shard  # the number of its part, if that is a shard of a cluster that shares its definitions
        )
        self.type_id = Input(raw).unsigned()
        self.module = module_type_name(self.type_id)
        self.has_own_version = any(each.type_id == self.type_id for each in stored_types().values())

    @cached_property
    def definitions(self) -> dict[bytes, Commands] | None:
        """The commands that recreate each index or dictionary; None if the record cannot be decoded here."""
        try:
            aux_type, content = read_module(Input(self.raw), True)
        except CorruptError:
            return None
        found: dict[bytes, Commands] = {}
        for argv in aux_type.codec().commands(content) if content is not None else ():
            kind = b"dictionary " if argv[0] == b"FT.DICTADD" else INDEX_LABEL
            found.setdefault(kind + argv[2 if argv[0] == b"FT.ALIASADD" else 1], []).append(list(argv))
        return found

    def equals(self, other: ModuleRecord) -> bool:
        return self.raw == other.raw or (
            self.definitions is not None and self.definitions == other.definitions
        )


class Extras:
    """The function libraries and module aux records of all parts. A cluster's shards usually have identical ones."""

    def __init__(self) -> None:
        self.libraries: dict[bytes, bytes] = {}  # name -> code
        self.modules: dict[tuple[bytes, bool, int], ModuleRecord] = {}
        self.omitted: set[bytes] = set()  # descriptions of what SCAN could not read
        self.continued: set[bytes] = set()  # the names of files in which more data follows the snapshot
        self.conflicts: set[bytes] = set()
        self.changing: set[bytes] = set()  # the shared definitions in which the shards' snapshots differ

    def add_library(self, code: bytes) -> None:
        if self.libraries.setdefault(library_name(code), code) != code:
            self.conflicts.add(library_name(code))

    def add_module_record(self, raw: bytes, shard: int | None = None) -> None:
        """Add a record unless it is empty: an empty one would only stop a server without the module from loading.

        Shards that share their definitions differ only by the time of their snapshots, so any one is right. The first
        is used, in whichever order they are read.
        """
        if is_empty_aux(raw):
            return
        record = ModuleRecord(raw, shard)
        # A server saves the records that it cannot read beside its own, so one file may have two of a type.
        is_own = record.definitions is not None and record.has_own_version
        name = record.module, follows_keys(raw), 0 if is_own else record.type_id
        held = self.modules.setdefault(name, record)
        is_equal = held.equals(record)
        if shard is None or held.shard is None:
            self.conflicts.update(() if is_equal else [record.module])
            return
        if shard < held.shard:
            self.modules[name] = record
        if not is_equal:
            ours, theirs = held.definitions or {}, record.definitions or {}
            labels = {label for label in ours | theirs if ours.get(label) != theirs.get(label)}
            self.changing |= labels or {record.module}

    def used_records(self) -> list[ModuleRecord]:
        """The records that a server would use: one of each type, in its own version if there is a choice."""
        used: dict[bytes, ModuleRecord] = {}
        for record in sorted(self.modules.values(), key=lambda each: not each.has_own_version):
            if record.definitions:
                used.setdefault(record.module, record)
        return list(used.values())

    def definitions(self) -> dict[bytes, Commands]:
        return {
            label: commands
            for each in self.used_records()
            for label, commands in (each.definitions or {}).items()
        }

    def index_names(self) -> set[bytes]:
        return {commands[0][1] for commands in self.definitions().values() if commands[0][0] == b"FT.CREATE"}

    def opaque(self) -> set[tuple[bytes, bytes]]:
        """The type and bytes of the records that `definitions` does not recreate."""
        recreated = self.definitions()
        return {
            (each.module, each.raw)
            for each in self.modules.values()
            if each.definitions is None
            or any(recreated.get(label) != commands for label, commands in each.definitions.items())
        }

    def report(self, losses: Losses, carries_modules: bool, carries_definitions: bool = False) -> None:
        """Add what does not reach the target to `losses`.

        A file holds all module aux data. A live target receives only the `definitions`, as commands.
        """
        lost = () if carries_modules else self.opaque() if carries_definitions else self.modules
        for what, names in (
            (LOST_CONFLICT, sorted(self.conflicts)),
            (LOST_UNREAD_DATA, sorted(self.continued)),
            (LOST_UNREAD, sorted(self.omitted)),
            (LOST_MODULE_DATA, sorted({each[0] for each in lost})),
        ):
            for name in names:
                losses.add(what, name)
