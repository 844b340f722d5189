"""Finds the commands in an archive or an AOF that the temporary server of a replay (replay.py) does not have.

A source records a command under the name that `rename-command` gave it.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import cache
from typing import Final

from gossamer.modules.catalog import COMMANDS
from gossamer.ops.common.command_records import records
from gossamer.ops.data.dataset import key_text

# The commands that `Replay.interpret` translates or drops.
INTERPRETED: Final = frozenset(
    b"TRIMSLOTS SFLUSH CLUSTER RESTORE RESTORE-ASKING EXPIRE PEXPIRE SET SETEX PSETEX PING REPLCONF".split()
)


@cache
def known_names() -> frozenset[bytes]:
    names = [*(name.encode() for name in records()), *(command.name for command in COMMANDS)]
    return INTERPRETED.union(name.upper() for name in names)


def unknown_among(names: Iterable[bytes]) -> list[bytes]:
    return sorted(name for name in names if name not in known_names())


def remedy_for(names: Iterable[bytes]) -> str:
    """A message on how to replay unknown commands. Names are truncated, because a renamed command is a secret."""
    shown = ", ".join(key_text(name[:8]) + "..." * (len(name) > 8) for name in names)
    return (
        f"the stream has commands that Gossamer does not know ({shown}). If the source renames commands or loads "
        "modules, a restore needs a server that does the same: "
        "--replay-server 'redis-server --rename-command OLD NEW --loadmodule FILE'"
    )
