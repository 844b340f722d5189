"""The command table: finds the command that a request names.

Owns the table by lower-case name (`rename-command` changes it before the first request) and the look-up caches.

Invariant: once found, a name maps to the same command for the server's lifetime.
"""

from typing import Final, final

from gossamer.base.compat import Compat
from gossamer.commands.table import Command, build_table
from gossamer.resp.batches import name_place

RECENT_NAMES: Final = 128
SPELLINGS_MAX: Final = 4096


@final
class CommandTable:
    """The commands of one server."""

    def __init__(self) -> None:
        self.by_name: dict[bytes, Command] = {}
        self.spelled: dict[bytes, Command] = {}  # by the name as clients spelled it: GET, get, Get
        # Cache of recent names and their commands, indexed by a hash of the name (name_place): faster than a dict.
        self.recent_names: list[bytes] = [b""] * RECENT_NAMES
        self.recent: list[Command | None] = [None] * RECENT_NAMES

    def add(self, commands: tuple[Command, ...], compat: Compat) -> None:
        """Add those commands of a group that the emulated release has."""
        self.by_name.update(build_table((commands,), compat))

    def find(self, argv: list[bytes]) -> Command | None:
        """The command or subcommand that a request names (case-insensitive), or None."""
        name = argv[0]
        place = name_place(name, 0, len(name)) & (RECENT_NAMES - 1)
        if name == self.recent_names[place]:
            return self.recent[place]
        command = self.spelled.get(name)
        if command is None:
            command = self.by_name.get(name.lower())
            if command is None:
                return None
            if command.subcommands:
                return command if len(argv) < 2 else command.subcommands.get(argv[1].lower())
            if len(self.spelled) < SPELLINGS_MAX:
                self.spelled[name] = command
        self.recent_names[place] = name
        self.recent[place] = command
        return command
