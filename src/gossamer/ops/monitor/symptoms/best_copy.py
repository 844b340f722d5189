"""Keeps a remedy from replacing a better copy of the data by a worse one.

A replica copies its primary as soon as it reaches it, whatever that one has. So a rule only says how to repair its own
fault. `safe_remedy` puts the step that saves an endangered copy before that, and `starting` says how a server that is
down may return. Alternatives begin with "Or".
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final

from gossamer.base.copies import CONTINUES, UNRELATED, Copy, relation
from gossamer.ops.common.console import printable
from gossamer.ops.common.replication import would_lose
from gossamer.ops.monitor.alert import Alert, cli_command, typed
from gossamer.ops.monitor.samples import PRIMARY, REPLICA, SENTINEL, NodeSample, Sample
from gossamer.ops.monitor.symptoms.server_view import duration
from gossamer.ops.monitor.symptoms.systems import NETWORK_PROBLEM, listed, settings_of
from gossamer.ops.topology.successor import (
    Candidate,
    Choice,
    choose_successor,
    damage_of,
    mark_of,
)

# The findings whose remedy can let a replica reach a primary, or let a failover proceed.
RELINKING: Final = frozenset(
    """down login certificate protected-mode rejected connections busy-script paused loading persistence errors
    denied-logins denied-commands cut-off masterauth sync-loop sync-failed sync-refused diverged guarded no-primary
    min-replicas wait announced failover-blocked sentinel-login sentinel-commands sentinel-primary sentinel-down
    sentinel-name no-quorum no-candidate cluster-down cluster-bus cluster-views no-password users-differ config-differs
    versions encodings same-host""".split()
)
RESTART_RISK: Final = (
    "Promote a replica before you start its primary again, or it loses every write that the primary's files "
    "lack."
)
RETURN_RISK: Final = (
    "A replica that connects drops its own data, so copy its directory first if the primary has lost keys."
)
FETCHING: Final = (
    "The replica is loading the data set"  # the alert for a full synchronization that needs no repair
)


def copy_of(node: NodeSample) -> Copy:
    return node.info.history(node.info.known_key_count() or 0)


def may_have_keys(node: NodeSample) -> bool:
    return node.info.known_key_count() != 0


def with_keys(node: NodeSample) -> str:
    count = node.info.known_key_count()
    return node.address if count is None else f"{node.address} ({count:,} keys)"


def successor_among(replicas: Iterable[NodeSample], refusing: Collection[str] = ()) -> Choice[NodeSample]:
    """`refusing` has the addresses of the cluster nodes with the flag `nofailover`."""

    def describe(node: NodeSample) -> Candidate:
        mark = mark_of(node.status, node.address in refusing)
        return Candidate(copy_of(node), mark, damage_of(node.status), is_member=node.status.quorum.is_member)

    return choose_successor(replicas, describe)


def caution(choice: Choice[NodeSample]) -> str:
    """The sentence that follows a command which promotes the chosen replica; usually empty."""
    return choice.objection and f" Before you do, note that {choice.best.address} {choice.objection}."


def has_all_writes(source: NodeSample, holder: NodeSample) -> bool:
    """Whether the replication history proves that the holder loses nothing by copying the source."""
    return not source.status.is_loading and relation(copy_of(source), copy_of(holder)) == CONTINUES


def lacks_most_keys(source: NodeSample, holder: NodeSample) -> bool:
    is_known = source.info.known_key_count() is not None and not source.status.is_loading
    return is_known and bool(would_lose(copy_of(source), copy_of(holder)))


def has_restarted_behind(source: NodeSample, holder: NodeSample) -> bool:
    """Whether a primary that no failover has promoted lacks writes of the holder."""
    if source.info.get("total_net_repl_input_bytes") != "0" or source.status.is_loading:
        return False
    how = relation(copy_of(source), copy_of(holder))
    was_linked = holder.info.number("master_link_down_since_seconds") is not None
    if how == UNRELATED and not (was_linked and source.info.get("aof_enabled") == "0"):
        # A new replica, or a restart from an AOF that may be complete: only the key counts tell.
        return source.info.known_key_count() is not None and copy_of(source).keys < copy_of(holder).keys
    return how != CONTINUES


def is_member(node: NodeSample) -> bool:
    """The members of a quorum compare their copies themselves."""
    return node.status.quorum.is_member or node.status.quorum.is_self_electing


def saving(holder: NodeSample) -> str:
    """A replica without a link sends no snapshot, so `gossamer backup` cannot do this."""
    commands = [cli_command(holder.address, "SAVE")]
    if settings_of(holder).get(name := "replica-serve-stale-data") == "no":  # it would refuse SAVE
        allow, refuse = (cli_command(holder.address, "CONFIG", "SET", name, value) for value in ("yes", "no"))
        commands = [allow, *commands, refuse]
    return f"{', '.join(commands)}, and copy its RDB file to another directory"


def rescue(holder: NodeSample, source: NodeSample, is_fetching: bool = False) -> str:
    """The steps that must precede the holder's synchronization with the source."""
    if is_fetching and holder.info.get("cluster_enabled") != "1":
        return (
            f"{with_keys(holder)} is about to load the data of {with_keys(source)}. To keep its own, detach it at "
            f"once, and back it up: {cli_command(holder.address, 'REPLICAOF', 'NO', 'ONE')}. Or, to lose its data:"
        )
    steps = (
        f"First save the data of {with_keys(holder)}, which loses whatever {with_keys(source)} lacks once it "
        f"replicates that server: {saving(holder)}."
    )
    if source.role == PRIMARY and source.status.guard != "outdated":  # otherwise a replica takes over
        # With --keys, a restore overwrites nothing, but leaves out the search indexes and the functions.
        only_missing = ("--keys", "*") if may_have_keys(source) else ()
        restore = typed("restore", "FILE", source.address, "--ttl", "keep", *only_missing)
        steps += f" Once the primary accepts writes, this adds the keys that it lacks, even deleted ones: {restore}."
    return f"{steps} With that file safe:"


