"""Sets of commands as bitmaps. A `set` of all commands takes 32 KB, and every ACL selector needs one."""

from __future__ import annotations

from collections.abc import Iterator
from typing import final

from mypy_extensions import i64

from gossamer.commands.table import Command


@final
class CommandSet:
    """An immutable set. `numbers` has each command's bit; a server's sets share it, and it only grows."""

    def __init__(self, numbers: dict[Command, int], mask: int) -> None:
        self.numbers: dict[Command, int] = numbers
        self.mask: int = mask
        # Testing a bit of the integer would allocate.
        self.bitmap: bytes = mask.to_bytes((mask.bit_length() + 7) // 8, "little")

    def __contains__(self, command: Command) -> bool:
        number: i64 = self.numbers.get(command, -1)
        if number < 0 or number >> 3 >= len(self.bitmap):
            return False
        byte: i64 = self.bitmap[number >> 3]
        return (byte >> (number & 7)) & 1 == 1

    def __eq__(self, other: object) -> bool:
        return isinstance(other, CommandSet) and self.mask == other.mask

    def __iter__(self) -> Iterator[Command]:
        return iter([command for command in self.numbers if command in self])

    def changed(self, commands: CommandSet, adds: bool) -> CommandSet:
        """This set with or without these commands."""
        return CommandSet(self.numbers, self.mask | commands.mask if adds else self.mask & ~commands.mask)
