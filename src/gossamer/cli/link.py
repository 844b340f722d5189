"""`gossamer link`: creates links under the program names that `roles.py` recognizes."""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import Final

from gossamer.cli import roles
from gossamer.cli.options import Arguments, Option, flag
from gossamer.cli.subcommand import Subcommand, Writes
from gossamer.ops.common.guard import check_change


def link(arguments: Arguments) -> None:
    directory = Path(arguments.directory)
    program = Path(sys.executable).parent / "gossamer"
    if not program.exists():
        raise OSError(f"{program} does not exist: install the package first")
    check_change(f"create links to {program} in {directory}")
    directory.mkdir(parents=True, exist_ok=True)
    for role in roles.SUBCOMMANDS:
        link_path = directory / f"{'valkey' if arguments.valkey else 'redis'}-{role}"
        if not link_path.is_symlink() or os.readlink(link_path) != str(program):
            link_path.symlink_to(program)
            print(link_path)


SUBCOMMANDS: Final = (
    Subcommand(
        "link",
        "create links named after the Redis programs, for software that looks for them",
        link,
        [
            Option("directory", help="where to create them"),
            flag("--valkey", help="name them valkey-server and so on; these emulate Valkey"),
        ],
        Writes.FILES,
        ["gossamer link ~/.local/bin"],
        details="The links are redis-server, redis-sentinel, redis-check-rdb, redis-check-aof and redis-cli. "
        "Existing files are never replaced.",
    ),
)
