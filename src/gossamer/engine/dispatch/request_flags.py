"""A request's effective command flags: a script declares its own, and EXEC has those of its queued commands.

`admission.py` uses these flags to decide whether the request may run.

Invariant: the flags are checked against the server's state when the request runs; for a transaction, at EXEC rather
than when its commands were queued.
"""

from typing import Final

from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.commands.table import DENYOOM, LOADING, NO_ASYNC_LOADING, NOSCRIPT, STALE, WRITE, Command
from gossamer.engine.client import Client
from gossamer.engine.scripts.functions import Functions
from gossamer.engine.scripts.run import COMPATIBLE, NO_WRITES, RUNNING_SCRIPTS, command_flags, read_first_line

ANY_COMMAND_FLAGS: Final = WRITE | DENYOOM | NO_ASYNC_LOADING  # a transaction has these if any command does
ALL_COMMANDS_FLAGS: Final = STALE | LOADING
MAY_REPLICATE: Final = frozenset((b"publish", b"spublish", b"pfcount", b"eval", b"evalsha", b"fcall"))


def request_flags(functions: Functions, client: Client, command: Command, argv: list[bytes]) -> i64:
    """The effective flags of a command for this request."""
    flags: i64 = command.flags
    if not flags & NOSCRIPT:  # scripts and EXEC have this flag
        return flags
    if command.name in RUNNING_SCRIPTS:
        script_bits: i64 = script_flags(functions, command, argv)
        if script_bits & COMPATIBLE == 0:
            flags = flags & ~(STALE | DENYOOM | WRITE) | command_flags(script_bits)
    elif client.queued is not None and command.name == b"exec":
        flags |= client.queued_flags & ANY_COMMAND_FLAGS
        flags &= ~(client.queued_missing_flags & ALL_COMMANDS_FLAGS)
    return flags


def script_flags(functions: Functions, command: Command, argv: list[bytes]) -> i64:
    """The flags in a script's shebang line; COMPATIBLE if it has none or the script is unknown."""
    if command.name in (b"fcall", b"fcall_ro"):
        function = functions.functions.get(argv[1].lower())
        return i64(COMPATIBLE) if function is None else function.flags
    if command.name in (b"evalsha", b"evalsha_ro"):
        script = functions.scripts.known.get(argv[1].lower())
        return i64(COMPATIBLE) if script is None else script.flags
    try:
        return read_first_line(argv[1], functions.scripts.limits.compat)[0]
    except CommandError:
        return COMPATIBLE  # the error is reported when it runs


def may_write(functions: Functions, command: Command, argv: list[bytes]) -> bool:
    """Whether a request may write, or propagate anything. A script may, unless it has the flag `no-writes`."""
    if command.flags & WRITE:
        return True
    if command.name not in RUNNING_SCRIPTS:
        return command.name in MAY_REPLICATE
    return command.name in MAY_REPLICATE and script_flags(functions, command, argv) & NO_WRITES == 0
