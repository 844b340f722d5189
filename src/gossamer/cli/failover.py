"""Declares `gossamer failover`. The work is done in `ops/admin/failover/`."""

from __future__ import annotations

from typing import Final

from gossamer.cli.connection import DISCOVERY, TARGET_HELP, node_address, target_of
from gossamer.cli.options import Arguments, Means, Option, UsageError, flag
from gossamer.cli.session import WAIT, session_of
from gossamer.cli.subcommand import Subcommand, Writes
from gossamer.ops.admin.failover.plan import FailoverRequest
from gossamer.ops.admin.failover.runner import FAILOVER_COMMANDS, run_failover


def failover(arguments: Arguments) -> int:
    if arguments.allow_loss and not arguments.force:
        raise UsageError("--allow-loss needs --force")
    target = target_of(arguments, arguments.target, writes=True)
    request = FailoverRequest(
        node_address(arguments, arguments.to) if arguments.to else None,
        arguments.step_down,
        arguments.force,
        arguments.allow_loss,
    )
    return run_failover(session_of(arguments), target, request)


SUBCOMMANDS: Final = (
    Subcommand(
        "failover",
        "promote a replica without losing writes",
        failover,
        [
            Option("target", means=Means.SERVER, help=TARGET_HELP),
            Option(
                "--to",
                means=Means.SERVER,
                metavar="HOST:PORT",
                help="the replica to promote (default: the most up-to-date one)",
            ),
            flag(
                "--step-down",
                help="fail over only if TARGET is a primary, as before stopping it",
                not_with="--to",
            ),
            flag(
                "--force",
                help="replace a primary that is down or has lost data; unreplicated writes are lost",
            ),
            flag(
                "--allow-loss", help="with --force: do without votes, although silent servers may still run"
            ),
            WAIT,
        ],
        Writes.SERVERS,
        ["gossamer failover @orders --to 10.0.0.2:6379", "gossamer failover 10.0.0.1:7000 --step-down --yes"],
        if_interrupted="The roles may have changed. `gossamer doctor` shows them; if the failover is unfinished, "
        "run the same command again.",
        needs=f"{DISCOVERY} {FAILOVER_COMMANDS}",
        details="Works with plain replication, group-members, Sentinel and Cluster. The other replicas follow the new "
        "primary.",
    ),
)
