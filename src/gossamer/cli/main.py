"""The `gossamer` command: finds the subcommand and hands it the rest of the line.

Owns: the list of subcommands, --version, --help.
Must not know: what a subcommand does. It imports nothing heavy, and only the subcommand that runs: a server
must start quickly.
"""

import errno
import gc
import os
import sys
from collections.abc import Callable
from typing import Final

from gossamer.ops.common.console import drop_output

SERVE_HELP: Final = "start a server; takes what redis-server takes: [file.conf] [--directive value ...] [-]"

SENTINEL_HELP: Final = (
    "start a Sentinel; takes what redis-sentinel takes: sentinel.conf [--directive value ...]"
)

CHECK_RDB_HELP: Final = "say what an RDB file holds, or what is wrong with it, where, and what is left"
CHECK_AOF_HELP: Final = "the same for an append only file, its manifest or its directory; repair a torn end"
RDB_HELP: Final = (
    "say what fills the memory: of snapshots, live servers and clusters; convert, split, merge, compare"
)
CLUSTER_HELP: Final = "create, check, mend, reshard and grow clusters; takes what redis-cli --cluster takes"
STAT_HELP: Final = (
    "watch servers live, from one address on: in the terminal, the browser, as lines, for Prometheus"
)
BACKUP_HELP: Final = (
    "save servers and clusters off-site, on any night or write by write; prove that it can be restored"
)
RESTORE_HELP: Final = "bring a backup back: into any server or cluster, as of any second, or only some keys"
CLI_HELP: Final = "talk to a server; takes what redis-cli takes, and helps at a terminal"
FAILOVER_HELP: Final = "make another server the primary, in any topology, without losing a write"
CONFIG_HELP: Final = "get, set and compare the configuration of all servers of a system"
DOCTOR_HELP: Final = "say what is wrong with servers, or will be one day, and what helps"
KEYS_HELP: Final = "count, delete or expire the keys of a pattern on all primaries"
ACL_HELP: Final = "print the smallest user that a tool needs"
TEST_SERVER_HELP: Final = (
    "an empty server for a test, of any language: prints where it is, ends with who started it"
)
LINK_HELP: Final = "make links named redis-server and so on, for programs that look for these"

SUBCOMMANDS: Final = (
    ("serve", SERVE_HELP),
    ("sentinel", SENTINEL_HELP),
    ("check-rdb", CHECK_RDB_HELP),
    ("check-aof", CHECK_AOF_HELP),
    ("rdb", RDB_HELP),
    ("cluster", CLUSTER_HELP),
    ("stat", STAT_HELP),
    ("backup", BACKUP_HELP),
    ("restore", RESTORE_HELP),
    ("failover", FAILOVER_HELP),
    ("config", CONFIG_HELP),
    ("doctor", DOCTOR_HELP),
    ("keys", KEYS_HELP),
    ("acl", ACL_HELP),
    ("cli", CLI_HELP),
    ("test-server", TEST_SERVER_HELP),
    ("link", LINK_HELP),
)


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
    if name == "rdb":
        from gossamer.cli.rdb import rdb

        return rdb
    if name == "cluster":
        from gossamer.cli.cluster import cluster

        return cluster
    if name == "stat":
        from gossamer.cli.stat import stat

        return stat
    if name in ("backup", "restore"):
        from gossamer.cli import backup

        return backup.backup if name == "backup" else backup.restore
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
    return None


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
    width = max(len(name) for name, _ in SUBCOMMANDS)
    listed = "\n".join(f"  {name:{width}}  {text}" for name, text in SUBCOMMANDS)
    return (
        "Usage: gossamer <subcommand> [arguments]\n\n"
        f"Subcommands:\n{listed}\n\n"
        "  gossamer <subcommand> --help  what a subcommand takes\n"
        "  gossamer --version            version and build mode\n"
        "  gossamer --help               this text"
    )
