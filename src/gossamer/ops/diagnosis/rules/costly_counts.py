"""The counts and settings with which the time of a command grows. One is blamed only if that command is slow."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

from gossamer.ops.common.amounts import number_of
from gossamer.ops.diagnosis import kinds
from gossamer.ops.diagnosis.actions import Task
from gossamer.ops.diagnosis.finding import NOTICE, WARNING, Finding, Kind
from gossamer.ops.diagnosis.rule import server_rule
from gossamer.ops.diagnosis.server_view import Server, command_text
from gossamer.ops.diagnosis.steps import Step

COMMAND_COST: Final = Kind(
    "command-cost",
    "A normally cheap command is slow, because of very many subscribers, watched keys or connections, or "
    "a raised limit such as `hash-max-listpack-entries`.",
)

REPEATED: Final = 3
NOTICEABLE_US: Final = 40  # a call, on average; these commands usually take 1 to 5
SLOW_US: Final = 250
BUSY_SHARE: Final = 0.1
WRITES: Final = "set setex incr incrby hset sadd zadd lpush rpush xadd expire"
HASHES: Final = "hget hset hdel hexists hincrby"
SETS: Final = "sadd srem sismember"
SORTED_SETS: Final = "zadd zrem zscore zrank zincrby"
PATTERNS: Final = "Subscribe to channels, or to a few patterns, and unsubscribe after use"


class Cost(NamedTuple):
    """A count that makes some commands slow once it is large."""

    name: str  # of a field of INFO, or of a setting
    least: int
    commands: str
    reason: str
    repair: str | int  # advice, or the setting's default
    needs: str = ""  # a setting that must not be empty


LINEAR: Final = "Up to that size, each command searches or copies the whole value"
COSTS: Final = (
    Cost(
        "pubsub_patterns",
        1000,
        "publish",
        "Each message is compared with every pattern of PSUBSCRIBE",
        PATTERNS,
    ),
    Cost(
        "pubsub_patterns",
        1000,
        WRITES,
        "With notify-keyspace-events, each write is compared with every pattern of PSUBSCRIBE",
        PATTERNS,
        "notify-keyspace-events",
    ),
    Cost(
        "pubsub_clients",
        500,
        "publish spublish",
        "Each message is copied to every subscriber of its channel",
        "Share one subscription in each process",
    ),
    Cost(
        "pubsub_clients",
        100,
        WRITES,
        "With notify-keyspace-events, each write is sent to every listener",
        "Enable only the events that are needed, for fewer listeners",
        "notify-keyspace-events",
    ),
    Cost(
        "pubsub_channels", 10_000, "pubsub|channels", "It visits every channel", "Use PUBSUB NUMSUB instead"
    ),
    Cost(
        "tracking_total_prefixes",
        1000,
        WRITES,
        "Each write is compared with every prefix of CLIENT TRACKING BCAST",
        "Track fewer, shorter prefixes",
    ),
    Cost(
        "tracking_clients",
        500,
        WRITES,
        "Each write is announced to every client that tracks the key",
        "Do not cache keys in the clients that change often",
    ),
    Cost(
        "total_watched_keys",
        2000,
        "watch unwatch",
        "It visits every key that the connection already watches",
        "Send UNWATCH before a connection returns to its pool, and watch fewer keys",
    ),
    Cost(
        "total_blocking_keys",
        1000,
        "blpop brpop bzpopmin bzpopmax xread xreadgroup",
        "It registers the client with every key that it waits for",
        "Wait for fewer keys in one command",
    ),
    Cost(
        "connected_clients",
        5000,
        "client|kill",
        "It visits every connection",
        "Use fewer connections, in pools",
    ),
    Cost("hash-max-listpack-entries", 5000, HASHES, LINEAR, 512),
    Cost("hash-max-listpack-value", 16_384, HASHES, LINEAR, 64),
    Cost("set-max-listpack-entries", 5000, SETS, LINEAR, 128),
    Cost("set-max-intset-entries", 100_000, SETS, LINEAR, 512),
    Cost("zset-max-listpack-entries", 5000, SORTED_SETS, LINEAR, 128),
    Cost("zset-max-listpack-value", 16_384, SORTED_SETS, LINEAR, 64),
    Cost("hll-sparse-max-bytes", 15_000, "pfadd", LINEAR, 3000),
)


@server_rule(rank=230)
def costly_counts(server: Server) -> Iterator[Finding]:
    for cost in COSTS:
        count = server.number(cost.name) or server.settings.number(cost.name) or 0
        if count < cost.least or (cost.needs and not server.settings.get(cost.needs)):
            continue
        times_us = server.window.counted(server.node, "cmdstat_", "usec")
        command = next((name for name in times_us if name in cost.commands.split()), "")
        calls = server.calls.get(command, 0)
        if calls < REPEATED or (mean_us := times_us[command] / calls) < NOTICEABLE_US:
            continue
        is_harmful = mean_us >= SLOW_US or server.rate(times_us[command]) >= 1e6 * BUSY_SHARE
        why = f"{cost.reason}. {number_of(calls, 'call')} took {mean_us / 1000:.2f} ms each {server.span}."
        if isinstance(cost.repair, int):
            why += " With the default, each value takes more memory from its next write."
            steps = server.config_set(
                cost.name,
                cost.repair,
                "Restore the default",
            )
        else:
            steps = (Step(cost.repair, Task("change-client")),)
        yield server.finding(
            WARNING if is_harmful else NOTICE,
            COMMAND_COST,
            f"{command_text(command)} is slow, because {cost.name} is {count:.0f}",
            why,
            steps,
            who=server.senders([command]),
            variant=f"{command} {cost.name}",
            leads_to=[kinds.CPU, kinds.SLOW_COMMANDS] if command == next(iter(server.time_us), None) else [],
        )
        return
