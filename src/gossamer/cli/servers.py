"""Declares the subcommands that run a server, for help and completion.

A server reads its own arguments, and takes any directive. The options here are the most common directives.
"""

from __future__ import annotations

from typing import Final, NoReturn

from gossamer.base.compat import COMPATS, REDIS_72
from gossamer.cli.options import Arguments, Option, flag
from gossamer.cli.subcommand import Subcommand, Writes


def started_by_main(arguments: Arguments) -> NoReturn:
    raise AssertionError("main.py starts a server without importing its declaration")


def directive(usage: str, help: str) -> Option:
    name, _, metavar = usage.partition(" ")
    return Option(name, metavar=metavar, help=help)


COMPAT: Final = directive(
    "--compat RELEASE", f"emulate {', '.join(each.name for each in COMPATS)} (default: {REDIS_72.name})"
)
PROCESS: Final = (
    directive("--bind ADDRESS...", "where to listen (default: every interface)"),
    directive("--requirepass PASSWORD", "the password of the user default"),
    directive("--daemonize yes|no", "run in the background"),
    directive("--pidfile FILE", "write the process ID here"),
    directive("--logfile FILE", "the log (default: standard output)"),
    flag("-v", "--version", help="print the version and the build mode"),
)
EXIT_STATUS: Final = "0 after a shutdown; 1 error"
SUBCOMMANDS: Final = (
    Subcommand(
        "serve",
        "start a server; accepts the files and arguments of redis-server",
        started_by_main,
        [
            Option(
                "file", nargs="?", help="a configuration file; changes at run time can be saved only there"
            ),
            directive("--port PORT", "the TCP port (default: 6379)"),
            directive("--dir DIRECTORY", "an existing directory for the data (default: the current one)"),
            directive(
                "--appendonly yes|no",
                "log every write. Snapshots are then not loaded, so for existing data see gossamer help backups",
            ),
            directive("--save SECONDS CHANGES", "when to write a snapshot; '' for never; repeatable"),
            directive("--maxmemory SIZE", "the memory limit, such as 3gb (default: none)"),
            directive("--maxmemory-policy POLICY", "which keys to evict at the limit (default: noeviction)"),
            directive(
                "--group-members LIST", "be one of these servers, which fail over without losing a write"
            ),
            directive("--replicaof HOST PORT", "be a replica, whose data is replaced by that server's"),
            directive("--masterauth PASSWORD", "the password of the primary"),
            directive("--cluster-enabled yes|no", "be a cluster node"),
            flag("--sentinel", help="be a Sentinel"),
            COMPAT,
            *PROCESS,
        ],
        Writes.NOTHING,
        [
            "gossamer serve",
            "gossamer serve /etc/redis/redis.conf --port 7000",
            "gossamer serve --dir data --appendonly yes --pidfile pid --logfile log --daemonize yes",
            "gossamer serve --group-members a:6379,b:6379,c:6379 --save '' --requirepass PASSWORD",
        ],
        usage="[FILE] [--DIRECTIVE VALUE...] [-]",
        details="Every directive of redis.conf is an option, and - reads more from standard input. Without a password, "
        "only local clients are accepted. Ctrl-C, SIGTERM and the command SHUTDOWN stop the server cleanly.",
        exit_status=EXIT_STATUS,
    ),
    Subcommand(
        "sentinel",
        "start a Sentinel, which promotes a replica when a primary is down",
        started_by_main,
        [
            Option("file", help="as for redis-sentinel; the Sentinel writes what it learns into it"),
            directive("--port PORT", "the TCP port (default: 26379)"),
            *PROCESS,
        ],
        Writes.NOTHING,
        ["gossamer sentinel /etc/redis/sentinel.conf", "gossamer sentinel sentinel.conf --port 26380"],
        usage="FILE [--DIRECTIVE VALUE...]",
        details='Run at least three, on separate machines. Each file needs a line such as "sentinel monitor mymaster '
        '10.0.0.1 6379 2": a name, the address of the primary, and how many Sentinels must agree that it is down. If '
        'the servers have a password, add "sentinel auth-pass mymaster PASSWORD". Restart one Sentinel at a time, '
        'and wait until the command "SENTINEL CKQUORUM mymaster" replies OK.',
        exit_status=EXIT_STATUS,
    ),
    Subcommand(
        "test-server",
        "start an empty server on a free local port, and print its address once it is ready",
        started_by_main,
        [flag("--json", help="print an object: url, host, port, pid, directory, log"), COMPAT],
        Writes.NOTHING,
        ["gossamer test-server", "gossamer test-server --json --compat valkey:8.0"],
        usage="[--json] [--DIRECTIVE VALUE...]",
        details="It exits with its parent process, and removes its files.",
        exit_status=EXIT_STATUS,
    ),
)
