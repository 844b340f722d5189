"""Declarations of CLUSTER, READONLY, READWRITE and ASKING. Their code is imported on first use.

Every server has these commands, but most only reply that Cluster is disabled and need not load its code. Invariant:
gossamer/cluster/commands.py has a handler for each name declared here.
"""

from typing import Final

from gossamer.commands.table import Command, Handler, KeySpec
from gossamer.engine.engine import Caller


def handler(name: bytes) -> Handler:
    """A handler that delegates to the one of that name in gossamer/cluster/commands.py."""

    def call(client: Caller, argv: list[bytes]) -> None:
        from gossamer.cluster.commands import HANDLERS

        HANDLERS[name](client, argv)

    return call


def subcommand(name: bytes, arity: int, flags: str, only: str = "", newer: bool = False) -> Command:
    tips = (b"nondeterministic_output",) if name in NONDETERMINISTIC else ()
    return Command(name, handler(name), arity, flags, "", tips=tips, only=only, newer=newer)


NONDETERMINISTIC: Final = frozenset(
    (
        b"bumpepoch",
        b"count-failure-reports",
        b"getkeysinslot",
        b"getslotmigrations",
        b"info",
        b"links",
        b"myshardid",
        b"nodes",
        b"replicas",
        b"shards",
        b"slaves",
        b"slots",
    )
)
CHANGES: Final = "admin stale no_async_loading"

SUBCOMMANDS: Final = (
    subcommand(b"addslots", -3, CHANGES),
    subcommand(b"addslotsrange", -4, CHANGES),
    subcommand(b"bumpepoch", 2, CHANGES),
    subcommand(b"count-failure-reports", 3, "admin stale"),
    subcommand(b"countkeysinslot", 3, "stale"),
    subcommand(b"delslots", -3, CHANGES),
    subcommand(b"delslotsrange", -4, CHANGES),
    subcommand(b"failover", -2, CHANGES),
    subcommand(b"flushslots", 2, CHANGES),
    subcommand(b"forget", 3, CHANGES),
    subcommand(b"getkeysinslot", 4, "stale"),
    subcommand(b"help", 2, "loading stale"),
    subcommand(b"info", 2, "stale", only="redis"),
    subcommand(b"info", 2, "loading stale", only="valkey"),
    subcommand(b"keyslot", 3, "stale"),
    subcommand(b"links", 2, "stale"),
    subcommand(b"meet", -4, CHANGES),
    subcommand(b"myid", 2, "stale", only="redis"),
    subcommand(b"myid", 2, "loading stale", only="valkey"),
    subcommand(b"myshardid", 2, "stale", only="since_72 redis"),
    subcommand(b"myshardid", 2, "loading stale", only="valkey"),
    subcommand(b"nodes", 2, "stale", only="redis"),
    subcommand(b"nodes", 2, "loading stale", only="valkey"),
    subcommand(b"replicas", 3, "admin stale"),
    subcommand(b"replicate", 3, CHANGES, only="!valkey_91"),
    subcommand(b"replicate", -3, CHANGES, only="valkey_91"),
    subcommand(b"reset", -2, "admin noscript stale"),
    subcommand(b"saveconfig", 2, CHANGES),
    subcommand(b"set-config-epoch", 3, CHANGES),
    subcommand(b"setslot", -4, CHANGES),
    subcommand(b"shards", 2, "stale", only="redis"),
    subcommand(b"shards", 2, "loading stale", only="valkey"),
    subcommand(b"slaves", 3, "admin stale"),
    Command(
        b"slot-stats",
        handler(b"slot-stats"),
        -4,
        "loading stale",
        "",
        tips=(b"nondeterministic_output", b"request_policy:all_shards"),
        only="valkey|redis_88",
    ),
    subcommand(b"slots", 2, "stale", only="redis"),
    subcommand(b"slots", 2, "loading stale", only="valkey"),
    subcommand(b"migrateslots", -4, CHANGES, newer=True),
    subcommand(b"cancelslotmigrations", 2, CHANGES, newer=True),
    subcommand(b"getslotmigrations", 2, "admin stale", newer=True),
    subcommand(b"migration", -4, CHANGES, newer=True),
    Command(b"flushslot", handler(b"flushslot"), -3, "write admin no_async_loading", "keyspace", newer=True),
    subcommand(b"syncslots", -3, CHANGES, newer=True),
)

COMMANDS: Final = (
    Command(
        b"clusterscan",
        handler(b"clusterscan"),
        -2,
        "readonly",
        "keyspace",
        (KeySpec("not_key", index=1),),
        (b"nondeterministic_output", b"request_policy:special", b"response_policy:special"),
        newer=True,
    ),
    Command(b"cluster", None, -2, "", "", subcommands=SUBCOMMANDS),
    Command(b"trimslots", handler(b"trimslots"), -5, "write", "keyspace dangerous", newer=True),
    Command(b"readonly", handler(b"readonly"), 1, "loading stale fast", "connection"),
    Command(b"readwrite", handler(b"readwrite"), 1, "loading stale fast", "connection"),
    Command(b"asking", handler(b"asking"), 1, "fast", "connection"),
)
