"""The rules that compare what the Sentinels believe with what the servers answer us."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Final

from gossamer.base.info import is_numbered
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.client import LOGIN_REFUSED
from gossamer.ops.common.discovery import HELLO_CHANNEL
from gossamer.ops.diagnosis.best_copy import (
    successor_among,
)
from gossamer.ops.diagnosis.finding import CRITICAL, WARNING, Finding, Kind, Place
from gossamer.ops.diagnosis.recovery.role_steps import (
    bring_back_step,
    possibly_running,
    sentinel_failover_command,
    sentinel_reset_steps,
    start_step,
    stop_step,
)
from gossamer.ops.diagnosis.rule import system_rule
from gossamer.ops.diagnosis.rules.replica_links import DENIALS, LOGIN_ERRORS, STALL_MIN_S, is_loading_data
from gossamer.ops.diagnosis.steps import Step
from gossamer.ops.diagnosis.system_view import SystemWindow, host_and_port, in_file, listed, on_each
from gossamer.ops.diagnosis.window import part_of
from gossamer.ops.sampling.acl_log import denials
from gossamer.ops.sampling.replication_settings import SETTINGS
from gossamer.ops.sampling.samples import DEAD, PRIMARY, REPLICA, SENTINEL, SLOW, NodeSample
from gossamer.ops.sampling.sentinel_views import (
    NO_QUORUM,
    UNKNOWN_NAME,
    SentinelView,
    Watched,
    addresses_by_id,
    misaddressed_peers,
    quorum_reply,
    sentinel_view,
)
from gossamer.ops.topology.successor import NO_PRIORITY

TILT: Final = Kind("tilt", "A Sentinel is in TILT mode.")
SENTINEL_NAME: Final = Kind("sentinel-name", "A Sentinel does not know the primary's name.")
SENTINEL_PRIMARY: Final = Kind(
    "sentinel-primary", "Sentinels name a replica or a dead server, or disagree about the primary."
)
SENTINEL_DOWN: Final = Kind(
    "sentinel-down", "Sentinels flag the primary as down, although it answers this tool."
)
SENTINEL_LOGIN: Final = Kind("sentinel-login", "Sentinels cannot log in to the servers, or to each other.")
SENTINEL_COMMANDS: Final = Kind(
    "sentinel-commands",
    "The servers deny or have renamed a command that Sentinels need. If only a promotion needs the "
    "command, this shows only after a failover has tried it.",
)
NO_SENTINEL_QUORUM: Final = Kind(
    "no-quorum", "Too few Sentinels are reachable to agree on a failover, or they share one ID."
)
NO_CANDIDATE: Final = Kind("no-candidate", "The Sentinels could promote none of the replicas.")


FAILOVER_S: Final = 10.0  # Sentinels that agree need a second or two
LINK_DOWN_PERIODS: Final = 10  # of down-after-milliseconds: after that, a replica is too stale to be promoted
PROMOTION: Final = ("multi", "slaveof", "replicaof", "config|rewrite", "client|kill", "exec")
RIGHTS: Final = (
    "+multi +slaveof +replicaof +ping +exec +subscribe +config|rewrite +role +publish +info "
    "+client|setname +client|kill +script|kill"
).split()
CONSEQUENCES: Final = ("sentinel-down", "no-quorum", "no-candidate", "failover-blocked", "two-primaries")


def believing(system: SystemWindow, holds: Callable[[SentinelView], object]) -> list[SentinelView]:
    """The views of which something is true now, and was in the last few seconds."""
    return [
        view
        for view in system.sentinel_views
        if holds(view)
        and system.lasts(view.sentinel, lambda each: (old := sentinel_view(each)) and holds(old))
    ]


def addresses(views: Sequence[SentinelView]) -> list[str]:
    return [view.sentinel.address for view in views]


def primary_in(system: SystemWindow) -> NodeSample | None:
    """Of the servers that answer as a primary, the one with the most replicas."""
    primaries = [node for node in system.servers if node.role == PRIMARY]
    return max(primaries, key=lambda node: node.status.connected_replicas, default=None)


def watching(
    system: SystemWindow, sentinels: Sequence[str], primary: str, *, removes: bool
) -> tuple[Step, ...]:
    """The steps that make these Sentinels watch a primary."""
    name = system.sample.primary_name
    quorum = next((view.primary.fields.get("quorum") for view in system.sentinel_views), None) or 2
    place = host_and_port(primary) if primary else ("HOST", "PORT")
    return (
        *on_each(sentinels if removes else (), "Remove the wrong address", "SENTINEL", "REMOVE", name),
        *on_each(sentinels, "Watch the primary", "SENTINEL", "MONITOR", name, *place, quorum),
        Step("If these Sentinels need auth-pass or other options, set them with SENTINEL SET"),
    )


@system_rule(rank=540, topology="sentinel")
def own_states(system: SystemWindow) -> Iterator[Finding]:
    for node in system.sentinels:
        if node.info.get("sentinel_tilt") == "1":
            yield Finding(
                WARNING, "tilt", Place.of(node), "The Sentinel is in TILT mode, and takes no part in failovers",
                "Its process was stalled for over 2 s, or its clock has jumped.",
                node.at - (node.info.number("sentinel_tilt_since_seconds") or 0),
                steps=(Step(f"Wait 30 s. If it repeats, check the CPU limit, disk, DNS and clock of {node.address}"),),
                leads_to=("failover-blocked",),
            )  # fmt: skip
    if ignorant := [node.address for node in system.sentinels if quorum_reply(node).startswith(UNKNOWN_NAME)]:
        primary = primary_in(system)
        info = system.nodes[ignorant[0]].info
        known = listed(info.parts(name).get("name") for name in info if is_numbered(name, "master"))
        steps = watching(system, ignorant, primary.address if primary else "", removes=False)
        if not system.shards:
            steps = (Step("If the name is wrong, correct it in the clients, and skip the next steps"), *steps)
        yield Finding(
            WARNING if system.shards else CRITICAL, "sentinel-name", Place(system.name),
            f"Sentinels do not know the name {system.sample.primary_name}",
            f"{listed(ignorant)} watches {known or 'nothing'}. Clients that ask there find no primary.",
            steps=steps,
            leads_to=("no-quorum",),
        )  # fmt: skip


@system_rule(rank=530, topology="sentinel")
def named_primary(system: SystemWindow) -> Iterator[Finding]:
    """Sentinels that give clients an address at which we find no primary, or flag a running one as down."""
    primary = primary_in(system)
    if primary is None:
        if far := believing(system, lambda view: is_out_of_reach(system, view.primary)):
            yield Finding(
                CRITICAL, "announced", system.place(far[0].primary.address), "Sentinels name an address that does not answer here",
                "They reach the primary there, but clients outside their network cannot.",
                steps=(Step("Open the firewall, or correct the address in sentinel monitor and replica-announce-ip"),),
                leads_to=("down",),
            )  # fmt: skip
        return
    if system.has_new_role(primary.shard):
        return
    elsewhere = believing(system, lambda view: system.nodes.get(view.primary.address, primary) is not primary)
    # Behind NAT, the Sentinels and we may reach one server at different addresses.
    wrong = [
        view
        for view in elsewhere
        if view.primary.is_down or view.primary.fields.get("runid") != primary.info.run_id
    ]
    # The others learn of a failover from the hello messages of its leader.
    is_spreading = system.is_switching(primary.shard) and not all(view.primary.is_down for view in wrong)
    if (
        wrong
        and not is_spreading
        and not any("promoted" in each.flags for view in wrong for each in view.replicas)
    ):
        named = system.nodes[wrong[0].primary.address]
        if named.role != PRIMARY or len(wrong) < len(system.sentinel_views):
            state = f"is a {named.role}" if named.fields else "does not answer"
            steps = watching(system, addresses(wrong), primary.address, removes=True)
            are_all_wrong = named.state == DEAD and len(wrong) == len(system.sentinel_views)
            silent = possibly_running(system.shards[primary.shard])
            options = ["--allow-loss"] if silent else []
            if are_all_wrong and (command := sentinel_failover_command(primary, wrong, *options)):
                steps = (
                    *map(stop_step, silent),
                    Step(f"Have the Sentinels accept {primary.address}", command),
                )
            yield Finding(
                CRITICAL, "sentinel-primary", Place(system.name), "Sentinels send clients to the wrong server",
                f"{listed(addresses(wrong))} name {named.address}, which {state}. The primary is {primary.address}.",
                system.now - silent_s if (silent_s := wrong[0].primary.seconds("s-down-time")) else 0.0,
                steps=steps, explains=("READONLY",),
                leads_to=(*CONSEQUENCES, "down", "readonly"),
            )  # fmt: skip
    blind = believing(system, lambda view: view.primary.is_down and view.primary.address == primary.address)
    if blind and not any(refuses_login(system, view.primary) for view in blind):
        errors = listed(system.window.errors(primary))
        cause = f"It answers their PING with an error ({errors or 'unknown'})"
        if not blind[0].primary.answers_with_errors:
            cause = f"They have had no reply for {blind[0].primary.silent_s:.0f} s"
        yield Finding(
            CRITICAL if len(blind) == len(system.sentinel_views) else WARNING, "sentinel-down", Place.of(primary),
            "Sentinels flag the primary as down, although it answers",
            f"{cause}. Clients that ask {listed(addresses(blind))} find no primary.",
            system.now - blind[0].primary.silent_s,
            steps=(Step("Check the firewall, the primary's bind and protected-mode, and their tls-replication"),),
            leads_to=("no-candidate",),
        )  # fmt: skip


def is_out_of_reach(system: SystemWindow, watched: Watched) -> bool:
    """Whether a Sentinel has just heard from a server that we cannot connect to."""
    node = system.nodes.get(watched.address)
    is_heard = not watched.flags & {"s_down", "disconnected"} and watched.silent_s < STALL_MIN_S
    return node is not None and is_heard and system.is_unreachable(node)


def refuses_login(system: SystemWindow, watched: Watched) -> bool:
    node = system.nodes.get(watched.address)
    if node is None or not (watched.answers_with_errors or watched.is_down):
        return False
    if node.role not in (PRIMARY, REPLICA) or not node.fields:  # a Sentinel has no error statistics
        return watched.answers_with_errors and (bool(node.fields) or node.problem.startswith(LOGIN_REFUSED))
    is_refusing = system.errors(node, *LOGIN_ERRORS) and system.failures(node, "ping")
    # Behind a firewall, the last reply is also the last valid one.
    has_replied = watched.seconds("last-ping-reply") < min(FAILOVER_S, watched.silent_s)
    return bool(is_refusing) and has_replied


@system_rule(rank=510, topology="sentinel")
def logins(system: SystemWindow) -> Iterator[Finding]:
    def refusing(members: Sequence[Watched]) -> list[Watched]:
        return [each for each in members if refuses_login(system, each)]

    name = system.sample.primary_name
    if views := [view for view in system.sentinel_views if refusing([view.primary, *view.replicas])]:
        refused = [each for view in views for each in refusing([view.primary, *view.replicas])]
        servers = [node for node in system.servers if node.address in {each.address for each in refused}]
        is_primary = any(refusing([view.primary]) for view in views)
        why = "The Sentinels' auth-pass or auth-user is wrong or missing."
        steps = on_each(
            addresses(views), "Set the password", "SENTINEL", "SET", name, "auth-pass", "PASSWORD"
        )
        if servers and not any(system.errors(node, "NOAUTH", "WRONGPASS") for node in servers):
            why, steps = "The Sentinels' user lacks the right +ping.", granting(servers)
        elif not is_primary:
            why = "The Sentinels use one password for all servers, and these have another."
            steps = (
                Step(
                    f"Give {listed(each.address for each in refused)} the password and users of the primary"
                ),
            )
        effect = "clients find no primary" if is_primary else "cannot promote them"
        yield Finding(
            CRITICAL if is_primary else WARNING, "sentinel-login", Place(system.name),
            "Sentinels cannot log in to the servers",
            f"{listed(addresses(views))} cannot log in to {listed(each.address for each in refused)}. {why} "
            f"They take that for a failure, and {effect}.",
            system.now - max(each.silent_s for each in refused), steps=steps, explains=LOGIN_ERRORS,
            leads_to=(*CONSEQUENCES, *DENIALS),
        )  # fmt: skip
    elif views := believing(system, lambda view: refusing(view.peers)):
        refused = [each for view in views for each in refusing(view.peers)]
        steps = on_each(
            addresses(views),
            "Set their common password",
            "SENTINEL",
            "CONFIG",
            "SET",
            "sentinel-pass",
            "PASSWORD",
        )
        yield Finding(
            CRITICAL if 2 * len(views) > len(system.sentinels) else WARNING, "sentinel-login", Place(system.name),
            "Sentinels cannot log in to each other",
            f"{listed(each.address for each in refused)} refuses {listed(addresses(views))}, whose sentinel-pass or "
            "requirepass differs. They cannot collect the votes for a failover.",
            system.now - max(each.silent_s for each in refused),
            steps=(Step("If the Sentinels have different passwords, give them the same"), *steps),
            leads_to=CONSEQUENCES,
        )  # fmt: skip


def granting(servers: Sequence[NodeSample]) -> tuple[Step, ...]:
    """A server refuses a channel for a user who has all, so that is granted only where it was denied."""
    logged = [(node, each) for node in servers for each in denials(node)]
    users = {each.user for _, each in logged if "sentinel-" in each.client}
    user = users.pop() if len(users) == 1 else "USER"
    closed = {node.address for node, each in logged if each.denied == HELLO_CHANNEL}
    steps: list[Step] = []
    for node in servers:
        channel = f"&{HELLO_CHANNEL}"
        if "gossamer_version" in node.fields:  # it also denies the channel to a user who lacks only REPLICAOF
            channel = f"({channel} +publish +subscribe)"
        rights = [*RIGHTS, channel] if node.address in closed else RIGHTS
        steps += on_each(
            [node.address], "Give the Sentinels' user its rights", "ACL", "SETUSER", user, *rights
        )
    return tuple(steps)


@system_rule(rank=520, topology="sentinel")
def commands(system: SystemWindow) -> Iterator[Finding]:
    """Servers that answer a Sentinel's PING, but not its other commands."""
    if not system.sentinel_views:
        return
    # A Sentinel learns a run ID from INFO, and sends its hello message every 2 s.
    uninformed = believing(
        system, lambda view: not view.primary.fields.get("runid") and view.primary.silent_s < STALL_MIN_S
    )
    watched = ("info",) * bool(uninformed) + ("publish", "subscribe") * any(
        len(view.peers) + 1 < len(system.sentinels) or not view.peers for view in system.sentinel_views
    )
    denying = [
        node for node in system.servers if system.errors(node, "NOPERM") and system.failures(node, *watched)
    ]
    if denying:
        denied = [name.upper() for name in watched if system.failures(denying[0], name)]
        yield Finding(
            WARNING, "sentinel-commands", Place(system.name), "The servers deny commands that the Sentinels need",
            f"{listed(node.address for node in denying)} denies {listed(denied)}, so the Sentinels do not find the "
            "replicas or each other.", steps=granting(system.servers), explains=("NOPERM",),
            leads_to=(*CONSEQUENCES, *DENIALS),
        )  # fmt: skip
    elif replica := unpromoted(system):
        denied = [
            name.upper().replace("|", " ")
            for name in PROMOTION[:-1]
            if part_of(replica.fields.get(f"cmdstat_{name}", ""), "rejected_calls")
        ]
        why, steps = f"It denies {listed(denied)} to the Sentinels' user.", granting(system.servers)
        if not denied:
            renamed = (
                "CONFIG"
                if "unknown command" in SETTINGS.refusal(replica)
                else "One of SLAVEOF, CLIENT and CONFIG"
            )
            why = f"{renamed} is probably renamed or disabled there (rename-command)."
            command = renamed if renamed == "CONFIG" else "COMMAND"
            words = ("SENTINEL", "SET", system.sample.primary_name, "rename-command", command, "NEW-NAME")
            steps = on_each(addresses(system.sentinel_views), "Set the new name", *words)
        yield Finding(
            CRITICAL, "sentinel-commands", Place(system.name), "The Sentinels cannot promote a replica",
            f"{replica.address} does not execute their promotion, so each failover times out. {why}",
            steps=steps, explains=("NOPERM", "EXECABORT"), leads_to=(*CONSEQUENCES, *DENIALS, "down", "cut-off"),
        )  # fmt: skip


