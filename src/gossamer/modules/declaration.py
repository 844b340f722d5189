"""The helpers for a module's `declarations.py`. Every server imports those files, and nothing else of a module."""

from typing import Any, Final, final

from gossamer.base.lazy import Lazy
from gossamer.commands.table import Command, Handler, KeyFinder, KeySpec, LibraryFinder
from gossamer.datatypes.module_values import AuxType, DataType, StoredType
from gossamer.rdb.types.modules import module_type_id

__all__: Final = [
    "READ_KEY",
    "WRITE_KEY",
    "AuxType",
    "DataType",
    "KeySpec",
    "Module",
    "ModuleCommand",
    "command",
]

READ_KEY: Final = (KeySpec("RO access", index=1),)
WRITE_KEY: Final = (KeySpec("RW access update", index=1),)


@final
class ModuleCommand:
    """A command with its documentation and the import paths of its handlers."""

    def __init__(self, declared: Command, handler: str, syntax: str, summary: str, in_cluster: str) -> None:
        self.declared: Command = declared
        self.handler: Lazy = Lazy(handler)
        self.in_cluster: Lazy = Lazy(in_cluster)
        self.syntax: str = syntax
        self.summary: str = summary
        declared.function = self.first_call

    def first_call(self, client: Any, argv: list[bytes]) -> None:
        """Import the handler and put it into this server's table, so that later calls reach it directly."""
        function: Handler = self.handler.get()
        if self.in_cluster.path and client.engine.backends.shards is not None:
            function = self.call_in_cluster
        running: Command = client.last_command
        if running.function is self.declared.function:  # else gossamer.testing has wrapped the function
            running.function = function
        function(client, argv)

    def call_in_cluster(self, client: Any, argv: list[bytes]) -> None:
        shards = client.engine.backends.shards
        if not shards.resume(client, argv):
            self.in_cluster.get()(shards, client, argv, self.handler.get())


def command(
    name: str,
    handler: str,
    arity: int,
    flags: str,
    categories: str,
    keys: tuple[KeySpec, ...],
    syntax: str,
    summary: str,
    key_finder: KeyFinder | None = None,
    tips: tuple[bytes, ...] = (),
    in_cluster: str = "",
    library_finder: LibraryFinder | None = None,
) -> ModuleCommand:
    """`handler` is `file:function` within the module's package; the rest is as for Command.

    A command that spans shards also names `in_cluster`, which a cluster node calls with its Shards, the client, the
    request and the handler.
    """
    declared = Command(
        name.lower().encode(), None, arity, flags + " module", categories, keys, tips, (), key_finder
    )
    declared.library_finder = library_finder
    return ModuleCommand(declared, handler, syntax, summary, in_cluster)


@final
class Module:
    """One entry of MODULE LIST. `extra` names the pip extra with the libraries that its implementation imports."""

    def __init__(
        self,
        name: bytes,
        version: int,
        package: str | None,
        extra: str = "",
        types: tuple[DataType, ...] = (),
        aux: tuple[AuxType, ...] = (),
        commands: tuple[ModuleCommand, ...] = (),
    ) -> None:
        assert package is not None
        self.name: bytes = name
        self.version: int = version
        self.package: str = package
        self.stored_types: list[StoredType] = [*types, *aux]
        self.commands: tuple[ModuleCommand, ...] = commands
        parts: list[Lazy] = []
        for each in commands:
            each.declared.module = name
            parts += [each.handler, each.in_cluster]
        for stored in self.stored_types:
            stored.module = name
            stored.type_id = module_type_id(stored.name, stored.version)
            parts += [stored.codec_class, stored.state_class]
        for data_type in types:
            parts.append(data_type.packer_class)
        for part in parts:
            part.package = package
            part.extra = extra
