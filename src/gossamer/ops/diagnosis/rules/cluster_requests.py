"""The rules for the requests that a cluster gets: redirections, slots in migration, and uneven load."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.commands import tool_command
from gossamer.ops.diagnosis import kinds
from gossamer.ops.diagnosis.actions import Condition, RunDoctor, Task
from gossamer.ops.diagnosis.best_copy import may_have_keys
from gossamer.ops.diagnosis.finding import CRITICAL, NOTICE, WARNING, Finding, Kind, Place
from gossamer.ops.diagnosis.rule import system_rule
from gossamer.ops.diagnosis.rules.clusters import earlier_views, is_changing, is_moving_slots
from gossamer.ops.diagnosis.steps import PREVENT, Step
from gossamer.ops.diagnosis.system_view import SystemWindow, listed
from gossamer.ops.sampling.samples import NodeSample

OPEN_SLOTS: Final = Kind(
    "open-slots", "A slot migration was interrupted: the slot is still open, but no key is moving."
)
RESHARDING: Final = Kind("resharding", "Slots are being moved.")
CROSSSLOT: Final = Kind("crossslot", "Commands fail with `CROSSSLOT`.")


REDIRECTS_MIN: Final = 10
REDIRECTS_MIN_SHARE: Final = 0.01
HOT_COMMANDS_PER_S: Final = 1000
HOT_TIMES: Final = 3
HOT_CPU_SHARE: Final = 0.7


@system_rule(rank=680, topology="cluster")
def open_slots(system: SystemWindow) -> Iterator[Finding]:
    """Slots that are being moved, or whose migration was interrupted."""
    views = {address: view for address, view in system.cluster_views.items() if view.open_slots}
    if not views and not any(shows_migration(system, node) for node in system.servers):
        return
    if is_moving_slots(system):
        yield Finding(
            NOTICE,
            RESHARDING,
            system.place(),
            "Slots are being moved",
            "Clients get ASK and TRYAGAIN meanwhile.",
            explains=("TRYAGAIN",),
        )
    elif any(has_same_open_slots(system, address) for address in views):
        has_errors = any(system.errors(node, "TRYAGAIN") for node in system.servers)
        yield Finding(
            CRITICAL if has_errors else WARNING,
            OPEN_SLOTS,
            system.place(*views),
            f"Open slots: {listed(slot for view in views.values() for slot in view.open_slots)}",
            "A migration was interrupted: no key is moving. Multi-key commands on these slots may fail."
            + system.errors_sentence(system.servers, "TRYAGAIN"),
            steps=(close_slots_step(system, next(iter(views))),),
            explains=("TRYAGAIN",),
            leads_to=(kinds.REDIRECTS,),
        )


def shows_migration(system: SystemWindow, node: NodeSample) -> bool:
    """Whether a node's counters show a migration. A small slot is open too briefly for its view to show that."""
    return bool(system.errors(node, "TRYAGAIN", "ASK") or system.calls(node, "cluster|setslot"))


def has_same_open_slots(system: SystemWindow, address: str) -> bool:
    """Whether a node has had its present open slots in the last few seconds."""
    earlier, slots = earlier_views(system, address), system.cluster_views[address].open_slots
    return bool(earlier) and all(each.open_slots == slots for each in earlier)


def close_slots_step(system: SystemWindow, seed: str) -> Step:
    """The step that ends an interrupted migration.

    `cluster fix` keeps a slot open while only an absent target can have its moved keys.
    """
    targets = {address for view in system.cluster_views.values() for address in view.move_targets}
    absent = tuple(
        node.address
        for node in system.nodes.values()
        if node.address in targets and not node.fields
        if not any(each.fields and may_have_keys(each) for each in system.shards[node.shard])
    )
    if absent:
        is_settled = Condition(
            "back-or-removed", f"Once {listed(absent)} is back or has been given up", absent
        )
        return Step(
            "Run the doctor again to close the slots", RunDoctor(), phase=PREVENT, condition=is_settled
        )
    no_reshard = Condition("no-reshard", "If no reshard is running")
    return Step("Close the slots", tool_command("cluster fix", seed), condition=no_reshard)


