"""A dry run of loading a snapshot, so that a replica gives up its data only for a file that it can load."""

from typing import final

from mypy_extensions import i64

from gossamer.base.disk import InputFile
from gossamer.base.limits import SANITIZE_ALWAYS
from gossamer.datatypes.value import Value
from gossamer.engine.engine import Engine
from gossamer.rdb.input import Input
from gossamer.rdb.loader import KEEP_EXPIRED, Loader, LoadTarget
from gossamer.rdb.reader import Reader


@final
class DiscardingTarget(LoadTarget):
    """Keeps the function libraries, and counts the keys."""

    def __init__(self) -> None:
        self.functions: list[bytes] = []
        self.keys: i64 = 0

    def add(
        self,
        db_index: i64,
        key: bytes,
        value: bytes | Value,
        expire_at_ms: i64,
        idle_seconds: i64,
        frequency: i64,
        offset: i64,
    ) -> None:
        self.keys += 1

    def add_function(self, code: bytes) -> None:
        self.functions.append(code)


@final
class SnapshotCheck:
    """Parses a snapshot in steps, holding one value in memory at a time."""

    def __init__(self, engine: Engine, file: InputFile) -> None:
        self.engine: Engine = engine
        self.file: InputFile = file
        self.target: DiscardingTarget = DiscardingTarget()
        source = Input(
            b"", file.read, int(file.size_bytes()), engine.limits.sanitize_dump_payload == SANITIZE_ALWAYS
        )
        loader = Loader(
            self.target,
            len(engine.keyspace.databases),
            KEEP_EXPIRED,
            engine.limits.builtin_modules != 0,
            engine.limits.rdb_load_allow_loss != 0,
        )
        self.reader: Reader = Reader(source, loader, engine.limits, engine.config.settings.rdbchecksum)

    def step(self, limit_bytes: i64) -> bool:
        """Check the next part of the file; True at the end. Raises CorruptError, CommandError and OSError."""
        reader = self.reader
        if reader.version == 0:
            reader.begin()
        if not reader.advance(limit_bytes):
            return False
        if not reader.source.at_end():
            raise reader.source.fail("Bytes remain behind the end of the snapshot")
        functions = self.engine.functions
        present = functions.codes.copy()
        if self.target.functions and self.target.functions != present:
            functions.load_all(self.target.functions)
            functions.load_all(present)
        return True
