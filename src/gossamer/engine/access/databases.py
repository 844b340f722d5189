"""Which databases a request touches, for the rules `db=0,1`, `alldbs` and `resetdbs`."""

from typing import Final

from mypy_extensions import i64

from gossamer.base.numbers import is_int64, to_int64
from gossamer.commands.key_positions import has_keys
from gossamer.commands.table import Command

EVERY_DATABASE: Final = (
    b"flushall", b"cluster|flushslot", b"cluster|migrateslots", b"cluster|cancelslotmigrations", b"trimslots",
)  # fmt: skip


def database_positions(command: Command, argv: list[bytes]) -> list[int]:
    """Positions of the arguments that are database numbers."""
    name = command.full_name
    if name == b"select":
        return [1]
    if name == b"swapdb":
        return [1, 2]
    if name == b"move":
        return [2]
    if name == b"copy":
        return [at + 1 for at in range(3, len(argv) - 1) if argv[at].lower() == b"db"]
    return []


def uses_selected_database(command: Command) -> bool:
    if command.full_name == b"swapdb" or "pubsub" in command.all_categories:
        return False
    for category in command.all_categories:
        if category in ("keyspace", "read", "write"):
            return True
    return has_keys(command)


def database_number(word: bytes, count: i64) -> i64:
    """The database that an argument names; -1 if it is invalid (the command itself reports that error)."""
    number: i64 = to_int64(word) if is_int64(word) else -1
    return number if 0 <= number < count else -1


def first_denied_database(
    allowed: list[int], count: i64, selected: i64, command: Command, argv: list[bytes]
) -> i64:
    """Position of the first denied database argument; 0 if a denied database is used implicitly; -1 if allowed."""
    for position in database_positions(command, argv):
        number: i64 = database_number(argv[position], count) if position < len(argv) else -1
        if number >= 0 and number not in allowed:
            return position
    if command.full_name in EVERY_DATABASE:
        return -1 if len([each for each in allowed if each < count]) == count else 0
    return 0 if selected not in allowed and uses_selected_database(command) else -1