@system_rule(rank=690, topology="cluster")
def misdirected_requests(system: SystemWindow) -> Iterator[Finding]:
    """Clients that combine keys of several slots, or keep asking the wrong node."""
    if refusing := [node for node in system.servers if system.errors(node, "CROSSSLOT")]:
        text = "Give the keys one hash tag, as in {u1}:a and {u1}:b, or split the command"
        yield Finding(
            WARNING,
            CROSSSLOT,
            system.place(),
            "Commands fail because their keys are in different slots",
            f"On {listed(node.address for node in refusing)}.{system.errors_sentence(refusing, 'CROSSSLOT')}",
            who=system.senders(refusing[0], system.refused_commands(refusing[0])),
            steps=(Step(text, Task("use-hash-tags")),),
            explains=("CROSSSLOT",),
        )
    redirecting = [node for node in system.servers if keeps_redirecting(system, node)]
    if redirecting and not is_changing(system):
        yield redirects_finding(system, redirecting)


def redirects_finding(system: SystemWindow, redirecting: Sequence[NodeSample]) -> Finding:
    first = redirecting[0]
    why = f"No slot has moved, but {listed(node.address for node in redirecting)} keeps redirecting."
    if first.status.is_replica:
        why += f" {first.address} is a replica, which serves reads only after READONLY."
    return Finding(
        WARNING,
        kinds.REDIRECTS,
        system.place(),
        "Clients keep sending commands to the wrong node",
        why + system.errors_sentence(redirecting, "MOVED"),
        who=system.senders(first, system.refused_commands(first)),
        steps=(Step("Use a cluster client that refreshes its map of slots", Task("use-cluster-client")),),
    )


def keeps_redirecting(system: SystemWindow, node: NodeSample) -> bool:
    """Whether a node sends MOVED often, and for a while. A cluster client gets it only once after a change."""
    count = system.errors(node, "MOVED")
    served = system.window.growth(node, "total_commands_processed") or 0
    if count < max(REDIRECTS_MIN, served * REDIRECTS_MIN_SHARE):
        return False
    return system.recent(node)[0].fields.get("errorstat_MOVED") not in (None, node.fields["errorstat_MOVED"])


def growth_per_second(system: SystemWindow, node: NodeSample, *names: str) -> float:
    """The sum of the rates of these counters; 0 until the node has been watched for a second."""
    elapsed_s = node.at - system.window.answers_of(node)[0].at
    if elapsed_s < 1:
        return 0
    return sum(system.window.growth(node, name) or 0 for name in names) / elapsed_s


@system_rule(rank=700, topology="cluster")
def hot_shard(system: SystemWindow) -> Iterator[Finding]:
    """A primary that runs far more commands than the others."""
    owners = [node for node in system.servers if node.slots]
    rates = {node.address: growth_per_second(system, node, "total_commands_processed") for node in owners}
    if len(rates) < 2:
        return
    address = max(rates, key=rates.__getitem__)
    usual = (sum(rates.values()) - rates[address]) / (len(rates) - 1)
    if rates[address] < max(HOT_COMMANDS_PER_S, HOT_TIMES * usual):
        return
    node = system.nodes[address]
    share = growth_per_second(system, node, "used_cpu_user", "used_cpu_sys")
    if share < HOT_CPU_SHARE and is_moving_slots(system):
        return  # the commands that move the keys count too
    yield Finding(
        WARNING if share >= HOT_CPU_SHARE else NOTICE,
        kinds.HOT_SHARD,
        Place.of(node),
        "One shard gets most of the load",
        f"It runs {number_of(rates[address], 'command')} a second with {share:.0%} of a core; the other primaries run "
        f"{usual:.0f} on average.",
        who=system.senders(node, list(system.window.counted(node, "cmdstat_", "calls"))[:1]),
        steps=(
            Step("Split the hot key or hash tag, or cache it in the clients", Task("split-hot-key", address)),
            Step(
                "See how to spread them",
                tool_command("cluster rebalance", address, "--by", "cpu", "--dry-run"),
                is_alternative=True,
                condition=Condition("many-hot-slots", "If the load is on many slots"),
            ),
        ),
    )
