"""The list of subcommands. Each is imported only when it is asked for: a server must start quickly."""

from __future__ import annotations

TYPE_CHECKING = False
if TYPE_CHECKING:
    from types import ModuleType
    from typing import Final

    from gossamer.cli.subcommand import Subcommand

# Name -> its module in this package, and its summary. The module declares SUBCOMMANDS (see subcommand.py). It has
# a `main` too if it must accept the syntax of another program.
TOOLS: Final = {
    "cli": ("shell", "send commands to a server; accepts the options of redis-cli"),
    "stat": ("stat", "monitor servers in the terminal or a browser, or export Prometheus metrics"),
    "browse": ("browse", "view and repair the data of a server, a file or a backup in a web browser"),
    "doctor": ("doctor", "find problems and risky settings, and suggest fixes"),
    "config": ("config", "get, set and compare the configuration of all servers of a system"),
    "keys": ("keys", "count, delete or expire keys by pattern on all primaries"),
    "failover": ("failover", "promote a replica without losing writes, in any topology"),
    "quorum": ("quorum", "show, change, recover and clone groups and shards with durability quorum"),
    "cluster": (
        "cluster",
        "create, check, fix and reshard clusters; accepts the options of redis-cli --cluster",
    ),
    "backup": ("backup", "make, list and verify scheduled or continuous backups"),
    "restore": ("restore", "restore a backup or copy a live system, with point-in-time recovery"),
    "standby": ("standby", "keep a second site ready to serve; switch over, or promote it after a disaster"),
    "compare": ("compare", "compare the data of two servers, clusters, RDB files or backups"),
    "rdb": ("rdb", "analyze memory use; export, convert, split, merge and diff snapshots"),
    "check-rdb": ("check", "check an RDB file, and salvage the keys of a damaged one"),
    "check-aof": ("check", "check an append-only file, and fix a truncated one"),
    "acl": ("acl", "print the least-privileged ACL user for a subcommand"),
    "link": ("link", "create links named redis-server, redis-cli, redis-trib.rb and so on"),
    "completion": ("installing", "print the completion script for bash, zsh or fish"),
    "man": ("installing", "write the man pages"),
}
# These run servers. Unlike the tools, they take no address of a server to work on.
SERVERS: Final = {
    "serve": ("servers", "start a server; accepts the files and arguments of redis-server"),
    "sentinel": ("servers", "start a Sentinel; accepts the files and arguments of redis-sentinel"),
    "test-server": (
        "servers",
        "start an empty server for a test in any language; it exits with its parent process",
    ),
    "pod": ("pod", "the main process of a Kubernetes pod: a server, a Sentinel or a cluster's agent"),
}
COMMANDS: Final = SERVERS | TOOLS


def module_of(tool: str) -> ModuleType:
    import importlib

    return importlib.import_module(f"gossamer.cli.{COMMANDS[tool][0]}")


def subcommands_of(tool: str) -> list[Subcommand]:
    return [each for each in module_of(tool).SUBCOMMANDS if each.name.split()[0] == tool]


def listed_subcommands(tool: str) -> list[Subcommand]:
    """The subcommands that the help offers below a tool, without what the tool itself does."""
    return [each for each in subcommands_of(tool) if each.name != tool and not each.is_alias]


def all_subcommands() -> dict[str, Subcommand]:
    """The declarations of the tools, by name. This imports all tools."""
    return {each.name: each for tool in TOOLS for each in subcommands_of(tool)}