def worse_source(
    holder: NodeSample, sample: Sample, nodes: Mapping[str, NodeSample], is_fetching: bool
) -> NodeSample | None:
    """A server that a replica without a link may come to replicate, and that may lack some of its writes."""
    primary, address = sample.primary_of(holder), str(holder.status.primary)
    sources = [
        each
        for each in (primary, nodes.get(address) or primary or NodeSample(address))
        if each and not NETWORK_PROBLEM.search(each.problem) and not each.status.is_link_down
    ]
    if sources and not is_fetching:
        return next((each for each in sources if not has_all_writes(each, holder)), None)
    # Any failover may lose the last writes, and is often followed by a full synchronization.
    candidates = sources or sample.shards[holder.system, holder.shard]
    worse = (
        each
        for each in candidates
        if lacks_most_keys(each, holder) or (sources and has_restarted_behind(each, holder))
    )
    return next(worse, None)


def before_empty_failover(sample: Sample) -> dict[str, str]:
    """Repaired Sentinels would promote an empty replica, and later make the dead primary copy it."""
    steps = {}
    for sentinel in (node for node in sample.nodes if node.role == SENTINEL):
        answering = [node for node in sample.shards.get((sentinel.system, 1), ()) if node.fields]
        if answering and not any(
            node.role == PRIMARY or may_have_keys(node) or is_member(node) for node in answering
        ):
            steps[sentinel.system] = steps[sentinel.address] = (
                "First copy the primary's data directory: the replicas are empty, so a failover loses all keys."
            )
    return steps


