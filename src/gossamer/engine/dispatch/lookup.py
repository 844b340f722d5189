"""The command table: finds the command that a request names.

Owns the table by lower-case name (`rename-command` changes it before the first request) and the look-up caches.

Invariant: once found, a name maps to the same command for the server's lifetime.
"""

from typing import Final, final

from gossamer.base.compat import Compat
from gossamer.commands.table import Command, build_table
from gossamer.resp.batches import name_hash

LIBRARY_WORDS_MIN: Final = 5  # no shorter request creates a vector set or a field of an index
RECENT_NAMES: Final = 128
SPELLINGS_MAX: Final = 4096


@final
class CommandTable:
    """The commands of one server."""

    def __init__(self) -> None:
        self.by_name: dict[bytes, Command] = {}
        self.spelled: dict[bytes, Command] = {}  # by the name as clients spelled it: GET, get, Get
        # Cache of recent names and their commands, indexed by a hash of the name (name_hash): faster than a dict.
        self.recent_names: list[bytes] = [b""] * RECENT_NAMES
        self.recent: list[Command | None] = [None] * RECENT_NAMES
        self.found: list[Command] | None = None  # the result of requested(), until another command is found
        self.descriptions: dict[Command, list[bytes]] = {}  # see observation/command_commands.py

    def add(self, commands: tuple[Command, ...], compat: Compat) -> None:
        """Add those commands of a group that the emulated release has."""
        self.by_name.update(build_table((commands,), compat))

    def find(self, argv: list[bytes]) -> Command | None:
        """The command or subcommand that a request names (case-insensitive), or None."""
        name = argv[0]
        cache_index = name_hash(name, 0, len(name)) & (RECENT_NAMES - 1)
        if name == self.recent_names[cache_index]:
            return self.recent[cache_index]
        command = self.spelled.get(name)
        if command is None:
            command = self.by_name.get(name.lower())
            if command is None:
                return None
            if len(self.spelled) < SPELLINGS_MAX:
                self.spelled[name] = command
            self.mark_requested(command)
        if command.subcommands:
            return command if len(argv) < 2 else self.find_subcommand(command, argv[1])
        self.recent_names[cache_index] = name
        self.recent[cache_index] = command
        return command

    def library_of_write(self, argv: list[bytes]) -> str:
        """The large library that a replayed write may be the first to need; empty if there is none."""
        command = self.find(argv) if len(argv) >= LIBRARY_WORDS_MIN else None
        finder = None if command is None else command.library_finder
        return "" if finder is None else finder(argv)

    def find_subcommand(self, container: Command, name: bytes) -> Command | None:
        command = container.subcommands.get(name.lower())
        if command is not None:
            self.mark_requested(command)
        return command

    def mark_requested(self, command: Command) -> None:
        if not command.was_requested:
            command.was_requested = True
            self.found = None

    def requested(self) -> list[Command]:
        """The commands and subcommands that were ever looked up, in table order. Only these have statistics."""
        found = self.found
        if found is None:
            found = []
            for command in self.by_name.values():
                if command.was_requested:
                    found.append(command)
                    found += [each for each in command.subcommands.values() if each.was_requested]
            self.found = found
        return found
