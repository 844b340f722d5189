"""What a data set holds beside its keys: function libraries, and module aux data such as search indexes.

module aux record:  module id | UINT when (1 before the keys, 2 after) | opcode datum ... | 0
"""

from __future__ import annotations

from typing import Final

from gossamer.ops.data.dataset import library_name
from gossamer.rdb.conversion import Losses
from gossamer.rdb.format import MODULE_EOF, MODULE_SINT, MODULE_UINT
from gossamer.rdb.input import Input
from gossamer.rdb.modules import module_type_name

AFTER_KEYS: Final = 2
LOST_MODULE_DATA: Final = "module data outside keys (such as search indexes)"
LOST_CONFLICT: Final = "libraries or module data that differ between the sources (the first was used)"
LOST_UNREAD: Final = "items that SCAN could not read from the source"
LOST_SEQUEL: Final = "files whose data continues beyond the snapshot"
AOF_SEQUEL: Final = "it is only the base of an append-only file; start a server on that, and name the server"


def sequel_of(source: Input) -> str:
    """Describe the data that follows a snapshot. Padding and the end mark of a diskless sync are no data."""
    first = b"" if source.at_end() else source.take(1)
    if first in (b"*", b"#"):
        return AOF_SEQUEL
    return "another snapshot follows the first; name each file" if first in (b"R", b"V") else ""


class ModuleRecord:
    """One module aux record. Modules write one even when they have nothing to save: a few zero counts."""

    def __init__(self, raw: bytes) -> None:
        self.raw = raw
        source = Input(raw)
        self.module = module_type_name(source.unsigned())
        self.is_after_keys = source.length() == MODULE_UINT and source.unsigned() == AFTER_KEYS
        opcode = MODULE_EOF
        while not source.at_end():
            opcode = source.length()
            if opcode not in (MODULE_SINT, MODULE_UINT) or source.unsigned():
                break
        self.has_data = opcode != MODULE_EOF


class Extras:
    """Collected from all parts. The shards of a cluster usually have the same."""

    def __init__(self) -> None:
        self.libraries: dict[bytes, bytes] = {}  # name -> code
        self.modules: dict[tuple[bytes, bool], ModuleRecord] = {}
        self.omitted: set[bytes] = set()
        self.continued: set[bytes] = set()  # the names of files with a sequel
        self.conflicts: set[bytes] = set()

    def add_library(self, code: bytes) -> None:
        if self.libraries.setdefault(library_name(code), code) != code:
            self.conflicts.add(library_name(code))

    def add_module_record(self, raw: bytes) -> None:
        """Empty records are dropped: they would only keep a server without the module from loading a file."""
        record = ModuleRecord(raw)
        if (
            record.has_data
            and self.modules.setdefault((record.module, record.is_after_keys), record).raw != raw
        ):
            self.conflicts.add(record.module)

    def module_names(self) -> list[bytes]:
        return sorted({module for module, _ in self.modules})

    def report(self, losses: Losses, carries_modules: bool) -> None:
        """List what does not reach the target. No command loads module aux data; only a file carries it."""
        for what, names in (
            (LOST_CONFLICT, sorted(self.conflicts)),
            (LOST_SEQUEL, sorted(self.continued)),
            (LOST_UNREAD, sorted(self.omitted)),
            (LOST_MODULE_DATA, [] if carries_modules else self.module_names()),
        ):
            for name in names:
                losses.add(what, name)
