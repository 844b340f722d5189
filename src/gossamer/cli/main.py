"""The `gossamer` command: finds the subcommand and hands it the rest of the line.

Owns: the list of subcommands, --version, --help.
Must not know: what a subcommand does. It imports nothing heavy, and only the subcommand that runs: a server
must start quickly.
"""

from __future__ import annotations

import errno
import gc
import importlib
import os
import sys
from collections.abc import Callable
from types import ModuleType
from typing import TYPE_CHECKING, Final

from gossamer.ops.common.console import drop_output

if TYPE_CHECKING:
    from gossamer.cli.subcommand import Subcommand

# Name -> its module in this package, and its summary. The module declares SUBCOMMANDS (see subcommand.py). It has
# a `main` too if it must accept the syntax of another program.
TOOLS: Final = {
    "cli": ("shell", "send commands to a server; accepts the options of redis-cli"),
    "stat": ("stat", "monitor servers in the terminal or a browser, or export Prometheus metrics"),
    "doctor": ("doctor", "find problems and risky settings, and suggest fixes"),
    "config": ("config", "get, set and compare the configuration of all servers of a system"),
    "keys": ("keys", "count, delete or expire keys by pattern on all primaries"),
    "failover": ("failover", "promote a replica without losing writes, in any topology"),
    "cluster": (
        "cluster",
        "create, check, fix and reshard clusters; accepts the options of redis-cli --cluster",
    ),
    "backup": ("backup", "make, list and verify scheduled or continuous backups"),
    "restore": ("restore", "restore a backup or copy a live system, with point-in-time recovery"),
    "rdb": ("rdb", "analyze memory use; export, convert, split, merge and diff snapshots"),
    "check-rdb": ("check", "check an RDB file, and salvage the keys of a damaged one"),
    "check-aof": ("check", "check an append-only file, and fix a truncated one"),
    "acl": ("acl", "print the least-privileged ACL user for a subcommand"),
    "link": ("link", "create links named redis-server, redis-cli and so on"),
}
# These take configuration directives instead of options.
SERVERS: Final = {
    "serve": "start a server; accepts the arguments of redis-server: [file.conf] [--directive value ...] [-]",
    "sentinel": "start a Sentinel; accepts the arguments of redis-sentinel: sentinel.conf [--directive value ...]",
    "test-server": "start an empty server for a test in any language; it exits with its parent process",
}


def main(argv: list[str] | None = None) -> int:
    """Run the command line and return the exit status. Output is flushed; if that fails, the user is told."""
    try:
        status = dispatch(argv)
        sys.stdout.flush()
        return status
    except KeyboardInterrupt:  # before a subcommand was loaded, which would say more
        return 130
    except BrokenPipeError:  # `gossamer --version | head`
        drop_output()
        return 141
    except OSError as error:
        if error.filename is not None or error.errno not in (errno.ENOSPC, errno.EDQUOT, errno.EIO):
            raise
        drop_output()
        print(f"gossamer: standard output: {error.strerror}", file=sys.stderr)
        return 1


def dispatch(argv: list[str] | None) -> int:
    """Run the subcommand that the command line names."""
    if argv is None and os.path.basename(sys.argv[0]) != "gossamer":
        status = play_role(sys.argv[0], sys.argv[1:])
        if status is not None:
            return status
    words = sys.argv[1:] if argv is None else argv
    first = words[0] if words else "--help"
    if first in ("--version", "-v"):
        print(version_text())
        return 0
    if first in ("--help", "-h", "help"):
        print(help_text())
        return 0
    if first == "serve" and "--sentinel" in words:
        first = "sentinel"
    subcommand = find(first)
    if subcommand is None:
        kind = "option" if first.startswith("-") else "subcommand"
        print(f"gossamer: no such {kind}: {first}\n\n{help_text()}", file=sys.stderr)
        return 2
    return subcommand(words[1:])


def play_role(program: str, words: list[str]) -> int | None:
    """Started as `redis-server` or similar: do what that program does. None for any other name."""
    from gossamer.cli.roles import role_of, version_line

    role = role_of(program)
    if role is None:
        return None
    name, compat = role
    if words and words[0] in ("--version", "-v"):
        print(version_line(program, words, compat))
        return 0
    if name == "serve" and "--sentinel" in words:
        name = "sentinel"
    if name == "serve":
        return load_server()(words, compat)
    if name == "sentinel":
        from gossamer.server.sentinel.main import run as run_sentinel

        return run_sentinel(words, compat)
    if name == "cli":
        from gossamer.cli.shell import cli

        return cli(words, "Valkey" if compat.is_valkey else "Redis")
    subcommand = find(name)
    return None if subcommand is None else subcommand(words)


def load_server() -> Callable[..., int]:
    """Import the server. The garbage collector waits meanwhile: it would walk the new modules again and again."""
    gc.disable()
    try:
        from gossamer.server.main import run
    finally:
        gc.freeze()
        gc.enable()
    return run


def find(name: str) -> Callable[[list[str]], int] | None:
    """The function behind a subcommand."""
    if name == "serve":
        return load_server()
    if name == "sentinel":
        from gossamer.server.sentinel.main import run as run_sentinel

        return run_sentinel
    if name == "check-rdb":
        from gossamer.cli.check import check_rdb

        return check_rdb
    if name == "check-aof":
        from gossamer.cli.check import check_aof

        return check_aof
    if name == "stat":
        from gossamer.cli.stat import stat

        return stat
    if name == "cli":
        from gossamer.cli.shell import cli

        return cli
    if name in ("failover", "config", "doctor", "keys", "acl"):
        from gossamer.cli import systems

        tools = (systems.failover, systems.config, systems.doctor, systems.keys, systems.acl)
        return next(tool for tool in tools if tool.__name__ == name)
    if name == "test-server":
        from gossamer.cli.test_server import test_server

        return test_server
    if name == "link":
        from gossamer.cli.roles import link

        return link
    if name not in TOOLS:
        return None
    from gossamer.cli.runner import run_tool

    return getattr(module_of(name), "main", lambda argv: run_tool(name, subcommands_of(name), argv))


def module_of(tool: str) -> ModuleType:
    return importlib.import_module(f"gossamer.cli.{TOOLS[tool][0]}")


def subcommands_of(tool: str) -> list[Subcommand]:
    return [each for each in module_of(tool).SUBCOMMANDS if each.name.split()[0] == tool]


def all_subcommands() -> dict[str, Subcommand]:
    """Every declaration, by name. This imports all tools."""
    return {each.name: each for tool in TOOLS for each in subcommands_of(tool)}


def version_text() -> str:
    """The version, the build mode, and which parts are compiled."""
    from gossamer import __version__
    from gossamer.base import build

    lines = [f"gossamer {__version__}"]
    if build.compiled():
        lines += ["compiled: yes", *(f"  {name}" for name in build.HOT_MODULES)]
    else:
        lines.append("compiled: no (interpreted)")
    lines.append(f"python {sys.version.split()[0]}")
    return "\n".join(lines)


def help_text() -> str:
    summaries = SERVERS | {name: summary for name, (_, summary) in TOOLS.items()}
    width = max(map(len, summaries))
    listed = "\n".join(f"  {name:{width}}  {text}" for name, text in summaries.items())
    return (
        "Usage: gossamer <subcommand> [arguments]\n\n"
        f"Subcommands:\n{listed}\n\n"
        "  gossamer <subcommand> --help  its options, with examples\n"
        "  gossamer --version            version and build mode\n"
        "  gossamer --help               this text"
    )
