"""`gossamer` can be started under the names of Redis's and Valkey's programs, by links with these names.

A program that looks for `redis-server` runs what it finds, reads `--version`, and hands over redis-server's arguments.
Owns: which name stands for which subcommand, the version line, `gossamer link`.
"""

import os
import sys
from typing import Final

from gossamer import __version__
from gossamer.base.compat import COMPATS, REDIS_72, VALKEY_80, Compat

SUBCOMMANDS: Final = {
    "server": "serve",
    "sentinel": "sentinel",
    "check-rdb": "check-rdb",
    "check-aof": "check-aof",
    "cli": "cli",
}
OTHERS: Final = {"rdb": "rdb", "redis-trib.rb": "cluster", "redis-trib": "cluster"}
FAMILIES: Final = {"gossamer": REDIS_72, "redis": REDIS_72, "valkey": VALKEY_80}

LINK_HELP: Final = """Usage: gossamer link [--valkey] DIRECTORY

Makes links in DIRECTORY with the names of Redis's programs, for programs that look for these: redis-server,
redis-sentinel, redis-check-rdb, redis-check-aof, redis-cli. With --valkey they are called valkey-server and so on,
and answer as Valkey where nothing else is asked for. What is there and is no such link stays, and is an error."""


def role_of(program: str) -> tuple[str, Compat] | None:
    """The subcommand behind a name like `redis-server`, and the server it answers as; None for other names.

    `rdb` is the program of rdbtools, and `redis-trib.rb` the tool of old clusters. `gossamer link` makes no
    links with these two names: the original programs may be installed too.
    """
    if os.path.basename(program) in OTHERS:
        return OTHERS[os.path.basename(program)], REDIS_72
    family, _, role = os.path.basename(program).partition("-")
    if family not in FAMILIES or role not in SUBCOMMANDS:
        return None
    return SUBCOMMANDS[role], FAMILIES[family]


def version_line(program: str, words: list[str], compat: Compat) -> str:
    """What the program of that name prints for --version; `--compat NAME` selects the server to answer as."""
    for at, word in enumerate(words[:-1]):
        for each in COMPATS:
            if word == "--compat" and words[at + 1] == each.name:
                compat = each
    if os.path.basename(program).endswith("-cli"):
        return f"{os.path.basename(program)} {compat.version.decode()} (gossamer {__version__})"
    bits = 64 if sys.maxsize > 1 << 32 else 32
    name = f"{compat.server.decode().capitalize()} server"
    if "-check-" in os.path.basename(program):
        name = os.path.basename(program)
    return (
        f"{name} v={compat.version.decode()} sha=00000000:0 malloc=cpython-{sys.version.split()[0]} "
        f"bits={bits} build=gossamer-{__version__}"
    )


def link(words: list[str]) -> int:
    """Run `gossamer link`. Returns the exit status."""
    from pathlib import Path  # every server imports this module, and would pay 5 ms for it

    if "--help" in words or "-h" in words or len([word for word in words if word != "--valkey"]) != 1:
        print(LINK_HELP)
        return 0 if "--help" in words or "-h" in words else 2
    directory = Path(next(word for word in words if word != "--valkey"))
    program = Path(sys.executable).parent / "gossamer"
    if not program.exists():
        print(f"gossamer link: {program} is not there: install the package first", file=sys.stderr)
        return 1
    family = "valkey" if "--valkey" in words else "redis"
    try:
        directory.mkdir(parents=True, exist_ok=True)
        for role in SUBCOMMANDS:
            place = directory / f"{family}-{role}"
            if place.is_symlink() and os.readlink(place) == str(program):
                continue
            place.symlink_to(program)
            print(place)
    except OSError as error:
        print(f"gossamer link: {error}", file=sys.stderr)
        return 1
    return 0