def unpromoted(system: SystemWindow) -> NodeSample | None:
    """A replica that has refused the transaction by which a Sentinel promotes it."""
    chosen = {
        each.address
        for view in believing(
            system, lambda view: view.primary.fields.get("failover-state") == "wait_promotion"
        )
        for each in view.replicas
        if "promoted" in each.flags
    }
    # Between two attempts, only the replica's counters remember the refusal.
    is_overdue = any(view.primary.seconds("o-down-time") > FAILOVER_S for view in system.sentinel_views)
    for node in system.servers:
        has_refused = "errorstat_EXECABORT" in node.fields
        if has_refused and (node.address in chosen or (is_overdue and primary_in(system) is None)):
            if system.lasts(node, lambda each: each.status.is_replica):
                return node
    return None


@system_rule(rank=550, topology="sentinel")
def quorum(system: SystemWindow) -> Iterator[Finding]:
    lacking = [
        node
        for node in system.sentinels
        if system.lasts(node, lambda each: quorum_reply(each).startswith(NO_QUORUM))
    ]
    if not lacking:
        return
    name, why = (
        system.sample.primary_name,
        f"{listed(node.address for node in lacking)}: {quorum_reply(lacking[0])}",
    )
    views = [view for view in system.sentinel_views if view.sentinel in lacking]
    gone = [each for view in views for each in view.peers if each.is_down]
    running = [each.address for each in gone if system.answering(each.address)]
    steps = [Step("Bring the missing Sentinels back")]
    misaddressed = misaddressed_peers(system.sentinels)
    if twins := [places for places in addresses_by_id(system.sentinels).values() if len(places) > 1]:
        why += f". {listed(twins[0])} have the same ID (sentinel myid), so they count as one"
        steps = [
            Step(f"Stop {address}, delete the line `sentinel myid` from its file, and start it again")
            for places in twins
            for address in sorted(places)[1:]
        ]
    elif wrong := sorted(misaddressed.keys() & {each.address for each in gone}):
        why += f". They look for running Sentinels at {listed(wrong)}, and do not reach them there"
        steps = [correcting_address(each, misaddressed[each]) for each in wrong]
    elif running:
        why += f". They do not reach {listed(running)}, which answers from here"
        steps = [Step("Check the firewall between the Sentinels, and their announce-ip and announce-port")]
    elif gone:
        why += f". They still count {listed(each.address for each in gone)}, which does not answer"
        dead = [node for node in system.nodes.values() if node.role == SENTINEL and node.state == DEAD]
        steps = [*map(start_step, dead)] or steps
        steps += sentinel_reset_steps(list(system.nodes.values()))
    elif views:
        known, needed = len(views[0].peers) + 1, views[0].primary.fields.get("quorum")
        why += (
            f". The quorum is {needed}, "
            f"but only {number_of(known, 'Sentinel is known', 'Sentinels know each other')}"
        )
        steps = [
            Step(
                "Start more Sentinels. If they run, check that each has its own `sentinel myid` and this primary"
            )
        ]
        # With a lower quorum, Sentinels that do not know each other could each fail over alone.
        is_complete = known >= sum(node.role == SENTINEL for node in system.nodes.values())
        if known > 1 and is_complete and all(len(view.peers) + 1 == known for view in views):
            text = "Unless more Sentinels run or will be started, lower the quorum"
            steps = [*on_each(addresses(views), text, "SENTINEL", "SET", name, "quorum", known // 2 + 1)]
    yield Finding(
        CRITICAL, "no-quorum", Place(system.name), "The Sentinels cannot agree on a failover", f"{why}.",
        system.now - min(each.silent_s for each in gone) if gone else 0.0, steps=tuple(steps),
        leads_to=("failover-blocked", "down", "cut-off"),
    )  # fmt: skip


def correcting_address(announced: str, reached: str) -> Step:
    return Step(
        f"Correct the announce-ip and announce-port of {reached}, or open {announced} in the firewall"
    )


@system_rule(rank=560, topology="sentinel")
def announced_peers(system: SystemWindow) -> Iterator[Finding]:
    for announced, reached in sorted(misaddressed_peers(system.sentinels).items()):
        yield Finding(
            WARNING, "announced", system.place(announced if announced in system.nodes else reached),
            "A Sentinel announces an address at which the others do not reach it",
            f"It answers at {reached}, but they know its ID at {announced}.",
            steps=(correcting_address(announced, reached),),
        )  # fmt: skip


def obstacle(system: SystemWindow, view: SentinelView, replica: Watched) -> str:
    """Why a Sentinel would not promote a replica; empty if it would."""
    node = system.answering(replica.address)
    priority = node.info.get("slave_priority") if node else replica.fields.get("slave-priority")
    if priority == "0":
        return NO_PRIORITY
    if replica.is_down or "disconnected" in replica.flags:
        return "is not reachable for the Sentinels" if node else "does not answer at this address"
    if node is None or not node.status.is_link_down or is_loading_data(system, node):
        return ""
    allowed_s = view.primary.seconds("down-after-milliseconds") * LINK_DOWN_PERIODS + view.primary.seconds(
        "s-down-time"
    )
    if (node.status.unlinked_s or 0) > allowed_s:
        return f"has had no link to the primary for {node.status.unlinked_s} s"
    return "has never synchronized" if node.number("master_link_down_since_seconds") == -1 else ""


@system_rule(rank=580, topology="sentinel")
def candidates(system: SystemWindow) -> Iterator[Finding]:
    """No replica can be promoted, or the primary is dead and was not replaced."""
    views, primary = system.sentinel_views, primary_in(system)
    if not views or system.has_new_role(1):
        return
    stuck = believing(system, lambda view: all(obstacle(system, view, each) for each in view.replicas))
    view = (stuck or views)[0]
    obstacles = listed((f"{each.address} {obstacle(system, view, each)}" for each in view.replicas), "; ")
    replicas = [node for node in system.servers if node.role == REPLICA]
    unwilling = [
        node for node in replicas if node.info.get("slave_priority") == "0" and not node.status.quorum.state
    ]
    is_stuck = len(stuck) == len(views)
    if primary is not None:
        steps = [bring_back_step(primary), Step("If a replica runs, check its replica-announce-ip and -port")]
        if unwilling:
            best = successor_among(unwilling).best
            steps = [*on_each([best.address], "Allow a promotion", "CONFIG", "SET", "replica-priority", 100)]
            steps += in_file(best)
        if is_stuck and view.replicas and (unwilling or not system.is_switching(primary.shard)):
            yield Finding(
                WARNING, "no-candidate", Place(system.name), "The Sentinels have no replica that they could promote",
                f"{obstacles}. A failover ends with NOGOODSLAVE.", steps=tuple(steps),
            )  # fmt: skip
        return
    down_s = max(each.primary.seconds("s-down-time") for each in views)
    if not down_s or system.answering(view.primary.address) or not (is_stuck or down_s > FAILOVER_S):
        return
    state = next(filter(None, (each.primary.fields.get("failover-state") for each in views)), "")
    if is_stuck:
        why = f"No replica can be promoted: {obstacles or 'they know none'}."
    elif not any("o_down" in each.primary.flags for each in views):
        why = f"Fewer Sentinels than the quorum of {view.primary.fields.get('quorum')} agree that it is down."
    else:
        why = (
            f"The failover is in the state {state}."
            if state
            else "Their last attempt was aborted; their logs say why."
        )
    named = system.nodes.get(view.primary.address)
    if named is not None and named.state == SLOW and not named.is_hung:
        return
    steps = []
    if named is None or named.state != DEAD:
        steps.append(Step(f"Make {view.primary.address} answer the Sentinels, without a restart"))
    elif not replicas:
        steps.append(Step("If it has a new address, tell each Sentinel with SENTINEL REMOVE and MONITOR"))
    yield Finding(
        CRITICAL, "failover-blocked", system.place(view.primary.address), "The primary is down, and the Sentinels do not replace it",
        why, system.now - view.primary.silent_s, steps=tuple(steps), explains=("READONLY", "MASTERDOWN"),
        leads_to=("down", "cut-off", "readonly"),
    )  # fmt: skip


@system_rule(rank=570, topology="sentinel")
def announced_replicas(system: SystemWindow) -> Iterator[Finding]:
    """A replica that is online, but whose address answers neither the Sentinels nor us."""
    if not system.sentinel_views or (primary := primary_in(system)) is None:
        return
    for address in filter(primary.status.hears_from, primary.status.entries):
        node = system.nodes.get(str(address))
        seen = [
            each for view in system.sentinel_views for each in view.replicas if each.address == str(address)
        ]
        if (
            node
            and seen
            and system.is_unreachable(node)
            and all(each.silent_s > 2 * STALL_MIN_S for each in seen)
        ):
            yield Finding(
                WARNING, "announced", Place.of(node), "A replica announces an address at which it does not answer",
                f"{primary.address} reports it online, but neither the Sentinels nor this tool reach it there.",
                system.now - seen[0].silent_s,
                steps=(Step(f"Correct the replica-announce-ip and -port of {node.address}, or open the firewall"),),
                leads_to=("no-candidate",),
            )  # fmt: skip
