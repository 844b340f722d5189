"""`gossamer` can be started under the names of Redis's and Valkey's programs, by links with these names.

A program that looks for `redis-server` runs what it finds, reads `--version`, and hands over redis-server's
arguments. Owns: which name selects which subcommand, and the version line.
"""

from __future__ import annotations

import os
import sys

from gossamer import __version__
from gossamer.system.defaults import default_compat, default_family

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Final

    from gossamer.base.compat import Compat

SUBCOMMANDS: Final = {
    "server": "serve",
    "sentinel": "sentinel",
    "check-rdb": "check-rdb",
    "check-aof": "check-aof",
    "cli": "cli",
}
# Discontinued programs, and the tools that replace them. `rdb` is the program of rdbtools.
LEGACY: Final = {"redis-trib.rb": "cluster", "redis-trib": "cluster", "redis-stat": "stat", "rdb": "rdb"}
FAMILIES: Final = {"gossamer": "redis", "redis": "redis", "valkey": "valkey"}


def role_of(program: str) -> tuple[str, Compat] | None:
    """The subcommand behind a name like `redis-server`, and the server that it emulates; None for other names."""
    from gossamer.base.compat import REDIS_72, VALKEY_80

    family, _, role = os.path.basename(program).partition("-")
    if family not in FAMILIES or role not in SUBCOMMANDS:
        return None
    return SUBCOMMANDS[role], default_compat(VALKEY_80 if family == "valkey" else REDIS_72)


def product_of_client(program: str) -> str | None:
    """`Redis` or `Valkey` for a name like `redis-cli`, else None. Unlike `role_of`, it loads no compiled module."""
    family, _, role = os.path.basename(program).partition("-")
    if family not in FAMILIES or role != "cli":
        return None
    return "Valkey" if default_family(FAMILIES[family]) == "valkey" else "Redis"


def version_line(program: str, words: list[str], compat: Compat) -> str:
    """What the program of that name prints for --version; `--compat NAME` selects the server to emulate."""
    from gossamer.base.compat import COMPATS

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
