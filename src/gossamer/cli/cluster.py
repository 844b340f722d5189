"""Declares the subcommands of `gossamer cluster`. The work is done in `ops/cluster/`.

Each function reads the positional arguments and returns a `Job`, the function that runs the subcommand. The options are
in `cluster_options.py`, and the syntax of redis-cli --cluster in `cluster_syntax.py`.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

from gossamer.cli import cluster_options as option
from gossamer.cli.backup import SCAN_COMMANDS
from gossamer.cli.cluster_syntax import WRONG_NUMBER, Line, run_cluster
from gossamer.cli.connection import (
    DEFAULT_TARGET,
    DISCOVERY,
    FIND_SENTINELS,
    READ_SNAPSHOT,
    ask_password,
    checked_word,
    node_name,
)
from gossamer.cli.options import Arguments, Option
from gossamer.cli.restore import WRITE_COMMANDS
from gossamer.cli.session import WAIT, Job, fields_of
from gossamer.cli.subcommand import REPEAT, Subcommand, Writes
from gossamer.ops.common import runtime
from gossamer.ops.common.errors import ErrorCause
from gossamer.ops.common.session import Session, Stop
from gossamer.ops.common.targets import Access, target_of_text

CHECKS: Final = f"{DISCOVERY} cluster|info time"
CHANGES: Final = (
    "info time dbsize select scan dump type restore restore-asking asking migrate memory|usage function|dump "
    "function|list function|restore function|load exists del watch unwatch multi exec pexpiretime pttl "
    "client|pause client|unpause command|info config|get config|set config|rewrite bgsave save bgrewriteaof "
    "cluster"
)


def main(argv: list[str]) -> int:
    return run_cluster(SUBCOMMANDS, argv)


def create(line: Line) -> Job:
    from gossamer.ops.cluster.create import CreateOptions, run_create

    line.options.seeds = [address for word in line.exactly(-1) for address in line.parse_addresses(word)]
    return lambda session: run_create(session, fields_of(CreateOptions, line.arguments))


def add_node(line: Line) -> Job:
    from gossamer.ops.cluster.members import run_add_node

    line.options.seeds = [line.parse_addresses(word)[0] for word in line.exactly(2)]
    return lambda session: run_add_node(session, line.arguments.as_replica, line.arguments.primary_id)


def forget(line: Line) -> Job:
    from gossamer.ops.cluster.members import run_forget

    node_ids = [word for word in line.rest if len(word) == 40 and word.isalnum()]
    line.rest = [word for word in line.rest if word not in node_ids] or [DEFAULT_TARGET]
    line.read_seed()
    given = line.arguments
    if not node_ids and not line.rest and not given.dead:
        raise Stop(
            f"{WRONG_NUMBER}: name a running node, then the nodes to forget or --dead",
            to_stderr=True,
            cause=ErrorCause.USAGE,
        )
    names = [*node_ids, *(node_name(given, word) for word in line.rest)]
    return lambda session: run_forget(session, names, given.dead, given.watch_s)


def join(line: Line) -> Job:
    from gossamer.ops.cluster.agent import JoinOptions, run_join
    from gossamer.ops.cluster.dns_lookup import Lookup
    from gossamer.ops.cluster.steps import DesiredLayout

    line.exactly(0)
    given = line.arguments
    wanted = DesiredLayout(given.shards, given.replicas, given.scales_in, given.grace_s)
    once = given.once or given.dry_run
    joining = JoinOptions(Lookup(given.dns, given.resolver), wanted, once, given.interval_s, line.migration())
    if not once:
        runtime.handle_signals(["SIGTERM"], sys.exit)  # PID 1 of a container has no default handler
    return lambda session: run_join(session, joining)


def up(line: Line) -> Job:
    from gossamer.ops.cluster.create import CreateOptions
    from gossamer.ops.cluster.local import run_up

    line.exactly(0)
    given = line.arguments
    layout = fields_of(CreateOptions, given)
    return lambda session: run_up(session, layout, Path(given.dir), given.shards, given.port, given.server)


def down(line: Line) -> Job:
    from gossamer.ops.cluster.local import run_down

    line.exactly(0)
    return lambda session: run_down(session, Path(line.arguments.dir))


def check(line: Line) -> Job:
    from gossamer.ops.cluster.check import run_check

    line.after_seed(0)
    return lambda session: run_check(session, line.arguments.search_multiple_owners)


def info(line: Line) -> Job:
    from gossamer.ops.cluster.check import run_info

    line.after_seed(0)
    return run_info


def fix(line: Line) -> Job:
    from gossamer.ops.cluster.fix import run_fix

    line.after_seed(0)
    given = line.arguments
    return lambda session: run_fix(
        session, line.migration(), given.search_multiple_owners, given.fix_unreachable
    )


def reshard(line: Line) -> Job:
    from gossamer.ops.cluster.reshard import run_reshard

    line.after_seed(0)
    given = line.arguments
    return lambda session: run_reshard(
        session, line.migration(), given.sources, given.to, given.slots, given.ranges or ()
    )


def rebalance(line: Line) -> Job:
    from gossamer.ops.cluster.rebalance import RebalanceOptions, run_rebalance

    line.after_seed(0)
    return lambda session: run_rebalance(
        session, line.migration(), fields_of(RebalanceOptions, line.arguments)
    )


def del_node(line: Line) -> Job:
    from gossamer.ops.cluster.members import run_del_node

    node_id = line.after_seed(1)[0]
    return lambda session: run_del_node(session, node_id, "stops_removed_node" in line.arguments)


def move(line: Line) -> Job:
    from gossamer.ops.cluster.replace_nodes import run_move

    line.rest = line.rest or [DEFAULT_TARGET]
    line.after_seed(0)
    addresses = [address for word in line.arguments.new_nodes for address in line.parse_addresses(word)]
    return lambda session: run_move(session, addresses)


def rolling(line: Line) -> Job:
    from gossamer.ops.cluster.rolling import run_rolling

    line.after_seed(0)
    given = line.arguments
    return lambda session: run_rolling(session, given.restart_command, given.allows_loss, given.min_uptime_s)


def call(line: Line) -> Job:
    from gossamer.ops.cluster.data import run_call

    line.writes = False  # the called command may be a read; the connection checks that
    words = line.after_seed(-1)
    return lambda session: run_call(session, words, line.arguments.only)


def set_timeout(line: Line) -> Job:
    from gossamer.ops.cluster.data import run_set_timeout

    text = line.after_seed(1)[0]
    timeout_ms = int(text) if text.isascii() and text.isdigit() and len(text) < 12 else 0
    return lambda session: run_set_timeout(session, timeout_ms)


def import_keys(line: Line) -> Job:
    from gossamer.ops.cluster.importing import run_import

    line.after_seed(0)
    given = line.arguments
    if not given.source:
        raise Stop("[ERR] Option '--cluster-from' is required for subcommand 'import'.", to_stderr=True)
    password = ask_password("Please input source's password: ") if given.from_askpass else given.from_pass
    source = target_of_text(checked_word(given, given.source), Access(given.from_user, password))
    if given.timeout_ms is not None:
        given.warn("--timeout has no effect with cluster import, which does not use MIGRATE")
    return lambda session: run_import(session, source, given.copy, given.replace)


def backup(line: Line) -> Job:
    from gossamer.ops.cluster.data import run_backup

    directory = Path(line.after_seed(1)[0])
    return lambda session: run_backup(session, directory)


def where(line: Line) -> Job:
    from gossamer.ops.cluster.data import run_where

    keys = line.after_seed(-1)
    return lambda session: run_where(session, keys)


def declare(
    usage: str,
    summary: str,
    job_of: Callable[[Line], Job],
    options: Sequence[Option],
    example: str,
    writes: Writes = Writes.SERVERS,
    needs: str = CHANGES,
    if_interrupted: str = REPEAT,
    is_alias: bool = False,
) -> Subcommand:
    """Declare a subcommand. `usage` is its name and positional arguments; `example` is what follows the name."""
    name, _, positionals = usage.partition(" ")

    def run(arguments: Arguments) -> int:
        line = Line(arguments)
        return job_of(line)(Session(line.options))

    shared = [option.DRY_RUN, option.VALKEY] if writes else [option.VALKEY]
    return Subcommand(
        f"cluster {name}",
        summary,
        run,
        [*options, *shared],
        writes,
        [f"gossamer cluster {name} {example}"],
        needs=needs,
        usage=positionals,
        exit_status="0 success; 1 error",
        usage_status=1,
        has_redis_cli_errors=True,
        if_interrupted=if_interrupted,
        is_alias=is_alias,
    )


SUBCOMMANDS: Final = (
    declare(
        "check HOST:PORT",
        "check slot coverage and that all nodes agree",
        check,
        [option.MULTIPLE_OWNERS],
        "10.0.0.1:7000",
        Writes.NOTHING,
        f"{CHECKS} cluster|countkeysinslot",
    ),
    declare(
        "info HOST:PORT",
        "show the keys, slots and replicas of each primary",
        info,
        [],
        "10.0.0.1:7000 --json",
        Writes.NOTHING,
        DISCOVERY,
    ),
    declare(
        "where HOST:PORT KEY...",
        "show the slot, primary and replicas of keys",
        where,
        [],
        "10.0.0.1:7000 user:42",
        Writes.NOTHING,
        DISCOVERY,
    ),
    declare(
        "create HOST:PORT...",
        "create a cluster from empty nodes",
        create,
        [option.REPLICAS, option.DURABILITY, option.ZONES, WAIT, option.JOURNAL],
        "10.0.0.1:7000 10.0.0.2:7000 10.0.0.3:7000",
    ),
    declare(
        "join --dns NAME[:PORT]",
        "keep all nodes behind a DNS name in one cluster",
        join,
        [*option.JOIN, WAIT, *option.MIGRATION],
        "--dns redis-nodes:6379 --shards 3 --replicas 1",
        needs=f"{CHANGES} client|setname client|list",
    ),
    declare(
        "add-node NEW:PORT HOST:PORT",
        "add an empty node",
        add_node,
        [*option.ADD_NODE, WAIT, option.JOURNAL],
        "10.0.0.4:7000 10.0.0.1:7000 --replica",
    ),
    declare(
        "del-node HOST:PORT ID",
        "remove and reset a node that has no slots",
        del_node,
        [WAIT, option.JOURNAL],
        "10.0.0.1:7000 $NODE_ID",
    ),
    declare(
        "forget [HOST:PORT] [ID|DEAD:PORT...]",
        "make all nodes forget dead nodes",
        forget,
        [*option.FORGET, option.JOURNAL],
        "10.0.0.1:7000 --dead",
    ),
    declare(
        "reshard HOST:PORT",
        "move slots to a primary",
        reshard,
        [*option.RESHARD, *option.MIGRATION],
        "10.0.0.1:7000 --from all --to $NODE_ID --slots 1000",
    ),
    declare(
        "rebalance HOST:PORT",
        "even out slots, keys, memory or CPU load",
        rebalance,
        [*option.REBALANCE, *option.MIGRATION],
        "10.0.0.1:7000 --use-empty-primaries --dry-run",
    ),
    declare(
        "fix HOST:PORT",
        "fix open and uncovered slots",
        fix,
        [option.MULTIPLE_OWNERS, option.FIX_UNREACHABLE, *option.MIGRATION],
        "10.0.0.1:7000 --dry-run",
    ),
    declare(
        "rolling HOST:PORT --restart-command COMMAND",
        "restart all nodes, one at a time",
        rolling,
        [option.RESTART_COMMAND, option.MIN_UPTIME, option.ALLOW_LOSS, WAIT, option.JOURNAL],
        "10.0.0.1:7000 --restart-command 'ssh {host} systemctl restart redis'",
        Writes.SERVERS | Writes.PROCESSES,
        needs=f"{CHANGES} client|list",
    ),
    declare(
        "move HOST:PORT --to NEW:PORT...",
        "replace all nodes with new ones, without downtime",
        move,
        [option.NEW_NODES, WAIT, option.JOURNAL],
        "10.0.0.1:7000 --to 10.0.1.1:7000 10.0.1.2:7000 10.0.1.3:7000",
        needs=f"{CHANGES} client|list",
    ),
    declare(
        "call HOST:PORT COMMAND...",
        "run a command on all nodes",
        call,
        option.CALL,
        "--only-primaries 10.0.0.1:7000 DBSIZE",
        needs=DISCOVERY,
        if_interrupted="The command has run on the nodes that have answered, and perhaps on the next one.",
    ),
    declare(
        "set-timeout HOST:PORT MILLISECONDS",
        "set cluster-node-timeout on all nodes",
        set_timeout,
        [],
        "10.0.0.1:7000 5000",
        needs=f"{DISCOVERY} config|set config|rewrite acl|users",
        is_alias=True,
    ),
    declare(
        "import HOST:PORT --from HOST:PORT",
        "move or copy a standalone server's keys into the cluster",
        import_keys,
        [*option.IMPORT, option.REPLACE, option.TIMEOUT],
        "10.0.0.1:7000 --from 10.0.0.9:6379 --copy",
        needs=f"{CHANGES} {SCAN_COMMANDS} {READ_SNAPSHOT} {WRITE_COMMANDS} watch multi exec {FIND_SENTINELS}",
        is_alias=True,
    ),
    declare(
        "backup HOST:PORT DIRECTORY",
        "save an RDB file of each primary",
        backup,
        [],
        "10.0.0.1:7000 /var/backups/cluster",
        Writes.FILES,
        f"{CHECKS} {READ_SNAPSHOT}",
        is_alias=True,
    ),
    declare(
        "up",
        "start a local cluster",
        up,
        [*option.UP, option.ZONES, WAIT, option.JOURNAL],
        "--shards 3 --replicas 1",
        Writes.SERVERS | Writes.FILES | Writes.PROCESSES,
        "",
    ),
    declare(
        "down",
        "stop a local cluster, and keep its data",
        down,
        [option.DIRECTORY],
        "--dir data/cluster",
        Writes.SERVERS | Writes.PROCESSES,
        "",
    ),
)
