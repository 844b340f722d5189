"""The options of `gossamer cluster`, under the names of redis-cli, valkey-cli and redis-trib.rb.

redis-cli accepts every option with every subcommand. Here a subcommand that writes refuses the options
of other subcommands: ignoring `--slots 10` would move more than the user expects. An option marked `harmless`
only causes a warning.
"""

from __future__ import annotations

from typing import Final

from gossamer.cli.options import Means, Option, flag
from gossamer.cli.values import duration_ms, duration_s, number, positive, slot_ranges


def pairs(text: str) -> list[tuple[str, str]]:
    """Parse `a=1,b=2`."""
    parts = [pair.rpartition("=") for pair in text.split(",")]
    if not all(equals for _, equals, _ in parts):
        raise ValueError(text)
    return [(name, value) for name, _, value in parts]


def weights(text: str) -> list[tuple[str, float]]:
    return [(name, float(value)) for name, value in pairs(text)]


def names(text: str) -> list[str]:
    return [name for name in text.split(",") if name]


DRY_RUN: Final = flag("--dry-run", "--simulate", help="show what would be done, and change nothing")
VALKEY: Final = flag("--valkey", help="use the wording of valkey-cli")
JOURNAL: Final = Option(
    "--journal",
    metavar="DIRECTORY|none",
    help="where progress is recorded, so that an interrupted run can resume",
    harmless=True,
    overridable=True,
)
REPLICAS: Final = Option(
    "--replicas",
    type=number,
    default=0,
    metavar="N",
    help="replicas for each primary (default: 0)",
    harmless=True,
    overridable=True,
)
DURABILITY: Final = Option(
    "--durability",
    choices=("async", "quorum"),
    help="quorum: a failover loses no acknowledged write; needs --replicas 2 or more",
)
SHARDS: Final = Option(
    "--shards", type=positive, default=3, metavar="N", help="primaries (default: 3)", overridable=True
)
ZONES: Final = Option(
    "--zones",
    type=pairs,
    action="extend",
    metavar="HOST=ZONE,...",
    help="place replicas in other zones than their primary",
    harmless=True,
)
MULTIPLE_OWNERS: Final = flag(
    "--search-multiple-owners",
    help="look for slots that have keys on several nodes",
    harmless=True,
)
FIX_UNREACHABLE: Final = flag(
    "--fix-with-unreachable-primaries",
    "--fix-with-unreachable-masters",
    dest="fix_unreachable",
    help="reassign or close the slots of unreachable primaries; their keys are lost",
    harmless=True,
)
REPLACE: Final = flag("--replace", help="overwrite keys that exist on the receiving node", harmless=True)
TIMEOUT: Final = Option(
    "--timeout",
    dest="timeout_ms",
    type=lambda text: round(duration_ms(text)),
    metavar="MS",
    help="time limit of one MIGRATE or slot handover (default: 60s)",
    harmless=True,
    overridable=True,
)
MIGRATION: Final = (
    Option(
        "--max-latency",
        dest="max_latency_ms",
        type=duration_ms,
        metavar="MS",
        help="how long one batch may block a server, such as 5ms",
        harmless=True,
        overridable=True,
    ),
    Option(
        "--pipeline",
        type=number,
        metavar="KEYS",
        help="keys in one MIGRATE (default: adaptive)",
        harmless=True,
        overridable=True,
    ),
    Option(
        "--use-atomic-slot-migration",
        "--atomic",
        dest="atomic",
        action="store_const",
        const=True,
        help="also with Valkey, where a stalled bus can lose writes (default: only between Gossamer nodes)",
        harmless=True,
        overridable=True,
    ),
    Option(
        "--no-atomic",
        dest="atomic",
        action="store_const",
        const=False,
        help="move slots key by key",
        harmless=True,
        overridable=True,
    ),
    flag(
        "--allow-eviction",
        dest="allows_eviction",
        help="continue although the receiving node evicts keys",
        harmless=True,
    ),
    TIMEOUT,
    REPLACE,
    JOURNAL,
)
JOIN: Final = (
    Option("--dns", required=True, metavar="NAME[:PORT]", help="the name that resolves to all nodes"),
    Option(
        "--resolver", default="", metavar="IP", help="the DNS server to ask", harmless=True, overridable=True
    ),
    SHARDS,
    REPLICAS,
    flag("--once", help="exit when the cluster is complete", harmless=True),
    flag(
        "--scale-in",
        dest="scales_in",
        help="drain surplus shards, and empty the highest-numbered pods",
        harmless=True,
    ),
    Option(
        "--grace",
        dest="grace_s",
        default=300.0,
        type=duration_s,
        metavar="DURATION",
        help="how long a missing node may take to return (default: 5m)",
        overridable=True,
    ),
    Option(
        "--interval",
        dest="interval_s",
        default=2.0,
        type=duration_s,
        metavar="DURATION",
        help="time between checks (default: 2s)",
        harmless=True,
        overridable=True,
    ),
)
ADD_NODE: Final = (
    flag("--replica", "--slave", dest="as_replica", help="add it as a replica"),
    Option(
        "--primary-id",
        "--master-id",
        "--primaries-id",
        default="",
        metavar="ID",
        help="its primary (default: the one with the fewest replicas)",
        only_with="--replica",
        harmless=True,
    ),
)
FORGET: Final = (
    flag("--dead", help="forget all failed nodes"),
    Option(
        "--watch",
        dest="watch_s",
        type=duration_s,
        metavar="DURATION",
        help="how long to check that they do not reappear",
        harmless=True,
        overridable=True,
    ),
)
RESHARD: Final = (
    Option("--from", dest="sources", type=names, action="extend", metavar="ID,...|all", help="source nodes"),
    Option("--to", default="", metavar="ID", help="the receiving node"),
    Option("--slots", type=int, default=0, metavar="N", help="how many slots to move", overridable=True),
    Option(
        "--ranges",
        type=slot_ranges,
        action="extend",
        metavar="FIRST-LAST,...",
        help="move these slots, unless the receiving node has them already",
        not_with="--from --slots",
    ),
)
REBALANCE: Final = (
    Option(
        "--weight",
        dest="weights",
        type=weights,
        action="extend",
        metavar="ID=WEIGHT...",
        help="relative share of a node (default: 1)",
    ),
    flag(
        "--use-empty-primaries",
        "--use-empty-masters",
        dest="use_empty",
        help="include primaries without slots",
        harmless=True,
    ),
    Option(
        "--threshold",
        type=float,
        metavar="PERCENT",
        help="tolerated imbalance (default: 2)",
        harmless=True,
        overridable=True,
    ),
    Option(
        "--by",
        choices=("slots", "keys", "bytes", "cpu"),
        help="what to balance (default: slots)",
        overridable=True,
    ),
)
RESTART_COMMAND: Final = Option(
    "--restart-command",
    required=True,
    metavar="COMMAND",
    help="shell command that restarts the node at {host} and {port}",
)
MIN_UPTIME: Final = Option(
    "--min-uptime",
    dest="min_uptime_s",
    default=0.0,
    type=duration_s,
    metavar="DURATION",
    help="skip the nodes that have restarted within this time",
)
ALLOW_LOSS: Final = flag(
    "--allow-loss",
    dest="allows_loss",
    help="also restart primaries that have neither a replica nor persistence",
)
NEW_NODES: Final = Option(
    "--to",
    dest="new_nodes",
    means=Means.SERVER,
    action="append",
    required=True,
    metavar="NEW:PORT...",
    help="the new nodes",
)
CALL: Final = (
    Option(
        "--only-primaries",
        "--only-masters",
        dest="only",
        action="store_const",
        const="primaries",
        help="skip replicas",
    ),
    Option("--only-replicas", dest="only", action="store_const", const="replicas", help="skip primaries"),
)
IMPORT: Final = (
    Option("--from", dest="source", means=Means.SERVER, metavar="HOST:PORT", help="the source server"),
    Option("--from-user", default="", metavar="NAME", help="its ACL user", harmless=True, overridable=True),
    Option(
        "--from-pass", default="", metavar="PASSWORD", help="its password", harmless=True, overridable=True
    ),
    flag("--from-askpass", help="prompt for its password", harmless=True),
    flag("--copy", help="keep the keys on the source"),
)
DIRECTORY: Final = Option(
    "--dir", default="data/cluster", metavar="DIRECTORY", help="the nodes' files (default: data/cluster)"
)
UP: Final = (
    SHARDS,
    REPLICAS,
    DURABILITY,
    Option("--port", type=positive, default=7000, help="the first port (default: 7000)", overridable=True),
    DIRECTORY,
    Option(
        "--server",
        default="",
        metavar="PROGRAM",
        help="run this instead, such as valkey-server",
        harmless=True,
        overridable=True,
    ),
)
WITHOUT_EFFECT: Final = (
    flag("--auto-weights", help="an option of redis-trib.rb", harmless=True),
    flag("-c", "-e", "--raw", "--no-raw", "--verbose", help="an option of redis-cli", harmless=True),
)