def first_steps(sample: Sample, alerts: Sequence[Alert]) -> dict[str, str]:
    """What must precede a repair, by address and by the system's name. Empty while no copy is in danger."""
    nodes = {node.address: node for node in sample.nodes}
    steps, by_system = {}, {}
    for alert in alerts:
        if alert.kind == "masterauth" and (node := nodes.get(alert.where)) and node.role == PRIMARY:
            by_system[node.system] = (
                "First run the doctor on the replica that cannot log in: once it can, it loses whatever "
                f"{with_keys(node)} lacks. After that:"
            )
    # A replica whose login is refused can report a synchronization too. Only its primary tells the difference.
    fetching = {
        each.where for each in alerts if each.text == FETCHING and sample.primary_of(nodes[each.where])
    }
    endangered: dict[str, list[NodeSample]] = {}
    for node in sample.nodes:
        if (
            node.status.is_link_down
            and may_have_keys(node)
            and not (node.status.is_loading or is_member(node))
        ):
            if source := worse_source(node, sample, nodes, node.address in fetching):
                steps[node.address] = rescue(node, source, node.address in fetching)
                endangered.setdefault(node.system, []).append(node)
    for system, holders in endangered.items():
        if len(holders) > 1:
            everyone = f"Each of {listed(node.address for node in holders)} needs the following."
            steps |= {node.address: f"{everyone} {steps[node.address]}" for node in holders}
        by_system[system] = steps[successor_among(holders).best.address]
    # A password or a firewall is often repaired for all servers at once.
    shared = {node.address: by_system[node.system] for node in sample.nodes if node.system in by_system}
    return before_empty_failover(sample) | by_system | shared | steps


def safe_remedy(kind: str, where: str, remedy: str, steps: Mapping[str, str]) -> str:
    """Every remedy of `stat` and `doctor` passes through here. `steps` are from `first_steps`."""
    step = steps.get(where.partition(", ")[0]) if kind in RELINKING else None
    return f"{printable(step)} {remedy}" if step else remedy


def replicas_of(primary: NodeSample, sample: Sample) -> list[NodeSample]:
    """Those that answer. Without their primary, replicas that the user has named are systems of their own."""
    found = {
        node.address: node
        for node in sample.nodes
        if node.role == REPLICA and node.fields
        if (node.system, node.shard) == (primary.system, primary.shard)
        or str(node.status.primary) == primary.address
    }
    return list(found.values())


def starting(node: NodeSample, sample: Sample, promotion: str = "") -> str:
    """How a server that is down may return.

    `promotion` has the commands that replace it by its best replica. It is empty if the system does that by itself.
    """
    shard = sample.shards.get((node.system, node.shard), ())
    if node.role == SENTINEL or any(map(is_member, shard)):
        return "Start it, or check its log." + (promotion and f" Or promote a replica: {promotion}")
    if node.role != PRIMARY:
        primary = sample.primary_of(node)
        return f"{RETURN_RISK} Start it as a replica{f' of {with_keys(primary)}' if primary else ''}, or check its log."
    replicas = replicas_of(node, sample)
    if any(map(may_have_keys, replicas)):
        return replacing(node, replicas, promotion)
    return (
        "If it has a replica that was not examined, run the doctor on that one first: it would lose every write that "
        "this server's files lack. Otherwise start it, or check its log."
    ) + (promotion and f" Or, to lose all its keys, promote an empty replica: {promotion}")


def replacing(primary: NodeSample, replicas: Sequence[NodeSample], promotion: str) -> str:
    """Nobody can tell what the files of a dead primary have, so both alternatives keep both copies."""
    best = successor_among(replicas).best
    unlinked_s = best.status.unlinked_s or 0
    age = f" in the last {duration(unlinked_s)}" if unlinked_s > 0 else ""
    step = "First wait for the failover."
    if promotion:
        step = f"If it is down, first promote a replica, which loses the writes that it has missed{age}: {promotion}"
    how = "" if primary.slots else " as a replica of the new primary"
    return (
        f"Do not bring {primary.address} back as a primary yet: {with_keys(best)} would lose every write that its "
        f"files lack. {step} Once it is replaced, copy its data directory, and start it{how}. Or, if its files are "
        f"newer than the replica's data: {saving(best)}; only then start the primary."
    )
