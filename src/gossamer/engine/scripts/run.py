"""The state of the running script, and the flags that scripts declare in their shebang line.

Owns the script flags and their translation into command flags, which the server checks against its state. Must not
know how a script runs.
"""

from typing import Final, final

from mypy_extensions import i64, mypyc_attr

from gossamer.base.compat import Compat
from gossamer.base.errors import CommandError
from gossamer.base.quoting import split_arguments
from gossamer.commands.table import DENYOOM, STALE, WRITE
from gossamer.engine.client import Client
from gossamer.resp.errors import quoted

RUNNING_SCRIPTS: Final = frozenset((b"eval", b"eval_ro", b"evalsha", b"evalsha_ro", b"fcall", b"fcall_ro"))

# Script flags, from the shebang line.
NO_WRITES: Final = 1 << 0
ALLOW_OOM: Final = 1 << 1
ALLOW_STALE: Final = 1 << 2
NO_CLUSTER: Final = 1 << 3
ALLOW_CROSS_SLOT_KEYS: Final = 1 << 4
COMPATIBLE: Final = 1 << 5  # no shebang line: each command is checked on its own
FLAG_NAMES: Final = {
    b"no-writes": NO_WRITES,
    b"allow-oom": ALLOW_OOM,
    b"allow-stale": ALLOW_STALE,
    b"no-cluster": NO_CLUSTER,
    b"allow-cross-slot-keys": ALLOW_CROSS_SLOT_KEYS,
}

SLOT_UNKNOWN: Final = -2
REPLICATE_ALL: Final = 3  # TARGET_AOF | TARGET_REPLICAS of engine/interfaces.py


@final
@mypyc_attr(acyclic=True)
class ScriptRun:
    """The state of the script that is currently running."""

    def __init__(
        self,
        caller: Client,
        command: list[bytes],
        name: bytes,
        flags: i64,
        started_us: i64,
        is_function: bool,
    ) -> None:
        self.caller: Client = caller
        self.command: list[bytes] = command  # the request that started it
        self.name: bytes = name  # function name, or the script's SHA-1
        self.flags: i64 = flags
        self.started_us: i64 = started_us
        self.is_function: bool = is_function
        self.wrote: bool = False
        self.killed: bool = False
        self.is_slow: bool = False  # past busy-reply-threshold
        self.out_of_memory: bool = False  # memory was over the limit when it began
        self.replication: i64 = REPLICATE_ALL
        self.slot: i64 = SLOT_UNKNOWN  # cluster slot of its declared keys, or of the first key used

    def may_cross_slots(self) -> bool:
        """Whether different commands of the script may use different slots."""
        return self.flags & (COMPATIBLE | ALLOW_CROSS_SLOT_KEYS) != 0


def command_flags(script_bits: i64) -> i64:
    """Translate script flags into command flags; none for a script without a shebang line."""
    flags: i64 = 0
    if script_bits & ALLOW_STALE:
        flags |= STALE
    if script_bits & (COMPATIBLE | NO_WRITES) == 0:
        flags |= WRITE
        if script_bits & ALLOW_OOM == 0:
            flags |= DENYOOM
    return flags


def read_first_line(body: bytes, compat: Compat) -> tuple[i64, bytes]:
    """The flags in `#!lua flags=...`, and the text to compile. The newline is kept, to preserve line numbers."""
    if not body.startswith(b"#!"):
        return COMPATIBLE, body
    end = quoted(body).find(b"\n")
    if end == -1:
        raise CommandError(b"ERR Invalid script shebang")
    words = split_arguments(body[:end])
    if not words:
        raise CommandError(b"ERR Invalid engine in script shebang")
    if compat.pluggable_script_engines:
        if words[0].lower() != b"#!lua":
            raise CommandError(b"ERR Could not find scripting engine '" + words[0][2:] + b"'")
    elif words[0] != b"#!lua":
        raise CommandError(b"ERR Unexpected engine in script shebang: " + words[0])
    flags: i64 = 0
    for word in words[1:]:
        if not word.startswith(b"flags="):
            raise CommandError(b"ERR Unknown lua shebang option: " + word)
        for name in word.removeprefix(b"flags=").split(b","):
            if not name:
                continue
            flag = FLAG_NAMES.get(name)
            if flag is None:
                raise CommandError(b"ERR Unexpected flag in script shebang: " + name)
            flags |= flag
    return flags, body[end:]
