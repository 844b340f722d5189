"""Declares the subcommands of `gossamer quorum`. The work is done in `ops/admin/quorum.py`."""

from __future__ import annotations

from typing import Final

from gossamer.cli.connection import DISCOVERY, TARGET_HELP, node_address, node_name, target_of
from gossamer.cli.options import Arguments, Means, Option, flag
from gossamer.cli.session import WAIT, session_of
from gossamer.cli.subcommand import Subcommand, Writes
from gossamer.ops.admin.quorum import run_add, run_force, run_remove, run_status


def status(arguments: Arguments) -> int:
    target = target_of(arguments, arguments.target)
    return run_status(session_of(arguments), target)


def add(arguments: Arguments) -> int:
    target = target_of(arguments, arguments.target, writes=True)
    address = node_address(arguments, arguments.member)
    return run_add(session_of(arguments), target, address)


def remove(arguments: Arguments) -> int:
    target = target_of(arguments, arguments.target, writes=True)
    return run_remove(session_of(arguments), target, node_name(arguments, arguments.member))


def force(arguments: Arguments) -> int:
    target = target_of(arguments, arguments.target, writes=True)
    return run_force(session_of(arguments), target)


def clone(arguments: Arguments) -> int:
    from gossamer.ops.admin.clone import run_clone

    return run_clone(session_of(arguments), arguments.directories, arguments.keep_settings)


TARGET: Final = Option("target", means=Means.SERVER, help=TARGET_HELP)
SUBCOMMANDS: Final = (
    Subcommand(
        "quorum status",
        "show the members, term and commit lag of each shard",
        status,
        [TARGET],
        Writes.NOTHING,
        ["gossamer quorum status @orders"],
        needs=DISCOVERY,
        exit_status="0 all members are online; 1 error; 2 usage error; 3 a shard lacks members or does not serve",
    ),
    Subcommand(
        "quorum add",
        "add a running, empty server to a group with group-members",
        add,
        [
            TARGET,
            Option("member", means=Means.SERVER, help="its HOST:PORT, as the other members reach it"),
            WAIT,
        ],
        Writes.SERVERS,
        ["gossamer quorum add @orders 10.0.0.4:6379"],
        needs=f"{DISCOVERY} config|get config|set config|rewrite",
        details="Sets group-members on every member and on the new one, and waits until it confirms writes.",
    ),
    Subcommand(
        "quorum remove",
        "remove a member that was stopped for good",
        remove,
        [
            TARGET,
            Option("member", means=Means.SERVER, help="its HOST:PORT or ID, as `quorum status` shows them"),
            WAIT,
        ],
        Writes.SERVERS,
        ["gossamer quorum remove @orders 10.0.0.4:6379"],
        needs=f"{DISCOVERY} replconf replicaof config|set config|rewrite",
    ),
    Subcommand(
        "quorum force",
        "continue with the survivors when a majority is gone for good",
        force,
        [TARGET, WAIT],
        Writes.SERVERS,
        ["gossamer quorum force 10.0.0.3:6379 --dry-run"],
        needs=f"{DISCOVERY} replconf replicaof config|rewrite cluster|failover",
        details="Acknowledged writes that only the missing members had are lost. Those members must stay down.",
    ),
    Subcommand(
        "quorum clone",
        "prepare copies of members' directories to start a new group",
        clone,
        [
            Option("directories", metavar="DIR", nargs="+", help="a copy of a member's data directory"),
            flag(
                "--keep-settings",
                help="keep the group's users, passwords, shared settings and scripts, as when it moves",
            ),
        ],
        Writes.FILES,
        [
            "gossamer quorum clone /var/lib/gossamer",
            "gossamer quorum clone /var/lib/gossamer --keep-settings",
        ],
        details="Run it on every copy before you start a server there. It verifies and keeps the data, and removes the "
        "original's ID and member key. The new group takes the data of the most recent copy. Without "
        "--keep-settings, it has only the users, passwords and settings in its own configuration files.",
    ),
)
