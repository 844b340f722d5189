"""The rules for the requests that a cluster gets: redirections, slots in migration, and uneven load."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.commands import tool_command
from gossamer.ops.diagnosis.best_copy import may_have_keys
from gossamer.ops.diagnosis.finding import CRITICAL, NOTICE, WARNING, Finding, Kind, Place
from gossamer.ops.diagnosis.rule import system_rule
from gossamer.ops.diagnosis.rules.clusters import earlier_views, is_moving_slots
from gossamer.ops.diagnosis.steps import PREVENT, Step
from gossamer.ops.diagnosis.system_view import SystemWindow, listed
from gossamer.ops.sampling.samples import NodeSample

OPEN_SLOTS: Final = Kind(
    "open-slots", "A slot migration was interrupted: the slot is still open, but no key is moving."
)
RESHARDING: Final = Kind("resharding", "Slots are being moved.")
REDIRECTS: Final = Kind("redirects", "A node keeps answering `MOVED`, although no slot has moved.")
CROSSSLOT: Final = Kind("crossslot", "Commands fail with `CROSSSLOT`.")
HOT_SHARD: Final = Kind("hot-shard", "One primary runs far more commands than the others.")


REDIRECTS_MIN: Final = 10
REDIRECTS_MIN_SHARE: Final = 0.01
HOT_COMMANDS_PER_S: Final = 1000
HOT_TIMES: Final = 3
HOT_CPU_SHARE: Final = 0.7


@system_rule(rank=680, topology="cluster")
def open_slots(system: SystemWindow) -> Iterator[Finding]:
    views = {address: view for address, view in system.cluster_views.items() if view.open_slots}
    # A small slot is open for a moment only.
    if not views and not any(
        system.errors(node, "TRYAGAIN", "ASK") or system.calls(node, "cluster|setslot")
        for node in system.servers
    ):
        return
    where, slots = (
        system.place(*views),
        listed(slot for view in views.values() for slot in view.open_slots),
    )
    if is_moving_slots(system):
        yield Finding(
            NOTICE, "resharding", Place(system.name), "Slots are being moved", "Clients get ASK and TRYAGAIN meanwhile.",
            explains=("TRYAGAIN",),
        )  # fmt: skip
    elif any(
        (earlier := earlier_views(system, address))
        and all(each.open_slots == view.open_slots for each in earlier)
        for address, view in views.items()
    ):
        suffering = system.suffering(system.servers, "TRYAGAIN")
        yield Finding(
            CRITICAL if suffering else WARNING, "open-slots", where, f"Open slots: {slots}",
            f"A migration was interrupted: no key is moving. Multi-key commands on these slots may fail.{suffering}",
            steps=(closing(system, next(iter(views))),),
            explains=("TRYAGAIN",), leads_to=("redirects",),
        )  # fmt: skip


def closing(system: SystemWindow, seed: str) -> Step:
    """`cluster fix` keeps a slot open while only an absent target can have its moved keys."""
    targets = {address for view in system.cluster_views.values() for address in view.move_targets}
    absent = [
        node.address
        for node in system.nodes.values()
        if node.address in targets and not node.fields
        if not any(each.fields and may_have_keys(each) for each in system.shards[node.shard])
    ]
    if absent:
        text = f"Run the doctor again to close the slots, once {listed(absent)} is back or has been given up"
        return Step(text, phase=PREVENT)
    return Step("If no reshard is running, close the slots", tool_command("cluster fix", seed))


@system_rule(rank=690, topology="cluster")
def misdirected(system: SystemWindow) -> Iterator[Finding]:
    if crossing := [node for node in system.servers if system.errors(node, "CROSSSLOT")]:
        yield Finding(
            WARNING, "crossslot", Place(system.name), "Commands fail because their keys are in different slots",
            f"On {listed(node.address for node in crossing)}.{system.suffering(crossing, 'CROSSSLOT')}",
            who=system.senders(crossing[0], system.refused_commands(crossing[0])),
            steps=(Step("Give the keys one hash tag, as in {u1}:a and {u1}:b, or split the command"),),
            explains=("CROSSSLOT",),
        )  # fmt: skip
    redirecting = [node for node in system.servers if keeps_redirecting(system, node)]
    if redirecting and not is_moving_slots(system) and not any(map(system.has_new_role, system.shards)):
        advice = "Use a cluster client, and let it refresh its map of slots"
        if redirecting[0].status.is_replica:
            advice += f"; {redirecting[0].address} is a replica, which serves reads only after READONLY"
        yield Finding(
            WARNING, "redirects", Place(system.name), "Clients keep sending commands to the wrong node",
            f"No slot has moved, but {listed(node.address for node in redirecting)} keeps redirecting."
            + system.suffering(redirecting, "MOVED"),
            who=system.senders(redirecting[0], system.refused_commands(redirecting[0])),
            steps=(Step(advice),),
        )  # fmt: skip


def keeps_redirecting(system: SystemWindow, node: NodeSample) -> bool:
    """A cluster client is redirected once after a change, and then knows the new owner."""
    count = system.errors(node, "MOVED")
    served = system.window.growth(node, "total_commands_processed") or 0
    if count < max(REDIRECTS_MIN, served * REDIRECTS_MIN_SHARE):
        return False
    return system.recent(node)[0].fields.get("errorstat_MOVED") not in (None, node.fields["errorstat_MOVED"])


@system_rule(rank=700, topology="cluster")
def hot_shard(system: SystemWindow) -> Iterator[Finding]:
    def per_second(node: NodeSample, *names: str) -> float:
        elapsed_s = node.at - system.window.answers_of(node)[0].at
        return (
            sum(system.window.growth(node, name) or 0 for name in names) / elapsed_s if elapsed_s >= 1 else 0
        )

    rates = {
        node.address: per_second(node, "total_commands_processed") for node in system.servers if node.slots
    }
    if len(rates) < 2:
        return
    address = max(rates, key=rates.__getitem__)
    usual = (sum(rates.values()) - rates[address]) / (len(rates) - 1)
    if rates[address] < max(HOT_COMMANDS_PER_S, HOT_TIMES * usual):
        return
    node = system.nodes[address]
    share = per_second(node, "used_cpu_user", "used_cpu_sys")
    yield Finding(
        WARNING if share >= HOT_CPU_SHARE else NOTICE, "hot-shard", Place.of(node), "One shard gets most of the load",
        f"It runs {number_of(rates[address], 'command')} a second with {share:.0%} of a core; the other primaries run "
        f"{usual:.0f} on average.",
        who=system.senders(node, list(system.window.counted(node, "cmdstat_", "calls"))[:1]),
        steps=(
            Step("Split the hot key or hash tag, or cache it in the clients"),
            Step(
                "If the load is on many slots, see how to spread them",
                tool_command("cluster rebalance", address, "--by", "cpu", "--dry-run"), is_alternative=True,
            ),
        ),
    )  # fmt: skip
