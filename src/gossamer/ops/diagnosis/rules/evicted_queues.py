"""The rule for queues on a server that may evict any key. Queues are recognized by their commands."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from gossamer.ops.common.amounts import number_of
from gossamer.ops.diagnosis.actions import Condition, Task
from gossamer.ops.diagnosis.finding import NOTICE, WARNING, Finding, Kind
from gossamer.ops.diagnosis.key_counts import FEW_KEYS, WAITS_FOR_JOBS, evicts_any_key, successes
from gossamer.ops.diagnosis.past_losses import FALLEN, REPORTED_S
from gossamer.ops.diagnosis.rule import server_rule
from gossamer.ops.diagnosis.server_view import NAMED, Server, command_text
from gossamer.ops.diagnosis.steps import PREVENT, REJOIN, SAVE, Step
from gossamer.ops.sampling.samples import PRIMARY, NodeSample

EVICTED_QUEUES: Final = Kind(
    "evicted-queues", "An `allkeys-*` policy can evict the lists or streams that clients use as queues."
)

TAKES: Final = (*WAITS_FOR_JOBS, "lmove", "rpoplpush", "xack", "xgroup|create")
ADDS: Final = ("lpush", "rpush", "xadd")
READS_AND_TRIMS: Final = ("lrange", "ltrim", "xrange", "xrevrange")
FULL_SHARE: Final = 0.8


def queue_commands(node: NodeSample) -> list[str]:
    """The commands that show that a server holds queues.

    Without a worker, a queue is a list or stream that is hardly ever read or trimmed, unlike a cached one.
    """
    takes = [name for name in TAKES if successes(node, [name])]
    if takes or successes(node, ADDS) >= max(FEW_KEYS, 10 * successes(node, READS_AND_TRIMS)):
        return [*takes, *(name for name in ADDS if successes(node, [name]))][:NAMED]
    return []


@server_rule(rank=290, roles=(PRIMARY,))
def evicted_queues(server: Server) -> Iterator[Finding]:
    if not evicts_any_key(server.node) or not (commands := queue_commands(server.node)):
        return
    policy, evicted = server.node.fields["maxmemory_policy"], server.number("evicted_keys")
    why = f"Clients use {', '.join(map(command_text, commands))}, as job queues do, and {policy} evicts any key."
    if evicted:
        why += (
            f" {number_of(evicted, 'key was', 'keys were')} evicted since its start, "
            f"{server.growth('evicted_keys'):.0f} of them {server.span}. The server does not record which."
        )
    steps = policy_steps(server, policy)
    if not evicted or not may_have_evicted_lately(server):
        title = "Queued jobs will be evicted when the memory is full"
        yield server.finding(NOTICE, EVICTED_QUEUES, title, why, steps)
        return
    enqueue = Step(
        "Enqueue them again from the application's records",
        Task("enqueue-jobs"),
        phase=REJOIN,
        condition=Condition("missing-jobs", "If jobs are missing"),
    )
    yield server.finding(
        WARNING,
        EVICTED_QUEUES,
        "Eviction has probably deleted queued jobs",
        why,
        [*steps, enqueue],
        who=server.senders(commands),
        leads_to=[FALLEN],
    )


def may_have_evicted_lately(server: Server) -> bool:
    is_full = server.number("used_memory") >= server.number("maxmemory") * FULL_SHARE
    return server.growth("evicted_keys") > 0 or is_full or server.number("uptime_in_seconds") <= REPORTED_S


def policy_steps(server: Server, policy: str) -> list[Step]:
    text = "Evict only keys with a TTL, so that a full server without such keys refuses writes"
    # Without a worker, only the application's owner knows what the lists are for.
    are_queues = None if successes(server.node, TAKES) else Condition("are-queues", "If these are queues")
    volatile = policy.replace("allkeys", "volatile")
    return [
        *server.config_set("maxmemory-policy", volatile, text, phase=SAVE, condition=are_queues),
        Step(
            "Give the cached keys a TTL, or another server",
            Task("separate-cache"),
            phase=PREVENT,
            condition=Condition("is-cache", "If it is also a cache"),
        ),
    ]
