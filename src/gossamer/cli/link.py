"""`gossamer link`: creates links under the program names that `roles.py` recognizes."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from gossamer.cli import roles
from gossamer.cli.options import Arguments, Option, flag
from gossamer.cli.subcommand import Subcommand, Writes
from gossamer.ops.common.guard import check_change
from gossamer.system.programs import installed_command, link_program


def link(arguments: Arguments) -> None:
    directory = Path(arguments.directory)
    program = installed_command("gossamer")
    if not program.exists():
        raise OSError(f"{program} does not exist: install the package first")
    check_change(f"create links to {program} in {directory}")
    directory.mkdir(parents=True, exist_ok=True)
    links: list[str] = []
    arguments.outcome.document.update(program=str(program), links=links)
    family = "valkey" if arguments.valkey else "redis"
    names = [f"{family}-{role}" for role in roles.SUBCOMMANDS]
    taken: list[str] = []
    for name in [*names, *roles.LEGACY] if arguments.legacy else names:
        link_path = directory / f"{name}{program.suffix}"
        try:
            if link_program(program, link_path):
                links.append(str(link_path))
                print(link_path)
        except FileExistsError:
            taken.append(link_path.name)
    if taken:
        raise OSError(
            f"{directory} has other files with these names, which were not replaced: {', '.join(taken)}. "
            "Remove them, or choose another directory and put it first on PATH"
        )


SUBCOMMANDS: Final = (
    Subcommand(
        "link",
        "create links named after the Redis programs, for software that looks for them",
        link,
        [
            Option("directory", help="where to create them"),
            flag("--valkey", help="name them valkey-server and so on; these emulate Valkey"),
            flag("--legacy", help=f"also create {', '.join(roles.LEGACY)}, for old runbooks"),
        ],
        Writes.FILES,
        ["gossamer link ~/.local/bin", "gossamer link ~/.local/bin --legacy"],
        details="The links are redis-server, redis-sentinel, redis-check-rdb, redis-check-aof and redis-cli. "
        "Existing files are never replaced. On Windows they are copies of the launcher gossamer.exe.",
    ),
)
